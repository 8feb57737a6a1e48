//! `ranch mcp`: connects agents that start their tools as programs. Each line on standard input is
//! a message of the Model Context Protocol, which is sent to `/mcp` of a router. Each answer is a
//! line on standard output.
//!
//! Requests are sent at once, and answers may arrive in another order. At the end of the input,
//! [subscriptions](subscription) end, and all other requests are answered before the process exits.

mod subscription;

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use clap::Args;
use futures_util::StreamExt;
use futures_util::future::{AbortHandle, abortable};
use futures_util::stream::FuturesUnordered;
use http::header::CONTENT_TYPE;
use http::{Method, Response, StatusCode};
use ranch_connection::options::{LocalArgs, UrlArgs, parse_secret};
use ranch_http_client::{Attempts, Body, Call, ClientError, Http};
use ranch_platform::text_file::UTF8_MARK;
use ranch_proto::api_key::Secret;
use ranch_terminal::notice;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};
use tokio::sync::mpsc;

use crate::error::CliError;
use crate::output;

use subscription::Subscription;

/// Purpose of the requests, for error messages.
const WHAT: &str = "forwarding a message";
/// Content type of a stream of notifications.
const EVENTS: &[u8] = b"text/event-stream";
/// Maximum size of a message in bytes, the same as at the router.
const LINE_MAX: usize = 16 << 20;
/// Maximum requests at a time.
const RUNNING_MAX: usize = 32;
/// Maximum subscriptions at a time. Each has a connection.
const SUBSCRIPTIONS_MAX: usize = 100;
/// Maximum time that a tool waits for a change.
const WAIT_MAX: Duration = Duration::from_secs(50);
/// JSON-RPC's code for an internal error.
const INTERNAL_ERROR: i32 = -32603;

/// Arguments of `ranch mcp`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  claude mcp add ranch --env RANCH_KEY=pmb-v1-... -- ranch mcp    with the agent's own key
  claude mcp add ranch -- ranch mcp --context work                with the key of a login

Without a key of its own, the agent writes under the label mcp, by which it can be undone.")]
pub struct McpArgs {
    #[command(flatten)]
    url: UrlArgs,
    /// Tenant API key [default: the context's key, or the demo tenant's key under `ranch up`].
    #[arg(long, env = "RANCH_KEY", hide_env_values = true, value_parser = parse_secret)]
    key: Option<Secret>,
}

/// Forwards messages until the end of standard input.
pub async fn run(args: McpArgs) -> Result<(), CliError> {
    let http = args.url.tenant_http(args.key.as_ref(), &LocalArgs::default())?;
    forward(&http, args.key.is_none(), tokio::io::stdin(), output::raw).await
}

async fn forward(
    http: &Http,
    uses_login: bool,
    input: impl AsyncRead + Unpin,
    mut print: impl FnMut(&[u8]) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let mut lines = Lines { input: BufReader::new(input), line: Vec::new() };
    let mut running = FuturesUnordered::new();
    let mut subscriptions = FuturesUnordered::new();
    let (notify, mut notifications) = mpsc::channel::<Value>(16);
    let mut requests: Vec<(Value, AbortHandle)> = Vec::new();
    let mut ended = false;
    while !ended || !running.is_empty() {
        tokio::select! {
            line = lines.next(), if !ended && running.len() < RUNNING_MAX => {
                let Some(line) = line.map_err(|source| CliError::Input { source })? else {
                    ended = true;
                    continue;
                };
                let message = Message::new(line);
                let id = message.json["id"].clone();
                if let Some(cancelled) = message.cancels() {
                    // A cancelled request gets no response.
                    requests.iter().filter(|(id, _)| *id == cancelled).for_each(|(_, request)| {
                        request.abort();
                    });
                    if !id.is_null() {
                        print_line(&mut print, &json!({"jsonrpc": "2.0", "id": id, "result": {}}))?;
                    }
                    continue;
                }
                if let Some(subscription) = Subscription::new(&message) {
                    let name = subscription.name().clone();
                    if subscriptions.len() == SUBSCRIPTIONS_MAX {
                        let error = format!("more than {SUBSCRIPTIONS_MAX} subscriptions");
                        print_line(&mut print, &refusal(&id, &error))?;
                        continue;
                    }
                    let (running, request) = abortable(subscription.run(http, notify.clone()));
                    requests.push((name.clone(), request));
                    subscriptions.push(async move {
                        // The only possible error is the cancellation itself.
                        let _ = running.await;
                        name
                    });
                    continue;
                }
                let (answer, request) = abortable(message.answer(http, uses_login));
                requests.push((id.clone(), request));
                running.push(async move { (id, answer.await.ok().flatten()) });
            }
            Some((id, answer)) = running.next() => {
                forget(&mut requests, &id);
                if let Some(answer) = answer {
                    print_line(&mut print, &answer)?;
                }
            }
            Some(notification) = notifications.recv() => print_line(&mut print, &notification)?,
            Some(name) = subscriptions.next() => forget(&mut requests, &name),
        }
    }
    Ok(())
}

fn forget(requests: &mut Vec<(Value, AbortHandle)>, name: &Value) {
    if let Some(at) = requests.iter().position(|(request, _)| request == name) {
        requests.swap_remove(at);
    }
}

fn print_line(
    print: &mut impl FnMut(&[u8]) -> Result<(), CliError>,
    message: &Value,
) -> Result<(), CliError> {
    print(format!("{message}\n").as_bytes())
}

/// The error response for a request that the router did not answer.
fn refusal(id: &Value, reason: &str) -> Value {
    json!({"jsonrpc": "2.0", "id": id, "error": {"code": INTERNAL_ERROR, "message": reason}})
}

/// Reads lines.
struct Lines<R> {
    input: BufReader<R>,
    /// The beginning of the next line.
    line: Vec<u8>,
}

impl<R: AsyncRead + Unpin> Lines<R> {
    /// The next line that is not empty; `None` at the end. Cancel-safe.
    async fn next(&mut self) -> std::io::Result<Option<Vec<u8>>> {
        loop {
            let left = (LINE_MAX + 1).saturating_sub(self.line.len()) as u64;
            (&mut self.input).take(left).read_until(b'\n', &mut self.line).await?;
            if self.line.len() > LINE_MAX {
                let reason = format!("a message has more than {LINE_MAX} bytes");
                return Err(std::io::Error::other(reason));
            }
            let ended = !self.line.ends_with(b"\n");
            let line = std::mem::take(&mut self.line);
            if !line.trim_ascii().is_empty() {
                return Ok(Some(line));
            }
            if ended {
                return Ok(None);
            }
        }
    }
}

/// A message of the agent.
#[derive(Clone)]
struct Message {
    text: Bytes,
    /// Null if the text is not JSON. The router then reports the error.
    json: Value,
}

impl Message {
    fn new(mut line: Vec<u8>) -> Self {
        // PowerShell and other programs of .NET may begin their output with a byte order mark.
        if line.starts_with(UTF8_MARK) {
            line.drain(..UTF8_MARK.len());
        }
        Self { json: serde_json::from_slice(&line).unwrap_or_default(), text: line.into() }
    }

    /// The id of the request, or the name of the subscription, that this message ends.
    fn cancels(&self) -> Option<Value> {
        let params = &self.json["params"];
        match self.json["method"].as_str()? {
            "notifications/cancelled" => Some(params["requestId"].clone()),
            "resources/unsubscribe" => Some(subscription::name_of(params["uri"].as_str()?)),
            _ => None,
        }
    }

    /// Sends the message, and returns the answer. Notifications have none.
    async fn answer(self, http: &Http, uses_login: bool) -> Option<Value> {
        let outcome = self.send(http, uses_login).await;
        let id = &self.json["id"];
        match outcome {
            Ok(answer) => answer,
            Err(error) if id.is_null() => {
                notice(&format!("ranch mcp: {error}"));
                None
            }
            Err(error) => Some(refusal(id, &error.to_string())),
        }
    }

    async fn send(&self, http: &Http, uses_login: bool) -> Result<Option<Value>, ClientError> {
        let wait_s = self.json["params"]["arguments"]["wait"].as_u64().unwrap_or(0);
        let http = http.held_for(Duration::from_secs(wait_s).min(WAIT_MAX));
        // The router then records the agent's changes apart from those of the key's owner. Moves
        // always need that: a synced folder may use the same key, and its new files would follow.
        let is_apart = uses_login || self.json["params"]["name"] == "move_scrolls";
        let call = self.call();
        let call = if is_apart { call.with_header("x-ranch-agent", "mcp") } else { call };
        let mut attempts = Attempts::new(&http, &call);
        loop {
            let answer = match http.send(attempts.call()).await {
                Ok(response) => read_answer(&http, attempts.call(), response).await,
                Err(error) => Err(error),
            };
            match answer {
                Err(error) => attempts.retry(error).await?,
                answer => return answer,
            }
        }
    }

    fn call(&self) -> Call {
        let call = Call::new(Method::POST, "/mcp".to_owned(), WHAT.to_owned());
        let changes = self.json["method"] == "tools/call";
        Call { headers: self.headers(), body: self.text.clone(), changes, ..call }.with_hash()
    }

    /// Headers that repeat parts of the message, as newer versions of the protocol require.
    fn headers(&self) -> Vec<(&'static str, String)> {
        let mut headers = vec![
            ("content-type", "application/json".to_owned()),
            ("accept", "application/json, text/event-stream".to_owned()),
        ];
        let params = &self.json["params"];
        let version = params["_meta"]["io.modelcontextprotocol/protocolVersion"].as_str();
        let name = params["name"].as_str().or(params["uri"].as_str());
        if let Some(version) = version {
            headers.push(("mcp-protocol-version", header_text(version)));
            let method = self.json["method"].as_str().unwrap_or_default();
            headers.push(("mcp-method", header_text(method)));
            headers.extend(name.map(|name| ("mcp-name", header_text(name))));
        }
        headers
    }
}

/// Reads the JSON-RPC message in an HTTP response. The response to a notification has none.
async fn read_answer(
    http: &Http,
    call: &Call,
    response: Response<Body>,
) -> Result<Option<Value>, ClientError> {
    if response.status() == StatusCode::ACCEPTED {
        return http.check_status(call, response).await.map(|_| None);
    }
    let (head, body) = response.into_parts();
    let body = http.whole(body, WHAT).await?;
    http.check_hash(call, &head, &body)?;
    let is_json = head.headers.get(CONTENT_TYPE).is_some_and(|value| value == "application/json");
    match serde_json::from_slice::<Value>(&body) {
        // Errors of the protocol are messages, too, whatever their status.
        Ok(answer) if is_json && answer.get("jsonrpc").is_some() => match tool_error(&answer) {
            Some(error) if http.fail_over(&head, &error) => Err(error),
            _ => Ok(Some(answer)),
        },
        Err(error) if is_json && head.status.is_success() => Err(http.unexpected(WHAT, &error)),
        _ => Err(http.error_of(call, &head, &body).await),
    }
}

/// The outage that a tool reports as its result. Such a result has only a text.
fn tool_error(answer: &Value) -> Option<ClientError> {
    const OUTAGES: [(&str, &str); 2] =
        [("outcome: unknown", "outcome-unknown"), ("the ranch cannot answer", "unavailable")];
    let result = &answer["result"];
    let detail = result["content"][0]["text"].as_str().filter(|_| result["isError"] == true)?;
    let (_, code) = OUTAGES.into_iter().find(|(start, _)| detail.starts_with(start))?;
    let (what, status) = (WHAT.to_owned(), StatusCode::SERVICE_UNAVAILABLE);
    Some(ClientError::Refused { what, status, detail: detail.to_owned(), code: code.to_owned() })
}

/// Encodes a text that a header cannot contain.
fn header_text(text: &str) -> String {
    let plain = text.bytes().all(|byte| (b' '..=b'~').contains(&byte)) && text.trim() == text;
    if plain && !text.starts_with("=?base64?") {
        return text.to_owned();
    }
    format!("=?base64?{}?=", BASE64_STANDARD.encode(text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ranch_http_client::test_server;

    async fn answers(http: &Http, input: &str) -> Vec<Value> {
        let mut printed = Vec::new();
        let print = |line: &[u8]| {
            assert!(line.ends_with(b"\n") && !line[..line.len() - 1].contains(&b'\n'));
            printed.push(serde_json::from_slice(line).unwrap());
            Ok(())
        };
        forward(http, false, input.as_bytes(), print).await.unwrap();
        printed
    }

    #[tokio::test]
    async fn prints_only_answers_and_ends_with_the_input() {
        let http = test_server::start(vec![
            "HTTP/1.1 202 Accepted\r\nconnection: close\r\ncontent-length: 0\r\n\r\n",
            "HTTP/1.1 404 Not Found\r\nconnection: close\r\ncontent-type: application/json\r\n\
             content-length: 30\r\n\r\n{\n\"jsonrpc\":\"2.0\",\"id\": \"one\"}",
            "HTTP/1.1 401 Unauthorized\r\nconnection: close\r\ncontent-type: text/plain\r\n\
             content-length: 12\r\n\r\nUnauthorized",
        ]);
        let http = http.await;
        let ready = r#"{"jsonrpc":"2.0","method":"notifications/initialized"}"#;
        assert_eq!(answers(&http, ready).await, Vec::<Value>::new());
        let list = "\n{\"jsonrpc\":\"2.0\",\"id\":\"one\",\"method\":\"tools/list\"}\n";
        assert_eq!(answers(&http, list).await, [json!({"jsonrpc": "2.0", "id": "one"})]);
        let refused = answers(&http, list).await;
        assert_eq!(refused[0]["id"], "one");
        assert!(refused[0]["error"]["message"].as_str().unwrap().contains("key"), "{refused:?}");
    }

    #[test]
    fn newer_versions_get_headers() {
        let headers = |json: Value| Message::new(json.to_string().into()).headers();
        assert_eq!(headers(json!({"method": "ping"})).len(), 2);
        let meta = json!({"io.modelcontextprotocol/protocolVersion": "2026-07-28"});
        let read = json!({"method": "resources/read", "params": {"uri": "tödo", "_meta": meta}});
        let expected = [
            ("mcp-protocol-version", "2026-07-28".to_owned()),
            ("mcp-method", "resources/read".to_owned()),
            ("mcp-name", "=?base64?dMO2ZG8=?=".to_owned()),
        ];
        assert_eq!(headers(read)[2..], expected);
    }
}

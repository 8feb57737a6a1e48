//! Subscriptions of agents to resources. Each is a request `subscriptions/listen` whose response
//! stays open and has the notifications. It is repeated after an interruption.

use http::header::CONTENT_TYPE;
use ranch_http_client::{ClientError, HEARTBEAT_INTERVAL, Http, Reconnects};
use ranch_terminal::notice;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::{EVENTS, Message, WHAT, read_answer, refusal};

/// JSON-RPC's code for invalid parameters.
const INVALID_PARAMS: i32 = -32602;

pub struct Subscription {
    /// Identifies the subscription: the id of the request or, in versions before 2026-07-28, the
    /// result of [`name_of`].
    name: Value,
    /// The id of the `resources/subscribe` request, which versions before 2026-07-28 use instead.
    subscribe: Option<Value>,
    listen: Message,
    /// Whether the agent knows that the subscription has begun.
    has_begun: bool,
}

/// The name of a subscription to a resource. It is a JSON object, so it cannot collide with the id
/// of a request.
pub fn name_of(uri: &str) -> Value {
    json!({ "uri": uri })
}

impl Subscription {
    /// The subscription that a message requests.
    pub fn new(message: &Message) -> Option<Self> {
        let id = &message.json["id"];
        let (name, subscribe, listen) = match message.json["method"].as_str()? {
            "subscriptions/listen" => (id.clone(), None, message.clone()),
            "resources/subscribe" => {
                let uri = message.json["params"]["uri"].as_str()?;
                (name_of(uri), Some(id.clone()), listen(id, uri))
            }
            _ => return None,
        };
        Some(Self { name, subscribe, listen, has_begun: false })
    }

    pub fn name(&self) -> &Value {
        &self.name
    }

    /// Sends to `lines` what the agent receives. Returns only if the router refuses the request.
    pub async fn run(mut self, http: &Http, lines: mpsc::Sender<Value>) {
        let http = http.held_for(HEARTBEAT_INTERVAL);
        let mut reconnects = Reconnects::new(&http);
        let refused = loop {
            let interruption = match self.follow(&http, &lines, &mut reconnects).await {
                Ok(Some(refused)) => break refused,
                ended => ended.err(),
            };
            if let Err(error) = reconnects.wait(interruption).await {
                break refusal(&self.listen.json["id"], &error.to_string());
            }
        };
        if self.has_begun && self.subscribe.is_some() {
            // The agent's request already has its response, so the refusal can only be printed.
            let reason = &refused["error"]["message"];
            return notice(&format!("ranch mcp: a subscription ended: {reason}"));
        }
        send(&lines, refused).await;
    }

    /// Forwards notifications until the stream ends. Returns the answer if the router refuses the
    /// request.
    async fn follow(
        &mut self,
        http: &Http,
        lines: &mpsc::Sender<Value>,
        reconnects: &mut Reconnects<'_>,
    ) -> Result<Option<Value>, ClientError> {
        let call = self.listen.call();
        let response = http.send(&call).await?;
        let content_type = response.headers().get(CONTENT_TYPE);
        if content_type.is_none_or(|value| value.as_bytes() != EVENTS) {
            return read_answer(http, &call, response).await;
        }
        let mut body = response.into_body();
        let mut rest = Vec::new();
        while let Some(piece) = http.piece(&mut body, WHAT).await? {
            rest.extend_from_slice(&piece);
            while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = rest.drain(..=end).collect();
                let Some(data) = line.strip_prefix(b"data: ") else { continue };
                let message: Value =
                    serde_json::from_slice(data).map_err(|error| http.unexpected(WHAT, &error))?;
                match message["method"].as_str() {
                    // The router is stopping. Another router may continue the subscription.
                    None => return Ok(None),
                    Some("notifications/subscriptions/acknowledged") => {
                        reconnects.record_event();
                        let refused = self.begin(message, lines).await;
                        if refused.is_some() {
                            return Ok(refused);
                        }
                    }
                    Some(_) => send(lines, message).await,
                }
            }
        }
        Ok(None)
    }

    /// Tells the agent that the subscription has begun. After an interruption, tells it instead
    /// that the resources may have changed. Returns the answer if there is no such resource.
    async fn begin(&mut self, accepted: Value, lines: &mpsc::Sender<Value>) -> Option<Value> {
        let params = &accepted["params"];
        let resources = &params["notifications"]["resourceSubscriptions"];
        if self.has_begun {
            for uri in resources.as_array().into_iter().flatten() {
                let params = json!({ "uri": uri, "_meta": params["_meta"] });
                let method = "notifications/resources/updated";
                send(lines, json!({ "jsonrpc": "2.0", "method": method, "params": params })).await;
            }
            return None;
        }
        let first = match &self.subscribe {
            None => accepted,
            Some(id) if resources.is_null() => {
                let message = "`uri` must be like ranch://index/notes/todo";
                let error = json!({ "code": INVALID_PARAMS, "message": message });
                return Some(json!({ "jsonrpc": "2.0", "id": id, "error": error }));
            }
            Some(id) => json!({ "jsonrpc": "2.0", "id": id, "result": {} }),
        };
        self.has_begun = true;
        send(lines, first).await;
        None
    }
}

/// The `subscriptions/listen` request for one resource.
fn listen(id: &Value, uri: &str) -> Message {
    let params = json!({
        "_meta": {
            "io.modelcontextprotocol/protocolVersion": "2026-07-28",
            "io.modelcontextprotocol/clientCapabilities": {},
        },
        "notifications": { "resourceSubscriptions": [uri] },
    });
    let method = "subscriptions/listen";
    let listen = json!({ "jsonrpc": "2.0", "id": id, "method": method, "params": params });
    Message::new(listen.to_string().into_bytes())
}

async fn send(lines: &mpsc::Sender<Value>, message: Value) {
    // Fails only if the process ends.
    let _ = lines.send(message).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use ranch_http_client::test_server;

    const HEAD: &str = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-type: text/event-stream";

    /// A stream with these messages, after which the connection closes.
    fn events(messages: &[&str]) -> &'static str {
        let events = messages.iter().map(|message| format!("data: {message}\n\n"));
        Box::leak(format!("{HEAD}\r\n\r\n:\n\n{}", events.collect::<String>()).into_boxed_str())
    }

    /// What an agent receives after this request: the first `count` lines.
    async fn lines(request: Value, count: usize, answers: Vec<&'static str>) -> Vec<Value> {
        let http = test_server::start(answers).await;
        let subscription = Subscription::new(&Message::new(request.to_string().into_bytes()));
        let (sender, mut receiver) = mpsc::channel(16);
        let running = subscription.unwrap().run(&http, sender);
        let first = async {
            let mut lines = Vec::new();
            while lines.len() < count {
                lines.push(receiver.recv().await.unwrap());
            }
            lines
        };
        tokio::pin!(running, first);
        // A refusal ends the subscription after the last line.
        match futures_util::future::select(running, first).await {
            futures_util::future::Either::Left(((), first)) => first.await,
            futures_util::future::Either::Right((lines, _)) => lines,
        }
    }

    #[tokio::test]
    async fn a_subscription_continues_after_an_interruption() {
        let accepted = r#"{"method":"notifications/subscriptions/acknowledged","params":{
            "_meta":{"id":"x"},"notifications":{"resourceSubscriptions":["ranch://index/a"]}}}"#;
        let accepted = &accepted.replace('\n', "");
        let updated = r#"{"method":"notifications/resources/updated","params":{"uri":"b"}}"#;
        let ended = r#"{"id":"x","result":{}}"#;
        let answers = vec![events(&[accepted, updated, ended]), events(&[accepted])];
        let listen = json!({ "id": "x", "method": "subscriptions/listen" });
        let received = lines(listen, 3, answers.clone()).await;
        assert_eq!(received[0], serde_json::from_str::<Value>(accepted).unwrap());
        assert_eq!(received[1]["params"]["uri"], "b");
        let params = json!({ "uri": "ranch://index/a", "_meta": { "id": "x" } });
        assert_eq!(received[2]["params"], params);

        let params = json!({ "uri": "ranch://index/a" });
        let subscribe = json!({ "id": 7, "method": "resources/subscribe", "params": params });
        let received = lines(subscribe, 3, answers).await;
        assert_eq!(received[0], json!({ "jsonrpc": "2.0", "id": 7, "result": {} }));
    }

    #[tokio::test]
    async fn refusals_are_answers() {
        let accepted = r#"{"method":"notifications/subscriptions/acknowledged","params":{
            "notifications":{}}}"#;
        let none = events(&[&accepted.replace('\n', "")]);
        let params = json!({ "uri": "http://index/a" });
        let subscribe = json!({ "id": 7, "method": "resources/subscribe", "params": params });
        let received = lines(subscribe.clone(), 1, vec![none]).await;
        assert_eq!(
            (&received[0]["id"], &received[0]["error"]["code"]),
            (&json!(7), &json!(-32602))
        );
        let unauthorized = "HTTP/1.1 401 Unauthorized\r\nconnection: close\r\n\
                            content-length: 12\r\n\r\nUnauthorized";
        let received = lines(subscribe, 1, vec![unauthorized]).await;
        assert!(received[0]["error"]["message"].as_str().unwrap().contains("key"), "{received:?}");
    }
}

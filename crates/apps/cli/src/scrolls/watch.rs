//! `ranch watch`.

use clap::Args;
use ranch_api::Cursor;
use ranch_api::changes::{Bookmark, Change, ChangeOp};
use ranch_connection::options::ClientArgs;
use ranch_http_client::api::PhextClient;
use ranch_http_client::{HEARTBEAT_INTERVAL, Reconnects};
use ranch_proto::Pattern;

use super::scroll::phext_client;
use crate::error::CliError;
use crate::output;

/// Purpose of the requests, for error messages.
const WHAT: &str = "watching for changes";

/// Arguments of `ranch watch`.
#[derive(Debug, Args)]
#[command(mut_arg("phext", |phext| phext.help("Phext name [default: all phexts]")))]
#[command(after_help = "Examples:
  ranch watch                          all changes from now on
  ranch watch notes/ --phext journal   changes below a path
  ranch watch --from 0 --json --texts  all scrolls with their content, then changes

Each line has the revision, `write` or `delete`, the phext, the path and the size in bytes. With
--json, each line is an object.")]
pub struct WatchArgs {
    /// Folder or coordinate prefix to watch; `*` matches any component.
    #[arg(default_value = "*", value_parser = Pattern::parse)]
    pattern: Pattern,
    /// Begin after this revision, or the `cursor` of a change; 0 begins with all scrolls [default:
    /// the current revision].
    #[arg(long, value_name = "REVISION")]
    from: Option<Cursor>,
    /// Include superseded changes that are still in the history.
    #[arg(long)]
    every: bool,
    /// Exit after this many changes [default: never].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Include text content up to 1 MiB.
    #[arg(long, requires = "json")]
    texts: bool,
    #[command(flatten)]
    client: ClientArgs,
}

/// Prints changes as they happen. Continues after interruptions.
pub async fn run(args: WatchArgs) -> Result<(), CliError> {
    let mut client = phext_client(args.client)?;
    let http = client.http.held_for(HEARTBEAT_INTERVAL);
    client.http = http.clone();
    let pattern = args.pattern.to_string();
    let mut changes = Changes::new(args.from, args.limit);
    let mut reconnects = Reconnects::new(&http);
    loop {
        let from = changes.cursor.map(|cursor| cursor.to_string());
        let mut pairs = vec![("in", pattern.as_str())];
        pairs.extend(from.as_deref().map(|from| ("from", from)));
        pairs.extend(args.every.then_some(("every", "true")));
        pairs.extend(args.texts.then_some(("texts", "true")));
        let interruption = match changes.follow(&client, &pairs).await {
            Ok(()) if changes.left == 0 => return Ok(()),
            Ok(()) => None,
            Err(CliError::Client(error)) => Some(error),
            Err(error) => return Err(error),
        };
        if std::mem::take(&mut changes.has_received) {
            reconnects.record_event();
        }
        reconnects.wait(interruption).await?;
    }
}

/// The position in the changes of a tenant.
struct Changes {
    /// The cursor of the last event.
    cursor: Option<Cursor>,
    /// Number of changes that are still to be printed.
    left: u64,
    /// Whether an event has arrived in the current response.
    has_received: bool,
    /// Whether the current event is a change.
    is_change: bool,
}

impl Changes {
    fn new(cursor: Option<Cursor>, limit: Option<u64>) -> Self {
        let left = limit.unwrap_or(u64::MAX);
        Self { cursor, left, has_received: false, is_change: false }
    }

    /// Prints the changes of one response, until it ends or enough are printed.
    async fn follow(
        &mut self,
        client: &PhextClient,
        pairs: &[(&str, &str)],
    ) -> Result<(), CliError> {
        let mut body = client.watch(pairs, WHAT).await?;
        let mut rest = Vec::new();
        while let Some(piece) = client.http.piece(&mut body, WHAT).await? {
            rest.extend_from_slice(&piece);
            let mut begin = 0;
            while let Some(length) = rest[begin..].iter().position(|byte| *byte == b'\n') {
                self.receive(client, &rest[begin..begin + length])?;
                if self.left == 0 {
                    return Ok(());
                }
                begin += length + 1;
            }
            rest.drain(..begin);
        }
        Ok(())
    }

    /// Handles one line of the stream.
    fn receive(&mut self, client: &PhextClient, line: &[u8]) -> Result<(), CliError> {
        if let Some(name) = line.strip_prefix(b"event: ") {
            self.is_change = name == b"change";
            return Ok(());
        }
        let Some(data) = line.strip_prefix(b"data: ") else { return Ok(()) };
        let unexpected = |error| client.http.unexpected(WHAT, &error);
        let Bookmark { revision } = serde_json::from_slice(data).map_err(unexpected)?;
        self.cursor = Some(revision.into());
        if self.is_change {
            let Change { op, p, coordinate, bytes, cursor, .. } =
                serde_json::from_slice(data).map_err(unexpected)?;
            let op = if op == ChangeOp::Delete { "delete" } else { "write" };
            if output::is_json() {
                output::json_text(&String::from_utf8_lossy(data))?;
            } else {
                output::line(&format!("{revision}\t{op}\t{p}\t{coordinate}\t{bytes}"))?;
            }
            (self.left, self.cursor) = (self.left - 1, cursor.or(self.cursor));
        }
        self.has_received = true;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ranch_http_client::test_server;

    const EVENTS: &str = concat!(
        "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\nevent: change\nid: 3-6\ndata: ",
        r#"{"revision":3,"op":"write","cursor":"3-6","p":"x","coordinate":"a","bytes":1,"#,
        r#""modified":"2026-01-02T03:04:05Z"}"#,
        "\n\n:\n\nevent: change\nid: 4\ndata: ",
        r#"{"revision":4,"op":"delete","cause":"of a later version","p":"x","coordinate":"a","#,
        r#""bytes":0,"modified":"2026-01-02T03:04:05Z"}"#,
        "\n\nevent: bookmark\nid: 7\ndata: {\"revision\":7}\n\n",
    );

    #[tokio::test]
    async fn a_watch_continues_after_the_last_event() {
        let http = test_server::start(vec![EVENTS, EVENTS]).await;
        let client = PhextClient { http, phext: None, tenant: None };
        let mut all = Changes::new(None, None);
        all.follow(&client, &[]).await.unwrap();
        assert_eq!((all.cursor, all.left), (Some(7.into()), u64::MAX - 2));
        let mut one = Changes::new(None, Some(1));
        one.follow(&client, &[]).await.unwrap();
        assert_eq!((one.cursor, one.left), (Some(Cursor::new(3, 6)), 0));
    }
}

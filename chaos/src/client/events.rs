//! Server-sent events, as `watch` sends them.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::time::timeout;

use super::{Client, ClientError};

/// Maximum time without any event. The ranch sends one every ten seconds, and needs up to ten
/// seconds more to notice that a shard does not answer.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);
/// The blank line after each event.
const EVENT_END: &[u8] = b"\n\n";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Event {
    pub name: String,
    pub data: String,
}

/// An open stream of events, on a connection of its own.
#[derive(Debug)]
pub struct EventStream {
    /// The HTTP status. Unless it is 200, there are no events.
    pub status: u16,
    addr: SocketAddr,
    body: Incoming,
    received: Vec<u8>,
}

impl Client {
    /// Opens a stream of events.
    pub async fn events(
        &self,
        target: &str,
        headers: &[(&str, &str)],
    ) -> Result<EventStream, ClientError> {
        let request = self.request(Method::GET, target, headers, Bytes::new())?;
        let open = async {
            let mut connection = self.connect().await?;
            connection.send_request(request).await.map_err(|error| self.unanswered(&error))
        };
        let response = timeout(self.limit, open).await;
        let response = response.unwrap_or_else(|elapsed| Err(self.unanswered(&elapsed)))?;
        let status = response.status().as_u16();
        Ok(EventStream {
            status,
            addr: self.router.addr,
            body: response.into_body(),
            received: Vec::new(),
        })
    }
}

impl EventStream {
    /// The next event; `None` if the stream or its connection has ended.
    ///
    /// # Errors
    /// [`ClientError::Unanswered`] if nothing came for too long.
    pub async fn next(&mut self) -> Result<Option<Event>, ClientError> {
        loop {
            while let Some(event) = take_event(&mut self.received) {
                // A comment has neither name nor data.
                if event != Event::default() {
                    return Ok(Some(event));
                }
            }
            let frame = timeout(SILENCE_TIMEOUT, self.body.frame()).await.map_err(|_| {
                let detail = format!("no event in {SILENCE_TIMEOUT:?}");
                ClientError::Unanswered { addr: self.addr, detail }
            })?;
            let Some(Ok(frame)) = frame else { return Ok(None) };
            if let Some(data) = frame.data_ref() {
                self.received.extend_from_slice(data);
            }
        }
    }
}

/// Removes the first complete event.
fn take_event(received: &mut Vec<u8>) -> Option<Event> {
    let end = received.windows(EVENT_END.len()).position(|bytes| bytes == EVENT_END)?;
    let text = String::from_utf8_lossy(&received[..end]).into_owned();
    received.drain(..end + EVENT_END.len());
    let field = |name: &str| {
        let value = text.lines().find_map(|line| line.strip_prefix(name));
        value.unwrap_or_default().trim_start().to_owned()
    };
    Some(Event { name: field("event:"), data: field("data:") })
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn events_are_joined_from_their_pieces() {
        const PIECES: [&[u8]; 4] = [
            b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\nevent: change\nid: 7\nda",
            b"ta: {\"revision\":7}\n",
            b"\nevent: ready\ndata: {}\n\nevent: cut",
            b" off",
        ];
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = Client::new(listener.local_addr().unwrap(), Some("k"));
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut buffer = [0; 4096];
            assert!(stream.read(&mut buffer).await.unwrap() > 0);
            for piece in PIECES {
                stream.write_all(piece).await.unwrap();
            }
        });
        let mut stream = client.events("/", &[]).await.unwrap();
        assert_eq!(stream.status, 200);
        let event = |name: &str, data: &str| Event { name: name.into(), data: data.into() };
        assert_eq!(stream.next().await, Ok(Some(event("change", "{\"revision\":7}"))));
        assert_eq!(stream.next().await, Ok(Some(event("ready", "{}"))));
        assert_eq!(stream.next().await, Ok(None), "an event without its end does not count");
    }
}

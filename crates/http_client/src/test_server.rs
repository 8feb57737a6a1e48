//! An HTTP server for tests with scripted responses, one for each connection.

// A test fails by panicking.
#![allow(clippy::unwrap_used, clippy::missing_panics_doc)]

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::{Http, Trust};

/// Starts a server that sends these responses in turn, whatever the request. It adds a request id
/// to each, as Ranch does. Returns a client for it.
pub async fn start(answers: Vec<&'static str>) -> Http {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    tokio::spawn(async move {
        for text in answers {
            let (stream, _) = listener.accept().await.unwrap();
            answer(stream, text).await;
        }
    });
    Http::new(&format!("http://{addr}"), &Trust::System, None).unwrap()
}

/// Reads a whole request, and sends the response.
async fn answer(mut stream: TcpStream, text: &str) {
    let mut request = Vec::new();
    while !is_whole(&request) {
        assert_ne!(stream.read_buf(&mut request).await.unwrap(), 0, "the request broke off");
    }
    let text = text.replacen("\r\n", "\r\nx-request-id: 1\r\n", 1);
    stream.write_all(text.as_bytes()).await.unwrap();
}

fn is_whole(request: &[u8]) -> bool {
    let text = String::from_utf8_lossy(request).to_lowercase();
    let Some((head, body)) = text.split_once("\r\n\r\n") else { return false };
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    body.len() >= length.map_or(0, |length| length.parse().unwrap())
}

//! An HTTP server for tests with scripted responses, one for each connection.

// A test fails by panicking.
#![allow(clippy::unwrap_used, clippy::missing_panics_doc)]

use http::StatusCode;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use crate::{ClientError, Http, Trust};

/// Starts a server that sends these responses in turn, whatever the request. It adds a request id
/// to each, as Ranch does. Returns a client for it.
pub async fn start(answers: Vec<&'static str>) -> Http {
    recording(answers).await.0
}

/// Like [`start`], with a task that returns the requests after the last response.
pub async fn recording(answers: Vec<&'static str>) -> (Http, JoinHandle<Vec<Vec<u8>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    let requests = tokio::spawn(async move {
        let mut requests = Vec::new();
        for text in answers {
            let (stream, _) = listener.accept().await.unwrap();
            requests.push(answer(stream, text).await);
        }
        requests
    });
    (Http::new(&format!("http://{addr}"), &Trust::System, None).unwrap(), requests)
}

/// The error for a proxy's page that requests a pause.
pub fn page(status: StatusCode, retry_after_s: u32) -> ClientError {
    let (what, url, detail) = Default::default();
    ClientError::Foreign { what, url, status, detail, is_page: true, retry_after_s }
}

/// Reads a whole request, and sends the response.
async fn answer(mut stream: TcpStream, text: &str) -> Vec<u8> {
    let mut request = Vec::new();
    while !is_whole(&request) {
        assert_ne!(stream.read_buf(&mut request).await.unwrap(), 0, "the request broke off");
    }
    let text = text.replacen("\r\n", "\r\nx-request-id: 1\r\n", 1);
    stream.write_all(text.as_bytes()).await.unwrap();
    request
}

fn is_whole(request: &[u8]) -> bool {
    let text = String::from_utf8_lossy(request).to_lowercase();
    let Some((head, _)) = text.split_once("\r\n\r\n") else { return false };
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    request.len() - head.len() - 4 >= length.map_or(0, |length| length.parse().unwrap())
}

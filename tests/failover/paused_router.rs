//! R3: a router that hangs does not apply the requests that have waited for it.

use std::time::Duration;

use ranch_chaos::Client;
use ranch_chaos::wait::until;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::support::{LIMIT, small_ranch};

/// The clients keep their connections open, as a proxy does that has given up on a request.
#[tokio::test]
async fn a_paused_router_applies_no_request_that_has_waited() {
    let (mut ranch, key) = small_ranch("will").await;
    let addr = ranch.addr();
    let head =
        format!("PUT /api/v2/write/note?p=p HTTP/1.1\r\nhost: a\r\nauthorization: {key}\r\n");
    let request = format!("{head}content-length: 3\r\n\r\nold");
    let mut accepted = TcpStream::connect(addr).await.unwrap();
    accepted.write_all(head.as_bytes()).await.unwrap();
    assert_eq!(ranch.client(Some(&key)).write("p", "note", "new").await.unwrap().status, 200);
    ranch.router().pause().unwrap();
    tokio::time::sleep(Duration::from_secs(3)).await;
    let mut queued = TcpStream::connect(addr).await.unwrap();
    queued.write_all(request.as_bytes()).await.unwrap();
    accepted.write_all(&request.as_bytes()[head.len()..]).await.unwrap();
    ranch.router().resume().unwrap();
    for mut stream in [accepted, queued] {
        let mut response = String::new();
        // The router may also close the connection without having read the request.
        let _ = tokio::time::timeout(LIMIT, stream.read_to_string(&mut response)).await.unwrap();
        assert!(response.is_empty() || response.starts_with("HTTP/1.1 503"), "{response}");
    }
    let write = async || {
        let written = Client::new(addr, Some(&key)).write("p", "other", "x").await;
        written.ok().filter(|response| response.status == 200)
    };
    until("the router takes writes again", LIMIT, write).await.unwrap();
    assert_eq!(ranch.client(Some(&key)).read("p", "note").await.unwrap().text(), "new");
}

//! A machine that disappears without closing its connections, as after a power failure.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use ranch_net::link::{KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT, LinkOptions, Links};
use ranch_net::tls::Security;
use ranch_proto::schema::WatchRequest;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::ranch::{NODES, Ranch};

/// Twice the expected time, for a busy machine.
const DETECTION_TIMEOUT: Duration =
    KEEPALIVE_INTERVAL.saturating_add(KEEPALIVE_TIMEOUT).saturating_mul(2);

/// A proxy in front of a node. It can start to drop all bytes without closing any connection.
struct Proxy {
    addr: String,
    lost: Arc<AtomicBool>,
    /// The node has closed its end.
    closed: watch::Receiver<bool>,
}

impl Proxy {
    async fn start(node: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let addr = listener.local_addr().expect("it is bound").to_string();
        let (lost, (close, closed)) = (Arc::<AtomicBool>::default(), watch::channel(false));
        let losing = Arc::clone(&lost);
        tokio::spawn(async move {
            let (from, _) = listener.accept().await.expect("a caller");
            let to = TcpStream::connect(node).await.expect("the node listens");
            let ((from_caller, to_caller), (from_node, to_node)) =
                (from.into_split(), to.into_split());
            tokio::spawn(forward(from_caller, to_node, Arc::clone(&losing)));
            forward(from_node, to_caller, losing).await;
            close.send_replace(true);
        });
        Self { addr, lost, closed }
    }
}

/// Forwards bytes, or drops them once `lost` is set. Ends when the source connection ends, and
/// leaves the destination open.
async fn forward(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, lost: Arc<AtomicBool>) {
    let mut bytes = vec![0; 64 << 10];
    while let Ok(count @ 1..) = from.read(&mut bytes).await {
        if !lost.load(Relaxed) {
            to.write_all(&bytes[..count]).await.expect("the other end is there");
        }
    }
    if lost.load(Relaxed) {
        // Closing the connection would tell the peer.
        to.forget();
    }
}

/// R10: both ends detect that the other no longer answers, so that neither waits forever.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_ends_detect_a_silent_peer() {
    let ranch = Ranch::start("silence", |_| ()).await;
    let mut proxy = Proxy::start(ranch.addr(NODES[0])).await;
    let links = Links::new(LinkOptions {
        node: 0,
        version: "cluster-test".into(),
        boot: 1,
        cluster_id: Arc::default(),
        security: Security::Plain,
    });
    links.add_peer(NODES[0], &proxy.addr);
    let mut client = links.client(NODES[0]).await.expect("the node can be reached");
    let answer = client.watch(WatchRequest::default()).await.expect("the node answers");
    let mut events = answer.into_inner();
    assert!(events.message().await.expect("the stream goes on").is_some());
    proxy.lost.store(true, Relaxed);
    let ended = async { while let Ok(Some(_)) = events.message().await {} };
    tokio::time::timeout(DETECTION_TIMEOUT, ended).await.expect("the caller detects it");
    let closed = proxy.closed.wait_for(|closed| *closed);
    tokio::time::timeout(DETECTION_TIMEOUT, closed)
        .await
        .expect("the node closes it")
        .expect("it is open");
    ranch.stop().await;
}

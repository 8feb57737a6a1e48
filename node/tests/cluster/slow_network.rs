//! Continuous writes over a network that is slow or loses messages.

use std::time::{Duration, Instant};

use crate::history::{Writers, wait_until};
use crate::ranch::{NODES, Ranch, SOON};

/// Two clients for every node.
fn clients(ranch: &Ranch) -> Vec<crate::client::Client> {
    NODES.into_iter().chain(NODES).map(|node| ranch.client(node)).collect()
}

/// Lets a fault last for a while.
async fn for_a_while(wait: Duration) {
    let began = Instant::now();
    wait_until(
        wait * 2 + SOON,
        async || began.elapsed() >= wait,
        || "the clock does not advance".into(),
    )
    .await;
}

/// R1, R3: a delay of 50 ms on every message only makes writes slower.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_network_loses_and_duplicates_nothing() {
    let ranch = Ranch::start("slow-network", |_| ()).await;
    let tenant = ranch.client(NODES[0]).add_tenant("will", SOON).await;
    ranch.network.delay(Duration::from_millis(50));
    let writers = Writers::start(clients(&ranch), &tenant, SOON);
    for_a_while(Duration::from_secs(4)).await;
    let history = writers.stop().await;
    ranch.network.heal();
    let text = ranch.read_identical_text(&tenant).await;
    history.check(&text);
    assert!(history.acknowledged() > 20, "only {} appends got through", history.acknowledged());
    ranch.stop().await;
}

/// R1, R3, R10: the network drops a tenth of all client requests, votes, heartbeats and appends.
/// Each acknowledged token is stored exactly once and in order, and unknown ones at most once.
/// Afterwards the ranch serves and converges by itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lossy_network_loses_and_duplicates_nothing() {
    let ranch = Ranch::start("lossy-network", |_| ()).await;
    let tenant = ranch.client(NODES[0]).add_tenant("will", SOON).await;
    let writers = Writers::start(clients(&ranch), &tenant, Duration::from_secs(3));
    for_a_while(Duration::from_millis(500)).await;
    ranch.network.set_loss_percent(10);
    for_a_while(Duration::from_secs(8)).await;
    ranch.network.heal();
    for_a_while(Duration::from_secs(1)).await;
    let history = writers.stop().await;
    let text = ranch.read_identical_text(&tenant).await;
    history.check(&text);
    assert!(history.acknowledged() > 20, "only {} appends got through", history.acknowledged());
    ranch.stop().await;
}

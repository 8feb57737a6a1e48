//! R16: when routers may use the directory of a node that has started.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ranch_net::link::{LinkOptions, Links, RemoteShards};
use ranch_net::tls::Security;
use ranch_proto::directory::Freshness;
use ranch_proto::schema::WatchRequest;
use ranch_proto::{Directory, GroupId, NodeId, Shards as _};

use crate::history::wait_until;
use crate::ranch::{NODES, Ranch, SOON};

fn router_options() -> LinkOptions {
    LinkOptions {
        node: 0,
        version: "cluster-test".into(),
        boot: 1,
        cluster_id: Arc::default(),
        security: Security::Plain,
    }
}

fn is_current(directory: &Directory) -> bool {
    directory.freshness == Freshness::Current
}

async fn accepts_routers(ranch: &Ranch, node: NodeId) -> bool {
    let links = Links::new(router_options());
    links.add_peer(node, &ranch.addr(node));
    let mut client = links.client(node).await.expect("the node can be reached");
    client.watch(WatchRequest::default()).await.is_ok()
}

#[tokio::test]
async fn routers_get_no_directory_that_lacks_changes_from_before_the_start() {
    let mut ranch = Ranch::start("directory-behind", |_| {}).await;
    let (client, node) = (ranch.client(NODES[0]), NODES[2]);
    for (tenant, loses_disk) in [("after-restart", false), ("after-lost-disk", true)] {
        ranch.kill(node).await;
        if loses_disk {
            ranch.lose_disk(node);
        }
        client.add_tenant(tenant, SOON).await;
        ranch.network.exclude(node, GroupId::META);
        let started = Instant::now();
        ranch.start_node(node).await;
        let has_started = async || !ranch.is_starting(node).await;
        wait_until(SOON, has_started, || "the node does not start".into()).await;
        let is_offered = ranch.directory(node).is_usable() || accepts_routers(&ranch, node).await;
        // A node with data falls back to its stored directory after this time.
        let may_fall_back = !loses_disk && started.elapsed() >= Duration::from_secs(3);
        assert!(!is_offered || may_fall_back, "{tenant}");
        ranch.network.heal();
        let directory = ranch.wait_for_directory(node, tenant, is_current).await;
        assert!(directory.tenants.contains_key(tenant), "{tenant}");
        assert!(accepts_routers(&ranch, node).await, "{tenant}");
        ranch.wait_until_converged().await;
    }
    ranch.stop().await;
}

#[tokio::test]
async fn without_a_meta_majority_routers_get_the_stored_directory_as_unconfirmed() {
    let mut ranch = Ranch::start("directory-unconfirmed", |_| {}).await;
    // Saves the commit index of the entries before it.
    ranch.client(NODES[0]).add_tenant("will", SOON).await;
    ranch.wait_until_converged().await;
    for node in NODES {
        ranch.kill(node).await;
    }
    ranch.start_node(NODES[0]).await;
    let router = RemoteShards::start(&[(NODES[0], ranch.addr(NODES[0]))], router_options());
    let is_usable = async || router.directory().read().is_usable();
    wait_until(SOON, is_usable, || "the router gets no directory".into()).await;
    assert_eq!(router.directory().read().freshness, Freshness::Unconfirmed);
    assert_eq!(ranch.directory(NODES[0]).freshness, Freshness::Unconfirmed);
    ranch.start_node(NODES[1]).await;
    let is_confirmed = async || is_current(&router.directory().read());
    wait_until(SOON, is_confirmed, || "the directory stays unconfirmed".into()).await;
    assert!(router.directory().read().tenants.contains_key("will"));
    drop(router);
    ranch.stop().await;
}

#[tokio::test]
async fn a_node_that_cannot_catch_up_offers_its_stored_directory_as_unconfirmed() {
    let mut ranch = Ranch::start("directory-stalled", |_| {}).await;
    let (client, node) = (ranch.client(NODES[0]), NODES[2]);
    client.add_tenant("will", SOON).await;
    ranch.wait_until_converged().await;
    ranch.kill(node).await;
    client.add_tenant("ann", SOON).await;
    // The node learns the epoch of the leader, but is cut off before it receives entries.
    ranch.network.exclude(node, GroupId::META);
    ranch.start_node(node).await;
    let has_started = async || !ranch.is_starting(node).await;
    wait_until(SOON, has_started, || "the node does not start".into()).await;
    ranch.network.isolate(node, &NODES[..2]);
    let directory = ranch.wait_for_directory(node, "a fallback", Directory::is_usable).await;
    assert_eq!(directory.freshness, Freshness::Unconfirmed);
    ranch.network.heal();
    let directory = ranch.wait_for_directory(node, "the changes", is_current).await;
    assert!(directory.tenants.contains_key("ann"));
    ranch.stop().await;
}

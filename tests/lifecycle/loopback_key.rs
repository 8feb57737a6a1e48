//! R4: only processes with the account's key take part in a cluster on loopback.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::time::{Duration, Instant};

use ranch_chaos::{Layout, Ranch};
use ranch_net::link::Links;
use ranch_net::tls::Security;
use ranch_proto::NodeId;

use super::join::plain;
use super::refused_certificates::links;
use super::versions::OLD;
use crate::support::{
    BINARY, LIMIT, extra_router, judge_without_failures, load, path, start_and_wait, wait_for_log,
    wait_until, wait_until_formed,
};

async fn is_answered(links: &Links) -> bool {
    links.node_status(NodeId(1), Instant::now() + Duration::from_secs(2)).await.is_ok()
}

fn plain_links(ranch: &Ranch) -> Links {
    links(0, Security::Plain, ranch.node_config(1).unwrap().addr)
}

#[tokio::test]
async fn a_router_with_another_key_or_none_is_refused() {
    let layout = Layout { nodes: 1, shards: 1, replicas: 1, ..plain() };
    let mut ranch = Ranch::launch(BINARY, &layout).await.unwrap();
    let mode = fs::metadata(ranch.dir().join("loopback.key")).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    assert!(!is_answered(&plain_links(&ranch)).await);
    wait_for_log(&mut ranch, &[1], "it does not use loopback.key").await;

    let home = ranch.dir().join("guest");
    fs::create_dir(&home).unwrap();
    let (mut router, _) = extra_router(&ranch, &["--data-dir", path(&home)]);
    router.set_env("HOME", Some(path(&home)));
    router.start().unwrap();
    wait_until("the refusal", async || router.log().contains("it has another loopback.key")).await;

    // A restore from an archive without modes.
    let key = ranch.dir().join("loopback.key");
    ranch.kill_all_nodes().unwrap();
    fs::set_permissions(&key, fs::Permissions::from_mode(0o644)).unwrap();
    ranch.node(1).unwrap().start().unwrap();
    wait_for_log(&mut ranch, &[1], "every account could read").await;
    let mode = || fs::metadata(&key).unwrap().permissions().mode() & 0o777;
    wait_until("a private key", async || mode() == 0o600).await;
}

/// R7: the switch fails no request.
#[tokio::test]
async fn an_old_cluster_ends_its_plain_links_when_its_version_rises() {
    let mut ranch = Ranch::prepare(BINARY, &Layout { shards: 1, ..plain() }).unwrap();
    for id in 1..=3 {
        let node = ranch.node(id).unwrap();
        node.set_env("RANCH_TLS_ALLOW_PLAINTEXT", Some("true"));
        node.set_env("RANCH_TEST_VERSIONS", Some(OLD));
        node.start().unwrap();
    }
    let log = ranch.node_config(1).unwrap().data_dir.join("log");
    wait_until("the old cluster's data", async || log.exists()).await;
    start_and_wait(&mut ranch).await;
    let key = ranch.add_tenant("will").await.unwrap();
    let (running, stranger) = (load(&ranch, "will", &key, 5).await, plain_links(&ranch));
    for id in 1..=3 {
        wait_until_formed(&ranch, 3).await;
        wait_until("an answer in plain text", async || is_answered(&stranger).await).await;
        let node = ranch.node(id).unwrap();
        assert!(node.stop(LIMIT).await.unwrap().success());
        node.set_env("RANCH_TLS_ALLOW_PLAINTEXT", None);
        node.set_env("RANCH_TEST_VERSIONS", None);
        node.start().unwrap();
    }
    ranch.raise_version().await.unwrap();
    wait_until("the end of the plain link", async || !is_answered(&stranger).await).await;
    judge_without_failures(&ranch, running).await;

    // Alone, the node cannot learn the version from anybody.
    ranch.kill_all_nodes().unwrap();
    let node = ranch.node(1).unwrap();
    let refusals = |log: String| log.matches("it does not use loopback.key").count();
    let before = refusals(node.log());
    node.start().unwrap();
    wait_until("a refusal after the restart", async || {
        assert!(!is_answered(&stranger).await);
        refusals(node.log()) > before
    })
    .await;
}

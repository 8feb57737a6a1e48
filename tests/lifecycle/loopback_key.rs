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
use crate::support::{BINARY, extra_router, path, wait_for_log, wait_until};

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

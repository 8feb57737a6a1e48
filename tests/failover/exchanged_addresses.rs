//! Nodes that restart with each other's names and addresses, all at once or one by one.

use std::fs;
use std::process::Command;

use ranch_chaos::{Cluster, Layout, Ranch};

use crate::failover::{LIMIT, TENANT, judge, load, wait_until_healthy};
use crate::support::{cli, launch, text, wait_until_balanced};

/// Waits until the ranch is healthy and has the names and addresses of the current `ranch.toml`.
async fn wait_for_configured_addresses(ranch: &Ranch) {
    let known = |cluster: &Cluster| {
        cluster.is_healthy() && ranch.is_as_configured(cluster) && cluster.problems.is_empty()
    };
    let waited = ranch.wait_cluster("the new names and addresses to be known", LIMIT, known).await;
    waited.expect("the names and addresses are accepted");
}

/// R1, R2, R3, R10: all nodes stop and restart in random order, each with the name, address and
/// zone of another one. The router keeps the old addresses.
async fn all_at_once(layout: &Layout, seed: u64) {
    let (mut ranch, key) = launch(&Layout { zones: 3, ..layout.clone() }, TENANT).await;
    wait_for_configured_addresses(&ranch).await;
    let running = load(&ranch, &key, seed).await;
    for order in [[3, 1, 2], [2, 3, 1]] {
        for id in [1, 2, 3] {
            ranch.node(id).unwrap().stop(LIMIT).await.expect("SIGTERM stops a node");
        }
        ranch.exchange_names(&order).unwrap();
        ranch.exchange_zones(&order).unwrap();
        ranch.exchange_addresses(&order).unwrap();
        for id in order {
            ranch.node(id).unwrap().start().unwrap();
        }
        wait_for_configured_addresses(&ranch).await;
        running.progress(100, LIMIT).await.expect("requests succeed again");
    }
    for id in [1, 2, 3] {
        let log = ranch.node(id).unwrap().log();
        assert_eq!(ranch.node(id).unwrap().starts(), 3, "a node exited: {log}");
    }
    judge(&ranch, running).await;
}

#[tokio::test]
async fn nodes_exchange_names_and_addresses_all_at_once() {
    all_at_once(&Layout::default(), 61).await;
}

#[tokio::test]
async fn nodes_exchange_names_and_addresses_all_at_once_with_tls() {
    all_at_once(&Layout { tls: true, ..Layout::default() }, 62).await;
}

/// R1, R2, R3, R6: two nodes exchange addresses while the third one runs with the old `ranch.toml`.
/// The first of them to restart forms a majority with the third.
async fn one_by_one(tls: bool) {
    let (mut ranch, key) = launch(&Layout { tls, ..Layout::default() }, TENANT).await;
    let running = load(&ranch, &key, 63).await;
    for id in [1, 2] {
        ranch.node(id).unwrap().stop(LIMIT).await.expect("SIGTERM stops a node");
    }
    ranch.exchange_addresses(&[1, 2]).unwrap();
    ranch.node(1).unwrap().start().unwrap();
    running.progress(100, LIMIT).await.expect("two of three serve");
    ranch.node(2).unwrap().start().unwrap();
    wait_for_configured_addresses(&ranch).await;
    running.progress(50, LIMIT).await.expect("requests succeed");
    judge(&ranch, running).await;
}

#[tokio::test]
async fn two_nodes_exchange_addresses_one_by_one() {
    one_by_one(false).await;
}

#[tokio::test]
async fn two_nodes_exchange_addresses_one_by_one_with_tls() {
    one_by_one(true).await;
}

/// A node waits for a name that another node still uses, and logs that, until the other one has a
/// new name.
#[tokio::test]
async fn a_node_waits_for_a_name_in_use() {
    let (mut ranch, key) = launch(&Layout::default(), TENANT).await;
    wait_for_configured_addresses(&ranch).await;
    let running = load(&ranch, &key, 64).await;
    let before = fs::read_to_string(ranch.config()).unwrap();
    ranch.exchange_names(&[1, 2]).unwrap();
    ranch.node(2).unwrap().stop(LIMIT).await.expect("SIGTERM stops a node");
    ranch.node(2).unwrap().start().unwrap();
    let words = "node 2 (node2) serves, but waits for its name node1: node 1 (node1) uses the same";
    let waits = |cluster: &Cluster| cluster.problems.iter().any(|what| what.starts_with(words));
    ranch
        .wait_cluster("the conflict to be reported", LIMIT, waits)
        .await
        .expect("a problem is reported");
    let status = cli(&ranch, &key, ["status"]).await;
    let message = String::from_utf8_lossy(&status.stdout).into_owned();
    assert_eq!(status.status.code(), Some(1), "{message}");
    assert!(message.contains(&format!("PROBLEM: {words}")), "{message}");
    running.progress(50, LIMIT).await.expect("requests succeed");
    assert!(ranch.node(2).unwrap().is_running(), "{}", ranch.node(2).unwrap().log());

    assert_ne!(fs::read_to_string(ranch.config()).unwrap(), before);
    ranch.node(1).unwrap().stop(LIMIT).await.expect("SIGTERM stops a node");
    ranch.node(1).unwrap().start().unwrap();
    wait_for_configured_addresses(&ranch).await;
    wait_until_balanced(&ranch).await;
    assert_eq!(cli(&ranch, &key, ["status"]).await.status.code(), Some(0));
    judge(&ranch, running).await;
}

/// Two machines with the same identity are an error: the one with the copied data exits with an
/// explanation, and the other one continues.
#[tokio::test]
async fn a_copy_of_a_node_is_refused_at_another_address() {
    let (mut ranch, key) = launch(&Layout { spare: 1, ..Layout::default() }, TENANT).await;
    wait_for_configured_addresses(&ranch).await;
    let running = load(&ranch, &key, 65).await;
    let (place, free) = (ranch.node_config(1).unwrap().clone(), ranch.node_config(4).unwrap().addr);
    let (copy, config) = (ranch.dir().join("copy"), ranch.dir().join("copy.toml"));
    ranch.node(1).unwrap().stop(LIMIT).await.expect("SIGTERM stops a node");
    let copied = Command::new("cp").arg("-a").args([&place.data_dir, &copy]).status().unwrap();
    assert!(copied.success());
    ranch.node(1).unwrap().start().unwrap();
    wait_until_healthy(&ranch).await;

    let path = |path: &std::path::Path| path.to_str().unwrap().to_owned();
    let elsewhere = fs::read_to_string(ranch.config())
        .unwrap()
        .replace(&place.addr.to_string(), &free.to_string())
        .replace(&path(&place.data_dir), &path(&copy));
    fs::write(&config, elsewhere).unwrap();
    let config = path(&config);
    let args = ["node", "--name", "1", "--config", &config];
    // It is restarted as by a service manager, until its exit status forbids that.
    let mut exits = Vec::new();
    while exits.last().is_none_or(|(code, _)| *code != Some(78)) {
        assert!(exits.len() < 10, "{exits:?}");
        let exited = tokio::time::timeout(LIMIT, cli(&ranch, &key, args)).await;
        let exited = exited.unwrap_or_else(|_| panic!("it does not exit: {exits:?}"));
        exits.push((exited.status.code(), text(&exited.stderr)));
    }
    let words = format!("the id 1 is taken by node node1, which runs at {}", place.addr);
    assert!(exits.last().is_some_and(|(_, message)| message.contains(&words)), "{exits:?}");
    wait_for_configured_addresses(&ranch).await;
    assert_eq!(ranch.node(1).unwrap().starts(), 2, "the first one still runs");
    running.progress(50, LIMIT).await.expect("requests succeed");
    judge(&ranch, running).await;
}

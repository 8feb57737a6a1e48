//! Clusters below the oldest version that is served: they wait for their nodes, and then rise.

use http::Method;
use ranch_chaos::wait::until;
use ranch_chaos::{Cluster, Layout, Ranch};
use ranch_proto::versions::SERVED_MIN;
use serde_json::json;

use super::snapshot::PURGED;
use super::{
    Contents, NODES, Release, assert_unchanged, install, layout, previous_binary, release_named,
    roll, unpack,
};
use crate::lifecycle::status::wait;
use crate::lifecycle::{LIMIT, judge};
use crate::support;
use crate::support::{BINARY, assert_contains, cli, stdout, wait_until};

const NEW_ADMIN_KEY: &str = "pmb-v1-0123456789abcdef0123456789abcdef";

/// A release that runs together with no node of this one.
const TOO_OLD: Release = Release::Imitated("8-9/4-4");

/// The stopped nodes of a release, with `hold_version`.
fn prepare(release: &str) -> (Ranch, Contents) {
    let (data, contents) = release_named(release);
    let ranch = Ranch::prepare(BINARY, &Layout { hold_version: true, ..layout() }).unwrap();
    unpack(&data, NODES, ranch.dir());
    (ranch, contents)
}

fn start(ranch: &mut Ranch, id: u32, release: Option<&Release>) {
    let node = ranch.node(id).unwrap();
    install(node, release);
    node.start().unwrap();
}

/// Asserts that the status, the log of node 1 and a refusal say that the cluster waits for node 3.
async fn assert_waits_for_node_3(ranch: &mut Ranch, contents: &Contents) {
    let names_it = |now: &Cluster| now.problems.iter().any(|it| it.ends_with("it waits for node3"));
    wait(ranch, "a finding about node 3", names_it).await;
    let mut client = ranch.client(Some(&contents.tenants[0].key));
    let refused = client.get("/api/v2/read/notes/todo?p=notes").await.unwrap();
    assert!(refused.status == 503 && refused.text().contains("upgraded"), "{}", refused.text());
    assert!(!ranch.is_ready().await);
    let node = ranch.node(1).unwrap();
    let is_logged = async || node.log().contains("it waits for node3. Start");
    wait_until("a warning about node 3", is_logged).await;
}

/// Asserts that the cluster serves its data, at a version from which it can still go back.
async fn assert_served(ranch: &Ranch, contents: &Contents) {
    ranch.wait_ready().await.unwrap();
    assert_unchanged(ranch, contents).await;
    assert_eq!(ranch.cluster().await.unwrap().cluster_version, SERVED_MIN);
    assert_eq!(ranch.restarted_empty(""), 0, "a node has discarded its data");
}

/// R12.
#[tokio::test]
async fn an_old_cluster_is_served_once_its_last_node_is_upgraded() {
    let (mut ranch, contents) = prepare("0.8.0");
    for (id, release) in [(1, None), (2, None), (3, Some(&TOO_OLD))] {
        start(&mut ranch, id, release);
    }
    ranch.router().start().unwrap();
    assert_waits_for_node_3(&mut ranch, &contents).await;
    ranch.node(3).unwrap().stop(LIMIT).await.unwrap();
    start(&mut ranch, 3, None);
    assert_served(&ranch, &contents).await;
}

/// R12, R19.
#[tokio::test]
async fn an_old_cluster_is_served_without_a_node_that_is_lost() {
    let (mut ranch, contents) = prepare("0.1.0");
    // The admin key was lost with the node.
    for id in [1, 2] {
        ranch.node(id).unwrap().set_env("RANCH_ADMIN_KEY", Some(NEW_ADMIN_KEY));
        start(&mut ranch, id, None);
    }
    ranch.router().start().unwrap();
    assert_waits_for_node_3(&mut ranch, &contents).await;
    let recover = async || {
        let recover = ["recover", "--lost", "node3", "--yes", "--admin-key", NEW_ADMIN_KEY];
        let output = cli(&ranch, "", recover).await;
        output.status.success().then(|| stdout(&output))
    };
    // The survivors refuse a survey during their first election timeout.
    let plan = until("the recovery", LIMIT, recover).await.unwrap();
    assert!(plan.contains(&format!("The cluster version becomes {SERVED_MIN}.")), "{plan}");
    assert!(!plan.contains("may have lost writes"), "{plan}");
    assert_served(&ranch, &contents).await;
    let mut client = ranch.client(Some(&contents.tenants[0].key)).with_limit(LIMIT);
    assert_eq!(client.write("notes", "after/upgrade", "x").await.unwrap().status, 200);
}

/// R12, R19: the plan is made from a log that has not been converted.
#[tokio::test]
async fn an_old_cluster_is_recovered_from_one_node() {
    let (mut ranch, contents) = prepare("0.1.0");
    let config = ranch.config().to_str().unwrap().to_owned();
    let recover = ["recover", "--name", "2", "--yes", "--config", &config];
    let plan = stdout(&cli(&ranch, "", recover).await);
    assert!(plan.contains(&format!("The cluster version becomes {SERVED_MIN}.")), "{plan}");
    start(&mut ranch, 2, None);
    ranch.router().start().unwrap();
    assert_served(&ranch, &contents).await;
}

/// Starts a cluster of 0.8.0. The nodes `upgraded` run this binary. The nodes `old` and the router
/// run the previous release.
async fn start_beside_release(upgraded: &[u32], old: &[u32]) -> (Ranch, Contents, Release) {
    let release = Release::Binary(previous_binary());
    let (mut ranch, contents) = prepare("0.8.0");
    for id in upgraded.iter().chain(old) {
        start(&mut ranch, *id, old.contains(id).then_some(&release));
    }
    install(ranch.router(), Some(&release));
    ranch.router().start().unwrap();
    ranch.wait_ready().await.unwrap();
    (ranch, contents, release)
}

/// R7, R12: the first upgraded node raises the version, and the upgrade can still be undone.
#[tokio::test]
#[ignore = "needs the previous release's binary; run by `make test-previous-release`"]
async fn the_previous_release_is_upgraded_from_a_version_that_it_held_back() {
    let (mut ranch, contents, release) = start_beside_release(&[], &[1, 2, 3]).await;
    let key = ranch.add_tenant("busy").await.unwrap();
    let running = support::load(&ranch, "busy", &key, 94).await;
    roll(&mut ranch, None, &[&running]).await;
    roll(&mut ranch, Some(&release), &[&running]).await;
    assert_served(&ranch, &contents).await;
    judge(&ranch, running).await;
    stdout(&cli(&ranch, "", ["verify-state"]).await);
}

/// R7, R12: the previous release keeps serving while a node is missing. Then its first upgraded
/// node raises the version, and the upgrade can be undone.
#[tokio::test]
#[ignore = "needs the previous release's binary; run by `make test-previous-release`"]
async fn the_previous_release_serves_its_version_while_a_node_is_missing() {
    let (mut ranch, contents, release) = start_beside_release(&[1], &[2]).await;
    let key = ranch.add_tenant("busy").await.unwrap();
    let running = support::load(&ranch, "busy", &key, 91).await;
    let previous = ranch.node(2).unwrap();
    let has_offered = async || previous.log().contains("to the preferred replica");
    wait_until("node 2 to offer a leadership to node 1", has_offered).await;
    running.progress(200, LIMIT).await.expect("requests succeed");
    assert_eq!(ranch.cluster().await.unwrap().cluster_version, SERVED_MIN - 1);

    start(&mut ranch, 3, Some(&release));
    wait(&ranch, "the served version", |now| now.cluster_version == SERVED_MIN).await;
    roll(&mut ranch, None, &[&running]).await;
    roll(&mut ranch, Some(&release), &[&running]).await;
    assert_served(&ranch, &contents).await;
    judge(&ranch, running).await;
    stdout(&cli(&ranch, "", ["verify-state"]).await);
}

/// R12: a node cannot announce its binary before it has the metadata, and the version cannot rise
/// before that.
#[tokio::test]
#[ignore = "needs the previous release's binary; run by `make test-previous-release`"]
async fn the_previous_release_leaves_a_node_that_needs_a_snapshot_to_rise() {
    let (mut ranch, contents, _) = start_beside_release(&[], &[1, 2]).await;
    // Enough entries for the meta group to purge its log.
    for weight in (0..600).map(|number| number % 2 + 1) {
        let change = json!({"weight": weight});
        let changed = support::admin(&ranch, Method::PATCH, "tenants/small", change).await;
        assert_eq!(changed.0, 200, "{}", changed.1);
    }
    // Nothing reports a purge.
    tokio::time::sleep(PURGED).await;
    ranch.router().stop(LIMIT).await.unwrap();
    for id in [1, 2] {
        ranch.node(id).unwrap().stop(LIMIT).await.unwrap();
    }
    for id in 1..=3 {
        start(&mut ranch, id, None);
    }
    install(ranch.router(), None);
    ranch.router().start().unwrap();
    assert_served(&ranch, &contents).await;
    assert_contains(&ranch.node(3).unwrap().log(), &["installing a snapshot group=0 "]);
}

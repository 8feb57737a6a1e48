//! Replicas with wrong rows but correct checksums, as after a bug or a hardware fault. Only a
//! comparison with the other replicas finds them. It also finds files that go bad while no client
//! reads them.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;

use ranch_chaos::ranch::ADMIN_KEY;
use ranch_chaos::states::{Comparison, States};
use ranch_chaos::wait::until;
use ranch_chaos::{Cluster, Layout, Ranch};
use ranch_proto::GroupId;
use ranch_store::keys::Kind;
use ranch_store::{StateOptions, StateStore};

use crate::failover::{LIMIT, TENANT, judge, leader_and_follower, load, wait_until_healthy};
use crate::support::{
    cli, launch, ranch_with, refusal, stdout, wait_until_applied, wait_until_balanced,
};

const AT: &str = "1.1.1/1.1.1/1.1.1";
const TEXT: &str = "feed the horses";
const NOTE: &str = "because its rows differed from those of most other replicas";

/// Writes a scroll, and changes a byte of a stopped node's copy of it.
async fn corrupt_row(ranch: &mut Ranch, key: &str, node: u32) {
    let written = ranch.client(Some(key)).write("a", AT, TEXT).await.unwrap();
    assert_eq!(written.status, 200);
    wait_until_healthy(ranch).await;
    let shard = ranch.cluster().await.unwrap().shard_of(TENANT).unwrap().id;
    wait_until_applied(ranch, shard).await;
    ranch.node(node).unwrap().stop(LIMIT).await.unwrap();
    let dir = ranch.node_config(node).unwrap().data_dir.join("state");
    let store = StateStore::open(dir, StateOptions::default()).unwrap();
    assert!(store.corrupt_row(GroupId(shard), Kind::Body).unwrap(), "the scroll is on its disk");
    drop(store);
    ranch.node(node).unwrap().start().unwrap();
    wait_until_healthy(ranch).await;
}

/// Waits until a node has restarted without data and got it from the others again.
async fn wait_until_refilled(ranch: &mut Ranch, node: u32, reason: &str) {
    let replaced = until("the divergent replica to be replaced", LIMIT, async || {
        // The node exits when it can do so safely, and a supervisor restarts it.
        ranch.start_all().unwrap();
        let cluster = ranch.cluster().await.ok()?;
        let is_reported =
            |note: &String| note.contains(reason) && note.contains(&format!("node {node} "));
        let votes = cluster.shards.iter().all(|shard| shard.voters.contains(&format!("{node}.2")));
        let is_healthy = cluster.is_healthy() && cluster.problems.is_empty();
        (cluster.notes.iter().any(is_reported) && votes && is_healthy).then_some(())
    });
    replaced.await.unwrap();
    let mut admin = ranch.client(Some(ADMIN_KEY)).with_limit(LIMIT);
    let identical = until("all replicas to be identical", LIMIT, async || {
        let found = Comparison::ask(&mut admin).await.ok()?;
        States::judge(&found).faults.is_empty().then_some(())
    });
    identical.await.unwrap();
}

/// As [`wait_until_refilled`], for a node whose rows differed.
async fn wait_until_replaced(ranch: &mut Ranch, node: u32) {
    wait_until_refilled(ranch, node, NOTE).await;
    let found = States::compare(ranch, false).await.unwrap().faults;
    assert!(
        found.iter().any(|one| one.contains(" said: ")),
        "the repaired difference is reported: {found:?}"
    );
}

/// R9: all replicas of a shard have the same hash at the same index, also under load, according to
/// the command line.
#[tokio::test]
async fn replicas_are_identical_under_load() {
    let (mut ranch, key) = ranch_with(TENANT).await;
    let running = load(&ranch, &key, 41).await;
    let (_, follower) = leader_and_follower(&ranch).await;
    let message = stdout(&cli(&ranch, &key, ["verify-state"]).await);
    assert_eq!(message.matches("alike").count(), 5, "four shards and the meta group: {message}");
    assert_eq!(message.matches("3/3").count(), 5, "{message}");
    ranch.node(follower).unwrap().kill().unwrap();
    let message = refusal(&cli(&ranch, &key, ["verify-state"]).await);
    assert!(message.contains("(partly)"), "two of three can be compared: {message}");
    ranch.node(follower).unwrap().start().unwrap();
    wait_until_healthy(&ranch).await;
    let json = stdout(&cli(&ranch, &key, ["verify-state", "--json"]).await);
    let found: Comparison = serde_json::from_str(&json).unwrap();
    assert_eq!(States::judge(&found), States { groups: 5, replicas: 15, faults: Vec::new() });
    judge(&ranch, running).await;
    assert_eq!(ranch.restarted_empty(""), 0);
}

/// R9: a comparison on demand finds a replica with a changed byte, reports it, and the replica is
/// replaced automatically.
#[tokio::test]
async fn a_divergent_replica_is_reported_and_replaced() {
    let (mut ranch, key) = ranch_with(TENANT).await;
    let (_, follower) = leader_and_follower(&ranch).await;
    corrupt_row(&mut ranch, &key, follower).await;
    let output = cli(&ranch, &key, ["verify-state"]).await;
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(refusal(&output).contains("(differ)"), "{stdout}");
    let divergent = format!("replica {follower}.1 has ");
    assert!(stdout.contains(&divergent) && stdout.contains("rows that differ: Body"), "{stdout}");
    assert_eq!(stdout.matches("differ  ").count(), 1, "one shard and no other: {stdout}");
    wait_until_replaced(&mut ranch, follower).await;
    let read = ranch.client(Some(&key)).read("a", AT).await.unwrap();
    assert_eq!(read.text(), TEXT);
}

/// R9: the same if the leader is divergent, found by the periodic comparison. A replica in
/// quarantine answers no reads.
#[tokio::test]
async fn a_divergent_leader_is_found_periodically() {
    let layout = Layout { verify_interval_s: 2, ..Layout::default() };
    let (mut ranch, key) = launch(&layout, TENANT).await;
    let (leader, _) = leader_and_follower(&ranch).await;
    corrupt_row(&mut ranch, &key, leader).await;
    // The leader starts the comparison. Any of the three nodes may lead, also the divergent one.
    let shard = ranch.cluster().await.unwrap().shard_of(TENANT).unwrap().id;
    let path = format!("/api/v2/admin/cluster/shards/{shard}/transfer?to={leader}");
    let mut admin = ranch.client(Some(ADMIN_KEY));
    admin.call(http::Method::POST, &path).await.unwrap();
    wait_until_replaced(&mut ranch, leader).await;
    let mut client = ranch.client(Some(&key));
    let read = until("the scroll to be read", LIMIT, async || {
        client.read("a", AT).await.ok().filter(|read| read.status == 200)
    });
    assert_eq!(read.await.unwrap().text(), TEXT);
    let metrics = admin.get("/api/v2/metrics").await.unwrap().text();
    assert!(metrics.contains("ranch_state_verified_index{"), "{metrics}");
    let logs = ranch.logs();
    let named =
        |line: &str| line.contains("differ at entry") && line.contains(&format!("{leader}.1"));
    assert!(logs.iter().any(|(_, log)| log.lines().any(named)), "an error names the replica");
    wait_until_balanced(&ranch).await;
    let cluster: Cluster = ranch.cluster().await.unwrap();
    assert!(cluster.problems.is_empty(), "{:?}", cluster.problems);
}

/// R9: a shard stays at the same log index, and the damaged block is in the node's cache.
#[tokio::test]
async fn a_damaged_file_of_an_idle_shard_is_reported_and_replaced() {
    let (mut ranch, key) = ranch_with(TENANT).await;
    // The text occurs in the file as it is, because compression cannot shorten it.
    let text: String = (0..200).map(|_| fastrand::alphanumeric()).collect();
    let mut client = ranch.client(Some(&key));
    assert_eq!(client.write("a", AT, text.clone()).await.unwrap().status, 200);
    let (leader, _) = leader_and_follower(&ranch).await;
    let dir = ranch.node_config(leader).unwrap().data_dir.join("state/db");
    let places = || {
        let paths = fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path());
        let places = paths.filter_map(|path| {
            let (bytes, middle) = (fs::read(&path).ok()?, &text.as_bytes()[90..110]);
            Some((path, bytes.windows(middle.len()).position(|found| found == middle)?))
        });
        Some(places.collect::<Vec<_>>()).filter(|places| !places.is_empty())
    };
    until("the text to be flushed", LIMIT, async || places()).await.unwrap();
    assert_eq!(client.read("a", AT).await.unwrap().text(), text);
    stdout(&cli(&ranch, &key, ["verify-state"]).await);

    for (path, offset) in places().unwrap() {
        File::options().write(true).open(path).unwrap().write_all_at(b"!", offset as u64).unwrap();
    }
    refusal(&cli(&ranch, &key, ["verify-state"]).await);
    wait_until_refilled(&mut ranch, leader, "because its state was damaged").await;
    assert_eq!(client.read("a", AT).await.unwrap().text(), text);
}

//! Data directories that are lost or damaged while their node is stopped.

use std::fs;
use std::time::Duration;

use ranch_chaos::cluster::Shard;
use ranch_chaos::{Cluster, Ranch};

use crate::support::ranch_with;
use crate::{LIMIT, TENANT, full_load, judge, leader_and_follower, load, wait_until_healthy};

/// Number of writes after which the log no longer has the first ones, even if each entry has a
/// command of every client.
const MANY: u64 = 6_000;

/// Time limit for these writes, in a debug build on a busy machine.
const MANY_LIMIT: Duration = Duration::from_mins(3);

/// Whether a node was sent a snapshot of the tenant's shard.
fn was_sent_a_snapshot(ranch: &mut Ranch, id: u32) -> bool {
    ranch.node(id).unwrap().log().contains("installing a snapshot")
}

/// R1, R9: a node whose directory was deleted gets its data from the others, and then counts
/// towards a majority again.
#[tokio::test]
async fn a_node_with_a_lost_disk_gets_its_data_again() {
    let (mut ranch, key) = ranch_with(TENANT).await;
    let running = full_load(&ranch, &key, 21).await;
    let (leader, follower) = leader_and_follower(&ranch).await;
    for lost in [follower, leader] {
        ranch.node(lost).unwrap().kill().unwrap();
        running.progress(MANY, MANY_LIMIT).await.expect("requests succeed");
        fs::remove_dir_all(&ranch.node_config(lost).unwrap().data_dir).unwrap();
        ranch.node(lost).unwrap().start().unwrap();
        wait_until_healthy(&ranch).await;
        assert!(was_sent_a_snapshot(&mut ranch, lost), "node {lost} was filled from the log");
        let new_replica = format!("{lost}.2");
        let votes = |shard: &Shard| shard.voters.contains(&new_replica) && shard.voters.len() == 3;
        let on_all_shards = |cluster: &Cluster| cluster.shards.iter().all(votes);
        let waited =
            ranch.wait_cluster("the new replicas to become voters", LIMIT, on_all_shards).await;
        waited.expect("the node votes under its next incarnation");
        let other = ranch.node_ids().into_iter().find(|id| *id != lost).unwrap();
        ranch.node(other).unwrap().kill().unwrap();
        running.progress(100, LIMIT).await.expect("the refilled node makes a majority");
        ranch.node(other).unwrap().start().unwrap();
        wait_until_healthy(&ranch).await;
    }
    judge(&ranch, running).await;
}

/// R1, R9: an old copy of a node's directory is consistent, but lacks writes that the node
/// acknowledged since. The other nodes detect that, and the node gets a new incarnation.
#[tokio::test]
async fn an_old_copy_of_a_data_directory_is_detected() {
    let (mut ranch, key) = ranch_with(TENANT).await;
    let running = load(&ranch, &key, 23).await;
    let (_, follower) = leader_and_follower(&ranch).await;
    let dir = ranch.node_config(follower).unwrap().data_dir.clone();
    let backup = dir.with_extension("backup");
    ranch.node(follower).unwrap().kill().unwrap();
    let paths = [dir.to_str().unwrap(), backup.to_str().unwrap()];
    let copied = std::process::Command::new("cp").arg("-a").args(paths).status().unwrap();
    assert!(copied.success());
    ranch.node(follower).unwrap().start().unwrap();
    wait_until_healthy(&ranch).await;
    running.progress(200, LIMIT).await.expect("requests succeed");
    wait_until_healthy(&ranch).await;
    ranch.node(follower).unwrap().kill().unwrap();
    fs::remove_dir_all(&dir).unwrap();
    fs::rename(&backup, &dir).unwrap();
    ranch.node(follower).unwrap().start().unwrap();
    let note = "because its data was an older copy of what it had acknowledged";
    let noted = ranch_chaos::wait::until("the old copy to be detected", LIMIT, async || {
        // The node exits when it notices, and a supervisor restarts it.
        ranch.start_all().unwrap();
        let cluster = ranch.cluster().await.ok()?;
        let found = cluster.notes.iter().any(|found| found.contains(note));
        (found && cluster.is_healthy()).then_some(())
    });
    noted.await.unwrap();
    running.progress(100, LIMIT).await.expect("requests succeed");
    judge(&ranch, running).await;
}

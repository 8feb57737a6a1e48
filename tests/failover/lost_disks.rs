//! Data directories that are lost, or replaced by an old copy, while their node is stopped.

use std::fs;
use std::path::PathBuf;

use ranch_chaos::Cluster;
use ranch_chaos::cluster::Shard;

use crate::failover::{LIMIT, TENANT, judge, leader_and_follower, load, wait_until_healthy};
use crate::support::{binary, ranch_with, stdout, wait_for_log};

/// Number of log entries after which a shard purges the first ones.
const ENTRIES: usize = 400;

/// R1, R9: a node whose directory was deleted gets its data from the others, and then counts
/// towards a majority again.
#[tokio::test]
async fn a_node_with_a_lost_disk_gets_its_data_again() {
    let (mut ranch, key) = ranch_with(TENANT).await;
    let running = load(&ranch, &key, 21).await;
    let (leader, follower) = leader_and_follower(&ranch).await;
    for lost in [follower, leader] {
        ranch.node(lost).unwrap().kill().unwrap();
        let mut client = ranch.client(Some(&key)).with_limit(LIMIT);
        for _ in 0..ENTRIES {
            assert_eq!(client.write("log", "filler", "x").await.unwrap().status, 200);
        }
        // Meanwhile, the state is flushed and the log is purged.
        running.progress(200, LIMIT).await.expect("requests succeed");
        fs::remove_dir_all(&ranch.node_config(lost).unwrap().data_dir).unwrap();
        ranch.node(lost).unwrap().start().unwrap();
        wait_until_healthy(&ranch).await;
        let new_replica = format!("{lost}.2");
        let votes = |shard: &Shard| shard.voters.contains(&new_replica) && shard.voters.len() == 3;
        // The meta group must also survive the next loss.
        let in_all_groups = |it: &Cluster| it.shards.iter().chain(&it.meta).all(votes);
        let waited =
            ranch.wait_cluster("the new replicas to become voters", LIMIT, in_all_groups).await;
        waited.expect("the node votes under its next incarnation");
        let log = ranch.node(lost).unwrap().log();
        assert!(log.contains("installing a snapshot"), "node {lost} was filled from the log");
        let other = ranch.node_ids().into_iter().find(|id| *id != lost).unwrap();
        ranch.node(other).unwrap().kill().unwrap();
        running.progress(50, LIMIT).await.expect("the refilled node makes a majority");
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

/// R9: nodes whose volumes are all missing wait for them, or for the operator.
#[tokio::test]
async fn nodes_without_their_volumes_found_no_cluster_until_they_forget_theirs() {
    let (mut ranch, key) = ranch_with(TENANT).await;
    let mut client = ranch.client(Some(&key)).with_limit(LIMIT);
    assert_eq!(client.write("log", "a", "hay").await.unwrap().status, 200);
    let dirs = [1, 2, 3].map(|id| ranch.node_config(id).unwrap().data_dir.clone());
    let config = ranch.config().to_owned();
    let forget = |dirs: &[PathBuf]| {
        let mut command = binary();
        command.args(["node", "forget-cluster", "--config"]).arg(&config).args(dirs);
        stdout(&command.output().unwrap())
    };
    assert!(forget(&[]).starts_with("Nothing was changed"), "members keep their records");

    ranch.kill_all_nodes().unwrap();
    for dir in &dirs {
        fs::rename(dir, dir.with_extension("volume")).unwrap();
    }
    // The founder is a new machine, so only the others remember.
    assert!(forget(&dirs[..1]).starts_with("A new cluster may now start"));
    ranch.start_all().unwrap();
    wait_for_log(&mut ranch, &[2], "run `ranch node forget-cluster /").await;
    wait_for_log(&mut ranch, &[1], "waiting for the other nodes").await;
    let identity = fs::read_to_string(dirs[0].join("identity.toml")).unwrap();
    assert!(identity.contains("incarnation = 0"), "{identity}");

    ranch.node(1).unwrap().kill().unwrap();
    for (id, dir) in (1..).zip(&dirs) {
        fs::rename(dir, dir.with_extension("hidden")).unwrap();
        fs::rename(dir.with_extension("volume"), dir).unwrap();
        if id != 1 {
            let ended = ranch.node(id).unwrap().wait_exit(LIMIT).await.unwrap();
            assert_eq!(ended.code(), Some(1), "a service manager restarts it");
        }
    }
    ranch.start_all().unwrap();
    wait_until_healthy(&ranch).await;
    assert_eq!(client.read("log", "a").await.unwrap().text(), "hay");

    ranch.kill_all_nodes().unwrap();
    ranch.router().kill().unwrap();
    dirs.iter().try_for_each(fs::remove_dir_all).unwrap();
    ranch.start_all().unwrap();
    forget(&[]);
    ranch.wait_ready().await.unwrap();
    assert_eq!(ranch.client(Some(&key)).read("log", "a").await.unwrap().status, 401);
}

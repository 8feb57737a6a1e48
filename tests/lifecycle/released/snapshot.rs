//! R12: a snapshot that a release has begun to receive continues with this version, and snapshots
//! pass between the two in both directions.

use std::fs;
use std::path::Path;
use std::time::Duration;

use http::Method;
use ranch_chaos::client::resource;
use ranch_chaos::{Layout, Ranch};
use serde::{Deserialize, Serialize};

use super::{
    NODE_DIRS, Release, install, last_release, pack, previous_binary, releases, succeeded, unpack,
};
use crate::lifecycle::LIMIT;
use crate::support::{
    BINARY, cli, kill, start_and_wait, stdout, wait_for_log, wait_until, wait_until_applied,
};

const ARCHIVE: &str = "snapshot.tar.gz";
const PHEXT: &str = "barn";
/// A receiver saves its stage after 4 MiB, which is when the release is interrupted.
const FILES: u8 = 7;
const FILE_BYTES: usize = 1 << 20;
/// More entries than a log keeps for an absent node.
const NOTES: usize = 600;
/// Time after which the nodes have flushed their state and purged their logs.
pub const PURGED: Duration = Duration::from_secs(10);

/// A cluster whose third node has received more than half of a snapshot.
#[derive(Debug, Deserialize, Serialize)]
pub struct Snapshot {
    key: String,
}

fn layout() -> Layout {
    Layout { shards: 1, ..Layout::default() }
}

/// Contents that compress well, although no two parts are equal.
fn file(number: u8) -> Vec<u8> {
    (0..FILE_BYTES).map(|at| if at % 2 == 0 { 128 + number } else { (at >> 13) as u8 }).collect()
}

fn file_target(number: u8) -> String {
    resource("files", PHEXT, &format!("films/{number}.mp4"))
}

/// Whether node 3 has saved a table of an unfinished snapshot.
fn has_stage(dir: &Path) -> bool {
    let list = |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten().map(|it| it.path());
    let mut files = list(&dir.join("node3/state/staging")).flat_map(|stage| list(&stage));
    files.any(|file| file.extension().is_some_and(|extension| extension == "sst"))
}

/// Interrupts a snapshot with new rows, deletions and parts, using the binary of a release.
pub async fn add(binary: &str, into: &Path) -> Snapshot {
    let slow = Layout { snapshot_rate_mb_s: Some(1), ..layout() };
    let mut ranch = Ranch::launch(binary, &slow).await.unwrap();
    let key = ranch.add_tenant("farm").await.unwrap();
    let mut client = ranch.client(Some(&key)).with_limit(LIMIT);
    succeeded(client.write(PHEXT, "gone", "deleted while node 3 is away").await.unwrap());
    wait_until_applied(&ranch, 1).await;
    ranch.node(3).unwrap().stop(LIMIT).await.unwrap();
    succeeded(client.delete(PHEXT, "gone").await.unwrap());
    for number in 0..FILES {
        succeeded(client.send(Method::PUT, &file_target(number), &[], file(number)).await.unwrap());
    }
    for number in 0..NOTES {
        succeeded(client.write(PHEXT, &format!("notes/n{number}"), "hay").await.unwrap());
    }
    // Nothing reports a purge.
    tokio::time::sleep(PURGED).await;
    ranch.node(3).unwrap().start().unwrap();
    wait_until("a saved stage", async || has_stage(ranch.dir())).await;
    // The first table appears before the stage is durable, so the receiver must not be killed.
    kill(&mut ranch, &[1, 2]);
    assert!(ranch.node(3).unwrap().stop(LIMIT).await.unwrap().success());
    assert!(has_stage(ranch.dir()), "the snapshot was installed");
    pack(&into.join(ARCHIVE), ranch.dir(), &NODE_DIRS);
    Snapshot { key }
}

impl Snapshot {
    /// Asserts that node 3 fetches only the rest, and then equals the others. `None` stands for
    /// this version.
    async fn assert_resumes(&self, data: &Path, [senders, receiver]: [Option<&Release>; 2]) {
        let mut ranch = Ranch::prepare(BINARY, &layout()).unwrap();
        unpack(data, ARCHIVE, ranch.dir());
        for (id, release) in [(1, senders), (2, senders), (3, receiver)] {
            install(ranch.node(id).unwrap(), release);
        }
        start_and_wait(&mut ranch).await;
        wait_for_log(&mut ranch, &[1, 2], "sent a snapshot").await;
        let logs = [1, 2].map(|id| ranch.node(id).unwrap().log()).concat();
        let line = logs.lines().find(|line| line.contains("sent a snapshot")).unwrap();
        let sent: usize = line.rsplit_once("bytes=").unwrap().1.trim().parse().unwrap();
        assert!(sent < 4 * FILE_BYTES, "the stage was discarded: {line}");

        wait_until_applied(&ranch, 1).await;
        let alike = stdout(&cli(&ranch, "", ["verify-state"]).await);
        assert_eq!(alike.matches("3/3").count(), 2, "the shard and the meta group: {alike}");
        let mut client = ranch.client(Some(&self.key)).with_limit(LIMIT);
        for number in 0..FILES {
            let read = succeeded(client.get(&file_target(number)).await.unwrap());
            assert!(read.body == file(number), "file {number}");
        }
        assert_eq!(ranch.restarted_empty(""), 0, "a node has discarded its data");
    }
}

#[tokio::test]
async fn the_snapshot_of_a_release_continues() {
    let all = releases().into_iter().filter_map(|(dir, it)| Some((dir, it.snapshot?)));
    let all: Vec<_> = all.collect();
    assert!(!all.is_empty(), "no release has an unfinished snapshot");
    for (release, snapshot) in all {
        println!("{}", release.display());
        snapshot.assert_resumes(&release, [None, None]).await;
    }
}

#[tokio::test]
#[ignore = "needs the previous release's binary; run by `make test-previous-release`"]
async fn the_previous_release_sends_and_receives_snapshots() {
    let (data, contents) = last_release();
    let (snapshot, release) = (contents.snapshot.unwrap(), Release::Binary(previous_binary()));
    snapshot.assert_resumes(&data, [Some(&release), None]).await;
    snapshot.assert_resumes(&data, [None, Some(&release)]).await;
}

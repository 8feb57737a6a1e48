//! R10: backups and restores succeed although clients and nodes are killed.

use std::fs;

use http::Method;
use ranch_chaos::Layout;
use serde_json::Value;

use crate::backup::{
    admin, at, back_up, chunk_files, empty, filled_ranch, one_node, out, path, run, scrolls_of,
    start, tenant_data,
};
use crate::support::{admin_get, refusal, stdout, wait_until};

/// The nice value of a process's main thread, from -20 to 19; see `proc_pid_stat(5)`.
fn niceness(pid: u32) -> i32 {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).unwrap().map(|thread| {
        let stat = fs::read_to_string(thread.unwrap().path().join("stat")).unwrap();
        // The name may contain spaces. The nice value is 16 fields after its end.
        let after_name = stat.rsplit_once(") ").unwrap().1;
        after_name.split(' ').nth(16).unwrap().parse().unwrap()
    });
    threads.min().unwrap()
}

/// An interrupted backup is not listed. The next one reuses its chunks.
#[tokio::test]
async fn a_backup_reuses_the_chunks_of_a_killed_one() {
    let (ranch, _, dir) = filled_ranch(&one_node(4), 3_000, 4_000).await;
    let mut killed = start(&ranch, &["backup", path(&dir), "--rate-mb-s", "2"]);
    wait_until("chunks in the backup", async || chunk_files(&dir).len() >= 3).await;
    let expected = (niceness(std::process::id()) + 10).min(19);
    assert_eq!(
        niceness(killed.id().unwrap()),
        expected,
        "a backup with a rate limit has lower priority"
    );
    killed.kill().await.unwrap();
    let left = chunk_files(&dir).len() as u64;
    let message = refusal(&run(&ranch, &["restore", path(&dir), "--tenant", "will"]).await);
    assert!(message.contains("no complete backup"), "{message}");
    let taken = back_up(&ranch, &dir).await;
    let (all, new) = (taken["chunks"].as_u64().unwrap(), taken["new_chunks"].as_u64().unwrap());
    assert_eq!(new, all - left, "{taken}, {left} were left");
    assert!(out(&ranch, &["verify", path(&dir)]).await.contains("is intact"));
}

/// A tenant is inaccessible until it is restored completely. The next run continues a killed
/// restore.
#[tokio::test]
async fn a_killed_restore_is_continued() {
    let (ranch, key, dir) = filled_ranch(&one_node(4), 3_000, 4_000).await;
    back_up(&ranch, &dir).await;
    let before = tenant_data(&ranch, "will", &["barn"]).await;

    let mut other = empty(3, 2).await;
    let mut killed = start(&other, &["restore", path(&dir), "--rate-mb-s", "2"]);
    wait_until("scrolls of the tenant", async || scrolls_of(&other, "will").await > 0).await;
    killed.kill().await.unwrap();
    let shown = admin_get(&other, "tenants/will").await;
    assert_eq!(shown["status"], "restoring", "{shown}");
    let read = other.client(Some(&key)).read("barn", &at(1)).await.unwrap();
    assert_eq!(read.status, 403, "{}", read.text());
    let (code, message) = admin(&other, Method::POST, "tenants/will/restore", Value::Null).await;
    assert!(code == 409 && message.to_string().contains("ranch restore"), "{code} {message}");

    // One node is killed during the restore. The other two are a majority.
    let running = start(&other, &["restore", path(&dir), "--rate-mb-s", "4"]);
    wait_until("more scrolls", async || scrolls_of(&other, "will").await > 600).await;
    other.node(1).unwrap().kill().unwrap();
    stdout(&running.wait_with_output().await.unwrap());
    assert_eq!(tenant_data(&other, "will", &["barn"]).await, before);
    other.node(1).unwrap().start().unwrap();
    let read = other.client(Some(&key)).read("barn", &at(1)).await.unwrap();
    assert_eq!(read.status, 200, "{}", read.text());
}

/// If the node that provides an export is killed, the export starts again on another node. Stored
/// chunks are not fetched again.
#[tokio::test]
async fn a_backup_continues_after_its_node_is_killed() {
    let (mut ranch, _, dir) = filled_ranch(&Layout::default(), 3_000, 4_000).await;
    let before = tenant_data(&ranch, "will", &["barn"]).await;
    let running = start(&ranch, &["backup", path(&dir), "--rate-mb-s", "1"]);
    wait_until("chunks in the backup", async || chunk_files(&dir).len() >= 2).await;
    // The log of a node shows whether it provides the export of the shard with data.
    let tenant = admin_get(&ranch, "tenants/will").await;
    let message = format!("\"group\":\"{}\"", tenant["shard"]);
    let exporter = ranch.logs().into_iter().find_map(|(name, log)| {
        let exports = log.lines().any(|line| {
            line.contains("opened an export for a backup")
                && (line.contains(&message) || line.contains(&format!("group={}", tenant["shard"])))
        });
        name.strip_prefix("node").filter(|_| exports)?.parse::<u32>().ok()
    });
    ranch.node(exporter.expect("a node provides the export")).unwrap().kill().unwrap();
    let output = running.wait_with_output().await.unwrap();
    let message = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success() && message.contains("starting it again"), "{message}");
    assert!(out(&ranch, &["verify", path(&dir)]).await.contains("is intact"));
    let other = empty(1, 3).await;
    out(&other, &["restore", path(&dir)]).await;
    assert_eq!(tenant_data(&other, "will", &["barn"]).await, before);
}

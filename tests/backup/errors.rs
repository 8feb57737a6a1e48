//! Errors of backups and restores: they name the remedy, and nothing is changed.

use std::fs;
use std::time::{Duration, Instant};

use http::Method;
use ranch_chaos::wait::until;
use ranch_chaos::{Layout, Ranch};
use serde_json::Value;

use crate::backup::{
    LIMIT, admin, back_up, backups, chunk_files, empty, fill, out, path, remove_copies, run,
    tenant_data,
};
use crate::support::{binary, launch, refusal};

/// Remedy for a damaged chunk.
const REMEDY: &str =
    "use another backup; the next `ranch backup` stores it again if the ranch still has the data";

/// Longer than the interval of a ranch's periodic tasks.
const SETTLED_AFTER: Duration = Duration::from_secs(2);

/// Data that a refused restore must not change: the tenants, and the number of rows of all groups,
/// first of the meta group.
async fn cluster_state(ranch: &Ranch) -> (Value, Vec<Value>) {
    let tenants = admin(ranch, Method::GET, "tenants", Value::Null).await.1;
    let compared = out(ranch, &["verify-state", "--json"]).await;
    let compared: Value = serde_json::from_str(&compared).unwrap();
    let groups = [&compared["meta"]].into_iter().chain(compared["shards"].as_array().unwrap());
    let hashes: Vec<Value> = groups.map(|group| group["hash"].clone()).collect();
    assert!(hashes.iter().all(Value::is_string), "{compared}");
    (tenants, hashes)
}

/// [`cluster_state`], once they are constant: a new ranch still records that its shards have
/// started.
async fn settled_cluster_state(ranch: &Ranch) -> (Value, Vec<Value>) {
    let mut last = (cluster_state(ranch).await, Instant::now());
    until("the last writes of the start", LIMIT, async || {
        let now = cluster_state(ranch).await;
        if now != last.0 {
            last = (now, Instant::now());
        }
        (last.1.elapsed() > SETTLED_AFTER).then(|| last.0.clone())
    })
    .await
    .unwrap()
}

#[tokio::test]
async fn a_damaged_backup_is_refused_and_changes_nothing() {
    let (ranch, key) = launch(&Layout { nodes: 1, replicas: 1, ..Layout::default() }, "will").await;
    fill(&ranch, &key, 0..300, 2_000).await;
    let dir = backups(&ranch);
    let taken = back_up(&ranch, &dir).await;
    let name = taken["name"].as_str().unwrap();
    remove_copies(&dir);
    let other = empty(1, 3).await;
    let nothing = settled_cluster_state(&other).await;
    let refused = async |expected: &str, remedy: &str| {
        let message = refusal(&run(&other, &["restore", path(&dir)]).await);
        assert!(message.contains(expected) && message.contains(remedy), "{message}");
        let verified = refusal(&run(&other, &["verify", path(&dir)]).await);
        assert!(verified.contains(expected) && verified.contains(remedy), "{verified}");
        assert_eq!(cluster_state(&other).await, nothing);
    };

    for file in chunk_files(&dir) {
        let whole = fs::read(&file).unwrap();
        let mut bits = whole.clone();
        bits[whole.len() / 2] ^= 1;
        fs::write(&file, &bits).unwrap();
        refused(&format!("{} is damaged", file.display()), REMEDY).await;
        fs::write(&file, &whole[..whole.len() / 2]).unwrap();
        refused(&format!("{} is damaged", file.display()), REMEDY).await;
        fs::remove_file(&file).unwrap();
        refused(&format!("{} is missing", file.display()), REMEDY).await;
        fs::write(&file, &whole).unwrap();
    }
    let manifest = dir.join("backups").join(name).join("manifest");
    let whole = fs::read(&manifest).unwrap();
    fs::write(&manifest, &whole[..whole.len() - 7]).unwrap();
    let remedy = "use another backup, or restore the directory from a copy of it";
    refused(&format!("the manifest of backup {name} is damaged"), remedy).await;
    fs::write(&manifest, &whole).unwrap();

    // A missing chunk is stored again as long as the ranch has its data.
    let lost = chunk_files(&dir).remove(0);
    fs::remove_file(&lost).unwrap();
    let again = back_up(&ranch, &dir).await;
    assert_eq!(again["new_chunks"], 1, "{again}");
    assert!(out(&other, &["verify", path(&dir)]).await.contains("is intact"));
    assert!(out(&other, &["restore", path(&dir)]).await.contains("1 tenant with"));
}

/// Restoring one tenant of a damaged backup into a ranch with two tenants changes neither and adds
/// none.
#[tokio::test]
async fn a_damaged_tenant_is_not_restored_into_a_ranch_with_others() {
    let (ranch, key) = launch(&Layout { nodes: 1, replicas: 1, ..Layout::default() }, "will").await;
    fill(&ranch, &key, 0..300, 2_000).await;
    let dir = backups(&ranch);
    back_up(&ranch, &dir).await;
    remove_copies(&dir);
    let other = ranch.add_tenant("other").await.unwrap();
    fill(&ranch, &other, 0..50, 1_000).await;
    let all = async || {
        let (tenants, hashes) = cluster_state(&ranch).await;
        let will = tenant_data(&ranch, "will", &["barn"]).await;
        let other = tenant_data(&ranch, "other", &["barn"]).await;
        // Shards also record counts of calls, so only the meta group is compared: it has the
        // tenants and keys.
        (will, other, tenants, hashes[0].clone())
    };
    settled_cluster_state(&ranch).await;
    let before = all().await;
    let restore = ["restore", path(&dir), "--tenant", "will", "--as", "old"];
    let files = chunk_files(&dir);
    assert!(files.len() > 1, "records and scrolls: {files:?}");
    for file in files {
        let whole = fs::read(&file).unwrap();
        let mut bits = whole.clone();
        bits[whole.len() / 3] ^= 1;
        for (corrupted, what) in [(Some(bits), "damaged"), (None, "missing")] {
            match corrupted {
                Some(bytes) => fs::write(&file, bytes).unwrap(),
                None => fs::remove_file(&file).unwrap(),
            }
            let message = refusal(&run(&ranch, &restore).await);
            let expected = format!("{} is {what}", file.display());
            assert!(message.contains(&expected) && message.contains(REMEDY), "{message}");
            assert_eq!(all().await, before);
        }
        fs::write(&file, &whole).unwrap();
    }
    assert!(out(&ranch, &restore).await.starts_with("pmb-v1-"), "the repaired backup is restored");
    assert_eq!(tenant_data(&ranch, "old", &["barn"]).await, before.0);
}

#[tokio::test]
async fn invalid_commands_are_refused_with_a_remedy() {
    let (ranch, key) = launch(&Layout { nodes: 1, replicas: 1, ..Layout::default() }, "will").await;
    fill(&ranch, &key, 0..10, 100).await;
    let dir = backups(&ranch);
    let message = |output| refusal(&output);
    let wrong = tokio::process::Command::from(binary())
        .args(["backup", path(&dir), "--url", &ranch.url(), "--admin-key", "pmb-v1-wrong"])
        .output();
    let text = message(wrong.await.unwrap());
    assert!(text.contains("401") && text.contains("--admin-key"), "{text}");
    let tenant = tokio::process::Command::from(binary())
        .args(["backup", path(&dir), "--url", &ranch.url(), "--admin-key", &key])
        .output();
    let text = message(tenant.await.unwrap());
    assert!(text.contains("403") && text.contains("admin key"), "{text}");
    let text = message(run(&ranch, &["restore", path(&dir)]).await);
    assert!(text.contains("no complete backup"), "{text}");
    let text = message(run(&ranch, &["verify", path(ranch.dir())]).await);
    assert!(text.contains("is not a backup directory"), "{text}");
    let text = message(run(&ranch, &["backup", path(ranch.dir())]).await);
    assert!(text.contains("contains other files"), "{text}");

    back_up(&ranch, &dir).await;
    let text = message(run(&ranch, &["restore", path(&dir)]).await);
    assert!(text.contains("has tenants (will)") && text.contains("--tenant"), "{text}");
    let text = message(run(&ranch, &["restore", path(&dir), "--backup", "x"]).await);
    assert!(text.contains("no backup x") && text.contains("--list"), "{text}");
    let text = message(run(&ranch, &["restore", path(&dir), "--tenant", "nobody"]).await);
    assert!(text.contains("has no tenant nobody"), "{text}");
    let text = message(run(&ranch, &["restore", path(&dir), "--tenant", "will"]).await);
    assert!(text.contains("--as") && text.contains("purge"), "{text}");

    // The endpoints refuse invalid requests, too.
    for (method, below) in [
        (Method::POST, "restore/tenants"),
        (Method::POST, "restore/tenants/will/scrolls"),
        (Method::POST, "restore/tenants/will/finish"),
        (Method::POST, "backup/copies?shard=99"),
        (Method::POST, "backup/copies"),
        (Method::GET, "backup/copies/1-1-1/0"),
        (Method::GET, "backup/copies/x/0"),
        (Method::DELETE, "backup/copies/1-1-1"),
    ] {
        let (status, answer) = admin(&ranch, method, below, Value::Null).await;
        assert!((400..500).contains(&status), "{below}: {status} {answer}");
    }
}

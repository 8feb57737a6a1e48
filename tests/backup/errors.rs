//! Errors of backups and restores: they name the remedy, and nothing is changed.

use std::fs;
use std::time::{Duration, Instant};

use http::Method;
use ranch_chaos::Ranch;
use ranch_chaos::wait::until;
use serde_json::Value;

use crate::backup::{
    LIMIT, admin, back_up, chunk_files, empty, fill, filled_ranch, one_node, out, path,
    remove_copies, run, tenant_data,
};
use crate::support::{admin_get, assert_refused, parse_json, refusal};

/// Remedy for a damaged chunk.
const REMEDY: &str =
    "use another backup; the next `ranch backup` stores it again if the ranch still has the data";

/// Longer than the interval of a ranch's periodic tasks.
const SETTLED_AFTER: Duration = Duration::from_secs(2);

/// Data that a refused restore must not change: the tenants, and the number of rows of all groups,
/// first of the meta group.
async fn cluster_state(ranch: &Ranch) -> (Value, Vec<Value>) {
    let tenants = admin_get(ranch, "tenants").await;
    let compared = parse_json(&out(ranch, &["verify-state", "--json"]).await);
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
    let (ranch, _, dir) = filled_ranch(&one_node(4), 300, 2_000).await;
    let taken = back_up(&ranch, &dir).await;
    let name = taken["name"].as_str().unwrap();
    remove_copies(&dir);
    let other = empty(1, 3).await;
    let nothing = settled_cluster_state(&other).await;
    let refused = async |expected: &str, remedy: &str| {
        assert_refused(&run(&other, &["restore", path(&dir)]).await, &[expected, remedy]);
        assert_refused(&run(&other, &["verify", path(&dir)]).await, &[expected, remedy]);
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
    let (ranch, _, dir) = filled_ranch(&one_node(4), 300, 2_000).await;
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
    let (ranch, key, dir) = filled_ranch(&one_node(4), 10, 100).await;
    for (key, parts) in
        [("pmb-v1-wrong", ["401", "--admin-key"]), (key.as_str(), ["403", "admin key"])]
    {
        assert_refused(&run(&ranch, &["backup", path(&dir), "--admin-key", key]).await, &parts);
    }
    // The refused commands have not created it.
    fs::create_dir(&dir).unwrap();
    fs::write(dir.join("ranch-backup"), "ranch-backup 1\n").unwrap();
    assert_refused(&run(&ranch, &["restore", path(&dir)]).await, &["no complete backup"]);
    for (command, part) in
        [("verify", "is not a backup directory"), ("backup", "contains other files")]
    {
        assert_refused(&run(&ranch, &[command, path(ranch.dir())]).await, &[part]);
    }
    back_up(&ranch, &dir).await;
    for (options, parts) in [
        (&[][..], &["has tenants (will)", "--tenant"][..]),
        (&["--backup", "x"], &["no backup x", "--list"]),
        (&["--tenant", "nobody"], &["has no tenant nobody"]),
        (&["--tenant", "will"], &["--as", "purge"]),
    ] {
        assert_refused(&run(&ranch, &[&["restore", path(&dir)], options].concat()).await, parts);
    }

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

//! Chunks that are damaged on the backup's disk: the next run finds them and fetches them again if
//! the ranch still has their data.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::backup::{
    back_up, backups, empty, fill, filled_ranch, list_backups, one_node, out, path,
    restore_and_compare, run, tenant_data,
};
use crate::support::{assert_contains, launch, refusal};

/// Paths of a tenant's chunks in a backup.
fn chunks_of(dir: &Path, name: &Value, tenant: &str) -> Vec<PathBuf> {
    let tenant = crate::backup::tenant_in_manifest(dir, name, tenant);
    let digests = tenant["chunks"].as_array().unwrap().iter().map(|one| one["digest"].as_str());
    let file = |digest: &str| dir.join("chunks").join(&digest[..2]).join(&digest[2..]);
    digests.map(|digest| file(digest.unwrap())).collect()
}

/// Changes one bit of a file, but not its length.
fn corrupt(file: &Path) {
    let mut bytes = fs::read(file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(file, bytes).unwrap();
}

/// R9: a backup verifies existing chunks before it reuses them. The newest backup is intact before
/// older ones are removed.
#[tokio::test]
async fn a_damaged_chunk_is_fetched_again_before_older_backups_go() {
    let (ranch, _, dir) = filled_ranch(&one_node(2), 300, 2_000).await;
    let first = back_up(&ranch, &dir).await;
    let chunk = chunks_of(&dir, &first["name"], "will").remove(0);
    for keep in ["1", "2", "30"] {
        corrupt(&chunk);
        let taken = out(&ranch, &["backup", path(&dir), "--keep", keep, "--json"]).await;
        let taken: Value = serde_json::from_str(&taken).unwrap();
        assert_eq!((&taken["repaired_chunks"], &taken["lost"]), (&json!(1), &json!([])), "{taken}");
        let verified = run(&ranch, &["verify", path(&dir)]).await;
        assert!(verified.status.success(), "a damaged chunk was kept: {verified:?}");
        if keep == "1" {
            // The other backups need the same chunks.
            assert_eq!(out(&ranch, &["verify", path(&dir)]).await.lines().count(), 1);
        }
    }
    restore_and_compare(&ranch, &dir, &["will"]).await;
}

/// If the ranch has changed the data since, a damaged chunk is lost, and one tenant of the backups
/// that need it. All other tenants are restored.
#[tokio::test]
async fn a_lost_chunk_affects_only_its_tenant() {
    let (ranch, key) = launch(&one_node(2), "will").await;
    let ann = ranch.add_tenant("ann").await.unwrap();
    fill(&ranch, &ann, 0..50, 500).await;
    fill(&ranch, &key, 0..50, 500).await;
    let dir = backups(&ranch);
    let first = back_up(&ranch, &dir).await["name"].clone();
    let first_of_ann = tenant_data(&ranch, "ann", &["barn"]).await;
    fill(&ranch, &key, 0..50, 600).await;
    let second = back_up(&ranch, &dir).await["name"].clone();
    fill(&ranch, &key, 0..50, 700).await;
    let corrupted = chunks_of(&dir, &second, "will").remove(0);
    corrupt(&corrupted);

    let (corrupted, name) = (path(&corrupted), second.as_str().unwrap());
    let taken = run(&ranch, &["backup", path(&dir), "--keep", "3"]).await;
    let message = String::from_utf8_lossy(&taken.stderr).into_owned();
    assert!(taken.status.success(), "the new backup is whole: {message}");
    let expected = format!(
        "{corrupted} is damaged and the ranch no longer has its data: tenant will cannot be \
         restored from {name}"
    );
    assert!(message.contains(&expected), "{message}");
    let status = run(&ranch, &["status"]).await;
    assert_eq!(status.status.code(), Some(1));
    assert_contains(&String::from_utf8_lossy(&status.stdout), &["; older ones are DAMAGED"]);

    let verified = refusal(&run(&ranch, &["verify", path(&dir)]).await);
    assert_contains(&verified, &[&format!("{name}: tenant will: {corrupted} is damaged")]);
    assert!(!verified.contains("tenant ann") && verified.contains("1 of 3"), "{verified}");

    let other = empty(1, 1).await;
    let restored = run(&other, &["restore", path(&dir), "--backup", name]).await;
    let message = refusal(&restored);
    assert!(String::from_utf8_lossy(&restored.stdout).contains("1 tenant with 50 scrolls"));
    assert!(message.contains(&format!("tenant will: {corrupted} is damaged")), "{message}");
    assert!(message.contains("tenant will is not restored"), "{message}");
    assert_eq!(tenant_data(&other, "ann", &["barn"]).await, first_of_ann);
    // The suggested remedy works.
    let newest = list_backups(&ranch, &dir).await.pop().unwrap();
    let newest = newest["backup"].as_str().unwrap().to_owned();
    assert!(message.contains(&format!("--backup {newest} --tenant will")), "{message}");
    out(&other, &["restore", path(&dir), "--backup", &newest, "--tenant", "will"]).await;
    let now = tenant_data(&ranch, "will", &["barn"]).await;
    assert_eq!(tenant_data(&other, "will", &["barn"]).await, now);

    // Data that only older backups have is still there.
    assert!(chunks_of(&dir, &first, "will").iter().all(|chunk| chunk.exists()));
}

/// All tenants need the records, so a backup has two copies of them. A damaged copy is restored
/// from the other one.
#[tokio::test]
async fn damaged_records_are_restored_from_their_copy() {
    let (ranch, _, dir) = filled_ranch(&one_node(2), 10, 100).await;
    let first = back_up(&ranch, &dir).await["name"].clone();
    let scrolls = chunks_of(&dir, &first, "will");
    let records = crate::backup::chunk_files(&dir).into_iter().find(|file| !scrolls.contains(file));
    let records = records.unwrap();
    corrupt(&records);
    let verified = refusal(&run(&ranch, &["verify", path(&dir)]).await);
    assert!(verified.contains("a restore uses its second copy"), "{verified}");
    let other = empty(1, 1).await;
    assert!(out(&other, &["restore", path(&dir)]).await.contains("1 tenant with 10 scrolls"));
    // The records have changed since, so the ranch cannot provide the old ones.
    ranch.add_tenant("ann").await.unwrap();
    back_up(&ranch, &dir).await;
    out(&ranch, &["verify", path(&dir)]).await;
}

//! Compressed chunks share a repository with the plain ones of release 0.5.0.

use ranch_chaos::{Layout, Ranch};

use crate::backup::{back_up, chunk_files, empty, fill, out, path, tenant_data};
use crate::lifecycle::released;
use crate::support::{BINARY, start_and_wait};

#[tokio::test]
async fn only_new_chunks_are_compressed() {
    let mut ranch = Ranch::prepare(BINARY, &Layout::default()).unwrap();
    let dir = released::unpack_nodes_and_backup("0.5.0", &ranch);
    start_and_wait(&mut ranch).await;
    // The release has not finished this tenant's move, nor backed it up.
    out(&ranch, &["tenant", "purge", "unfinished", "--yes"]).await;
    let stored = || chunk_files(&dir).iter().map(|it| it.metadata().unwrap().len()).sum::<u64>();
    let plain = stored();
    fill(&ranch, &ranch.add_tenant("new").await.unwrap(), 0..100, 5_000).await;
    back_up(&ranch, &dir).await;
    assert!((plain..plain + 50_000).contains(&stored()), "{} after {plain}", stored());

    let old = chunk_files(&dir).into_iter().max_by_key(|it| it.metadata().unwrap().len());
    std::fs::remove_file(old.unwrap()).unwrap();
    assert_eq!(back_up(&ranch, &dir).await["repaired_chunks"], 1);
    // The old backup now has a compressed chunk, too.
    out(&ranch, &["verify", path(&dir)]).await;

    // As after an interrupted run, no manifest names the chunks.
    std::fs::remove_dir_all(dir.join("backups")).unwrap();
    assert!(back_up(&ranch, &dir).await["new_bytes"].as_u64().unwrap() < 5_000);
    out(&ranch, &["backup", path(&dir), "--keep", "1"]).await;
    out(&ranch, &["verify", path(&dir)]).await;
    let other = empty(1, 1).await;
    out(&other, &["restore", path(&dir)]).await;
    for id in ["farm", "new"] {
        let expected = tenant_data(&ranch, id, &["barn", "media"]).await;
        assert_eq!(tenant_data(&other, id, &["barn", "media"]).await, expected, "{id}");
    }
}

//! Compressed chunks: they begin with cluster version 7, and share a repository with plain ones.

use ranch_chaos::nemesis::is_healthy;
use ranch_chaos::{Layout, Ranch};

use crate::backup::{back_up, backups, chunk_files, empty, fill, out, path, tenant_data};
use crate::lifecycle::versions::{OLD, VERSIONS};
use crate::support::{BINARY, LIMIT, start_and_wait};

#[tokio::test]
async fn only_new_chunks_are_compressed_and_only_after_the_upgrade() {
    let layout =
        Layout { nodes: 1, replicas: 1, shards: 1, hold_version: true, ..Layout::default() };
    let mut ranch = Ranch::prepare(BINARY, &layout).unwrap();
    let (id, dir) = (ranch.node_ids()[0], backups(&ranch));
    ranch.node(id).unwrap().set_env(VERSIONS, Some(OLD));
    start_and_wait(&mut ranch).await;
    let stored = || chunk_files(&dir).iter().map(|it| it.metadata().unwrap().len()).sum::<u64>();
    fill(&ranch, &ranch.add_tenant("old").await.unwrap(), 0..100, 5_000).await;
    let plain = back_up(&ranch, &dir).await["new_bytes"].as_u64().unwrap();
    assert_eq!(stored(), plain, "the previous release cannot read the backup");

    let node = ranch.node(id).unwrap();
    node.stop(LIMIT).await.unwrap();
    node.set_env(VERSIONS, None);
    node.start().unwrap();
    ranch.wait_cluster("the upgraded node", LIMIT, is_healthy).await.unwrap();
    ranch.finish_upgrade().await.unwrap();
    fill(&ranch, &ranch.add_tenant("new").await.unwrap(), 100..200, 5_000).await;
    back_up(&ranch, &dir).await;
    assert!((plain..plain + plain / 10).contains(&stored()), "{} after {plain}", stored());

    let old = chunk_files(&dir).into_iter().max_by_key(|it| it.metadata().unwrap().len());
    std::fs::remove_file(old.unwrap()).unwrap();
    assert_eq!(back_up(&ranch, &dir).await["repaired_chunks"], 1);
    assert!(stored() > plain, "a repair has compressed a chunk of the old backup");

    // As after an interrupted run, no manifest names the chunks.
    std::fs::remove_dir_all(dir.join("backups")).unwrap();
    assert!(back_up(&ranch, &dir).await["new_bytes"].as_u64().unwrap() < 5_000);
    out(&ranch, &["backup", path(&dir), "--keep", "1"]).await;
    out(&ranch, &["verify", path(&dir)]).await;
    let other = empty(1, 1).await;
    out(&other, &["restore", path(&dir)]).await;
    for id in ["old", "new"] {
        let expected = tenant_data(&ranch, id, &["barn"]).await;
        assert_eq!(tenant_data(&other, id, &["barn"]).await, expected, "{id}");
    }
}

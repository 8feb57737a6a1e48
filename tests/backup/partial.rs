//! Backups while a shard is down.

use ranch_chaos::{Layout, Ranch};
use serde_json::{Value, json};

use crate::backup::{back_up, backups, empty, fill, out, path, run, tenant_data};
use crate::support::{BINARY, admin_get, refusal, stdout, text};

/// R10: the other tenants are backed up, and the last copy of each missing one stays.
#[tokio::test]
async fn a_backup_without_one_shard_is_partial_and_keeps_the_last_copy() {
    let layout = Layout { nodes: 3, shards: 3, replicas: 1, ..Layout::default() };
    let mut ranch = Ranch::launch(BINARY, &layout).await.unwrap();
    let shards = ranch.cluster().await.unwrap().status.shards;
    let node = shards[0].replicas[0];
    let working = shards.iter().find(|shard| shard.replicas[0] != node).unwrap();
    let mut keys = Vec::new();
    for (id, shard) in [("ann", shards[0].id), ("will", working.id)] {
        keys.push(ranch.add_tenant(id).await.unwrap());
        let shown = admin_get(&ranch, &format!("tenants/{id}")).await;
        if shown["shard"] != shard {
            out(&ranch, &["tenant", "move", id, "--wait", "--shard", &shard.to_string()]).await;
        }
    }
    let dir = backups(&ranch);
    let mut complete = Value::Null;
    for scrolls in [5, 10] {
        fill(&ranch, &keys[0], 0..scrolls, 100).await;
        complete = back_up(&ranch, &dir).await["name"].clone();
    }
    let complete = complete.as_str().unwrap();
    let of_ann = tenant_data(&ranch, "ann", &["barn"]).await;
    fill(&ranch, &keys[1], 0..20, 100).await;
    ranch.node(node).unwrap().kill().unwrap();

    let output = run(&ranch, &["backup", path(&dir), "--keep=1", "--patience-s=1", "--json"]).await;
    let message = refusal(&output);
    assert_eq!(output.status.code(), Some(1));
    assert!(message.contains("is partial: tenant ann is missing"), "{message}");
    assert!(message.contains(&format!("kept {complete}, because it has the last")), "{message}");
    let taken: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!((&taken["missing_tenants"], &taken["scrolls"]), (&json!(["ann"]), &json!(20)));
    assert_eq!(out(&ranch, &["verify", path(&dir)]).await.lines().count(), 2);
    assert!(out(&ranch, &["backup", path(&dir), "--list"]).await.ends_with("lacks 1 tenant"));
    let cluster = admin_get(&ranch, "cluster").await;
    assert!(cluster["backup"]["failure"].as_str().unwrap().contains("ann"), "{cluster}");

    let other = empty(1, 1).await;
    let restored = run(&other, &["restore", path(&dir)]).await;
    assert!(stdout(&restored).contains("2 tenants with 30 scrolls"), "{restored:?}");
    assert!(text(&restored.stderr).contains(&format!("{complete} for: ann")), "{restored:?}");
    assert_eq!(tenant_data(&other, "ann", &["barn"]).await, of_ann);
    let one = ["restore", path(&dir), "--tenant", "ann", "--as", "copy"];
    let partial = ["--backup", taken["name"].as_str().unwrap()];
    let message = refusal(&run(&other, &[&one[..], &partial].concat()).await);
    assert!(message.contains(&format!("no tenant ann: use --backup {complete}")), "{message}");
    out(&other, &one).await;
    assert_eq!(tenant_data(&other, "copy", &["barn"]).await, of_ann);

    ranch.node(node).unwrap().start().unwrap();
    out(&ranch, &["backup", path(&dir), "--keep=1"]).await;
    let verified = out(&ranch, &["verify", path(&dir)]).await;
    assert!(verified.lines().count() == 1 && verified.contains("30 scrolls"), "{verified}");
}

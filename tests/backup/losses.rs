//! R19: backups and restores after a recovery has lost data of a tenant.

use ranch_chaos::{Layout, Ranch};
use serde_json::{Value, json};

use crate::backup::{at, back_up, backups, empty, fill, list_backups, out, path, run};
use crate::support::{BINARY, admin_get, refusal, stdout, text, wait_until};

/// A ranch whose tenant `ann` is on a shard with one replica.
struct Setup {
    ranch: Ranch,
    key: String,
}

impl Setup {
    async fn new() -> Self {
        let layout = Layout { nodes: 3, shards: 3, replicas: 1, ..Layout::default() };
        let ranch = Ranch::launch(BINARY, &layout).await.unwrap();
        let key = ranch.add_tenant("ann").await.unwrap();
        fill(&ranch, &key, 0..20, 100).await;
        Self { ranch, key }
    }

    async fn lose_shard(&mut self) {
        let node = self.ranch.cluster().await.unwrap().shard_of("ann").unwrap().replicas[0];
        self.ranch.node(node).unwrap().kill().unwrap();
        let recover = ["recover", "--lost", &format!("node{node}"), "--yes"];
        let is_done = async || run(&self.ranch, &recover).await.status.success();
        wait_until("the recovery", is_done).await;
        let mut client = self.ranch.client(Some(&self.key));
        let is_empty = async || client.read("barn", &at(0)).await.is_ok_and(|it| it.status == 404);
        wait_until("the empty tenant", is_empty).await;
    }

    async fn back_up(&self, rule: &str) -> Value {
        let taken =
            out(&self.ranch, &["backup", path(&backups(&self.ranch)), rule, "--json"]).await;
        serde_json::from_str(&taken).unwrap()
    }

    /// The number of scrolls in each backup, oldest first.
    async fn scrolls_in_backups(&self) -> Vec<Value> {
        let listed = list_backups(&self.ranch, &backups(&self.ranch)).await;
        listed.iter().map(|backup| backup["scrolls"].clone()).collect()
    }
}

/// Checks that `ann` has her 20 scrolls, and what she wrote after the loss.
async fn assert_has_everything(ranch: &Ranch, key: &str) {
    let mut client = ranch.client(Some(key));
    assert!(client.read("barn", &at(19)).await.unwrap().text().starts_with("19 hay"));
    assert_eq!(client.read("barn", &at(0)).await.unwrap().text(), "written again");
    assert_eq!(client.read("barn", "notes/since").await.unwrap().text(), "new");
    let stats = admin_get(ranch, "tenants/ann/stats").await;
    assert_eq!(stats["scrolls"], 21);
}

#[tokio::test]
async fn the_last_complete_copy_stays_until_the_tenant_is_restored() {
    let mut it = Setup::new().await;
    let dir = backups(&it.ranch);
    let complete = back_up(&it.ranch, &dir).await["name"].clone();
    it.lose_shard().await;
    let mut client = it.ranch.client(Some(&it.key));
    client.write("barn", &at(0), "written again").await.unwrap();
    client.write("barn", "notes/since", "new").await.unwrap();
    let mut marked = Value::Null;
    for rule in ["--keep-hourly=1", "--keep-daily=1", "--keep-monthly=1", "--keep=1"] {
        marked = it.back_up(rule).await;
        assert_eq!(it.scrolls_in_backups().await, [20, 2], "the last complete copy is gone");
        assert_eq!(marked["marked_tenants"], json!(["ann"]));
    }
    out(&it.ranch, &["backup", path(&dir), "--prune", "--keep=1"]).await;
    assert_eq!(it.scrolls_in_backups().await, [20, 2]);

    // A new cluster gets the complete copy, and on request what was written since.
    let (other, marked) = (empty(1, 1).await, marked["name"].as_str().unwrap());
    let restored = run(&other, &["restore", path(&dir)]).await;
    assert!(stdout(&restored).contains("1 tenant with 20 scrolls"), "{restored:?}");
    assert!(text(&restored.stderr).contains(&format!("--backup {marked}")), "{restored:?}");
    let in_place = ["restore", path(&dir), "--tenant=ann", "--in-place", "--json"];
    out(&other, &[&in_place[..], &["--backup", marked]].concat()).await;
    assert_has_everything(&other, &it.key).await;

    let loss = async || admin_get(&it.ranch, "tenants/ann").await["loss"].take();
    for option in ["--dry-run".to_owned(), format!("--backup={marked}")] {
        out(&it.ranch, &[&in_place[..], &[option.as_str()]].concat()).await;
        assert_eq!(loss().await["empty"], true, "{option}");
    }
    let restore =
        async || -> Value { serde_json::from_str(&out(&it.ranch, &in_place).await).unwrap() };
    let done = restore().await;
    assert_eq!((&done["backup"], &done["created"]), (&complete, &json!(19)));
    assert_has_everything(&it.ranch, &it.key).await;
    assert_eq!(done["conflicts"], json!([{"p": "barn", "c": at(0)}]));
    assert_eq!(loss().await["empty"], true, "only the backup has the first text of one scroll");
    client.delete("barn", &at(0)).await.unwrap();
    for created in [1, 0] {
        let done = restore().await;
        assert_eq!((&done["created"], &done["deleted"]), (&json!(created), &json!(0)));
        assert_eq!(loss().await, Value::Null);
    }
    assert_eq!(it.back_up("--keep=1").await["marked_tenants"], json!([]));
    assert_eq!(it.scrolls_in_backups().await, [21]);
}

#[tokio::test]
async fn a_marked_copy_is_restored_only_on_request() {
    let mut it = Setup::new().await;
    it.lose_shard().await;
    fill(&it.ranch, &it.key, 0..2, 10).await;
    it.back_up("--keep=1").await;
    let (other, dir) = (empty(1, 1).await, backups(&it.ranch));
    for options in [&[][..], &["--tenant=ann"]] {
        let message = refusal(&run(&other, &[&["restore", path(&dir)], options].concat()).await);
        assert!(message.contains("no older backup has a complete copy"), "{message}");
    }
    let restored = out(&other, &["restore", path(&dir), "--accept-loss"]).await;
    assert!(restored.contains("1 tenant with 2 scrolls"), "{restored}");
    out(&it.ranch, &["tenant", "accept-loss", "ann"]).await;
    assert_eq!(it.back_up("--keep=1").await["marked_tenants"], json!([]));
}

/// A backup cannot tell the purge from the loss of the tenant's record.
#[tokio::test]
async fn a_tenant_that_is_gone_after_a_recovery_keeps_its_last_backup() {
    let mut it = Setup::new().await;
    let dir = backups(&it.ranch);
    let complete = back_up(&it.ranch, &dir).await["name"].clone();
    it.lose_shard().await;
    out(&it.ranch, &["tenant", "purge", "ann", "--yes"]).await;
    for _ in 0..2 {
        it.back_up("--keep=1").await;
        assert_eq!(it.scrolls_in_backups().await, [20, 0]);
    }
    let kept = format!("before-recovery-{}", complete.as_str().unwrap());
    let restore = ["restore", path(&dir), "--tenant=ann"];
    assert!(refusal(&run(&it.ranch, &restore).await).contains(&format!("use --backup {kept}")));
    out(&it.ranch, &[&restore[..], &["--backup", &kept]].concat()).await;
    it.back_up("--keep=1").await;
    assert_eq!(it.scrolls_in_backups().await, [20, 20]);

    // Without a recovery, a purged tenant leaves the backups.
    out(&it.ranch, &["tenant", "purge", "ann", "--yes"]).await;
    it.back_up("--keep=1").await;
    assert_eq!(it.scrolls_in_backups().await, [20, 0]);
}

//! R19: the backup timer runs on while a restore is interrupted.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use http::Method;
use ranch_chaos::Ranch;
use serde_json::json;

use crate::backup::{
    at, back_up, backups, empty, fill, list_backups, out, path, run, scrolls_of, start,
};
use crate::support::{refusal, small_ranch, stdout, text, wait_until};

/// Enough scrolls for several chunks and batches.
const SCROLLS: u32 = 600;
const TEXT_BYTES: usize = 4_000;
const GONE: &str = "the backup of an unfinished restore is gone";

/// A ranch with the tenants `ann` and `bob`, and their first backup.
struct Setup {
    ranch: Ranch,
    key: String,
    dir: PathBuf,
    first: String,
}

impl Setup {
    async fn new() -> Self {
        let (ranch, key) = small_ranch("ann").await;
        ranch.add_tenant("bob").await.unwrap();
        fill(&ranch, &key, 0..SCROLLS, TEXT_BYTES).await;
        let dir = backups(&ranch);
        let first = back_up(&ranch, &dir).await["name"].as_str().unwrap().to_owned();
        Self { ranch, key, dir, first }
    }

    fn restore<'a>(&'a self, options: &[&'a str]) -> Vec<&'a str> {
        [&["restore", path(&self.dir)], options].concat()
    }

    /// Kills a restore into a ranch as soon as a tenant has received scrolls.
    async fn interrupt(&self, ranch: &Ranch, tenant: &str, options: &[&str]) {
        let scrolls = async || scrolls_of(ranch, tenant).await;
        let before = scrolls().await;
        let mut restore = start(ranch, &self.restore(&[options, &["--rate-mb-s=0.3"]].concat()));
        wait_until("restored scrolls", async || scrolls().await > before).await;
        restore.kill().await.unwrap();
        assert!(scrolls().await < u64::from(SCROLLS), "the restore has ended");
    }

    /// Runs the timer, which keeps one backup, and returns the names of all that are left.
    async fn run_timer(&self) -> Vec<String> {
        out(&self.ranch, &["backup", path(&self.dir), "--keep=1", "--rate-mb-s=0"]).await;
        self.names().await
    }

    async fn names(&self) -> Vec<String> {
        let listed = list_backups(&self.ranch, &self.dir).await;
        listed.iter().map(|backup| backup["backup"].as_str().unwrap().to_owned()).collect()
    }

    /// Leaves the repository as a restore that may only read would have left it.
    fn remove_pins(&self) {
        fs::remove_dir_all(self.dir.join("restores")).unwrap();
    }

    async fn purge(&self, tenant: &str) {
        out(&self.ranch, &["tenant", "purge", tenant, "--yes"]).await;
    }

    /// Checks that the first backup stays until the same command has finished the restore.
    async fn assert_kept_until_finished(&self, ranch: &Ranch, tenant: &str, options: &[&str]) {
        for _ in 0..2 {
            assert!(self.run_timer().await.contains(&self.first), "{GONE}");
        }
        let resumed = run(ranch, &self.restore(options)).await;
        stdout(&resumed);
        assert!(text(&resumed.stderr).contains(&format!("restore from backup {}", self.first)));
        assert_eq!(scrolls_of(ranch, tenant).await, u64::from(SCROLLS));
        assert_eq!(self.run_timer().await.len(), 1, "a finished restore keeps its backup");
    }
}

#[tokio::test]
async fn the_only_copy_of_a_tenant_stays_while_the_operator_starts_over() {
    let it = Setup::new().await;
    // A command of root must not lock out the user of the timer.
    let has_other_owner = std::os::unix::fs::chown(&it.dir, Some(4_321), None).is_ok();
    it.purge("ann").await;
    it.interrupt(&it.ranch, "ann", &["--tenant=ann"]).await;
    let pins = it.dir.join("restores").join(&it.first);
    assert!(!has_other_owner || pins.metadata().unwrap().uid() == 4_321);
    let message = refusal(&run(&it.ranch, &it.restore(&["--abandon"])).await);
    assert!(message.contains("tenant ann is only partly restored"), "{message}");
    it.purge("ann").await;
    assert!(it.run_timer().await.contains(&it.first), "{GONE}");
    it.assert_kept_until_finished(&it.ranch, "ann", &["--tenant=ann"]).await;
}

#[tokio::test]
async fn a_restore_into_another_ranch_keeps_its_backup() {
    let (it, other) = tokio::join!(Setup::new(), empty(1, 1));
    it.interrupt(&other, "ann", &[]).await;
    back_up(&it.ranch, &it.dir).await;
    let pruned = run(&it.ranch, &["backup", path(&it.dir), "--prune", "--keep=1"]).await;
    assert!(it.names().await.contains(&it.first), "{GONE}");
    assert!(text(&pruned.stderr).contains("for an unfinished restore"), "{pruned:?}");
    it.assert_kept_until_finished(&other, "ann", &[]).await;
}

#[tokio::test]
async fn the_timer_pins_the_backup_of_a_restore_that_cannot_write() {
    let it = Setup::new().await;
    let options = ["--tenant=ann", "--as=copy"];
    it.interrupt(&it.ranch, "copy", &options).await;
    it.remove_pins();
    it.assert_kept_until_finished(&it.ranch, "copy", &options).await;
}

#[tokio::test]
async fn a_half_restored_tenant_does_not_replace_its_complete_copies() {
    let it = Setup::new().await;
    let mut client = it.ranch.client(Some(&it.key));
    let deleted = client.send(Method::DELETE, "/api/v2/delete/*?p=barn&recursive=true", &[], "");
    assert_eq!(deleted.await.unwrap().status, 200);
    client.write("barn", &at(SCROLLS), "written after the first backup").await.unwrap();
    let second = back_up(&it.ranch, &it.dir).await["name"].as_str().unwrap().to_owned();

    // The quota stops the first attempt before it changes anything.
    let in_place = ["--tenant=ann", "--in-place"];
    let from_first = [&in_place[..], &["--backup", &it.first]].concat();
    out(&it.ranch, &["tenant", "quota", "ann", "1", "--force"]).await;
    assert!(refusal(&run(&it.ranch, &it.restore(&from_first)).await).contains("quota"));
    out(&it.ranch, &["backup", path(&it.dir), "--prune", "--keep=1"]).await;
    assert!(it.names().await.contains(&it.first), "{GONE}");
    out(&it.ranch, &["tenant", "quota", "ann", "100"]).await;

    it.interrupt(&it.ranch, "ann", &from_first).await;
    it.remove_pins();
    assert_eq!(back_up(&it.ranch, &it.dir).await["marked_tenants"], json!(["ann"]));
    assert!(it.run_timer().await.contains(&second), "the last complete copy is gone");
    assert!(out(&it.ranch, &["status"]).await.contains("a restore has not ended for: ann"));
    it.assert_kept_until_finished(&it.ranch, "ann", &in_place).await;
}

#[tokio::test]
async fn a_restore_that_is_refused_or_given_up_keeps_no_backup() {
    let it = Setup::new().await;
    assert!(refusal(&run(&it.ranch, &it.restore(&["--tenant=bob"])).await).contains("exists"));
    assert_eq!(out(&it.ranch, &it.restore(&["--abandon"])).await, "found no unfinished restore");

    it.interrupt(&it.ranch, "bob", &["--tenant=ann", "--as=bob", "--in-place"]).await;
    assert_eq!(it.run_timer().await.len(), 2);
    let said = out(&it.ranch, &it.restore(&["--tenant=bob", "--abandon"])).await;
    assert!(said.contains("tenant bob stays as it is") && said.contains(&it.first), "{said}");
    assert_eq!(it.run_timer().await.len(), 1);
}

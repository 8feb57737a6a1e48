//! Imports an SQ installation with its tenants, keys and phexts. Damaged files are reported and
//! skipped.

use std::path::{Path, PathBuf};

use ranch_chaos::ranch::ADMIN_KEY;
use serde_json::json;

use crate::support::{as_admin, assert_contains, cli, empty, refusal, save, stdout};

const ANN_KEY: &str = "pmb-v1-0123456789abcdef0123456789abcdef";

/// Creates an installation of two tenants. One has a valid key; the other has a key that is too
/// short, a quota, and is disabled.
fn installation(dir: &Path) -> PathBuf {
    let tenants = json!({"tenants": [
        {"id": "ann", "api_key": ANN_KEY, "data_dir": "/var/lib/sq/ann"},
        {"id": "bob", "api_key": "short", "data_dir": "bob", "quota_mb": 0.5, "enabled": false},
    ]});
    save(dir, "tenants.json", tenants.to_string());
    save(dir, "ann/index.phext", "Grüße\u{17}two\u{1}library two".as_bytes());
    save(dir, "ann/notes.phext", b"a note");
    save(dir, "bob/diary.phext", b"\x18a section");
    dir.join("tenants.json")
}

#[tokio::test]
async fn an_installation_can_be_imported_repeatedly() {
    let ranch = empty(1, 2).await;
    let file = installation(&ranch.dir().join("sq"));
    let import = ["import", file.to_str().unwrap()];

    let dry_run = stdout(&as_admin(&ranch, import.iter().chain(&["--dry-run"])).await);
    assert!(dry_run.contains("ann     index  3"), "{dry_run}");
    let mut ann = ranch.client(Some(ANN_KEY));
    assert_eq!(ann.get("/api/v2/toc").await.unwrap().status, 401, "a dry run imports nothing");

    let imported = stdout(&as_admin(&ranch, import).await);
    let bob_key = imported.trim().strip_prefix("bob\t").expect("the key created for bob");
    assert!(bob_key.starts_with("pmb-v1-"), "{bob_key}");
    for name in ["index", "notes"] {
        let file = std::fs::read(ranch.dir().join(format!("sq/ann/{name}.phext"))).unwrap();
        let got = ann.get(&format!("/api/v2/get?p={name}")).await.unwrap();
        assert_eq!(got.body, file, "{name}");
    }
    let mut bob = ranch.client(Some(bob_key));
    assert_eq!(bob.get("/api/v2/get?p=diary").await.unwrap().status, 403, "bob is disabled");
    let mut admin = ranch.client(Some(ADMIN_KEY));
    let stats = admin.get("/api/v2/admin/tenants/bob/stats").await.unwrap().text();
    assert!(stats.contains(r#""quota_mb":0.5"#) && stats.contains(r#""scrolls":1"#), "{stats}");
    let restored =
        admin.call(http::Method::POST, "/api/v2/admin/tenants/bob/restore").await.unwrap();
    assert_eq!(restored.status, 200, "{}", restored.text());

    // One phext has changed since. The others are skipped because of their checksums.
    ann.insert("notes", "2.1.1/1.1.1/1.1.1", "new").await.unwrap();
    ann.update("index", "1.1.1/1.1.1/1.1.2", "edited").await.unwrap();
    ann.delete("index", "1.1.1/1.1.1/1.1.1").await.unwrap();
    let again = as_admin(&ranch, import).await;
    let message = refusal(&again);
    assert!(message.contains("phexts that were up to date: 1"), "{message}");
    assert!(
        message.contains("notes.phext: the phext in the ranch has another checksum"),
        "{message}"
    );
    assert!(message.contains("1 scroll has another text in the ranch"), "{message}");
    assert!(message.contains("1 scroll has been deleted in the ranch"), "{message}");
    assert_eq!(ann.select("index", "1.1.1/1.1.1/1.1.1").await.unwrap().text(), "");
    let edited = ann.select("index", "1.1.1/1.1.1/1.1.2").await.unwrap().text();
    assert_eq!(edited, "edited", "later changes are kept");
    let kept = ann.select("notes", "2.1.1/1.1.1/1.1.1").await.unwrap().text();
    assert_eq!(kept, "new");
}

#[tokio::test]
async fn a_repeated_import_brings_back_nothing_that_has_ended() {
    let ranch = empty(1, 2).await;
    let [dir, before, after] = ["sq", "before", "after"].map(|name| ranch.dir().join(name));
    let [sq, before, after] = [&dir, &before, &after].map(|path| path.to_str().unwrap());
    save(&dir, "tenants.json", json!([{"id": "ann", "api_key": ANN_KEY}]).to_string());
    save(&dir, "ann/index.phext", "kept\u{17}a password");
    save(&dir, "ann/diary.phext", "a secret");
    stdout(&as_admin(&ranch, ["import", sq]).await);
    let places = [("index", "1.1.1/1.1.1/1.1.2"), ("diary", "1.1.1/1.1.1/1.1.1")];
    for (phext, at) in places {
        stdout(&cli(&ranch, ANN_KEY, ["delete", at, "--phext", phext]).await);
        stdout(&cli(&ranch, ANN_KEY, ["history", at, "--erase", "--phext", phext]).await);
    }
    let read = async |phext: &str, at: &str| {
        ranch.client(Some(ANN_KEY)).select(phext, at).await.unwrap().text()
    };
    let assert_erased = async || {
        for (phext, at) in places {
            assert_eq!(read(phext, at).await, "", "an erased text has returned");
        }
    };

    // What an earlier import has not reached still arrives.
    save(&dir, "ann/later.phext", "hay");
    let again = as_admin(&ranch, ["import", sq]).await;
    assert_erased().await;
    assert_contains(&refusal(&again), &["has been deleted"]);
    assert_eq!(read("later", "1.1.1/1.1.1/1.1.1").await, "hay");

    stdout(&as_admin(&ranch, ["backup", before]).await);
    stdout(&as_admin(&ranch, ["tenant", "purge", "ann", "--yes"]).await);
    stdout(&as_admin(&ranch, ["backup", after]).await);
    // A new cluster learns of the purge from a backup that lacks the tenant.
    let other = empty(1, 2).await;
    stdout(&as_admin(&other, ["restore", after]).await);
    for cluster in [&ranch, &other] {
        assert_contains(&refusal(&as_admin(cluster, ["import", sq]).await), &["--into ann=ann"]);
    }
    assert!(stdout(&as_admin(&other, ["import", sq, "--into=ann"]).await).starts_with("ann\t"));
    assert_eq!(other.client(Some(ANN_KEY)).get("/api/v2/toc").await.unwrap().status, 401);

    // A restored tenant has no record of its deletions.
    stdout(&as_admin(&ranch, ["restore", before, "--tenant", "ann"]).await);
    assert_contains(&refusal(&as_admin(&ranch, ["import", sq]).await), &["--add-missing"]);
    assert_erased().await;
    stdout(&as_admin(&ranch, ["import", sq, "--add-missing"]).await);
    assert_eq!(read("diary", "1.1.1/1.1.1/1.1.1").await, "a secret");
}

#[tokio::test]
async fn customers_of_two_hosts_stay_apart() {
    let ranch = empty(1, 2).await;
    let import = async |dir: &str, more: &[&str]| {
        let dir = ranch.dir().join(dir);
        as_admin(&ranch, [&["import", dir.to_str().unwrap()], more].concat()).await
    };
    let key = |host: &str, name: &str| format!("{ANN_KEY}-{host}-{name}");
    let read = async |key: &str| stdout(&cli(&ranch, key, ["read", "1.1.1/1.1.1/1.1.1"]).await);
    for host in ["a", "b"] {
        let entry = |name: &str, dir: &str| json!({"name": name, "data_dir": format!("/sq/{dir}")});
        let tenants = json!({"tenants": {
            key(host, "ann"): entry("ann", "tenants/ann"),
            key(host, "anna"): entry("anna", "tenants/ann/"),
            "short": entry("bob", "bob"),
        }});
        save(ranch.dir(), &format!("{host}/tenants/ann/.phext"), host);
        save(ranch.dir(), &format!("{host}/bob/.phext"), host);
        assert_contains(&refusal(&import(host, &[]).await), &["no tenants file", "*.json"]);
        save(ranch.dir(), &format!("{host}/config.json"), tenants.to_string());
    }
    stdout(&import("a", &[]).await);
    for more in ["--dry-run", "--replace"] {
        assert_contains(&refusal(&import("b", &[more]).await), &["ann=NEW", "bob=NEW"]);
    }
    assert_contains(&refusal(&import("b", &["--into=ann=c", "--into=bob=c"]).await), &["become c"]);
    for _ in 0..2 {
        stdout(&import("b", &["--into=ann=ann-b", "--into=bob=bob-b"]).await);
    }
    let taken = refusal(&import("a", &["--into=ann=ann-c"]).await);
    assert_contains(&taken, &["belongs to tenant ann", "revoke the key"]);
    save(ranch.dir(), "a/bob/later.phext", "hay");
    stdout(&import("a", &[]).await);
    for (host, name) in [("a", "ann"), ("a", "anna"), ("b", "ann"), ("b", "anna")] {
        assert_eq!(read(&key(host, name)).await, host);
    }

    stdout(&import("a/bob", &[]).await);
    assert_contains(&refusal(&import("b/bob", &["--update"]).await), &["default=NEW"]);
    stdout(&import("b/bob", &["--update", "--into=default"]).await);
    let archive = ranch.dir().join("ann.tar");
    stdout(&as_admin(&ranch, ["tenant", "archive", "ann", archive.to_str().unwrap()]).await);
    stdout(&import("ann.tar", &[]).await);
    stdout(&as_admin(&ranch, ["tenant", "purge", "ann", "--yes"]).await);
    stdout(&as_admin(&ranch, ["tenant", "add", "ann"]).await);
    assert_contains(&refusal(&import("ann.tar", &[]).await), &["ann=NEW"]);
}

#[tokio::test]
async fn disabled_and_full_tenants_stop_no_others() {
    let ranch = empty(1, 2).await;
    let dir = ranch.dir().join("sq");
    let entry = |id: &str| json!({"id": id, "api_key": format!("{ANN_KEY}-{id}")});
    let mut tenants = ["off", "full", "last"].map(entry);
    (tenants[0]["enabled"], tenants[1]["quota_mb"]) = (json!(false), json!(0.001));
    save(&dir, "tenants.json", json!(tenants).to_string());
    for (round, left_out) in [("one", "tenant full"), ("two", "tenant off")] {
        for id in ["off", "full", "last"] {
            save(&dir, &format!("{id}/{round}.phext"), "hay".repeat(1_000));
        }
        let message = refusal(&as_admin(&ranch, ["import", dir.to_str().unwrap()]).await);
        assert_contains(&message, &[&format!("not imported: {left_out}"), "full/one.phext"]);
        let mut last = ranch.client(Some(&format!("{ANN_KEY}-last")));
        assert_eq!(last.get(&format!("/api/v2/get?p={round}")).await.unwrap().body.len(), 3_000);
    }
}

#[tokio::test]
async fn damaged_files_are_reported_and_skipped() {
    let ranch = empty(1, 2).await;
    let dir = ranch.dir().join("single");
    save(&dir, "good.phext", b"fine");
    save(&dir, ".phext", b"sent to SQ without p");
    save(&dir, "readme.txt", b"what these are");
    save(&dir, "bad.phext", b"one\x17t\xffo");
    let message = refusal(&as_admin(&ranch, ["import", dir.to_str().unwrap()]).await);
    assert!(message.contains("not imported") && message.contains("bad.phext"), "{message}");
    assert!(message.contains("not UTF-8 at byte 5"), "{message}");
    assert!(message.contains("skipped") && message.contains("readme.txt"), "{message}");
    let mut admin = ranch.client(Some(ADMIN_KEY));
    let nameless = admin.get("/api/v2/get?tenant=default").await.unwrap();
    assert_eq!((nameless.status, nameless.text().as_str()), (200, "sent to SQ without p"));
    let good = admin.get("/api/v2/get?p=good&tenant=default").await.unwrap();
    assert_eq!((good.status, good.text().as_str()), (200, "fine"));
    let bad = admin.get("/api/v2/toc?p=bad&tenant=default").await.unwrap();
    assert_eq!(bad.text(), "* 1.1.1/1.1.1/1.1.1: \n", "nothing of a damaged file is stored");
}

//! Imports an SQ installation with its tenants, keys and phexts. Damaged files are reported and
//! skipped.

use std::path::{Path, PathBuf};

use ranch_chaos::ranch::ADMIN_KEY;

use crate::support::{as_admin, empty, refusal, save, stdout};

const ANN_KEY: &str = "pmb-v1-0123456789abcdef0123456789abcdef";

/// Creates an installation of two tenants. One has a valid key; the other has a key that is too
/// short, a quota, and is disabled.
fn installation(dir: &Path) -> PathBuf {
    let tenants = serde_json::json!({"tenants": [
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
    let again = as_admin(&ranch, import).await;
    let message = refusal(&again);
    assert!(message.contains("phexts that were up to date: 1"), "{message}");
    assert!(
        message.contains("notes.phext: the phext in the ranch has another checksum"),
        "{message}"
    );
    assert!(message.contains("1 scroll has another text in the ranch"), "{message}");
    let edited = ann.select("index", "1.1.1/1.1.1/1.1.2").await.unwrap().text();
    assert_eq!(edited, "edited", "later changes are kept");
    let kept = ann.select("notes", "2.1.1/1.1.1/1.1.1").await.unwrap().text();
    assert_eq!(kept, "new");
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

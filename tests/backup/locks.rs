//! R17: a restore neither ends a lock nor brings one back.

use std::time::Duration;

use http::Method;
use ranch_chaos::Ranch;
use ranch_chaos::wait::until;
use serde_json::{Value, json};

use crate::backup::{at, back_up, backups, empty, fill, out, path, run, scrolls_of, start, ttl_s};
use crate::support::{parse_json, refusal, small_ranch, stdout, text, wait_until};

/// Acquires a lock and returns its fencing token.
async fn acquire(ranch: &Ranch, key: &str, phext: &str, at: &str, ttl_s: u64) -> Option<u64> {
    let target = format!("/api/v2/write/{at}?p={phext}&ttl_s={ttl_s}");
    let mut client = ranch.client(Some(key));
    let written = client.send(Method::PUT, &target, &[("if-none-match", "*")], "holder").await;
    assert_eq!(written.unwrap().status, 200);
    token(ranch, key, phext, at).await
}

async fn token(ranch: &Ranch, key: &str, phext: &str, at: &str) -> Option<u64> {
    let read = ranch.client(Some(key)).read(phext, at).await.unwrap();
    assert!([200, 404].contains(&read.status), "{}", read.text());
    read.etag().filter(|_| read.status == 200)
}

#[tokio::test]
async fn a_restore_in_place_leaves_locks_as_they_are() {
    let (ranch, key) = small_ranch("ann").await;
    let mut client = ranch.client(Some(&key));
    for lock in ["locks/released", "locks/passed"] {
        acquire(&ranch, &key, "barn", lock, 600).await;
    }
    // At the limited rate, the restore needs seconds to reach the last of these.
    fill(&ranch, &key, 0..700, 4_000).await;
    let dir = backups(&ranch);
    back_up(&ranch, &dir).await;
    for lock in ["locks/released", "locks/passed"] {
        client.delete("barn", lock).await.unwrap();
    }
    let mut tokens = vec![("locks/released".to_owned(), None)];
    for lock in ["locks/passed", "locks/new"] {
        tokens.push((lock.to_owned(), acquire(&ranch, &key, "barn", lock, 300).await));
    }
    fill(&ranch, &key, 0..699, 8).await;
    client.delete("barn", &at(699)).await.unwrap();

    let args = ["restore", path(&dir), "--tenant=ann", "--in-place", "--json", "--rate-mb-s=0.3"];
    let restoring = start(&ranch, &args);
    let has_begun = async || client.read("barn", &at(0)).await.is_ok_and(|it| it.body.len() > 99);
    wait_until("the first changes", has_begun).await;
    tokens.push((at(699), acquire(&ranch, &key, "barn", &at(699), 300).await));
    let done = parse_json(&stdout(&restoring.wait_with_output().await.unwrap()));
    let counts = ["created", "replaced", "deleted", "skipped_expiring", "skipped_newer"];
    assert_eq!(json!(counts.map(|name| &done[name])), json!([0, 699, 0, 3, 1]));
    for (lock, expected) in tokens {
        assert_eq!(token(&ranch, &key, "barn", &lock).await, expected, "{lock}");
    }
}

#[tokio::test]
async fn a_lock_that_has_expired_since_the_backup_does_not_return() {
    let (ranch, key) = small_ranch("ann").await;
    let held = acquire(&ranch, &key, "barn", "locks/held", 600).await;
    acquire(&ranch, &key, "locks", "brief", 8).await;
    let dir = backups(&ranch);
    assert_eq!(back_up(&ranch, &dir).await["scrolls"], 2);
    // The restore counts from the start of the backup, which only the clock can show.
    tokio::time::sleep(Duration::from_secs(9)).await;
    out(&ranch, &["tenant", "purge", "ann", "--yes"]).await;

    let other = empty(1, 1).await;
    for (cluster, options) in [(&other, &[][..]), (&ranch, &["--tenant=ann"])] {
        let restored = run(cluster, &[&["restore", path(&dir)], options].concat()).await;
        stdout(&restored);
        assert!(text(&restored.stderr).contains("left out 1 scroll that"), "{restored:?}");
        assert_eq!(token(cluster, &key, "locks", "brief").await, None);
        assert_eq!(token(cluster, &key, "barn", "locks/held").await, held);
        assert!(ttl_s(cluster, &key, "locks/held").await.unwrap() > 500);
    }
    out(&ranch, &["tenant", "purge", "ann", "--yes"]).await;
    for option in ["--as=copy", "--include-expiring"] {
        let done = out(&ranch, &["restore", path(&dir), "--tenant=ann", "--json", option]).await;
        assert_eq!(serde_json::from_str::<Value>(&done).unwrap()["scrolls"], 2, "{option}");
    }
}

#[tokio::test]
async fn an_interrupted_restore_continues_with_its_own_data_after_a_lock_has_expired() {
    let (ranch, key) = small_ranch("ann").await;
    ranch.add_tenant("will").await.unwrap();
    fill(&ranch, &key, 0..1_500, 4_000).await;
    // The first chunk has this phext.
    acquire(&ranch, &key, "a", "brief", 15).await;
    let dir = backups(&ranch);
    back_up(&ranch, &dir).await;
    let expired = tokio::time::Instant::now() + Duration::from_secs(16);
    out(&ranch, &["tenant", "purge", "ann", "--yes"]).await;
    let restore = ["restore", path(&dir), "--tenant=ann"];
    for name in ["ann", "copy"] {
        let mut slow = start(&ranch, &[&restore[..], &["--rate-mb-s=1", "--as", name]].concat());
        wait_until("the first chunk", async || scrolls_of(&ranch, name).await > 0).await;
        slow.kill().await.unwrap();
    }
    let mixed = run(&ranch, &["restore", path(&dir), "--tenant=will", "--as=copy"]).await;
    assert!(refusal(&mixed).contains("tenant copy already exists"));

    tokio::time::sleep_until(expired).await;
    let done = parse_json(&out(&ranch, &[&restore[..], &["--json"]].concat()).await);
    assert_eq!((&done["scrolls"], &done["expired"]), (&json!(1_500), &json!(1)));
    let is_free = async || token(&ranch, &key, "a", "brief").await.is_none().then_some(());
    until("the lock to be free", Duration::from_secs(10), is_free).await.unwrap();
}

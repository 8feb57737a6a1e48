//! Restores a tenant that still exists by writing the differences.

use http::Method;
use ranch_chaos::Ranch;
use serde_json::{Value, json};

use crate::backup::{LIMIT, at, back_up, backups, fill, out, path, run, ttl_s};
use crate::support::{cli, refusal, small_ranch, stdout};

const ODD_PATH: &str = "notes/50% ä?.md";

/// The texts of the scrolls that this test changes; null for those that do not exist.
async fn texts(ranch: &Ranch, key: &str) -> Vec<Value> {
    let numbered = [0, 1, 2, 3, 4, 1_050].map(|number| ("barn", at(number)));
    let named = [("barn", "loft/large"), ("barn", "junk/0"), ("gone", ODD_PATH), ("new", "a/b")];
    let all = numbered.into_iter().chain(named.map(|(p, c)| (p, c.to_owned())));
    let ops: Vec<_> = all.map(|(p, c)| json!({"op": "read", "p": p, "c": c})).collect();
    let mut client = ranch.client(Some(key)).with_limit(LIMIT);
    let read = client.send(Method::POST, "/api/v2/batch", &[], json!({"ops": ops}).to_string());
    let read: Value = serde_json::from_slice(&read.await.unwrap().body).unwrap();
    read["results"].as_array().unwrap().iter().map(|result| result["text"].clone()).collect()
}

fn counts(summary: &str) -> Value {
    let summary: Value = serde_json::from_str(summary).unwrap();
    json!(["created", "replaced", "deleted", "unchanged"].map(|name| summary[name].clone()))
}

#[tokio::test]
async fn only_differences_are_written_and_can_be_undone() {
    let (ranch, key) = small_ranch("will").await;
    let neighbour = ranch.add_tenant("ann").await.unwrap();
    fill(&ranch, &neighbour, 0..3, 10).await;
    fill(&ranch, &key, 0..1_100, 20).await;
    let mut client = ranch.client(Some(&key)).with_limit(LIMIT);
    client.write("barn", "loft/large", "large ".repeat(200_000)).await.unwrap();
    stdout(&cli(&ranch, &key, ["write", ODD_PATH, "\"hay\"\n", "--phext", "gone"]).await);
    let touch = async |number: u32, seconds: u32| {
        let target = format!("/api/v2/touch/{}?p=barn&ttl_s={seconds}", at(number));
        let touched = ranch.client(Some(&key)).send(Method::POST, &target, &[], "").await;
        assert_eq!(touched.unwrap().status, 200);
    };
    touch(2, 5_000).await;
    let dir = backups(&ranch);
    back_up(&ranch, &dir).await;
    let original = texts(&ranch, &key).await;
    let untouched = client.read("barn", &at(4)).await.unwrap().etag();

    client.write("barn", &at(0), "short").await.unwrap();
    client.delete("barn", &at(1)).await.unwrap();
    client.delete("barn", &at(2)).await.unwrap();
    touch(3, 1_000).await;
    fill(&ranch, &key, 50..1_100, 40).await;
    client.delete("barn", "loft/large").await.unwrap();
    client.write("barn", "junk/0", "junk".repeat(1_000)).await.unwrap();
    stdout(&cli(&ranch, &key, ["delete", ODD_PATH, "--phext", "gone"]).await);
    client.write("new", "a/b", "later").await.unwrap();
    let damaged = texts(&ranch, &key).await;
    assert_eq!(damaged.iter().zip(&original).filter(|(now, then)| now != then).count(), 8);
    let later_key = out(&ranch, &["tenant", "key", "add", "will"]).await;

    let restore =
        ["restore", path(&dir), "--tenant=will", "--in-place", "--include-expiring", "--json"];
    let expected = json!([4, 1_052, 2, 46]);
    assert_eq!(counts(&out(&ranch, &[&restore[..], &["--dry-run"]].concat()).await), expected);
    out(&ranch, &["tenant", "quota", "will", "1", "--force"]).await;
    assert!(refusal(&run(&ranch, &restore).await).contains("nothing was changed"));
    out(&ranch, &["tenant", "quota", "will", "100"]).await;
    out(&ranch, &["tenant", "disable", "will"]).await;
    assert!(refusal(&run(&ranch, &restore).await).contains("is disabled: enable it"));
    out(&ranch, &["tenant", "restore", "will"]).await;
    assert_eq!(texts(&ranch, &key).await, damaged);

    let summary = out(&ranch, &restore).await;
    assert_eq!(counts(&summary), expected);
    assert_eq!(texts(&ranch, &later_key).await, original);
    assert_eq!(client.read("barn", &at(4)).await.unwrap().etag(), untouched);
    assert!((4_000..=5_000).contains(&ttl_s(&ranch, &key, &at(2)).await.unwrap()));
    assert_eq!(ttl_s(&ranch, &key, &at(3)).await, None);
    let undo_at = serde_json::from_str::<Value>(&summary).unwrap()["undo_at"].to_string();
    let watched = client.get(&format!("/api/v2/watch?wait=0&p=new&from={undo_at}")).await.unwrap();
    assert!(watched.status == 200 && watched.text().contains("delete"), "{}", watched.text());
    assert_eq!(counts(&out(&ranch, &restore).await), json!([0, 0, 0, 1_102]));

    stdout(&cli(&ranch, &key, ["revert", "-r", "--all", "--at", &undo_at]).await);
    assert_eq!(texts(&ranch, &key).await, damaged);
    let message = refusal(&run(&ranch, &[&restore[..], &["--as", "nobody"]].concat()).await);
    assert!(message.contains("no tenant nobody: restore it without --in-place"), "{message}");
    let blank = ranch.add_tenant("blank").await.unwrap();
    let filled =
        out(&ranch, &["restore", path(&dir), "--tenant=ann", "--as=blank", "--in-place"]).await;
    assert!(filled.contains("3 changes: 3 created, 0 replaced, 0 deleted"), "{filled}");
    assert_eq!(ranch.client(Some(&blank)).read("barn", &at(2)).await.unwrap().status, 200);
}

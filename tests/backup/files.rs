//! Files keep their bytes and types in a move of their tenant, and in every kind of restore.

use http::Method;
use ranch_chaos::Ranch;

use crate::backup::{LIMIT, back_up, backups, empty, one_node, out, path};
use crate::support::{assert_contains, launch};

/// Paths with their media types and bytes. A text has no media type.
fn files() -> [(&'static str, &'static str, Vec<u8>); 5] {
    [
        ("a/empty", "text/markdown", Vec::new()),
        ("a/large", "video/mp4", (0..=255).cycle().take(2_500_000).collect()),
        ("a/small", "image/png", b"\x89PNG\r\n\x1a\n".to_vec()),
        ("a/text", "", b"hay".to_vec()),
        ("a/typed", "text/csv", b"oats".to_vec()),
    ]
}

async fn put(ranch: &Ranch, key: &str, (at, media_type, bytes): (&str, &str, Vec<u8>)) {
    let query = if media_type.is_empty() { "" } else { "?media_type=" };
    let target = format!("/api/v2/files/{at}{query}{media_type}");
    let mut client = ranch.client(Some(key)).with_limit(LIMIT);
    assert_eq!(client.send(Method::PUT, &target, &[], bytes).await.unwrap().status, 200);
}

async fn assert_files(ranch: &Ranch, key: &str) {
    for (at, media_type, bytes) in files() {
        let mut client = ranch.client(Some(key)).with_limit(LIMIT);
        let read = client.get(&format!("/api/v2/files/{at}")).await.unwrap();
        assert_eq!((read.status, read.header("x-ranch-media-type")), (200, media_type), "{at}");
        assert!(read.body == bytes, "{at}");
    }
}

#[tokio::test]
async fn files_survive_a_move_and_restores() {
    let (ranch, key) = launch(&one_node(2), "will").await;
    for file in files() {
        put(&ranch, &key, file).await;
    }
    for shard in ["1", "2"] {
        out(&ranch, &["tenant", "move", "will", "--shard", shard, "--wait"]).await;
        assert_files(&ranch, &key).await;
    }
    let dir = backups(&ranch);
    back_up(&ranch, &dir).await;
    assert!(out(&ranch, &["verify", path(&dir)]).await.contains("is intact"));
    let other = empty(1, 1).await;
    out(&other, &["restore", path(&dir)]).await;
    assert_files(&other, &key).await;

    // Three of these differ only in their media type.
    for (at, _, bytes) in files() {
        match at {
            "a/empty" | "a/large" => {
                ranch.client(Some(&key)).delete("index", at).await.unwrap();
            }
            "a/typed" => put(&ranch, &key, (at, "", bytes)).await,
            _ => put(&ranch, &key, (at, "x/other", bytes)).await,
        }
    }
    let restore = ["restore", path(&dir), "--tenant=will", "--in-place"];
    assert_contains(&out(&ranch, &restore).await, &["2 created, 3 replaced, 0 deleted"]);
    assert_files(&ranch, &key).await;
    // An incremental backup has them, too.
    back_up(&ranch, &dir).await;
    let blank = ranch.add_tenant("blank").await.unwrap();
    out(&ranch, &[&restore[..], &["--as=blank"]].concat()).await;
    assert_files(&ranch, &blank).await;
}

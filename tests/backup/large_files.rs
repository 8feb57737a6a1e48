//! Large files in backups and archives: objects stay small, bytes are stored once, and attributes
//! return.

use std::path::Path;

use http::Method;
use ranch_chaos::Ranch;
use ranch_chaos::ranch::ADMIN_KEY;
use serde_json::{Value, json};

use crate::backup::{
    LIMIT, admin, back_up, backups, chunk_files, empty, fill, out, path, tenant_data,
};
use crate::support::{
    BINARY, as_admin, assert_contains, cli, command, noise, refusal, small_ranch, stdout, text,
};

const ATTRIBUTES: &str = "mtime_ms=-7&executable=true";

async fn put(ranch: &Ranch, key: &str, target: &str, bytes: Vec<u8>) {
    let mut client = ranch.client(Some(key)).with_limit(LIMIT);
    let stored = client.send(Method::PUT, &format!("/api/v2/{target}"), &[], bytes).await.unwrap();
    assert_eq!(stored.status, 200, "{}", stored.text());
}

/// Size, hash, type and attributes of each scroll.
async fn described(ranch: &Ranch, tenant: &str) -> Vec<Value> {
    let mut client = ranch.client(Some(ADMIN_KEY)).with_limit(LIMIT);
    let target = format!("/api/v2/list?tenant={tenant}&hashes=true");
    let list = client.send(Method::GET, &target, &[("accept", "application/json")], "").await;
    let list: Value = serde_json::from_slice(&list.unwrap().body).unwrap();
    let fields = ["coordinate", "size", "hash", "media_type", "mtime_ms", "executable"];
    let scrolls = list["results"].as_array().unwrap().iter();
    scrolls.map(|scroll| json!(fields.map(|field| &scroll[field]))).collect()
}

fn chunk_sizes(dir: &Path) -> impl Iterator<Item = u64> {
    chunk_files(dir).into_iter().map(|file| file.metadata().unwrap().len())
}

#[tokio::test]
async fn moved_and_copied_files_are_not_stored_again() {
    let (ranch, key) = small_ranch("will").await;
    for (seed, length) in (0..).zip([100_000; 20].into_iter().chain([6 << 20])) {
        put(&ranch, &key, &format!("files/a/{seed}.jpg?{ATTRIBUTES}"), noise(seed, length)).await;
    }
    put(&ranch, &key, &format!("write/note.md?{ATTRIBUTES}"), b"hay".to_vec()).await;
    let dir = backups(&ranch);
    back_up(&ranch, &dir).await;
    let before: u64 = chunk_sizes(&dir).sum();
    stdout(&cli(&ranch, &key, ["mv", "a/", "b/"]).await);
    stdout(&cli(&ranch, &key, ["cp", "b/", "c/"]).await);
    out(&ranch, &["backup", path(&dir), "--keep=2", "--rate-mb-s=0"]).await;
    assert!(chunk_sizes(&dir).sum::<u64>() < before + before / 100);
    assert!(chunk_sizes(&dir).all(|bytes| bytes < 5 << 20));

    // The chunks that this backup takes over keep their slices when the others are pruned.
    put(&ranch, &key, "write/z.md", b"oats".to_vec()).await;
    out(&ranch, &["backup", path(&dir), "--keep=1", "--rate-mb-s=0"]).await;
    let expected = described(&ranch, "will").await;
    assert_eq!((&expected[0][4], &expected[0][5]), (&json!(-7), &json!(true)));
    let restore = ["restore", path(&dir), "--tenant=will", "--rate-mb-s=0"];
    out(&ranch, &[&restore[..], &["--as=copy"]].concat()).await;
    assert_eq!(described(&ranch, "copy").await, expected);
    let mut client = ranch.client(Some(ADMIN_KEY)).with_limit(LIMIT);
    let read = client.get("/api/v2/files/c/20.jpg?tenant=copy").await.unwrap();
    assert!(read.body == noise(20, 6 << 20));

    stdout(&cli(&ranch, &key, ["delete", "-r", "b/"]).await);
    put(&ranch, &key, "write/note.md", b"hay".to_vec()).await;
    put(&ranch, &key, "write/z.md?executable=true", b"oats".to_vec()).await;
    admin(&ranch, Method::PATCH, "tenants/will", json!({"history_s": 0})).await;
    let mut in_place = command(&ranch, restore);
    let restored = in_place.arg("--in-place").current_dir(ranch.dir()).output().await.unwrap();
    assert!(text(&restored.stderr).contains("archived tenant will"), "{restored:?}");
    assert_contains(&stdout(&restored), &["21 created, 2 replaced, 0 deleted"]);
    assert_eq!(described(&ranch, "will").await, expected);
}

#[tokio::test]
async fn a_file_over_64_mib_survives_a_restore_and_an_archive() {
    let (ranch, key) = small_ranch("will").await;
    let (video, archive) = (ranch.dir().join("video.mp4"), ranch.dir().join("will.tar"));
    std::fs::write(&video, noise(1, 300_001)).unwrap();
    std::fs::File::options().write(true).open(&video).unwrap().set_len((64 << 20) + 1).unwrap();
    stdout(&cli(&ranch, &key, ["import", path(&video), "--at=video.mp4"]).await);
    put(&ranch, &key, &format!("write/1.1.1/1.1.1/1.1.1?{ATTRIBUTES}"), b"hay".to_vec()).await;
    let expected = described(&ranch, "will").await;
    let dir = backups(&ranch);
    back_up(&ranch, &dir).await;
    out(&ranch, &["restore", path(&dir), "--tenant=will", "--as=copy", "--rate-mb-s=0"]).await;
    assert_eq!(described(&ranch, "copy").await, expected);
    out(&ranch, &["tenant", "archive", "will", path(&archive)]).await;
    let other = empty(1, 1).await;
    stdout(&as_admin(&other, ["import", path(&archive)]).await);
    assert_eq!(described(&other, "will").await, expected);
}

#[tokio::test]
async fn a_tenant_whose_chunks_are_refused_does_not_stop_the_others() {
    let (ranch, key) = small_ranch("ann").await;
    let will = ranch.add_tenant("will").await.unwrap();
    fill(&ranch, &key, 0..3, 100).await;
    let dir = backups(&ranch);
    back_up(&ranch, &dir).await;
    put(&ranch, &key, "files/video.mp4", noise(1, 500_000)).await;
    fill(&ranch, &will, 0..5, 100).await;

    // Files may have 200 blocks, which are at most 200 KiB.
    let script = r#"trap "" XFSZ; ulimit -f 200; exec "$0" backup "$1" --keep=1"#;
    let mut limited = tokio::process::Command::new("sh");
    limited.args(["-c", script, BINARY, path(&dir)]).env_clear();
    limited.env("RANCH_URL", ranch.url()).env("RANCH_ADMIN_KEY", ADMIN_KEY);
    let message = refusal(&limited.output().await.unwrap());
    assert!(message.contains("cannot back up tenant ann: cannot write"), "{message}");
    assert!(message.contains("is partial: tenant ann is missing"), "{message}");
    let (_, cluster) = admin(&ranch, Method::GET, "cluster", Value::Null).await;
    assert!(cluster["backup"]["failure"].as_str().unwrap().contains("ann"), "{cluster}");
    let other = empty(1, 1).await;
    assert!(out(&other, &["restore", path(&dir)]).await.contains("2 tenants with 8 scrolls"));
    let expected = tenant_data(&ranch, "will", &["barn"]).await;
    assert_eq!(tenant_data(&other, "will", &["barn"]).await, expected);
}

//! Scrolls of up to 64 MiB: reading, appending, the limit, and large batches.

use std::time::Duration;

use bytes::Bytes;
use http::Method;
use ranch_chaos::client::resource;
use ranch_chaos::ranch::START_LIMIT;
use ranch_chaos::{Cluster, Layout, Ranch};
use ranch_proto::phext::Checksum;

use crate::support::{BINARY, assert_answer, move_apart, ranch_with, small_ranch, start_and_wait};

const AT: &str = "1.1.1/1.1.1/1.1.1";
const LARGEST: usize = 64 << 20;

/// A text of `bytes` bytes with numbered lines, so that no two parts are equal.
fn text(bytes: usize) -> Bytes {
    let filler = "hay ".repeat(250);
    let lines = (0..=bytes / filler.len()).map(|line| format!("{filler}{line}"));
    let mut text = lines.collect::<Vec<_>>().join("\n");
    text.truncate(bytes);
    text.into()
}

fn checksum(text: &[u8]) -> String {
    let mut checksum = Checksum::new();
    checksum.update(text);
    checksum.hex()
}

#[tokio::test]
async fn the_largest_scroll_is_stored_read_and_removed() {
    let (mut ranch, key) = small_ranch("will").await;
    let mut client = ranch.client(Some(&key));
    let largest = text(LARGEST);
    let target = resource("write", "large", AT);
    let one_more = [&largest[..], b"x"].concat();
    let refused = client.send(Method::PUT, &target, &[], one_more).await.unwrap();
    assert_eq!(refused.status, 413, "{}", refused.text());
    assert_eq!(client.read("large", AT).await.unwrap().status, 404);

    let written = client.send(Method::PUT, &target, &[], largest.clone()).await.unwrap();
    assert_answer(&written, 200, "Updated 67108864 bytes");
    let read = client.read("large", AT).await.unwrap();
    assert!(read.status == 200 && read.body == largest);
    assert_eq!(read.header("content-length"), "67108864");
    let full = client.insert("large", AT, "x").await.unwrap();
    assert_eq!(full.status, 413, "{}", full.text());
    let sum = client.get("/api/v2/checksum?p=large").await.unwrap();
    assert_answer(&sum, 200, &checksum(&largest));

    // An append writes only the end of the scroll. The whole scroll survives a crash.
    let half = largest.slice(..LARGEST / 2);
    client.send(Method::PUT, &target, &[], half.clone()).await.unwrap();
    let appended = client.insert("large", AT, "the end").await.unwrap();
    assert_answer(&appended, 200, "Inserted 7 bytes");
    ranch.kill_all_nodes().unwrap();
    start_and_wait(&mut ranch).await;
    let whole = [&half[..], b"the end"].concat();
    let mut client = ranch.client(Some(&key));
    let read = client.select("large", AT).await.unwrap();
    assert!(read.status == 200 && read.body == whole);
    // The shard stores no hash for an appended text.
    let hash = checksum(&whole);
    assert!(client.get("/api/v2/seed?p=large").await.unwrap().text().contains(&hash));
    let known = client.get(&format!("/api/v2/fetch?p=large&c={AT}&has=1&h={hash}")).await.unwrap();
    assert!(known.body.ends_with(br#""unchanged":true}"#));
    let removed = client.delete("large", AT).await.unwrap();
    assert_answer(&removed, 200, &format!("Removed {} bytes", whole.len()));
    assert_answer(&client.get("/api/v2/get?p=large").await.unwrap(), 200, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_may_take_longer_than_the_deadline_on_a_slow_link() {
    let limits = "request_deadline_ms = 5000".to_owned();
    let mut ranch =
        Ranch::prepare(BINARY, &Layout { shards: 1, limits, ..Layout::default() }).unwrap();
    let _relays = move_apart(&ranch, Duration::from_millis(40), Some(800_000));
    ranch.start_all().unwrap();
    let is_healthy = |cluster: &Cluster| cluster.problems.is_empty();
    ranch.wait_cluster("a healthy ranch", START_LIMIT, is_healthy).await.unwrap();
    let mut client = ranch.client(Some(&ranch.add_tenant("will").await.unwrap()));
    // The link needs more than 6 s for these bytes.
    let mut rng = fastrand::Rng::with_seed(1);
    let write = |n| {
        let text: String = std::iter::repeat_with(|| rng.alphanumeric()).take(250_000).collect();
        serde_json::json!({"op": "write", "c": format!("1.1.1/1.1.1/1.1.{n}"), "text": text})
    };
    let batch = serde_json::json!({"ops": (1..=22).map(write).collect::<Vec<_>>()});
    let answer = client.send(Method::POST, "/api/v2/batch", &[], batch.to_string()).await.unwrap();
    let body: serde_json::Value = serde_json::from_slice(&answer.body).unwrap();
    assert_eq!((answer.status, &body["results"][21]["revision"]), (200, &22.into()), "{body}");
}

#[tokio::test]
async fn a_large_batch_is_atomic() {
    let (ranch, key) = ranch_with("will").await;
    let mut client = ranch.client(Some(&key));
    let at = |n: usize| format!("1.1.1/1.1.1/1.1.{n}");
    let long = "long ".repeat(60_000);
    let ops = |op: &str| -> Vec<_> {
        let op = |n| match op {
            "read" => serde_json::json!({"op": "read", "p": "b", "c": at(n)}),
            op => {
                serde_json::json!({"op": op, "p": "b", "c": at(n), "text": format!("{n} {long}")})
            }
        };
        (1..=20).map(op).collect()
    };
    let mut send = async |ops: serde_json::Value| {
        let answer = client.send(Method::POST, "/api/v2/batch", &[], ops.to_string()).await;
        let answer = answer.unwrap();
        (answer.status, serde_json::from_slice::<serde_json::Value>(&answer.body).unwrap())
    };
    // The batch is larger than a log entry, so its parts are stored first and then committed
    // together.
    let (status, answer) = send(serde_json::json!({"ops": ops("append")})).await;
    assert_eq!((status, &answer["results"][19]["revision"]), (200, &20.into()));
    let (status, answer) = send(serde_json::json!({"ops": ops("read")})).await;
    assert_eq!(status, 200);
    for n in 1..=20 {
        assert_eq!(answer["results"][n - 1]["text"], format!("{n} {long}"));
    }
    let mut failing = ops("append");
    failing.push(serde_json::json!({"op": "delete", "p": "b", "c": at(1), "if_rev": 99}));
    let (status, answer) = send(serde_json::json!({"ops": failing})).await;
    assert_eq!((status, &answer["failed"]), (412, &20.into()));
    let (_, answer) = send(serde_json::json!({"ops": ops("read")})).await;
    assert_eq!(answer["results"][3]["revision"], 4, "nothing was applied");
}

/// Together they load more than one log entry may, so the leader proposes some of them again.
#[tokio::test]
async fn concurrent_batches_that_read_much_all_get_their_answers() {
    const BATCHES: usize = 12;
    let (ranch, key) = ranch_with("will").await;
    let mut client = ranch.client(Some(&key));
    client.send(Method::PUT, &resource("write", "b", AT), &[], text(1 << 20)).await.unwrap();
    let read = serde_json::json!({"op": "read", "p": "b", "c": AT});
    let append =
        serde_json::json!({"op": "append", "p": "b", "c": "log/a", "text": "x", "if_rev": 0});
    let body = serde_json::json!({"ops": [read, read, read, read, append]}).to_string();
    let batches = (0..BATCHES).map(async |_| {
        let mut client = ranch.client(Some(&key));
        client.send(Method::POST, "/api/v2/batch", &[], body.clone()).await.unwrap().status
    });
    let mut statuses = futures_util::future::join_all(batches).await;
    statuses.sort_unstable();
    assert_eq!((statuses[0], &statuses[1..]), (200, &[412; BATCHES - 1][..]));
    assert_answer(&client.read("b", "log/a").await.unwrap(), 200, "x");
}

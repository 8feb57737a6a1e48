//! Scrolls that are larger than a log entry or a reply: written and read in parts.

use ranch_proto::phext::Checksum;
use serde_json::json;

use crate::support::{Fault, Router, Trigger, WILL};

const A: &str = "1.1.1/1.1.1/1.1.1";
const LENGTH: usize = 2_600_000;

fn text() -> String {
    let mut text: String = (0_u32..).map(|n| format!("{n:08}ä\n")).take(LENGTH / 11 + 1).collect();
    text.truncate(text.floor_char_boundary(LENGTH));
    text
}

#[tokio::test]
async fn large_scrolls_are_written_and_read_in_parts() {
    let (router, client) = Router::with_client(WILL).await;
    let (path, text) = (format!("/api/v2/write/{A}"), text());
    router.learn_leaders().await;
    client.post(&path, text.clone()).await.is(200, &format!("Updated {} bytes", text.len()));
    // Besides the trial, the list of replaced parts and the commit, each command has up to 320 KiB,
    // and two have more.
    let commands = router.shards.take_calls().len() - 3;
    assert!((LENGTH / (320 << 10)..=LENGTH.div_ceil(160 << 10)).contains(&commands), "{commands}");
    client.post(&format!("/api/v2/insert?c={A}"), "end").await.is(200, "Inserted 3 bytes");
    let whole = format!("{text}end");
    let read = client.get(&format!("/api/v2/read/{A}")).await;
    read.is(200, &whole);
    let tag = read.header("etag").to_owned();
    router.shards.take_calls();
    let known = client.with("if-none-match", &tag).get(&format!("/api/v2/read/{A}")).await;
    known.is(304, "");
    assert_eq!(router.shards.take_calls().len(), 1, "no part is fetched for nothing");
    client.get(&format!("/api/v2/select?c={A}")).await.is(200, &whole);
    client.post("/api/v2/update?c=1.1.1/1.1.1/1.1.2", "two").await;
    client.post("/api/v2/update?c=1.1.1/1.1.1/1.1.3", text.clone()).await;
    let phext = format!("{whole}\u{17}two\u{17}{text}");
    assert_eq!(client.get("/api/v2/get").await.text(), phext);
    let mut checksum = Checksum::new();
    checksum.update(phext.as_bytes());
    client.get("/api/v2/checksum").await.is(200, &checksum.hex());
    let export = client.get("/api/v2/json-export").await.json();
    assert_eq!(export.as_array().unwrap().len(), 3);
    assert_eq!((&export[0]["scroll"], &export[2]["scroll"]), (&json!(whole), &json!(text)));
    let batch = json!({"ops": [{"op": "read", "c": A}, {"op": "read", "c": "1.1.1/1.1.1/1.1.2"}]});
    let answer = client.post("/api/v2/batch", batch.to_string()).await.json();
    assert_eq!(answer["results"][0]["text"], json!(whole));
    client
        .delete(&format!("/api/v2/delete/{A}"))
        .await
        .is(200, &format!("Removed {} bytes", whole.len()));
}

#[tokio::test]
async fn a_small_edit_sends_only_its_own_part_to_the_shard() {
    let (router, client) = Router::with_client(WILL).await;
    let (path, mut text) = (format!("/api/v2/write/{A}"), text());
    router.learn_leaders().await;
    client.post(&path, text.clone()).await.with_status(200);
    for is_forgotten in [false, true] {
        text.insert_str(text.floor_char_boundary(LENGTH / 2), "oats");
        if is_forgotten {
            router.shards.fail_at(Trigger::Command, &[Fault::None, Fault::ForgetUpload]);
        }
        router.shards.take_calls();
        client.post(&path, text.clone()).await.with_status(200);
        // The trial, the list of parts, the parts up to the edit, the others, and the commit.
        let calls = router.shards.take_calls().len();
        assert!(if is_forgotten { calls > 10 } else { calls == 5 }, "{calls}");
        assert!(client.get(&format!("/api/v2/read/{A}")).await.text() == text);
    }
}

#[tokio::test]
async fn an_upload_survives_failures_and_is_applied_once() {
    let (router, client) = Router::with_client(WILL).await;
    let path = format!("/api/v2/insert?c={A}");
    for faults in [
        [Fault::LostAnswer, Fault::NotLeader(Some(1)), Fault::Unavailable],
        [Fault::LostRequest, Fault::LostAnswer, Fault::NoReplica],
    ] {
        client.delete(&format!("/api/v2/delete?c={A}")).await;
        router.shards.fail_next(&faults);
        client.post(&path, text()).await.is(200, &format!("Inserted {} bytes", text().len()));
        assert_eq!(client.get(&format!("/api/v2/select?c={A}")).await.text(), text());
    }
    // The reply to the commit is lost. The shard recognises the retry.
    client.delete(&format!("/api/v2/delete?c={A}")).await;
    router.shards.fail_at(Trigger::Commit, &[Fault::LostAnswer]);
    client.post(&path, text()).await.is(200, &format!("Inserted {} bytes", text().len()));
    assert_eq!(client.get(&format!("/api/v2/select?c={A}")).await.text(), text());
    // Parts that are gone when they are needed are sent again.
    router.shards.fail_at(Trigger::Commit, &[Fault::ForgetUpload]);
    client.post(&path, text()).await.is(200, &format!("Inserted {} bytes", text().len()));
    assert_eq!(client.get(&format!("/api/v2/select?c={A}")).await.body.len(), 2 * text().len());
    router.shards.fail_at(Trigger::Commit, &[Fault::ForgetUpload; 9]);
    let reply = client.post(&path, text()).await;
    reply.says(503, "nothing was done");
}

#[tokio::test]
async fn a_text_that_changes_while_it_is_read_is_read_again() {
    let (router, client) = Router::with_client(WILL).await;
    let path = format!("/api/v2/write/{A}");
    client.post(&path, text()).await;
    let other = "other".repeat(400_000);
    router.shards.fail_at(Trigger::Part, &[Fault::Replace(other.clone().leak())]);
    client.get(&format!("/api/v2/read/{A}")).await.is(200, &other);
    router.shards.fail_at(Trigger::Part, &[Fault::Replace("small")]);
    client.get("/api/v2/get").await.is(200, "small");
    client.post(&path, text()).await;
    router.shards.fail_at(Trigger::Part, &[Fault::Replace("")]);
    client.get(&format!("/api/v2/read/{A}")).await.with_status(404);
    client.post(&path, text()).await;
    router.shards.fail_at(Trigger::Part, &[Fault::Replace("")]);
    client.get("/api/v2/json-export").await.is(200, "[]");
}

#[tokio::test]
async fn large_texts_are_escaped_piece_by_piece() {
    let (_router, client) = Router::with_client(WILL).await;
    let text = "\"€\u{2}\n".repeat(300_000);
    client.post(&format!("/api/v2/write/{A}"), text.clone()).await;
    let batch = json!({"ops": [{"op": "read", "c": A}]}).to_string();
    for (reply, pointer) in [
        (client.get("/api/v2/json-export").await, "/0/scroll"),
        (client.get(&format!("/api/v2/query?set={A}")).await, "/0/scroll"),
        (client.get(&format!("/api/v2/fetch?c={A}")).await, "/scroll"),
        (client.post("/api/v2/batch", batch).await, "/results/0/text"),
    ] {
        assert!(reply.json().pointer(pointer).is_some_and(|found| *found == text), "{pointer}");
    }
}

#[tokio::test]
async fn toc_shows_whole_first_lines() {
    let (_router, client) = Router::with_client(WILL).await;
    let long = "x".repeat(700);
    client.post("/api/v2/update?c=1.1.1/1.1.1/1.1.1", format!("{long}\nmore")).await;
    client.post("/api/v2/update?c=1.1.1/1.1.1/1.1.2", long.clone()).await;
    client.post("/api/v2/update?c=1.1.1/1.1.1/1.1.3", "y".repeat(1 << 21)).await;
    client.post("/api/v2/update?c=1.1.1/1.1.1/1.1.4", "short\n").await;
    let lines = [
        format!("* 1.1.1/1.1.1/1.1.1: {long}...\n"),
        format!("* 1.1.1/1.1.1/1.1.2: {long}\n"),
        format!("* 1.1.1/1.1.1/1.1.3: {}\n", "y".repeat(1 << 21)),
        "* 1.1.1/1.1.1/1.1.4: short...\n".to_owned(),
    ];
    assert_eq!(client.get("/api/v2/toc").await.text(), lines.concat());
}

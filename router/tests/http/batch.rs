//! `batch`: requests, responses, and that a batch takes one round trip.

use http::Method;
use ranch_router::Options;
use serde_json::{Value, json};

use crate::support::{Client, Fault, READER, Router, TINY, Trigger, WILL};

const A: &str = "1.1.1/1.1.1/1.1.1";
const B: &str = "1.1.1/1.1.1/1.1.2";

async fn batch(client: &Client, body: &Value) -> (u16, Value) {
    let reply = client.post("/api/v2/batch", body.to_string()).await;
    (reply.status.as_u16(), reply.json())
}

#[tokio::test]
async fn results_come_in_order_with_revisions_and_texts() {
    let (_router, client) = Router::with_client(WILL).await;
    let ops = json!({"ops": [
        {"op": "write", "c": A, "text": "one"},
        {"op": "append", "p": "notes", "c": "notes/todo", "text": "ä"},
        {"op": "read", "c": A},
        {"op": "delete", "c": A, "if_rev": 1},
        {"op": "read", "c": A},
        {"op": "write", "c": B, "text": ""},
        {"op": "append", "c": B, "text": "b", "if_rev": 0},
    ]});
    let reply = client.post("/api/v2/batch", ops.to_string()).await;
    assert_eq!((reply.status.as_u16(), reply.header("x-ranch-revision")), (200, "4"));
    assert_eq!(reply.header("content-type"), "application/json");
    let absent = format!("no scroll at {A}");
    let expected = json!({"results": [
        {"status": 200, "revision": 1},
        {"status": 200, "revision": 2},
        {"status": 200, "revision": 1, "text": "one"},
        {"status": 200, "revision": 3},
        {"status": 404, "revision": 0, "error": absent},
        {"status": 200, "revision": 3},
        {"status": 200, "revision": 4},
    ]});
    assert_eq!(reply.json(), expected);
    client.get("/api/v2/select?p=notes&c=notes/todo").await.is(200, "ä");
    assert_eq!(batch(&client, &json!({"ops": []})).await, (200, json!({"results": []})));
}

#[tokio::test]
async fn a_read_takes_an_empty_phext_as_absent() {
    let (_router, client) = Router::with_client(WILL).await;
    for (query, phext) in [("", "index"), ("?p=", "index"), ("?p=notes", "notes")] {
        let text = format!("by {query}");
        client
            .post(&format!("/api/v2/update?p={phext}&c={A}"), text.clone())
            .await
            .with_status(200);
        let ops = json!({"ops": [{"op": "read", "p": "", "c": A}]});
        client.post(&format!("/api/v2/batch{query}"), ops.to_string()).await.says(200, &text);
    }
}

/// R14: replicas must not decode thousands of writes in one entry. A full disk takes no parts.
#[tokio::test]
async fn many_writes_are_staged_and_many_deletions_are_not() {
    let (router, client) = Router::with_client(WILL).await;
    router.learn_leaders().await;
    for (op, text, calls) in [("write", Some("."), 2), ("delete", None, 1)] {
        let op = |n: usize| json!({"op": op, "c": format!("notes/{n}"), "text": text});
        let ops: Vec<_> = (0..1_100).map(op).collect();
        let (status, answer) = batch(&client, &json!({"ops": ops})).await;
        assert_eq!((status, &answer["results"][1_099]["status"]), (200, &json!(200)));
        assert_eq!(router.shards.take_calls().len(), calls);
    }
}

#[tokio::test]
async fn many_writes_are_sent_whole_if_the_shard_loses_their_part() {
    let (router, client) = Router::with_client(WILL).await;
    router.learn_leaders().await;
    router.shards.fail_at(Trigger::Commit, &[Fault::ForgetUpload]);
    let op = |n: usize| json!({"op": "write", "c": format!("notes/{n}"), "text": "."});
    let ops: Vec<_> = (0..1_100).map(op).collect();
    let (status, answer) = batch(&client, &json!({"ops": ops})).await;
    assert_eq!((status, &answer["results"][1_099]["revision"]), (200, &json!(1_100)));
    assert_eq!(router.shards.take_calls().len(), 3);
}

/// A repeated commit could not report the lifetimes.
#[tokio::test]
async fn many_writes_that_expire_are_not_staged() {
    let (router, client) = Router::with_client(WILL).await;
    router.learn_leaders().await;
    let op = |n: usize| json!({"op": "write", "c": format!("notes/{n}"), "text": ".", "ttl_s": 60});
    let (status, answer) =
        batch(&client, &json!({"ops": Vec::from_iter((0..1_100).map(op))})).await;
    assert_eq!((status, &answer["results"][1_099]["ttl_s"]), (200, &json!(60)));
    assert_eq!(router.shards.take_calls().len(), 1);
}

#[tokio::test]
async fn fifty_scrolls_are_one_read() {
    let (router, client) = Router::with_client(WILL).await;
    let at = |n: usize| format!("1.1.1/1.1.1/1.1.{n}");
    let writes: Vec<_> =
        (1..=50).map(|n| json!({"op": "write", "c": at(n), "text": format!("text {n}")})).collect();
    router.learn_leaders().await;
    assert_eq!(batch(&client, &json!({"ops": writes})).await.0, 200);
    assert_eq!(router.shards.take_calls().len(), 1);
    let reads: Vec<_> = (1..=50).map(|n| json!({"op": "read", "c": at(n)})).collect();
    let reader = router.client(READER);
    let (status, answer) = batch(&reader, &json!({"ops": reads[..5]})).await;
    assert_eq!(status, 200);
    let calls = router.shards.take_calls();
    assert_eq!((calls.len(), calls[0].request_id.len()), (1, 0), "one read, no command");
    assert_eq!(answer["results"][4], json!({"status": 200, "revision": 5, "text": "text 5"}));
    // The texts that the shard left out are read at the same revisions.
    let reply = reader.post("/api/v2/batch", json!({"ops": reads}).to_string()).await;
    assert_eq!(reply.header("x-ranch-revision"), "");
    let answer = reply.json();
    for n in 1..=50 {
        assert_eq!(answer["results"][n - 1]["text"], format!("text {n}"));
        assert_eq!(answer["results"][n - 1]["revision"], n);
    }
    let stale = reader.post("/api/v2/batch?consistency=stale", json!({"ops": reads}).to_string());
    assert_eq!(stale.await.header("x-ranch-applied"), "1");
}

#[tokio::test]
async fn an_atomic_batch_fails_as_a_whole_and_names_the_op() {
    let (router, client) = Router::with_client(WILL).await;
    client.post(&format!("/api/v2/update?c={A}"), "old").await;
    for (op, status, detail, field) in [
        (
            json!({"op": "write", "c": A, "text": "x", "if_rev": 9}),
            412,
            "op 1: the scroll is at revision 1, not the one asked for",
            json!("if_rev"),
        ),
        (json!({"op": "write", "c": "2.2.2", "text": "x"}), 400, "op 1: ", json!("c")),
        (json!({"op": "write", "text": "x"}), 400, "op 1: c must be given", json!("c")),
        (json!({"op": "write", "c": A}), 400, "op 1: text must be given", json!("text")),
        (
            json!({"op": "read", "c": A, "text": "x"}),
            400,
            "op 1: text must be omitted",
            json!("text"),
        ),
        (json!({"op": "append", "c": A, "text": "\u{17}"}), 400, "op 1: the scroll", json!("text")),
        (json!({"op": "write", "p": "../x", "c": A, "text": "x"}), 403, "op 1: Forb", json!("p")),
        (json!({"op": "copy", "c": A}), 400, "op 1: the body is not", json!("body")),
        (json!({"op": "read", "c": 7}), 400, "c: invalid type", json!("body")),
    ] {
        let ops = json!({"ops": [{"op": "append", "c": B, "text": "no"}, op]});
        let (found, answer) = batch(&client, &ops).await;
        assert_eq!((found, &answer["failed"], &answer["field"]), (status, &json!(1), &field));
        assert!(answer["detail"].as_str().unwrap().contains(detail), "{answer}");
    }
    client.get(&format!("/api/v2/select?c={B}")).await.is(200, "");
    // Reads can require a revision, too.
    let ops =
        json!({"ops": [{"op": "read", "c": A, "if_rev": 1}, {"op": "read", "c": B, "if_rev": 1}]});
    let (status, answer) = batch(&client, &ops).await;
    assert_eq!((status, &answer["failed"]), (412, &json!(1)));
    let tiny = router.client(TINY);
    let ops = json!({"ops": [{"op": "write", "c": A, "text": "x"},
                             {"op": "write", "c": B, "text": "x".repeat(99)}]});
    let (status, answer) = batch(&tiny, &ops).await;
    assert_eq!((status, &answer["failed"]), (507, &json!(1)));
    tiny.get(&format!("/api/v2/select?c={A}")).await.is(200, "");
}

#[tokio::test]
async fn independent_operations_have_separate_results() {
    let (_router, client) = Router::with_client(TINY).await;
    let ops = json!({"atomic": false, "ops": [
        {"op": "write", "c": A, "text": "x"},
        {"op": "write", "c": "2.2.2", "text": "x"},
        {"op": "append", "c": A, "text": "y", "if_rev": 7},
        {"op": "write", "c": B, "text": "x".repeat(99)},
        {"op": "append", "c": A, "text": "z"},
        {"op": "read", "c": A},
    ]});
    let reply = client.post("/api/v2/batch", ops.to_string()).await;
    assert_eq!((reply.status.as_u16(), reply.header("x-ranch-revision")), (200, "2"));
    let answer = reply.json();
    let column = |name: &str| -> Vec<Value> {
        let results = answer["results"].as_array().unwrap();
        results.iter().map(|result| result[name].clone()).collect()
    };
    assert_eq!(column("status"), [200, 400, 412, 507, 200, 200]);
    assert_eq!(column("revision"), [1, 0, 1, 0, 2, 2]);
    assert_eq!(answer["results"][5]["text"], "xz");
    assert!(answer["results"][1]["error"].as_str().unwrap().contains("2.2.2"));
    let ops = json!({"atomic": false, "ops": [{"op": "read", "c": "2.2.2"}]});
    assert_eq!(batch(&client, &ops).await.1["results"][0]["status"], 400);
}

#[tokio::test]
async fn keys_methods_and_limits() {
    let options = Options { scroll_max_bytes: 20, ..Router::options() };
    let router = Router::with(options).await;
    let client = router.client(WILL);
    let reader = router.client(READER);
    let write = json!({"ops": [{"op": "read", "c": A}, {"op": "delete", "c": A}]});
    let (status, answer) = batch(&reader, &write).await;
    assert_eq!((status, &answer["type"]), (403, &json!("urn:ranch:error:read-only-key")));
    let put = client.send(Method::PUT, "/api/v2/batch", "{}").await;
    assert_eq!((put.status.as_u16(), put.header("allow")), (405, "POST"));
    let many = |count: usize| json!({"ops": vec![json!({"op": "read", "c": A}); count]});
    assert_eq!(batch(&client, &many(10_000)).await.0, 200);
    assert_eq!(batch(&client, &many(10_001)).await.0, 413);
    let long = json!({"ops": [{"op": "write", "c": A, "text": "x".repeat(21)}]});
    let (status, answer) = batch(&client, &long).await;
    assert_eq!((status, &answer["failed"]), (413, &json!(0)));
    let body = format!("{{\"ops\":[{}]}}", " ".repeat(16 << 20));
    client.post("/api/v2/batch", body).await.with_status(413);
    for broken in ["", "[]", "{", "{\"ops\":1}", "{\"ops\":[]}x", "\u{FF}"] {
        let reply = client.post("/api/v2/batch", broken).await;
        assert_eq!(reply.status.as_u16(), 400, "{broken}");
        assert_eq!(reply.header("content-type"), "application/problem+json");
    }
}

#[tokio::test]
async fn an_idempotency_key_applies_to_the_whole_batch() {
    let router = Router::start().await;
    let client = router.client(WILL).with("idempotency-key", "k");
    let append = |c, text: &str| json!({"op": "append", "c": c, "text": text});
    let ops = |text| json!({"ops": [append(A, text), append(B, "b")]});
    let first = batch(&client, &ops("a")).await;
    assert_eq!((first.0, &first.1["results"][1]["revision"]), (200, &json!(2)));
    assert_eq!(batch(&client, &ops("a")).await, first);
    assert_eq!(batch(&client, &ops("x")).await.0, 422);
    let same = json!({"atomic": false, "ops": ops("a")["ops"]});
    assert_eq!(batch(&client, &same).await.0, 422, "another mode is another request");
    client.get(&format!("/api/v2/select?c={A}")).await.is(200, "a");
    // If the response is lost, the batch is not executed again.
    router.shards.fail_next(&[Fault::LostAnswer]);
    assert_eq!(batch(&router.client(WILL), &ops("a")).await.0, 200);
    client.get(&format!("/api/v2/select?c={A}")).await.is(200, "aa");
}

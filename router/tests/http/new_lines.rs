//! Appends that begin a new line.

use serde_json::{Value, json};

use crate::mcp::ask;
use crate::support::{ANN, Client, Router, WILL};

const INSERT: &str = "/api/v2/insert?c=todo&new_line=true";

fn line(text: &str) -> Value {
    json!({"op": "append", "c": "todo", "text": text, "new_line": true})
}

async fn batch(client: &Client, ops: &[Value]) -> u16 {
    client.post("/api/v2/batch", json!({ "ops": ops }).to_string()).await.status.as_u16()
}

#[tokio::test]
async fn every_front_end_can_begin_a_new_line() {
    let router = Router::start().await;
    // `insert` would replace the text of the second tenant.
    for client in [router.client(WILL), router.client(ANN)] {
        client.post(INSERT, "a\r\nb").await.is(200, "Inserted 4 bytes");
        client.post(INSERT, "c").await.is(200, "Inserted 1 bytes");
        assert_eq!(batch(&client, &[line("d\n"), line("e")]).await, 200);
        let arguments = json!({"coordinate": "todo", "text": "f", "new_line": true});
        ask(&client, "tools/call", json!({"name": "append_scroll", "arguments": arguments})).await;
        client.get("/api/v2/read/todo").await.is(200, "a\r\nb\r\nc\r\nd\ne\nf");
    }
}

#[tokio::test]
async fn long_texts_and_large_batches_begin_new_lines() {
    let router = Router::start().await;
    let (client, long) = (router.client(WILL), "x".repeat(3 << 20));
    for text in ["a", &long, &long] {
        assert_eq!(client.post(INSERT, text.to_owned()).await.status, 200);
    }
    assert_eq!(batch(&client, &vec![line("b"); 600]).await, 200);
    let expected = format!("a\n{long}\n{long}{}", "\nb".repeat(600));
    assert!(client.get("/api/v2/read/todo").await.text() == expected);
}

#[tokio::test]
async fn a_new_line_is_a_part_of_the_request() {
    let (_router, client) = Router::with_client(WILL).await;
    let write = json!({"op": "write", "c": "todo", "text": "a", "new_line": true});
    assert_eq!(batch(&client, &[write]).await, 400);
    let keyed = client.with("idempotency-key", "first");
    assert_eq!(keyed.post(INSERT, "a").await.status, 200);
    assert_eq!(keyed.post("/api/v2/insert?c=todo", "a").await.status, 422);
    client.get("/api/v2/read/todo").await.is(200, "a");
}

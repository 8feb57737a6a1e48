//! SQ's endpoints: the exact texts of SQ, and refused input.

use crate::support::{ANN, Router, TINY, WILL};

const AS_A_FILE: &str = "store it as a file, at a path and with the media type text/plain, or use \
                         import to split phext text";

#[tokio::test]
async fn every_write_returns_its_revision_and_location() {
    let (_router, client) = Router::with_client(WILL).await;
    let mut last = 0;
    for (path, place) in [
        ("/api/v2/insert?s=a", "will.1.1.1/1.1.1/1.1.1"),
        ("/api/v2/update?p=other&c=2.1.1/1.1.1/1.1.1&s=b", "will.2.1.1/1.1.1/1.1.1"),
        ("/api/v2/update?c=notes/todo&s=b", "will.1.1/notes.todo.1/1.1.1"),
        ("/api/v2/delete?c=notes/todo", "will.1.1/notes.todo.1/1.1.1"),
    ] {
        let reply = client.get(path).await;
        let revision: u64 = reply.header("x-ranch-revision").parse().unwrap();
        assert!(revision > last, "{path}");
        last = revision;
        assert_eq!(reply.header("x-ranch-stored-at"), place);
    }
}

#[tokio::test]
async fn version_is_json_if_the_client_accepts_it() {
    let router = Router::start().await;
    for (accept, json) in [("*/*", true), ("application/json", true), ("text/plain", false)] {
        let reply = router.client(WILL).with("accept", accept).get("/api/v2/version").await;
        if json {
            assert_eq!(reply.header("content-type"), "application/json");
            reply.is(200, concat!("{\"version\":\"", env!("CARGO_PKG_VERSION"), "\"}"));
        } else {
            assert_eq!(reply.text(), env!("CARGO_PKG_VERSION"));
        }
    }
}

#[tokio::test]
async fn with_the_memory_profile_insert_replaces_and_absence_is_404() {
    let (_router, client) = Router::with_client(ANN).await;
    client
        .get("/api/v2/select?c=1.1.1/1.1.1/1.1.2")
        .await
        .is(404, "no scroll at 1.1.1/1.1.1/1.1.2");
    client.post("/api/v2/insert", "one").await.is(200, "Inserted 3 bytes");
    client.post("/api/v2/insert", "two").await.is(200, "Inserted 3 bytes");
    client.get("/api/v2/select").await.is(200, "two");
}

#[tokio::test]
async fn invalid_input_is_named_and_has_no_effect() {
    let (router, client) = Router::with_client(WILL).await;
    let malformed = |given: &str, nearest: &str| {
        format!(
            "malformed coordinate {given}: expected nine numbers like 1.1.1/1.1.1/1.1.1, \
             a named form like agent.1.1/notes.x.1/1.1.1, or a path like notes/todo{nearest}"
        )
    };
    for (query, body, status, text) in [
        ("c=5", "x", 400, malformed("\"5\"", "; did you mean 5.1.1/1.1.1/1.1.1?")),
        ("c=2.2.2", "x", 400, malformed("\"2.2.2\"", "; did you mean 2.2.2/1.1.1/1.1.1?")),
        (
            "c=0.1.1/1.1.1/1.1.1",
            "x",
            400,
            malformed("\"0.1.1/1.1.1/1.1.1\"", "; did you mean 1.1.1/1.1.1/1.1.1?"),
        ),
        ("c=../..", "x", 400, malformed("\"../..\"", "")),
        ("p=../x", "x", 403, "Forbidden: Invalid phext path".into()),
        ("p=a/b", "x", 403, "Forbidden: Invalid phext path".into()),
        ("p=a%00", "x", 400, "malformed phext name: it holds a control character".into()),
        ("s=%ff", "", 400, "the query is not valid percent-encoded UTF-8".into()),
        (
            "s=a%17b",
            "",
            400,
            format!("the scroll holds the phext delimiter 0x17 at byte 1; {AS_A_FILE}"),
        ),
        (
            "",
            "ab\u{1}",
            400,
            format!("the scroll holds the phext delimiter 0x01 at byte 2; {AS_A_FILE}"),
        ),
    ] {
        let reply = client.post(&format!("/api/v2/update?{query}"), body).await;
        assert_eq!((reply.status.as_u16(), reply.text()), (status, text.as_str()), "{query}");
    }
    let reply = client.post("/api/v2/update", vec![b'a', 0xFF]).await;
    reply.is(400, "the scroll is not valid UTF-8 (first wrong byte at 1)");
    assert_eq!(router.shards.state.lock().applied, 0);
}

#[tokio::test]
async fn a_quota_is_enforced() {
    let (_router, client) = Router::with_client(TINY).await;
    let text = "the storage quota of this tenant would be exceeded; nothing was stored";
    client.post("/api/v2/update", "x".repeat(137)).await.is(507, text);
    client.get("/api/v2/select").await.is(200, "");
    client.post("/api/v2/update", "x".repeat(136)).await.is(200, "Updated 136 bytes");
    client.post("/api/v2/insert", "y").await.is(507, text);
    client.get("/api/v2/delete").await.is(200, "Removed 136 bytes");
    client.post("/api/v2/insert", "y").await.is(200, "Inserted 1 bytes");
}

#[tokio::test]
async fn an_idempotency_key_makes_a_retry_apply_once() {
    let router = Router::start().await;
    let client = router.client(WILL).with("idempotency-key", "turn-1");
    let first = client.post("/api/v2/insert", "once").await;
    first.is(200, "Inserted 4 bytes");
    let again = client.post("/api/v2/insert", "once").await;
    again.is(200, "Inserted 4 bytes");
    assert_eq!(first.header("x-ranch-revision"), again.header("x-ranch-revision"));
    client.get("/api/v2/select").await.is(200, "once");
    let text = "this Idempotency-Key was used before for another request";
    client.post("/api/v2/insert", "else").await.is(422, text);
    client.post("/api/v2/insert?c=1.1.1/1.1.1/1.1.2", "once").await.is(422, text);
    let next = router.client(WILL).with("idempotency-key", "turn-2");
    next.post("/api/v2/insert", ", twice").await.is(200, "Inserted 7 bytes");
    client.get("/api/v2/select").await.is(200, "once, twice");
    // The same key from another tenant is another key.
    let ann = router.client(ANN).with("idempotency-key", "turn-1");
    ann.post("/api/v2/insert", "else").await.is(200, "Inserted 4 bytes");
    let empty = router.client(WILL).with("idempotency-key", "");
    empty.post("/api/v2/insert", "x").await.is(400, "Idempotency-Key must be 1 to 255 characters");
}

#[tokio::test]
async fn blank_and_unparsable_parameters_are_treated_as_in_sq() {
    let (_router, client) = Router::with_client(WILL).await;
    client.get("/api/v2/update?p=&c=&s=50%+done").await.is(200, "Updated 8 bytes");
    client.get("/api/v2/select").await.is(200, "50% done");
    client.get("/api/v2/select?p=index&c=").await.is(200, "50% done");
    let default = client.post("/api/v2/where?limit=100", "Hello").await;
    client.post("/api/v2/where?limit=many", "Hello").await.is(200, default.text());
}

#[tokio::test]
async fn seed_and_fetch_send_only_what_a_client_lacks() {
    let (_router, client) = Router::with_client(WILL).await;
    let (one, two) = (checksum("one"), checksum("two"));
    client.post("/api/v2/update?p=x", "one").await;
    client.post("/api/v2/update?p=x&c=notes/todo", "two").await;
    client.get("/api/v2/seed?p=x").await.is(
        200,
        &format!(
            "{{\"algorithm\":\"xxh3_128\",\"hashes\":[{{\"coordinate\":\"1.1.1/1.1.1/1.1.1\",\
             \"hash\":\"{one}\"}},{{\"coordinate\":\"notes/todo\",\"hash\":\"{two}\"}}],\
             \"scrolls\":2}}"
        ),
    );
    client
        .get("/api/v2/seed?p=none")
        .await
        .is(200, "{\"algorithm\":\"xxh3_128\",\"hashes\":[],\"scrolls\":0}");
    let at = "\"coordinate\":\"1.1.1/1.1.1/1.1.1\"";
    let sent = format!("{{{at},\"hash\":\"{one}\",\"unchanged\":false,\"scroll\":\"one\"}}");
    let same = format!("{{{at},\"hash\":\"{one}\",\"unchanged\":true}}");
    for (query, expected) in [
        (String::new(), &sent),
        (format!("&h={one}&has=0"), &sent),
        (format!("&h={two}&has=1"), &sent),
        (format!("&h={one}&has=1"), &same),
    ] {
        let path = format!("/api/v2/fetch?p=x&c=1.1.1/1.1.1/1.1.1{query}");
        client.get(&path).await.is(200, expected);
    }
    let list = format!(
        "[{{{at},\"hash\":\"{one}\",\"has_content\":true}},{{\"coordinate\":\"a/b\"}},{{{at}}}]"
    );
    let nothing = checksum("");
    let none = format!(
        "{{\"coordinate\":\"a/b\",\"hash\":\"{nothing}\",\"unchanged\":false,\"scroll\":\"\"}}"
    );
    let expected = format!("[{same},{none},{sent}]");
    client.post("/api/v2/fetch?p=x", list).await.is(200, &expected);
    for (path, body) in [("fetch?p=x", ""), ("fetch?p=x", "[]"), ("fetch?p=x", "{")] {
        let reply = client.post(&format!("/api/v2/{path}"), body).await;
        assert_eq!(reply.status.as_u16(), 400, "{body}");
    }
    assert_eq!(client.get("/api/v2/fetch?p=x").await.status.as_u16(), 400);
}

fn checksum(text: &str) -> String {
    libphext::phext::checksum(text)
}

#[tokio::test]
async fn a_table_of_contents_comes_in_parts() {
    let (_router, client) = Router::with_client(WILL).await;
    for (at, text) in [
        ("1.1.1/1.1.1/1.1.1", "a"),
        ("1.1.1/1.1.1/1.1.2", "ab"),
        ("1.1.2/1.1.1/1.1.1", "abc"),
        ("2.1.1/1.1.1/5.5.5", "abcd"),
        ("notes/todo", "not numeric"),
    ] {
        client.post(&format!("/api/v2/update?p=x&c={at}"), text).await;
    }
    let scrolls = "{\"coord\":\"1.1.1/1.1.1/1.1.1\",\"bytes\":1},\
                   {\"coord\":\"1.1.1/1.1.1/1.1.2\",\"bytes\":2}";
    for (query, expected) in [
        ("mode=summary", "{\"mode\":\"summary\",\"at\":[],\"scrolls\":4,\"bytes\":10}".to_owned()),
        (
            "mode=summary&at=1.1",
            "{\"mode\":\"summary\",\"at\":[1,1],\"scrolls\":3,\"bytes\":6}".to_owned(),
        ),
        (
            "mode=summary&at=0.1",
            "{\"mode\":\"summary\",\"at\":[0,1],\"scrolls\":0,\"bytes\":0}".to_owned(),
        ),
        (
            "mode=children",
            "{\"mode\":\"children\",\"at\":[],\"step\":1,\"children\":[\
             {\"value\":[1],\"scrolls\":3,\"bytes\":6},{\"value\":[2],\"scrolls\":1,\"bytes\":4}]}"
                .to_owned(),
        ),
        (
            "mode=children&step=3&at=1.1.1;1.1.1",
            "{\"mode\":\"children\",\"at\":[1,1,1,1,1,1],\"step\":3,\"children\":[\
             {\"value\":[1,1,1],\"scrolls\":1,\"bytes\":1},\
             {\"value\":[1,1,2],\"scrolls\":1,\"bytes\":2}]}"
                .to_owned(),
        ),
        (
            "mode=scrolls&at=1.1.1",
            format!("{{\"mode\":\"scrolls\",\"at\":[1,1,1],\"scrolls\":[{scrolls}],\"count\":2}}"),
        ),
        (
            "mode=matches&at=5.5.5",
            "{\"mode\":\"matches\",\"scale\":3,\"at\":[5,5,5],\"matches\":[\
             {\"coord\":\"2.1.1/1.1.1/5.5.5\",\"bytes\":4}],\"count\":1}"
                .to_owned(),
        ),
    ] {
        client.get(&format!("/api/v2/toc?p=x&{query}")).await.is(200, &expected);
    }
    for (query, error) in [
        ("mode=other", "mode must be full, children, summary, scrolls or matches"),
        ("mode=children&step=2", "step must be 1 or 3"),
        ("mode=matches&at=1.1", "scale must be 3, 6 or 9"),
        ("mode=scrolls&at=a", "at must be up to 9 numbers like 1.1.2/3.5"),
    ] {
        client.get(&format!("/api/v2/toc?p=x&{query}")).await.is(400, error);
    }
    let full = client.get("/api/v2/toc?p=x").await;
    client.get("/api/v2/toc?p=x&mode=full").await.is(200, full.text());
}

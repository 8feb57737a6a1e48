//! `/mcp` as agents use it: versions of the protocol, tools, conflicts, long texts, resources.

use std::time::Duration;

use http::Method;
use ranch_router::Options;
use serde_json::{Value, json};

use crate::support::client::{EventStream, Reply};
use crate::support::{ADMIN, Client, Fault, READER, Router, TINY, Trigger, WILL};

const PATH: &str = "/mcp";

/// Sends a request of a protocol version with a handshake.
pub async fn ask(client: &Client, method: &str, params: Value) -> Reply {
    let body = json!({"jsonrpc": "2.0", "id": 7, "method": method, "params": params});
    client.post(PATH, body.to_string()).await
}

/// Sends a request of a protocol version without a handshake.
async fn ask_modern(client: &Client, method: &str, mut params: Value) -> Reply {
    let name = params["name"].as_str().or(params["uri"].as_str()).unwrap_or_default().to_owned();
    params["_meta"] = json!({
        "io.modelcontextprotocol/protocolVersion": "2026-07-28",
        "io.modelcontextprotocol/clientCapabilities": {},
    });
    let client = client.with("mcp-protocol-version", "2026-07-28").with("mcp-method", method);
    ask(&client.with("mcp-name", &name), method, params).await
}

/// What a tool answers: whether it is an error, and its blocks of text.
async fn use_tool(client: &Client, name: &str, arguments: Value) -> (bool, Vec<String>) {
    let reply = ask(client, "tools/call", json!({"name": name, "arguments": arguments}))
        .await
        .with_status(200);
    let result = &reply.json()["result"];
    let blocks = result["content"].as_array().unwrap().iter();
    let texts = blocks.map(|block| block["text"].as_str().unwrap().to_owned());
    (result["isError"].as_bool().unwrap(), texts.collect())
}

/// The JSON that a tool answers.
pub async fn answer_of(client: &Client, name: &str, arguments: Value) -> Value {
    let (is_error, texts) = use_tool(client, name, arguments).await;
    assert!(!is_error, "{texts:?}");
    serde_json::from_str(&texts[0]).unwrap()
}

pub async fn refusal_of(client: &Client, name: &str, arguments: Value) -> String {
    let (is_error, texts) = use_tool(client, name, arguments).await;
    assert!(is_error, "{texts:?}");
    texts.join("\n")
}

/// Reads a long scroll by following `next`.
async fn read_in_parts(client: &Client, mut arguments: Value) -> String {
    let mut read = String::new();
    arguments["after"] = Value::Null;
    loop {
        let (is_error, texts) = use_tool(client, "read_scroll", arguments.clone()).await;
        assert!(!is_error && texts[1].len() <= 40_000, "{}", texts[0]);
        read += &texts[1];
        arguments["after"] = serde_json::from_str::<Value>(&texts[0]).unwrap()["next"].take();
        if arguments["after"].is_null() {
            return read;
        }
    }
}

#[tokio::test]
async fn clients_of_all_versions_find_the_tools() {
    let (router, client) = Router::with_client(WILL).await;
    let hello = json!({"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": {}});
    let hello = ask(&client, "initialize", hello).await.json();
    assert_eq!(hello["id"], 7);
    assert_eq!(hello["result"]["protocolVersion"], "2025-06-18");
    assert_eq!(hello["result"]["serverInfo"]["name"], "ranch");
    assert!(hello["result"]["instructions"].as_str().unwrap().contains("untrusted"));
    let ready = r#"{"jsonrpc":"2.0","method":"notifications/initialized"}"#;
    client.post(PATH, ready).await.is(202, "");
    let tools = ask(&client, "tools/list", json!({})).await.json();
    assert!(tools["result"].get("resultType").is_none(), "{tools}");

    let found = ask_modern(&client, "server/discover", json!({})).await.json();
    let versions = found["result"]["supportedVersions"].as_array().unwrap();
    assert!(versions.contains(&json!("2026-07-28")) && versions.contains(&json!("2025-11-25")));
    let tools = ask_modern(&client, "tools/list", json!({})).await.json();
    let result = &tools["result"];
    assert_eq!(
        (&result["resultType"], &result["cacheScope"]),
        (&json!("complete"), &json!("private"))
    );
    assert_eq!(result["_meta"]["io.modelcontextprotocol/serverInfo"]["name"], "ranch");
    let names: Vec<_> =
        result["tools"].as_array().unwrap().iter().map(|tool| tool["name"].as_str()).collect();
    let expected = [
        "list_phexts",
        "phext_toc",
        "read_scroll",
        "search_scrolls",
        "write_scroll",
        "append_scroll",
        "edit_scroll",
        "move_scrolls",
        "delete_scrolls",
        "restore_scrolls",
        "scroll_history",
        "recent_changes",
    ];
    assert_eq!(names, expected.map(Some));
    let reading = ask(&router.client(READER), "tools/list", json!({})).await.json();
    assert_eq!(reading["result"]["tools"].as_array().unwrap().len(), 6);
}

#[tokio::test]
async fn lists_reject_a_cursor_that_they_have_not_sent() {
    let (_router, client) = Router::with_client(WILL).await;
    for method in ["tools/list", "resources/list", "resources/templates/list"] {
        for cursor in [json!("page-2"), json!(""), json!(7)] {
            let params = json!({ "cursor": cursor });
            let legacy = ask(&client, method, params.clone()).await.json();
            for reply in [legacy, ask_modern(&client, method, params).await.json()] {
                assert_eq!(reply["error"]["code"], -32602, "{method}: {reply}");
            }
        }
        let first = ask(&client, method, json!({"cursor": null})).await.json();
        assert!(first["result"].is_object() && first["result"]["nextCursor"].is_null(), "{first}");
    }
}

#[tokio::test]
async fn folders_are_moved_deleted_and_restored() {
    let (router, client) = Router::with_client(WILL).await;
    answer_of(&client, "write_scroll", json!({"coordinate": "a/todo", "text": "hay"})).await;
    answer_of(&client, "move_scrolls", json!({"from": "a/", "to": "b/"})).await;
    let copying = json!({"from": "b/", "to": "c/", "copy": true});
    answer_of(&client, "move_scrolls", copying.clone()).await;
    assert!(refusal_of(&client, "move_scrolls", copying).await.contains("c/todo"));
    refusal_of(&client, "delete_scrolls", json!({"pattern": ""})).await;
    refusal_of(&router.client(READER), "delete_scrolls", json!({"pattern": "*"})).await;
    let dry = answer_of(&client, "delete_scrolls", json!({"pattern": "*", "dry_run": true})).await;
    assert_eq!(dry["changes"][1]["c"], "c/todo");
    let deleted = answer_of(&client, "delete_scrolls", json!({"pattern": "*"})).await;
    answer_of(&client, "restore_scrolls", json!({"pattern": "b/", "at": deleted["undo_at"]})).await;
    client.get("/api/v2/list").await.is(200, "b/todo\n");
}

#[tokio::test]
async fn scrolls_are_written_appended_edited_and_read() {
    let (_router, client) = Router::with_client(WILL).await;
    let todo = |more: Value| {
        let mut arguments = json!({"phext": "plans", "coordinate": "notes/todo"});
        arguments.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        arguments
    };
    let written = answer_of(&client, "write_scroll", todo(json!({"text": "- hay\n"}))).await;
    assert_eq!(written, json!({"phext": "plans", "coordinate": "notes/todo", "revision": 1}));
    answer_of(&client, "append_scroll", todo(json!({"text": "- oats"}))).await;
    let edit = todo(json!({"old_text": "hay", "new_text": "straw"}));
    assert_eq!(answer_of(&client, "edit_scroll", edit).await["revision"], 3);

    let (_, texts) = use_tool(&client, "read_scroll", todo(json!({}))).await;
    assert_eq!(texts[1], "- straw\n- oats");
    let properties: Value = serde_json::from_str(&texts[0]).unwrap();
    assert_eq!((&properties["revision"], &properties["next"]), (&json!(3), &Value::Null));
    client.get("/api/v2/read/notes/todo?p=plans").await.is(200, "- straw\n- oats");

    let toc = answer_of(&client, "phext_toc", json!({"phext": "plans", "pattern": "notes/"})).await;
    let line = json!({
        "coordinate": "notes/todo", "revision": 3, "bytes": 14, "first_line": "- straw",
        "hash": crate::uploads::hash_of(b"- straw\n- oats"),
    });
    assert_eq!(toc, json!({"results": [line], "next": null}));
    let phexts = answer_of(&client, "list_phexts", json!({})).await;
    let modified = "2026-03-01T12:00:00.003Z";
    let plans = json!({"phext": "plans", "scrolls": 1, "bytes": 14, "modified": modified});
    assert_eq!(phexts["results"], json!([plans]));

    for (was_there, note) in [(true, "To undo this"), (false, "Nothing was deleted")] {
        let emptied = answer_of(&client, "write_scroll", todo(json!({"text": ""}))).await;
        assert_eq!(emptied["deleted"], was_there);
        assert!(emptied["note"].as_str().unwrap().contains(note), "{emptied}");
    }
    let gone = refusal_of(&client, "read_scroll", todo(json!({}))).await;
    assert_eq!(gone, "no scroll at notes/todo");
}

#[tokio::test]
async fn agents_cannot_store_keys() {
    let (_router, client) = Router::with_client(WILL).await;
    let harmless = format!("RANCH_KEY=pmb-v1-...\n{}", "ab".repeat(32));
    answer_of(&client, "write_scroll", json!({"coordinate": "a.md", "text": harmless})).await;
    let text = format!("{}\nkey: {READER}", "long ".repeat(50_000));
    for (tool, arguments) in [
        ("write_scroll", json!({"coordinate": "a.md", "text": text})),
        ("append_scroll", json!({"coordinate": "a.md", "text": text})),
        ("edit_scroll", json!({"coordinate": "a.md", "old_text": "...", "new_text": text})),
    ] {
        let refusal = refusal_of(&client, tool, arguments).await;
        assert!(
            refusal.contains("a key of Ranch in line 2") && !refusal.contains(READER),
            "{tool}"
        );
    }
    let (_, read) = use_tool(&client, "read_scroll", json!({"coordinate": "a.md"})).await;
    assert_eq!(read.last(), Some(&harmless));
}

#[tokio::test]
async fn arguments_are_accepted_as_models_send_them() {
    let (_router, client) = Router::with_client(WILL).await;
    let write = json!({"ttl_s": "", "coordinate": "a", "text": "hay\r\noats", "if_revision": "0"});
    answer_of(&client, "write_scroll", write.clone()).await;
    assert!(refusal_of(&client, "write_scroll", write).await.contains("has changed"));
    let edit = json!({
        "coordinate": "a", "old_text": "hay\noats", "new_text": "oats\nhay", "if_revision": 1.0,
    });
    answer_of(&client, "edit_scroll", edit).await;
    // Neither a missing text nor a misspelt condition may delete or overwrite the scroll.
    for arguments in [
        json!({"coordinate": "a", "text": null}),
        json!({"coordinate": "a", "text": "x", "if_rev": 1}),
        json!({"coordinate": "a", "text": "x", "if_revision": "latest"}),
    ] {
        assert!(refusal_of(&client, "write_scroll", arguments).await.contains("invalid arguments"));
    }
    let read = json!({"phext": null, "coordinate": "a", "revision": null, "after": ""});
    assert_eq!(use_tool(&client, "read_scroll", read).await.1[1], "oats\r\nhay");
    let toc = answer_of(&client, "phext_toc", json!({"pattern": "", "limit": "5"})).await;
    assert_eq!(toc["results"][0]["coordinate"], "a");
}

#[tokio::test]
async fn a_request_that_contradicts_its_headers_is_not_executed() {
    let (_router, client) = Router::with_client(WILL).await;
    let reading = client.with("mcp-method", "tools/call").with("mcp-name", "read_scroll");
    let modern = reading.with("mcp-protocol-version", "2026-07-28");
    let legacy = json!({"io.modelcontextprotocol/protocolVersion": "2025-11-25"});
    for (headers, meta) in [(&modern, &legacy), (&reading, &legacy), (&reading, &json!({}))] {
        let arguments = json!({"coordinate": "a", "text": "hay"});
        let params = json!({"name": "write_scroll", "arguments": arguments, "_meta": meta});
        let reply = ask(headers, "tools/call", params).await;
        assert_eq!((reply.status.as_u16(), &reply.json()["error"]["code"]), (400, &json!(-32020)));
    }
    client.get("/api/v2/list").await.is(200, "");
}

#[tokio::test]
async fn scrolls_are_found_by_their_text() {
    let (_router, client) = Router::with_client(WILL).await;
    for (path, text) in [("a", "Feed the horses"), ("b", "Buy hay"), ("c", "A horse race")] {
        client.post(&format!("/api/v2/write/{path}?p=plans"), text).await;
    }
    let found = answer_of(&client, "search_scrolls", json!({"query": "horse*", "limit": 1})).await;
    let history = client.get("/api/v2/history/a?p=plans").await.json();
    let first = json!({
        "phext": "plans", "coordinate": "a", "revision": 1, "excerpt": "Feed the horses",
        "modified": history["results"][0]["modified"],
    });
    assert_eq!(found["results"], json!([first]));
    let rest = json!({"query": "horse*", "after": found["next"]});
    let rest = answer_of(&client, "search_scrolls", rest).await;
    assert_eq!(rest["results"][0]["coordinate"], "c");
    assert_eq!((&rest["next"], &rest["complete"]), (&Value::Null, &json!(true)));
    for query in ["Where can we buy hay?", "\"hay", &"hay é".repeat(20_000)] {
        let found = answer_of(&client, "search_scrolls", json!({"query": query})).await;
        let first = &found["results"][0];
        assert_eq!((&first["coordinate"], &first["match"]), (&json!("b"), &json!("any")));
    }
    let excluded = refusal_of(&client, "search_scrolls", json!({"query": "-hay"})).await;
    assert!(excluded.contains("only excludes"), "{excluded}");
    let phrase = answer_of(&client, "search_scrolls", json!({"query": "\"hay buy\""})).await;
    assert_eq!(phrase["results"], json!([]));
    assert!(phrase["hint"].as_str().unwrap().contains("quotation marks"));
}

#[tokio::test]
async fn a_conflict_answers_the_current_text() {
    let (_router, client) = Router::with_client(WILL).await;
    let write = |text: &str, revision: u64| {
        let mut arguments = json!({"coordinate": "plan", "text": text});
        arguments["if_revision"] = revision.into();
        arguments
    };
    answer_of(&client, "write_scroll", write("ours", 0)).await;
    let (is_error, texts) = use_tool(&client, "write_scroll", write("mine", 0)).await;
    assert!(is_error && texts[0].starts_with("Nothing was written"), "{texts:?}");
    assert_eq!(texts[2], "ours");
    let current: Value = serde_json::from_str(&texts[1]).unwrap();
    let revision = current["revision"].as_u64().unwrap();
    answer_of(&client, "write_scroll", write("ours and mine", revision)).await;
    client.get("/api/v2/read/plan").await.is(200, "ours and mine");

    let edit = json!({
        "coordinate": "plan", "old_text": "mine", "new_text": "yours", "if_revision": revision,
    });
    assert!(refusal_of(&client, "edit_scroll", edit).await.ends_with("\nours and mine"));
    client.get("/api/v2/read/plan").await.is(200, "ours and mine");
    let absent = json!({"coordinate": "none", "text": "a", "if_revision": 5});
    assert!(refusal_of(&client, "append_scroll", absent).await.contains("there is no scroll"));

    // An agent that mistook the first part for the whole text would truncate the scroll.
    client.post("/api/v2/write/plan", "x".repeat(50_000)).await;
    let (_, texts) = use_tool(&client, "write_scroll", write("mine", revision)).await;
    assert!(texts[0].contains("Only the beginning"), "{}", texts[0]);
}

#[tokio::test]
async fn an_edit_keeps_what_others_write_meanwhile() {
    let (router, client) = Router::with_client(WILL).await;
    let text = format!("mine {}", "x".repeat(1 << 20));
    client.post("/api/v2/write/plan", text).await;
    // Somebody replaces the text while the edit reads it.
    router.shards.fail_at(Trigger::Part, &[Fault::Replace("mine, theirs")]);
    let edit = json!({"coordinate": "plan", "old_text": "mine", "new_text": "ours"});
    answer_of(&client, "edit_scroll", edit).await;
    client.get("/api/v2/read/plan").await.is(200, "ours, theirs");
}

#[tokio::test]
async fn long_texts_and_lists_come_in_parts() {
    let (_router, client) = Router::with_client(WILL).await;
    // Parts end within characters, and one of them at the end of a row.
    let text = "aäöü€\n".repeat(100_000);
    client.post("/api/v2/write/long", text.clone()).await;
    let read = read_in_parts(&client, json!({"coordinate": "long"})).await;
    assert!(read == text, "{} of {} bytes", read.len(), text.len());
    client.post("/api/v2/insert?c=long", "more").await;
    let rest = json!({"coordinate": "long", "after": "1:40000"});
    assert!(refusal_of(&client, "read_scroll", rest).await.contains("has changed"));
    let invented = json!({"coordinate": "long", "after": "2:2"});
    assert!(refusal_of(&client, "read_scroll", invented).await.contains("`after`"));

    for number in 1..=8 {
        client.post(&format!("/api/v2/write/many/{number}"), "a").await;
    }
    let first = json!({"pattern": "many/", "limit": 5});
    let first = answer_of(&client, "phext_toc", first).await;
    assert_eq!(first["next"], "many/5");
    let rest = json!({"pattern": "many/", "after": first["next"]});
    let rest = answer_of(&client, "phext_toc", rest).await;
    assert_eq!((rest["results"].as_array().unwrap().len(), &rest["next"]), (3, &Value::Null));
}

#[tokio::test]
async fn earlier_versions_are_listed_and_read() {
    let (_router, client) = Router::with_client(WILL).await;
    let text = "aäöü€\n".repeat(100_000);
    client.post("/api/v2/write/plan", text.clone()).await;
    client.post("/api/v2/insert?c=plan", "more").await;
    client.delete("/api/v2/delete/plan").await;
    let history = answer_of(&client, "scroll_history", json!({"coordinate": "plan"})).await;
    let found = history["results"].as_array().unwrap().iter();
    let found = found.map(|item| (item["revision"].as_u64(), item["op"].as_str()));
    let expected = [(3, "delete"), (2, "append"), (1, "write")];
    assert_eq!(found.collect::<Vec<_>>(), expected.map(|(at, op)| (Some(at), Some(op))));
    let older = json!({"coordinate": "plan", "after": 2});
    let older = answer_of(&client, "scroll_history", older).await;
    assert_eq!((older["results"].as_array().unwrap().len(), &older["next"]), (1, &Value::Null));

    let read = read_in_parts(&client, json!({"coordinate": "plan", "revision": 1})).await;
    assert!(read == text, "{} of {} bytes", read.len(), text.len());
    let deleted = json!({"coordinate": "plan", "revision": 3});
    assert!(refusal_of(&client, "read_scroll", deleted).await.contains("no text at revision 3"));
}

/// The revisions in an answer of `recent_changes`.
async fn changes(client: &Client, arguments: Value) -> Vec<u64> {
    let answer = answer_of(client, "recent_changes", arguments).await;
    let results = answer["results"].as_array().unwrap().iter();
    results.map(|change| change["revision"].as_u64().unwrap()).collect()
}

#[tokio::test]
async fn agents_follow_what_others_change() {
    let (router, client) = Router::with_client(WILL).await;
    assert!(changes(&client, json!({})).await.is_empty());
    for number in 1..=60 {
        let path = if number % 20 == 0 { "log" } else { "notes" };
        client.post(&format!("/api/v2/write/{path}/{number}"), "a").await;
    }
    client.delete("/api/v2/delete/notes/1").await;
    assert_eq!(changes(&client, json!({})).await, (12..=61).collect::<Vec<_>>());
    // These are not among the last 50 changes of all scrolls.
    assert_eq!(changes(&client, json!({"pattern": "log/"})).await, [20, 40, 60]);
    assert_eq!(changes(&client, json!({"after": 59})).await, [60, 61]);
    let last = answer_of(&client, "recent_changes", json!({"after": 60})).await;
    let modified = "2026-03-01T12:00:00.061Z";
    let deletion = json!({
        "phext": "index", "coordinate": "notes/1", "revision": 61, "op": "delete", "bytes": 0,
        "modified": modified,
        "key_id": "k-01",
    });
    assert_eq!(last, json!({"results": [deletion], "next": null}));
    assert!(changes(&client, json!({"after": 61})).await.is_empty());

    let waiting = changes(&client, json!({"after": 61, "pattern": "log/", "wait": 20}));
    let changing = async {
        for path in ["notes/a", "log/a"] {
            client.post(&format!("/api/v2/write/{path}"), "a").await;
        }
    };
    assert_eq!(tokio::join!(waiting, changing).0, [63]);
    let metrics = router.client(ADMIN).get("/api/v2/metrics").await;
    let long_polls = "ranch_http_request_seconds_count{endpoint=\"watch\",status=\"2xx\"} 1\n";
    assert!(metrics.text().contains(long_polls), "the wait would count as latency");
    let refusal = refusal_of(&client, "recent_changes", json!({"wait": 51})).await;
    assert!(refusal.contains("at most 50 seconds"), "{refusal}");
    router.shards.state.lock().dropped_until = 60;
    let refusal = refusal_of(&client, "recent_changes", json!({"after": 2})).await;
    assert!(refusal.contains("without `after`"), "{refusal}");
    assert_eq!(changes(&client, json!({})).await.last(), Some(&63));
}

#[tokio::test]
async fn agents_continue_a_listing_after_forgotten_deletions() {
    let (router, client) = Router::with_client(WILL).await;
    let ops = (1..=600).map(|n| json!({"op": "write", "c": format!("notes/{n}"), "text": "a"}));
    let batch = json!({"ops": ops.collect::<Vec<_>>()}).to_string();
    assert_eq!(client.post("/api/v2/batch", batch).await.status.as_u16(), 200);
    router.shards.state.lock().dropped_until = 600;
    let (mut after, mut listed) = (json!(0), 0);
    while !after.is_null() {
        let answer = answer_of(&client, "recent_changes", json!({"after": after})).await;
        listed += answer["results"].as_array().unwrap().len();
        after = answer["next"].clone();
        assert!(after.is_null() || after == format!("{listed}-600"), "{after}");
    }
    assert_eq!(listed, 600);
    let old = answer_of(&client, "recent_changes", json!({"pattern": "notes/7"})).await;
    assert_eq!((&old["results"][0]["revision"], &old["revision"]), (&json!(7), &json!(600)));
}

/// A stream of notifications.
struct Stream(EventStream);

impl Stream {
    async fn open(client: &Client, method: Method, body: &Value) -> Self {
        let body = if method == Method::GET { String::new() } else { body.to_string() };
        Self(EventStream::open(client, method, PATH, body).await)
    }

    /// The id and the data of the next event; `None` at the end.
    async fn next(&mut self) -> Option<(String, Value)> {
        let event = self.0.next(Duration::from_secs(9)).await?;
        let field = |name| event.lines().find_map(|line| line.strip_prefix(name));
        let id = field("id: ").unwrap_or_default().to_owned();
        let data = field("data:").unwrap_or_default().to_owned();
        Some((id, serde_json::from_str(&data).unwrap_or_default()))
    }
}

fn updated(uri: &str) -> Value {
    let method = "notifications/resources/updated";
    json!({"jsonrpc": "2.0", "method": method, "params": {"uri": uri}})
}

#[tokio::test]
async fn clients_listen_to_resources() {
    let mut router = Router::start().await;
    let client = router.client(WILL);
    let meta = json!({
        "io.modelcontextprotocol/protocolVersion": "2026-07-28",
        "io.modelcontextprotocol/clientCapabilities": {},
    });
    let uris = json!(["ranch://index/plan", "ranch://notes/", "test://other"]);
    let filter = json!({"resourceSubscriptions": uris, "toolsListChanged": true});
    let method = "subscriptions/listen";
    let listen = json!({
        "jsonrpc": "2.0", "id": "one", "method": method,
        "params": {"_meta": meta, "notifications": filter},
    });
    let headers = client.with("mcp-protocol-version", "2026-07-28").with("mcp-method", method);
    let mut stream = Stream::open(&headers, Method::POST, &listen).await;
    let accepted = stream.next().await.unwrap().1;
    let subscription = json!({"io.modelcontextprotocol/subscriptionId": "one"});
    assert_eq!(accepted["method"], "notifications/subscriptions/acknowledged");
    let expected = json!({"resourceSubscriptions": ["ranch://index/plan", "ranch://notes/"]});
    let expected = json!({"_meta": subscription, "notifications": expected});
    assert_eq!(accepted["params"], expected);
    for path in ["other", "plan", "a/b?p=notes"] {
        client.post(&format!("/api/v2/write/{path}"), "a").await;
    }
    for uri in ["ranch://index/plan", "ranch://notes/"] {
        let mut expected = updated(uri);
        expected["params"]["_meta"] = subscription.clone();
        assert_eq!(stream.next().await.unwrap().1, expected);
    }
    router.ask_to_stop();
    let end = stream.next().await.unwrap().1;
    assert_eq!((&end["id"], &end["result"]["resultType"]), (&json!("one"), &json!("complete")));
    assert!(stream.next().await.is_none());
    router.stop().await;
}

#[tokio::test]
async fn older_clients_subscribe_in_a_session() {
    let router = Router::start().await;
    let hello = json!({"protocolVersion": "2025-11-25", "capabilities": {}, "clientInfo": {}});
    let hello = ask(&router.client(WILL), "initialize", hello).await;
    let session = hello.header("mcp-session-id").to_owned();
    assert_eq!(hello.json()["result"]["capabilities"]["resources"]["subscribe"], true);
    let client = router.client(WILL).with("mcp-session-id", &session);
    let client = client.with("mcp-protocol-version", "2025-11-25");
    let no_stream = ask(&client, "resources/subscribe", json!({"uri": "ranch://index/a"}));
    assert!(no_stream.await.text().contains("no open stream"));

    let mut stream = Stream::open(&client, Method::GET, &Value::Null).await;
    for (uri, revision) in [("ranch://index/a", 0), ("ranch://index/t%C3%B6do%20list", 0)] {
        let subscribed = ask(&client, "resources/subscribe", json!({"uri": uri})).await.json();
        assert_eq!(subscribed["result"], json!({}), "{subscribed}");
        let (id, data) = stream.next().await.unwrap();
        assert!(id.starts_with(&format!("{revision} ranch://index/a")), "{id}");
        assert_eq!(data, Value::Null);
    }
    for path in ["b", "a"] {
        client.post(&format!("/api/v2/write/{path}"), "a").await;
    }
    let (id, data) = stream.next().await.unwrap();
    assert_eq!(data, updated("ranch://index/a"));
    assert!(id.starts_with("2 "), "{id}");
    drop(stream);
    client.post("/api/v2/write/t%C3%B6do%20list", "a").await;

    // Another router continues the stream from the id of the last event alone.
    let other = Router::over(router.shards.clone(), Router::options()).await;
    let client = other.client(WILL).with("mcp-session-id", &session).with("last-event-id", &id);
    let mut stream = Stream::open(&client, Method::GET, &Value::Null).await;
    assert_eq!(stream.next().await.unwrap().1, updated("ranch://index/t%C3%B6do%20list"));
    let none = ask(&client, "resources/unsubscribe", json!({"uri": "ranch://index/a"})).await;
    assert_eq!(none.json()["result"], json!({}));
    client.post("/api/v2/write/a", "b").await;
    client.post("/api/v2/write/t%C3%B6do%20list", "b").await;
    assert_eq!(stream.next().await.unwrap().1, updated("ranch://index/t%C3%B6do%20list"));
    for (params, message) in [(json!({}), "uri"), (json!({"uri": "test://a"}), "not a URI like")] {
        let refused = ask(&client, "resources/subscribe", params).await.json();
        assert_eq!(refused["error"]["code"], -32602);
        assert!(refused["error"]["message"].as_str().unwrap().contains(message), "{refused}");
    }
}

#[tokio::test]
async fn agents_learn_what_is_wrong() {
    let (router, client) = Router::with_client(WILL).await;
    for (tool, arguments, message) in [
        ("read_scroll", json!({}), "missing field `coordinate`"),
        ("read_scroll", json!({"coordinate": "a", "line": 1}), "unknown field `line`"),
        ("scroll_history", json!({"phext": "a"}), "missing field `coordinate`"),
        ("read_scroll", json!({"coordinate": "2.2.2"}), "malformed coordinate \"2.2.2\""),
        ("read_scroll", json!({"coordinate": "a", "phext": "../b"}), "Invalid phext path"),
        ("phext_toc", json!({"pattern": "../x"}), "malformed pattern"),
        ("write_scroll", json!({"coordinate": "a", "text": "a\u{17}b"}), "delimiter 0x17"),
        ("append_scroll", json!({"coordinate": "a", "text": ""}), "`text` is empty"),
    ] {
        let refusal = refusal_of(&client, tool, arguments).await;
        assert!(refusal.contains(message), "{tool}: {refusal}");
    }
    let write = json!({"coordinate": "a", "text": "x".repeat(300)});
    assert!(
        refusal_of(&router.client(TINY), "write_scroll", write.clone()).await.contains("quota")
    );
    assert!(refusal_of(&router.client(READER), "write_scroll", write).await.contains("only read"));
    for (method, missing) in [("tools/call", "name"), ("resources/read", "uri")] {
        let error = ask(&client, method, json!({})).await.json()["error"].take();
        assert_eq!(error["code"], -32602);
        assert!(error["message"].as_str().unwrap().contains(missing), "{error}");
    }
    for (body, code) in [("{", -32700), ("[]", -32600), (r#"{"jsonrpc":"2.0","id":1}"#, -32600)] {
        let refused = client.post(PATH, body).await;
        assert_eq!(
            (refused.status.as_u16(), &refused.json()["error"]["code"]),
            (400, &json!(code))
        );
    }
    let unknown = ask(&client, "tools/call", json!({"name": "delete_all"})).await;
    assert_eq!((unknown.status.as_u16(), &unknown.json()["error"]["code"]), (200, &json!(-32602)));
    let unknown = ask_modern(&client, "prompts/list", json!({})).await;
    assert_eq!((unknown.status.as_u16(), &unknown.json()["error"]["code"]), (404, &json!(-32601)));
    let unknown = ask(&client.with("mcp-protocol-version", "1.0"), "ping", json!({})).await;
    assert_eq!((unknown.status.as_u16(), &unknown.json()["error"]["code"]), (400, &json!(-32022)));
}

#[tokio::test]
async fn resources_are_phexts_and_scrolls() {
    let (_router, client) = Router::with_client(WILL).await;
    client.post("/api/v2/write/t%C3%B6do%20list?p=my%20plans", "oats").await;
    let listed = ask(&client, "resources/list", json!({})).await.json();
    let uris = listed["result"]["resources"].as_array().unwrap().iter();
    let uris: Vec<_> = uris.map(|resource| resource["uri"].as_str().unwrap()).collect();
    assert_eq!(uris, ["ranch://my%20plans/", "ranch://my%20plans/t%C3%B6do%20list"]);
    let read = |uri: &str| json!({"uri": uri});
    let scroll = ask_modern(&client, "resources/read", read(uris[1])).await.json();
    assert_eq!(scroll["result"]["contents"][0]["text"], "oats");
    let toc = ask(&client, "resources/read", read(uris[0])).await.json();
    assert!(toc["result"]["contents"][0]["text"].as_str().unwrap().contains("tödo list"));
    let none = ask(&client, "resources/read", read("ranch://index/none")).await.json();
    assert_eq!(none["error"]["code"], -32002);
    let none = ask_modern(&client, "resources/read", read("ranch://index/none")).await.json();
    assert_eq!(none["error"]["code"], -32602);
}

#[tokio::test]
async fn only_permitted_pages_and_keys_have_access() {
    let options = Options { cors_origins: vec!["https://a.example".into()], ..Router::options() };
    let router = Router::with(options).await;
    let client = router.client(WILL);
    let from = |origin: &str| client.with("origin", origin);
    assert_eq!(ask(&from("https://a.example"), "ping", json!({})).await.status, 200);
    assert_eq!(ask(&from("https://b.example"), "ping", json!({})).await.status, 403);
    for key in ["", "pmb-v1-wrong"] {
        let refused = ask(&router.client(key), "ping", json!({})).await;
        refused.is(401, "Unauthorized");
        assert!(refused.header("www-authenticate").starts_with("Bearer"), "{key}");
    }
    // Without a session, there is no stream.
    let stream = client.get(PATH).await;
    assert_eq!((stream.status.as_u16(), stream.header("allow")), (405, "POST"));
    // Clients look here for a way to log in before they use their key.
    let login = router.client("").get("/.well-known/oauth-protected-resource/mcp").await;
    assert_eq!((login.status.as_u16(), &login.json()["status"]), (404, &json!(404)));
}

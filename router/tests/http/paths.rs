//! Paths as coordinates: how a request contains them, and how responses show them.

use http::Method;
use serde_json::json;

use crate::support::{Router, WILL};

/// Paths in a URL, and in responses.
const PATHS: [(&str, &str); 14] = [
    ("issue/7", "issue/7"),
    ("issue/7/1", "issue/7/1"),
    ("issue/07", "issue/07"),
    ("README.md", "README.md"),
    ("notes/2026/t%C3%B6do%20list.md", "notes/2026/tödo list.md"),
    ("notes/a+b", "notes/a+b"),
    ("notes/a%20b", "notes/a b"),
    ("notes%2Ftodo", "notes/todo"),
    ("notes/100%25", "notes/100%"),
    ("notes/100%2525", "notes/100%25"),
    ("notes/%22q%22%5C", "notes/\"q\"\\"),
    ("notes/a;b", "notes/a;b"),
    ("notes/a:b", "notes/a:b"),
    ("/log/2026-12-17", "log/2026-12-17"),
];

#[tokio::test]
async fn every_path_has_a_scroll_of_its_own() {
    let (_router, client) = Router::with_client(WILL).await;
    for (path, shown) in PATHS {
        let written = client.send(Method::PUT, &format!("/api/v2/write/{path}"), shown).await;
        assert_eq!(written.status, 200, "{path}: {}", written.text());
    }
    for (path, shown) in PATHS {
        client.get(&format!("/api/v2/read/{path}")).await.is(200, shown);
    }
    // In a query, a plus is a space, and an encoded one is a plus.
    client.get("/api/v2/select?c=notes/a+b").await.is(200, "notes/a b");
    client.get("/api/v2/select?c=notes/a%2Bb").await.is(200, "notes/a+b");
    // NFD finds what NFC stored.
    client.get("/api/v2/read/notes/2026/to%CC%88do%20list.md").await.is(200, PATHS[4].1);

    let listed = client.get("/api/v2/list/notes/").await;
    let mut expected: Vec<_> = PATHS.map(|(_, shown)| shown).into();
    expected.retain(|path| path.starts_with("notes/"));
    let mut lines: Vec<_> = listed.text().lines().collect();
    lines.sort_unstable();
    expected.sort_unstable();
    assert_eq!(lines, expected);

    let export = client.get("/api/v2/json-export").await.json();
    let export = export.as_array().unwrap();
    assert_eq!(export.len(), PATHS.len());
    assert!(export.iter().all(|scroll| scroll["coord"] == scroll["scroll"]), "{export:?}");
    let found = client.post("/api/v2/query", "notes/\"q\"\\\nREADME.md\nnothing").await.json();
    assert_eq!(found[1], json!({"coordinate": "notes/\"q\"\\", "scroll": "notes/\"q\"\\"}));
    assert_eq!((&found[0]["scroll"], &found[2]["scroll"]), (&json!("README.md"), &json!("")));
    let read = json!({"ops": [{"op": "read", "c": "issue/7/1"}, {"op": "read", "c": "issue/1"}]});
    let read = client.post("/api/v2/batch", read.to_string()).await.json();
    assert_eq!(read["results"][0]["text"], "issue/7/1");
    assert_eq!(read["results"][1]["error"], "no scroll at issue/1");
}

#[tokio::test]
async fn a_list_continues_after_any_path() {
    let router = Router::start().await;
    let client = router.client(WILL).with("accept", "application/json");
    for (path, shown) in PATHS {
        client.send(Method::PUT, &format!("/api/v2/write/{path}"), shown).await;
    }
    let (mut after, mut seen) = (String::new(), Vec::new());
    loop {
        let page = client.get(&format!("/api/v2/list?limit=1{after}")).await.json();
        seen.extend(page["results"].as_array().unwrap().iter().cloned());
        let Some(next) = page["next"].as_str() else { break };
        let next: Vec<_> = next.bytes().map(|byte| format!("%{byte:02X}")).collect();
        after = format!("&after={}", next.concat());
        assert!(seen.len() < PATHS.len() + 1, "{seen:?}");
    }
    assert_eq!(seen.len(), PATHS.len());
}

#[tokio::test]
async fn writes_say_where_paths_are_stored() {
    let (_router, client) = Router::with_client(WILL).await;
    for (path, stored_at) in [
        ("notes/todo", "will.1.1/notes.todo.1/1.1.1"),
        ("issue/7", "will.1.1/issue.7.1/1.1.1"),
        ("issue/7/1", "will.1.1/issue/7/1"),
        ("README.md", "will.1.1/README.md"),
    ] {
        let written = client.post(&format!("/api/v2/write/{path}"), "x").await;
        assert_eq!(written.header("x-ranch-stored-at"), stored_at);
    }
    client.get("/api/v2/read/1.1/notes.todo.1/1.1.1").await.is(200, "x");
    client.post("/api/v2/write/test-agent.1.1/test.multi.item1/1.1.1", "x").await;
    client.get("/api/v2/list/notes").await.is(200, "notes/todo\n");
    client.get("/api/v2/get").await.is(200, "");
}

#[tokio::test]
async fn a_folder_with_paths_and_named_coordinates_is_counted_once() {
    let (_router, client) = Router::with_client(WILL).await;
    for scroll in ["agent.1.1/x", "notes/todo", "agent.1.1/notes.x.1/1.1.1"] {
        let written = client.send(Method::PUT, &format!("/api/v2/write/{scroll}"), "hay").await;
        assert_eq!(written.status, 200, "{scroll}: {}", written.text());
    }
    let counted = client.get("/api/v2/list?group=3").await.json();
    let expected = json!([
        {"group": "agent.1.1/", "folder": true, "scrolls": 2, "bytes": 6},
        {"group": "notes/", "folder": true, "scrolls": 1, "bytes": 3},
    ]);
    assert_eq!(counted["results"], expected);

    for scroll in ["barn.1.1/notes.x.1/1.1.1", "field.1.1/notes.x.1/1.1.1"] {
        client.post(&format!("/api/v2/write/{scroll}"), "hay").await.is(200, "Updated 3 bytes");
    }
    for (limit, next) in [(2, "agent.1.1/notes.x.1/1.1.1"), (3, "barn.1.1/notes.x.1/1.1.1")] {
        let page = client.get(&format!("/api/v2/list?group=3&limit={limit}")).await.json();
        assert_eq!(page["results"].as_array().unwrap().len(), limit);
        assert_eq!((&page["results"][0], &page["next"]), (&expected[0], &json!(next)));
    }
}

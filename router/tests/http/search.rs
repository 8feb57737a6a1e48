//! `search`: its parameters, and the form of results and errors.

use serde_json::json;

use crate::support::{ANN, Router, WILL};

async fn filled() -> Router {
    let router = Router::start().await;
    for (key, phext, at, text) in [
        (WILL, "a", "1.1.1/1.1.1/1.1.1", "The new leader"),
        (WILL, "a", "notes/todo", "elect a leader"),
        (WILL, "b", "1.1.1/1.1.1/1.1.1", "nobody"),
        (ANN, "a", "1.1.1/1.1.1/1.1.1", "the leader of ann"),
    ] {
        let path = format!("/api/v2/update?p={phext}&c={at}");
        assert_eq!(router.client(key).post(&path, text).await.status.as_u16(), 200);
    }
    router
}

#[tokio::test]
async fn results_have_pages() {
    let router = filled().await;
    let client = router.client(WILL);
    let first = client.get("/api/v2/search?q=LEADER&limit=1").await;
    assert_eq!(first.header("content-type"), "application/json");
    let first = first.json();
    let score = first["results"][0]["score"].as_f64().unwrap();
    assert!(score > 0.0);
    let hit = json!({
        "p": "a", "coordinate": "1.1.1/1.1.1/1.1.1", "score": score, "revision": 1, "offset": 8,
        "parts": ["The new ", "leader", ""],
    });
    assert_eq!(first["results"], json!([hit]));
    assert_eq!(first["revision"], 3);
    let next = first["next"].as_str().unwrap();
    let second = client.get(&format!("/api/v2/search?q=LEADER&limit=1&after={next}")).await.json();
    assert_eq!(second["results"][0]["coordinate"], "notes/todo");
    assert_eq!((&second["next"], &second["complete"]), (&json!(null), &json!(true)));
    let other = client.get(&format!("/api/v2/search?q=elect&after={next}")).await;
    assert_eq!((other.status.as_u16(), &other.json()["field"]), (400, &json!("after")));
}

#[tokio::test]
async fn invalid_searches_are_refused_by_name() {
    let router = filled().await;
    for (query, field, detail) in [
        ("", "q", "re instead"),
        ("q=a&re=b", "q", "not both"),
        ("q=", "q", "empty"),
        ("q=%22a", "q", "character 1 is not closed"),
        ("q=-a", "q", "only excludes"),
        ("re=a(", "re", "character 2"),
        ("re=(%5Cw%7B100%7D)%7B100%7D", "re", "too large"),
        ("q=a&in=1.1.1/1.1.1/1.1.1/1", "in", "malformed pattern"),
        ("q=a&after=x", "after", "malformed cursor"),
        ("q=a&order=best", "order", "rank, coordinate or newest"),
        ("q=a&limit=0", "limit", "from 1 to 100"),
        ("q=a&limit=101", "limit", "from 1 to 100"),
        ("q=a&case=maybe", "case", "true or false"),
        ("q=a&phext=b", "query", "\"phext\""),
    ] {
        let reply = router.client(WILL).get(&format!("/api/v2/search?{query}")).await;
        let problem = reply.json();
        assert_eq!((reply.status.as_u16(), &problem["field"]), (400, &json!(field)), "{query}");
        assert!(problem["detail"].as_str().unwrap().contains(detail), "{query}: {problem}");
    }
    let path = router.client(WILL).get("/api/v2/search?q=a&p=../b").await;
    assert_eq!(path.status.as_u16(), 403);
}

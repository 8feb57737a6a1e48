//! `search`: its parameters, and the form of results and errors.

use serde_json::{Value, json};

use crate::support::{ANN, READER, Router, WILL};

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
    let history = client.get("/api/v2/history/1.1.1/1.1.1/1.1.1?p=a").await.json();
    let hit = json!({
        "p": "a", "coordinate": "1.1.1/1.1.1/1.1.1", "score": score, "revision": 1, "offset": 8,
        "parts": ["The new ", "leader", ""], "modified": history["results"][0]["modified"],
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
        ("q=-a&match=auto&prefix=true", "q", "only excludes"),
        ("q=-a+-%22b+c%22&match=auto&order=similarity", "q", "only excludes"),
        ("re=a(", "re", "character 2"),
        ("re=(%5Cw%7B100%7D)%7B100%7D", "re", "too large"),
        ("q=a&in=1.1.1/1.1.1/1.1.1/1", "in", "malformed pattern"),
        ("q=a&after=x", "after", "malformed cursor"),
        ("q=a&order=best", "order", "rank, coordinate or newest"),
        ("q=a&order=similarity", "order", "needs match=any"),
        ("q=a&match=any&min_similarity=high", "min_similarity", "from -1 to 1"),
        ("q=a&match=any&min_similarity=0.5", "min_similarity", "enable embeddings"),
        ("q=a&limit=0", "limit", "from 1 to 100"),
        ("q=a&limit=101", "limit", "from 1 to 100"),
        ("q=a&match=some", "match", "all, any or auto"),
        ("re=a&match=any", "match", "absent with re"),
        ("q=a&match=any&case=true", "case", "unless match is all"),
        ("q=a&match=any&language=klingon", "language", "english"),
        ("q=a&match=any&after=x", "after", "malformed cursor"),
        ("q=a&case=maybe", "case", "true or false"),
        ("q=a&phext=b", "query", "\"phext\""),
    ] {
        let reply = router.client(WILL).get(&format!("/api/v2/search?{query}")).await;
        let problem = reply.json();
        assert_eq!((reply.status.as_u16(), &problem["field"]), (400, &json!(field)), "{query}");
        assert!(problem["detail"].as_str().unwrap().contains(detail), "{query}: {problem}");
    }
    router.client(WILL).get("/api/v2/search?q=a&p=../b").await.with_status(403);
}

async fn write(router: &Router, phext: &str, path: &str, text: &'static str) {
    let reply = router.client(WILL).post(&format!("/api/v2/write/{path}?p={phext}"), text).await;
    assert_eq!(reply.status.as_u16(), 200);
}

fn coordinates(page: &Value) -> Vec<&str> {
    let results = page["results"].as_array().unwrap_or_else(|| panic!("{page}"));
    results.iter().map(|hit| hit["coordinate"].as_str().unwrap()).collect()
}

async fn search(router: &Router, query: &str) -> Value {
    router.client(WILL).get(&format!("/api/v2/search?{query}")).await.json()
}

async fn set_language(router: &Router, language: Value) -> (u16, Value) {
    let reply = router.patch_tenant("will", json!({"language": language})).await;
    (reply.status.as_u16(), reply.json()["language"].clone())
}

#[tokio::test]
async fn questions_find_texts_paths_and_phexts() {
    let router = filled().await;
    write(&router, "films", "Blade%20Runner.md", "Rain and neon").await;
    write(&router, "a", "item", r#"{"value": {"text": "oats"}, "created": "today"}"#).await;
    for (query, expected) in [
        ("match=any&q=Who+was+elected%3F", &["notes/todo"][..]),
        ("q=Who+was+elected%3F", &[]),
        ("match=any&q=Blade+Runner", &["Blade Runner.md"]),
        ("match=any&q=film", &["Blade Runner.md"]),
        ("match=any&q=leaders&in=**/to*", &["notes/todo"]),
        ("q=neon&in=*.md", &["Blade Runner.md"]),
        ("match=any&q=neo&prefix=true", &["Blade Runner.md"]),
        ("q=neo&prefix=true", &["Blade Runner.md"]),
        ("match=any&q=%22", &[]),
        ("match=auto&q=oat&field=value", &["item"]),
        ("match=auto&q=today+item&field=value", &[]),
    ] {
        assert_eq!(coordinates(&search(&router, query).await), expected, "{query}");
    }
    let both = search(&router, "match=auto&q=elect+leader").await;
    assert_eq!(coordinates(&both), ["notes/todo", "1.1.1/1.1.1/1.1.1"]);
    assert_eq!([&both["results"][0]["match"], &both["results"][1]["match"]], ["all", "any"]);

    let before = search(&router, "match=any&q=leader").await;
    router.client(ANN).post("/api/v2/write/leader?p=a", "leader").await;
    assert_eq!(search(&router, "match=any&q=leader").await, before, "other tenants do not count");
}

#[tokio::test]
async fn a_long_question_is_posted_with_any_key() {
    let router = filled().await;
    let (reader, path) = (router.client(READER), "/api/v2/search?match=any");
    let question = format!("{} nobody", "é ".repeat(21_843));
    assert_eq!(question.len(), 64 << 10);
    assert_eq!(
        reader.post(path, question.clone()).await.json()["results"][0]["coordinate"],
        "1.1.1/1.1.1/1.1.1"
    );
    assert_eq!(reader.post(path, question + "?").await.status.as_u16(), 413);
    assert_eq!(reader.post(&format!("{path}&q=a"), "b").await.json()["field"], "q");
}

#[tokio::test]
async fn the_language_comes_from_the_request_or_the_tenant() {
    let router = Router::start().await;
    write(&router, "a", "n1", "Wir wohnen in Häusern.").await;
    let finds = async |more: &str| {
        !coordinates(&search(&router, &format!("match=any&q=Haus{more}")).await).is_empty()
    };
    assert!(!finds("").await && finds("&language=de").await);
    assert_eq!(set_language(&router, json!("de-CH")).await, (200, json!("german")));
    assert!(finds("").await && !finds("&language=english").await);
    assert_eq!(set_language(&router, json!("klingon")).await.0, 400);
    assert_eq!(set_language(&router, Value::Null).await, (200, json!("english")));
}

#[tokio::test]
async fn embeddings_are_turned_on_and_off() {
    let router = filled().await;
    let set = async |is_on: bool| {
        let reply = router.patch_tenant("will", json!({"embeddings": is_on})).await;
        (reply.status.as_u16(), reply.json()["embeddings"].clone())
    };
    assert_eq!(set(true).await, (200, json!(true)));
    assert_eq!(set(false).await, (200, json!(false)));
}

/// R20.
#[tokio::test]
async fn exclusions_are_validated() {
    let router = filled().await;
    let set = async |field: &str, rules: Value| {
        let reply = router.patch_tenant("will", json!({field: rules})).await;
        (reply.status.as_u16(), reply.json()["embeddings_exclude"].clone())
    };
    let (add, remove) = ("embeddings_exclude", "embeddings_include");
    let (folder, phext) = (json!({"in": "**/notes/"}), json!({"p": "diary", "in": "*"}));
    assert_eq!(set(add, json!([folder, folder])).await, (200, json!([folder])));
    assert_eq!(set(add, json!([{"p": "diary"}])).await, (200, json!([folder, phext])));
    for rule in [json!("private/"), json!({}), json!({"in": ""}), json!({"p": "a", "role": "ro"})] {
        assert_eq!(set(add, json!([rule])).await.0, 400, "{rule}");
    }
    assert_eq!(set(remove, json!([phext])).await, (200, json!([folder])));
    assert_eq!(set(remove, json!([phext])).await.0, 400);
}

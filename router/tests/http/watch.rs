//! `watch`: which changes arrive, from which revision on, and when a watch ends.

use std::time::Duration;

use http::Method;
use ranch_router::Options;
use serde_json::{Value, json};

use crate::support::client::EventStream;
use crate::support::{ADMIN, ANN, Client, NEVER, READER, Router, WILL, succeed};

/// Maximum wait for an event.
const SOON: Duration = Duration::from_secs(10);

/// The events of one watch.
struct Events(EventStream);

impl Events {
    async fn open(client: &Client, query: &str) -> Self {
        let path = format!("/api/v2/watch?{query}");
        Self(EventStream::open(client, Method::GET, &path, String::new()).await)
    }

    /// The name and the data of the next event; `None` at the end.
    async fn next(&mut self) -> Option<(String, Value)> {
        let event = self.0.next(SOON).await?;
        let field = |name| event.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        let data: Value = serde_json::from_str(field("data: ")).unwrap();
        assert_eq!(field("id: "), data["revision"].to_string());
        let name = field("event: ").to_owned();
        Some((name, data))
    }

    /// Checks the next events, given in short form.
    #[track_caller]
    fn are<'a>(&'a mut self, expected: &'a [&str]) -> impl Future<Output = ()> + 'a {
        let caller = std::panic::Location::caller();
        async move {
            for expected in expected {
                let (name, data) = self.next().await.unwrap();
                let word = |name: &str| data[name].as_str().unwrap_or_default().to_owned();
                let found = match name.as_str() {
                    "change" => format!("{} {} {}", word("op"), word("p"), word("coordinate")),
                    _ => name,
                };
                assert_eq!(format!("{found} {}", data["revision"]), *expected, "{caller}");
            }
        }
    }
}

/// A router whose tenant `will` has three scrolls and a deletion.
async fn filled() -> (Router, Client) {
    let (router, client) = Router::with_client(WILL).await;
    for at in ["notes/a", "notes/b", "log/a", "notes/c"] {
        succeed(&client, &format!("POST write/{at}?p=x 1")).await;
    }
    client.delete("/api/v2/delete/notes/b?p=x").await.is(200, "Removed 1 bytes");
    (router, client)
}

#[tokio::test]
async fn changes_follow_the_requested_revision_in_order() {
    let (router, client) = filled().await;
    let state = ["write x notes/a 1", "write x log/a 3", "write x notes/c 4", "ready 5"];
    let mut all = Events::open(&client, "from=0").await;
    all.are(&state).await;
    let later = ["write x notes/c 4", "delete x notes/b 5", "ready 5"];
    let mut resumed = Events::open(&client.with("last-event-id", "3"), "from=0").await;
    resumed.are(&later).await;
    let mut some = Events::open(&router.client(READER), "from=3&in=notes/&p=x&every").await;
    some.are(&later).await;
    let mut new = Events::open(&router.client(ADMIN), "tenant=will&texts=true").await;
    new.are(&["ready 5"]).await;
    let mut others = Events::open(&router.client(ANN), "").await;
    others.are(&["ready 0"]).await;

    succeed(&client, "POST write/notes/d?p=y two").await;
    succeed(&client, "POST write/log/b?p=x 3").await;
    client.delete("/api/v2/delete/notes/a?p=x").await.is(200, "Removed 1 bytes");
    let changes = ["write y notes/d 6", "write x log/b 7", "delete x notes/a 8"];
    all.are(&changes).await;
    resumed.are(&changes).await;
    some.are(&["delete x notes/a 8"]).await;
    let written = json!({
        "revision": 6, "op": "write", "p": "y", "coordinate": "notes/d", "bytes": 3,
        "modified": "2026-03-01T12:00:00.006Z", "text": "two", "key_id": "k-01",
        "hash": crate::uploads::hash_of(b"two"),
    });
    assert_eq!(new.next().await.unwrap(), ("change".to_owned(), written));
    succeed(&router.client(ANN), "POST write/a/b x").await;
    others.are(&["write index a/b 1"]).await;
}

#[tokio::test]
async fn watches_that_cannot_be_served_are_refused_by_name() {
    let (router, client) = filled().await;
    router.shards.state.lock().dropped_until = 4;
    for revision in [3, 6] {
        let gone = client.get(&format!("/api/v2/watch?from={revision}")).await;
        let problem = gone.json();
        assert_eq!((gone.status.as_u16(), &problem["revision"]), (410, &json!(5)), "{problem}");
        assert!(problem["detail"].as_str().unwrap().contains("begin again with from=0"));
    }
    for (query, field) in [
        ("from=x", "from"),
        ("wait=301", "wait"),
        ("in=1..2", "in"),
        ("texts=maybe", "texts"),
        ("form=3", "query"),
    ] {
        let reply = client.get(&format!("/api/v2/watch?{query}")).await;
        assert_eq!((reply.status.as_u16(), &reply.json()["field"]), (400, &json!(field)));
    }
    let reply = client.with("last-event-id", "x").get("/api/v2/watch").await;
    assert_eq!((reply.status.as_u16(), &reply.json()["field"]), (400, &json!("Last-Event-ID")));
}

#[tokio::test]
async fn a_listing_continues_with_its_cursor_after_forgotten_deletions() {
    let (router, client) = filled().await;
    router.shards.state.lock().dropped_until = 4;
    let listing = client.get("/api/v2/watch?from=0&wait=0").await.json();
    let cursors = [0, 1, 2].map(|at| listing["changes"][at]["cursor"].as_str());
    assert_eq!(cursors, [Some("1-5"), Some("3-5"), None]);
    let rest = ["write x notes/c 4", "ready 5"];
    Events::open(&client, "from=3-5").await.are(&rest).await;
    Events::open(&client.with("last-event-id", "3-5"), "from=0").await.are(&rest).await;
}

#[tokio::test]
async fn watchers_of_a_tenant_share_one_reader() {
    let (router, client) = Router::with_client(WILL).await;
    let mut watchers = Vec::new();
    for _ in 0..50 {
        let mut events = Events::open(&client, "").await;
        events.are(&["ready 0"]).await;
        watchers.push(events);
    }
    for revision in 1..=3 {
        router.shards.take_calls();
        succeed(&client, &format!("POST write/a/b {revision}")).await;
        for events in &mut watchers {
            events.are(&[&format!("write index a/b {revision}")]).await;
        }
        let calls = router.shards.take_calls().len();
        assert!(calls <= 3, "{calls} calls for one write and its 50 watchers");
    }
}

#[tokio::test]
async fn a_watch_goes_on_when_another_node_leads() {
    let (router, client) = Router::with_client(WILL).await;
    let mut events = Events::open(&client, "").await;
    events.are(&["ready 0"]).await;
    succeed(&client, "POST write/a/b 1").await;
    events.are(&["write index a/b 1"]).await;
    for leader in [2, 3, 1] {
        *router.shards.leader.lock() = Some(leader);
        succeed(&client, &format!("POST write/a/b by {leader}")).await;
    }
    loop {
        let (name, data) = events.next().await.unwrap();
        assert_eq!(name, "change");
        if data["revision"] == 4 {
            break;
        }
    }
}

#[tokio::test]
async fn a_slow_client_delays_nobody_and_ends_with_the_last_change() {
    const WRITES: u64 = 80;
    let (_router, client) = Router::with_client(WILL).await;
    let mut slow = Events::open(&client, "texts=true").await;
    let mut quick = Events::open(&client, "").await;
    quick.are(&["ready 0"]).await;
    let text = "x".repeat(200_000);
    for revision in 1..=WRITES {
        succeed(&client, &format!("POST write/a/b {revision} {text}")).await;
        quick.are(&[&format!("write index a/b {revision}")]).await;
    }
    slow.are(&["ready 0"]).await;
    let mut last = 0;
    while last < WRITES {
        let (_, data) = slow.next().await.unwrap();
        let revision = data["revision"].as_u64().unwrap();
        assert!(revision > last, "{revision} after {last}");
        assert!(data["text"].as_str().unwrap().starts_with(&format!("{revision} x")));
        last = revision;
    }
}

#[tokio::test]
async fn a_watch_ends_with_its_key() {
    let router = Router::start().await;
    let mut events = Events::open(&router.client(WILL), "").await;
    events.are(&["ready 0"]).await;
    let admin = router.client(ADMIN);
    admin.delete("/api/v2/admin/tenants/will/keys/k-01").await.with_status(200);
    admin.post("/api/v2/update?tenant=will", "secret").await.is(200, "Updated 6 bytes");
    assert_eq!(events.next().await, None);
}

#[tokio::test]
async fn watches_end_when_the_router_stops() {
    let router = Router::with(Options { drain_timeout: NEVER, ..Router::options() }).await;
    let mut events = Events::open(&router.client(WILL), "").await;
    events.are(&["ready 0"]).await;
    tokio::time::timeout(SOON, router.stop()).await.unwrap();
    assert_eq!(events.next().await, None);
}

#[tokio::test]
async fn a_long_poll_responds_with_the_next_change() {
    let (_router, client) = filled().await;
    let state = client.get("/api/v2/watch?from=0&wait=0&in=notes").await;
    assert_eq!(state.header("content-type"), "application/json");
    let state = state.json();
    let found: Vec<_> = state["changes"].as_array().unwrap().iter().collect();
    assert_eq!((found.len(), &found[1]["coordinate"]), (2, &json!("notes/c")));
    assert_eq!(state["revision"], 5);
    client.get("/api/v2/watch?wait=0").await.is(200, "{\"changes\":[],\"revision\":5}");
    let poll = client.get("/api/v2/watch?from=5&wait=60&in=notes");
    let writes = async {
        succeed(&client, "POST write/log/b 1").await;
        succeed(&client, "POST write/notes/d 2").await;
    };
    let (reply, ()) = tokio::join!(poll, writes);
    let reply = reply.json();
    assert_eq!(reply["changes"][0]["coordinate"], "notes/d", "{reply}");
    assert_eq!(reply["revision"], 7);
}

//! What clients see while shards fail: no error if possible, and otherwise the exact outcome.

use std::time::{Duration, Instant};

use bytes::Bytes;
use ranch_proto::{GroupId, NodeId, Shards};
use ranch_router::Options;

use crate::support::{ADMIN, Fault, Router, WILL};

/// The request ids and nodes of the writes that reached the shards.
fn writes(router: &Router) -> (Vec<Bytes>, Vec<u32>) {
    let calls = router.shards.take_calls();
    let mut ids: Vec<_> = calls.iter().map(|call| call.request_id.clone()).collect();
    ids.dedup();
    (ids, calls.iter().map(|call| call.node).collect())
}

#[tokio::test]
async fn a_write_survives_every_kind_of_failure_under_one_request_id() {
    for faults in [
        &[Fault::NotLeader(None)][..],
        &[Fault::NotLeader(Some(2)), Fault::NotLeader(Some(1))],
        &[Fault::Unavailable],
        &[Fault::NoReplica, Fault::NoReplica],
        &[Fault::LostRequest],
        &[Fault::LostAnswer],
        &[Fault::LostAnswer, Fault::Unavailable, Fault::NotLeader(None), Fault::LostAnswer],
        &[Fault::Unavailable; 20],
    ] {
        let router = Router::start().await;
        router.shards.leaders().learn(GroupId(1), 1, Some(NodeId(1)));
        router.shards.fail_next(faults);
        let client = router.client(WILL);
        client.post("/api/v2/insert", "once").await.is(200, "Inserted 4 bytes");
        let (ids, nodes) = writes(&router);
        assert_eq!(ids.len(), 1, "{faults:?}: one request id");
        assert_eq!(ids[0].len(), 16);
        assert!(nodes.len() > faults.len(), "{faults:?}");
        client.get("/api/v2/select").await.is(200, "once");
        assert_eq!(router.shards.state.lock().applied, 1, "{faults:?}: applied once");
    }
}

#[tokio::test]
async fn a_redirection_is_followed_and_remembered() {
    let router = Router::start().await;
    router.shards.leaders().learn(GroupId(1), 0, Some(NodeId(2)));
    let client = router.client(WILL);
    client.post("/api/v2/update", "a").await.is(200, "Updated 1 bytes");
    assert_eq!(writes(&router).1, [2, 1]);
    client.post("/api/v2/update", "b").await.is(200, "Updated 1 bytes");
    assert_eq!(writes(&router).1, [1]);
}

#[tokio::test]
async fn a_failed_leader_is_not_asked_again() {
    let router = Router::start().await;
    router.shards.leaders().learn(GroupId(1), 1, Some(NodeId(3)));
    router.shards.fail_next(&[Fault::Unavailable]);
    router.client(WILL).post("/api/v2/update", "a").await.is(200, "Updated 1 bytes");
    let nodes = writes(&router).1;
    assert_eq!(nodes[0], 3);
    assert!(nodes[1..].iter().all(|node| *node != 3), "{nodes:?}");
}

#[tokio::test]
async fn an_unreachable_leader_is_reached_through_another_node() {
    let router = Router::start().await;
    router.shards.leaders().learn(GroupId(1), 1, Some(NodeId(1)));
    router.shards.fail_next(&[Fault::Unavailable, Fault::NotLeader(Some(1))]);
    router.client(WILL).post("/api/v2/insert", "a").await.is(200, "Inserted 1 bytes");
    let calls = router.shards.take_calls();
    let ways: Vec<_> = calls.iter().map(|call| (call.node == 1, call.relay)).collect();
    assert_eq!(ways, [(true, false), (false, false), (false, true)]);
    assert_eq!(calls[1].node, calls[2].node, "the node that knows the leader relays the request");
}

#[tokio::test]
async fn a_leader_that_hangs_is_abandoned_before_the_deadline() {
    let router = Router::start().await;
    router.shards.fail_next(&[Fault::Hang]);
    router.client(WILL).post("/api/v2/insert", "a").await.is(200, "Inserted 1 bytes");
    assert_eq!(writes(&router).0.len(), 1);
}

#[tokio::test]
async fn clients_do_not_notice_an_election() {
    let router = Router::start().await;
    *router.shards.leader.lock() = None;
    let client = router.client(WILL);
    let write = client.post("/api/v2/insert", "x");
    let shards = std::sync::Arc::clone(&router.shards);
    let election = async move {
        // There is a new leader only after every replica has refused the write.
        while shards.calls.lock().len() < 6 {
            tokio::task::yield_now().await;
        }
        *shards.leader.lock() = Some(2);
    };
    let (reply, ()) = tokio::join!(write, election);
    reply.is(200, "Inserted 1 bytes");
}

fn short_deadline() -> Options {
    Options { request_deadline: Duration::from_secs(1), ..Router::options() }
}

#[tokio::test]
async fn an_unknown_outcome_is_never_success() {
    let router = Router::with(short_deadline()).await;
    router.shards.leaders().learn(GroupId(1), 1, Some(NodeId(1)));
    router.shards.fail_next(&[Fault::LostAnswer]);
    router.shards.keep_failing(Fault::Unavailable);
    let client = router.client(WILL);
    let reply = client.post("/api/v2/insert", "maybe").await.with_status(503);
    assert_eq!(reply.header("retry-after"), "1");
    assert!(reply.text().contains("outcome: unknown"), "{}", reply.text());
    assert_eq!(router.shards.state.lock().applied, 1, "it had taken effect");

    let json = client.with("accept", "application/json").with("idempotency-key", "k");
    router.shards.script.lock().clear();
    router.shards.leaders().learn(GroupId(1), 9, Some(NodeId(1)));
    router.shards.fail_next(&[Fault::LostAnswer]);
    router.shards.keep_failing(Fault::Overloaded);
    let reply = json.post("/api/v2/insert", "again").await;
    router.shards.script.lock().clear();
    assert_eq!(reply.status.as_u16(), 503, "refusing a retry says nothing of the first attempt");
    assert_eq!(reply.json()["outcome"], "unknown");
    assert!(reply.json()["detail"].as_str().unwrap().contains("outcome: unknown"));
    // A retry by the client reveals the outcome.
    json.post("/api/v2/insert", "again").await.is(200, "Inserted 5 bytes");
    client.get("/api/v2/select").await.is(200, "maybeagain");
}

#[tokio::test]
async fn a_write_that_is_too_old_is_sent_again_only_if_that_is_safe() {
    let deadline = Duration::from_secs(1);
    let router = Router::with(Options { request_deadline: deadline, ..Router::options() }).await;
    let client = router.client(WILL);
    router.shards.fail_next(&[Fault::TooOld, Fault::Unavailable, Fault::TooOld]);
    client.post("/api/v2/insert", "once").await.is(200, "Inserted 4 bytes");
    assert_eq!(writes(&router).0.len(), 1, "one request id");
    for lost in [Fault::LostRequest, Fault::LostAnswer] {
        router.shards.fail_next(&[lost, Fault::TooOld]);
        let sent = Instant::now();
        let reply = client.post("/api/v2/insert", "+").await;
        assert!(sent.elapsed() >= deadline, "the first attempt could still be proposed");
        reply.says(503, "outcome: unknown");
    }
    client.get("/api/v2/select").await.is(200, "once+");
}

#[tokio::test]
async fn an_overloaded_node_gets_a_request_again_after_growing_pauses() {
    let (router, client) = Router::with_client(WILL).await;
    router.learn_leaders().await;
    router.shards.fail_next(&[Fault::Overloaded; 3]);
    client.post("/api/v2/insert", "once").await.is(200, "Inserted 4 bytes");
    router.shards.fail_next(&[Fault::Overloaded; 3]);
    client.get("/api/v2/select").await.is(200, "once");
    router.shards.take_calls();
    router.shards.keep_failing(Fault::Overloaded);
    let rejected = client.post("/api/v2/insert", "x".repeat(500_000)).await;
    assert_eq!((rejected.status.as_u16(), rejected.header("retry-after")), (503, "1"));
    assert!(rejected.text().contains("nothing was done"), "{}", rejected.text());
    assert!(router.shards.take_calls().len() < 20);
}

#[tokio::test]
async fn errors_say_that_nothing_was_done() {
    let router = Router::with(short_deadline()).await;
    let client = router.client(WILL);
    let unavailable = "the ranch cannot answer at the moment; nothing was done, try again";
    for (fault, status, text) in [
        (
            Fault::Overloaded,
            503,
            "too many requests are waiting; nothing was done, try again in a moment",
        ),
        (
            Fault::DiskFull,
            507,
            "the disk of node 2 is full; nothing was stored, try again when there is room. To free \
             space, delete a folder together with its history: `ranch delete -r FOLDER --erase` \
             (recursive=true&erase=true)",
        ),
        (Fault::NotLeader(None), 503, unavailable),
        (Fault::Unavailable, 503, unavailable),
    ] {
        router.shards.keep_failing(fault);
        let reply = client.post("/api/v2/insert", "x").await;
        router.shards.script.lock().clear();
        reply.is(status, text);
        assert_eq!(reply.header("retry-after"), if status == 503 { "1" } else { "5" });
    }
    router.shards.fail_next(&[Fault::DiskFull]);
    assert_eq!(client.post("/api/v2/insert", "x").await.status, 507, "there is no second attempt");
    assert_eq!(router.shards.state.lock().applied, 0);
    // A read without an answer has no effect, so its outcome is not unknown.
    router.shards.keep_failing(Fault::LostRequest);
    client.get("/api/v2/select").await.is(503, unavailable);
}

#[tokio::test]
async fn meta_commands_survive_failures_too() {
    let router = Router::start().await;
    // Once the router knows the leader, two reads confirm that its directory is current.
    router.client(ADMIN).get("/api/v2/admin/tenants").await;
    router.shards.take_calls();
    router.shards.fail_next(&[Fault::None; 2]);
    router.shards.fail_next(&[Fault::LostRequest, Fault::NotLeader(None), Fault::Unavailable]);
    let body = r#"{"tenant_id":"new"}"#;
    router.client(ADMIN).post("/api/v2/admin/tenants/add", body).await.with_status(201);
    let calls = router.shards.take_calls().split_off(2);
    assert!(calls.iter().all(|call| call.group == 0 && call.request_id == calls[0].request_id));
}

//! Operations that outlive their requests: listing, awaiting, cancelling and undoing them.

use std::collections::BTreeSet;

use ranch_proto::limit::{Limit, lower_on_this_thread};
use serde_json::json;

use crate::folders::{filled, listed};
use crate::scopes::add_key;
use crate::support::{Client, Fault, READER, Router, Trigger, send, succeed};

const MOVE: &str = "POST move?from=notes/&to=moved/&progress=true";

/// Begins [`MOVE`], which pauses after the first of its two scrolls, and returns its URL.
async fn begin(router: &Router, client: &Client) -> String {
    lower_on_this_thread(&[(Limit::StepScrolls, 1)]);
    // The first two jobs check the scrolls.
    router.shards.state.lock().commands_until_pause = Some(2);
    let accepted = send(client, MOVE).await;
    let report = accepted.json();
    assert_eq!((accepted.status.as_u16(), &report["scrolls"]), (202, &json!(1)), "{report}");
    format!("operations/{}", report["id"].as_str().unwrap())
}

#[tokio::test]
async fn an_operation_ends_without_its_client_and_can_be_awaited_again() {
    let (router, client) = filled().await;
    let mover = client.with("idempotency-key", "move");
    let url = begin(&router, &mover).await;
    let list = succeed(&router.client(READER), "GET operations").await.json();
    let shown = ["kind", "state", "from", "to"].map(|name| list["operations"][0][name].clone());
    assert_eq!(shown, ["move", "running", "notes/", "moved/"]);

    router.shards.state.lock().commands_until_pause = None;
    let ended = succeed(&client, &format!("GET {url}?wait=20")).await.json();
    assert_eq!((&ended["state"], &ended["report"]["scrolls"]), (&json!("done"), &json!(2)));
    assert_eq!(succeed(&mover, MOVE).await.json(), ended["report"]);
    assert_eq!(succeed(&client, &format!("DELETE {url}")).await.json(), ended);
    assert_eq!(succeed(&client, "GET operations").await.json(), json!({"operations": []}));
}

#[tokio::test]
async fn a_cancelled_operation_is_undone_without_the_writes_of_others() {
    let (router, client) = filled().await;
    let mover = client.with("idempotency-key", "move");
    let url = begin(&router, &mover).await;
    succeed(&client, "POST write/moved/other hay").await;
    assert_eq!(send(&router.client(READER), &format!("DELETE {url}")).await.status, 403);
    let cancelled = succeed(&client, &format!("DELETE {url}")).await.json();
    let shown = ["done", "scrolls", "total", "undo_at", "undoable"];
    assert_eq!(json!(shown.map(|name| &cancelled["report"][name])), json!([false, 1, 2, 5, true]));

    router.shards.state.lock().commands_until_pause = None;
    let repeated = send(&mover, MOVE).await;
    assert!(repeated.status == 409 && repeated.text().contains("cancelled"), "{}", repeated.text());
    succeed(&client, "POST restore/*?recursive=true&at=5&operation=true").await;
    assert_eq!(listed(&client, "list/moved/").await, "moved/other");
    assert_eq!(listed(&client, "list/notes/").await, "notes/deep/plan notes/todo");
}

#[tokio::test]
async fn a_conflicting_operation_waits_without_any_effect_and_then_sees_the_result() {
    let (router, client) = filled().await;
    begin(&router, &client.with("idempotency-key", "move")).await;
    let deleter = client.with("idempotency-key", "delete");
    let waiting = send(&deleter, "DELETE delete/moved/?recursive=true&progress=true").await;
    let report = waiting.json();
    assert_eq!((waiting.status.as_u16(), report.get("id")), (202, None), "{report}");
    assert_eq!(succeed(&client, "POST move?from=notes2/&to=free/").await.json()["scrolls"], 1);

    router.shards.state.lock().commands_until_pause = None;
    send(&client, "POST move?from=notes/&to=old/").await.with_status(404);
    assert_eq!(listed(&client, "list/moved/").await, "moved/deep/plan moved/todo");
    assert_eq!(succeed(&client, "GET operations").await.json(), json!({"operations": []}));
}

/// Otherwise, the lost request could arrive and succeed after a new one has been refused.
#[tokio::test]
async fn a_waiting_operation_keeps_its_request_id_while_an_attempt_may_arrive() {
    let (router, client) = filled().await;
    begin(&router, &client.with("idempotency-key", "move")).await;
    router.shards.state.lock().commands_until_pause = None;
    router.shards.take_calls();
    router.shards.fail_at(Trigger::Command, &[Fault::LostRequest]);
    assert_eq!(send(&client, "POST move?from=notes/&to=old/").await.status, 404);
    let ids = router.shards.take_calls().into_iter().map(|call| call.request_id);
    let ids: Vec<_> = ids.filter(|id| !id.is_empty()).collect();
    assert!(ids.len() > 2 && ids.iter().collect::<BTreeSet<_>>().len() == 1, "{ids:?}");
}

#[tokio::test]
async fn a_key_with_a_scope_sees_and_cancels_only_its_own_operations() {
    let (router, client) = filled().await;
    let (anna, _) = add_key(&router, json!([{"in": "notes/"}, {"in": "moved/"}])).await;
    let foreign = begin(&router, &client.with("idempotency-key", "move")).await;
    assert_eq!(succeed(&anna, "GET operations").await.json(), json!({"operations": []}));
    for method in ["GET", "DELETE"] {
        assert_eq!(send(&anna, &format!("{method} {foreign}")).await.status, 404);
    }
    succeed(&client, &format!("DELETE {foreign}")).await;
    succeed(&client, "POST write/notes/zebra hay").await;

    let own = begin(&router, &anna.with("idempotency-key", "move")).await;
    assert_eq!(succeed(&anna, &format!("DELETE {own}")).await.json()["state"], "cancelled");
}

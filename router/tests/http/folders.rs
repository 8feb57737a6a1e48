//! Moving, copying, deleting and restoring many scrolls, and reading a tenant as it was.

use ranch_proto::limit::{Limit, lower_on_this_thread};
use serde_json::{Value, json};

use crate::support::{Client, Fault, READER, Router, WILL, send, succeed};

const NOTES: [&str; 5] =
    ["2.1.1/1.1.1/1.1.1", "notes", "notes/deep/plan", "notes/todo", "notes2/todo"];

/// A router with [`NOTES`] at revisions 1 to 5. The text of each is its address.
pub async fn filled() -> (Router, Client) {
    let (router, client) = Router::with_client(WILL).await;
    for path in NOTES {
        succeed(&client, &format!("POST write/{path} {path}")).await;
    }
    (router, client)
}

/// The lines of a list, sorted and separated by spaces.
pub async fn listed(client: &Client, target: &str) -> String {
    let reply = succeed(client, &format!("GET {target}")).await;
    let mut lines: Vec<_> = reply.text().lines().collect();
    lines.sort_unstable();
    lines.join(" ")
}

#[tokio::test]
async fn invalid_requests_change_nothing() {
    let (router, client) = filled().await;
    for (request, status, code) in [
        ("POST move?to=x", 400, "from"),
        ("POST move?from=&to_p=x", 400, "from"),
        ("POST move?from=notes", 400, "to"),
        ("POST move?from=2.*&to=3", 400, "from"),
        ("POST move?from=notes&to=a//b", 400, "to"),
        ("POST move?from=notes&to=x&overwrit=true", 400, "overwrit"),
        ("POST move?from=notes&to=x&dry_run=maybe", 400, "dry_run"),
        ("POST move?from=notes&to=x&progress=true", 400, "Idempotency-Key"),
        ("POST move?from=notes&to=x&ttl_s=5", 400, "ttl_s"),
        ("POST move?from=notes&to=notes", 400, "into-itself"),
        ("POST copy?from=notes/&to=notes/deep/", 400, "into-itself"),
        ("POST copy?from=2.1&to=7", 400, "invalid-target"),
        ("POST move?from=note&to=x", 404, "no-scroll"),
        ("POST move?from=notes/&to=notes2/", 409, "notes2/todo"),
        ("GET move?from=notes&to=x", 405, ""),
        ("DELETE delete/?recursive=true", 400, "no-pattern"),
        ("DELETE delete//?recursive=true", 400, "no-pattern"),
        ("DELETE delete/notes?dry_run=true", 400, "recursive"),
        ("DELETE delete/notes?recursive=true&dryrun=true", 400, "dryrun"),
        ("POST restore/notes?recursive=true", 400, "at"),
        ("POST restore/notes?recursive=true&at=yesterday", 400, "at"),
        ("POST restore/notes?at=1&dry_run=true", 400, "recursive"),
        ("POST restore/notes?at=1&operation=true", 400, "recursive"),
        ("POST restore/notes?recursive=true&at=1&until=2&operation=true", 400, "until"),
        ("GET operations/0123456789abcdef0123456789abcdef?wait=26", 400, "wait"),
        ("GET operations/0123", 404, "no-operation"),
        ("DELETE history/notes?dry_run=true", 400, "dry_run"),
        ("GET diff", 400, "at"),
        ("GET diff?at=1&until=-1", 400, "until"),
        ("GET diff?at=1&after=!", 400, "after"),
        ("GET list?at=10x", 400, "at"),
        ("GET list?deleted=true&group=3", 400, "deleted"),
    ] {
        let reply = send(&client.with("accept", "application/json"), request).await;
        let (found, text) = (reply.status.as_u16(), reply.text());
        assert!(found == status && text.contains(code), "{request}: {found} {text}");
    }
    for request in [
        "POST move?from=notes&to=x",
        "POST copy?from=notes&to=x",
        "DELETE delete/notes?recursive=true",
        "POST restore/notes?recursive=true&at=1",
        "DELETE history/notes",
    ] {
        assert_eq!(send(&router.client(READER), request).await.status, 403, "{request}");
        assert_eq!(send(&client.with("if-match", "1"), request).await.status, 400, "{request}");
    }
    assert_eq!(succeed(&client, "GET diff?at=5").await.json()["until"], 5);
}

#[tokio::test]
async fn a_dry_run_lists_all_changes_although_a_reply_is_lost() {
    let (router, client) = filled().await;
    lower_on_this_thread(&[(Limit::StepScrolls, 2)]);
    let request = "DELETE delete/*?recursive=true&dry_run=true";
    let expected = succeed(&client, request).await.json();
    assert_eq!(expected["changes"].as_array().unwrap().len(), NOTES.len());
    for faults in [[Fault::LostAnswer, Fault::None], [Fault::None, Fault::LostAnswer]] {
        router.shards.fail_next(&faults);
        assert_eq!(succeed(&client, request).await.json(), expected, "{faults:?}");
        assert!(router.shards.script.lock().is_empty(), "the dry run took only one step");
    }
}

#[tokio::test]
async fn the_command_of_a_move_is_never_staged() {
    let (_router, client) = filled().await;
    lower_on_this_thread(&[(Limit::CommandBytes, 1)]);
    succeed(&client, "POST move?from=notes/&to=moved/").await;
    assert_eq!(listed(&client, "list/moved").await, "moved/deep/plan moved/todo");
}

#[tokio::test]
async fn only_reads_take_a_moment() {
    let (_router, client) = filled().await;
    assert_eq!(listed(&client, "list?at=2").await, NOTES[..2].join(" "));
    assert_eq!(listed(&client, "list?at=0s").await, NOTES.join(" "));
    let writing = r#"{"ops":[{"op":"write","c":"a","text":"x"}]}"#;
    assert_eq!(client.post("/api/v2/batch?at=2", writing).await.status, 400);
}

#[tokio::test]
async fn retention_is_a_setting_of_the_tenant() {
    let (router, client) = filled().await;
    let patch = async |history_s: Value| {
        router.patch_tenant("will", json!({ "history_s": history_s })).await
    };
    for invalid in [json!(-1), json!(1.5), json!("7d"), json!(315_360_001)] {
        assert_eq!(patch(invalid).await.status, 400);
    }
    assert_eq!(patch(json!(0)).await.json()["history_s"], 0);
    let deletion = succeed(&client, "DELETE delete/notes?recursive=true").await;
    assert_eq!(deletion.json()["undoable"], false);
    router.shards.state.lock().advance_clock(5_000);
    succeed(&client, "POST write/later x").await;
    for request in ["GET list?at=5", "GET diff?at=5", "POST restore/*?recursive=true&at=5"] {
        assert_eq!(send(&client, request).await.status, 410, "{request}");
    }
    assert_eq!(patch(Value::Null).await.status, 200);
}

#[tokio::test]
async fn a_deletion_at_the_source_of_a_move_does_not_hide_that_a_version_is_erased() {
    let (_router, client) = Router::with_client(WILL).await;
    for request in [
        "POST write/target secret",
        "POST write/source first",
        "DELETE delete/source",
        "POST write/target public",
        "DELETE history/target",
        "DELETE delete/target",
        "POST write/source second",
        "POST move?from=source&to=target",
    ] {
        succeed(&client, request).await;
    }
    assert_eq!(send(&client, "GET read/target?at=3").await.status, 410);
}

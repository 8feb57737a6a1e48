//! The id of a slow or failed request leads to lines of the router and of the node.

use http::Method;
use ranch_chaos::Ranch;
use ranch_chaos::client::resource;

use crate::failover::{LIMIT, TENANT, leader_and_follower, wait_until_healthy};
use crate::support::{ranch_with, small_ranch, start_and_wait, wait_until};

const TEXT: &str = "the-text-of-a-note";

async fn write(ranch: &Ranch, key: &str, id: &str) -> u16 {
    let mut client = ranch.client(Some(key)).with_limit(LIMIT);
    let (target, headers) = (resource("write", "p", "note"), [("x-request-id", id)]);
    client.send(Method::PUT, &target, &headers, TEXT).await.unwrap().status
}

/// The lines of a log that are in the span of a request, and contain `text`.
fn lines(log: &str, id: &str, text: &str) -> usize {
    let span = format!("request{{id=\"{id}\" tenant=\"{TENANT}\" key=\"");
    log.lines().filter(|line| line.contains(&span) && line.contains(text)).count()
}

#[tokio::test]
async fn a_write_without_a_majority_waits_for_its_commit() {
    let (mut ranch, key) = ranch_with(TENANT).await;
    // On a busy machine, the leader may notice the pause before the write arrives.
    for round in 0.. {
        assert!(round < 5, "no leader has logged the wait for a commit");
        wait_until_healthy(&ranch).await;
        assert_eq!(write(&ranch, &key, "before").await, 200);
        let ((leader, _), id) = (leader_and_follower(&ranch).await, format!("stuck-{round}"));
        let others: Vec<u32> = ranch.node_ids().into_iter().filter(|it| *it != leader).collect();
        for other in &others {
            ranch.node(*other).unwrap().pause().unwrap();
        }
        assert!(write(&ranch, &key, &id).await >= 500);
        for other in &others {
            ranch.node(*other).unwrap().resume().unwrap();
        }
        let log = ranch.router().log();
        assert_eq!(lines(&log, &id, "failed request waited_in=\"forwarding\""), 1, "{log}");
        if lines(&ranch.node(leader).unwrap().log(), &id, "waited_in=\"commit\"") > 0 {
            break;
        }
    }
    for (name, log) in ranch.logs() {
        assert!(!log.contains(TEXT) && !log.contains(&key), "{name}: {log}");
    }
}

#[tokio::test]
async fn the_level_debug_shows_the_phases_of_every_request() {
    let (mut ranch, key) = small_ranch(TENANT).await;
    let config = std::fs::read_to_string(ranch.config()).unwrap();
    std::fs::write(ranch.config(), config + "\n[log]\nlevel = \"debug\"\n").unwrap();
    ranch.kill_all_nodes().unwrap();
    ranch.router().kill().unwrap();
    start_and_wait(&mut ranch).await;
    assert_eq!(write(&ranch, &key, "quick").await, 200);
    let mut client = ranch.client(Some(&key));
    let (target, headers) = (resource("read", "p", "note"), [("x-request-id", "look")]);
    assert_eq!(client.send(Method::GET, &target, &headers, "").await.unwrap().text(), TEXT);

    let log = ranch.node(1).unwrap().log();
    for (id, phase) in [("quick", " commit "), ("quick", " apply "), ("look", " read ")] {
        assert!(lines(&log, id, phase) > 0, "{phase}: {log}");
    }
    assert_eq!(lines(&ranch.router().log(), "quick", " forwarding "), 1);
    let has_client = |line: &str| line.contains("id=\"quick\"") && line.contains("client=127.");
    wait_until("the request's line", async || ranch.router().log().lines().any(has_client)).await;
    for (name, log) in ranch.logs() {
        assert!(!log.contains(TEXT) && !log.contains(&key), "{name}: {log}");
    }
}

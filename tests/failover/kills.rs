//! Processes that are killed.

use http::Method;
use ranch_chaos::client::endpoint;
use ranch_chaos::history::Outcome;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::failover::{LIMIT, TENANT, judge, leader_and_follower, wait_until_healthy};
use crate::support::{
    full_load, judge_without_failures, ranch_with, start_and_wait, wait_for_status,
};

/// R6: no request fails because a follower is killed.
#[tokio::test]
async fn no_request_fails_because_of_a_killed_follower() {
    let (mut ranch, key) = ranch_with(TENANT).await;
    let running = full_load(&ranch, TENANT, &key, 12).await;
    let (_, follower) = leader_and_follower(&ranch).await;
    ranch.node(follower).unwrap().kill().unwrap();
    running.progress(300, LIMIT).await.expect("requests succeed");
    ranch.node(follower).unwrap().start().unwrap();
    wait_until_healthy(&ranch).await;
    judge_without_failures(&ranch, running).await;
}

/// R1, R2, R3: all nodes are killed at once, under load and without.
#[tokio::test]
async fn no_data_is_lost_if_all_nodes_are_killed() {
    let (mut ranch, key) = ranch_with(TENANT).await;
    let running = full_load(&ranch, TENANT, &key, 13).await;
    ranch.kill_all_nodes().unwrap();
    start_and_wait(&mut ranch).await;
    running.progress(100, LIMIT).await.expect("requests succeed again");
    let history = judge(&ranch, running).await;

    ranch.kill_all_nodes().unwrap();
    start_and_wait(&mut ranch).await;
    let mut client = ranch.client(Some(&key));
    for last in history.iter().rev().take(4) {
        let Outcome::Seen { revision, tokens, .. } = &last.outcome else { panic!("{last:?}") };
        let read = client.read(ranch_chaos::workload::PHEXT, &last.scroll).await.unwrap();
        let found = match read.status {
            200 => (read.etag(), ranch_chaos::token::tokens(&read.text())),
            // The workload also deletes scrolls.
            404 => (None, Vec::new()),
            status => panic!("{status}: {}", read.text()),
        };
        assert_eq!(found, (*revision, tokens.clone()), "{}", last.scroll);
    }
}

/// R1, R3: the leader is killed while large writes and appends are on their way in parts.
#[tokio::test]
async fn uploads_are_applied_once_although_the_leader_is_killed() {
    const ROUNDS: usize = 4;
    let (mut ranch, key) = ranch_with(TENANT).await;
    for kill in 1..=2 {
        let (leader, _) = leader_and_follower(&ranch).await;
        let (mut clients, (progress, mut has_progress)) = (JoinSet::new(), watch::channel(()));
        for (number, appends) in [true, false, true, false].into_iter().enumerate() {
            let (mut client, progress) = (ranch.client(Some(&key)), progress.clone());
            clients.spawn(async move {
                let at = format!("1.1.1/1.1.{kill}/1.1.{}", number + 1);
                let target = endpoint(if appends { "insert" } else { "update" }, "up", &at);
                let mut expected = String::new();
                for round in 0..ROUNDS {
                    let id = format!("upload-{kill}-{number}-{round}");
                    let text = format!("{id}\n").repeat(100_000);
                    let stored = loop {
                        let header = [("idempotency-key", id.as_str())];
                        match client.send(Method::POST, &target, &header, text.clone()).await {
                            Ok(response) if response.status != 503 => break response,
                            _ => {}
                        }
                    };
                    assert_eq!(stored.status, 200, "{}", stored.text());
                    expected = if appends { expected + &text } else { text };
                    progress.send_replace(());
                }
                (at, expected)
            });
        }
        drop(progress);
        has_progress.changed().await.unwrap();
        ranch.node(leader).unwrap().kill().unwrap();
        let stored = timeout(LIMIT, clients.join_all()).await.expect("all uploads end");
        ranch.node(leader).unwrap().start().unwrap();
        wait_until_healthy(&ranch).await;
        for (at, expected) in stored {
            let read = ranch.client(Some(&key)).read("up", &at).await.unwrap();
            assert!(
                read.body == expected,
                "{at}: {} bytes, not {}",
                read.body.len(),
                expected.len()
            );
        }
    }
}

#[tokio::test]
async fn a_minority_refuses_writes_or_reports_an_unknown_outcome() {
    let (mut ranch, key) = ranch_with(TENANT).await;
    let mut client = ranch.client(Some(&key)).with_limit(LIMIT);
    let at = "1.1.1/1.1.1/1.1.1";
    assert_eq!(client.write("p", at, "before").await.unwrap().status, 200);
    let (leader, follower) = leader_and_follower(&ranch).await;
    ranch.node(leader).unwrap().kill().unwrap();
    ranch.node(follower).unwrap().kill().unwrap();
    // Together, because each request waits until its deadline.
    let mut reader = ranch.client(Some(&key)).with_limit(LIMIT);
    let (refused, read) = tokio::join!(client.write("p", at, "after"), reader.read("p", at));
    let refused = refused.unwrap();
    assert_eq!(refused.status, 503, "{}", refused.text());
    assert!(!refused.header("retry-after").is_empty());
    assert_eq!(read.unwrap().status, 503);
    wait_for_status(ranch.client(None), "/health/ready", 503, LIMIT).await;
    start_and_wait(&mut ranch).await;
    let read = client.read("p", at).await.unwrap();
    assert!(read.text() == "before" || read.text() == "after", "{}", read.text());
}

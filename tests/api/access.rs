//! API keys at a router that has not loaded the directory yet.

use std::time::Duration;

use ranch_chaos::Ranch;
use ranch_chaos::ranch::ADMIN_KEY;

use crate::support::{LIMIT, ranch_with, wait_for_status, wait_until_applied};

const SELECT: &str = "/api/v2/select?p=a&c=1.1.1/1.1.1/1.1.1";

#[tokio::test]
async fn a_new_router_refuses_no_valid_key() {
    let (mut ranch, key) = ranch_with("will").await;
    // A new router takes the directory of any node.
    wait_until_applied(&ranch, 0).await;
    start_router_without_nodes(&mut ranch).await;
    let ask = |key: &str, path: &'static str| {
        let mut client = ranch.client(Some(key));
        tokio::spawn(async move { client.get(path).await.unwrap() })
    };
    let valid = [ask(ADMIN_KEY, "/api/v2/admin/tenants"), ask(&key, SELECT)];
    let wrong = ask("pmb-v1-00000000000000000000000000000000", SELECT);
    tokio::time::sleep(Duration::from_millis(300)).await;
    for id in ranch.node_ids() {
        ranch.node(id).unwrap().resume().unwrap();
    }
    for request in valid {
        let answer = request.await.unwrap();
        assert_eq!(answer.status, 200, "{}", answer.text());
    }
    assert_eq!(wrong.await.unwrap().status, 401);
    // The wait has a limit.
    start_router_without_nodes(&mut ranch).await;
    let mut client = ranch.client(Some(&key));
    assert_eq!(client.get(SELECT).await.unwrap().status, 503);
}

/// Pauses all nodes, so that a new router cannot load anything from them, and starts one.
async fn start_router_without_nodes(ranch: &mut Ranch) {
    for id in ranch.node_ids() {
        ranch.node(id).unwrap().pause().unwrap();
    }
    ranch.router().kill().unwrap();
    ranch.router().start().unwrap();
    wait_for_status(ranch.client(None), "/health/live", 200, LIMIT).await;
}

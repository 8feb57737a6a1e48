//! A machine that is started with the data of another ranch: both ranches refuse it and remain
//! unchanged. Both have machines, tenants and scrolls with the same names.

use std::fs;

use ranch_chaos::ranch::ADMIN_KEY;
use ranch_chaos::wait::until;
use ranch_chaos::{Layout, Ranch};
use serde_json::{Value, json};

use crate::lifecycle::join::{NewMachine, last_error, plain};
use crate::lifecycle::refusals::{cluster_state, matches};
use crate::lifecycle::status::wait_until_settled;
use crate::lifecycle::{LIMIT, TENANT, judge, load};
use crate::support::{launch, start_and_wait};

const AT: &str = "1.1.1/1.1.1/1.1.1";

/// Last message of the machine itself.
const REFUSED_NODE_ERROR: &str = "the data directory is of one ranch, and the machine at … of \
                                  another: correct the addresses in ranch.toml, or move the data \
                                  directory away to join as a new machine";
/// Message of the machines that it connects to, or that connect to it.
const OTHER_NODES_ERROR: &str = "this node belongs to another ranch: check the addresses in \
                                 ranch.toml, or move the data directory of an earlier ranch away";

/// Starts a ranch of `nodes` machines with one scroll.
async fn launch_with_scroll(nodes: u32) -> (Ranch, String) {
    let layout = Layout { nodes, replicas: nodes, ..plain() };
    let (ranch, key) = launch(&layout, TENANT).await;
    let written = ranch.client(Some(&key)).write("p", AT, "theirs").await.unwrap();
    assert_eq!(written.status, 200, "{}", written.text());
    (ranch, key)
}

/// The ranch's list of machines.
async fn machines(ranch: &Ranch) -> Option<Value> {
    let answer = ranch.client(Some(ADMIN_KEY)).get("/api/v2/admin/cluster").await.ok()?;
    let status: Value = serde_json::from_slice(&answer.body).ok()?;
    let node = |it: &Value| json!([it["id"], it["name"], it["addr"], it["duty"]]);
    status["nodes"].as_array().map(|nodes| nodes.iter().map(node).collect())
}

/// R7, R11: a machine of a running ranch is started with the data of another ranch whose other
/// machines are stopped. First, the other ranch has only this machine, so that it leads all groups
/// at once.
#[tokio::test]
async fn data_of_another_ranch_is_refused_and_neither_ranch_changes() {
    // Without TLS, because a certificate of another CA would be refused first.
    let (mut ranch, key) = launch(&plain(), TENANT).await;
    wait_until_settled(&ranch, &[1, 2, 3], 3).await;
    let before = cluster_state(&ranch).await;
    ranch.node(1).unwrap().stop(LIMIT).await.unwrap();
    let running = load(&ranch, &key, 73).await;
    for nodes in [1, 3] {
        let (mut other, other_key) = launch_with_scroll(nodes).await;
        let known = machines(&other).await.unwrap();
        for id in 1..=nodes {
            other.node(id).unwrap().stop(LIMIT).await.unwrap();
        }
        let identity = other.node_config(1).unwrap().data_dir.join("identity.toml");
        let theirs = fs::read_to_string(&identity).unwrap();

        refused(&ranch, &other, nodes).await;
        assert_eq!(
            fs::read_to_string(&identity).unwrap(),
            theirs,
            "{nodes}: the identity has changed"
        );
        start_and_wait(&mut other).await;
        let same = async || (machines(&other).await.as_ref() == Some(&known)).then_some(());
        let unchanged = until("the other ranch to be unchanged", LIMIT, same).await;
        let now = machines(&other).await;
        unchanged.unwrap_or_else(|error| panic!("{nodes}: {error}: {now:?}, not {known}"));
        let read = other.client(Some(&other_key)).read("p", AT).await.unwrap();
        assert_eq!((read.text().as_str(), read.etag()), ("theirs", Some(1)), "{nodes}");
    }
    running.progress(50, LIMIT).await.expect("requests succeed");
    assert_eq!(running.failed(), 0, "no request failed");
    ranch.node(1).unwrap().start().unwrap();
    wait_until_settled(&ranch, &[1, 2, 3], 3).await;
    assert_eq!(cluster_state(&ranch).await, before);
    judge(&ranch, running).await;
}

/// Starts node 1 of one ranch with the data of node 1 of another one.
async fn refused(ranch: &Ranch, other: &Ranch, nodes: u32) {
    let data_dir =
        |ranch: &Ranch| format!("\"{}\"", ranch.node_config(1).unwrap().data_dir.display());
    let config = fs::read_to_string(ranch.config()).unwrap();
    let with_other_data = config.replace(&data_dir(ranch), &data_dir(other));
    assert_ne!(with_other_data, config);
    let new_machine = NewMachine::new(ranch, &format!("mistaken{nodes}"));
    let file = new_machine.dir.join("mistaken.toml");
    fs::write(&file, with_other_data).unwrap();
    let mut process =
        new_machine.process(&["node", "--name", "node1", "--config", &file.to_string_lossy()]);
    process.start().unwrap();
    let ended = process.wait_exit(LIMIT).await.expect("it exits");
    assert_eq!(ended.code(), Some(78), "{nodes}: {}", process.log());
    assert!(matches(&last_error(&process), REFUSED_NODE_ERROR), "{nodes}: {}", process.log());
    assert!(process.log().contains(OTHER_NODES_ERROR), "{nodes}: {}", process.log());
    let logs = ranch.logs();
    let reporting = logs.iter().filter(|(_, log)| log.contains(OTHER_NODES_ERROR)).count();
    assert!(reporting > 0, "{nodes}: no node has logged the refusal");
}

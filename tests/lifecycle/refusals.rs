//! Invalid operations are refused with the cause and the remedy, and change nothing.

use std::fs;

use ranch_chaos::{Cluster, Layout, Ranch};
use serde_json::{Value, json};

use crate::lifecycle::join::{NewMachine, last_error};
use crate::lifecycle::status::{wait, wait_until_settled};
use crate::lifecycle::{LIMIT, TENANT};
use crate::support::{assert_refused, cli, launch, ranch_with, refusal};

/// State that a refused operation must not change, of a ranch of three machines: the list of
/// machines and the placement of all replicas. Waits until all groups have a leader, because
/// leaders know the voters.
pub async fn cluster_state(ranch: &Ranch) -> Value {
    let is_led = |status: &Cluster| {
        status.meta.as_ref().is_some_and(|meta| meta.voters.len() == 3 && meta.leader.is_some())
            && !status.shards.is_empty()
            && status.shards.iter().all(|shard| shard.leader.is_some())
    };
    let status = wait(ranch, "every group to have a leader", is_led).await;
    let nodes = status.nodes.iter().map(|it| json!([it.id, it.name, it.addr, it.duty]));
    let groups = status.meta.iter().chain(&status.shards);
    let groups = groups.map(|it| json!([it.id, it.replicas, it.voters, it.moving]));
    let (nodes, groups): (Value, Value) = (nodes.collect(), groups.collect());
    json!({ "nodes": nodes, "groups": groups, "moves": status.moves })
}

/// Whether a message contains `pattern`, in which ` … ` stands for any text.
pub fn matches(message: &str, pattern: &str) -> bool {
    pattern.split(" … ").all(|part| message.contains(part))
}

#[tokio::test]
async fn no_node_can_be_removed_if_too_few_would_remain() {
    let (ranch, key) = ranch_with(TENANT).await;
    wait_until_settled(&ranch, &[1, 2, 3], 3).await;
    let before = cluster_state(&ranch).await;
    let refused = cli(&ranch, &key, ["node", "remove", "node2"]).await;
    assert_refused(&refused, &["2 nodes for 3 copies", "add a machine first"]);
    let unknown = cli(&ranch, &key, ["node", "remove", "node9"]).await;
    assert!(refusal(&unknown).contains("no node \"node9\""));
    assert_eq!(cluster_state(&ranch).await, before);
}

impl NewMachine {
    /// Starts it as the node `name` of the current `ranch.toml`, which the ranch must refuse.
    async fn refused_as(&self, ranch: &Ranch, name: &str, words: &str) {
        let (config, data) = (ranch.config().to_string_lossy(), self.data());
        let data_dir = data.to_string_lossy();
        let args = ["node", "--name", name, "--config", &config, "--data-dir", &data_dir];
        let mut process = self.process(&args);
        process.start().unwrap();
        let ended = process.wait_exit(LIMIT).await.expect("it exits");
        assert_eq!(ended.code(), Some(78), "{words}: {}", process.log());
        assert!(matches(&last_error(&process), words), "{words}: {}", process.log());
        assert!(
            !data.join(name).join("identity.toml").exists(),
            "{words}: it has stored an identity"
        );
    }
}

/// The entry of a new node in `ranch.toml` conflicts with another node, which only the ranch can
/// know. After the suggested correction, the node joins with the same directory.
#[tokio::test]
async fn bad_joins_are_refused_and_change_nothing() {
    // With TLS, the machine would already fail because its certificate does not match.
    let layout = Layout { spare: 1, plain: true, ..Layout::default() };
    let (mut ranch, key) = launch(&layout, TENANT).await;
    wait_until_settled(&ranch, &[1, 2, 3], 3).await;
    let before = cluster_state(&ranch).await;
    ranch.list_node(4).unwrap();
    let config = fs::read_to_string(ranch.config()).unwrap();
    let addr = |id: u32| ranch.node_config(id).unwrap().addr.to_string();
    let (second, fourth) = (addr(2), addr(4));
    let parts: Vec<&str> = config.split("\n[[node]]").collect();
    let others = [parts[0], parts[1], parts[3]].join("\n[[node]]");
    let with_changed_entry = |from: &str, to: &str| {
        assert!(parts[4].contains(from), "{from} in {}", parts[4]);
        format!("{others}\n[[node]]{}", parts[4].replace(from, to))
    };
    let file = ranch.config().to_owned();
    let new_machine = NewMachine::new(&ranch, "conflicting");
    let remedy = "give it another one, or remove node 2 first if this machine is to take its place";

    fs::write(&file, with_changed_entry("name = \"node4\"", "name = \"node2\"")).unwrap();
    let words = format!("node 4 cannot have the name node2: node 2 has it; {remedy}");
    new_machine.refused_as(&ranch, "node2", &words).await;
    fs::write(&file, with_changed_entry("id = 4", "id = 2")).unwrap();
    let remedy_of_ids = "give the new machine an id of its own";
    let words = format!("the id 2 is taken by node node2, which runs at {second}: {remedy_of_ids}");
    new_machine.refused_as(&ranch, "node4", &words).await;

    // Node 2 is stopped, but its name and address remain reserved.
    ranch.node(2).unwrap().stop(LIMIT).await.unwrap();
    let words = format!("the id 2 is taken by node node2 at {second}: {remedy_of_ids}");
    new_machine.refused_as(&ranch, "node4", &words).await;
    fs::write(&file, with_changed_entry(&fourth, &second)).unwrap();
    let words = format!("node 4 cannot have the address {second}: node 2 has it; {remedy}");
    new_machine.refused_as(&ranch, "node4", &words).await;
    fs::write(&file, &config).unwrap();
    ranch.node(2).unwrap().start().unwrap();
    wait_until_settled(&ranch, &[1, 2, 3], 3).await;
    assert_eq!(cluster_state(&ranch).await, before);

    // Neither the ranch nor the machine was damaged.
    let (config, data) = (file.to_string_lossy(), new_machine.data());
    let data = data.to_string_lossy();
    let args = ["node", "--name", "node4", "--config", &config, "--data-dir", &data];
    let mut accepted = new_machine.process(&args);
    accepted.start().unwrap();
    wait_until_settled(&ranch, &[1, 2, 3, 4], 3).await;
    let mut client = ranch.client(Some(&key));
    assert_eq!(client.write("p", "1.1.1/1.1.1/1.1.1", TENANT).await.unwrap().status, 200);
}

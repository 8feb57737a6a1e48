//! Invalid operations are refused with the cause and the remedy, and change nothing.

use std::fs;

use ranch_chaos::Layout;
use serde_json::{Value, json};

use crate::lifecycle::growing_ranch::{GrowingRanch, shards};
use crate::lifecycle::join::{NewMachine, last_error};
use crate::lifecycle::{LIMIT, TENANT};
use crate::support::{assert_refused, cli, refusal};

/// State that a refused operation must not change, of a ranch of three machines: the list of
/// machines and the placement of all replicas. Waits until all groups have a leader, because
/// leaders know the voters.
pub async fn cluster_state(growing: &GrowingRanch) -> Value {
    let led = |group: &Value| !group["leader"].is_null();
    let status = growing
        .wait("every group to have a leader", |status| {
            let voters = status["meta"]["voters"].as_array().map(Vec::len);
            let all_led = led(&status["meta"]) && shards(status).iter().all(led);
            voters == Some(3) && !shards(status).is_empty() && all_led
        })
        .await;
    let group = |it: &Value| json!([it["id"], it["replicas"], it["voters"], it["moving"]]);
    let node = |it: &Value| json!([it["id"], it["name"], it["addr"], it["duty"]]);
    let nodes: Vec<Value> = status["nodes"].as_array().unwrap().iter().map(node).collect();
    let groups: Vec<Value> =
        [&status["meta"]].into_iter().chain(shards(&status)).map(group).collect();
    json!({ "nodes": nodes, "groups": groups, "moves": status["moves"] })
}

/// Whether a message contains `pattern`, in which ` … ` stands for any text.
pub fn matches(message: &str, pattern: &str) -> bool {
    pattern.split(" … ").all(|part| message.contains(part))
}

#[tokio::test]
async fn no_node_can_be_removed_if_too_few_would_remain() {
    let (growing, key) = GrowingRanch::launch(&Layout::default(), 3).await;
    growing.wait_until_settled(&[1, 2, 3], 3).await;
    let before = cluster_state(&growing).await;
    let refused = cli(&growing.ranch, &key, ["node", "remove", "node2"]).await;
    assert_refused(&refused, &["2 nodes for 3 copies", "add a machine first"]);
    let unknown = cli(&growing.ranch, &key, ["node", "remove", "node9"]).await;
    assert!(refusal(&unknown).contains("no node \"node9\""));
    assert_eq!(cluster_state(&growing).await, before);
}

impl NewMachine {
    /// Starts it as the node `name` of the current `ranch.toml`, which the ranch must refuse.
    async fn refused_as(&self, growing: &GrowingRanch, name: &str, words: &str) {
        let (config, data) = (growing.ranch.config().to_string_lossy(), self.data());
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
    let layout = Layout { nodes: 4, plain: true, ..Layout::default() };
    let (mut growing, key) = GrowingRanch::launch(&layout, 3).await;
    growing.wait_until_settled(&[1, 2, 3], 3).await;
    let before = cluster_state(&growing).await;
    growing.list(4);
    let config = fs::read_to_string(growing.ranch.config()).unwrap();
    let addr = |id: u32| growing.ranch.node_config(id).unwrap().addr.to_string();
    let (second, fourth) = (addr(2), addr(4));
    let parts: Vec<&str> = config.split("\n[[node]]").collect();
    let others = [parts[0], parts[1], parts[3]].join("\n[[node]]");
    let with_changed_entry = |from: &str, to: &str| {
        assert!(parts[4].contains(from), "{from} in {}", parts[4]);
        format!("{others}\n[[node]]{}", parts[4].replace(from, to))
    };
    let file = growing.ranch.config().to_owned();
    let new_machine = NewMachine::new(&growing, "conflicting");
    let remedy = "give it another one, or remove node 2 first if this machine is to take its place";

    fs::write(&file, with_changed_entry("name = \"node4\"", "name = \"node2\"")).unwrap();
    let words = format!("node 4 cannot have the name node2: node 2 has it; {remedy}");
    new_machine.refused_as(&growing, "node2", &words).await;
    fs::write(&file, with_changed_entry("id = 4", "id = 2")).unwrap();
    let remedy_of_ids = "give the new machine an id of its own";
    let words = format!("the id 2 is taken by node node2, which runs at {second}: {remedy_of_ids}");
    new_machine.refused_as(&growing, "node4", &words).await;

    // Node 2 is stopped, but its name and address remain reserved.
    growing.ranch.node(2).unwrap().stop(LIMIT).await.unwrap();
    let words = format!("the id 2 is taken by node node2 at {second}: {remedy_of_ids}");
    new_machine.refused_as(&growing, "node4", &words).await;
    fs::write(&file, with_changed_entry(&fourth, &second)).unwrap();
    let words = format!("node 4 cannot have the address {second}: node 2 has it; {remedy}");
    new_machine.refused_as(&growing, "node4", &words).await;
    fs::write(&file, &config).unwrap();
    growing.ranch.node(2).unwrap().start().unwrap();
    growing.wait_until_settled(&[1, 2, 3], 3).await;
    assert_eq!(cluster_state(&growing).await, before);

    // Neither the ranch nor the machine was damaged.
    let (config, data) = (file.to_string_lossy(), new_machine.data());
    let data = data.to_string_lossy();
    let args = ["node", "--name", "node4", "--config", &config, "--data-dir", &data];
    let mut accepted = new_machine.process(&args);
    accepted.start().unwrap();
    growing.wait_until_settled(&[1, 2, 3, 4], 3).await;
    let mut client = growing.ranch.client(Some(&key));
    assert_eq!(client.write("p", "1.1.1/1.1.1/1.1.1", TENANT).await.unwrap().status, 200);
}

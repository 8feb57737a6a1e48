//! Machines whose addresses change.

use std::fs;

use ranch_chaos::layout::free_ports;

use crate::lifecycle::status::{has_caught_up, wait, wait_until_settled};
use crate::lifecycle::{LIMIT, TENANT, load};
use crate::support::{judge_without_failures, ranch_with};

/// R7: a node that restarts with another address announces it, and the others use it, although
/// their `ranch.toml` has the old one.
#[tokio::test]
async fn a_node_announces_its_new_address() {
    let (mut ranch, key) = ranch_with(TENANT).await;
    let running = load(&ranch, &key, 51).await;
    let before = ranch.node_config(3).unwrap().addr.to_string();
    let new = free_ports(1).unwrap()[0].to_string();
    let stopped = ranch.node(3).unwrap().stop(LIMIT).await.unwrap();
    assert!(stopped.success(), "{stopped}");
    let config = fs::read_to_string(ranch.config()).unwrap();
    fs::write(ranch.config(), config.replace(&before, &new)).unwrap();
    ranch.node(3).unwrap().start().unwrap();
    wait(&ranch, "node 3 to be healthy at its new address", |status| {
        status.nodes[2].addr == new.as_str() && has_caught_up(status)
    })
    .await;
    judge_without_failures(&ranch, running).await;
}

/// R10: all machines have new addresses, as after a move to another network, which `ranch.toml`
/// lists.
#[tokio::test]
async fn all_nodes_can_change_their_addresses_at_once() {
    let (mut ranch, key) = ranch_with(TENANT).await;
    let mut client = ranch.client(Some(&key));
    assert_eq!(client.write("p", "1.1.1/1.1.1/1.1.1", "here").await.unwrap().status, 200);
    ranch.router().stop(LIMIT).await.unwrap();
    let mut config = fs::read_to_string(ranch.config()).unwrap();
    for (id, new) in (1..=3).zip(free_ports(3).unwrap()) {
        ranch.node(id).unwrap().stop(LIMIT).await.unwrap();
        let before = ranch.node_config(id).unwrap().addr.to_string();
        config = config.replace(&before, &new.to_string());
    }
    fs::write(ranch.config(), config).unwrap();
    ranch.start_all().unwrap();
    wait_until_settled(&ranch, &[1, 2, 3], 3).await;
    let mut client = ranch.client(Some(&key));
    assert_eq!(client.read("p", "1.1.1/1.1.1/1.1.1").await.unwrap().text(), "here");
}

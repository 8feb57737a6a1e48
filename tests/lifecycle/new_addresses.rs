//! Machines whose addresses change.

use std::fs;

use ranch_chaos::Layout;
use ranch_chaos::layout::free_ports;

use crate::lifecycle::growing_ranch::{GrowingRanch, has_caught_up};
use crate::lifecycle::{LIMIT, load};
use crate::support::judge_without_failures;

/// R7: a node that restarts with another address announces it, and the others use it, although
/// their `ranch.toml` has the old one.
#[tokio::test]
async fn a_node_announces_its_new_address() {
    let (mut growing, key) = GrowingRanch::launch(&Layout::default(), 3).await;
    let running = load(&growing.ranch, &key, 51).await;
    let before = growing.ranch.node_config(3).unwrap().addr.to_string();
    let new = free_ports(1).unwrap()[0].to_string();
    let stopped = growing.ranch.node(3).unwrap().stop(LIMIT).await.unwrap();
    assert!(stopped.success(), "{stopped}");
    let config = fs::read_to_string(growing.ranch.config()).unwrap();
    fs::write(growing.ranch.config(), config.replace(&before, &new)).unwrap();
    growing.ranch.node(3).unwrap().start().unwrap();
    growing
        .wait("node 3 to be healthy at its new address", |status| {
            status["nodes"][2]["addr"] == new.as_str() && has_caught_up(status)
        })
        .await;
    judge_without_failures(&growing.ranch, running).await;
}

/// R10: all machines have new addresses, as after a move to another network, which `ranch.toml`
/// lists.
#[tokio::test]
async fn all_nodes_can_change_their_addresses_at_once() {
    let (mut growing, key) = GrowingRanch::launch(&Layout::default(), 3).await;
    let mut client = growing.ranch.client(Some(&key));
    assert_eq!(client.write("p", "1.1.1/1.1.1/1.1.1", "here").await.unwrap().status, 200);
    growing.ranch.router().stop(LIMIT).await.unwrap();
    let mut config = fs::read_to_string(growing.ranch.config()).unwrap();
    for (id, new) in (1..=3).zip(free_ports(3).unwrap()) {
        growing.ranch.node(id).unwrap().stop(LIMIT).await.unwrap();
        let before = growing.ranch.node_config(id).unwrap().addr.to_string();
        config = config.replace(&before, &new.to_string());
    }
    fs::write(growing.ranch.config(), config).unwrap();
    growing.ranch.start_all().unwrap();
    growing.wait_until_settled(&[1, 2, 3], 3).await;
    let mut client = growing.ranch.client(Some(&key));
    assert_eq!(client.read("p", "1.1.1/1.1.1/1.1.1").await.unwrap().text(), "here");
}

//! Nodes that run for only a part of each period, as in containers with a CPU limit.

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use ranch_chaos::Client;
use ranch_config::Config;
use ranch_sim::cluster::Host;
use serde_json::json;
use tokio::time::sleep;

use crate::ranch::{NODES, Ranch, create, others_than, simulate_with};
use crate::sites::{client_at, simulate_sites};

const LAN: Duration = Duration::from_millis(2);
const TURN: Duration = Duration::from_millis(33);

/// Runs `work` while the nodes take turns, so that no ping is answered promptly.
async fn throttled<T>(ranch: &Ranch, work: impl Future<Output = T>) -> T {
    let take_turns = async {
        for running in NODES.into_iter().cycle() {
            for node in others_than(running) {
                ranch.cluster.pause(node.into());
            }
            ranch.cluster.resume(running.into());
            sleep(TURN).await;
        }
    };
    let result = tokio::select! {
        result = work => result,
        () = take_turns => unreachable!("the turns never end"),
    };
    for node in NODES {
        ranch.cluster.resume(node.into());
    }
    result
}

#[test]
fn throttled_neighbours_stay_near_and_share_large_entries() {
    const CLIENTS: usize = 40;
    const WRITES: usize = 20 * CLIENTS;

    simulate_sites(LAN, async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let key = &ranch.add_key(&tenant.id).await;
        let last_index = async || ranch.status(leader, tenant.group).await.last_index;
        ranch.set_fsync_ms(1);
        let before = last_index().await;
        let write = |number| async move {
            sleep(TURN.mul_f64(fastrand::f64())).await;
            let (path, text) = (format!("n{number}.md"), "prose ".repeat(200));
            let response = client_at(leader, key).write("notes", &path, text).await;
            assert_eq!(response.unwrap().status, 200);
        };
        let status = throttled(ranch, async {
            // Until the links have forgotten every fast ping.
            sleep(Duration::from_secs(12)).await;
            stream::iter(0..WRITES).for_each_concurrent(CLIENTS, write).await;
            ranch.node_status(leader).await
        });
        let trips = status.await.round_trips;
        let are_near = trips.iter().all(|it| it.min_us < 8_000 && it.high_us > 50_000);
        assert!(trips.len() == 2 && are_near, "{trips:?}");
        assert_eq!(ranch.logged("a message is compressed"), 0);
        let entries = (last_index().await - before) as usize;
        // The clients form two groups that take turns.
        assert!(WRITES / entries > CLIENTS * 2 / 5, "the writes took {entries} entries");
    });
}

fn one_node(config: &mut Config) {
    config.nodes.truncate(1);
    config.cluster.replicas = 1;
}

/// R21: each process runs for 100 ms in 700, which is longer than a link's first timeouts.
#[test]
fn a_starved_router_reconnects_to_a_starved_node() {
    simulate_with(one_node, async |ranch| {
        let mut admin = ranch.start_router().await;
        let added = create(&mut admin, "tenants/add", json!({ "tenant_id": "ann" })).await;
        let (router, node) = (Host::Router(1), Host::from(NODES[0]));
        let take_turns = async {
            for host in [router, node].into_iter().cycle() {
                ranch.cluster.resume(host);
                sleep(Duration::from_millis(100)).await;
                ranch.cluster.pause(host);
                sleep(Duration::from_millis(250)).await;
            }
        };
        let write = async {
            let mut client = Client::new(router.http_addr(), added["api_key"].as_str());
            for round in 0..20 {
                if round % 5 == 1 {
                    ranch.cluster.reset_connections(router, node);
                }
                let response = client.write("notes", "hay.md", "hay").await.unwrap();
                assert_eq!(response.status, 200, "write {round}: {}", response.text());
            }
        };
        tokio::select! {
            () = write => {}
            () = take_turns => unreachable!("the turns never end"),
        }
        ranch.cluster.resume(router);
        ranch.cluster.resume(node);
    });
}

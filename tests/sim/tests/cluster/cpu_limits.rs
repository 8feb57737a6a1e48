//! Nodes that run for only a part of each period, as in containers with a CPU limit.

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use tokio::time::sleep;

use crate::ranch::{NODES, Ranch, others_than};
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

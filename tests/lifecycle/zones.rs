//! Machines in several failure zones.

use std::collections::BTreeSet;

use ranch_chaos::Layout;
use serde_json::Value;

use crate::lifecycle::growing_ranch::{GrowingRanch, loads, shards};
use crate::lifecycle::load;
use crate::support::judge_without_failures;

const ZONES: u64 = 3;

/// R1, R7: no two replicas of a shard are in the same zone, also while a second machine joins each
/// zone and receives half of its replicas.
#[tokio::test]
async fn replicas_are_spread_over_zones_while_machines_join() {
    let layout = Layout { nodes: 6, shards: 8, zones: ZONES as u32, ..Layout::default() };
    let (mut growing, key) = GrowingRanch::launch(&layout, 3).await;
    let running = load(&growing.ranch, &key, 36).await;
    for id in 4..=6 {
        growing.add(id);
    }
    let status = growing.wait_until_settled(&[1, 2, 3, 4, 5, 6], 3).await;
    assert!(loads(&status).values().all(|load| *load == 4), "{status:#}");
    for shard in shards(&status) {
        assert_eq!(zones_of(shard), ZONES as usize, "{shard}");
    }
    // One machine leaves: its replicas move within its zone, and other zones are not affected.
    assert_eq!(growing.post("nodes/node1/remove").await.status, 202);
    let status = growing
        .wait("node 1 to have left", |status| {
            status["nodes"].as_array().is_some_and(|nodes| nodes.len() == 5)
                && status["moves"].is_null()
        })
        .await;
    let loads = loads(&status);
    assert!(loads.iter().all(|(id, load)| *load == if *id == 4 { 8 } else { 4 }), "{loads:?}");
    assert!(shards(&status).iter().all(|shard| zones_of(shard) == ZONES as usize), "{status:#}");
    judge_without_failures(&growing.ranch, running).await;
}

/// Number of zones with replicas of a shard. The zone of a machine depends on its id.
fn zones_of(shard: &Value) -> usize {
    let replicas = shard["replicas"].as_array().into_iter().flatten();
    let zones = replicas.filter_map(Value::as_u64).map(|id| (id - 1) % ZONES);
    zones.collect::<BTreeSet<_>>().len()
}

//! Machines in several failure zones.

use std::collections::BTreeSet;

use ranch_chaos::Layout;
use ranch_chaos::cluster::Shard;

use crate::lifecycle::status::{wait, wait_until_settled};
use crate::lifecycle::{TENANT, load, post};
use crate::support::{judge_without_failures, launch};

const ZONES: u32 = 3;

/// R1, R7: no two replicas of a shard are in the same zone, also while a second machine joins each
/// zone and receives half of its replicas.
#[tokio::test]
async fn replicas_are_spread_over_zones_while_machines_join() {
    let layout = Layout { spare: 3, shards: 8, zones: ZONES, ..Layout::default() };
    let (mut ranch, key) = launch(&layout, TENANT).await;
    let running = load(&ranch, &key, 36).await;
    for id in 4..=6 {
        ranch.join(id).unwrap();
    }
    let status = wait_until_settled(&ranch, &[1, 2, 3, 4, 5, 6], 3).await;
    assert!((1..=6).all(|id| status.replicas_on(id) == 4), "{status:#?}");
    for shard in &status.shards {
        assert_eq!(zones_of(shard), ZONES as usize, "{shard:?}");
    }
    // One machine leaves: its replicas move within its zone, and other zones are not affected.
    assert_eq!(post(&ranch, "nodes/node1/remove").await.status, 202);
    let status = wait(&ranch, "node 1 to have left", |status| {
        status.nodes.len() == 5 && status.moves.is_none()
    })
    .await;
    assert_eq!([2, 3, 4, 5, 6].map(|id| status.replicas_on(id)), [4, 4, 8, 4, 4]);
    assert!(status.shards.iter().all(|shard| zones_of(shard) == ZONES as usize), "{status:#?}");
    judge_without_failures(&ranch, running).await;
}

/// Number of zones with replicas of a shard. The zone of a machine depends on its id.
fn zones_of(shard: &Shard) -> usize {
    let zones = shard.replicas.iter().map(|id| (id - 1) % ZONES);
    zones.collect::<BTreeSet<_>>().len()
}

//! Machines that die for good, while no operator is there.

use ranch_chaos::{Cluster, Layout};

use crate::lifecycle::{LIMIT, TENANT, judge, load};
use crate::support::launch;

/// R1, R28: each victim leads the meta group, so it has a vote that must move.
#[tokio::test]
async fn six_machines_lose_three_one_by_one() {
    let layout = Layout { nodes: 6, replace_dead_after_s: 10, ..Layout::default() };
    let (mut ranch, key) = launch(&layout, TENANT).await;
    let (running, mut living) = (load(&ranch, &key, 38).await, ranch.node_ids());
    let meta_leader = |cluster: &Cluster| cluster.meta.as_ref()?.leader;
    while living.len() > 3 {
        let led = ranch.wait_cluster("a meta leader", LIMIT, |it| meta_leader(it).is_some()).await;
        let victim = meta_leader(&led.unwrap()).unwrap();
        ranch.node(victim).unwrap().kill().unwrap();
        living.retain(|id| *id != victim);
        let is_healed = |cluster: &Cluster| {
            let voters = cluster.meta.as_ref().map(|meta| meta.voters.len());
            cluster.is_redundant_on(&living, 3) && voters == Some(living.len())
        };
        ranch.wait_cluster("full redundancy", LIMIT, is_healed).await.unwrap();
        running.progress(50, LIMIT).await.expect("requests succeed");
        ranch.add_tenant(&format!("heir-of-{victim}")).await.expect("a tenant can be added");
    }
    // The three that are left still tolerate a failure.
    ranch.node(living[0]).unwrap().kill().unwrap();
    let is_led = |it: &Cluster| meta_leader(it).is_some_and(|leader| leader != living[0]);
    ranch.wait_cluster("another meta leader", LIMIT, is_led).await.unwrap();
    ranch.add_tenant("last").await.expect("a tenant can be added");
    judge(&ranch, running).await;
}

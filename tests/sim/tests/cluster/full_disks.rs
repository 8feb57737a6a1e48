//! What a node does when another process fills its disk.

use std::time::Duration;

use ranch_config::Config;
use ranch_proto::ShardError;
use tokio::time::sleep;

use crate::ranch::{BRIEFLY, NODES, others_than, simulate, simulate_with, wait_until};

/// R8: a flush that loses the race for the last bytes would stop the state database.
#[test]
fn a_full_disk_causes_a_flush_only_after_it_has_stopped_filling() {
    let flush_rarely = |config: &mut Config| config.storage.flush_interval_ms = 600_000;
    simulate_with(flush_rarely, async |ranch| {
        ranch.first_tenant().await;
        ranch.wait_until_converged().await;
        let node = NODES[0].into();
        let tables = || {
            let files = std::fs::read_dir(ranch.cluster.data_dir(node).join("state/db")).unwrap();
            files.flatten().filter(|file| file.path().extension() == Some("sst".as_ref())).count()
        };
        let before = tables();
        ranch.cluster.set_free_bytes(node, Some(1 << 20));
        sleep(Duration::from_millis(1_400)).await;
        assert_eq!(tables(), before);
        wait_until("the state is flushed", async || tables() > before).await;
    });
}

/// R8: the next leader knows that the disks are full from its first write on.
#[test]
fn a_new_leader_accepts_no_write_on_full_disks() {
    simulate(async |ranch| {
        let (tenant, _) = ranch.first_tenant().await;
        for node in NODES {
            let free_bytes = ranch.config.storage.disk_reserve_mb << 18;
            ranch.cluster.set_free_bytes(node.into(), Some(free_bytes));
        }
        for _ in 0..3 {
            sleep(BRIEFLY).await;
            let leader = ranch.wait_for_leader(&NODES, tenant.group).await;
            ranch.kill(leader);
            for node in others_than(leader).into_iter().cycle() {
                match ranch.ask(node, tenant.append("second;")).await {
                    Ok(_) => panic!("a new leader has accepted a write on full disks"),
                    Err(ShardError::DiskFull { .. }) => break,
                    Err(_) => sleep(Duration::from_millis(1)).await,
                }
            }
            ranch.start(leader).await;
        }
    });
}

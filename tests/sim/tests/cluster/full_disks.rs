//! What a node does when another process fills its disk.

use std::time::Duration;

use ranch_config::Config;
use tokio::time::sleep;

use crate::ranch::{NODES, simulate_with, wait_until};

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

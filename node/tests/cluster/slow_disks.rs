//! Disks that are slower than the timers of Raft.

use ranch_proto::RequestId;

use crate::partitions::with_tenant;
use crate::ranch::{CONVERGED, others_than};

/// R6: a vote takes longer to store than the minimum election timeout, 400 ms.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_is_elected_although_votes_are_slow() {
    let (mut ranch, tenant, leader) = with_tenant("slow-votes").await;
    fail::cfg("log_before_write", "sleep(450)").expect("tests have the fail points");
    ranch.kill(leader).await;
    let client = ranch.client(others_than(leader)[0]);
    let written = client.append(&tenant, RequestId::random(), "second;", CONVERGED).await;
    fail::remove("log_before_write");
    written.expect("the others elect a leader");
    ranch.stop().await;
}

//! Followers that stay connected but acknowledge nothing.

use std::time::Duration;

use futures_util::future::join_all;
use ranch_proto::RequestId;

use crate::history::wait_until;
use crate::partitions::with_tenant;
use crate::ranch::SOON;

/// R3, R11: a leader proposes few entries at a time, and drops waiting commands whose client has
/// given up.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backlog_expires_instead_of_filling_the_log() {
    let (ranch, tenant, leader) = with_tenant("backlog").await;
    let client = ranch.client(leader);
    ranch.network.delay_entries(Duration::from_secs(3));
    // Two of these fill an entry, and four entries are in flight.
    let (text, expires) = ("x".repeat(260 << 10), Duration::from_secs(1));
    let before = ranch.status(leader, tenant.group).await.expect("it leads").last_index;
    let results =
        join_all((0..30).map(|_| client.append_expiring(leader, &tenant, &text, expires)));
    assert!(results.await.iter().all(Result::is_err));
    ranch.network.heal();
    let last = client.append_at(leader, &tenant, RequestId::random(), "last;", SOON).await;
    last.expect("the followers acknowledge again");
    let after = ranch.status(leader, tenant.group).await.expect("it leads").last_index;
    assert!(after - before <= 5, "{} entries", after - before);
    ranch.stop().await;
}

/// R3: a retry gets the result of its first copy, and takes no place in the queue or the log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_waits_for_its_first_copy() {
    let (ranch, tenant, leader) = with_tenant("joined-retry").await;
    let (client, id) = (ranch.client(leader), RequestId::random());
    let last_index =
        async || ranch.status(leader, tenant.group).await.expect("it leads").last_index;
    let before = last_index().await;
    ranch.network.delay_entries(Duration::from_secs(3));
    let attempt = |limit| client.append_at(leader, &tenant, id, "once;", limit);
    let briefly = Duration::from_millis(300);
    assert!(attempt(briefly).await.is_err());
    let (patient, ()) = tokio::join!(attempt(SOON), async {
        assert!(attempt(briefly).await.is_err());
        ranch.network.heal();
    });
    patient.expect("the first copy is applied");
    assert_eq!(last_index().await, before + 1);
    assert_eq!(ranch.read_identical_text(&tenant).await, "first;once;");
    ranch.stop().await;
}

/// Health depends on acknowledgements, not on connections.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_acknowledgements_reports_that() {
    let (ranch, tenant, leader) = with_tenant("unanswered").await;
    ranch.network.set_loss_percent(100);
    let has_lost =
        async || ranch.status(leader, tenant.group).await.expect("it leads").lost_majority;
    wait_until(SOON, has_lost, || "the leader still counts on its majority".into()).await;
    ranch.network.heal();
    ranch.stop().await;
}

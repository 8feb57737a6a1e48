//! Admission control and flow control: bulk writes wait or are rejected, and small ones continue.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::{Condvar, Mutex};
use ranch_proto::schema::{ReadRequest, TenantUsage, read_reply, read_request, reply, request};
use ranch_proto::{NodeId, RequestId, ShardError};

use crate::client::{Client, Tenant};
use crate::partitions::with_tenant;
use crate::ranch::SOON;

/// Size of a bulk write: 4 ms of estimated work.
const BULK_BYTES: usize = 256 << 10;
const BEFORE_APPLY: &str = "state-before-apply-write";

/// Stops the state machines of all nodes except one, until it is dropped.
struct StalledFollowers(Arc<(Mutex<bool>, Condvar)>);

impl StalledFollowers {
    #[expect(clippy::disallowed_methods, reason = "a stalled database blocks in the same way")]
    fn new(leader: NodeId) -> Self {
        let stall = Arc::new((Mutex::new(true), Condvar::new()));
        let (shared, leader) = (Arc::clone(&stall), format!("node{leader}"));
        let wait = move || {
            if std::thread::current().name() != Some(&leader) {
                let (is_stalled, ended) = &*shared;
                tokio::task::block_in_place(|| ended.wait_while(&mut is_stalled.lock(), |is| *is));
            }
        };
        fail::cfg_callback(BEFORE_APPLY, wait).expect("failpoints are compiled in");
        Self(stall)
    }
}

impl Drop for StalledFollowers {
    fn drop(&mut self) {
        *self.0.0.lock() = false;
        self.0.1.notify_all();
        fail::remove(BEFORE_APPLY);
    }
}

/// The number of writes of a tenant that have taken effect.
async fn applied_writes(client: &Client, tenant: &Tenant) -> usize {
    let kind = Some(read_request::Kind::Usage(TenantUsage {}));
    let read = ReadRequest { tenant: tenant.id.clone(), kind, ..ReadRequest::default() };
    let answer = client.call(tenant.group, request::Body::Read(read), SOON).await;
    let Ok(reply::Body::Read(read)) = answer else { panic!("unexpected reply: {answer:?}") };
    let Some(read_reply::Kind::Usage(usage)) = read.kind else { panic!("no usage: {read:?}") };
    usage.revision as usize
}

/// R10: followers that store entries but do not apply them slow the leader down, so the next leader
/// has little to apply.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_does_not_outrun_the_state_machines_of_a_majority() {
    let (ranch, tenant, leader) = with_tenant("flow-control").await;
    let (client, bulk) = (ranch.client(leader), "x".repeat(BULK_BYTES));
    let append =
        async |text| client.append_at(leader, &tenant, RequestId::random(), text, SOON).await;
    let before = applied_writes(&client, &tenant).await;
    let stalled = StalledFollowers::new(leader);
    let mut accepted = 0;
    let rejection = loop {
        match append(&bulk).await {
            Ok(()) => accepted += 1,
            Err(error) => break error,
        }
        assert!(accepted <= 17, "the backlog of the followers has no limit");
    };
    assert!(matches!(rejection, ShardError::Overloaded { .. }), "{rejection:?}");
    append("small;").await.expect("small writes continue");
    drop(stalled);
    ranch.wait_until_converged().await;
    append(&bulk).await.expect("bulk writes continue when the followers have caught up");
    assert_eq!(applied_writes(&client, &tenant).await, before + accepted + 2);
    ranch.stop().await;
}

/// R11, R14: a tenant that sends more than a shard can apply is rejected without any effect, and
/// its queue does not delay a small write.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn excess_bulk_writes_are_rejected_and_small_ones_overtake_them() {
    const WRITES: usize = 300;

    let (ranch, tenant, leader) = with_tenant("admission").await;
    let (client, bulk) = (ranch.client(leader), "x".repeat(BULK_BYTES));
    let append = |text| client.append_at(leader, &tenant, RequestId::random(), text, SOON);
    let before = applied_writes(&client, &tenant).await;
    ranch.network.delay_entries(Duration::from_millis(50));
    let accepted_so_far = Cell::new(0);
    let count = |(): &()| accepted_so_far.set(accepted_so_far.get() + 1);
    let bulk_writes = join_all((0..WRITES).map(|_| async { append(&bulk).await.inspect(count) }));
    let small_write = async { append(";").await.map(|()| accepted_so_far.get()) };
    let (results, small, light) =
        tokio::join!(bulk_writes, small_write, append(&bulk[..BULK_BYTES / 8]));
    light.expect("a lighter bulk write does not wait behind the others");
    let accepted_before_small = small.expect("the small write is not rejected");
    ranch.network.heal();
    let is_rejected = |result: &&Result<_, _>| matches!(result, Err(ShardError::Overloaded { .. }));
    let rejected = results.iter().filter(is_rejected).count();
    let accepted = results.iter().flatten().count();
    assert!(accepted > 0 && rejected > 0 && accepted + rejected == WRITES, "{results:?}");
    assert!(accepted_before_small < accepted, "the small write waited for all bulk writes");
    assert_eq!(applied_writes(&client, &tenant).await, before + accepted + 2);
    let loads = client.ask(leader, tenant.group, request::Body::TenantLoads(true), SOON).await;
    let Ok(reply::Body::TenantLoads(loads)) = loads else { panic!("{loads:?}") };
    let load = loads.tenants[&tenant.id];
    assert!(load.rejections == rejected as u64 && load.work_ns > 0 && load.wait_ns > 0, "{load:?}");
    ranch.stop().await;
}

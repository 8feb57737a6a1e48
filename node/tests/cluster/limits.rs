//! Limits on the calls of tenants. The leader of the shard enforces them, and the next leader
//! continues its counts.

use std::cell::Cell;
use std::time::Duration;

use ranch_proto::schema::{
    CallMethod, PendingCalls, ReadRequest, RecordCall, TenantCalls, TenantUsage, Usage, read_reply,
    read_request, reply, request,
};
use ranch_proto::{GroupId, NodeId, ShardError};

use crate::client::{Client, Tenant};
use crate::history::wait_until;
use crate::ranch::{Ranch, SOON, others_than};
use crate::tenant_moves::move_tenant;

/// Asks one node to record a call of the tenant.
async fn record_call_at(client: &Client, node: NodeId, tenant: &Tenant) -> Result<(), ShardError> {
    let calls = TenantCalls { tenant: tenant.id.clone(), ..TenantCalls::default() };
    let body = request::Body::PendingCalls(PendingCalls { tenants: vec![calls] });
    let record_call = Some(RecordCall { method: CallMethod::Load.into() });
    client.ask_and_record(node, tenant.group, body, record_call).await.map(drop)
}

/// Makes calls at the present leader until it rejects one. Returns the number of accepted calls.
async fn exhaust(ranch: &Ranch, among: &[NodeId], tenant: &Tenant) -> u64 {
    let accepted = Cell::new(0);
    let call = async || {
        let leader = ranch.wait_for_leader(among, tenant.group).await;
        match record_call_at(&ranch.client(leader), leader, tenant).await {
            Ok(()) => accepted.set(accepted.get() + 1),
            Err(ShardError::CallsExhausted { retry_after_ms }) => {
                assert!((1..=86_400_000).contains(&retry_after_ms));
                return true;
            }
            // The node may not know the tenant yet, or may have lost the leadership.
            Err(_) => {}
        }
        false
    };
    wait_until(SOON, call, || "no call was rejected".into()).await;
    accepted.get()
}

async fn usage(client: &Client, tenant: &Tenant) -> Usage {
    let kind = Some(read_request::Kind::Usage(TenantUsage {}));
    let read = ReadRequest { tenant: tenant.id.clone(), kind, ..ReadRequest::default() };
    let answer = client.call(tenant.group, request::Body::Read(read), SOON).await;
    let Ok(reply::Body::Read(read)) = answer else { panic!("unexpected reply: {answer:?}") };
    let Some(read_reply::Kind::Usage(usage)) = read.kind else {
        panic!("unexpected reply: {read:?}")
    };
    usage
}

/// A new leader knows the calls that its predecessor counted. Calls that a killed leader had not
/// stored yet are forgotten, so the test waits until they are stored.
#[tokio::test]
async fn daily_limits_hold_after_a_change_of_leaders() {
    const PER_DAY: u64 = 30;
    let mut ranch = Ranch::start("limits", |_| {}).await;
    let nodes = ranch.running();
    let tenant = ranch.client(nodes[0]).add_limited_tenant("busy", PER_DAY, SOON).await;
    ranch.wait_until_converged().await;
    let leader = ranch.wait_for_leader(&nodes, tenant.group).await;
    let client = ranch.client(leader);
    for _ in 0..10 {
        record_call_at(&client, leader, &tenant).await.expect("there are calls left");
    }
    // A follower counts nothing, and names the leader.
    let follower = others_than(leader)[0];
    let refused = record_call_at(&ranch.client(follower), follower, &tenant).await;
    assert!(matches!(refused, Err(ShardError::NotLeader { .. })), "{refused:?}");
    assert_eq!(
        usage(&client, &tenant).await.calls_today,
        10,
        "usage includes calls that are not stored yet"
    );
    wait_until_stored(&ranch, follower, &tenant, 10).await;

    ranch.kill(leader).await;
    let left = others_than(leader);
    let made = exhaust(&ranch, &left, &tenant).await;
    assert_eq!(made, PER_DAY - 10, "the new leader knows the calls of its predecessor");
    let counted = usage(&ranch.client(left[0]), &tenant).await;
    assert_eq!(counted.calls_today, PER_DAY, "refusals are not counted");
    assert_eq!(counted.calls[0].method(), CallMethod::Load);
    ranch.start_node(leader).await;
    ranch.stop().await;
}

/// Both the stored calls and those that the source has only counted reach the target.
#[tokio::test]
async fn daily_limits_hold_after_a_move() {
    let ranch = Ranch::start("limits-move", |_| {}).await;
    let nodes = ranch.running();
    let tenant = ranch.client(nodes[0]).add_limited_tenant("busy", 30, SOON).await;
    ranch.wait_until_converged().await;
    let leader = ranch.wait_for_leader(&nodes, tenant.group).await;
    let client = ranch.client(leader);
    for calls in 1..=10 {
        record_call_at(&client, leader, &tenant).await.expect("there are calls left");
        if calls == 6 {
            wait_until_stored(&ranch, others_than(leader)[0], &tenant, calls).await;
        }
    }
    let moved = move_tenant(&ranch, leader, &tenant, GroupId(tenant.group.0 % 3 + 1)).await;
    let has_all = async || usage(&client, &moved).await.calls_today == 10;
    wait_until(SOON, has_all, || "the calls have not arrived".into()).await;
    assert_eq!(exhaust(&ranch, &nodes, &moved).await, 20);
    ranch.stop().await;
}

/// Waits until the rows of a replica contain this number of calls.
async fn wait_until_stored(ranch: &Ranch, node: NodeId, tenant: &Tenant, calls: u64) {
    let is_stored = async || {
        let kind = Some(read_request::Kind::Usage(TenantUsage {}));
        let read =
            ReadRequest { tenant: tenant.id.clone(), stale: true, kind, ..ReadRequest::default() };
        let client = ranch.client(node);
        let limit = Duration::from_secs(1);
        let answer = client.ask(node, tenant.group, request::Body::Read(read), limit).await;
        let Ok(reply::Body::Read(read)) = answer else { return false };
        matches!(read.kind, Some(read_reply::Kind::Usage(usage)) if usage.calls_today == calls)
    };
    wait_until(SOON, is_stored, || format!("node {node} has not stored {calls} calls")).await;
}

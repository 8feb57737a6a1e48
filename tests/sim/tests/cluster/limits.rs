//! Limits on the calls of tenants. The leader of the shard enforces them, and the next leader
//! continues its counts.

use ranch_proto::schema::{
    CallMethod, PendingCalls, RecordCall, Request, TenantCalls, request::Body,
};
use ranch_proto::{GroupId, NodeId, ShardError};

use crate::ranch::{NODES, Ranch, others_than, request, simulate, wait_until};
use crate::tenant::{Tenant, usage_of};
use crate::tenant_moves::move_tenant;

const CALLS_PER_DAY: u64 = 30;

/// A request that only counts as a call.
fn call(tenant: &Tenant) -> Request {
    let tenants = vec![TenantCalls { tenant: tenant.id.clone(), ..TenantCalls::default() }];
    let record_call = Some(RecordCall { method: CallMethod::Load.into(), ..RecordCall::default() });
    Request { record_call, ..request(tenant.group, Body::PendingCalls(PendingCalls { tenants })) }
}

/// Adds a limited tenant that has made ten calls, of which the replicas have stored at least
/// `stored`. Returns it and the leader of its shard.
async fn tenant_with_ten_calls(ranch: &Ranch, stored: u64) -> (Tenant, NodeId) {
    let tenant = Tenant::on(GroupId(1), "busy");
    ranch.add_record(&tenant.id, Some(CALLS_PER_DAY)).await;
    ranch.wait_until_converged().await;
    let leader = ranch.wait_for_leader(&NODES, tenant.group).await;
    for calls in 1..=10 {
        ranch.ask(leader, call(&tenant)).await.expect("there are calls left");
        let counted = usage_of(ranch.call(tenant.usage(false)).await).calls_today;
        assert_eq!(counted, calls, "usage includes calls that are not stored yet");
        let on_follower = async || ranch.ask(others_than(leader)[0], tenant.usage(true)).await;
        let is_stored = async || usage_of(on_follower().await.unwrap()).calls_today == stored;
        if calls == stored {
            wait_until("the calls are stored", is_stored).await;
        }
    }
    (tenant, leader)
}

/// Makes calls until the leader rejects one. Returns the number of accepted calls.
async fn exhaust(ranch: &Ranch, tenant: &Tenant) -> u64 {
    let mut accepted = 0;
    let is_rejected = async || {
        let leader = ranch.wait_for_leader(&ranch.running(), tenant.group).await;
        let answer = ranch.ask(leader, call(tenant)).await;
        accepted += u64::from(answer.is_ok());
        matches!(answer, Err(ShardError::CallsExhausted { retry_after_ms: 1..=86_400_000 }))
    };
    wait_until("a call is rejected", is_rejected).await;
    accepted
}

#[test]
fn daily_limits_hold_after_a_change_of_leaders() {
    simulate(async |ranch| {
        let (tenant, leader) = tenant_with_ten_calls(ranch, 10).await;
        let refused = ranch.ask(others_than(leader)[0], call(&tenant)).await;
        assert!(matches!(refused, Err(ShardError::NotLeader { .. })), "{refused:?}");
        ranch.kill(leader);
        assert_eq!(exhaust(ranch, &tenant).await, CALLS_PER_DAY - 10);
        let counted = usage_of(ranch.call(tenant.usage(false)).await);
        assert_eq!(counted.calls_today, CALLS_PER_DAY, "refusals are not counted");
        assert_eq!(counted.calls[0].method(), CallMethod::Load);
    });
}

/// Both the stored calls and those that the source has only counted reach the target.
#[test]
fn daily_limits_hold_after_a_move() {
    simulate(async |ranch| {
        let (tenant, leader) = tenant_with_ten_calls(ranch, 6).await;
        let moved = move_tenant(ranch, leader, &tenant, GroupId(2)).await;
        let has_all = async || usage_of(ranch.call(moved.usage(false)).await).calls_today == 10;
        wait_until("the calls arrive", has_all).await;
        assert_eq!(exhaust(ranch, &moved).await, CALLS_PER_DAY - 10);
    });
}

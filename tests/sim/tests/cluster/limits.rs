//! Limits on the calls of tenants. The leader of the shard enforces them, and the next leader
//! continues its counts.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ranch_chaos::Client;
use ranch_proto::schema::{
    CallMethod, PendingCalls, RecordCall, Request, TenantCalls, request::Body,
};
use ranch_proto::{GroupId, NodeId, ShardError};
use ranch_sim::cluster::Host;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::ranch::{
    NODES, ROUTERS, Ranch, create, embed_routers, others_than, request, simulate, simulate_with,
    wait_until,
};
use crate::tenant::{Tenant, usage_of};
use crate::tenant_moves::move_tenant;

const CALLS_PER_DAY: u64 = 30;
const AT: &str = "1.1.1/1.1.1/1.1.1";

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

/// Starts a router and adds a tenant. Returns an administrator's client and the tenant's key.
async fn serve(ranch: &Ranch, tenant: Value) -> (Client, String) {
    let mut admin = ranch.start_router().await;
    let added = create(&mut admin, "tenants/add", tenant).await;
    ranch.wait_until_converged().await;
    (admin, added["api_key"].as_str().unwrap().to_owned())
}

async fn stats(admin: &mut Client) -> Value {
    let response = admin.get("/api/v2/admin/tenants/will/stats").await.unwrap();
    assert_eq!(response.status, 200, "{}", response.text());
    serde_json::from_slice(&response.body).unwrap()
}

/// Calls all routers for five seconds, with two clients each. Returns how many calls were accepted.
/// All others must be refused with status 429 and a time to retry.
async fn accepted_in_five_seconds(key: &str) -> u64 {
    let end = Instant::now() + Duration::from_secs(5);
    let call = async |router: Host| {
        let (mut client, mut accepted) = (Client::new(router.http_addr(), Some(key)), 0_u64);
        while Instant::now() < end {
            let response = client.select("q", AT).await.unwrap();
            if response.status == 200 {
                accepted += 1;
            } else {
                assert_eq!(response.status, 429, "{}", response.text());
                let wait_s: u64 = response.header("retry-after").parse().unwrap();
                assert!((1..=86_400).contains(&wait_s), "{wait_s}");
                sleep(Duration::from_millis(20)).await;
            }
        }
        accepted
    };
    join_all(ROUTERS.into_iter().chain(ROUTERS).map(call)).await.into_iter().sum()
}

#[test]
fn a_rate_limit_applies_to_all_routers_together() {
    simulate_with(embed_routers, async |ranch| {
        let (_, key) = serve(ranch, json!({"tenant_id": "will", "rate_per_s": 20})).await;
        let accepted = accepted_in_five_seconds(&key).await;
        assert!((95..=105).contains(&accepted), "{accepted} calls instead of 100");
    });
}

#[test]
fn a_daily_limit_applies_to_all_routers_together() {
    simulate_with(embed_routers, async |ranch| {
        let (mut admin, key) =
            serve(ranch, json!({"tenant_id": "will", "calls_per_day": 200})).await;
        assert_eq!(accepted_in_five_seconds(&key).await, 200);
        assert_eq!(stats(&mut admin).await["api_calls_today"], 200);
    });
}

/// A crash loses only the latest counts, which leaders write to the log every second.
#[test]
fn counts_survive_a_crash_of_all_nodes() {
    simulate(async |ranch| {
        let (mut admin, key) = serve(ranch, json!({"tenant_id": "will"})).await;
        let mut client = Client::new(Host::Router(1).http_addr(), Some(&key));
        for _ in 0..25 {
            assert_eq!(client.insert("q", AT, "x").await.unwrap().status, 200);
            assert_eq!(client.get("/api/v2/load?p=q").await.unwrap().status, 200);
            assert_eq!(client.select("q", "2.2.2").await.unwrap().status, 400);
        }
        let has_all = async || stats(&mut admin).await["api_calls_today"] == 75;
        timeout(Duration::from_secs(5), wait_until("all calls count", has_all)).await.unwrap();
        let active = stats(&mut admin).await["last_active"].clone();
        sleep(Duration::from_secs(3)).await;
        for node in NODES {
            ranch.kill(node);
        }
        join_all(NODES.map(|node| ranch.start(node))).await;
        let is_ready = async || admin.get("/health/ready").await.unwrap().status == 200;
        ranch.wait_until_converged().await;
        wait_until("the router is ready", is_ready).await;
        let after = stats(&mut admin).await;
        assert_eq!(after["api_calls_today"], 75, "{after}");
        assert!(after["last_active"].as_str().unwrap() >= active.as_str().unwrap(), "{after}");
    });
}

//! Admission control and flow control: bulk writes wait or are rejected, and small ones continue.

use std::cell::Cell;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ranch_config::Config;
use ranch_proto::ShardError;
use ranch_proto::schema::{Request, reply, request::Body};

use crate::ranch::{Answer, BRIEFLY, SOON, others_than, request, simulate, simulate_with};
use crate::tenant::usage_of;

/// Size of a bulk write: 4 ms of estimated work.
const BULK_BYTES: usize = 256 << 10;

/// R10: followers that store entries but do not apply them slow the leader down, so the next leader
/// has little to apply.
#[test]
fn a_leader_does_not_outrun_the_state_machines_of_a_majority() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let append = |bytes| ranch.ask(leader, tenant.append(&"x".repeat(bytes)));
        let delay_followers = |time| {
            for follower in others_than(leader) {
                ranch.cluster.set_apply_delay(follower.into(), time);
            }
        };
        delay_followers(SOON / 2);
        let mut accepted = 0;
        let rejection = loop {
            match append(BULK_BYTES).await {
                Ok(_) => accepted += 1,
                Err(error) => break error,
            }
            assert!(accepted <= 17, "the backlog of the followers has no limit");
        };
        assert!(matches!(rejection, ShardError::Overloaded { .. }), "{rejection:?}");
        append(1).await.expect("small writes continue");
        delay_followers(Duration::ZERO);
        ranch.wait_until_converged().await;
        append(BULK_BYTES).await.expect("bulk writes continue when the followers have caught up");
        assert_eq!(usage_of(ranch.call(tenant.usage(false)).await).revision, 1 + accepted + 2);
    });
}

/// R11, R12: each write is rejected before its router gives up, even behind one that waits longer.
#[test]
fn a_write_stays_queued_for_as_long_as_its_router_waits() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let bulk = || tenant.append(&"x".repeat(BULK_BYTES));
        for follower in others_than(leader) {
            ranch.cluster.set_apply_delay(follower.into(), SOON / 2);
        }
        while ranch.ask(leader, bulk()).await.is_ok() {}
        let rejected_after_ms = async |is_patient, limit| {
            let began = Instant::now();
            let answer = ranch.ask_within(leader, Request { is_patient, ..bulk() }, limit).await;
            assert!(matches!(answer, Err(ShardError::Overloaded { .. })), "{answer:?}");
            began.elapsed().as_millis()
        };
        let (long, short, of_old_router) = tokio::join!(
            rejected_after_ms(true, 2 * BRIEFLY),
            rejected_after_ms(true, BRIEFLY),
            rejected_after_ms(false, 2 * BRIEFLY),
        );
        assert!(long > 2_900 && short > 1_400, "rejected after {long} and {short} ms");
        assert!(of_old_router < 900, "rejected after {of_old_router} ms");
    });
}

/// R11: a relayed write, or one from a router of 0.9.0, waits only briefly.
#[test]
fn an_impatient_write_does_not_queue_behind_the_patient_ones_of_its_tenant() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let bulk = |is_patient| Request { is_patient, ..tenant.append(&"x".repeat(BULK_BYTES)) };
        ranch.set_fsync_ms(200);
        let patient = join_all((0..56).map(|_| ranch.ask(leader, bulk(true))));
        let impatient = async {
            tokio::time::sleep(Duration::from_millis(50)).await;
            ranch.ask(leader, bulk(false)).await
        };
        let began = Instant::now();
        let (others, answer) = tokio::join!(patient, impatient);
        assert!(others.iter().all(Result::is_ok), "{others:?}");
        assert!(began.elapsed() > BRIEFLY / 2, "the queue was too short");
        answer.expect("the write has a lane of its own");
    });
}

/// R3: the router can send the write to the next leader, and its outcome is not unknown.
#[test]
fn a_former_leader_rejects_its_queued_writes_at_once() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let bulk = || Request { is_patient: true, ..tenant.append(&"x".repeat(BULK_BYTES)) };
        ranch.set_fsync_ms(100);
        let depose = async {
            tokio::time::sleep(Duration::from_millis(50)).await;
            ranch.isolate(leader);
            ranch.wait_for_leader(&others_than(leader), tenant.group).await;
            ranch.cluster.heal();
        };
        let began = Instant::now();
        let (answers, ()) =
            tokio::join!(join_all((0..120).map(|_| ranch.ask(leader, bulk()))), depose);
        assert!(began.elapsed() < SOON / 2, "the writes have waited for their deadline");
        let is_unknown = |it: &&Answer| matches!(it, Err(ShardError::Unknown { .. }));
        let unknown = answers.iter().filter(is_unknown).count();
        assert!(unknown <= 16, "only the entries in flight may be in doubt: {answers:?}");
        let accepted = answers.iter().filter(|it| it.is_ok()).count();
        let applied = usage_of(ranch.call(tenant.usage(false)).await).revision as usize - 1;
        assert!((accepted..=accepted + unknown).contains(&applied), "{applied}: {answers:?}");
    });
}

/// R11, R14: a tenant that sends more than a shard can apply is rejected without any effect, and
/// its queue does not delay a small write.
#[test]
fn excess_bulk_writes_are_rejected_and_small_ones_overtake_them() {
    const WRITES: u64 = 300;

    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let append = |bytes| ranch.ask(leader, tenant.append(&"x".repeat(bytes)));
        ranch.set_fsync_ms(50);
        let accepted = Cell::new(0);
        let bulk = async |_| append(BULK_BYTES).await.inspect(|_| accepted.set(accepted.get() + 1));
        let small = async { append(1).await.map(|_| accepted.get()) };
        let (results, accepted_before_small, light) =
            tokio::join!(join_all((0..WRITES).map(bulk)), small, append(BULK_BYTES / 8));
        light.expect("a lighter bulk write does not wait behind the others");
        let is_rejected = |it: &&Answer| matches!(it, Err(ShardError::Overloaded { .. }));
        let (accepted, rejected) =
            (accepted.get(), results.iter().filter(is_rejected).count() as u64);
        assert!(accepted > 0 && rejected > 0 && accepted + rejected == WRITES, "{results:?}");
        assert!(accepted_before_small.unwrap() < accepted, "the small write waited for all others");
        assert_eq!(usage_of(ranch.call(tenant.usage(false)).await).revision, 1 + accepted + 2);
        let loads = ranch.ask(leader, request(tenant.group, Body::TenantLoads(true))).await;
        let Ok(reply::Body::TenantLoads(loads)) = loads else { panic!("{loads:?}") };
        let load = loads.tenants[&tenant.id];
        assert!(load.rejections == rejected && load.work_ns > 0 && load.wait_ns > 0, "{load:?}");
    });
}

/// R17: a lock ends in time while clients keep the queue of its shard full.
#[test]
fn a_full_queue_does_not_delay_an_expiry() {
    let short_queue = |config: &mut Config| config.limits.max_queue = 1;
    simulate_with(short_queue, async |ranch| {
        let (loud, leader) = ranch.first_tenant().await;
        let holder = ranch.add_tenant("holder", loud.group, "held").await;
        ranch.call(holder.append_with_ttl(";", Some(1_000))).await;
        ranch.set_fsync_ms(70);
        let (end, rejected) = (Instant::now() + Duration::from_secs(2), Cell::new(0));
        let flood = async |_| {
            while Instant::now() < end {
                let is_rejected = ranch.ask(leader, loud.append("x")).await.is_err();
                rejected.set(rejected.get() + u32::from(is_rejected));
            }
        };
        let read = async {
            tokio::time::sleep_until(end.into()).await;
            ranch.stale_read(leader, &holder).await
        };
        let (_, text) = tokio::join!(join_all((0..16).map(flood)), read);
        assert!(rejected.get() > 0, "the queue was never full");
        assert_eq!(text, "");
    });
}

//! R14, and the atomicity of large commands that are applied in steps.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::Method;
use ranch_proto::limit::Limit;
use ranch_proto::pattern::Pattern;
use ranch_proto::schema::range_progress::State;
use ranch_proto::schema::{
    CancelOperation, Idempotency, ListOperations, Op, PatchTenant, RangeOp, RangeProgress, Request,
    meta_command::Action, op, patch_tenant::Field, range_op, read_reply, read_request, reply,
    request::Body,
};
use ranch_proto::{Command, CommandKind, Coordinate, Directory, GroupId, NodeId, ShardError};
use ranch_sim::cluster::Host;

use crate::optional_work::wait_until_led_by;
use crate::ranch::{BRIEFLY, NODES, Ranch, others_than, simulate, wait_until};
use crate::sites::{round_trips, simulate_sites};
use crate::tenant::{Tenant, read_kind, usage_of};
use crate::tenant_moves::{begin_move, move_tenant};

const APPENDS: usize = 5_000;
/// A phext that the tenant's other requests do not use.
const OTHER_PHEXT: &str = "notes";
const OPERATION: Bytes = Bytes::from_static(&[7; 16]);

fn batch(tenant: &Tenant) -> Request {
    edited(tenant, |command| {
        command.kind = CommandKind::ops(vec![command.ops()[0].clone(); APPENDS], false);
    })
}

/// An append, after a change of its command.
fn edited(tenant: &Tenant, edit: impl FnOnce(&mut Command)) -> Request {
    let mut request = tenant.append("x");
    let Some(Body::Command(command)) = &mut request.body else { unreachable!() };
    edit(command);
    request
}

fn create_notes(tenant: &Tenant, count: usize) -> Request {
    edited(tenant, |command| {
        let note = |n| {
            let coordinate = Coordinate::parse(&format!("n{n}")).unwrap().to_key().into();
            Op { phext: OTHER_PHEXT.to_owned(), coordinate, ..command.ops()[0].clone() }
        };
        command.kind = CommandKind::ops((0..count).map(note).collect(), false);
    })
}

fn delete_notes(tenant: &Tenant, limit: u32) -> Request {
    edited(tenant, |command| {
        let (kind, phext) = (range_op::Kind::Delete.into(), OTHER_PHEXT.to_owned());
        let op = RangeOp { kind, phext, from: "*".to_owned(), limit, ..RangeOp::default() };
        command.retry.idempotency = Some(Idempotency { key: OPERATION, content: OPERATION });
        command.kind = CommandKind::Range(Box::new(op));
    })
}

async fn restart_with_limit(ranch: &Ranch, limit: Limit, value: u64) {
    ranch.cluster.set_limit(limit, value);
    for node in NODES {
        ranch.restart(node).await;
    }
}

/// The state of [`OPERATION`], and the number of its changes.
async fn progress(ranch: &Ranch, tenant: &Tenant) -> (State, u64) {
    let list = ListOperations { id: OPERATION, key_id: String::new() };
    let reply = ranch.call(tenant.query(read_request::Kind::Operations(list), false)).await;
    let read_reply::Kind::Operations(found) = read_kind(reply) else { panic!("no operations") };
    (found.operations[0].state(), found.operations[0].done.unwrap_or_default().scrolls())
}

#[test]
fn a_tenant_writes_elsewhere_during_its_own_jobs() {
    simulate(async |ranch| {
        let (tenant, _) = ranch.first_tenant().await;
        ranch.set_fsync_ms(5);
        for job in [create_notes(&tenant, APPENDS), delete_notes(&tenant, 10_000)] {
            let job = Box::pin(async { drop(ranch.call(job).await) });
            let written = ranch.write_during(&tenant, job).await;
            assert!(written.matches(';').count() > 5, "the tenant wrote only {written}");
        }
    });
}

/// Each of these jobs has more than 25 steps.
#[test]
fn the_steps_of_a_distant_leader_overlap() {
    const ROUND_TRIP: Duration = Duration::from_millis(150);

    simulate_sites(ROUND_TRIP, async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        ranch.set_fsync_ms(1);
        let jobs = [(create_notes(&tenant, 10_000), 10_001), (delete_notes(&tenant, 10_000), 1)];
        for (job, scrolls) in jobs {
            let (count, answer) = round_trips(ROUND_TRIP, ranch.ask(leader, job)).await;
            answer.unwrap();
            assert!(count < 16.0, "a job took {count} round trips");
            assert_eq!(usage_of(ranch.call(tenant.usage(false)).await).scrolls, scrolls);
        }
    });
}

#[test]
fn an_operation_outlives_its_client_its_leader_and_its_shard() {
    simulate(async |ranch| {
        let (tenant, leader) = begin_slow_deletion(ranch).await;
        ranch.restart(leader).await;
        let tenant = move_tenant(ranch, leader, &tenant, GroupId(2)).await;
        assert_eq!(progress(ranch, &tenant).await.0, State::Changing, "it has ended too early");
        ranch.set_fsync_ms(1);
        wait_until("the end", async || progress(ranch, &tenant).await == (State::Done, 300)).await;
        assert_eq!(usage_of(ranch.call(tenant.usage(false)).await).scrolls, 1);
    });
}

/// Sends the deletion with this number once. Returns its progress; `None` while it waits.
async fn try_delete(
    ranch: &Ranch,
    tenant: &Tenant,
    number: u8,
    (phext, pattern): (&str, &str),
) -> Option<RangeProgress> {
    let request = edited(tenant, |command| {
        let (kind, phext) = (range_op::Kind::Delete.into(), phext.to_owned());
        let from = Pattern::parse(pattern).unwrap().to_wire();
        let op = RangeOp { kind, phext, from, limit: 2, ..RangeOp::default() };
        let key = Bytes::from(vec![number; 16]);
        command.retry.idempotency = Some(Idempotency { content: key.clone(), key });
        command.kind = CommandKind::Range(Box::new(op));
    });
    let reply::Body::Command(result) = ranch.call(request).await else { panic!("no result") };
    result.range.map(|progress| *progress).filter(|progress| progress.operation.is_some())
}

/// Begins [`OPERATION`], which deletes 300 notes in 150 slow jobs.
async fn begin_slow_deletion(ranch: &Ranch) -> (Tenant, NodeId) {
    restart_with_limit(ranch, Limit::StepScrolls, 2).await;
    let (tenant, leader) = ranch.first_tenant().await;
    ranch.call(create_notes(&tenant, 300)).await;
    ranch.set_fsync_ms(10);
    ranch.call(delete_notes(&tenant, 2)).await;
    wait_until("the first changes", async || progress(ranch, &tenant).await.1 > 0).await;
    (tenant, leader)
}

#[test]
fn a_conflicting_operation_waits_through_a_failover_and_a_move_of_the_tenant() {
    simulate(async |ranch| {
        let (tenant, leader) = begin_slow_deletion(ranch).await;
        ranch.set_fsync_ms(40);
        let last_note =
            async |tenant: &Tenant| try_delete(ranch, tenant, 1, (OTHER_PHEXT, "n99")).await;
        assert_eq!(last_note(&tenant).await, None, "operations are interleaved");
        assert!(try_delete(ranch, &tenant, 2, ("elsewhere", "*")).await.is_some());
        ranch.kill(leader);
        assert_eq!(last_note(&tenant).await, None, "the next leader interleaves operations");
        ranch.start(leader).await;
        let moved = move_tenant(ranch, leader, &tenant, GroupId(2)).await;
        assert_eq!(last_note(&moved).await, None, "the next shard interleaves operations");
        ranch.set_fsync_ms(1);
        wait_until("its turn", async || last_note(&moved).await.is_some()).await;
        assert_eq!(last_note(&moved).await.unwrap().done.unwrap_or_default().scrolls(), 0);
        assert_eq!(progress(ranch, &moved).await, (State::Done, 300));
    });
}

#[test]
fn a_waiting_operation_keeps_its_turn_until_its_client_leaves() {
    simulate(async |ranch| {
        let (tenant, _) = begin_slow_deletion(ranch).await;
        let everything = (OTHER_PHEXT, "*");
        let has_begun = async |number| try_delete(ranch, &tenant, number, everything).await;
        ranch.set_fsync_ms(40);
        assert_eq!((has_begun(1).await, has_begun(2).await), (None, None));
        let cancel = Box::new(CancelOperation { id: OPERATION, ..CancelOperation::default() });
        ranch.call(edited(&tenant, |it| it.kind = CommandKind::Cancel(cancel))).await;
        let left = usage_of(ranch.call(tenant.usage(false)).await).scrolls;
        assert_eq!(has_begun(2).await, None, "an operation has overtaken an earlier one");

        // The client of the first one never returns.
        wait_until("its turn", async || has_begun(2).await.is_some()).await;
        ranch.set_fsync_ms(1);
        let deleted = async || has_begun(2).await.and_then(|it| it.done).unwrap_or_default();
        wait_until("all changes", async || deleted().await.scrolls() == left - 1).await;
    });
}

/// Each job takes longer than a move may hold its tenant, and the next one is already waiting.
#[test]
fn a_tenant_with_long_jobs_moves_at_the_first_attempt() {
    simulate(async |ranch| {
        restart_with_limit(ranch, Limit::StepWork, 1).await;
        let (tenant, leader) = ranch.first_tenant().await;
        ranch.set_fsync_ms(10);
        let write = async || loop {
            // The source rejects a batch that has waited too long, and all after the move.
            let _ = ranch.ask(leader, create_notes(&tenant, 500)).await;
        };
        let has_moved = |it: &Directory| {
            assert_eq!(it.tenant_moves.values().find(|it| it.failures > 0), None);
            it.tenants[&tenant.id].shard == 2
        };
        let moved = begin_move(ranch, &tenant, GroupId(2)).await;
        tokio::select! {
            _ = ranch.wait_for_directory(leader, "the move", has_moved) => {}
            _ = futures_util::future::join(write(), write()) => {}
        }
        assert_eq!(usage_of(ranch.call(moved.usage(false)).await).scrolls, 501);
    });
}

#[test]
fn the_preferred_replica_takes_over_only_after_a_long_job_and_delays_no_other() {
    simulate(async |ranch| {
        restart_with_limit(ranch, Limit::StepWork, 1).await;
        let (tenant, preferred) = ranch.first_tenant().await;
        let neighbour = ranch.add_tenant("neighbour", tenant.group, "").await;
        ranch.kill(preferred);
        let leader = ranch.wait_for_leader(&others_than(preferred), tenant.group).await;
        ranch.set_fsync_ms(20);
        let short_jobs = async {
            ranch.start(preferred).await;
            loop {
                let began = Instant::now();
                ranch.call(create_notes(&neighbour, 2)).await;
                assert!(began.elapsed() < Duration::from_millis(600), "a job has waited");
                assert_eq!(ranch.status(leader, tenant.group).await.leader, leader.0);
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        let long_job = ranch.ask_within(leader, create_notes(&tenant, 500), Duration::from_mins(1));
        tokio::select! {
            () = short_jobs => {}
            result = long_job => assert!(result.is_ok(), "the job was interrupted: {result:?}"),
        }
        wait_until_led_by(ranch, preferred, tenant.group).await;
    });
}

#[test]
fn no_replica_shows_half_of_a_batch_and_a_neighbour_writes_in_between() {
    simulate(async |ranch| {
        let (tenant, _) = ranch.first_tenant().await;
        let neighbour = ranch.add_tenant("neighbour", tenant.group, "own;").await;
        ranch.set_fsync_ms(5);
        let is_done = Cell::new(false);
        let watch = async |node| {
            while !is_done.get() {
                let revision =
                    usage_of(ranch.ask(node, tenant.usage(true)).await.unwrap()).revision;
                assert!(
                    [1, 1 + APPENDS as u64].contains(&revision),
                    "a read shows half of a batch"
                );
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        let write = ranch.write_during(&neighbour, async {
            ranch.call(batch(&tenant)).await;
            is_done.set(true);
        });
        let (written, _) = tokio::join!(write, futures_util::future::join_all(NODES.map(watch)));
        assert!(written.matches(';').count() > 5, "the neighbour wrote only {written}");
    });
}

/// Runs `waiting` during a job that holds the tenant's scroll for more than four seconds. Needs
/// steps of one change.
async fn during_long_job(ranch: &Ranch, tenant: &Tenant, waiting: impl Future<Output = ()>) {
    let mut job = create_notes(tenant, 250);
    let Some(Body::Command(command)) = &mut job.body else { unreachable!() };
    let Some(Body::Command(append)) = tenant.append("").body else { unreachable!() };
    let read = Op { kind: op::Kind::Read.into(), ..append.ops()[0].clone() };
    command.kind = CommandKind::ops([command.ops(), &[read]].concat(), false);
    let leader = ranch.wait_for_leader(&NODES, tenant.group).await;
    ranch.set_fsync_ms(20);
    let hurry = async {
        tokio::time::sleep(2 * BRIEFLY).await;
        ranch.set_fsync_ms(1);
    };
    let waiting = async {
        tokio::time::sleep(BRIEFLY / 4).await;
        let began = Instant::now();
        waiting.await;
        assert!(began.elapsed() > BRIEFLY, "the request has not waited for the job");
    };
    tokio::join!(ranch.ask(leader, job), hurry, waiting).0.unwrap();
}

/// The router gets no other reply meanwhile, so only its probes show that the node still leads.
#[test]
fn a_router_sends_a_write_only_once_while_it_waits_for_a_job() {
    simulate(async |ranch| {
        restart_with_limit(ranch, Limit::StepWork, 1).await;
        let (tenant, _) = ranch.first_tenant().await;
        let mut admin = ranch.start_router().await;
        let target = format!("/api/v2/insert?tenant={}&p=herd&c=1.1.1/1.1.1/1.1.1", tenant.id);
        let mut append = async || {
            let response = admin.send(Method::POST, &target, &[], "x;".to_owned()).await.unwrap();
            assert!(response.is_success(), "{}", response.text());
        };
        append().await;
        let attempts = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&attempts);
        ranch.cluster.lose_requests(move |from, _, request| {
            if from == Host::Router(1) && matches!(request.body, Some(Body::Command(_))) {
                counted.fetch_add(1, Relaxed);
            }
            false
        });
        Box::pin(during_long_job(ranch, &tenant, append())).await;
        assert_eq!(attempts.load(Relaxed), 1);
        assert_eq!(ranch.read(&tenant).await, "first;x;x;");
    });
}

/// R16: the write arrives while its tenant is enabled.
#[test]
fn a_waiting_write_is_refused_if_its_access_ends_meanwhile() {
    simulate(async |ranch| {
        restart_with_limit(ranch, Limit::StepWork, 1).await;
        let (tenant, leader) = ranch.first_tenant().await;
        let (id, fields) = (tenant.id.clone(), vec![Field::Enabled.into()]);
        let write = Request { is_patient: true, acts_for: id.clone(), ..tenant.append("late;") };
        let disable = async {
            tokio::time::sleep(BRIEFLY / 4).await;
            let patch = PatchTenant { id, fields, values: None };
            Box::pin(ranch.propose(Action::PatchTenant(patch))).await;
        };
        let refused = async {
            let (answer, ()) = tokio::join!(ranch.ask(leader, write), disable);
            assert!(matches!(answer, Err(ShardError::KeyRevoked)), "{answer:?}");
        };
        Box::pin(during_long_job(ranch, &tenant, refused)).await;
    });
}

/// R17: the renewal waits for longer than a rejected one is protected.
#[test]
fn a_lock_does_not_expire_while_its_renewal_waits_for_a_job() {
    simulate(async |ranch| {
        restart_with_limit(ranch, Limit::StepWork, 1).await;
        let (tenant, leader) = ranch.first_tenant().await;
        ranch.call(tenant.append_with_ttl("held;", Some(2_000))).await;
        let renewal = Request { is_patient: true, ..tenant.append_with_ttl("kept;", Some(60_000)) };
        let renew = async { drop(ranch.ask(leader, renewal).await.unwrap()) };
        Box::pin(during_long_job(ranch, &tenant, renew)).await;
        assert_eq!(ranch.read(&tenant).await, "first;held;kept;");
    });
}

/// The eight batches take several times as long as a read may wait.
#[test]
fn a_read_of_the_totals_waits_for_only_one_of_many_batches() {
    simulate(async |ranch| {
        let (tenant, _) = ranch.first_tenant().await;
        ranch.set_fsync_ms(20);
        let write = async |number| {
            let request = edited(&tenant, |command| {
                let op = Op { phext: format!("flood{number}"), ..command.ops()[0].clone() };
                command.kind = CommandKind::ops(vec![op; APPENDS], false);
            });
            ranch.call(request).await;
        };
        let read = async {
            tokio::time::sleep(BRIEFLY / 8).await;
            let changes = usage_of(ranch.call(tenant.usage(false)).await).revision - 1;
            assert!([1, 2].map(|it| it * APPENDS as u64).contains(&changes), "{changes} changes");
        };
        tokio::join!(futures_util::future::join_all((0..8).map(write)), read);
    });
}

#[test]
fn the_next_leader_finishes_a_batch_whose_client_has_left() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        ranch.set_fsync_ms(20);
        let (request, whole) = (batch(&tenant), format!("first;{}", "x".repeat(APPENDS)));
        ranch.ask_within(leader, request.clone(), BRIEFLY / 10).await.expect_err("half is done");
        ranch.kill(leader);
        assert_eq!(ranch.read(&tenant).await, whole);
        ranch.call(request).await;
        ranch.start(leader).await;
        assert_eq!(ranch.converged_text(&tenant).await, whole);
    });
}

//! R14, and the atomicity of large commands that are applied in steps.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use ranch_proto::limit::Limit;
use ranch_proto::schema::range_progress::State;
use ranch_proto::schema::{
    Command, Idempotency, ListOperations, Op, RangeOp, Request, range_op, read_reply, read_request,
    request::Body,
};
use ranch_proto::{Coordinate, Directory, GroupId};

use crate::ranch::{BRIEFLY, NODES, Ranch, simulate, wait_until};
use crate::sites::{round_trips, simulate_sites};
use crate::tenant::{Tenant, read_kind, usage_of};
use crate::tenant_moves::{begin_move, move_tenant};

const APPENDS: usize = 5_000;
/// A phext that the tenant's other requests do not use.
const OTHER_PHEXT: &str = "notes";
const OPERATION: Bytes = Bytes::from_static(&[7; 16]);

fn batch(tenant: &Tenant) -> Request {
    edited(tenant, |command| command.ops = vec![command.ops[0].clone(); APPENDS])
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
            Op { phext: OTHER_PHEXT.to_owned(), coordinate, ..command.ops[0].clone() }
        };
        command.ops = (0..count).map(note).collect();
    })
}

fn delete_notes(tenant: &Tenant, limit: u32) -> Request {
    edited(tenant, |command| {
        let (kind, phext) = (range_op::Kind::Delete.into(), OTHER_PHEXT.to_owned());
        let op = RangeOp { kind, phext, from: "*".to_owned(), limit, ..RangeOp::default() };
        command.idempotency = Some(Idempotency { key: OPERATION, content: OPERATION });
        (command.ops, command.range) = (Vec::new(), Some(Box::new(op)));
    })
}

async fn restart_with_limit(ranch: &Ranch, limit: Limit, value: u64) {
    ranch.cluster.set_limit(limit, value);
    for node in NODES {
        ranch.kill(node);
        ranch.start(node).await;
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
        restart_with_limit(ranch, Limit::StepScrolls, 2).await;
        let (tenant, leader) = ranch.first_tenant().await;
        ranch.call(create_notes(&tenant, 300)).await;
        ranch.set_fsync_ms(10);
        ranch.call(delete_notes(&tenant, 2)).await;
        wait_until("the first changes", async || progress(ranch, &tenant).await.1 > 0).await;
        ranch.kill(leader);
        ranch.start(leader).await;
        let tenant = move_tenant(ranch, leader, &tenant, GroupId(2)).await;
        assert_eq!(progress(ranch, &tenant).await.0, State::Changing, "it has ended too early");
        ranch.set_fsync_ms(1);
        wait_until("the end", async || progress(ranch, &tenant).await == (State::Done, 300)).await;
        assert_eq!(usage_of(ranch.call(tenant.usage(false)).await).scrolls, 1);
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

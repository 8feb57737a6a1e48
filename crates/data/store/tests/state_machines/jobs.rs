//! Large commands that are applied in steps.

use std::time::Duration;

use ranch_proto::limit::{Limit, lower_on_this_thread};
use ranch_proto::schema::range_op::Kind;
use ranch_proto::schema::range_progress::State;
use ranch_proto::schema::{JobState, Op, OpStatus, ReadRequest, ShardEntry};
use ranch_proto::{Command, CommandKind};
use ranch_store::{ShardExport, is_postponed};
use rocksdb::perf::PerfMetric;

use crate::garbage::stored_bytes;
use crate::parts_support::{Leader, MIB, noise};
use crate::ranges::{remove, restore, transfer};
use crate::support::*;

const NOTES: u64 = 1_500;

fn is_visible(leader: &Leader) -> bool {
    let jobs = leader.replica.reader().jobs();
    jobs.was_visible(&ReadRequest { tenant: TENANT.into(), ..ReadRequest::default() }, jobs.epoch())
}

fn notes(folder: &str, bytes: usize) -> Vec<Op> {
    (0..NOTES).map(|n| write(&format!("{folder}/n{n}"), &format!("{n:0bytes$}"))).collect()
}

#[test]
fn a_batch_in_steps_has_the_results_of_one_entry() {
    let long = "hay é\n".repeat(MIB / 3);
    let mut ops = notes("a", 100);
    ops.extend([write("w", &long), append("w", &long), append("a/n1", &long), append("x", &long)]);
    ops.extend([at_revision(3, append("a/n2", "!")), read("a/n2"), delete("a/n3")]);
    let batch = command(ops).with_scroll_max(64 << 20);
    let (mut leader, mut at_once) = (Leader::new(), Replica::new());
    assert_eq!(leader.run(&batch).results, at_once.run(1, batch.clone()).results);
    for path in ["w", "x", "a/n1", "a/n2", "a/n3"] {
        assert!(leader.replica.text(path) == at_once.text(path), "{path}");
    }
    assert!(leader.replica.machine().batch_bytes_max() < 3 * MIB);
    let retry = leader.run(&batch);
    assert!(retry.repeated_request);
    assert_eq!(retry.results, at_once.run(2, batch).results);
    leader.assert_clean_and_replicated();
}

#[test]
fn a_refused_batch_changes_nothing_and_stays_refused() {
    let mut leader = Leader::new();
    leader.propose(&command(vec![write("last", "x")]));
    let batch = command([notes("a", 10), vec![at_revision(0, write("last", "y"))]].concat());
    let first = leader.run(&batch).results;
    assert_eq!(first.last(), Some(&refused(OpStatus::OpPreconditionFailed, 1)));
    leader.propose(&command(vec![delete("last")]));
    assert_eq!(leader.run(&batch).results, first);
    assert_eq!(leader.replica.text("a/n0"), None);
    leader.assert_clean_and_replicated();
}

#[test]
fn each_step_may_have_another_leader() {
    let (mut leader, long) = (Leader::new(), "x".repeat(3 * MIB));
    let batch = command([notes("a", 100), vec![append("a/n7", &long)]].concat());
    let moved = transfer(Kind::Move, "a/", "b/");
    for (job, held, changes) in [
        (batch, "a/n0", NOTES + 1),
        (moved, "a/n0", 2 * NOTES),
        (remove("b/"), "b/n0", NOTES),
        (restore("a/", NOTES + 1), "a/n0", NOTES),
    ] {
        let before = leader.usage().revision;
        let (id, mut steps) = (leader.begin(&job), 0);
        while let Some(step) = leader.take_step(id) {
            steps += 1;
            assert_eq!(leader.propose(&step).job(), JobState::JobNone, "a duplicate");
            leader.fail_over();
            let is_open = leader.replica.reader().jobs().has_any(TENANT);
            assert_eq!(is_visible(&leader), !is_open);
            assert_eq!(is_postponed(&leader.propose(&command(vec![read(held)]))), is_open);
            let other = Command::atomic("ann", vec![write("a", "b")]);
            assert_eq!(leader.propose(&other).results[0].status(), OpStatus::OpOk);
        }
        assert!(steps > 2, "{steps} steps");
        let after = leader.usage().revision;
        assert_eq!(after - before, changes);
    }
    assert!(leader.replica.text("a/n7") == Some(format!("{:0100}{long}", 7)));
    leader.assert_clean_and_replicated();
}

#[test]
fn the_memory_of_a_move_does_not_grow_with_its_paths_and_texts() {
    let (mut leader, folder) = (Leader::new(), vec!["d".repeat(200); 4].join("/"));
    leader.run(&command(notes(&format!("a/{folder}"), 4_096)));
    let progress = leader.run(&transfer(Kind::Move, "a/", "b/")).range.unwrap();
    assert_eq!((progress.state(), progress.done.unwrap().created), (State::Done, NOTES));
    let held = leader.replica.machine().batch_bytes_max();
    assert!(held < 3 * MIB, "{held} bytes");
}

/// The keys that the database compares and the bytes that it writes for an operation on the folder
/// `a/`, for each note of 2,000 bytes.
fn cost_per_note(operation: &Command, notes: u64) -> (u64, f64) {
    let mut leader = Leader::new();
    leader.run(&command((0..notes).map(|n| write(&format!("a/n{n}"), &noise(n, 2_000))).collect()));
    let flushed_bytes = |leader: &Leader| {
        leader.replica.store().flush().unwrap();
        stored_bytes(leader.replica.store())
    };
    let before = flushed_bytes(&leader);
    let work = count_work();
    assert_eq!(leader.finish(operation), State::Done);
    let comparisons = work.metric(PerfMetric::UserKeyComparisonCount);
    (comparisons / notes, (flushed_bytes(&leader) - before) / notes as f64)
}

#[test]
fn moving_or_deleting_a_folder_takes_the_same_work_for_each_note_at_any_size() {
    // A move writes each text to its target and to the history, a deletion only to the history.
    for (operation, copies) in [(transfer(Kind::Move, "a/", "b/"), 2.0), (remove("a/"), 1.0)] {
        let [small, large] = [400, 4_000].map(|notes| cost_per_note(&operation, notes));
        assert!(large.0 < small.0 * 3 / 2, "compares {small:?} and {large:?}");
        assert!(small.1.max(large.1) < copies * 2_400.0, "writes {small:?} and {large:?}");
    }
}

#[test]
fn a_restore_leaves_the_history_within_its_budget() {
    let (mut leader, quota) = (Leader::new(), 12_000_000);
    let limited = |command: Command| command.with_quota(quota);
    leader.run(&limited(command(notes("a", 4_000))));
    leader.run(&limited(command(notes("a", 4_001))));
    assert_eq!(leader.run(&limited(restore("a/", NOTES))).range.unwrap().state(), State::Done);
    assert_eq!(leader.replica.text("a/n999").unwrap().len(), 4_000);
    let usage = leader.usage();
    assert!(usage.storage_bytes + usage.history_bytes <= quota + quota / 10, "{usage:?}");
    leader.assert_clean_and_replicated();
}

#[test]
fn a_recovery_in_the_middle_does_not_break_later_conditions() {
    let mut leader = Leader::new();
    let last = at_revision(NOTES, write(&format!("a/n{}", NOTES - 1), "end"));
    let id = leader.begin(&command([notes("a", 10), vec![last]].concat()));
    leader.take_step(id);
    leader.propose(&Command::request(TENANT, CommandKind::SkipRevisions));
    leader.finish_job(id);
    assert_eq!(leader.replica.text(&format!("a/n{}", NOTES - 1)).unwrap(), "end");
}

#[test]
fn a_recovery_skips_revisions_for_the_first_job_of_a_successor() {
    let mut leader = Leader::new();
    leader.propose(&purge(1));
    let id = leader.begin(&of(2, command(notes("a", 10))));
    leader.propose(&of(1, Command::request(TENANT, CommandKind::SkipRevisions)));
    leader.finish_job(id);
    assert!(leader.usage().revision > 1_000_000_000);
}

#[test]
fn a_recovery_ends_the_job_of_an_earlier_tenant_with_the_same_id() {
    let mut leader = Leader::new();
    let id = leader.begin(&of(1, command(notes("a", 10))));
    leader.propose(&of(2, Command::request(TENANT, CommandKind::SkipRevisions)));
    assert_eq!((leader.finish_job(id), leader.replica.text("a/n0")), (None, None));
    leader.assert_clean_and_replicated();
}

#[test]
fn a_deletion_takes_a_shared_scroll_that_an_earlier_step_has_detached() {
    lower_on_this_thread(&[(Limit::StepWork, 1)]);
    let mut leader = Leader::new();
    let old = entry(1, vec![command(vec![write("a.1.1/1.1.1/1.1.1", "shared")])]);
    leader.replica.apply(&[ShardEntry { version: 2, ..old }]);
    for _ in 0..3 {
        leader.propose(&Command::upkeep("", CommandKind::PrepareChanges));
    }
    leader.propose(&command(vec![write("a/1", "own")]));
    assert_eq!(leader.run(&remove("*")).range.unwrap().done.unwrap().deleted, 2);
    assert_eq!(leader.usage().scrolls, 0);
}

#[tokio::test]
async fn an_export_waits_for_the_end_of_a_job() {
    let mut leader = Leader::new();
    let id = leader.begin(&command(notes("a", 10)));
    leader.take_step(id);
    let store = leader.replica.store().clone();
    let mut opening = std::pin::pin!(ShardExport::open(&store, GROUP));
    let early = tokio::time::timeout(Duration::from_millis(200), &mut opening).await;
    assert!(early.is_err(), "the export has half of a batch");
    leader.finish_job(id);
    assert_eq!(opening.await.unwrap().tenants()[0].totals.as_ref().unwrap().scrolls, NOTES);
}

#[test]
fn the_parts_of_an_abandoned_command_are_dropped() {
    let mut leader = Leader::new();
    leader.propose(&in_parts(&command(notes("c", 1_000)))[0]);
    assert_eq!(leader.replica.reader().cleanup_commands(leader.now_ms + 40_000).unwrap(), []);
    leader.now_ms += 60_000;
    for cleanup in leader.replica.reader().cleanup_commands(leader.now_ms).unwrap() {
        assert!(leader.replica.store().pending_erasure().unwrap().is_none());
        leader.propose(&cleanup);
    }
    let erasure = leader.replica.store().pending_erasure().unwrap();
    assert!(erasure.is_some(), "the parts may have texts that were erased meanwhile");
    leader.assert_clean_and_replicated();
}

//! The memory to apply entries has a limit, however much stored text they touch.

use proptest::prelude::*;
use ranch_proto::command::Policy;
use ranch_proto::schema::{CommandResult, Op, OpStatus};
use ranch_proto::{Command, CommandKind};
use ranch_store::{ENTRY_LOAD_BYTES_MAX, READ_BYTES_MAX, is_postponed};

use crate::support::*;
use crate::text_rows::with_bytes_read;

const SCROLLS: usize = 40;
const LENGTH: usize = 1_000_000;
/// What an entry may load: the last text and the reads of the last command may exceed its limit.
const LOADED_MAX: u64 = ENTRY_LOAD_BYTES_MAX + READ_BYTES_MAX + 2 * LENGTH as u64;
/// What a batch may hold: 4 MiB of earlier entries, and the loaded texts with their new rows.
const HELD_MAX: u64 = (4 << 20) + 2 * LOADED_MAX;

fn place(n: usize) -> String {
    format!("log/n{n}")
}

/// A replica whose long texts were written by cluster version 3, or else by the current one.
fn filled(is_old: bool) -> Replica {
    let mut replica = Replica::new();
    let entry = if is_old { entry_without_text_rows } else { entry };
    let text = "x".repeat(LENGTH);
    for n in 0..SCROLLS {
        replica.apply(&[entry(1, vec![command(vec![write(&place(n), &text)])])]);
    }
    replica.reopen();
    replica
}

/// Proposes commands in one entry, and again while they are postponed, as a leader does.
fn run_to_end(replica: &mut Replica, commands: &[Command]) -> Vec<CommandResult> {
    let mut results = vec![CommandResult::default(); commands.len()];
    let mut left: Vec<_> = (0..commands.len()).collect();
    for _ in 0..SCROLLS + commands.len() {
        let next = entry(2, left.iter().map(|&at| commands[at].clone()).collect());
        let (mut answers, read) = with_bytes_read(|| replica.apply(&[next]));
        assert!(read < LOADED_MAX, "an entry has loaded {read} bytes");
        for (&at, answer) in left.iter().zip(answers.remove(0)) {
            results[at] = answer;
        }
        left.retain(|&at| is_postponed(&results[at]));
        if left.is_empty() {
            return results;
        }
    }
    panic!("{} commands are still postponed", left.len());
}

fn assert_held_within_limit(replica: &mut Replica) {
    let held = replica.machine().batch_bytes_max() as u64;
    assert!(held < HELD_MAX, "a batch has held {held} bytes");
    // Unlike the counters of `RocksDB`, this includes the steps of iterators.
    let [_, (_, read), _] = replica.machine().costs_max();
    assert!(read < LOADED_MAX, "an entry has read {read} bytes");
}

fn any_command() -> impl Strategy<Value = Command> {
    let op = (0..8, 0..SCROLLS).prop_map(|(kind, n)| match kind {
        0 => write(&place(n), "new"),
        1 => delete(&place(n)),
        2 => at_revision(1, append(&place(n), "if unchanged")),
        3 | 4 => read(&place(n)),
        _ => append(&place(n), "a line\n"),
    });
    let ops =
        prop_oneof![prop::collection::vec(op.clone(), 1..3), prop::collection::vec(op, 3..300)];
    let quota = prop::option::of(prop_oneof![Just(0), Just(50_000_000)]);
    (ops, any::<[bool; 2]>(), quota).prop_map(|(ops, [independent, drop_history], quota_bytes)| {
        let policy = Policy { quota_bytes, drop_history, ..Policy::default() };
        Command { policy, ..Command::request(TENANT, CommandKind::ops(ops, independent)) }
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 6, max_shrink_iters: 20, ..Default::default() })]

    #[test]
    fn for_any_valid_commands_apply_holds_less_than_the_limit(
        is_old in any::<bool>(),
        commands in prop::collection::vec(any_command(), 1..30),
    ) {
        let mut replica = filled(is_old);
        run_to_end(&mut replica, &commands);
        assert_held_within_limit(&mut replica);
    }
}

#[test]
fn an_atomic_command_on_old_texts_applies_once_and_only_moves_them_before() {
    let mut replica = filled(true);
    let all = command((0..SCROLLS).map(|n| append(&place(n), "!")).collect());
    let small = command(vec![write("other/small", "x")]);
    let answers = replica.apply(&[entry(2, vec![all.clone(), small])]).remove(0);
    assert!(is_postponed(&answers[0]));
    assert_eq!(answers[1].results[0].status(), OpStatus::OpOk, "a small write does not wait");
    assert_eq!(replica.text(&place(0)).unwrap().len(), LENGTH);
    let results = run_to_end(&mut replica, &[all]).remove(0).results;
    assert!(results.iter().all(|result| result.status() == OpStatus::OpOk));
    for n in [0, SCROLLS - 1] {
        assert!(replica.text(&place(n)).unwrap() == "x".repeat(LENGTH) + "!");
    }
    assert_held_within_limit(&mut replica);
}

#[test]
fn a_postponed_commit_keeps_its_parts() {
    let mut replica = filled(true);
    let ops: Vec<Op> = (0..SCROLLS).map(|n| append(&place(n), &"y".repeat(20_000))).collect();
    let mut parts = in_parts(&command(ops));
    let commit = parts.pop().unwrap();
    replica.apply(&[entry(2, parts)]);
    let results = run_to_end(&mut replica, &[commit]).remove(0).results;
    assert_eq!(results.len(), SCROLLS);
    assert_eq!(replica.text(&place(7)).unwrap().len(), LENGTH + 20_000);
}

/// As after a restart, when the whole log is ready to be applied.
#[test]
fn a_replay_of_many_entries_is_divided_into_batches() {
    for entry in [entry, entry_without_text_rows] {
        let mut together = Replica::new();
        let text = "x".repeat(LENGTH);
        let written = (0..SCROLLS).map(|n| write(&place(n), &text));
        let fill: Vec<_> =
            written.map(|op| entry_without_text_rows(1, vec![command(vec![op])])).collect();
        let appends = (0..SCROLLS).map(|n| entry(2, vec![command(vec![append(&place(n), "!")])]));
        let entries = [fill, appends.collect()].concat();
        together.apply(&entries);
        assert_held_within_limit(&mut together);
        // Batches also end every 16 entries, which alone would meet the general limit. A full
        // batch holds its texts twice: as they arrived, and as rows.
        let held = together.machine().batch_bytes_max();
        assert!(held < 2 * ((4 << 20) + LENGTH), "a batch has held {held} bytes");
        assert_eq!(together.rows(), Replica::after(&entries, 1).rows());
    }
}

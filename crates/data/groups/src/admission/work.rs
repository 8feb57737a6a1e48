//! Estimates how long a node works on a request.
//!
//! The constants are rounded from a release build on one core of an AMD EPYC. They need not be
//! exact: only their ratios decide the order of requests, and queues also have a timeout.
//!
//! A small command never waits for a turn. It has at most 16 KiB, or 24 operations.

use std::time::Duration;

use prost::Message as _;
use ranch_proto::Command;
use ranch_proto::command::Work;
use ranch_proto::range::step_copy_bytes;
use ranch_proto::schema::read_request::Kind;
use ranch_proto::schema::{measure_phext, move_step, op};
use ranch_raft::group::SMALL_WORK_MAX;

/// Work of one operation, without its text.
const OPERATION: Duration = Duration::from_micros(10);
/// Bytes that are logged, replicated and applied in a microsecond.
const BYTES_PER_US: u64 = 64;
/// Assumed size of a text that an operation reads, in bytes.
const READ_BYTES: u64 = 4 << 10;
/// Work of dropping expired versions of a tenant.
const EXPIRY: Duration = Duration::from_millis(5);
/// Work of deleting a tenant that has moved. A small one is deleted row by row.
const REMOVAL: Duration = Duration::from_millis(2);
/// Rows of a moving tenant that take as long as one operation.
const ROWS_PER_OPERATION: usize = 4;
/// Minimum work of a step of a range operation, so that no further command joins its entry.
const RANGE_MIN: Duration = Duration::from_millis(8);
/// Maximum work of a light command: 128 KiB, or 200 operations. It takes turns with the heavier
/// commands of its tenant instead of waiting behind them.
pub(crate) const LIGHT_MAX: Duration = Duration::from_micros(2_100);
/// Maximum scrolls of a small read.
const SMALL_SCROLLS_MAX: u32 = 128;
/// Work of a read of one scroll.
pub(crate) const LOOKUP: Duration = Duration::from_micros(10);
/// Work of a page. Time beyond this estimate is charged afterwards.
pub(crate) const PAGE: Duration = Duration::from_millis(2);
/// Work of a search. Time beyond this estimate is charged afterwards.
pub(crate) const SEARCH: Duration = Duration::from_millis(20);

/// The work of writing a number of operations and bytes.
pub(crate) fn of_write(operations: usize, bytes: u64) -> Duration {
    OPERATION * operations.max(1) as u32 + Duration::from_micros(bytes / BYTES_PER_US)
}

/// The work of a command, by the column `work` of its rules.
pub(crate) fn of_command(command: &Command) -> Duration {
    let bytes = || command.encoded_len() as u64;
    match command.kind.rules().work {
        // A job begins like a bulk command, so that it holds nothing while these wait.
        _ if command.begins_job => SMALL_WORK_MAX + of_write(1, bytes()),
        Work::Writes(operations) => of_write(operations, bytes()),
        Work::Planned(work_us) => of_write(1, bytes()) + Duration::from_micros(work_us),
        Work::Staged(commit) => {
            // The parts of a staged text are already stored as its rows, so they cost nothing.
            let bytes = if commit.write.is_some() { 0 } else { commit.length };
            of_write(commit.operations as usize, bytes)
        }
        // A move changes two scrolls for each selected scroll.
        Work::Range(range) => {
            let edits = range.links.as_ref().map_or(&[][..], |links| &links.edits);
            let edited_bytes: u64 = edits.iter().map(|edit| u64::from(edit.length)).sum();
            let operations = 2 * range.limit as usize + edits.len();
            of_write(operations, step_copy_bytes(range.limit) + edited_bytes).max(RANGE_MIN)
        }
        Work::Vectors(vectors) => {
            let rows = vectors.scrolls.iter().map(|it| it.added.len() + it.removed.len());
            of_write(rows.sum(), bytes())
        }
        Work::Cleanup => RANGE_MIN,
        Work::Expiry if command.tenant.is_empty() => of_write(1, bytes()),
        Work::Expiry => EXPIRY,
        Work::Move(step) => match &step.step {
            Some(move_step::Step::Rows(moved)) => {
                // A light piece would overtake the earlier ones, and the target would refuse it.
                let work = of_write(moved.rows.len() / ROWS_PER_OPERATION, bytes());
                if work > SMALL_WORK_MAX { work.max(LIGHT_MAX + OPERATION) } else { work }
            }
            Some(move_step::Step::Release(_) | move_step::Step::Discard(_)) => REMOVAL,
            _ => of_write(1, bytes()),
        },
        Work::Ops(ops) => {
            // An expired scroll is rarely in the cache, and the history keeps its text.
            let is_read = |kind| matches!(kind, op::Kind::Read | op::Kind::Expire);
            let reads = ops.iter().filter(|op| is_read(op.kind()) || op.new_line).count();
            // An append reads two rows, and adds one to the history and one to its text.
            let appends = ops.iter().filter(|op| op.kind() == op::Kind::Append).count();
            of_write(ops.len() + appends, bytes() + reads as u64 * READ_BYTES)
        }
    }
}

/// Whether a read asks for so much that it should not delay the other reads of its tenant.
pub(crate) fn is_bulk_read(kind: &Kind) -> bool {
    let is_unlimited = |limit| !(1..=SMALL_SCROLLS_MAX).contains(&limit);
    match kind {
        Kind::Scan(scan) => is_unlimited(scan.limit),
        Kind::Many(many) => many.scrolls.len() > SMALL_SCROLLS_MAX as usize,
        Kind::Changes(list) => {
            list.latest_until > 0 || (list.wait_ms == 0 && is_unlimited(list.limit))
        }
        Kind::Part(_) | Kind::Counts(_) | Kind::Search(_) | Kind::Differences(_) => true,
        Kind::Measure(measure) => measure.subject() != measure_phext::Subject::Version,
        Kind::Version(get) => get.part > 0,
        Kind::Upload(get) => get.range.is_some_and(|range| range.start < range.end),
        Kind::Parts(list) => list.offset > 0,
        Kind::Get(_)
        | Kind::Moment(_)
        | Kind::Usage(_)
        | Kind::Usages(_)
        | Kind::Phexts(_)
        | Kind::Operations(_)
        | Kind::Versions(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use ranch_proto::CommandKind;
    use ranch_proto::schema::Op;
    use ranch_proto::stage::{COMMAND_BYTES_MAX, CommandParts};
    use ranch_raft::group::ENTRY_WORK_TARGET;

    use super::*;

    fn command(operations: usize, bytes: usize) -> Command {
        let op = Op { kind: op::Kind::Write.into(), text: vec![0; bytes].into(), ..Op::default() };
        Command::upkeep("", CommandKind::ops(vec![op; operations], false))
    }

    #[test]
    fn many_operations_or_many_bytes_make_a_command_bulk() {
        for (operations, bytes, is_small) in
            [(1, 16_000, true), (1, 20_000, false), (20, 100, true), (30, 1, false)]
        {
            let work = of_command(&command(operations, bytes));
            assert_eq!(work <= SMALL_WORK_MAX, is_small, "{operations} of {bytes} bytes: {work:?}");
        }
    }

    /// An entry takes no further command once it has reached its target.
    #[test]
    fn the_largest_command_cannot_make_an_entry_exceed_a_mebibyte() {
        assert!(of_write(1, (1 << 20) - COMMAND_BYTES_MAX as u64) >= ENTRY_WORK_TARGET);
    }

    #[test]
    fn a_commit_costs_as_much_as_the_staged_command() {
        let whole = command(9_000, 100);
        assert_eq!(of_command(&CommandParts::new(whole.clone()).commit()), of_command(&whole));
    }
}

//! Estimates the disk space that a command takes, before it is proposed.
//!
//! Even a deletion takes space at first: the history copies each short text that is deleted or
//! replaced, and only a later compaction removes the original. Longer texts stay where they are.

use prost::Message as _;
use ranch_proto::Command;
use ranch_proto::command::Space;
use ranch_proto::schema::range_op::Kind;
use ranch_proto::schema::range_progress::State;
use ranch_proto::schema::{CommandResult, Op, RangeCounts, RangeOp, RangeProgress, op};
use ranch_proto::sizes::INLINE_MAX;
use ranch_proto::stage::STAGED_BYTES_MAX;

/// Bytes of the rows that record one change, without its text.
const CHANGE_BYTES: u64 = 384;
/// Multiple of its tenant's size that the changes of a command cannot exceed.
const SIZE_FACTOR: u64 = 8;

/// An upper bound for the space that a command takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Need {
    /// Bytes of the texts that the command brings.
    pub(super) own_bytes: u64,
    /// The number of scrolls that it may change, and the bytes of their copies and rows.
    scrolls: u64,
    scroll_bytes: u64,
    /// Bytes that must also be free, because later commands of the same write or operation need
    /// them. One that is refused halfway leaves useless parts, or half a folder.
    pub(super) announced_bytes: u64,
    /// Whether the command can be limited to fewer scrolls.
    is_divisible: bool,
}

impl Need {
    /// `stored` is the progress of the command's operation, if that has begun.
    pub(super) fn of(command: &Command, stored: Option<&RangeProgress>) -> Self {
        let changing = |scrolls: u64, own_bytes: u64| Self {
            own_bytes,
            scrolls,
            scroll_bytes: INLINE_MAX + CHANGE_BYTES,
            ..Self::default()
        };
        // The result of an empty write does not show the length of the text that it has deleted.
        let is_empty = |op: &&Op| op.kind() == op::Kind::Write && op.text.is_empty();
        let unseen_bytes = command.ops().iter().filter(is_empty).count() as u64 * INLINE_MAX;
        let whole =
            changing(command.ops().len() as u64, command.encoded_len() as u64 + unseen_bytes);
        let announcing =
            |bytes: u64| Self { announced_bytes: bytes.min(STAGED_BYTES_MAX), ..whole };
        match command.kind.rules().space {
            Space::Range(op) if !op.dry_run => Self::of_range(op, stored),
            Space::Staged(it) => changing(it.operations.into(), it.length.min(STAGED_BYTES_MAX)),
            Space::Part(stage) if stage.part == 0 => announcing(stage.length),
            Space::Upload(add) if add.offset == 0 && !add.is_resumable && !add.parts.is_empty() => {
                announcing(add.length)
            }
            Space::Ops(_) => Self { is_divisible: command.is_expiry(), ..whole },
            Space::Own | Space::Frees | Space::Range(_) | Space::Part(_) | Space::Upload(_) => {
                whole
            }
        }
    }

    fn of_range(op: &RangeOp, stored: Option<&RangeProgress>) -> Self {
        // A client's repetition continues only a refused operation, and a check only reads.
        let takes_step = |it: &RangeProgress| op.continues || it.refusal() != State::Unspecified;
        if stored.is_some_and(|it| !takes_step(it) || it.state() == State::Checking) {
            return Self::default();
        }
        let edits = op.links.iter().flat_map(|links| &links.edits);
        let unchanged = stored.filter(|it| it.done.is_none_or(|done| done.scrolls() == 0));
        let planned = unchanged.and_then(|it| it.planned);
        Self {
            own_bytes: edits.map(|edit| 2 * u64::from(edit.length)).sum(),
            scrolls: op.listed.as_ref().map_or(op.limit.into(), |it| it.moves.len() as u64),
            scroll_bytes: copies(op.kind()) * (INLINE_MAX + CHANGE_BYTES),
            announced_bytes: planned.map_or(0, |counts| bytes_of_counts(op.kind(), counts)),
            is_divisible: op.listed.is_none(),
        }
    }

    /// The bytes that the command writes in a tenant of this size.
    pub(super) fn bytes(self, size: u64) -> u64 {
        self.own_bytes + (self.scrolls * self.scroll_bytes).min(size * SIZE_FACTOR)
    }

    /// The most scrolls to which the command can be limited, so that it writes at most `bytes`.
    pub(super) fn scrolls_within(self, bytes: u64) -> Option<u32> {
        let scrolls = bytes.checked_sub(self.own_bytes)?.checked_div(self.scroll_bytes)?;
        (self.is_divisible && scrolls > 0).then_some(scrolls.min(self.scrolls) as u32)
    }
}

/// The copies of a text that an operation makes: one for the history, and one for the target.
const fn copies(kind: Kind) -> u64 {
    if matches!(kind, Kind::Delete) { 1 } else { 2 }
}

fn bytes_of_counts(kind: Kind, counts: RangeCounts) -> u64 {
    let scrolls = counts.scrolls();
    copies(kind) * (counts.bytes.min(scrolls * INLINE_MAX) + scrolls * CHANGE_BYTES)
}

/// The bytes of the rows and copies that a command has made, as far as its result shows them.
/// `kind` is that of its operation on many scrolls, if it has one.
pub(super) fn changed_bytes(kind: Kind, result: &CommandResult) -> u64 {
    match &result.range {
        Some(progress) => bytes_of_counts(kind, progress.done.unwrap_or_default()),
        None => result.results.iter().map(|it| it.bytes.min(INLINE_MAX) + CHANGE_BYTES).sum(),
    }
}

#[cfg(test)]
mod tests {
    use ranch_proto::schema::Idempotency;

    use super::*;

    const NOTE: u64 = 3_900;

    fn need(kind: Kind, running: Option<(State, u64)>) -> Need {
        let continues = running.is_some();
        let op = RangeOp { kind: kind.into(), limit: 2_000, continues, ..RangeOp::default() };
        let counts = |deleted| RangeCounts { deleted, bytes: deleted * NOTE, ..<_>::default() };
        let running = running.map(|(state, done)| RangeProgress {
            state: state.into(),
            planned: Some(counts(40_000)),
            done: Some(counts(done)),
            ..RangeProgress::default()
        });
        Need::of(&Command::range("t", op, Idempotency::default()), running.as_ref())
    }

    #[test]
    fn an_operation_needs_room_for_all_its_notes_before_it_changes_the_first() {
        assert_eq!(need(Kind::Delete, Some((State::Checking, 0))).bytes(1 << 30), 0);
        assert!(need(Kind::Delete, Some((State::Changing, 0))).announced_bytes > 40_000 * NOTE);
        assert!(need(Kind::Move, Some((State::Changing, 0))).announced_bytes > 80_000 * NOTE);
        let later = need(Kind::Delete, Some((State::Changing, 1)));
        assert!(later.announced_bytes == 0 && later.bytes(1 << 30) > 2_000 * NOTE);
    }

    #[test]
    fn a_command_is_limited_to_the_scrolls_that_fit() {
        let first = need(Kind::Delete, None);
        assert!(first.bytes(1_000) < 10_000, "a small tenant has little to copy");
        let limits = [1_000, 100_000, 1 << 30].map(|bytes| first.scrolls_within(bytes));
        assert_eq!(limits, [None, Some(22), Some(2_000)]);
    }
}

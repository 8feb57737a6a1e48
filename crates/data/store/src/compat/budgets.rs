//! History budgets before `Feature::ShortCleanups`, which limited a trim by its changes and bytes
//! instead of its work.

use ranch_proto::Command;
use ranch_proto::limit::Limit;
use ranch_proto::versions::Feature;

use crate::format::Format;
use crate::history::budget::{Budget, HISTORY_BYTES_MIN, HISTORY_QUOTA_DIVISOR, TrimCost};
use crate::history::change_rows::VERSION_COST;
use crate::history::clock::Expiry;
use crate::history::recorder::Change;

/// Maximum changes whose versions one command may drop, plus two for each of its operations. This
/// bounds the time that a command takes after the budget has shrunk.
const DROPPED_MAX: usize = 1_024;
/// Maximum changes whose versions a command may drop to free disk space. Such a command takes up to
/// a few tenths of a second.
const DROPPED_TO_FREE_SPACE_MAX: usize = 32_768;
/// A command may exceed its limit up to this many changes, until it has freed [`EXTRA_BYTES_MAX`].
/// Each trim writes a row for each affected scroll, so it is cheaper to drop small versions in
/// bulk.
const EXTRA_DROPPED_MAX: usize = 4_096;
const EXTRA_BYTES_MAX: u64 = 4 << 20;
/// Bytes of keys and change rows after which a command drops no further version.
pub(crate) const WRITTEN_BYTES_MAX: usize = 4 << 20;
/// Bytes of keys and change rows after which an entry begins no further trim.
const ENTRY_TRIM_BYTES_MAX: usize = 1 << 20;

/// Maximum changes whose versions a command drops.
#[derive(Clone, Copy)]
pub(crate) struct CountLimit(usize);

impl CountLimit {
    pub(crate) const NONE: Self = Self(usize::MAX);
    pub(crate) const FOR_EXPIRY: Self = Self(EXTRA_DROPPED_MAX);

    pub(crate) fn of(command: &Command) -> Self {
        let usual = DROPPED_MAX + 2 * command.ops().len();
        Self(if command.policy.drop_history { DROPPED_TO_FREE_SPACE_MAX } else { usual })
    }

    pub(crate) fn allows_more(self, cost: TrimCost, freed_bytes: u64) -> bool {
        let has_extra = cost.changes < EXTRA_DROPPED_MAX && freed_bytes < EXTRA_BYTES_MAX;
        cost.changes < self.0 || has_extra
    }
}

/// The budget before cluster version 4.
pub(crate) fn of_version_3(command: &Command, used_bytes: u64, expiry: Expiry) -> Budget {
    let bytes = command
        .policy
        .quota_bytes
        .map_or_else(|| used_bytes.max(HISTORY_BYTES_MIN), |quota| quota / HISTORY_QUOTA_DIVISOR);
    Budget::of_command(command, Limit::HistoryBytes.of(bytes), expiry, true)
}

/// Before cluster version 4, changes had no details, and all versions had the same overhead.
pub(crate) fn adapt_change(format: Format, change: &mut Change) {
    if !format.has(Feature::TextRows) {
        (change.details, change.overhead) = (Vec::new(), VERSION_COST as u16);
    }
}

/// The work of an entry's trims so far, if its format limits them by their work.
pub(crate) fn trim_work(format: Format, trimmed: TrimCost) -> Option<u64> {
    (format.has(Feature::TextRows) && format.has(Feature::ShortCleanups)).then_some(trimmed.work)
}

/// Whether an entry without such a limit may begin another trim.
pub(crate) fn may_begin_trim(format: Format, trimmed: TrimCost) -> bool {
    !format.has(Feature::TextRows) || trimmed.written_bytes < ENTRY_TRIM_BYTES_MAX
}

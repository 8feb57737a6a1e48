//! What a tenant's history may keep, and how much of it one command may drop.
//!
//! The budget never rejects a write, and the history does not count towards a quota.

use ranch_proto::Command;
use ranch_proto::limit::Limit;

use crate::compat::budgets::{CountLimit, WRITTEN_BYTES_MAX};
use crate::db::read::meter::ROW_WORK;
use crate::db::totals::contents_totals::ContentsTotals;
use crate::db::totals::totals_rows::ChangeTotals;
use crate::history::change_rows::VERSION_COST;
use crate::history::clock::Expiry;

/// A tenant's history may use its quota divided by this number, in addition to the part of the
/// quota that scrolls do not use.
pub const HISTORY_QUOTA_DIVISOR: u64 = 10;
/// The rows of many short versions can cost more than their texts. To pay for them, the history may
/// use the quota divided by this number instead, if the quota is at least [`ROWS_QUOTA_MIN`].
const ROWS_QUOTA_DIVISOR: u64 = 2;
const ROWS_QUOTA_MIN: u64 = 1 << 20;
/// Minimum budget of a tenant without a quota, in bytes.
pub const HISTORY_BYTES_MIN: u64 = 64 << 20;
/// Protected deletions leave the quota divided by this number to other versions.
const RESERVE_QUOTA_DIVISOR: u64 = 2 * HISTORY_QUOTA_DIVISOR;
/// Without a quota, they leave the same share of the budget.
const RESERVE_DIVISOR: u64 = RESERVE_QUOTA_DIVISOR + 2;
/// Time for which a deleted scroll is protected.
pub(super) const PROTECTION_MS: u64 = 24 * 3_600_000;
/// Multiple of a tenant's quota or size that its history may take during a restore.
const PINNED_FACTOR: u64 = 3;
/// Work after which an entry drops no further version: a few milliseconds.
const SLICE_WORK: u64 = 2_048 * ROW_WORK;
/// The same limit while the history exceeds its budget.
const URGENT_WORK: u64 = 4 * SLICE_WORK;
/// Work that a large command may spend on each of its operations instead, so that it drops as many
/// versions as it adds.
const OPERATION_WORK: u64 = 8 * ROW_WORK;
/// Bytes of keys after which a command deletes no further text that is too large for the history.
/// Later trims delete the remaining ones.
const TEXT_KEY_BYTES_MAX: usize = 512 << 10;

/// The order in which a full history drops versions.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Order {
    /// Up to cluster version 5.
    OldestFirst,
    /// Cluster version 6.
    LargestFirst,
    /// Cluster version 7; see [`crate::compat::shares`].
    Shares,
    /// See [`super::eviction`].
    Protection,
}

/// The budget of a tenant's history after a command.
#[derive(Clone, Copy)]
pub(crate) struct Budget {
    bytes: u64,
    /// The part of `bytes` that protected deletions may not take, and the part that they take.
    reserve: u64,
    protected: u64,
    expiry: Expiry,
    /// Limits the trim if `entry_work` is `None`.
    count_limit: CountLimit,
    /// Whether the rules of cluster version 3 apply.
    is_legacy: bool,
    /// Whether `Feature::KeptPrefixes` applies.
    keeps_prefixes: bool,
    order: Order,
    /// Number of operations of the command.
    operations: u64,
    /// The work of the entry's earlier trims; `None` without `Feature::ShortCleanups`.
    entry_work: Option<u64>,
}

/// What a trim has done so far.
#[derive(Clone, Copy, Default)]
pub(crate) struct TrimCost {
    /// Number of dropped changes.
    pub(crate) changes: usize,
    /// Bytes of the keys and change rows that it adds to the batch.
    pub(crate) written_bytes: usize,
    /// Its work, in the unit of [`crate::db::read::meter`].
    pub(crate) work: u64,
}

/// The budget of a tenant without a quota, which has recently used up to `peak_bytes`.
pub(super) fn bytes_without_quota(peak_bytes: u64) -> u64 {
    (peak_bytes + peak_bytes / HISTORY_QUOTA_DIVISOR).max(HISTORY_BYTES_MIN)
}

impl Budget {
    /// Drops all versions and the whole journal, however long that takes.
    pub(crate) const NONE: Self = Self {
        bytes: 0,
        reserve: 0,
        protected: 0,
        expiry: Expiry::by_age(u64::MAX),
        count_limit: CountLimit::NONE,
        is_legacy: true,
        keeps_prefixes: false,
        order: Order::OldestFirst,
        operations: 0,
        entry_work: None,
    };

    /// The budget of a tenant that uses `used_bytes`, and has recently used up to `peak_bytes`. The
    /// budget is large enough to keep all scrolls if they are deleted. It has room for the rows of
    /// this number of `changes`.
    pub(crate) fn new(
        command: &Command,
        (used_bytes, peak_bytes): (u64, u64),
        changes: u64,
        expiry: Expiry,
    ) -> Self {
        let margin = |quota: u64| {
            let for_rows = changes.saturating_mul(VERSION_COST).min(quota / ROWS_QUOTA_DIVISOR);
            (quota / HISTORY_QUOTA_DIVISOR).max(if quota < ROWS_QUOTA_MIN { 0 } else { for_rows })
        };
        let bytes = command.policy.quota_bytes.map_or_else(
            || bytes_without_quota(peak_bytes),
            |quota| quota.saturating_sub(used_bytes).saturating_add(margin(quota)),
        );
        Self::of_command(command, Limit::HistoryBytes.of(bytes), expiry, false)
    }

    /// The budget while a restore takes several steps. The restored scrolls and the versions that
    /// they replace must not evict the versions that later steps need.
    pub(crate) fn pinned(command: &Command, peak_bytes: u64, expiry: Expiry) -> Self {
        let bytes = command.policy.quota_bytes.unwrap_or(0).max(peak_bytes).max(HISTORY_BYTES_MIN);
        let expiry = expiry.keeping(Some(u64::MAX));
        Self::of_command(command, bytes.saturating_mul(PINNED_FACTOR), expiry, false)
    }

    /// Drops expired versions only.
    pub(crate) fn unlimited(expiry: Expiry) -> Self {
        let count_limit = CountLimit::FOR_EXPIRY;
        Self { bytes: u64::MAX, expiry, count_limit, is_legacy: false, ..Self::NONE }
    }

    /// Continues the trim of an earlier write, whose budget had this size. Nothing expires, because
    /// the tenant's retention is not known.
    pub(crate) fn continued(bytes: u64, reserve: u64, expiry: Expiry) -> Self {
        let unlimited = Self::unlimited(expiry.keeping(Some(u64::MAX)));
        Self { bytes, reserve, keeps_prefixes: true, ..unlimited }
    }

    /// The size with which later entries may continue a trim. The empty budget on a full disk
    /// applies only to its own command.
    pub(crate) fn bytes_to_continue(self) -> Option<u64> {
        Some(self.bytes).filter(|bytes| *bytes > 0)
    }

    pub(crate) fn of_command(
        command: &Command,
        bytes: u64,
        expiry: Expiry,
        is_legacy: bool,
    ) -> Self {
        let bytes = if command.policy.drop_history { 0 } else { bytes };
        let count_limit = CountLimit::of(command);
        let operations = command.ops().len() as u64;
        let of_quota = |quota: u64| (quota / RESERVE_QUOTA_DIVISOR).min(bytes / 2);
        let reserve = command.policy.quota_bytes.map_or(bytes / RESERVE_DIVISOR, of_quota);
        Self { bytes, reserve, expiry, count_limit, is_legacy, operations, ..Self::NONE }
    }

    /// Limits the work of all trims of an entry, of which `entry_work` is already done.
    pub(crate) fn after_work(self, entry_work: Option<u64>) -> Self {
        Self { entry_work, ..self }
    }

    pub(crate) fn after_more_work(self, work: u64) -> Self {
        self.after_work(self.entry_work.map(|before| before + work))
    }

    pub(crate) fn keeping_prefixes(self, keeps_prefixes: bool) -> Self {
        Self { keeps_prefixes, ..self }
    }

    pub(crate) fn in_order(self, order: Order) -> Self {
        Self { order, ..self }
    }

    pub(crate) fn order(self) -> Order {
        self.order
    }

    /// Whether versions are indexed, so that they can be dropped before older ones.
    pub(crate) fn uses_index(self) -> bool {
        self.order != Order::OldestFirst
    }

    pub(crate) fn bytes(self) -> u64 {
        self.bytes
    }

    pub(crate) fn reserve(self) -> u64 {
        self.reserve
    }

    pub(crate) fn protected_bytes_max(self) -> u64 {
        self.bytes.saturating_sub(self.reserve)
    }

    /// The same budget while protected deletions have this size.
    pub(crate) fn beside(self, protected_bytes: u64) -> Self {
        Self { protected: protected_bytes.min(self.protected_bytes_max()), ..self }
    }

    /// The bytes for unprotected versions.
    pub(crate) fn room(self) -> u64 {
        self.bytes - self.protected
    }

    /// Whether a deletion at this time is recent enough to be protected.
    pub(crate) fn protects(self, stamp_ms: u64) -> bool {
        let period_ms = self.expiry.history_ms.min(PROTECTION_MS);
        !self.expiry.keeping(Some(period_ms)).has_expired(stamp_ms)
    }

    /// The time since a change. A stamp from a clock that was far ahead counts as old.
    pub(crate) fn age_ms(self, stamp_ms: u64) -> u64 {
        self.expiry.stamp_ms.abs_diff(stamp_ms)
    }

    /// Adds room for what [accounts](super::undo_accounts) pay for, unless nothing may be kept.
    pub(crate) fn enlarged_by(self, bytes: u64) -> Self {
        Self { bytes: if self.bytes == 0 { 0 } else { self.bytes.saturating_add(bytes) }, ..self }
    }

    /// The same rules, but with room for all versions.
    pub(crate) fn without_limit(self) -> Self {
        Self { bytes: u64::MAX, ..self }
    }

    /// The size of a history. The other methods call it `bytes`. Where nothing may be kept, bytes
    /// that scrolls share make no room.
    pub(crate) fn charged_bytes(self, totals: &ChangeTotals, contents: &ContentsTotals) -> u64 {
        let least = if self.bytes == 0 { totals.history_bytes } else { 0 };
        totals.bytes_with(contents).max(least)
    }

    /// Bytes that the history may keep of a text that is too large, for the versions from before
    /// its last appends. `bytes` does not include the text. Even a full history has some room.
    pub(crate) fn prefix_room(self, bytes: u64) -> u64 {
        let free_bytes = self.trimmed_bytes().saturating_sub(bytes);
        if self.keeps_prefixes { free_bytes.max(self.room() / 16) } else { 0 }
    }

    pub(crate) fn is_exceeded_by(self, bytes: u64) -> bool {
        bytes > self.bytes
    }

    /// Whether the history must drop versions, because of its size or of their age.
    pub(crate) fn is_exceeded(self, totals: &ChangeTotals, contents: &ContentsTotals) -> bool {
        self.is_exceeded_by(self.charged_bytes(totals, contents))
            || self.expiry.is_due(totals.history_since_ms)
            || self.expiry.is_due(contents.protected_since_ms())
    }

    /// Whether a version of this cost exceeds the budget even after all older versions are dropped.
    pub(crate) fn cannot_keep(self, cost: u64, bytes: u64) -> bool {
        !self.is_legacy && bytes > self.bytes && cost > self.trimmed_bytes() - self.protected
    }

    /// Whether a trim that has already freed `freed_bytes` may drop another version.
    pub(crate) fn allows_more(self, cost: TrimCost, freed_bytes: u64, bytes: u64) -> bool {
        let Some(entry_work) = self.entry_work else {
            return self.count_limit.allows_more(cost, freed_bytes)
                && self.allows_writing(cost.written_bytes);
        };
        let urgent_work = URGENT_WORK.max(self.operations * OPERATION_WORK);
        let is_urgent = bytes > self.bytes;
        entry_work + cost.work < if is_urgent { urgent_work } else { SLICE_WORK }
    }

    /// Whether a command may drop more versions after it has added `written_bytes` to the batch
    /// for that purpose.
    pub(crate) fn allows_writing(self, written_bytes: usize) -> bool {
        let max = if self.entry_work.is_some() { TEXT_KEY_BYTES_MAX } else { WRITTEN_BYTES_MAX };
        self.is_legacy || written_bytes < max
    }

    pub(crate) fn has_expired(self, stamp_ms: u64) -> bool {
        self.expiry.has_expired(stamp_ms)
    }

    /// Whether a trim should free more. The history had `bytes_before` when the trim began.
    pub(crate) fn needs_room(self, bytes: u64, bytes_before: u64) -> bool {
        bytes_before > self.bytes && bytes > self.trimmed_bytes()
    }

    /// Once the budget is exceeded, a sixteenth of the room is freed, so that most writes drop
    /// nothing.
    fn trimmed_bytes(self) -> u64 {
        self.bytes - self.room() / 16
    }
}

//! What a tenant's history may keep, and how much of it one command may drop.

use ranch_proto::limit::Limit;
use ranch_proto::schema::Command;

use crate::db::totals_rows::ChangeTotals;
use crate::history::clock::Expiry;

/// A tenant's history may use its quota divided by this number, in addition to the part of the
/// quota that scrolls do not use.
pub const HISTORY_QUOTA_DIVISOR: u64 = 10;
/// Minimum budget of a tenant without a quota, in bytes.
pub const HISTORY_BYTES_MIN: u64 = 64 << 20;
/// Multiple of a tenant's quota or size that its history may take during a restore.
const PINNED_FACTOR: u64 = 3;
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
const WRITTEN_BYTES_MAX: usize = 4 << 20;

/// The budget of a tenant's history after a command.
#[derive(Clone, Copy)]
pub(crate) struct Budget {
    bytes: u64,
    expiry: Expiry,
    /// Maximum changes whose versions the command drops.
    dropped_max: usize,
    /// Whether the rules of cluster version 3 apply.
    is_legacy: bool,
    /// Whether `Feature::KeptPrefixes` applies.
    keeps_prefixes: bool,
}

impl Budget {
    /// Drops all versions and the whole journal, however long that takes.
    pub(crate) const NONE: Self = Self {
        bytes: 0,
        expiry: Expiry::by_age(u64::MAX),
        dropped_max: usize::MAX,
        is_legacy: true,
        keeps_prefixes: false,
    };

    /// The budget of a tenant that uses `used_bytes`, and has recently used up to `peak_bytes`. The
    /// budget is large enough to keep all scrolls if they are deleted.
    pub(crate) fn new(command: &Command, used_bytes: u64, peak_bytes: u64, expiry: Expiry) -> Self {
        let bytes = command.quota_bytes.map_or_else(
            || (peak_bytes + peak_bytes / HISTORY_QUOTA_DIVISOR).max(HISTORY_BYTES_MIN),
            |quota| quota.saturating_sub(used_bytes).saturating_add(quota / HISTORY_QUOTA_DIVISOR),
        );
        Self::of_command(command, Limit::HistoryBytes.of(bytes), expiry, false)
    }

    /// The budget while a restore takes several steps. The restored scrolls and the versions that
    /// they replace must not evict the versions that later steps need.
    pub(crate) fn pinned(command: &Command, peak_bytes: u64, expiry: Expiry) -> Self {
        let bytes = command.quota_bytes.unwrap_or(0).max(peak_bytes).max(HISTORY_BYTES_MIN);
        let expiry = expiry.keeping(Some(u64::MAX));
        Self::of_command(command, bytes.saturating_mul(PINNED_FACTOR), expiry, false)
    }

    /// The budget before cluster version 4.
    pub(crate) fn legacy(command: &Command, used_bytes: u64, expiry: Expiry) -> Self {
        let bytes = command.quota_bytes.map_or_else(
            || used_bytes.max(HISTORY_BYTES_MIN),
            |quota| quota / HISTORY_QUOTA_DIVISOR,
        );
        Self::of_command(command, Limit::HistoryBytes.of(bytes), expiry, true)
    }

    /// Drops expired versions only.
    pub(crate) fn unlimited(expiry: Expiry) -> Self {
        let dropped_max = EXTRA_DROPPED_MAX;
        Self { bytes: u64::MAX, expiry, dropped_max, is_legacy: false, keeps_prefixes: false }
    }

    fn of_command(command: &Command, bytes: u64, expiry: Expiry, is_legacy: bool) -> Self {
        let (bytes, dropped_max) = if command.drop_history {
            (0, DROPPED_TO_FREE_SPACE_MAX)
        } else {
            (bytes, DROPPED_MAX + 2 * command.ops.len())
        };
        Self { bytes, expiry, dropped_max, is_legacy, keeps_prefixes: false }
    }

    pub(crate) fn keeping_prefixes(self, keeps_prefixes: bool) -> Self {
        Self { keeps_prefixes, ..self }
    }

    /// Bytes that the history may keep of a text that is too large, for the versions from before
    /// its last appends. `totals` does not include the text. Even a full history has some room.
    pub(crate) fn prefix_room(self, totals: &ChangeTotals) -> u64 {
        let free_bytes = self.trimmed_bytes().saturating_sub(totals.history_bytes);
        if self.keeps_prefixes { free_bytes.max(self.bytes / 16) } else { 0 }
    }

    pub(crate) fn is_exceeded(self, totals: &ChangeTotals) -> bool {
        totals.history_bytes > self.bytes || self.expiry.is_due(totals.history_since_ms)
    }

    /// Whether a version of this cost exceeds the budget even after all older versions are dropped.
    pub(crate) fn cannot_keep(self, cost: u64, totals: &ChangeTotals) -> bool {
        !self.is_legacy && totals.history_bytes > self.bytes && cost > self.trimmed_bytes()
    }

    /// Whether a command that has already dropped `changes` and `bytes` may drop another version.
    pub(crate) fn allows_more(self, changes: usize, bytes: u64) -> bool {
        changes < self.dropped_max || (changes < EXTRA_DROPPED_MAX && bytes < EXTRA_BYTES_MAX)
    }

    /// Whether a command may drop more versions after its trimming has added `written_bytes` to the
    /// batch.
    pub(crate) fn allows_writing(self, written_bytes: usize) -> bool {
        self.is_legacy || written_bytes < WRITTEN_BYTES_MAX
    }

    /// Whether to drop a version that was replaced at `stamp_ms`. The history had `bytes_before`
    /// when the trim began.
    pub(crate) fn drops(self, stamp_ms: u64, totals: &ChangeTotals, bytes_before: u64) -> bool {
        self.expiry.has_expired(stamp_ms)
            || (bytes_before > self.bytes && totals.history_bytes > self.trimmed_bytes())
    }

    /// Once the budget is exceeded, a sixteenth of it is freed, so that most writes drop nothing.
    fn trimmed_bytes(self) -> u64 {
        self.bytes - self.bytes / 16
    }
}

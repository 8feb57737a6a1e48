//! Rules of the write path that earlier cluster versions lacked. All of them hold for new entries.

use ranch_proto::Coordinate;
use ranch_proto::schema::Op;
use ranch_proto::sizes::INLINE_MAX;
use ranch_proto::versions::Feature;

use crate::db::totals::totals_rows::{SizeTotals, UsageRow};
use crate::format::Format;
use crate::history::budget::Order;

impl Format {
    /// Whether a new text of this length gets its own rows.
    pub(crate) const fn needs_rows(self, length: u64) -> bool {
        self.has(Feature::TextRows) && length > INLINE_MAX
    }

    /// Whether the bytes that an entry loads and copies are limited.
    pub(crate) const fn limits_loads(self) -> bool {
        self.has(Feature::TextRows)
    }

    /// Whether long names count towards the quota.
    pub(crate) const fn counts_names(self) -> bool {
        self.has(Feature::TextRows)
    }

    /// Whether a cleanup command drops the parts of abandoned commands.
    pub(crate) const fn drops_abandoned_parts(self) -> bool {
        self.has(Feature::Jobs)
    }

    /// Whether the shard records each tenant's last erasure.
    pub(crate) const fn records_marks(self) -> bool {
        self.has(Feature::LastMarks)
    }

    /// Whether the history clock records since when it has not jumped.
    pub(crate) const fn confirms_time(self) -> bool {
        self.has(Feature::ConfirmedTime)
    }

    /// Whether an entry forgets only a few request ids and idempotency keys.
    pub(crate) const fn limits_cleanups(self) -> bool {
        self.has(Feature::ShortCleanups)
    }

    /// The last entry that counts as forgotten, if the shard begins to refuse commands by their age
    /// at the entry `index`. Its request ids are complete from the entry `remembered` on.
    pub(crate) fn counts_as_forgotten(self, index: u64, remembered: u64) -> Option<u64> {
        let first = if self.has(Feature::RememberedCommandAge) { remembered } else { index };
        self.has(Feature::CommandAge).then_some(first.saturating_sub(1))
    }

    /// The order for a tenant that can have contents. A new leader may still propose entries of the
    /// previous cluster version, which must not drop protected deletions.
    pub(crate) const fn eviction_order(self, usage: &UsageRow) -> Order {
        if self.has(Feature::ProtectedDeletions) || usage.contents.protected.is_some() {
            Order::Protection
        } else if self.has(Feature::HistoryShares) {
            Order::Shares
        } else {
            Order::LargestFirst
        }
    }

    /// Whether long texts have their own rows, and a retry can get an earlier version.
    pub(crate) const fn has_text_rows(self) -> bool {
        self.has(Feature::TextRows)
    }

    /// Whether files and long texts are lists of parts, and versions have attributes.
    pub(crate) const fn has_parts(self) -> bool {
        self.has(Feature::Parts)
    }

    /// Whether a phext's totals record its last change.
    pub(crate) const fn records_phext_changes(self) -> bool {
        self.has(Feature::PhextChanges)
    }

    /// Whether paths that resemble a coordinate are stored without padding.
    pub(crate) const fn has_literal_paths(self) -> bool {
        self.has(Feature::LiteralPaths)
    }

    /// Whether the texts that a batch with writes has read are kept for its retries.
    pub(crate) const fn keeps_reads(self) -> bool {
        self.has(Feature::KeptReads)
    }

    /// Whether a text's short versions stay when it grows too large for the history.
    pub(crate) const fn keeps_prefixes(self) -> bool {
        self.has(Feature::KeptPrefixes)
    }

    /// Whether a full history protects recent deletions.
    pub(crate) const fn protects_deletions(self) -> bool {
        self.has(Feature::ProtectedDeletions)
    }

    /// Whether idle uploads are evicted when their tenant needs the room.
    pub(crate) const fn evicts_uploads(self) -> bool {
        self.has(Feature::UploadEviction)
    }

    /// Whether the shard stores operations, and a job holds only its spans.
    pub(crate) const fn stores_operations(self) -> bool {
        self.has(Feature::Operations)
    }

    /// Whether a restore puts back expiries, and no operation reaches the quota midway.
    pub(crate) const fn restores_completely(self) -> bool {
        self.has(Feature::CompleteRestores)
    }

    /// Whether an undo by key can reverse a shortened expiry.
    pub(crate) const fn undoes_expiries(self) -> bool {
        self.has(Feature::CompleteUndo)
    }

    /// Whether the shard records where scrolls have moved from.
    pub(crate) const fn records_move_sources(self) -> bool {
        self.has(Feature::MoveSources)
    }

    /// Whether an erasure follows moves and restores, and may have a scope.
    pub(crate) const fn erases_across_moves(self) -> bool {
        self.has(Feature::ErasureAcrossMoves)
    }

    /// Whether an erasure can select its scrolls by a pattern.
    pub(crate) const fn erases_recursively(self) -> bool {
        self.has(Feature::RecursiveErasure)
    }

    /// Whether a folder's erasure lists the copied versions once, and reads few addresses ahead.
    pub(crate) const fn erases_linearly(self) -> bool {
        self.has(Feature::LinearErasures)
    }

    /// Whether the parts of an abandoned staged command are marked for erasure.
    pub(crate) const fn erases_staging(self) -> bool {
        self.has(Feature::ErasedStaging)
    }

    /// Whether a version that a move or a restore replaces keeps its own text.
    pub(crate) const fn separates_texts(self) -> bool {
        self.has(Feature::SeparateTexts)
    }

    /// Whether the changes of a folder move record the folder's old and new path.
    pub(crate) const fn records_folder_moves(self) -> bool {
        self.has(Feature::FolderMoves)
    }

    /// Whether a touch of a missing scroll leaves its idempotency key unused.
    pub(crate) const fn refuses_missing_touches(self) -> bool {
        self.has(Feature::RefusedTouches)
    }

    /// Whether a recovery leaves the totals of purged tenants empty.
    pub(crate) const fn recovery_skips_purged(self) -> bool {
        self.has(Feature::LossMarks)
    }

    /// Whether a recovery sets rows aside before it removes them.
    pub(crate) const fn recovery_sets_aside(self) -> bool {
        self.has(Feature::SetAside)
    }

    /// Whether a coordinate key is of a kind that the format can store.
    pub(crate) fn accepts_key(self, key: &[u8]) -> bool {
        (self.has(Feature::ExactPaths) || !Coordinate::is_path_key(key))
            && (self.has(Feature::LiteralPaths) || !Coordinate::is_literal_key(key))
    }

    /// Whether a router has sent operations before the leader has learnt their cluster version.
    pub(crate) fn is_too_old_for(self, ops: &[Op]) -> bool {
        let is_early = |op: &Op| {
            let has_parts = op.uploaded.is_some() || op.attributes.is_some();
            (op.is_file() && !self.has(Feature::Files))
                || (op.new_line && !self.has(Feature::NewLines))
                || (has_parts && !self.has(Feature::Parts))
        };
        self.is_old() && ops.iter().any(is_early)
    }
}

/// Records in a tenant's totals up to which revision its scrolls have the forms of earlier
/// releases. `op` is about to change a scroll, and may restore such a scroll from a backup.
pub(crate) fn upgrade_totals(format: Format, op: &Op, usage: &mut UsageRow) {
    if format.has(Feature::ExactPaths) {
        let until = usage.paths_shared_until.get_or_insert(usage.revision);
        *until = (*until).max(shared_revision(op));
    }
    if format.has(Feature::TextRows) {
        let sizes = usage.sizes.get_or_insert(SizeTotals::starting_after(usage.revision));
        if format.has(Feature::LiteralPaths) {
            let until = sizes.padded_until.get_or_insert(usage.revision);
            *until = (*until).max(padded_revision(op));
        }
    }
}

/// The revision of a scroll from a backup that several paths led to; 0 for any other operation.
fn shared_revision(op: &Op) -> u64 {
    op.restored.filter(|_| op.shared_path).map_or(0, |restored| restored.revision)
}

/// The revision of a scroll from a backup that may have been stored with padding; 0 for any other
/// operation.
fn padded_revision(op: &Op) -> u64 {
    let is_padded = |_: &_| !op.literal_name && Coordinate::is_padded_key(&op.coordinate);
    op.restored.filter(is_padded).map_or(0, |restored| restored.revision)
}

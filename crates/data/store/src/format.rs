//! The format by which a shard applies an entry.
//!
//! Logs and rows of every release are still opened, so apply keeps the rules of every cluster
//! version. Most rules follow the version of the entry alone. Two features change how rows are
//! stored, and so stay in force once a shard has begun to use them, even for the entry of a leader
//! that had not learnt the cluster version yet. The same holds for the history of a tenant that has
//! contents, which its totals record.

use ranch_proto::versions::Feature;

/// Entries below this cluster version pass `compat::entries`, which records no attempts. Changing
/// it would change the rows that stored entries produce.
const OLD_BELOW: u32 = 8;

/// The rules for one entry. All replicas derive the same format from the entry and their rows.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Format {
    version: u32,
    changes: bool,
    text_rows: bool,
}

impl Format {
    /// For the check of a job, whose changes are never written, and so need no history.
    pub(crate) const FOR_CHECKS: Self =
        Self { changes: false, ..Self::of_version(Feature::Jobs.since()) };

    /// For the idempotency keys of the meta group, which are stored like a shard's.
    pub(crate) const FOR_META: Self = Self::of_version(Feature::AdminIdempotency.since());

    /// The format of an entry in a shard that has only had entries of this cluster version.
    pub(crate) const fn of_version(version: u32) -> Self {
        let changes = version >= Feature::Changes.since();
        Self { version, changes, text_rows: version >= Feature::TextRows.since() }
    }

    /// The format of an entry in a shard that has begun to use `Feature::Changes` and
    /// `Feature::TextRows`, or has not. Both are the same for all entries of a batch.
    pub(crate) const fn of_entry(version: u32, changes: bool, text_rows: bool) -> Self {
        Self { version, changes, text_rows }
    }

    /// Whether the entry is older than [`OLD_BELOW`], or its shard is still upgrading its rows.
    pub(crate) const fn is_old(self) -> bool {
        self.version < OLD_BELOW || !self.text_rows
    }

    /// Whether changes are recorded in the history.
    pub(crate) const fn records_changes(self) -> bool {
        self.changes
    }

    pub(crate) const fn has(self, feature: Feature) -> bool {
        match feature {
            Feature::Changes => self.changes,
            Feature::TextRows => self.text_rows,
            Feature::PhextChanges if self.text_rows => true,
            Feature::Parts if !self.text_rows => false,
            _ => self.version >= feature.since(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rows_of_a_shard_decide_how_it_stores_and_the_entry_decides_the_rest() {
        let of_late_leader = Format::of_entry(2, true, true);
        let stored = [Feature::Changes, Feature::TextRows, Feature::PhextChanges];
        assert!(stored.iter().all(|feature| of_late_leader.has(*feature)));
        assert!(!of_late_leader.has(Feature::ExactPaths));
        let first_after_upgrade = Format::of_entry(5, false, false);
        assert!(first_after_upgrade.has(Feature::Jobs));
        assert!(!first_after_upgrade.has(Feature::TextRows));
    }
}

//! The totals of a tenant's parts, contents and uploads. They are stored with its other totals.

use prost::Message;

/// All zero for a tenant that has never used `Feature::Parts`.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct ContentsTotals {
    /// The number of the newest contents. No number is used twice.
    #[prost(uint64, tag = "1")]
    pub(crate) last_number: u64,
    /// Bytes of all parts, and the cost of the rows that list them.
    #[prost(uint64, tag = "2")]
    pub(crate) stored_bytes: u64,
    /// The size of the contents that the history does not pay for: those of scrolls and uploads,
    /// and those that are being freed. Parts that several of them have count several times.
    #[prost(uint64, tag = "3")]
    pub(crate) exempt_bytes: u64,
    /// Bytes of the parts that are also own rows of a scroll or a version.
    #[prost(uint64, tag = "4")]
    pub(crate) lent_bytes: u64,
    /// The contents on top of the stack of those to free; 0 if it is empty.
    #[prost(uint64, tag = "5")]
    pub(crate) next_to_free: u64,
    /// Number of list rows of the contents on that stack.
    #[prost(uint64, tag = "6")]
    pub(crate) unfreed_parts: u64,
    /// Whether the node must erase its files once that stack is empty.
    #[prost(bool, tag = "7")]
    pub(crate) is_erasing: bool,
    /// Number of entries in the [version index](crate::history::version_index).
    #[prost(uint64, tag = "8")]
    pub(crate) indexed_versions: u64,
    /// The last revision that replaced a version which was dropped before older ones.
    #[prost(uint64, tag = "9")]
    pub(crate) dropped_until: u64,
    #[prost(uint64, tag = "10")]
    pub(crate) uploads: u64,
    /// The full size of all uploads.
    #[prost(uint64, tag = "11")]
    pub(crate) upload_bytes: u64,
    /// Bytes of the quota that uploads have reserved.
    #[prost(uint64, tag = "12")]
    pub(crate) reserved_bytes: u64,
    /// Uploads with numbers up to this one began before the last erasure of versions, and may hold
    /// the parts of an erased text.
    #[prost(uint64, tag = "13")]
    pub(crate) erased_uploads_until: u64,
    /// The history's budget at the last write, while a trim waits for its parts to be freed. The
    /// trim gains less than it has expected if other versions share them.
    #[prost(uint64, optional, tag = "14")]
    pub(crate) trim_budget: Option<u64>,
    /// The full size of the versions in two of the index's queues, whatever parts they share.
    #[prost(uint64, tag = "20")]
    pub(crate) small_replaced_bytes: u64,
    #[prost(uint64, tag = "21")]
    pub(crate) large_replaced_bytes: u64,
    /// Bytes of large versions that are not in contents, minus those of small versions that are.
    #[prost(sint64, tag = "22")]
    pub(crate) large_correction: i64,
    /// The revisions before which three of the queues are empty. A seek begins there, and so skips
    /// the tombstones of dropped entries.
    #[prost(uint64, tag = "23")]
    pub(crate) small_replaced_from: u64,
    #[prost(uint64, tag = "24")]
    pub(crate) large_replaced_from: u64,
    #[prost(uint64, tag = "25")]
    pub(crate) large_deleted_from: u64,
    /// `None` until the first protected deletion.
    #[prost(message, optional, tag = "26")]
    pub(crate) protected: Option<ProtectedTotals>,
    /// `None` until the first change by a key without the right to erase.
    #[prost(message, optional, tag = "30")]
    pub(crate) undo: Option<UndoTotals>,
}

/// The totals of a tenant's [accounts](crate::history::undo_accounts).
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct UndoTotals {
    /// The sum of all accounts.
    #[prost(uint64, tag = "1")]
    pub(crate) bytes: u64,
    /// The account that has changed last, and its bytes. It has no row, so a busy key writes none.
    #[prost(fixed64, tag = "2")]
    pub(crate) account: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) account_bytes: u64,
    /// Bytes that keys with accounts have added to the scrolls. They do not shrink the budget.
    #[prost(uint64, tag = "4")]
    pub(crate) growth_bytes: u64,
    /// The last account whose touch has shortened a scroll's life, and the tenant's revision then.
    /// No change records a touch, so this account pays for the expiry of all older versions.
    #[prost(fixed64, tag = "5")]
    pub(crate) toucher: u64,
    #[prost(uint64, tag = "6")]
    pub(crate) touched_at: u64,
    /// A hash of the id of that touch's key, and the revision at the last touch by another key.
    #[prost(fixed64, tag = "7")]
    pub(crate) touching_key: u64,
    #[prost(uint64, tag = "8")]
    pub(crate) earlier_touched_at: u64,
    /// The parts of `bytes` and of `account_bytes` that are the overhead of versions.
    #[prost(uint64, tag = "9")]
    pub(crate) overhead: u64,
    #[prost(uint64, tag = "10")]
    pub(crate) account_overhead: u64,
}

/// The totals of a tenant's [protected deletions](crate::history::protection).
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct ProtectedTotals {
    #[prost(uint64, tag = "1")]
    pub(crate) count: u64,
    /// Their bytes without contents.
    #[prost(uint64, tag = "2")]
    pub(crate) own_bytes: u64,
    /// The size of their contents, unless a scroll has them too.
    #[prost(uint64, tag = "3")]
    pub(crate) contents_bytes: u64,
    /// The revision and the time of a deletion that no protected one precedes.
    #[prost(uint64, tag = "4")]
    pub(crate) first: u64,
    #[prost(uint64, tag = "5")]
    pub(crate) first_ms: u64,
    /// The tops of the stacks of scratch files and of newcomers.
    #[prost(uint64, tag = "6")]
    pub(crate) last_scratch: u64,
    #[prost(uint64, tag = "7")]
    pub(crate) last_newcomer: u64,
    /// All scrolls that operations with higher marks have deleted are protected.
    #[prost(uint64, tag = "8")]
    pub(crate) broken_operation: u64,
    /// The history has all scrolls that were deleted or moved away after this revision and time.
    #[prost(uint64, tag = "9")]
    pub(crate) forgotten_until: u64,
    #[prost(uint64, tag = "10")]
    pub(crate) forgotten_until_ms: u64,
    /// The reserve that belongs to [`ContentsTotals::trim_budget`].
    #[prost(uint64, tag = "11")]
    pub(crate) reserve: u64,
    /// The scratch files' bytes, as if they shared no contents.
    #[prost(uint64, tag = "12")]
    pub(crate) scratch_bytes: u64,
    /// The mark of the latest deleting operation, and the [`Self::lasting_bytes`] before it.
    #[prost(uint64, tag = "13")]
    pub(crate) operation: u64,
    #[prost(uint64, tag = "14")]
    pub(crate) bytes_before_operation: u64,
    /// The mark of the latest operation whose newcomers have too little room for a promised undo.
    #[prost(uint64, tag = "15")]
    pub(crate) crowded_operation: u64,
}

impl ProtectedTotals {
    pub(crate) fn bytes(&self) -> u64 {
        self.own_bytes + self.contents_bytes
    }

    /// The bytes without the scratch files.
    pub(crate) fn lasting_bytes(&self) -> u64 {
        self.bytes().saturating_sub(self.scratch_bytes)
    }

    /// Records that the history has dropped the deletion with this revision and time.
    pub(crate) fn forget(&mut self, revision: u64, time_ms: u64) {
        self.forgotten_until = self.forgotten_until.max(revision);
        self.forgotten_until_ms = self.forgotten_until_ms.max(time_ms);
    }
}

impl ContentsTotals {
    pub(crate) fn protected(&self) -> ProtectedTotals {
        self.protected.unwrap_or_default()
    }

    pub(crate) fn undo(&self) -> UndoTotals {
        self.undo.unwrap_or_default()
    }

    /// The time of the earliest protected deletion, or an earlier one; 0 if there is none.
    pub(crate) fn protected_since_ms(&self) -> u64 {
        self.protected.filter(|it| it.count > 0).map_or(0, |it| it.first_ms)
    }

    pub(crate) fn is_used(&self) -> bool {
        *self != Self::default()
    }

    pub(crate) fn take_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// What large versions add to the size of the history. Shared parts count once.
    pub(crate) fn large_version_bytes(&self) -> u64 {
        let in_contents = self.stored_bytes.saturating_sub(self.exempt_bytes);
        in_contents.saturating_add_signed(self.large_correction)
    }

    /// What contents add to the size of the history. A lent row counts with its contents, and not
    /// with its owner. So the result is negative if scrolls hold the own rows of earlier versions.
    pub(crate) fn history_balance(&self) -> i64 {
        self.stored_bytes.saturating_sub(self.exempt_bytes).cast_signed()
            - self.lent_bytes.cast_signed()
    }
}

//! Limits the stored text that one log entry loads, and so the memory and the time to apply it.
//!
//! Writes, appends and deletions load no text over `INLINE_MAX` bytes. The remaining loads are
//! counted: short texts, reads, staged commands, rows that the history drops, and long texts that
//! an earlier cluster version left in body rows, which are moved when a command first touches them.
//! Once an entry has reached its limit, its further commands are postponed, except for small
//! writes. The leader proposes them again. Moved texts are not reverted, so each attempt makes
//! progress.
//!
//! The count follows from the entry and the rows, never from what a batch has in memory. So all
//! replicas postpone the same commands.

use ranch_proto::limit::Limit;

use crate::format::Format;

/// Bytes that an entry may load before it postpones commands.
pub const ENTRY_LOAD_BYTES_MAX: u64 = 8 << 20;

/// The bytes that the current entry has loaded.
#[derive(Default)]
pub(in crate::shard) struct EntryLoad {
    bytes: u64,
    is_limited: bool,
}

impl EntryLoad {
    pub(super) fn new(format: Format) -> Self {
        Self { bytes: 0, is_limited: format.limits_loads() }
    }

    pub(in crate::shard) fn add(&mut self, bytes: u64) {
        self.bytes += bytes;
    }

    pub(super) fn is_full(&self) -> bool {
        self.is_limited && self.bytes >= Limit::EntryLoadBytes.of(ENTRY_LOAD_BYTES_MAX)
    }
}

//! The interface through which the machines of shards and of the meta group apply entries.

use std::fmt;

use bytes::Bytes;
use ranch_proto::schema::{CommandResult, MetaResult};
use ranch_proto::versions::SupportedVersions;

use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;

/// An entry whose index is a multiple of this begins a batch on every replica. The database then
/// has all rows of earlier entries, so all replicas find the same expired rows.
pub(crate) const BATCH_ALIGNMENT: u64 = 256;
/// The same for rows that expire in large numbers, and so must be deleted more often.
pub(crate) const SHORT_ALIGNMENT: u64 = 16;
const _: () = assert!(BATCH_ALIGNMENT.is_multiple_of(SHORT_ALIGNMENT));

/// Defines what entries mean. Implementations read no clock and no randomness: the same entries
/// make the same rows on every replica.
pub(crate) trait Machine: Send + Sync + 'static {
    /// Applies one entry. The next entry must see its effects, also within the same batch.
    fn apply(
        &mut self,
        index: u64,
        payload: Bytes,
        batch: &mut ApplyBatch,
    ) -> Result<ApplyResult, StateError>;

    /// Whether an entry must be the first of its batch.
    fn begins_batch(&self, _payload: &Bytes) -> bool {
        false
    }

    /// Called before a snapshot replaces the rows. A new machine then replaces this one.
    fn before_snapshot(&self) {}

    /// Adds the deferred writes to the batch.
    fn finish_batch(&mut self, batch: &mut ApplyBatch) -> Result<(), StateError>;

    /// Publishes the changes of a batch that has been written.
    fn publish(&mut self);
}

/// Result of applying an entry, with one result for each command in order.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum ApplyResult {
    /// A blank or membership entry.
    #[default]
    Nothing,
    /// Results of a shard's commands.
    Commands(Vec<CommandResult>),
    /// Results of the meta group's commands.
    Meta(Vec<MetaResult>),
}

impl fmt::Display for ApplyResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nothing => f.write_str("nothing"),
            Self::Commands(results) => write!(f, "{} command results", results.len()),
            Self::Meta(results) => write!(f, "{} meta results", results.len()),
        }
    }
}

/// Refuses entries with a version that this binary does not know. An entry's version is the cluster
/// version that the leader knew when it proposed the entry.
pub(crate) fn check_entry(index: u64, version: u32) -> Result<(), StateError> {
    let known = SupportedVersions::ours().opened();
    if known.contains(version) {
        return Ok(());
    }
    Err(StateError::UnknownEntryVersion { index, found: version, known })
}

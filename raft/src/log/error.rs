//! Errors of the log store. Their messages say what to do.

use std::io;
use std::path::PathBuf;

use ranch_proto::GroupId;

use super::record::RecordError;
use super::watermark::WatermarkFault;
use crate::types::LogId;

/// Remedy for a log that is damaged or has lost acknowledged writes.
const REFILL: &str = "while the other nodes have a majority, the node sets its data aside and the \
                      others refill it; a single node must be restored from a backup";

/// An error of the log store.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// Another process, or another store in this process, has opened the directory.
    #[error(
        "the log in {path} is in use by another process: stop that process, or give this node \
         another data directory"
    )]
    InUse { path: PathBuf },
    /// The log ends before its watermark.
    #[error(
        "the log in {path} has been rolled back: it ends at sequence number {found}, but it had \
         acknowledged everything up to {expected}, so acknowledged entries are missing; {REFILL}"
    )]
    RolledBack {
        path: PathBuf,
        /// Sequence number at the end of the log.
        found: u64,
        /// Sequence number in the watermark.
        expected: u64,
    },
    /// The watermark file is missing or not valid.
    #[error("the watermark file {path} {fault}; {REFILL}")]
    Watermark {
        /// The watermark file.
        path: PathBuf,
        /// Why it cannot be used.
        fault: WatermarkFault,
    },
    /// Another version of ranch wrote the log, in another format.
    #[error(
        "the log in {path} has format {found}, but this version supports only format {known}: run \
         the version of ranch that wrote it"
    )]
    UnknownFormat {
        path: PathBuf,
        /// The format found; 0 if the directory contains a database that is not a log.
        found: u32,
        /// The format that this version supports.
        known: u32,
    },
    /// A record of the log is damaged.
    #[error("{row} in the log in {path} is damaged: {fault}; {REFILL}")]
    Damaged {
        path: PathBuf,
        /// The damaged record.
        row: DamagedRow,
        fault: RecordError,
    },
    /// Entries are missing within the log, or at its end.
    #[error(
        "the log of group {group} in {path} has a hole: entry {expected} is missing{}; {REFILL}",
        found.map_or_else(String::new, |found| format!(", and the next one is {found}"))
    )]
    Hole {
        path: PathBuf,
        group: GroupId,
        /// The first missing index.
        expected: u64,
        /// The next index in the log, if there is one.
        found: Option<u64>,
    },
    /// Committed entries are missing at the end of the log.
    #[error(
        "group {group} has committed all entries up to {committed}, but its log in {path} {}; \
         {REFILL}",
        last.map_or_else(|| "is empty".to_owned(), |last| format!("ends at {last}"))
    )]
    CommittedMissing {
        path: PathBuf,
        group: GroupId,
        /// The last committed entry.
        committed: LogId,
        /// The last entry in the log.
        last: Option<LogId>,
    },
    /// An append would leave a hole. Nothing was written.
    #[error("cannot append entry {found} to the log of group {group}: the next one is {expected}")]
    OutOfOrder {
        group: GroupId,
        /// Index of the next entry.
        expected: u64,
        /// Index of the rejected entry.
        found: u64,
    },
    /// The store is closed, or the group was removed. Nothing was written.
    #[error("the log of group {group} is closed")]
    Closed { group: GroupId },
    /// The database failed.
    #[error("{action} the log in {path}: {source}")]
    Engine {
        path: PathBuf,
        /// The action that failed.
        action: &'static str,
        source: EngineError,
    },
    /// Files of the database are damaged or missing.
    #[error("the log in {path} cannot be read: {source}; {REFILL}")]
    Corrupt { path: PathBuf, source: EngineError },
    /// A file operation failed.
    #[error("{action} {path}: {source}")]
    Io {
        path: PathBuf,
        /// The action that failed.
        action: &'static str,
        source: io::Error,
    },
}

/// A failure of the files of a log, by its consequence.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// Another process has opened the log.
    #[error("locked: {detail}")]
    Locked { detail: String },
    /// Files are damaged or missing.
    #[error("{detail}")]
    Corrupt { detail: String },
    /// The disk had no space for a write, and no fsync has failed.
    #[error("{detail}")]
    NoSpace { detail: String },
    /// Reading or writing failed.
    #[error("{detail}")]
    Failed { detail: String },
}

impl EngineError {
    pub(super) fn corrupt(detail: impl Into<String>) -> Self {
        Self::Corrupt { detail: detail.into() }
    }
}

impl From<io::Error> for EngineError {
    fn from(error: io::Error) -> Self {
        let detail = error.to_string();
        match error.kind() {
            io::ErrorKind::StorageFull => Self::NoSpace { detail },
            _ => Self::Failed { detail },
        }
    }
}

/// A record of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
pub enum DamagedRow {
    #[display("the format row")]
    Format,
    #[display("the vote of group {_0}")]
    Vote(GroupId),
    #[display("the purged log id of group {_0}")]
    Purged(GroupId),
    #[display("the committed log id of group {_0}")]
    Committed(GroupId),
    #[display("entry {_1} of group {_0}")]
    Entry(GroupId, u64),
    #[display("a key")]
    Key,
}

impl LogError {
    /// Describes the data that this node has lost, as "its log was …". `None` if the error does not
    /// mean that data is lost.
    #[must_use]
    pub fn loss(&self) -> Option<&'static str> {
        match self {
            Self::Watermark { fault: WatermarkFault::UnknownVersion { .. }, .. }
            | Self::Damaged { fault: RecordError::UnknownVersion { .. }, .. }
            | Self::InUse { .. }
            | Self::UnknownFormat { .. }
            | Self::OutOfOrder { .. }
            | Self::Closed { .. }
            | Self::Engine { .. }
            | Self::Io { .. } => None,
            Self::RolledBack { .. } => Some("its log had been rolled back"),
            Self::Watermark { .. } => Some("the watermark of its log was lost"),
            Self::Damaged { .. } | Self::Corrupt { .. } => Some("its log was damaged"),
            Self::Hole { .. } => Some("entries of its log were missing"),
            Self::CommittedMissing { .. } => Some("committed entries of its log were missing"),
        }
    }
}

impl From<LogError> for io::Error {
    fn from(error: LogError) -> Self {
        let kind = match &error {
            LogError::OutOfOrder { .. } => io::ErrorKind::InvalidInput,
            LogError::Engine { .. } | LogError::Io { .. } | LogError::Closed { .. } => {
                io::ErrorKind::Other
            }
            _ => io::ErrorKind::InvalidData,
        };
        Self::new(kind, error)
    }
}

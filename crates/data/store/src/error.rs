//! Errors of the state database. They are written for operators, with a remedy where there is one,
//! and never shown to clients.

use std::io;
use std::path::PathBuf;

use ranch_disk::rocks;
use ranch_proto::pattern::PatternError;
use ranch_proto::versions::VersionRange;
use ranch_search::{CursorError, QueryError};

use crate::keys::KeyError;
use crate::value::ValueError;

/// Why state could not be opened, read, applied or replaced.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// The changes of a moving tenant are no longer known, so its copy must start again.
    #[error("cannot follow the changes of the tenant: {reason}")]
    ChangesLost { reason: &'static str },
    /// Another process has the database open.
    #[error(
        "the state in {path} is in use by another process: stop that one first, \
         or give this node a data_dir of its own"
    )]
    InUse { path: PathBuf },
    /// Files are missing or damaged.
    #[error(
        "the state in {path} is damaged ({detail}); a node in a cluster sets it aside by itself \
         and gets a copy from the other nodes; a single node needs its backup"
    )]
    Corrupt {
        path: PathBuf,
        /// What is damaged.
        detail: String,
    },
    /// Another version of Ranch wrote the directory.
    #[error(
        "the state in {path} has format {found}, but this version supports format {known}: \
         start the version that wrote it, or a newer one"
    )]
    UnknownVersion {
        path: PathBuf,
        /// The format in its version file.
        found: String,
        /// The only format that this version supports.
        known: u32,
    },
    /// A file operation failed.
    #[error("could not {action} {path}: {source}")]
    Io {
        /// The operation, in the infinitive.
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// The database refused an operation.
    #[error("the state database failed to {action}: {source}")]
    Engine {
        /// The operation, in the infinitive.
        action: &'static str,
        source: rocksdb::Error,
    },
    /// A malformed key.
    #[error("malformed key of a {what} row in the state database: {source}")]
    Key {
        /// Kind of row.
        what: &'static str,
        source: KeyError,
    },
    /// A malformed value that `ranch_proto` decodes.
    #[error("malformed {what} row in the state database: {source}")]
    Value {
        /// Kind of row.
        what: &'static str,
        source: ValueError,
    },
    /// A malformed value that this crate decodes.
    #[error("malformed {what} row in the state database")]
    Row {
        /// Kind of row.
        what: &'static str,
    },
    /// Some rows of a scroll are missing, or do not match the others.
    #[error("a scroll in the state database lacks some of its text")]
    IncompleteScroll,
    /// A tenant's scrolls do not match its totals.
    #[error("the scrolls of tenant {tenant} in the state database do not match its totals")]
    TotalsMismatch { tenant: String },
    /// A malformed log entry.
    #[error("log entry {index} does not decode: {source}")]
    MalformedEntry { index: u64, source: prost::DecodeError },
    /// A log entry of a cluster version that this binary does not support.
    #[error(
        "log entry {index} was written at cluster version {found}, but this binary supports \
         {known}: run the version of the other nodes"
    )]
    UnknownEntryVersion {
        index: u64,
        /// Its cluster version.
        found: u32,
        /// The cluster versions that this binary supports.
        known: VersionRange,
    },
    /// The cluster is at a version that this binary does not support.
    #[error(
        "this ranch is at cluster version {found}, but this binary supports {known}: run the \
         version of the other nodes"
    )]
    ClusterVersion {
        /// The cluster version in the directory.
        found: u32,
        /// The cluster versions that this binary supports.
        known: VersionRange,
    },
    /// An entry does not follow the last applied one.
    #[error("log entry {found} cannot be applied after entry {applied}")]
    OutOfOrder {
        /// Index of the last applied entry.
        applied: u64,
        /// Index of the entry to apply.
        found: u64,
    },
    /// A received snapshot was refused.
    #[error("the snapshot was refused: {0}")]
    Snapshot(#[from] SnapshotFault),
    /// A thread ended without a result.
    #[error("the thread that was to {action} ended early")]
    ThreadLost {
        /// The thread's work, in the infinitive.
        action: &'static str,
    },
}

impl StateError {
    /// What the replica has lost because of this error, as the message for the damage record;
    /// `None` if nothing is lost.
    #[must_use]
    pub fn loss(&self) -> Option<&'static str> {
        match self {
            Self::Corrupt { .. } => Some("its state was damaged"),
            Self::Engine { source, .. } if rocks::is_read_failure(source) => {
                Some("its state was damaged")
            }
            _ => None,
        }
    }

    /// Wraps the error of a database call.
    pub(crate) fn engine(action: &'static str) -> impl FnOnce(rocksdb::Error) -> Self {
        move |source| Self::Engine { action, source }
    }

    /// Wraps the error of a file operation.
    pub(crate) fn io(
        action: &'static str,
        path: impl Into<PathBuf>,
    ) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::Io { action, path, source }
    }
}

impl From<StateError> for io::Error {
    fn from(error: StateError) -> Self {
        Self::other(error)
    }
}

/// Why a received snapshot was refused. The state is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotFault {
    /// The hash of the rows differs from the sender's.
    #[error("the checksum of its rows differs from the sender's")]
    Hash,
    /// The rows belong to another group, or to another log id than announced.
    #[error("its rows are not those of the announced group and log id")]
    Meta,
    /// A message breaks the rules of the transfer.
    #[error("a message is malformed")]
    Malformed,
    /// The link has broken, or a node is stopping.
    #[error("the transfer was interrupted")]
    Interrupted,
    /// The replica has applied an entry, or is busy with another snapshot.
    #[error("log entries or another snapshot have taken its place")]
    Superseded,
    /// The rows do not fit on the disk.
    #[error("the disk needs {missing_bytes} more free bytes")]
    NoSpace { missing_bytes: u64 },
    /// The files with the received rows cannot be written or read.
    #[error("its staged rows are unusable: {detail}")]
    Tables { detail: String },
}

/// Why a read failed.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The tenant id is malformed.
    #[error("malformed tenant id")]
    Tenant,
    /// The phext name is malformed, so no such phext can exist.
    #[error("malformed phext name")]
    Phext,
    /// The encoded coordinate is malformed.
    #[error("{0}")]
    Coordinate(#[from] KeyError),
    /// The pattern is malformed.
    #[error("{0}")]
    Pattern(#[from] PatternError),
    /// The query of a search is malformed.
    #[error("{0}")]
    Query(#[from] QueryError),
    /// The cursor of a search is malformed or belongs to another query.
    #[error("{0}")]
    Cursor(#[from] CursorError),
    /// The request is of a kind that this version does not know.
    #[error("the request is of an unknown kind: upgrade this node")]
    UnknownRequest,
    /// The request expects a text; see `ReadRequest.files`.
    #[error("the scroll is a file, and the request expects a text")]
    IsFile,
    /// Some scrolls were stored before changes were recorded, and have no change rows yet.
    #[error("the change feed is being prepared: try again soon")]
    NotPrepared,
    /// A stale read asks for changes after a revision that this replica has not applied yet.
    #[error("this replica is behind: try again soon, or ask without stale")]
    Behind,
    /// The database failed.
    #[error(transparent)]
    State(#[from] StateError),
}

//! Errors of the harness itself, as opposed to those of the ranch under test.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use crate::client::ClientError;
use crate::relay::InvalidRule;

/// A failure to set up, control or observe a ranch.
#[derive(Debug, thiserror::Error)]
pub enum HarnessError {
    /// A rule for a relay is malformed.
    #[error(transparent)]
    Rule(#[from] InvalidRule),
    /// A call to the operating system failed.
    #[error("{doing}: {source}")]
    Io {
        /// The operation and its object.
        doing: String,
        source: io::Error,
    },
    /// The data directory is in memory, so tests of durability would prove nothing.
    #[error("{path} is in memory (tmpfs): set TMPDIR to a directory on a disk")]
    InMemory {
        /// The directory for the nodes' data.
        path: PathBuf,
    },
    /// No port in the range of the harness is free.
    #[error("no free port found between {low} and {high}")]
    NoPort { low: u16, high: u16 },
    /// The process does not exist or is not running.
    #[error("{name} is not running")]
    NotRunning { name: String },
    /// A condition did not become true in time.
    #[error("after {limit:?} still waiting for {what}")]
    TimedOut { what: String, limit: Duration },
    /// A tool is missing or failed.
    #[error("{tool}: {reason}")]
    Tool {
        tool: String,
        /// Its error message, or the remedy.
        reason: String,
    },
    /// This machine does not permit namespaces.
    #[error(
        "the scenario needs namespaces of its own ({reason}): run it as root, or allow user \
         namespaces"
    )]
    NoWorld { reason: String },
    /// The run was interrupted by Ctrl-C.
    #[error("interrupted; this run has no result")]
    Interrupted,
    /// The seeded bugs cannot be read, applied or built.
    #[error("seeded bugs: {reason}")]
    Bugs {
        /// The problem and its remedy.
        reason: String,
    },
    /// A scenario cannot be run.
    #[error("scenario {name}: {reason}")]
    Scenario {
        /// Its name or file.
        name: String,
        /// The problem and its remedy.
        reason: String,
    },
    /// A request of the harness itself got no answer.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A request of the harness itself got an unexpected answer.
    #[error("{asked} was answered {status}: {body}")]
    UnexpectedResponse {
        asked: String,
        status: u16,
        /// The body, or why it could not be read.
        body: String,
    },
}

impl HarnessError {
    /// Wraps an I/O error with a description of the operation.
    pub fn io(doing: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let doing = doing.into();
        move |source| Self::Io { doing, source }
    }
}

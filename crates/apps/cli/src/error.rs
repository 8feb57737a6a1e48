//! Errors that end a command. Each is one sentence that names the object and the remedy.

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use ranch_api::admin::Verdict;
use ranch_config::ConfigError;
use ranch_connection::ConnectionError;
use ranch_connection::contexts::ContextError;
use ranch_http_client::ClientError;
use ranch_http_client::api::temporary_tenants::TenantsLeft;
use ranch_machines::ssh::SshError;
use ranch_platform::plural::counted;
use ranch_proto::Coordinate;

pub const FAILURE: u8 = 1;
/// Exit status for wrong arguments, the same as clap's.
pub(crate) const USAGE: u8 = 2;
/// Exit status of a process that must not be restarted: `EX_CONFIG` of `sysexits.h`. The units in
/// `deploy/` contain the same number.
pub const NO_RESTART: u8 = 78;

/// An error type of one command. `?` converts it to a [`CliError`], so that this module needs no
/// knowledge of the commands.
pub trait CommandError: Error + Send + Sync + 'static {
    fn exit_status(&self) -> u8 {
        FAILURE
    }
}

impl<E: CommandError> From<E> for CliError {
    fn from(error: E) -> Self {
        Self::Command { exit_status: error.exit_status(), error: Box::new(error) }
    }
}

impl From<ConnectionError> for CliError {
    fn from(error: ConnectionError) -> Self {
        match error {
            ConnectionError::Config(error) => Self::Config(error),
            ConnectionError::Client(error) => Self::Client(error),
            ConnectionError::EmptyKeyFile { .. } => {
                Self::Command { error: Box::new(error), exit_status: NO_RESTART }
            }
            _ => Self::failure(error),
        }
    }
}

impl CommandError for ContextError {}

impl CommandError for SshError {}

impl CommandError for TenantsLeft {}

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Client(#[from] ClientError),
    /// An error of one command, see [`CommandError`].
    #[error("{error}")]
    Command { error: Box<dyn Error + Send + Sync>, exit_status: u8 },
    /// A child process has failed, and has printed the reason itself.
    #[error("exit status {exit_status}")]
    Reported { exit_status: u8 },
    #[error("the search takes too long: search fewer scrolls with --in or --phext")]
    SlowSearch,
    #[error("no scroll at {at}{place}")]
    NoScroll { at: Coordinate, place: String },
    #[error(
        "{path} is a folder or a pattern, not a scroll, and nothing was deleted: add -r to delete \
         all scrolls that `ranch list` shows for it"
    )]
    NotOneScroll { path: String },
    #[error("standard input is empty, so {at} was not changed: `ranch delete` deletes a scroll")]
    EmptyInput { at: Coordinate },
    #[error("no phext {phext:?}: {}", known_phexts(known))]
    NoPhext { phext: String, known: Vec<String> },
    #[error("cannot {action} {}: {source}", path.display())]
    File {
        /// Such as "write".
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error("cannot write to standard output: {source}")]
    Output { source: io::Error },
    #[error(
        "this is a file of {}, not a text: redirect the output, as in `> photo.png`",
        counted(*bytes, "byte")
    )]
    BinaryOutput { bytes: usize },
    #[error(
        "this file of {} is too large to print: save it with --output FILE",
        counted(*bytes, "byte")
    )]
    LargeOutput { bytes: u64 },
    #[error("the input is not a text, so nothing was stored; --media-type stores it as a file")]
    NotText,
    #[error("cannot read the text from standard input: {source}")]
    Input { source: io::Error },
    #[error(
        "this is the client of Ranch, which has no commands for the machine of a node or router: \
         install the server, which needs Linux"
    )]
    ServerOnly,
    #[error("cannot listen for signals: {source}")]
    Signals { source: io::Error },
    #[error("cannot start the runtime: {source}")]
    Runtime { source: io::Error },
    #[error(
        "{name} still leads {}, which no other node can take over yet: see `ranch status`, then \
         drain it again",
        counted(*leads, "group")
    )]
    StillLeads { name: String, leads: u64 },
    #[error(
        "some replicas differ, or could not be compared ({verdict}): see `ranch status` and \
         docs/how-to/troubleshooting.md"
    )]
    NotAlike { verdict: Verdict },
    #[error(
        "this permanently deletes all data of tenant {tenant}: archive it first with `ranch tenant \
         archive {tenant}`, then add --yes. To only disable the tenant, use `ranch tenant disable \
         {tenant}`"
    )]
    NotConfirmed { tenant: String },
    #[error("{} found", counted(*problems, "problem"))]
    ProblemsFound { problems: usize },
}

/// Maximum names of phexts in an error.
const PHEXTS_NAMED: usize = 10;

fn known_phexts(names: &[String]) -> String {
    let more = if names.len() > PHEXTS_NAMED { ", …" } else { "" };
    if names.is_empty() {
        return "the tenant has none yet".to_owned();
    }
    format!("the tenant has {}{more}", names[..names.len().min(PHEXTS_NAMED)].join(", "))
}

impl CliError {
    /// For `map_err` of an operation on a file.
    pub fn file(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::File { action, path, source }
    }

    /// Wraps an error from another crate, for which the caller cannot implement [`CommandError`].
    pub fn failure(error: impl Error + Send + Sync + 'static) -> Self {
        Self::Command { error: Box::new(error), exit_status: FAILURE }
    }

    /// Exit status of the process.
    pub fn exit_code(&self) -> ExitCode {
        ExitCode::from(match self {
            Self::Command { exit_status, .. } | Self::Reported { exit_status } => *exit_status,
            Self::Config(_) => NO_RESTART,
            _ => FAILURE,
        })
    }

    /// Whether the reader of the output has closed it.
    pub fn is_broken_pipe(&self) -> bool {
        /// The error of Windows for a named pipe.
        const PIPE_NOT_CONNECTED: i32 = 233;
        let Self::Output { source } = self else { return false };
        source.kind() == io::ErrorKind::BrokenPipe
            || (cfg!(windows) && source.raw_os_error() == Some(PIPE_NOT_CONNECTED))
    }
}

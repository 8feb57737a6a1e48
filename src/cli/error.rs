//! Errors that end a command. Each is one sentence that names the object and the remedy.

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use ranch_api::admin::Verdict;
use ranch_proto::Coordinate;
use ranch_proto::config::ConfigError;

use super::backup::BackupError;
use super::bench::BenchError;
#[cfg(feature = "server")]
use super::certs::CertsError;
use super::export::ExportError;
use super::http::ClientError;
use super::import::ImportError;
use super::server::ServerError;
use super::tenant::ArchiveError;
#[cfg(feature = "server")]
use super::{up::UpError, upgrade::UpgradeError};

/// Exit status of a process that must not be restarted: `EX_CONFIG` of `sysexits.h`. The units in
/// `deploy/` contain the same number.
const NO_RESTART: u8 = 78;
/// Exit status of a node that was removed from its ranch and must never be restarted.
pub const NODE_REMOVED: u8 = 79;

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    #[cfg(feature = "server")]
    Certs(#[from] CertsError),
    #[error(transparent)]
    Import(#[from] ImportError),
    #[error(transparent)]
    Export(#[from] ExportError),
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    #[error(transparent)]
    Server(#[from] ServerError),
    #[error(transparent)]
    #[cfg(feature = "server")]
    Up(#[from] UpError),
    #[error(transparent)]
    #[cfg(feature = "server")]
    Upgrade(#[from] UpgradeError),
    #[error(transparent)]
    Backup(#[from] BackupError),
    #[error(transparent)]
    Bench(#[from] BenchError),
    #[error("the search takes too long: search fewer scrolls with --in or --phext")]
    SlowSearch,
    #[error("no scroll at {at} in {phext}")]
    NoScroll { at: Coordinate, phext: String },
    #[error(
        "{path} is a folder or a pattern, not a scroll, and nothing was deleted: find the scrolls \
         with `ranch list`, and delete each by its name"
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
    #[error("cannot read the text from standard input: {source}")]
    Input { source: io::Error },
    #[cfg(not(feature = "server"))]
    #[error(
        "this is the client of Ranch, which has no commands for the machine of a node or router: \
         install the server, which needs Linux"
    )]
    ServerOnly,
    #[error("cannot start the runtime: {source}")]
    Runtime { source: io::Error },
    #[error(
        "no admin key: pass it with --admin-key or RANCH_ADMIN_KEY, or pass the data directory \
         that contains admin.key with --data-dir (there is none in {})",
        looked_at.display()
    )]
    NoAdminKey { looked_at: PathBuf },
    #[error(
        "{} is empty: delete it if the ranch has never been started, otherwise restore it",
        path.display()
    )]
    EmptyKeyFile { path: PathBuf },
    #[error(
        "{name} still leads {leads} groups, because no other node can take them over yet: see \
         `ranch status`, then drain it again"
    )]
    StillLeads { name: String, leads: u64 },
    #[error(
        "some replicas differ, or could not be compared ({verdict}): see `ranch status` and \
         docs/operations.md"
    )]
    NotAlike { verdict: Verdict },
    #[error(
        "this permanently deletes all data of tenant {tenant}: archive it first with `ranch tenant \
         archive {tenant}`, then add --yes. To only disable the tenant, use `ranch tenant disable \
         {tenant}`"
    )]
    NotConfirmed { tenant: String },
    #[error(
        "{problems} problem{} found", if *problems == 1 { "" } else { "s" }
    )]
    ProblemsFound { problems: usize },
    #[error("cannot generate a key: {reason}")]
    NoRandomness { reason: String },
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

    /// Exit status of the process.
    pub fn exit_code(&self) -> ExitCode {
        match self {
            #[cfg(feature = "server")]
            Self::Server(ServerError::Node(ranch_node::NodeError::Removed { .. })) => {
                ExitCode::from(NODE_REMOVED)
            }
            _ if self.is_final() => ExitCode::from(NO_RESTART),
            _ => ExitCode::FAILURE,
        }
    }

    /// Whether the same command fails until somebody changes something, so that a service manager
    /// must not restart it.
    fn is_final(&self) -> bool {
        match self {
            Self::Config(_) | Self::EmptyKeyFile { .. } => true,
            Self::Server(error) => error.is_final(),
            _ => false,
        }
    }

    /// Whether the reader of the output has closed it.
    pub fn is_broken_pipe(&self) -> bool {
        matches!(self, Self::Output { source } if source.kind() == io::ErrorKind::BrokenPipe)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(error: impl Into<CliError>) -> String {
        format!("{:?}", error.into().exit_code())
    }

    #[test]
    fn only_errors_that_need_an_operator_prevent_restarts() {
        let must_not = format!("{:?}", ExitCode::from(NO_RESTART));
        let gone = ranch_node::NodeError::Removed { id: ranch_proto::NodeId(4) };
        assert_eq!(code(ServerError::from(gone)), format!("{:?}", ExitCode::from(NODE_REMOVED)));
        let unknown = ConfigError::Environment {
            variable: "RANCH_X".to_owned(),
            value: String::new(),
            detail: String::new(),
        };
        assert_eq!(code(unknown), must_not);
        let may_pass = format!("{:?}", ExitCode::FAILURE);
        assert_eq!(code(ServerError::from(ranch_node::NodeError::RolledBack)), may_pass);
        let in_use = io::Error::from(io::ErrorKind::AddrInUse);
        assert_eq!(code(super::super::server::listen_error("a:1", "addr", in_use)), may_pass);
    }
}

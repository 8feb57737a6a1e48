//! What processes of nodes and routers have in common: their errors and listening sockets.

use std::io;
use std::path::PathBuf;

use ranch_cli::error::{CommandError, FAILURE, NO_RESTART};
use ranch_net::link::Listener;
use ranch_net::tls::TlsError;

/// Exit status of a node that was removed from its ranch and must never be restarted.
pub const NODE_REMOVED: u8 = 79;

/// Errors that prevent a node or router from starting, or end it.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    #[error(
        "{addr} is in use by another process: stop it, or change {key}{}",
        if key.starts_with('[') { " in ranch.toml" } else { "" }
    )]
    PortInUse { addr: String, key: String },
    #[error("cannot listen on {addr} ({key}): {source}")]
    Listen { addr: String, key: String, source: io::Error },
    #[error("cannot use the tenants file {}: {reason}", path.display())]
    Tenants { path: PathBuf, reason: String },
    #[error(transparent)]
    Certificates(#[from] TlsError),
    #[error(
        "no [[node]] is named {name}: choose one of {known} with --name, or add it to ranch.toml"
    )]
    UnknownNode { name: String, known: String },
    #[error("this machine has left its cluster: to use it again, first run `ranch reset`")]
    Removed,
    #[error("this machine has lost the address {addr}: bring it back, or correct ranch.toml")]
    AddressLost { addr: String },
    #[error("this machine's address has changed: the node restarts to listen on {addr}")]
    AddressChanged { addr: String },
    #[error(
        "this machine has no registered key, so it needs the cluster's join secret: set \
         RANCH_JOIN_SECRET, or write it to {}. For a new cluster, give every machine the same \
         random text of at least 32 characters",
        path.display()
    )]
    NoJoinSecret { path: PathBuf },
    #[error("the join secret is too short: use at least 32 random characters")]
    ShortJoinSecret,
    #[error(
        "{} has the key of node {owner}: give each node its own [tls] identity_dir",
        dir.display()
    )]
    SharedIdentity { dir: PathBuf, owner: u32 },
    #[error("{advice}")]
    NoData { advice: String },
    #[error("a volume was mounted on {}: restart this process to use it", dir.display())]
    Mounted { dir: PathBuf },
    #[error("this machine has forgotten its cluster: restart this process ({source})")]
    Forgotten { source: io::Error },
    #[error("cannot generate a key: {reason}")]
    NoRandomness { reason: String },
    #[error(transparent)]
    Node(#[from] ranch_node::NodeError),
    #[error("the embedded router failed: {reason}")]
    Task { reason: String },
    #[error(transparent)]
    Router(#[from] ranch_router::RouterError),
}

impl CommandError for ServerError {
    /// A service manager must not restart a process that would fail in the same way.
    fn exit_status(&self) -> u8 {
        match self {
            Self::Tenants { .. } | Self::UnknownNode { .. } | Self::Removed => NO_RESTART,
            Self::Node(
                ranch_node::NodeError::Removed { .. } | ranch_node::NodeError::Lost { .. },
            ) => NODE_REMOVED,
            Self::Node(error) if error.is_final() => NO_RESTART,
            _ => FAILURE,
        }
    }
}

/// Host name of this machine.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Listens on `addr`, which is configured by `key`.
pub async fn listen(addr: &str, key: &str, has_tls: bool) -> Result<Listener, ServerError> {
    Listener::bind(addr, has_tls).await.map_err(|source| listen_error(addr, key, source))
}

/// The error if it is not possible to listen on `addr`.
pub fn listen_error(addr: &str, key: &str, source: io::Error) -> ServerError {
    let (addr, key) = (addr.to_owned(), key.to_owned());
    if source.kind() == io::ErrorKind::AddrInUse {
        ServerError::PortInUse { addr, key }
    } else {
        ServerError::Listen { addr, key, source }
    }
}

#[cfg(test)]
mod tests {
    use std::process::ExitCode;

    use ranch_config::ConfigError;

    use super::*;
    use ranch_cli::error::CliError;

    #[tokio::test]
    async fn a_port_in_use_is_reported_with_its_key() {
        let first = listen("127.0.0.1:0", "--listen", false).await.unwrap();
        let addr = first.local_addr().unwrap().to_string();
        let error = listen(&addr, "[router] listen", false).await.unwrap_err().to_string();
        assert!(error.starts_with(&format!("{addr} is in use")), "{error}");
        assert!(error.ends_with("change [router] listen in ranch.toml"), "{error}");
    }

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
        assert_eq!(code(listen_error("a:1", "addr", in_use)), may_pass);
    }
}

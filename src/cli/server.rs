//! What processes of nodes and routers have in common: their errors and listening sockets.

use std::io;
use std::path::PathBuf;

use ranch_proto::tls::TlsError;
use tokio::net::TcpListener;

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
    #[error("cannot listen for signals: {source}")]
    Signals { source: io::Error },
    #[error(transparent)]
    #[cfg(feature = "server")]
    Node(#[from] ranch_node::NodeError),
    #[error("the embedded router failed: {reason}")]
    Task { reason: String },
    #[cfg(feature = "server")]
    #[error(transparent)]
    Router(#[from] ranch_router::RouterError),
}

impl ServerError {
    /// Whether a restart fails in the same way until an operator changes something.
    pub fn is_final(&self) -> bool {
        match self {
            Self::Tenants { .. } | Self::UnknownNode { .. } => true,
            #[cfg(feature = "server")]
            Self::Node(error) => error.is_final(),
            _ => false,
        }
    }
}

/// Listens on `addr`, which is configured by `key`.
pub async fn listen(addr: &str, key: &str) -> Result<TcpListener, ServerError> {
    TcpListener::bind(addr).await.map_err(|source| listen_error(addr, key, source))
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
    use super::*;

    #[tokio::test]
    async fn a_port_in_use_is_reported_with_its_key() {
        let first = listen("127.0.0.1:0", "--listen").await.unwrap();
        let addr = first.local_addr().unwrap().to_string();
        let error = listen(&addr, "[router] listen").await.unwrap_err().to_string();
        assert!(error.starts_with(&format!("{addr} is in use")), "{error}");
        assert!(error.ends_with("change [router] listen in ranch.toml"), "{error}");
    }
}

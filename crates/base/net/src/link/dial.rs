//! Connecting to nodes, with the HTTP/2 settings that all connections share.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use ranch_proto::hex;
use ranch_proto::ids::NodeId;
use tokio::io::AsyncWriteExt as _;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Code, Status};
use tower_service::Service;

use super::connection::{Connection, FaultKind, FaultReporter, PeerFault, Revocations};
use super::framed::PREFACE;
use super::task::LinkError;
use super::{KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT};
use crate::tls::Security;

/// Initial HTTP/2 window of a stream and of a connection, in bytes.
const WINDOW_BYTES: u32 = 8 << 20;

/// Connects to nodes, with or without TLS.
#[derive(Clone, Default)]
pub(super) struct Dialer {
    pub(super) security: Security,
    pub(super) revocations: Revocations,
    /// The round-trip time for which the timeouts allow.
    pub(super) round_trip: Duration,
    /// Additional time for the TLS handshake.
    pub(super) patience: Duration,
}

/// A gRPC channel to a node, with the last fault of its connection.
#[derive(Clone)]
pub(super) struct PeerChannel {
    pub(super) inner: Channel,
    faults: FaultReporter,
}

impl Dialer {
    /// Starts with the revocations in the member list.
    pub(super) fn new(security: Security) -> Self {
        let (material, revocations) =
            (security.credentials().map(|it| it.current()), Revocations::default());
        if let Some((_, members)) = material.as_ref().and_then(|it| it.machine()) {
            let revoked = members.all.iter().filter(|it| it.revoked);
            revocations.write().extend(revoked.filter_map(|it| hex::decode(&it.key)));
        }
        Self { security, revocations, round_trip: Duration::ZERO, patience: Duration::ZERO }
    }

    /// A dialer for a peer with this round-trip time, if that is known.
    pub(super) fn with_round_trip(&self, round_trip: Option<Duration>) -> Self {
        Self { round_trip: round_trip.unwrap_or_default(), ..self.clone() }
    }

    /// Connects to `node`, which is expected at `addr`.
    pub(super) async fn dial(&self, node: NodeId, addr: &str) -> Result<PeerChannel, LinkError> {
        self.connect(Some(node), format!("node {node} at {addr}"), addr).await
    }

    /// Connects to `node` at `addr` for a framed link.
    pub(super) async fn dial_framed(&self, node: NodeId, addr: &str) -> io::Result<Connection> {
        let peer = format!("node {node} at {addr}");
        let faults = FaultReporter::new(peer);
        let mut connection = Connection::dial(addr, Some(node), self, faults).await?;
        connection.write_u8(PREFACE).await?;
        Ok(connection)
    }

    /// Connects to whichever node is at `addr`.
    pub(super) async fn dial_any(&self, addr: &str) -> Result<PeerChannel, LinkError> {
        self.connect(None, addr.to_owned(), addr).await
    }

    async fn connect(
        &self,
        node: Option<NodeId>,
        peer: String,
        addr: &str,
    ) -> Result<PeerChannel, LinkError> {
        let faults = FaultReporter::new(peer);
        let dialer = self.clone();
        let connector = Connector { node, addr: addr.to_owned(), dialer, faults: faults.clone() };
        let endpoint = Endpoint::from_shared(format!("http://{addr}"));
        let channel = endpoint
            .map_err(|source| LinkError::Address { source })?
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .connect_with_connector(connector)
            .await;
        match channel {
            Ok(inner) => Ok(PeerChannel { inner, faults }),
            Err(source) => Err(match faults.take() {
                Some(fault) => fault.into(),
                None => LinkError::Connect { source },
            }),
        }
    }
}

/// Logs a warning if `status` says that the node refuses this process.
pub fn warn_refused(node: NodeId, status: &Status) {
    if let Some(reason) = refusal(status) {
        tracing::warn!("node {node} refuses this process: {reason}");
    }
}

/// Why a node refuses this process; `None` for a temporary failure.
fn refusal(status: &Status) -> Option<&str> {
    let refused = matches!(status.code(), Code::PermissionDenied | Code::FailedPrecondition);
    refused.then(|| status.message())
}

impl PeerChannel {
    /// Turns the status of a failed call into an error that names the cause, if that is known.
    pub(super) fn explain(&self, status: Status) -> LinkError {
        if let Some(fault) = self.faults.take() {
            return fault.into();
        }
        match refusal(&status) {
            Some(reason) => LinkError::Refused { reason: reason.to_owned() },
            None => LinkError::Stream { status: Box::new(status) },
        }
    }
}

impl From<PeerFault> for LinkError {
    fn from(PeerFault { message: reason, kind }: PeerFault) -> Self {
        match kind {
            FaultKind::TlsMismatch => Self::TlsMismatch { reason },
            FaultKind::Untrusted => Self::Untrusted { reason },
            FaultKind::Revoked => Self::Revoked,
            FaultKind::Other => Self::Refused { reason },
        }
    }
}

/// Adapts [`Connection::dial`] to tonic.
struct Connector {
    node: Option<NodeId>,
    addr: String,
    dialer: Dialer,
    faults: FaultReporter,
}

type Connecting = Pin<Box<dyn Future<Output = io::Result<TokioIo<Connection>>> + Send>>;

impl Service<Uri> for Connector {
    type Response = TokioIo<Connection>;
    type Error = io::Error;
    type Future = Connecting;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _uri: Uri) -> Connecting {
        let (node, addr) = (self.node, self.addr.clone());
        let (dialer, faults) = (self.dialer.clone(), self.faults.clone());
        Box::pin(async move {
            let connection = Connection::dial(&addr, node, &dialer, faults).await?;
            Ok(TokioIo::new(connection))
        })
    }
}

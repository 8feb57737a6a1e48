//! A connection between two processes, with or without TLS, on either side. With TLS, the handshake
//! identifies the other process. Each fault is logged with its remedy.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use ranch_platform::host::TcpStream;
use ranch_platform::round_trip::stretch;
use ranch_proto::ids::NodeId;
use rustls::pki_types::ServerName;
use rustls::server::Acceptor;
use rustls::{ClientConfig, ServerConfig};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio_rustls::{LazyConfigAcceptor, TlsConnector};
use tonic::transport::server::Connected;

use super::dial::Dialer;
use super::enrolment::Enrolment;
use super::framed::PREFACE;
use super::task::LinkError;
use super::{Pace, host_names};
use crate::tls::machine::{JOIN_NAME, MEMBER_NAME, Rejection};
use crate::tls::{
    Certificate, CertificateId, Identity, LoopbackKey, Security, Stream, TlsStream, explain_io,
    is_untrusted, lacks_tls, peek, plain_stream, read_ahead, tcp_of, tls_stream,
};

const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout for the TLS handshake, on the side that connects.
const CLIENT_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for the TLS handshake, on the side that accepts.
const SERVER_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Limits on reading from a peer that was refused; see [`close_refused`].
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);
const DRAIN_BYTES_MAX: u64 = 64 << 10;
/// First byte that a TLS client sends, and first byte with which a TLS server refuses plain text:
/// the record types of a handshake and of an alert.
const TLS_HANDSHAKE: u8 = 0x16;
const TLS_ALERT: u8 = 0x15;
/// Why a process with the loopback key refuses a peer without TLS.
const NO_LOOPBACK_KEY: &str = "it does not use loopback.key: upgrade it, or give both processes \
                               the same [tls] settings";

/// The process at the other end of an accepted connection.
#[derive(Clone, Debug, Default)]
pub struct Caller {
    pub addr: Option<SocketAddr>,
    /// The identity in its certificate; `None` without TLS.
    pub identity: Option<Identity>,
    /// The id of its certificate; `None` without TLS.
    pub certificate: Option<CertificateId>,
}

/// The ids of the certificates to which this process must not connect.
pub(super) type Revocations = Arc<RwLock<BTreeSet<Vec<u8>>>>;

/// An incoming connection.
pub enum Accepted {
    Member(Box<Connection>),
    /// From an unknown machine, which may only ask to join.
    Joiner(Box<Enrolment>),
}

/// A connection that has been established, including the TLS handshake.
pub struct Connection {
    stream: Stream,
    caller: Caller,
    /// On a connection without TLS, the byte that a peer using TLS would send first. `None` once
    /// the first byte has arrived.
    first_tls_byte: Option<u8>,
    faults: FaultReporter,
    /// Present on an outgoing connection. A node checks its callers itself, and tells them why.
    revocations: Option<Revocations>,
    /// Present on a framed link.
    pub(super) pace: Option<Arc<Mutex<Pace>>>,
}

/// Logs the faults of a connection and keeps the last one.
#[derive(Clone)]
pub(super) struct FaultReporter {
    /// How log lines name the peer.
    peer: String,
    last: Arc<Mutex<Option<PeerFault>>>,
}

/// Why communication with a peer fails. In the message, "it" refers to the peer.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub(super) struct PeerFault {
    pub(super) message: String,
    pub(super) kind: FaultKind,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum FaultKind {
    /// One side uses TLS and the other does not.
    TlsMismatch,
    /// The certificate of one side is outside its validity, or of an unknown CA.
    Untrusted,
    Revoked,
    Other,
}

impl FaultKind {
    fn of(error: &io::Error) -> Self {
        if lacks_tls(error) || Rejection::is_mismatch(error) {
            Self::TlsMismatch
        } else if is_untrusted(error) {
            Self::Untrusted
        } else {
            Self::Other
        }
    }
}

impl FaultReporter {
    pub(super) fn new(peer: String) -> Self {
        Self { peer, last: Arc::default() }
    }

    /// Removes and returns the last fault.
    pub(super) fn take(&self) -> Option<PeerFault> {
        self.last.lock().take()
    }

    /// Logs and keeps `error` if it is a [`PeerFault`] or an error of TLS, and returns it.
    fn report(&self, error: io::Error) -> io::Error {
        let fault = error.get_ref().and_then(|inner| inner.downcast_ref::<PeerFault>()).cloned();
        let fault = fault.or_else(|| {
            let message = explain_io(&error)?;
            Some(PeerFault { message, kind: FaultKind::of(&error) })
        });
        if let Some(fault) = fault {
            tracing::warn!("{}: {fault}", self.peer);
            *self.last.lock() = Some(fault);
        }
        error
    }
}

fn peer_fault(message: impl Into<String>) -> io::Error {
    let fault = PeerFault { message: message.into(), kind: FaultKind::Other };
    io::Error::new(io::ErrorKind::InvalidData, fault)
}

fn configure(stream: &TcpStream) -> io::Result<()> {
    if let Some(stream) = stream.real() {
        /// Maximum unsent bytes in the kernel's buffer, where urgent frames cannot overtake them.
        const UNSENT_BYTES_MAX: u32 = 128 << 10;

        crate::limit_unsent_bytes(stream, UNSENT_BYTES_MAX);
    }
    stream.set_nodelay(true)
}

/// Runs `task` with a timeout. `what` names it in the error.
async fn with_timeout<T>(
    timeout: Duration,
    what: &str,
    task: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let timed_out = || io::Error::new(io::ErrorKind::TimedOut, format!("{what} took too long"));
    tokio::time::timeout(timeout, task).await.unwrap_or_else(|_| Err(timed_out()))
}

impl Connection {
    fn new(stream: Stream, caller: Caller, tls_byte: Option<u8>, faults: FaultReporter) -> Self {
        let (revocations, pace) = (None, None);
        Self { stream, caller, first_tls_byte: tls_byte, faults, revocations, pace }
    }

    async fn dial_loopback(
        addr: &str,
        key: &LoopbackKey,
        dialer: &Dialer,
        faults: FaultReporter,
    ) -> io::Result<Self> {
        let stream = connect(addr, dialer.round_trip).await?;
        let caller = Caller { addr: stream.peer_addr().ok(), ..Caller::default() };
        let stream = client_handshake(stream, key.client(), dialer).await.map_err(|error| {
            faults.report(if lacks_tls(&error) { peer_fault(NO_LOOPBACK_KEY) } else { error })
        })?;
        Ok(Self::new(tls_stream(stream), caller, None, faults))
    }

    async fn accept_loopback(
        stream: TcpStream,
        key: &LoopbackKey,
        faults: FaultReporter,
    ) -> io::Result<Self> {
        let caller = Caller { addr: stream.peer_addr().ok(), ..Caller::default() };
        if stream.peek().await?.ok_or(io::ErrorKind::UnexpectedEof)? != TLS_HANDSHAKE {
            return Err(faults.report(peer_fault(NO_LOOPBACK_KEY)));
        }
        let (stream, _) = server_handshake(stream, |_| key.server(), &faults).await?;
        Ok(Self::new(tls_stream(stream), caller, None, faults))
    }

    /// Connects to `addr`. With TLS, it checks that the peer is `node`, or any node of the ranch if
    /// `node` is `None`.
    pub(super) async fn dial(
        addr: &str,
        node: Option<NodeId>,
        dialer @ Dialer { security, revocations, round_trip, .. }: &Dialer,
        faults: FaultReporter,
    ) -> io::Result<Self> {
        if let Security::Loopback(key) = security {
            return Box::pin(Self::dial_loopback(addr, key, dialer, faults)).await;
        }
        let stream = connect(addr, *round_trip).await?;
        let peer = stream.peer_addr().ok();
        let Security::Tls(credentials) = security else {
            let caller = Caller { addr: peer, ..Caller::default() };
            let first_tls_byte = Some(TLS_ALERT);
            return Ok(Self::new(plain_stream(stream), caller, first_tls_byte, faults));
        };
        let material = credentials.current();
        let expected = node.map(|node| Identity::node(&material.identity().cluster, node));
        let config = match &expected {
            Some(expected) => material.client(expected.clone()),
            None => material.client_of_any_node(),
        };
        let stream = client_handshake(stream, config, dialer).await;
        if stream.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::InvalidData) {
            host_names::RESOLVER.skip_latest(addr);
        }
        let stream = stream.map_err(|error| faults.report(error))?;
        let certificate = Some(certificate_of(&stream)?.id);
        let caller = Caller { addr: peer, identity: expected, certificate };
        let mut connection = Self::new(tls_stream(stream), caller, None, faults);
        connection.revocations = Some(Arc::clone(revocations));
        connection.check_revocations()?;
        Ok(connection)
    }

    /// Precedes every read and write, so that a revocation also ends open streams and transfers.
    fn check_revocations(&self) -> io::Result<()> {
        match (&self.revocations, self.caller.certificate) {
            (Some(all), Some(id)) if all.read().contains(&id.0[..]) => {
                // Not logged as a fault, because it needs no remedy.
                let message = LinkError::Revoked.to_string();
                let fault = PeerFault { message, kind: FaultKind::Revoked };
                *self.faults.last.lock() = Some(fault.clone());
                Err(io::Error::other(fault))
            }
            _ => Ok(()),
        }
    }

    /// Accepts an incoming connection.
    ///
    /// # Errors
    /// With TLS, if the handshake fails or the peer has no certificate of this ranch. The error has
    /// been logged.
    pub async fn accept(stream: TcpStream, security: &Security) -> io::Result<Accepted> {
        configure(&stream)?;
        let addr = stream.peer_addr().ok();
        let host = addr.map_or_else(|| "?".to_owned(), |addr| addr.ip().to_string());
        let peer = format!("a connection from {host} is refused");
        let faults = FaultReporter::new(peer);
        if let Security::Loopback(key) = security {
            let accepting = Box::pin(Self::accept_loopback(stream, key, faults));
            let accepted = with_timeout(SERVER_HANDSHAKE_TIMEOUT, "the TLS handshake", accepting);
            return Ok(Accepted::Member(Box::new(accepted.await?)));
        }
        let Security::Tls(credentials) = security else {
            let caller = Caller { addr, ..Caller::default() };
            let first_tls_byte = Some(TLS_HANDSHAKE);
            let connection = Self::new(plain_stream(stream), caller, first_tls_byte, faults);
            return Ok(Accepted::Member(Box::new(connection)));
        };
        let material = credentials.current();
        let handshake = server_handshake(stream, |name| material.server(name), &faults);
        let (stream, is_joining) =
            with_timeout(SERVER_HANDSHAKE_TIMEOUT, "the TLS handshake", handshake).await?;
        let certificate = certificate_of(&stream).map_err(|error| faults.report(error))?;
        if is_joining {
            return Ok(Accepted::Joiner(Box::new(Enrolment { stream, key: certificate.id })));
        }
        if certificate.identity.is_none() {
            let owner = certificate.owner();
            let why = format!("its certificate is for {owner}: it needs one made by `ranch certs`");
            return Err(faults.report(peer_fault(why)));
        }
        let caller =
            Caller { addr, identity: certificate.identity, certificate: Some(certificate.id) };
        let connection = Self::new(tls_stream(stream), caller, None, faults);
        Ok(Accepted::Member(Box::new(connection)))
    }

    /// Whether the caller begins a framed link instead of HTTP/2. If so, consumes the link's
    /// preface.
    ///
    /// # Errors
    /// If the connection fails, or the caller sends nothing.
    pub async fn is_framed_link(&mut self) -> io::Result<bool> {
        let first =
            with_timeout(SERVER_HANDSHAKE_TIMEOUT, "the first byte", peek(&mut self.stream));
        if first.await.map_err(|error| self.faults.report(error))? != Some(PREFACE) {
            return Ok(false);
        }
        self.read_u8().await?;
        // TCP keepalive takes the place of HTTP/2 pings.
        #[cfg(target_os = "linux")]
        if let Some(socket) = tcp_of(&mut self.stream).real() {
            use rustix::net::sockopt;

            sockopt::set_tcp_keepidle(socket, super::KEEPALIVE_INTERVAL)?;
            sockopt::set_tcp_keepintvl(socket, Duration::from_secs(1))?;
            sockopt::set_socket_keepalive(socket, true)?;
        }
        Ok(true)
    }

    /// Recognises a peer that uses TLS by the first byte that it sends.
    fn check_first_byte(&mut self, byte: u8) -> io::Result<()> {
        if self.first_tls_byte.take() != Some(byte) {
            return Ok(());
        }
        let message =
            "it uses TLS, but this process does not: set `dir` in [tls] of the ranch.toml here";
        let fault = PeerFault { message: message.to_owned(), kind: FaultKind::TlsMismatch };
        Err(self.faults.report(io::Error::new(io::ErrorKind::InvalidData, fault)))
    }
}

async fn connect(addr: &str, round_trip: Duration) -> io::Result<TcpStream> {
    let timeout = stretch(CONNECT_TIMEOUT, round_trip);
    let stream = with_timeout(timeout, "connecting", host_names::connect(addr)).await?;
    configure(&stream).map(|()| stream)
}

async fn client_handshake(
    stream: TcpStream,
    config: Result<Arc<ClientConfig>, rustls::Error>,
    dialer: &Dialer,
) -> io::Result<TlsStream> {
    // The name only selects machine keys. The verifier checks the identity instead.
    let name = ServerName::try_from(MEMBER_NAME).map_err(io::Error::other)?;
    let handshake =
        TlsConnector::from(config.map_err(io::Error::other)?).connect(name, read_ahead(stream));
    let timeout = stretch(CLIENT_HANDSHAKE_TIMEOUT, dialer.round_trip) + dialer.patience;
    with_timeout(timeout, "the TLS handshake", handshake).await.map(TlsStream::from)
}

/// Returns the stream, and whether the caller asks to join.
async fn server_handshake(
    stream: TcpStream,
    config: impl FnOnce(Option<&str>) -> Result<Arc<ServerConfig>, rustls::Error>,
    faults: &FaultReporter,
) -> io::Result<(TlsStream, bool)> {
    let mut acceptor = LazyConfigAcceptor::new(Acceptor::default(), read_ahead(stream));
    let (error, stream) = match (&mut acceptor).await {
        Ok(start) => {
            let name = start.client_hello().server_name().map(str::to_owned);
            let config = config(name.as_deref()).map_err(io::Error::other)?;
            match start.into_stream(config).into_fallible().await {
                Ok(stream) => return Ok((stream.into(), name.as_deref() == Some(JOIN_NAME))),
                Err((error, stream)) => (error, Some(stream)),
            }
        }
        Err(error) => (error, acceptor.take_io()),
    };
    let error = faults.report(error);
    if let Some(stream) = stream {
        close_refused(stream.into_inner()).await;
    }
    Err(error)
}

/// Closes the connection of a refused peer so that the peer can read the reason. Closing it with
/// unread bytes would reset it, and the peer would lose the TLS alert that was sent last.
async fn close_refused(mut stream: TcpStream) {
    let drain = async {
        // Errors do not matter: the peer may be gone already.
        let _ = stream.shutdown().await;
        let _ = tokio::io::copy(&mut stream.take(DRAIN_BYTES_MAX), &mut tokio::io::sink()).await;
    };
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, drain).await;
}

pub(super) fn certificate_of(stream: &TlsStream) -> io::Result<Certificate> {
    let (_, connection) = stream.get_ref();
    if connection.alpn_protocol() != Some(b"h2") {
        return Err(peer_fault("it is not a process of a ranch: it does not use HTTP/2"));
    }
    let leaf = connection.peer_certificates().and_then(<[_]>::first);
    let leaf = leaf.ok_or_else(|| peer_fault("it has no certificate"))?;
    Certificate::parse(leaf.clone().into_owned()).map_err(peer_fault)
}

impl Connected for Connection {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        self.caller.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check_revocations()?;
        let (before, read) = (buffer.filled().len(), tcp_of(&mut self.stream).bytes_read());
        match Pin::new(&mut self.stream).poll_read(cx, buffer) {
            Poll::Ready(Err(error)) => Poll::Ready(Err(self.faults.report(error))),
            Poll::Ready(Ok(())) => match buffer.filled().get(before) {
                Some(byte) if self.first_tls_byte.is_some() => {
                    Poll::Ready(self.check_first_byte(*byte))
                }
                _ => Poll::Ready(Ok(())),
            },
            Poll::Pending => {
                // TLS holds back an incomplete record, so the link's decoder cannot see this wait.
                if tcp_of(&mut self.stream).bytes_read() > read
                    && let Some(pace) = &self.pace
                {
                    pace.lock().begin_wait(Instant::now());
                }
                Poll::Pending
            }
        }
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check_revocations()?;
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check_revocations()?;
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

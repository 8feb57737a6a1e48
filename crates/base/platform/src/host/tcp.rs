//! TCP connections and listeners, of the kernel or of a simulation.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::FutureExt as _;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};

use super::simulator;

/// One end of a simulated connection. The methods are those of [`TcpStream`].
pub trait Socket: AsyncRead + AsyncWrite + Send + Sync + Unpin {
    /// See [`TcpStream::peer_addr`].
    fn peer_addr(&self) -> SocketAddr;

    /// See [`TcpStream::poll_peek`].
    fn poll_peek(&self, cx: &mut Context<'_>) -> Poll<io::Result<Option<u8>>>;

    /// See [`TcpStream::is_read_closed`].
    fn is_read_closed(&self) -> io::Result<bool>;
}

/// A simulated listener. The methods are those of [`TcpListener`].
pub trait Listener: Send + Sync {
    /// See [`TcpListener::local_addr`].
    fn local_addr(&self) -> SocketAddr;

    /// See [`TcpListener::accept`].
    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<Box<dyn Socket>>;
}

/// One end of a connection.
pub struct TcpStream {
    kind: Kind,
    bytes_read: u64,
}

enum Kind {
    /// A socket of the kernel.
    Real(tokio::net::TcpStream),
    /// A socket of a simulation.
    Simulated(Box<dyn Socket>),
}

/// Accepts connections.
pub enum TcpListener {
    /// A socket of the kernel.
    Real(tokio::net::TcpListener),
    /// A socket of a simulation.
    Simulated(Box<dyn Listener>),
}

impl From<tokio::net::TcpStream> for TcpStream {
    fn from(stream: tokio::net::TcpStream) -> Self {
        Self { kind: Kind::Real(stream), bytes_read: 0 }
    }
}

impl TcpStream {
    fn simulated(socket: Box<dyn Socket>) -> Self {
        Self { kind: Kind::Simulated(socket), bytes_read: 0 }
    }

    /// Connects to the first of these addresses that accepts.
    pub async fn connect(addrs: &[SocketAddr]) -> io::Result<Self> {
        match simulator().zip(addrs.first()) {
            Some((simulator, addr)) => simulator.connect(*addr).await.map(Self::simulated),
            None => tokio::net::TcpStream::connect(addrs).await.map(Self::from),
        }
    }

    /// The socket of the kernel, for setting options.
    pub fn real(&self) -> Option<&tokio::net::TcpStream> {
        match &self.kind {
            Kind::Real(stream) => Some(stream),
            Kind::Simulated(_) => None,
        }
    }

    /// The number of bytes that have been read so far.
    pub fn bytes_read(&self) -> u64 {
        self.bytes_read
    }

    /// Sets whether small writes are sent at once.
    pub fn set_nodelay(&self, nodelay: bool) -> io::Result<()> {
        self.real().map_or(Ok(()), |stream| stream.set_nodelay(nodelay))
    }

    /// The address of the other end.
    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        match &self.kind {
            Kind::Real(stream) => stream.peer_addr(),
            Kind::Simulated(socket) => Ok(socket.peer_addr()),
        }
    }

    /// Waits for the next byte without consuming it. `None` at the end of the stream.
    pub async fn peek(&self) -> io::Result<Option<u8>> {
        poll_fn(|cx| self.poll_peek(cx)).await
    }

    /// Polls [`TcpStream::peek`].
    pub fn poll_peek(&self, cx: &mut Context<'_>) -> Poll<io::Result<Option<u8>>> {
        match &self.kind {
            Kind::Real(stream) => {
                let mut byte = [0];
                let peeked = stream.poll_peek(cx, &mut ReadBuf::new(&mut byte));
                peeked.map_ok(|count| (count > 0).then_some(byte[0]))
            }
            Kind::Simulated(socket) => socket.poll_peek(cx),
        }
    }

    /// Whether the other end has closed its sending side, even if bytes remain to be read.
    ///
    /// # Errors
    /// If it has reset the connection.
    pub fn is_read_closed(&self) -> io::Result<bool> {
        let stream = match &self.kind {
            Kind::Real(stream) => stream,
            Kind::Simulated(socket) => return socket.is_read_closed(),
        };
        let ready = stream.ready(Interest::READABLE).now_or_never().transpose()?;
        if !ready.is_some_and(tokio::io::Ready::is_read_closed) {
            return Ok(false);
        }
        stream.take_error()?.map_or(Ok(true), Err)
    }

    /// Asks the kernel whether all bytes have been read from a connection that the other end has
    /// closed. Unlike [`TcpStream::is_read_closed`], this needs no event from the runtime.
    #[cfg(target_os = "linux")]
    pub fn is_at_end(&self) -> bool {
        use rustix::net::{RecvFlags, recv};

        let peeked =
            self.real().map(|it| recv(it, &mut [0], RecvFlags::PEEK | RecvFlags::DONTWAIT));
        matches!(peeked, Some(Ok((_, 0)) | Err(rustix::io::Errno::CONNRESET)))
    }
}

impl TcpListener {
    /// Listens on the first of these addresses that is available.
    pub async fn bind(addrs: &[SocketAddr]) -> io::Result<Self> {
        match simulator().zip(addrs.first()) {
            Some((simulator, addr)) => simulator.listen(*addr).map(Self::Simulated),
            None => tokio::net::TcpListener::bind(addrs).await.map(Self::Real),
        }
    }

    /// The socket of the kernel.
    pub fn real(&self) -> Option<&tokio::net::TcpListener> {
        match self {
            Self::Real(listener) => Some(listener),
            Self::Simulated(_) => None,
        }
    }

    /// The address on which it listens.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Real(listener) => listener.local_addr(),
            Self::Simulated(listener) => Ok(listener.local_addr()),
        }
    }

    /// Waits for the next connection.
    pub async fn accept(&self) -> io::Result<TcpStream> {
        match self {
            Self::Real(listener) => Ok(TcpStream::from(listener.accept().await?.0)),
            Self::Simulated(listener) => {
                Ok(TcpStream::simulated(poll_fn(|cx| listener.poll_accept(cx)).await))
            }
        }
    }
}

impl From<tokio::net::TcpListener> for TcpListener {
    fn from(listener: tokio::net::TcpListener) -> Self {
        Self::Real(listener)
    }
}

impl std::fmt::Debug for TcpListener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("TcpListener").field(&self.local_addr()).finish()
    }
}

impl AsyncRead for TcpStream {
    #[inline]
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (this, before) = (self.get_mut(), buffer.filled().len());
        let polled = match &mut this.kind {
            Kind::Real(stream) => Pin::new(stream).poll_read(cx, buffer),
            Kind::Simulated(socket) => Pin::new(socket).poll_read(cx, buffer),
        };
        this.bytes_read += (buffer.filled().len() - before) as u64;
        polled
    }
}

impl AsyncWrite for TcpStream {
    #[inline]
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match &mut self.get_mut().kind {
            Kind::Real(stream) => Pin::new(stream).poll_write(cx, bytes),
            Kind::Simulated(socket) => Pin::new(socket).poll_write(cx, bytes),
        }
    }

    #[inline]
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &mut self.get_mut().kind {
            Kind::Real(stream) => Pin::new(stream).poll_write_vectored(cx, slices),
            Kind::Simulated(socket) => Pin::new(socket).poll_write_vectored(cx, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// A socket has no buffer of its own.
    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().kind {
            Kind::Real(stream) => Pin::new(stream).poll_shutdown(cx),
            Kind::Simulated(socket) => Pin::new(socket).poll_shutdown(cx),
        }
    }
}

//! Measures how long a connection has been silent, so that no deadline ends a transfer that moves.
//!
//! A write shows progress only as far as the next buffer. The kernel's own buffer is kept small.
//! Those of tunnels and proxies are out of sight, so a request gets extra time for the bytes that
//! they may hold.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use http::{Extensions, Uri};
use hyper_util::client::legacy::connect::{
    CaptureConnection, Connected, Connection, HttpConnector,
};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use ranch_platform::host::TcpStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, timeout};
use tower_service::Service;

/// Maximum time to open a TCP connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Bytes that buffers are assumed to hold at most. This is Linux's largest send buffer.
const BUFFERED_BYTES_MAX: u64 = 4 << 20;
/// Buffered bytes for which a request gets the idle timeout once more.
const BYTES_PER_TIMEOUT: f64 = (1 << 20) as f64;

/// When bytes last moved on a connection.
#[derive(Clone, Copy)]
pub struct Traffic {
    pub last: Instant,
    /// Bytes sent since the server last sent any.
    pub unanswered_bytes: u64,
    is_abandoned: bool,
}

impl Traffic {
    /// The traffic of a request that began at `started`, and may have no connection yet.
    pub fn of(connection: &CaptureConnection, started: Instant) -> Self {
        let traffic = Self::shared_with(connection).map(|traffic| *traffic.lock());
        traffic.filter(|traffic| traffic.last >= started).unwrap_or(Self::at(started))
    }

    /// Makes further writes to a connection fail. Otherwise, hyper sends the rest of a request that
    /// was given up, which takes the bandwidth from the next attempt.
    pub fn abandon(connection: &CaptureConnection) {
        if let Some(traffic) = Self::shared_with(connection) {
            traffic.lock().is_abandoned = true;
        }
    }

    fn shared_with(connection: &CaptureConnection) -> Option<Arc<Mutex<Self>>> {
        let mut extras = Extensions::new();
        connection.connection_metadata().as_ref()?.get_extras(&mut extras);
        extras.remove()
    }

    fn at(last: Instant) -> Self {
        Self { last, unanswered_bytes: 0, is_abandoned: false }
    }
}

/// An idle timeout, extended by the time for buffers to drain after `sent_bytes`.
pub fn with_buffers(timeout: Duration, sent_bytes: u64) -> Duration {
    timeout.mul_f64(1.0 + sent_bytes.min(BUFFERED_BYTES_MAX) as f64 / BYTES_PER_TIMEOUT)
}

/// Opens TCP connections that record their [`Traffic`].
#[derive(Clone)]
pub struct Connector {
    by_name: HttpConnector,
    /// Replaces the host and port of the URL.
    addr: Option<SocketAddr>,
}

impl Connector {
    pub fn new(addr: Option<SocketAddr>) -> Self {
        let mut connector = HttpConnector::new();
        connector.enforce_http(false);
        connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
        Self { by_name: connector, addr }
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Metered>;
    type Error = Box<dyn std::error::Error + Send + Sync>;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.by_name.poll_ready(cx).map_err(Into::into)
    }

    fn call(&mut self, server: Uri) -> Self::Future {
        let Self { mut by_name, addr } = self.clone();
        // Hyper's connector cannot reach the network of a simulation, whose URLs have addresses.
        let addr = addr.or_else(|| server.authority()?.as_str().parse().ok());
        Box::pin(async move {
            let stream = match addr {
                Some(addr) => timeout(CONNECT_TIMEOUT, TcpStream::connect(&[addr])).await??,
                None => by_name.call(server).await?.into_inner().into(),
            };
            stream.set_nodelay(true)?;
            if let Some(socket) = stream.real() {
                ranch_net::limit_unsent_bytes(socket, ranch_net::HTTP_UNSENT_BYTES_MAX);
                // After an ordinary close, the kernel would deliver an abandoned request minutes
                // later. Setting this now also covers a process that is killed.
                let _ = socket.set_zero_linger();
            }
            let traffic = Arc::new(Mutex::new(Traffic::at(Instant::now())));
            Ok(TokioIo::new(Metered { stream, traffic }))
        })
    }
}

/// A TCP connection that records its [`Traffic`].
pub struct Metered {
    stream: TcpStream,
    traffic: Arc<Mutex<Traffic>>,
}

impl Metered {
    fn check_wanted(&self) -> io::Result<()> {
        if self.traffic.lock().is_abandoned {
            return Err(io::ErrorKind::TimedOut.into());
        }
        Ok(())
    }

    fn record_sent(&self, bytes: usize) -> usize {
        let mut traffic = self.traffic.lock();
        traffic.last = Instant::now();
        traffic.unanswered_bytes += bytes as u64;
        bytes
    }
}

impl Connection for Metered {
    fn connected(&self) -> Connected {
        Connected::new().extra(Arc::clone(&self.traffic))
    }
}

impl AsyncRead for Metered {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        let mut traffic = self.traffic.lock();
        traffic.last = Instant::now();
        traffic.unanswered_bytes = 0;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Metered {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check_wanted()?;
        Pin::new(&mut self.stream).poll_write(cx, bytes).map_ok(|sent| self.record_sent(sent))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check_wanted()?;
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        written.map_ok(|sent| self.record_sent(sent))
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

#[cfg(test)]
mod tests {
    use http::Method;
    use tokio::io::{AsyncReadExt as _, Interest};
    use tokio::net::TcpListener;

    use super::*;
    use crate::{Call, ClientError, Http, Trust};

    #[tokio::test]
    async fn an_upload_that_was_given_up_does_not_continue() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = listener.local_addr().unwrap().to_string();
        let http = Http::new(&url, &Trust::System, None).unwrap();
        let mut call = Call::new(Method::PUT, "/x".to_owned(), "writing".to_owned());
        call.body = vec![0; 32 << 20].into();
        let sent = http.send_within(&call, Duration::from_millis(200)).await;
        assert!(matches!(sent, Err(ClientError::TimedOut { .. })));

        let (mut connection, _) = listener.accept().await.unwrap();
        // Only a reset can overtake the bytes that still wait in the client's kernel.
        let closed = async {
            while !connection.ready(Interest::READABLE).await.unwrap().is_read_closed() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(Duration::from_secs(30), closed).await.expect("the connection was not reset");
        let mut received = Vec::new();
        let _ = connection.read_to_end(&mut received).await;
        assert!(received.len() < call.body.len() / 2, "{} bytes have arrived", received.len());
    }

    #[test]
    fn buffered_bytes_extend_the_timeout_up_to_a_limit() {
        for (sent_bytes, seconds) in [(0, 60), (512 << 10, 90), (64 << 20, 300)] {
            assert_eq!(with_buffers(Duration::from_mins(1), sent_bytes).as_secs(), seconds);
        }
    }
}

//! One client connection: hyper on a stream with deadlines. The first bytes distinguish HTTP/1 from
//! HTTP/2.

use std::convert::Infallible;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONNECTION, EXPECT, HeaderValue};
use http::{Request, Version};
use hyper::service::service_fn;
use hyper_util::rt::TokioTimer;
use hyper_util::server::conn::auto::Builder;
use ranch_net::tls::{Stream, plain_stream, tcp_of};
use ranch_platform::host::TcpStream;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::http::body::Incoming;
use crate::http::client_timeouts::{Activity, DeadlineStream, Timeouts};
use crate::http::connection_limit::{Eviction, Slot};
use crate::http::cors::Cors;
use crate::http::https::HttpsFiles;
use crate::http::pauses::Pauses;
use crate::http::response::{self, Response};
use crate::http::sender::{self, Sender};
use crate::http::stalls::Stalls;
use crate::http::wakeups;
use crate::http::watched_body::{StreamExecutor, WatchedBody};
use crate::metrics::Metrics;

/// Maximum bytes of a request's head, and of a body read at once.
pub const BUFFER_MAX: usize = 128 * 1024;
/// Maximum concurrent requests on an HTTP/2 connection.
const STREAMS_MAX: u32 = 128;
/// Flow-control windows of a stream and of a connection, in bytes.
pub const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 4 << 20;
/// Bytes of a response that wait for an HTTP/2 client before more are produced.
const SEND_BUFFER_MAX: usize = 64 << 10;
/// Interval of pings, and maximum wait for the answer, after which an HTTP/2 client counts as gone.
const PING_INTERVAL: Duration = Duration::from_secs(20);
const PING_TIMEOUT: Duration = Duration::from_secs(20);

/// The client of a connection.
#[derive(Clone, Copy, Debug)]
pub struct Peer {
    pub connection: u64,
    pub address: Option<IpAddr>,
    /// The client is on this machine.
    pub is_local: bool,
    /// The port on which the router listens.
    pub listening_port: u16,
}

/// Answers the requests of all connections.
pub trait Handler: Send + Sync + 'static {
    fn respond(
        &self,
        peer: Peer,
        slot: &Slot,
        request: Request<Incoming>,
    ) -> impl Future<Output = Response> + Send;
}

/// Serves connections. There is one for the whole router.
pub struct Protocol {
    listening_port: u16,
    timeouts: Timeouts,
    https: Option<Arc<HttpsFiles>>,
    metrics: Arc<Metrics>,
    pauses: Arc<Pauses>,
    stalls: Stalls,
    /// Connections close after their next response.
    ending: Arc<AtomicBool>,
}

/// A connection that is ready to be served, after the TLS handshake if there is one.
pub struct AcceptedConnection {
    stream: Stream,
    /// When it was accepted.
    since: Instant,
}

impl Protocol {
    pub fn new(
        listening_port: u16,
        timeouts: Timeouts,
        https: Option<Arc<HttpsFiles>>,
        metrics: Arc<Metrics>,
        pauses: Arc<Pauses>,
        stalls: Stalls,
    ) -> Self {
        let ending = Arc::default();
        Self { listening_port, timeouts, https, metrics, pauses, stalls, ending }
    }

    /// From now on, each connection closes after its next response.
    pub fn end(&self) {
        self.ending.store(true, Relaxed);
    }

    /// Does the TLS handshake, if any, within the deadline for the first request's head.
    pub async fn begin(&self, stream: TcpStream) -> Option<AcceptedConnection> {
        let since = Instant::now();
        let Some(https) = &self.https else {
            return Some(AcceptedConnection { stream: plain_stream(stream), since });
        };
        let https = https.current();
        let agreed = tokio::time::timeout_at(since + self.timeouts.head, https.accept(stream));
        match agreed.await {
            Ok(Ok(stream)) => Some(AcceptedConnection { stream, since }),
            Ok(Err(error)) => {
                self.metrics.no_tls();
                tracing::debug!(%error, "the TLS handshake with a client failed");
                None
            }
            Err(_) => {
                self.metrics.no_tls();
                None
            }
        }
    }

    /// Serves a connection until it ends, or until `drain` closes it after its running requests.
    /// The client has connected after `earlier_pauses` pauses of this router.
    pub async fn serve(
        &self,
        accepted: AcceptedConnection,
        handler: Arc<impl Handler>,
        slot: Arc<Slot>,
        mut drain: watch::Receiver<()>,
        earlier_pauses: u64,
    ) {
        let activity = Arc::new(Activity::default());
        let number = slot.number;
        let _open = self.metrics.connection();
        let AcceptedConnection { mut stream, since } = accepted;
        let address = tcp_of(&mut stream).peer_addr().ok().map(|peer| peer.ip().to_canonical());
        let is_local = address.is_some_and(|address| address.is_loopback());
        let peer =
            Peer { connection: number, address, is_local, listening_port: self.listening_port };
        let pauses = Arc::clone(&self.pauses);
        let client = Arc::new(sender::Connection {
            activity: Arc::clone(&activity),
            pauses,
            earlier_pauses,
        });
        let (slot_of_requests, ending) = (Arc::clone(&slot), Arc::clone(&self.ending));
        let (stalls, executor) = (self.stalls.clone(), StreamExecutor::default());
        let builder = builder(executor.clone());
        let service = service_fn(move |request: Request<hyper::body::Incoming>| {
            let multiplexed = request.version() == Version::HTTP_2;
            let stream_reset = multiplexed.then(|| executor.announce_stream());
            let in_flight = client.activity.begin(multiplexed);
            let sender =
                Sender { connection: Arc::clone(&client), arrived: std::time::Instant::now() };
            let (handler, activity) = (Arc::clone(&handler), Arc::clone(&client.activity));
            let (slot, ending) = (Arc::clone(&slot_of_requests), Arc::clone(&ending));
            let stalls = stalls.clone();
            async move {
                if multiplexed {
                    // Lets hyper drop a request whose reset has arrived together with it.
                    tokio::task::yield_now().await;
                }
                // A client that sends `Expect` sends its body only if it is told to.
                let may_read_rest = !multiplexed && !request.headers().contains_key(EXPECT);
                let (head, body) = request.into_parts();
                let (body, rest) = Incoming::new(body, sender);
                let request = Request::from_parts(head, body);
                let mut response = pin!(handler.respond(peer, &slot, request)).await;
                let is_read = rest.discard(may_read_rest).await;
                if !is_read {
                    activity.leave_unread();
                }
                // Without this header, a client may send its next request on a connection that
                // hyper is about to close.
                if !multiplexed && (!is_read || activity.must_close() || ending.load(Relaxed)) {
                    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                }
                response::begin(&mut response, in_flight);
                let watch = |body| WatchedBody::new(body, &stalls, &slot, stream_reset);
                Ok::<_, Infallible>(response.map(watch))
            }
        });
        let guarded =
            DeadlineStream::new(stream, since, activity, Arc::clone(&slot), self.timeouts.clone());
        let mut connection = pin!(builder.serve_connection(guarded, service).into_owned());
        let mut is_draining = false;
        let ended = loop {
            tokio::select! {
                biased;
                _ = drain.changed(), if !is_draining => is_draining = true,
                ended = wakeups::drive(connection.as_mut()) => break ended,
                eviction = slot.evicted() => if matches!(eviction, Eviction::Immediate) {
                    break Ok(());
                },
            }
            connection.as_mut().graceful_shutdown();
        };
        if let Err(error) = ended {
            // The client or a deadline ended it; nothing is wrong with the cluster.
            tracing::debug!(number, %error, "a connection ended early");
        }
    }
}

/// hyper's settings for a connection.
fn builder(executor: StreamExecutor) -> Builder<StreamExecutor> {
    let mut builder = Builder::new(executor);
    builder
        .http1()
        .timer(TokioTimer::new())
        // `DeadlineStream` enforces this deadline instead.
        .header_read_timeout(None)
        .half_close(true)
        .max_buf_size(BUFFER_MAX);
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .max_send_buf_size(SEND_BUFFER_MAX)
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(BUFFER_MAX as u32)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW);
    builder
}

/// The response to a client whose head is too slow. hyper has no request to respond to then.
pub fn slow_head_response(cors: &Cors) -> Bytes {
    let mut headers = http::HeaderMap::new();
    cors.mark(None, &mut headers);
    let text = "the head of the request arrived too slowly";
    let mut response = format!(
        "HTTP/1.1 408 Request Timeout\r\ncontent-type: text/plain; charset=utf-8\r\n\
         cache-control: no-store\r\nconnection: close\r\ncontent-length: {}\r\n",
        text.len()
    )
    .into_bytes();
    for (name, value) in &headers {
        response.extend_from_slice(name.as_str().as_bytes());
        response.extend_from_slice(b": ");
        response.extend_from_slice(value.as_bytes());
        response.extend_from_slice(b"\r\n");
    }
    response.extend_from_slice(b"\r\n");
    response.extend_from_slice(text.as_bytes());
    response.into()
}

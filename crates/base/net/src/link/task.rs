//! The task that keeps a link connected: it connects, delivers replies, measures the round-trip
//! time, and detects a dead peer.
//!
//! A process on an overbooked host runs only now and then. So silence counts only while this
//! process runs, and each timeout gives the next attempt to connect more time. The wait for TCP
//! does not grow, because the kernel accepts a connection even for a starved process.

use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, iter};

use ranch_platform::round_trip::{is_distant, stretch};
use ranch_proto::ids::NodeId;
use ranch_proto::schema::{Frame, frame};
use ranch_proto::versions::Incompatible;
use tokio_stream::StreamExt as _;
use tonic::transport::Channel;

use super::active_connection::ActiveConnection;
use super::addresses::{Addresses, KNOWN_MAX};
use super::allowance::Allowance;
use super::dial::{Dialer, PeerChannel, warn_refused};
use super::framed::{Inbound, start_framed};
use super::host_names::RESOLVER;
use super::pings::{GAP_MAX, MEASURING_ID, Pings};
use super::round_trips::{End, RoundTrips};
use super::{
    ControlState, Flow, FrameReceiver, FrameSender, LagProbe, Lane, LinkOptions, LinkState,
    MESSAGE_BYTES_MAX, Outgoing, frame_queue,
};
use crate::service::ranch_client::RanchClient;

/// Interval at which the link checks how long the peer has been silent.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Silence of the peer after which the link disconnects.
const DEAD_AFTER: Duration = Duration::from_millis(500);
/// The same for a data link that may only be congested.
const CONGESTED_MAX: Duration = Duration::from_secs(2);
/// Timeout for opening the stream on a new connection, and for the peer's hello.
const OPEN_TIMEOUT: Duration = Duration::from_millis(500);
/// Delay between attempts to connect. Up to half of this value is added as jitter.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Delay before the first attempt after the end of a connection that lasted at least
/// [`STABLE_AFTER`]. It is short, because a refused connection shows that the peer's process has
/// ended.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(5);
const STABLE_AFTER: Duration = Duration::from_secs(1);
/// Limits of the additional time for each step of a handshake. It doubles with each timeout.
const PATIENCE_MIN: Duration = Duration::from_millis(500);
const PATIENCE_MAX: Duration = Duration::from_secs(2);
/// The delay between attempts grows by that additional time, divided by this number.
const BACKOFF_PART: u32 = 16;

pub(super) struct LinkTask {
    pub(super) node: NodeId,
    pub(super) lane: Lane,
    pub(super) control: ControlState,
    pub(super) addresses: Arc<Addresses>,
    pub(super) options: LinkOptions,
    pub(super) dialer: Dialer,
    pub(super) state: Arc<LinkState>,
}

/// A connection on which the peer's hello has arrived.
struct NewConnection {
    active: Arc<ActiveConnection>,
    inbound: Inbound,
}

/// Why a link could not connect, or why its connection ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum LinkError {
    #[error("invalid address: {source}")]
    Address { source: tonic::transport::Error },
    #[error("cannot connect: {source}")]
    Connect { source: tonic::transport::Error },
    #[error("cannot connect: {0}")]
    ConnectFramed(#[from] io::Error),
    #[error("the stream failed: {status}")]
    Stream { status: Box<tonic::Status> },
    #[error("refused: {reason}")]
    Refused { reason: String },
    /// One side uses TLS and the other does not.
    #[error("refused: {reason}")]
    TlsMismatch { reason: String },
    /// The certificate of one side is outside its validity, or of an unknown CA.
    #[error("refused: {reason}")]
    Untrusted { reason: String },
    #[error("its certificate is revoked")]
    Revoked,
    #[error("the peer closed the stream")]
    Closed,
    #[error("the peer sent a malformed message: {0}")]
    Malformed(#[from] prost::DecodeError),
    #[error("the peer did not begin with a hello")]
    NoHello,
    #[error("the peer has been silent for {DEAD_AFTER:?}")]
    Silent,
    #[error(transparent)]
    Incompatible(#[from] Incompatible),
    #[error("node {found} answers at this address")]
    UnexpectedNode { found: NodeId },
    #[error("a copy of the node answers at this address")]
    Superseded,
}

impl LinkError {
    fn is_caused_by(&self, kind: io::ErrorKind) -> bool {
        let first: &(dyn Error + 'static) = self;
        iter::successors(Some(first), |&error| error.source())
            .any(|error| error.downcast_ref::<io::Error>().is_some_and(|it| it.kind() == kind))
    }

    fn is_timeout(&self) -> bool {
        matches!(self, Self::Silent) || self.is_caused_by(io::ErrorKind::TimedOut)
    }
}

impl LinkTask {
    /// Runs until the task is aborted.
    pub(super) async fn run(mut self) {
        let mut logged: Vec<String> = Vec::new();
        let mut answered_at = String::new();
        loop {
            let addr = self.addresses.current();
            let mut delay = RETRY_DELAY + self.dialer.patience / BACKOFF_PART;
            let error = match self.connect(&addr).await {
                Ok(connection) => {
                    answered_at.clone_from(&addr);
                    logged.truncate(1);
                    let connected = Instant::now();
                    let error = self.serve(&addr, connection).await;
                    if connected.elapsed() >= STABLE_AFTER {
                        (delay, self.dialer.patience) = (FIRST_RETRY_DELAY, Duration::ZERO);
                    }
                    error
                }
                Err(error) => {
                    self.addresses.failed(&addr);
                    if matches!(error, LinkError::UnexpectedNode { .. }) {
                        RESOLVER.skip_latest(&addr);
                    }
                    if addr == answered_at
                        && error.is_caused_by(io::ErrorKind::ConnectionRefused)
                        && self.state.liveness.record_refusal()
                    {
                        self.state.refused.notify_one();
                    }
                    error
                }
            };
            self.state.disconnect(&error.to_string());
            self.dialer.patience = if error.is_timeout() {
                (self.dialer.patience * 2).clamp(PATIENCE_MIN, PATIENCE_MAX)
            } else {
                Duration::ZERO
            };
            // Repeated failures of one kind are logged once, even if several addresses take turns.
            let message = format!("{addr}: {error}");
            if !logged.contains(&message) {
                tracing::info!(node = %self.node, peer = %addr, "link down: {error}");
                logged.insert(0, message);
                logged.truncate(KNOWN_MAX);
            }
            tokio::time::sleep(delay.mul_f64(1.0 + fastrand::f64() / 2.0)).await;
        }
    }

    /// Uses a connection until it ends, and returns why.
    async fn serve(&self, addr: &str, connection: NewConnection) -> LinkError {
        let NewConnection { active, inbound } = connection;
        tracing::debug!(node = %self.node, peer = %addr, "link up");
        self.addresses.succeeded(addr);
        *self.state.active.write() = Some(Arc::clone(&active));
        self.state.connected.notify_waiters();
        self.deliver_replies(&active, inbound).await
    }

    /// Exchanges hellos over gRPC, which reports the reason for a refusal, and then opens a framed
    /// link.
    async fn connect(&self, addr: &str) -> Result<NewConnection, LinkError> {
        self.connect_grpc(addr).await?;
        let connection = self.dialer().dial_framed(self.node, addr).await?;
        let (queue, frames) = self.queue_with_hello();
        let sent = Instant::now();
        let connection = self.receive_hello(queue, start_framed(connection, frames)).await?;
        self.state.round_trips.record(sent, Instant::now());
        self.state.round_trips.reset_path();
        Ok(connection)
    }

    async fn connect_grpc(&self, addr: &str) -> Result<NewConnection, LinkError> {
        let channel = self.dialer().dial(self.node, addr).await?;
        let mut client = client_on(&channel);
        let (queue, frames) = self.queue_with_hello();
        let (sent, opening) = (Instant::now(), client.link(frames));
        let opened = tokio::time::timeout(self.open_timeout(), opening).await;
        let response = opened.map_err(|_| LinkError::Silent)?.map_err(|status| {
            warn_refused(self.node, &status);
            channel.explain(status)
        })?;
        if self.state.round_trips.path().is_none() {
            // A first estimate, for those who wait until this link connects.
            self.state.round_trips.record(sent, Instant::now());
        }
        self.receive_hello(queue, Box::pin(response.into_inner())).await
    }

    fn dialer(&self) -> Dialer {
        self.dialer.with_round_trip(self.state.round_trips.long())
    }

    fn timeout(&self, on_lan: Duration) -> Duration {
        // An idle data link has few samples, and learns late that the path has changed.
        let of_control = self.control.get().and_then(|link| link.round_trips.long());
        stretch(on_lan, self.state.round_trips.long().max(of_control).unwrap_or_default())
    }

    fn open_timeout(&self) -> Duration {
        self.timeout(OPEN_TIMEOUT) + self.dialer.patience
    }

    /// The round trips of the link that carries no large messages, if there is one.
    fn unloaded(&self) -> &RoundTrips {
        &self.control.get().unwrap_or(&self.state).round_trips
    }

    /// Covers what [`Pace`](super::Pace) misses: a faster link that is full, a proxy that queues
    /// whole messages, and the start of a transfer.
    fn negotiate_compression(&self, queue: &FrameSender, allowance: &Allowance) {
        let (path, now) = (self.unloaded().path(), Instant::now());
        if path.is_some_and(|path| self.state.round_trips.are_queued(path)) {
            queue.mark_slow(now);
        }
        queue.negotiate_compression(path.is_some_and(is_distant) && allowance.remains(), now);
    }

    fn queue_with_hello(&self) -> (FrameSender, FrameReceiver) {
        let (queue, frames) = frame_queue();
        queue.push(Outgoing::small(Flow::LINK, 0, frame::Body::Hello(self.options.hello())));
        (queue, frames)
    }

    /// Checks that the peer is the expected node: another node may use its address by now.
    async fn receive_hello(
        &self,
        queue: FrameSender,
        mut inbound: Inbound,
    ) -> Result<NewConnection, LinkError> {
        let first = tokio::time::timeout(self.open_timeout(), inbound.next()).await;
        let first = first.map_err(|_| LinkError::Silent)?.ok_or(LinkError::Closed)?;
        let first = first.map_err(|status| LinkError::Stream { status: Box::new(status) })?;
        let mut frames = first.frames();
        let Some(frame::Body::Hello(hello)) = frames.next().transpose()?.and_then(|one| one.body)
        else {
            return Err(LinkError::NoHello);
        };
        if hello.node != self.node.0 {
            return Err(LinkError::UnexpectedNode { found: NodeId(hello.node) });
        }
        if self.options.is_superseded(&hello) {
            return Err(LinkError::Superseded);
        }
        self.state.liveness.record_hello(&hello)?;
        self.state.liveness.record_message();
        let active = ActiveConnection::new(queue, self.node, self.lane);
        deliver(&active, &self.state.round_trips, frames)?;
        Ok(NewConnection { active, inbound })
    }

    /// Delivers replies until the stream ends or the peer is silent for too long.
    async fn deliver_replies(&self, active: &ActiveConnection, mut inbound: Inbound) -> LinkError {
        // Silence counts only from the start of this connection.
        let mut alive_at = Instant::now();
        let mut gap = std::pin::pin!(tokio::time::sleep(GAP_MAX));
        let mut tick = ranch_platform::ticker(CHECK_INTERVAL);
        let (trips, mut probe) = (&self.state.round_trips, LagProbe::start());
        let (mut allowance, mut received) = (Allowance::default(), 0);
        loop {
            tokio::select! {
                biased;
                message = inbound.next() => match message {
                    Some(Ok(envelope)) => {
                        received += envelope.0.len();
                        if envelope.0.is_empty() {
                            self.state.liveness.record_progress();
                        }
                        let is_measured = match deliver(active, trips, envelope.frames()) {
                            Ok(is_measured) => is_measured,
                            Err(error) => return error,
                        };
                        if is_measured
                            && let Some(sent) = active.pings.lock().measuring_since.take()
                        {
                            trips.record(sent, Instant::now());
                        }
                        self.state.liveness.record_message();
                    }
                    Some(Err(status)) => return LinkError::Stream { status: Box::new(status) },
                    None => return LinkError::Closed,
                },
                () = &mut gap, if self.lane == Lane::Control => {
                    active.ping_if(Pings::fill_gap);
                    gap.as_mut().reset(active.pings.lock().gap_end().into());
                }
                lag = probe.late() => trips.record_lag(End::Local, lag, Instant::now()),
                due = tick.tick() => {
                    self.discount_pause(due.elapsed(), &mut alive_at);
                    if let Err(error) = self.check_silence(active, &mut alive_at) {
                        return error;
                    }
                    let bytes = active.queue.take_sent_bytes() + std::mem::take(&mut received);
                    allowance.spend(bytes, CHECK_INTERVAL);
                    self.negotiate_compression(&active.queue, &allowance);
                }
            }
        }
    }

    /// Does not count the time as silence for which this process could not send a ping.
    fn discount_pause(&self, pause: Duration, alive_at: &mut Instant) {
        if pause >= CHECK_INTERVAL {
            let silence = self.state.liveness.silence().min(alive_at.elapsed());
            let since = Instant::now().checked_sub(silence.saturating_sub(pause));
            *alive_at = since.unwrap_or(*alive_at);
        }
    }

    /// Whether a full uplink can explain a short silence, because the control link still works.
    /// Reconnecting would only send the same data again.
    fn may_be_congested(&self, active: &ActiveConnection) -> bool {
        let works = |link: &Arc<LinkState>| link.liveness.silence() < self.timeout(DEAD_AFTER);
        // The peer asks for compression if the link is slow.
        (active.queue.compresses()
            || self.unloaded().seem_distant()
            || self.state.round_trips.seem_distant())
            && self.state.liveness.silence() < CONGESTED_MAX
            && self.control.get().is_some_and(works)
    }

    /// Pings the peer if necessary. An idle data link adopts the control link's signs of life in
    /// `alive_at`, so it notices a dead peer just as early without frequent pings.
    fn check_silence(
        &self,
        active: &ActiveConnection,
        alive_at: &mut Instant,
    ) -> Result<(), LinkError> {
        let (now, has_pending) = (Instant::now(), !active.pending.is_empty());
        let control = self.control.get().filter(|_| active.pings.lock().is_idle(has_pending, now));
        if let Some(heard) = control.and_then(|link| now.checked_sub(link.liveness.silence())) {
            *alive_at = heard.max(*alive_at);
        }
        let silence = self.state.liveness.silence().min(now - *alive_at);
        let unanswered = active.pings.lock().measuring_since.map_or(silence, |sent| now - sent);
        if silence.max(unanswered) >= self.timeout(DEAD_AFTER) {
            self.state.liveness.record_stall();
        }
        if silence >= self.timeout(DEAD_AFTER) && !self.may_be_congested(active) {
            return Err(LinkError::Silent);
        }
        active.ping_if(|pings, now| pings.check(silence, control.is_some(), now));
        Ok(())
    }
}

/// Returns whether one of the frames answers a measuring ping.
fn deliver(
    active: &ActiveConnection,
    trips: &RoundTrips,
    frames: impl Iterator<Item = Result<Frame, prost::DecodeError>>,
) -> Result<bool, LinkError> {
    let mut is_measured = false;
    for frame in frames {
        let Frame { id, body } = frame?;
        match body {
            Some(frame::Body::Reply(_)) if id == MEASURING_ID => is_measured = true,
            Some(frame::Body::Reply(reply)) => active.pending.complete(id, reply),
            Some(frame::Body::ClockUs(peer_us)) => active.clock.record(peer_us, Instant::now()),
            Some(frame::Body::Compress(compresses)) => active.queue.set_compresses(compresses),
            Some(frame::Body::LagUs(us)) => {
                trips.record_lag(End::Peer, Duration::from_micros(us), Instant::now());
            }
            _ => {}
        }
    }
    Ok(is_measured)
}

/// A client for the stream of a link or for single calls.
pub(super) fn client_on(channel: &PeerChannel) -> RanchClient<Channel> {
    RanchClient::new(channel.inner.clone())
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

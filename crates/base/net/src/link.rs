//! Links: long-lived, multiplexed connections between the processes of a ranch.
//!
//! A [`Link`] carries requests to one peer over one bidirectional stream and reconnects by itself.
//! Many requests can be in flight: ids match replies to them, and frames that are waiting are sent
//! as one message. Invariants:
//!
//! - A request is sent at most once.
//! - If the connection breaks before the reply, the caller gets [`ShardError::Unknown`]. If the
//!   request was not queued, it gets another error.
//! - Requests of one [`Flow`] that are sent from one task arrive in the order in which they were
//!   sent.
//! - No request and no reply ends the connection, whatever its size.
//!
//! [`Links`] holds the links of a process by peer and lane. [`RemoteShards`] implements
//! [`Shards`](ranch_proto::Shards) on top of them, for a router outside of any node. Each link runs
//! on a [`Connection`], with or without TLS.

mod active_connection;
mod addresses;
mod allowance;
mod clock;
mod compression;
mod connection;
mod dial;
mod enrolment;
mod envelope;
mod flow;
mod follower;
mod frame_queue;
mod framed;
pub mod host_names;
mod join_call;
mod lag;
mod leader_links;
mod links;
mod listener;
mod locate_call;
mod nearest_node;
mod pace;
mod peer_liveness;
mod pending_requests;
mod pings;
mod presence;
mod remote_shards;
mod round_trips;
mod task;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::RwLock;
use tokio::sync::Notify;

pub use active_connection::PendingReply;
pub use clock::{clock_us, expiry};
pub use connection::{Accepted, Caller, Connection};
pub use dial::warn_refused;
pub use enrolment::{Enrolment, enrol, introduce};
pub use envelope::Envelope;
pub use flow::{Flow, FlowShares};
pub use frame_queue::{
    FrameReceiver, FrameSender, FrameTooLarge, Outgoing, QueueBudget, frame_queue,
};
pub use framed::{Inbound, start_framed};
pub use join_call::{JoinCallError, ask_to_join};
pub use lag::LagProbe;
pub use leader_links::LeaderLinks;
pub use links::{Lane, Links};
pub use listener::{Listener, loopback_placeholder};
pub use locate_call::{Located, locate};
pub use pace::Pace;
pub use peer_liveness::PeerInfo;
pub use presence::Presence;
pub use remote_shards::RemoteShards;

use active_connection::ActiveConnection;
use addresses::Addresses;
use dial::Dialer;
use peer_liveness::PeerLiveness;
use round_trips::RoundTrips;
use task::LinkTask;

use crate::tls::Security;
use ranch_proto::ids::NodeId;
use ranch_proto::refusal::ShardError;
use ranch_proto::schema::{Hello, Reply, Request, WatchRequest, Watcher, frame, request};
use ranch_proto::versions::SupportedVersions;

/// The gRPC metadata that marks the refusal of a revoked certificate.
pub const REVOKED: &str = "ranch-revoked";
/// Maximum size of a message on a link, in bytes.
pub const MESSAGE_BYTES_MAX: usize = 8 << 20;
/// Maximum size of the first message, which has the hello, in bytes.
const HELLO_BYTES_MAX: usize = 4 << 10;
/// Size of a full Ethernet packet, in bytes.
const PACKET_BYTES: usize = 1_500;
/// Interval at which an incomplete message or a pending reply counts as a sign of life, as long as
/// bytes keep arriving.
pub const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// Time without further bytes of an incomplete message after which an overdue read gives up.
const PROGRESS_TIMEOUT: Duration = Duration::from_millis(500);
/// Time for which a link counts as stalled after an overdue ping, so that gossip can report it.
const STALL_MEMORY: Duration = Duration::from_secs(5);
/// Interval between HTTP/2 pings, which both ends of a connection send. Without them, a process
/// that only waits for a reply would never notice that the other machine has disappeared.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// Time after which an unanswered HTTP/2 ping closes the connection.
pub const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The identity that a process sends in its hello, and its TLS settings.
#[derive(Clone, Debug)]
pub struct LinkOptions {
    /// Id of the node; 0 for a router.
    pub node: u32,
    /// Release version of the binary.
    pub version: String,
    /// Random number that the process chose when it started.
    pub boot: u64,
    /// Port on which a stand-alone router serves; 0 for other processes.
    pub http_port: u16,
    /// The settings of a stand-alone router that the status compares; empty for other processes.
    pub settings: BTreeMap<String, String>,
    /// Empty until the process knows the id of its cluster.
    pub cluster_id: Arc<RwLock<bytes::Bytes>>,
    /// The newest known generation of each node that has moved; see [`Links::learn_moves`].
    pub generations: Arc<RwLock<BTreeMap<u32, u64>>>,
    /// Whether and how connections use TLS.
    pub security: Security,
}

impl LinkOptions {
    /// The hello that this process sends first, at either end of a link.
    #[must_use]
    pub fn hello(&self) -> Hello {
        let supported = SupportedVersions::ours();
        Hello {
            protocol: supported.protocols.min,
            cluster_id: self.cluster_id.read().clone(),
            node: self.node,
            version: self.version.clone(),
            boot: self.boot,
            versions: Some(supported.to_wire()),
            generation: Some(self.generation(self.node)),
        }
    }

    fn generation(&self, node: u32) -> u64 {
        self.generations.read().get(&node).copied().unwrap_or(0)
    }

    /// Whether the hello is from a machine that its node has left, which may be a running copy.
    #[must_use]
    pub fn is_superseded(&self, hello: &Hello) -> bool {
        hello.generation.is_some_and(|theirs| theirs < self.generation(hello.node))
    }

    /// The request for the changes of the directory after `epoch`.
    #[must_use]
    pub fn watch_request(&self, epoch: u64) -> WatchRequest {
        let (node, version, boot) = (self.node, self.version.clone(), self.boot);
        let format_max = SupportedVersions::ours().formats.max;
        let http_port = self.http_port.into();
        let settings = self.settings.clone().into_iter().collect();
        let caller = Some(Watcher { node, version, boot, format_max, http_port, settings });
        let cluster_id = self.cluster_id.read().clone();
        WatchRequest { epoch, cluster_id, caller, ..WatchRequest::default() }
    }
}

/// A link to one peer. Dropping it closes the connection.
pub struct Link {
    state: Arc<LinkState>,
    task: tokio::task::JoinHandle<()>,
}

/// State that a [`Link`] shares with its [`LinkTask`].
struct LinkState {
    /// `None` while the link is not connected.
    active: RwLock<Option<Arc<ActiveConnection>>>,
    /// Notified whenever the link has connected.
    connected: Notify,
    /// See [`Links::peer_refused`].
    refused: Arc<Notify>,
    liveness: PeerLiveness,
    round_trips: RoundTrips,
}

/// The state of the control link to a peer, once that is started. A router never starts one.
type ControlState = Arc<OnceLock<Arc<LinkState>>>;

impl Link {
    /// Starts a link to `node`, which is expected at one of `addresses`.
    #[must_use]
    fn start(
        node: NodeId,
        lane: Lane,
        control: ControlState,
        addresses: Arc<Addresses>,
        options: LinkOptions,
        dialer: Dialer,
        refused: Arc<Notify>,
    ) -> Self {
        let state = Arc::new(LinkState {
            active: RwLock::new(None),
            connected: Notify::new(),
            refused,
            liveness: PeerLiveness::new(),
            round_trips: RoundTrips::default(),
        });
        if lane == Lane::Control {
            control.get_or_init(|| Arc::clone(&state));
        }
        let task =
            LinkTask { node, lane, control, addresses, options, dialer, state: Arc::clone(&state) };
        Self { state, task: tokio::spawn(task.run()) }
    }

    /// Queues a request at once.
    ///
    /// # Errors
    /// [`ShardError::Unavailable`] if the link is not connected, [`ShardError::Overloaded`] if its
    /// flow has no room, and [`ShardError::Invalid`] if it is too large. The request is not sent in
    /// these cases.
    pub fn send(&self, request: Request) -> Result<PendingReply, ShardError> {
        let (connection, flow) = (self.connection()?, Flow::of(&request));
        if !connection.queue.has_room(flow) {
            return Err(queue_full());
        }
        connection.send(flow, request)
    }

    /// Sends a request when its flow has room, and waits for its reply until `deadline`.
    ///
    /// While a message arrives slowly, a read waits longer, at most until it expires. That message
    /// is its reply or precedes it, so the reply to a retry could only come later.
    ///
    /// # Errors
    /// As [`Link::send`], the refusal of the peer, and [`ShardError::Unknown`] if the deadline
    /// passes or the connection breaks before the reply.
    pub async fn call(&self, request: Request, deadline: Instant) -> Result<Reply, ShardError> {
        let (connection, flow) = (self.connection()?, Flow::of(&request));
        if !connection.queue.has_room(flow) {
            let room = tokio::time::timeout_at(deadline.into(), connection.queue.room(flow));
            Box::pin(room).await.map_err(|_| queue_full())?;
        }
        let is_read = matches!(request.body, Some(request::Body::Read(_)));
        let latest = if is_read { expiry(&request) } else { None };
        let (mut pending, mut until) = (connection.send(flow, request)?, deadline);
        drop(connection);
        loop {
            if let Ok(reply) = tokio::time::timeout_at(until.into(), &mut pending).await {
                return reply;
            }
            let stalls = self.state.liveness.last_progress().map(|at| at + PROGRESS_TIMEOUT);
            match stalls.zip(latest).map(|(stalls, latest)| stalls.min(latest)) {
                Some(later) if later > until => until = later,
                _ => return Err(unknown("no reply before the deadline")),
            }
        }
    }

    /// Sends a full packet and a ping. If the path drops large packets, the link stalls.
    pub fn test_packet_size(&self) {
        let Ok(connection) = self.connection() else { return };
        let padding = frame::Body::Padding(padding(PACKET_BYTES));
        connection.queue.push(Outgoing::small(Flow::LINK, 0, padding));
        connection.ping_if(|pings, now| Some(pings.ping(true, now)));
    }

    fn connection(&self) -> Result<Arc<ActiveConnection>, ShardError> {
        self.state.active.read().clone().ok_or_else(not_connected)
    }

    /// Time since the peer last sent anything, replies to pings included, accurate to a few
    /// milliseconds. Counts from the start of the link if the peer has never sent anything.
    #[must_use]
    pub fn silence(&self) -> Duration {
        self.state.liveness.silence()
    }

    /// The round-trip time of the path to the peer, without queues and waits for a CPU. `None`
    /// until the peer has answered. The value stays while the link is down.
    #[must_use]
    pub fn round_trip(&self) -> Option<Duration> {
        self.state.round_trips.path()
    }

    /// As [`Link::round_trip`], but with the waits for a CPU that delay every message.
    #[must_use]
    pub fn response_time(&self) -> Option<Duration> {
        self.state.round_trips.shortest()
    }

    /// As [`Link::round_trip`], but a long one of the last seconds, with queues and jitter.
    #[must_use]
    pub fn round_trip_high(&self) -> Option<Duration> {
        self.state.round_trips.high()
    }

    /// The time that timeouts follow: [`Link::round_trip_high`], but only a short time on a LAN.
    #[must_use]
    pub fn round_trip_max(&self) -> Option<Duration> {
        self.state.round_trips.long()
    }

    /// If the peer has restarted: when its previous process last sent anything.
    #[must_use]
    pub fn peer_died_at(&self) -> Option<Instant> {
        self.state.liveness.died_at()
    }

    /// The time since which the peer's last working address refuses connections, which shows that
    /// its process has ended. `None` if that is not known, for example if the whole machine is
    /// unreachable.
    #[must_use]
    pub fn refused_since(&self) -> Option<Instant> {
        self.state.liveness.refused_since()
    }

    /// Whether the link is down, or a ping was recently overdue.
    fn is_stalled(&self) -> bool {
        let last_stall = self.state.liveness.last_stall();
        !self.is_connected() || last_stall.is_some_and(|at| at.elapsed() < STALL_MEMORY)
    }

    /// The process at the other end, from its last hello.
    #[must_use]
    pub fn peer(&self) -> Option<PeerInfo> {
        self.state.liveness.peer()
    }

    /// Waits until the link is connected.
    pub async fn connected(&self) {
        loop {
            let connected = self.state.connected.notified();
            tokio::pin!(connected);
            // Registers for notifications before the check, so that none is missed in between.
            connected.as_mut().enable();
            if self.is_connected() {
                return;
            }
            connected.await;
        }
    }

    /// Whether the link is connected now.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        self.state.active.read().is_some()
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.task.abort();
        self.state.disconnect("the link was closed");
    }
}

impl LinkState {
    /// Ends the current connection, if there is one, and all requests on it.
    fn disconnect(&self, reason: &str) {
        if let Some(active) = self.active.write().take() {
            active.close(reason);
        }
    }
}

/// Random bytes, because a VPN may compress packets.
fn padding(bytes: usize) -> bytes::Bytes {
    std::iter::repeat_with(|| fastrand::u8(..)).take(bytes).collect()
}

fn queue_full() -> ShardError {
    ShardError::Overloaded { detail: "the queue of the link is full".into() }
}

fn not_connected() -> ShardError {
    ShardError::Unavailable { detail: "no connection to the node".into() }
}

fn unknown(detail: &str) -> ShardError {
    ShardError::Unknown { detail: detail.into() }
}

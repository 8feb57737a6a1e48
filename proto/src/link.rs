//! Links: long-lived, multiplexed connections between the processes of a ranch.
//!
//! A [`Link`] carries requests to one peer over one bidirectional stream and reconnects by itself.
//! Many requests can be in flight: ids match replies to them, and frames that are waiting are sent
//! as one message. Invariants:
//!
//! - A request is sent at most once.
//! - If the connection breaks before the reply, the caller gets [`ShardError::Unknown`]. If the
//!   request was not queued, it gets [`ShardError::Unavailable`] or [`ShardError::Overloaded`].
//! - Requests sent from one task arrive in the order in which they were sent.
//!
//! [`Links`] holds the links of a process by peer and lane. [`RemoteShards`] implements
//! [`Shards`](crate::Shards) on top of them, for a router outside of any node. Below a link is a
//! [`Connection`], which uses TLS or not.

mod addresses;
mod connection;
mod dial;
mod envelope_stream;
mod filter;
mod framed;
mod host_names;
mod join_call;
mod links;
mod peer_liveness;
mod pending_requests;
mod remote_shards;
mod task;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use parking_lot::RwLock;
use tokio::sync::{Notify, mpsc, oneshot};

pub use connection::{Caller, Connection};
pub use envelope_stream::EnvelopeStream;
#[cfg(feature = "faults")]
pub use filter::{Filter, Verdict};
pub use framed::{Inbound, start_framed};
pub use host_names::listen;
pub use join_call::{JoinCallError, ask_to_join};
pub use links::{Lane, Links};
pub use peer_liveness::PeerInfo;
pub use remote_shards::RemoteShards;

use addresses::Addresses;
use dial::Dialer;
use filter::{LinkFilter, OutgoingQueue};
use peer_liveness::PeerLiveness;
use pending_requests::PendingRequests;
use task::LinkTask;

use crate::ids::NodeId;
use crate::refusal::ShardError;
use crate::schema::{Frame, Hello, Reply, Request, WatchRequest, Watcher, frame};
use crate::tls::Security;
use crate::versions::SupportedVersions;

/// Maximum size of a message on a link, in bytes: a batch of frames and one more frame.
pub const MESSAGE_BYTES_MAX: usize = 8 << 20;
/// Interval between HTTP/2 pings, which both ends of a connection send. Without them, a process
/// that only waits for a reply would never notice that the other machine has disappeared.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// Time after which an unanswered HTTP/2 ping closes the connection.
pub const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// How a process introduces itself on its links, and how it protects them.
#[derive(Clone, Debug)]
pub struct LinkOptions {
    /// Id of the node; 0 for a router.
    pub node: u32,
    /// Release version of the binary.
    pub version: String,
    /// Random number that the process chose when it started.
    pub boot: u64,
    /// Empty until it is known.
    pub cluster_id: Arc<RwLock<bytes::Bytes>>,
    /// Protection of all connections.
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
        }
    }

    /// The request for the changes of the directory after `epoch`.
    #[must_use]
    pub fn watch_request(&self, epoch: u64) -> WatchRequest {
        let (node, version, boot) = (self.node, self.version.clone(), self.boot);
        let format_max = SupportedVersions::ours().formats.max;
        let caller = Some(Watcher { node, version, boot, format_max });
        WatchRequest { epoch, cluster_id: self.cluster_id.read().clone(), caller }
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
    active: RwLock<Option<ActiveConnection>>,
    /// Notified whenever the link has connected.
    connected: Notify,
    /// See [`Links::peer_refused`].
    refused: Arc<Notify>,
    liveness: PeerLiveness,
}

#[derive(Clone)]
struct ActiveConnection {
    queue: OutgoingQueue,
    pending: Arc<PendingRequests>,
}

/// A request that has been queued. The future resolves to its reply.
pub struct PendingReply {
    id: u64,
    pending: Arc<PendingRequests>,
    reply: oneshot::Receiver<Result<Reply, ShardError>>,
}

impl Link {
    /// Starts a link to `node`, which is expected at one of `addresses`.
    #[must_use]
    fn start(
        node: NodeId,
        addresses: Arc<Addresses>,
        options: LinkOptions,
        dialer: Dialer,
        filter: LinkFilter,
        refused: Arc<Notify>,
    ) -> Self {
        let state = Arc::new(LinkState {
            active: RwLock::new(None),
            connected: Notify::new(),
            refused,
            liveness: PeerLiveness::new(),
        });
        let task = LinkTask { node, addresses, options, dialer, filter, state: Arc::clone(&state) };
        Self { state, task: tokio::spawn(task.run()) }
    }

    /// Queues a request. Requests are sent in the order of these calls.
    ///
    /// # Errors
    /// [`ShardError::Unavailable`] if the link is not connected, and [`ShardError::Overloaded`] if
    /// too many frames are waiting. The request is not sent in either case.
    pub fn send(&self, request: Request) -> Result<PendingReply, ShardError> {
        let active = self.state.active.read().clone();
        let Some(ActiveConnection { queue, pending }) = active else {
            return Err(not_connected());
        };
        let (waiter, reply) = oneshot::channel();
        let id = pending.add(waiter).ok_or_else(not_connected)?;
        let frame = Frame { id, body: Some(frame::Body::Request(request)) };
        if let Err(error) = queue.try_send(frame) {
            pending.forget(id);
            return Err(match error {
                mpsc::error::TrySendError::Full(_) => {
                    ShardError::Overloaded { detail: "the queue of the link is full".into() }
                }
                mpsc::error::TrySendError::Closed(_) => not_connected(),
            });
        }
        Ok(PendingReply { id, pending, reply })
    }

    /// Sends a request and waits for its reply until `deadline`.
    ///
    /// # Errors
    /// As [`Link::send`], the refusal of the peer, and [`ShardError::Unknown`] if the deadline
    /// passes or the connection breaks before the reply.
    pub async fn call(&self, request: Request, deadline: Instant) -> Result<Reply, ShardError> {
        let pending = self.send(request)?;
        tokio::time::timeout_at(deadline.into(), pending)
            .await
            .unwrap_or_else(|_| Err(unknown("no reply before the deadline")))
    }

    /// Time since the peer last sent anything, replies to pings included, accurate to a few
    /// milliseconds. Counts from the start of the link if the peer never has.
    #[must_use]
    pub fn silence(&self) -> Duration {
        self.state.liveness.silence()
    }

    /// If the peer has restarted: when its previous process last sent anything.
    #[must_use]
    pub fn peer_died_at(&self) -> Option<Instant> {
        self.state.liveness.died_at()
    }

    /// Since when nothing listens where the peer answered last, so that its process must have
    /// ended. `None` if that is not known, for example if the whole machine cannot be reached.
    #[must_use]
    pub fn refused_since(&self) -> Option<Instant> {
        self.state.liveness.refused_since()
    }

    /// The process at the other end, from its last hello.
    #[must_use]
    pub fn peer(&self) -> Option<PeerInfo> {
        self.state.liveness.peer()
    }

    /// The negotiated protocol version; `None` before the first hello of the peer.
    #[must_use]
    pub fn protocol(&self) -> Option<u32> {
        self.state.liveness.protocol()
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
            active.pending.close(reason);
        }
    }
}

impl Future for PendingReply {
    type Output = Result<Reply, ShardError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.reply)
            .poll(cx)
            .map(|result| result.unwrap_or_else(|_| Err(unknown("the link was closed"))))
    }
}

impl Drop for PendingReply {
    fn drop(&mut self) {
        // Frees the entry if the caller stopped waiting. After a reply there is none.
        self.pending.forget(self.id);
    }
}

fn not_connected() -> ShardError {
    ShardError::Unavailable { detail: "no connection to the node".into() }
}

fn unknown(detail: &str) -> ShardError {
    ShardError::Unknown { detail: detail.into() }
}

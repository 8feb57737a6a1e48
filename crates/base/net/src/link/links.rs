//! The links of one process, by peer and lane.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use parking_lot::RwLock;
use ranch_config::address_book::AddressBook;
use ranch_config::compat::shuts_out_revoked;
use ranch_platform::round_trip::stretch;
use ranch_proto::directory::Directory;
use ranch_proto::ids::NodeId;
use ranch_proto::refusal::ShardError;
use ranch_proto::schema::{
    NodeStatusReply, NodeStatusRequest, Padding, ProbeRequest, Reply, Request, reply, request,
};
use rustc_hash::FxHashMap;
use tokio::sync::Notify;
use tonic::transport::Channel;

use super::addresses::Addresses;
use super::dial::Dialer;
use super::presence::{self, Presence};
use super::task::{LinkError, client_on};
use super::{ControlState, Link, LinkOptions, not_connected, padding};
use crate::service::ranch_client::RanchClient;

/// Round-trip time for which a timeout allows until the link has measured one.
const UNMEASURED: Duration = Duration::from_millis(300);
/// Size of an echo in bytes: more than a jumbo frame, and less than TCP's initial window.
const ECHO_BYTES: usize = 12_000;

/// Selects one of two links to a peer, so that urgent messages do not wait behind large ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Lane {
    /// For heartbeats, votes and leadership transfers.
    Control,
    /// For log entries and client requests.
    Data,
}

/// The links to all peers whose address is known.
pub struct Links {
    options: LinkOptions,
    dialer: Dialer,
    peers: RwLock<FxHashMap<NodeId, PeerLinks>>,
    refused: Arc<Notify>,
}

struct PeerLinks {
    addresses: Arc<Addresses>,
    control: Option<Arc<Link>>,
    data: Option<Arc<Link>>,
    control_state: ControlState,
}

impl Links {
    /// Starts without peers; add them with [`Links::add_peer`]. A link is started when it is first
    /// used.
    #[must_use]
    pub fn new(options: LinkOptions) -> Self {
        let dialer = Dialer::new(options.security.clone());
        Self { options, dialer, peers: RwLock::default(), refused: Arc::default() }
    }

    /// The options that all links share.
    #[must_use]
    pub fn options(&self) -> &LinkOptions {
        &self.options
    }

    /// Adds a peer, or an address of a known peer. Links try all known addresses until the peer
    /// answers. Existing connections are not affected.
    pub fn add_peer(&self, node: NodeId, addr: &str) {
        let new = || PeerLinks {
            addresses: Arc::new(Addresses::new(addr)),
            control: None,
            data: None,
            control_state: Arc::default(),
        };
        self.peers.write().entry(node).or_insert_with(new).addresses.add(addr);
    }

    /// As [`Links::add_peer`], but ignores unknown peers.
    pub fn learn_address(&self, node: NodeId, addr: &str) {
        if let Some(peer) = self.peers.read().get(&node) {
            peer.addresses.add(addr);
        }
    }

    /// Learns where peers have moved to. New links with their earlier machines then fail.
    pub fn learn_moves(&self, book: &AddressBook) {
        for entry in &book.entries {
            // A copy must not present the generation of the machine that has replaced it.
            if !(book.is_copy && entry.id == self.options.node) {
                self.options.generations.write().insert(entry.id, entry.generation);
            }
            self.learn_address(NodeId(entry.id), &entry.addr);
        }
    }

    /// Ends all connections to revoked certificates, and prevents new ones. Their nodes are then
    /// down for this process, even if they still run.
    pub fn learn_revocations(&self, directory: &Directory) {
        let (known, revoked) = (&self.dialer.revocations, &directory.revoked_certificates);
        if revoked.keys().any(|id| !known.read().contains(id)) && shuts_out_revoked(directory) {
            known.write().extend(revoked.keys().cloned());
        }
    }

    /// Closes the links to a peer and forgets its addresses.
    pub fn remove_peer(&self, node: NodeId) {
        self.peers.write().remove(&node);
    }

    /// All peers with their current address, in no particular order.
    #[must_use]
    pub fn peers(&self) -> Vec<(NodeId, String)> {
        let peers = self.peers.read();
        peers.iter().map(|(node, peer)| (*node, peer.addresses.current())).collect()
    }

    fn addresses(&self, node: NodeId) -> Result<Vec<String>, ShardError> {
        let peers = self.peers.read();
        peers.get(&node).map(|peer| peer.addresses.all()).ok_or_else(|| no_address(node))
    }

    /// Returns after [`Link::refused_since`] has changed for one of the links. One task at a time
    /// can wait for it.
    pub async fn peer_refused(&self) {
        self.refused.notified().await;
    }

    /// Whether the control link to a peer is connected.
    #[must_use]
    pub fn is_connected(&self, node: NodeId) -> bool {
        self.get(node, Lane::Control).is_some_and(|link| link.is_connected())
    }

    /// Whether the data link to a peer is down, or was recently unresponsive. Starts no link.
    #[must_use]
    pub fn is_stalled(&self, node: NodeId) -> bool {
        self.started_data_link(node).is_some_and(|link| link.is_stalled())
    }

    /// Whether the data link to any peer is connected. Starts no link.
    pub(super) fn reaches_any(&self) -> bool {
        let peers = self.peers.read();
        peers.values().any(|peer| peer.data.as_ref().is_some_and(|link| link.is_connected()))
    }

    fn started_data_link(&self, node: NodeId) -> Option<Arc<Link>> {
        self.peers.read().get(&node)?.lane(Lane::Data)
    }

    /// The time in which a few full packets travel to a peer and back, on a new connection. The
    /// caller must limit the wait.
    ///
    /// # Errors
    /// [`ShardError::Unavailable`] if the connection fails.
    pub async fn echo(&self, node: NodeId) -> Result<Duration, ShardError> {
        let mut client = self.client(node).await?;
        let bytes = padding(ECHO_BYTES);
        let sent = Instant::now();
        let echoed = client.echo(Padding { bytes }).await;
        echoed.map_err(|status| ShardError::unavailable(status.message()))?;
        Ok(sent.elapsed())
    }

    /// [`Link::round_trip`] to a peer. Starts no link.
    #[must_use]
    pub fn round_trip(&self, node: NodeId) -> Option<Duration> {
        self.peers.read().get(&node)?.measure(Link::round_trip)
    }

    /// [`Link::response_time`] of a peer. Starts no link.
    #[must_use]
    pub fn response_time(&self, node: NodeId) -> Option<Duration> {
        self.peers.read().get(&node)?.measure(Link::response_time)
    }

    /// [`Link::round_trip_max`] to a peer. Starts no link.
    #[must_use]
    pub fn round_trip_max(&self, node: NodeId) -> Option<Duration> {
        self.peers.read().get(&node)?.measure(Link::round_trip_max)
    }

    /// The timeout for a call to a peer, given the one for a LAN.
    #[must_use]
    pub fn timeout(&self, node: NodeId, on_lan: Duration) -> Duration {
        stretch(on_lan, self.round_trip_max(node).unwrap_or(UNMEASURED))
    }

    fn dialer_for(&self, node: NodeId) -> Dialer {
        self.dialer.with_round_trip(self.round_trip_max(node))
    }

    /// The link to a peer on one lane, which is started if necessary; `None` for an unknown peer.
    #[must_use]
    pub fn get(&self, node: NodeId, lane: Lane) -> Option<Arc<Link>> {
        if let Some(link) = self.peers.read().get(&node).and_then(|peer| peer.lane(lane)) {
            return Some(link);
        }
        let mut peers = self.peers.write();
        let peer = peers.get_mut(&node)?;
        let (addresses, control) = (Arc::clone(&peer.addresses), Arc::clone(&peer.control_state));
        let slot = match lane {
            Lane::Control => &mut peer.control,
            Lane::Data => &mut peer.data,
        };
        let (options, dialer) = (self.options.clone(), self.dialer.clone());
        let refused = Arc::clone(&self.refused);
        let start =
            || Arc::new(Link::start(node, lane, control, addresses, options, dialer, refused));
        Some(Arc::clone(slot.get_or_insert_with(start)))
    }

    /// A client on a new connection, for calls outside of links.
    ///
    /// # Errors
    /// [`ShardError::Unavailable`] if the peer is unknown or cannot be reached.
    pub async fn client(&self, node: NodeId) -> Result<RanchClient<Channel>, ShardError> {
        let mut last = no_address(node);
        for addr in self.addresses(node)? {
            match self.dialer_for(node).dial(node, &addr).await {
                Ok(channel) => return Ok(client_on(&channel)),
                Err(error) => last = ShardError::unavailable(error.to_string()),
            }
        }
        Err(last)
    }

    /// As [`Links::client`], but accepts any node of the ranch that answers at one of this peer's
    /// addresses.
    ///
    /// # Errors
    /// As [`Links::client`].
    pub(super) async fn any_client(
        &self,
        node: NodeId,
    ) -> Result<RanchClient<Channel>, ShardError> {
        let mut last = no_address(node);
        for addr in self.addresses(node)? {
            match self.dialer_for(node).dial_any(&addr).await {
                Ok(channel) => return Ok(client_on(&channel)),
                Err(error) => last = ShardError::unavailable(error.to_string()),
            }
        }
        Err(last)
    }

    /// Probes all known addresses of a peer. The result is empty for an unknown peer.
    pub async fn presence(&self, node: NodeId) -> Vec<Presence> {
        let addresses = self.addresses(node).unwrap_or_default();
        let request = ProbeRequest { node: self.options.node, ..ProbeRequest::default() };
        join_all(addresses.iter().map(|addr| presence::at(&self.dialer, addr, request))).await
    }

    /// Sends a request to a peer on the data lane and waits for the reply until `deadline`.
    ///
    /// # Errors
    /// As [`Link::call`], and [`ShardError::Unavailable`] if the peer is unknown.
    pub async fn call(
        &self,
        node: NodeId,
        request: Request,
        deadline: Instant,
    ) -> Result<Reply, ShardError> {
        let link = self.get(node, Lane::Data).ok_or_else(|| no_address(node))?;
        link.call(request, deadline).await
    }

    /// The status of a node that this process can send requests to.
    ///
    /// The data link decides whether that is so. The status still prefers a new connection, which
    /// does not queue behind bulk data, and reveals certificates that would fail at the next
    /// reconnect.
    ///
    /// # Errors
    /// As [`ranch_proto::Shards::node_status`].
    pub async fn node_status(
        &self,
        node: NodeId,
        deadline: Instant,
    ) -> Result<NodeStatusReply, ShardError> {
        let dialed = Box::pin(self.status_on_new_connection(node, deadline));
        let Some(link) = self.started_data_link(node) else { return dialed.await };
        let head_start = deadline.saturating_duration_since(Instant::now()) / 2;
        let on_link = async {
            tokio::time::sleep(head_start).await;
            status_on(&link, deadline).await
        };
        let dialed = tokio::select! {
            biased;
            dialed = dialed => dialed,
            Some(status) = on_link => return Ok(status),
        };
        match dialed {
            Ok(status) => {
                let connected = tokio::time::timeout_at(deadline.into(), link.connected()).await;
                connected.map(|()| status).map_err(|_| not_connected())
            }
            Err(error) => {
                let Some(mut status) = status_on(&link, deadline).await else { return Err(error) };
                if let ShardError::Invalid { detail } = error {
                    status.tls_problems.push(format!("new connections to it fail: {detail}"));
                }
                Ok(status)
            }
        }
    }

    async fn status_on_new_connection(
        &self,
        node: NodeId,
        deadline: Instant,
    ) -> Result<NodeStatusReply, ShardError> {
        let no_status = |reason: String| ShardError::Unavailable {
            detail: format!("node {node} returned no status: {reason}"),
        };
        let request = async {
            let (mut last, mut untrusted) = (no_address(node), None);
            for addr in self.addresses(node)? {
                match self.status_at(node, &addr).await {
                    Ok(reply) if reply.node == node.0 => return Ok(reply),
                    Ok(reply) => last = no_status(format!("node {} answers at {addr}", reply.node)),
                    Err(LinkError::Untrusted { reason }) => untrusted = Some(reason),
                    Err(error) => last = no_status(error.to_string()),
                }
            }
            Err(untrusted.map_or(last, ShardError::invalid))
        };
        let result = tokio::time::timeout_at(deadline.into(), request).await;
        result.unwrap_or_else(|_| Err(no_status("no reply before the deadline".to_owned())))
    }

    async fn status_at(&self, node: NodeId, addr: &str) -> Result<NodeStatusReply, LinkError> {
        let channel = self.dialer_for(node).dial(node, addr).await?;
        let reply = client_on(&channel).node_status(NodeStatusRequest {}).await;
        reply.map(tonic::Response::into_inner).map_err(|status| channel.explain(status))
    }
}

async fn status_on(link: &Link, deadline: Instant) -> Option<NodeStatusReply> {
    let request = Request { body: Some(request::Body::Status(true)), ..Request::default() };
    let reply::Body::Status(status) = link.call(request, deadline).await.ok()?.body? else {
        return None;
    };
    Some(*status)
}

fn no_address(node: NodeId) -> ShardError {
    ShardError::Unavailable { detail: format!("the address of node {node} is not known") }
}

impl PeerLinks {
    /// Prefers the control lane, where no ping waits behind large messages. A router has none.
    fn measure(&self, of: fn(&Link) -> Option<Duration>) -> Option<Duration> {
        [&self.control, &self.data].into_iter().flatten().find_map(|link| of(link))
    }

    fn lane(&self, lane: Lane) -> Option<Arc<Link>> {
        match lane {
            Lane::Control => self.control.clone(),
            Lane::Data => self.data.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::Security;

    fn links_of(node: u32) -> Links {
        Links::new(LinkOptions {
            node,
            version: String::new(),
            boot: 0,
            http_port: 0,
            settings: std::collections::BTreeMap::new(),
            cluster_id: Arc::default(),
            generations: Arc::default(),
            security: Security::Plain,
        })
    }

    #[test]
    fn a_replaced_machine_is_still_refused_after_it_has_heard_of_its_successor() {
        let (replaced, member, mut book) = (links_of(3), links_of(1), AddressBook::default());
        book.claim(3, "successor:7100", 0);
        member.learn_moves(&book);
        for is_copy in [true, false] {
            replaced.learn_moves(&AddressBook { is_copy, ..book.clone() });
            assert_eq!(member.options().is_superseded(&replaced.options().hello()), is_copy);
        }
    }
}

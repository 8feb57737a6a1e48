//! Finds links on which heartbeats pass, but log entries do not.
//!
//! A probe sends a few full packets to a peer and back. It has its own connection and touches no
//! disk, so it waits in none of Ranch's queues. Its duration is counted in *rounds* of one ping
//! each. A round lasts longer if the peer is distant or busy, or if this process pauses, so none of
//! these makes a link look bad.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ranch_net::link::{Lane, Links};
use ranch_proto::NodeId;
use ranch_proto::schema::{FastLinks, FindFastLinks, Request, request};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::gossip::link_health::{LinkHealth, ROUNDS_MAX};
use crate::tasks::{Outcome, Task};

/// Minimum duration of a round, and time between two checks for stalled links.
pub(crate) const ROUND: Duration = Duration::from_millis(100);
/// Maximum duration of a round, unless the peer is farther away. A throttled link's full queue
/// delays pings too, which must not excuse it.
const ROUND_MAX: Duration = Duration::from_millis(200);
/// Minimum pause after a probe. A slow probe adds its duration, to leave the link some capacity.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// Additional pause for a link that shows no symptoms. A probe costs about 30 kB.
const ROUTINE_PAUSE: Duration = Duration::from_mins(15);
/// Time between two full packets on each data link, so that even an idle one shows symptoms.
const PACKET_INTERVAL: Duration = Duration::from_secs(28);
/// Maximum wait for a probe that a leader has requested, on a LAN.
pub(super) const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// Starts the probes that are due.
pub(crate) struct ProbeLinks {
    links: Arc<Links>,
    link_health: Arc<LinkHealth>,
    /// The earliest start of each peer's next probe; `None` while one is running.
    earliest: BTreeMap<NodeId, Option<Instant>>,
    running: JoinSet<(NodeId, Instant)>,
    next_packets: Instant,
}

impl ProbeLinks {
    pub(crate) fn new(links: Arc<Links>, link_health: Arc<LinkHealth>) -> Self {
        let next_packets = Instant::now() + PACKET_INTERVAL;
        Self {
            links,
            link_health,
            earliest: BTreeMap::new(),
            running: JoinSet::new(),
            next_packets,
        }
    }
}

impl Task for ProbeLinks {
    async fn run(&mut self) -> Outcome {
        let (links, health) = (&self.links, &self.link_health);
        let now = Instant::now();
        while let Some(Ok((node, began))) = self.running.try_join_next() {
            // A link that keeps breaking must be probed whenever it is up.
            let pause = PAUSE_MIN + PACKET_INTERVAL.min(now - began);
            self.earliest
                .insert(node, Some(if links.is_connected(node) { now + pause } else { now }));
        }
        let peers = connected_peers(links);
        if now >= self.next_packets {
            self.next_packets = now + PACKET_INTERVAL;
            for link in peers.iter().filter_map(|node| links.get(*node, Lane::Data)) {
                link.test_packet_size();
            }
        }
        // If large requests do not arrive here, only their sender notices.
        let is_reported = peers.iter().any(|node| health.reports_stall(*node));
        for node in peers {
            let has_symptoms =
                is_reported || links.is_stalled(node) || health.bad_rounds(node).is_some();
            let pause = if has_symptoms { Duration::ZERO } else { ROUTINE_PAUSE };
            let earliest = self.earliest.entry(node).or_insert(Some(now));
            if earliest.take_if(|earliest| now >= *earliest + pause).is_some() {
                let (links, health) = (Arc::clone(links), Arc::clone(health));
                self.running.spawn(async move {
                    Box::pin(probe(&links, &health, node)).await;
                    (node, now)
                });
            }
        }
        Ok(())
    }
}

fn connected_peers(links: &Links) -> Vec<NodeId> {
    let peers = links.peers().into_iter().map(|(node, _)| node);
    peers.filter(|node| links.is_connected(*node)).collect()
}

/// The ids of the connected peers whose data link has stalled.
pub(crate) fn stalled_links(links: &Links) -> Vec<u32> {
    let stalled = connected_peers(links).into_iter().filter(|node| links.is_stalled(*node));
    stalled.map(|node| node.0).collect()
}

async fn probe(links: &Links, health: &LinkHealth, node: NodeId) {
    let mut echoed = std::pin::pin!(async {
        // A TLS handshake can be too large as well. But a failure to connect says nothing about
        // links that are open and working.
        while links.echo(node).await.is_err()
            && (links.is_stalled(node) || health.reports_stall(node) || !links.is_connected(node))
        {
            sleep(ROUND).await;
        }
    });
    for rounds in 0..ROUNDS_MAX {
        tokio::select! {
            biased;
            () = &mut echoed => return health.record_success(node, rounds),
            () = round(links, node) => {}
        }
        if !links.is_connected(node) {
            return;
        }
        health.record_round(node);
    }
}

async fn round(links: &Links, node: NodeId) {
    let Some(link) = links.get(node, Lane::Control) else { return };
    let ping = Request { body: Some(request::Body::Ping(true)), ..Request::default() };
    let deadline = Instant::now() + ROUND_MAX.max(link.response_time().unwrap_or_default());
    // The link itself detects a peer that no longer answers.
    let _ = tokio::join!(link.call(ping, deadline), sleep(ROUND));
}

/// Probes links for a leader that is looking for a successor.
pub(crate) async fn find_fast_links(links: &Links, request: &FindFastLinks) -> FastLinks {
    let mut peers = connected_peers(links);
    peers.retain(|node| request.nodes.contains(&node.0));
    let probes = peers.into_iter().map(|node| async move {
        let limit =
            Duration::from_millis(request.within_ms.into()) + 2 * links.response_time(node)?;
        let took =
            timeout(links.timeout(node, REPLY_TIMEOUT), links.echo(node)).await.ok()?.ok()?;
        (took <= limit).then_some(node.0)
    });
    FastLinks { nodes: join_all(probes).await.into_iter().flatten().collect() }
}

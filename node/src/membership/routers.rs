//! The stand-alone routers of the cluster. Each follows the directory of one node at a time, also
//! while it has no requests and thus no links. Gossip tells the other nodes of outdated routers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ranch_proto::schema::{Gossip, RouterStatus};
use ranch_proto::versions::SupportedVersions;
use ranch_proto::{NodeId, hex};

/// Time after which a router counts as absent. Starts and restarts take less.
const ABSENT_AFTER: Duration = Duration::from_mins(1);

type Departures = Arc<Mutex<BTreeMap<String, Instant>>>;
type Followers = Arc<Mutex<BTreeMap<u64, RouterStatus>>>;

pub(crate) struct Routers {
    /// The routers that follow this node's directory.
    followers: Followers,
    /// When recent followers left, by certificate id. Lock it after `followers`.
    departures: Departures,
    started: Instant,
    next_number: AtomicU64,
    /// The oldest router of each other node.
    reported: Mutex<BTreeMap<NodeId, Option<RouterStatus>>>,
}

impl Default for Routers {
    fn default() -> Self {
        Self {
            followers: Arc::default(),
            departures: Arc::default(),
            started: Instant::now(),
            next_number: AtomicU64::default(),
            reported: Mutex::default(),
        }
    }
}

/// Keeps a router in the list until this guard is dropped.
pub(crate) struct Registration {
    followers: Followers,
    departures: Departures,
    number: u64,
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut followers = self.followers.lock();
        if let Some(router) = followers.remove(&self.number) {
            let mut departures = self.departures.lock();
            departures.retain(|_, left| left.elapsed() < ABSENT_AFTER);
            departures.insert(hex::encode(&router.certificate), Instant::now());
        }
    }
}

impl Routers {
    pub(crate) fn register(&self, router: RouterStatus) -> Registration {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        self.followers.lock().insert(number, router);
        let departures = Arc::clone(&self.departures);
        Registration { followers: Arc::clone(&self.followers), departures, number }
    }

    /// Whether no router with this machine key has followed this node for [`ABSENT_AFTER`].
    pub(crate) fn is_absent(&self, machine_key: &str, now: Instant) -> bool {
        let followers = self.followers.lock();
        let since = self.departures.lock().get(machine_key).copied().unwrap_or(self.started);
        now.saturating_duration_since(since) >= ABSENT_AFTER
            && followers.values().all(|router| hex::encode(&router.certificate) != machine_key)
    }

    pub(crate) fn followers(&self) -> Vec<RouterStatus> {
        self.followers.lock().values().cloned().collect()
    }

    /// Of the routers that follow this node, the one that supports the oldest formats, if these are
    /// older than this node's.
    pub(crate) fn oldest_follower(&self) -> Option<RouterStatus> {
        let followers = self.followers.lock();
        let oldest = followers.values().min_by_key(|router| format_max(router))?;
        (format_max(oldest) < SupportedVersions::ours().formats.max).then(|| oldest.clone())
    }

    pub(crate) fn merge(&self, gossip: &Gossip) {
        self.reported.lock().insert(NodeId(gossip.node), gossip.oldest_router.clone());
    }

    /// A router that follows this node or one of `nodes`, and may not support a cluster version.
    pub(crate) fn lacking(&self, version: u32, nodes: &[NodeId]) -> Option<RouterStatus> {
        let own = self.oldest_follower();
        let reported = self.reported.lock();
        let others = nodes.iter().filter_map(|node| reported.get(node)?.clone());
        own.into_iter().chain(others).find(|router| format_max(router) < version)
    }
}

fn format_max(router: &RouterStatus) -> u32 {
    router.process.as_ref().map_or(0, |process| process.format_max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_router_is_absent_a_minute_after_the_start_or_its_departure() {
        let started = Instant::now().checked_sub(Duration::from_secs(1)).unwrap();
        let routers = Routers { started, ..Routers::default() };
        let later = started + ABSENT_AFTER;
        assert!(!routers.is_absent("ab", started) && routers.is_absent("ab", later));
        let status = RouterStatus { certificate: vec![0xab_u8].into(), ..RouterStatus::default() };
        let registration = routers.register(status);
        assert!(!routers.is_absent("ab", later) && routers.is_absent("cd", later));
        drop(registration);
        assert!(!routers.is_absent("ab", later));
        assert!(routers.is_absent("ab", Instant::now() + ABSENT_AFTER));
    }
}

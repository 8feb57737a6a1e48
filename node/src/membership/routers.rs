//! The stand-alone routers of the cluster. Each follows the directory of one node at a time, also
//! while it has no requests and thus no links. Gossip tells the other nodes of outdated routers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use ranch_proto::NodeId;
use ranch_proto::schema::{Gossip, RouterStatus};
use ranch_proto::versions::SupportedVersions;

type Followers = Arc<Mutex<BTreeMap<u64, RouterStatus>>>;

#[derive(Default)]
pub(crate) struct Routers {
    /// The routers that follow this node's directory.
    followers: Followers,
    next_number: AtomicU64,
    /// The oldest router of each other node.
    reported: Mutex<BTreeMap<NodeId, Option<RouterStatus>>>,
}

/// Keeps a router in the list until this guard is dropped.
pub(crate) struct Registration {
    followers: Followers,
    number: u64,
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.followers.lock().remove(&self.number);
    }
}

impl Routers {
    pub(crate) fn register(&self, router: RouterStatus) -> Registration {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        self.followers.lock().insert(number, router);
        Registration { followers: Arc::clone(&self.followers), number }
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

/// 0 for routers that do not report their formats.
fn format_max(router: &RouterStatus) -> u32 {
    router.process.as_ref().map_or(0, |process| process.format_max)
}

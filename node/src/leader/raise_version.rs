//! Raises the cluster version, if this node leads the meta group: when all nodes and routers
//! support the next version, nothing holds the current one, all nodes are connected, and none has
//! been added, removed or restarted for a while.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ranch_proto::NodeId;
use ranch_proto::schema::{RaiseVersion, meta_command::Action};

use crate::cluster::Cluster;
use crate::membership::routers::Routers;
use crate::membership::upgrade;
use crate::membership::version_hold::VersionHold;

/// Minimum time for which the set of connected processes must be unchanged.
const STABLE_MIN: Duration = Duration::from_secs(5);

/// Remembers the connected processes, and since when they have been the same.
pub(crate) struct VersionRaiser {
    routers: Arc<Routers>,
    version_hold: Arc<VersionHold>,
    stable: Option<(Vec<(NodeId, u64)>, Instant)>,
}

/// Call this before the node's announcement, which would hide that it was rolled back.
pub(crate) fn notice_rollback(cluster: &Cluster, version_hold: &VersionHold) {
    let newest = upgrade::newest_recorded(cluster);
    let current = cluster.directory().version();
    version_hold.observe(newest > current);
}

impl VersionRaiser {
    pub(crate) const fn new(routers: Arc<Routers>, version_hold: Arc<VersionHold>) -> Self {
        Self { routers, version_hold, stable: None }
    }

    /// Returns the command that raises the version once that is due.
    pub(super) fn next_command(&mut self, cluster: &Cluster, is_leader: bool) -> Option<Action> {
        let newest = upgrade::newest_recorded(cluster);
        let current = cluster.directory().version();
        let is_blocked = || upgrade::blocking_reason(cluster, &self.routers, newest).is_some();
        self.version_hold.observe(newest > current);
        let is_held = self.version_hold.holds(current);
        if is_held || !is_leader || newest <= current || is_blocked() {
            self.stable = None;
            return None;
        }
        let processes = upgrade::connected_processes(cluster);
        match &self.stable {
            Some((before, since)) if *before == processes => {
                let is_stable = since.elapsed() >= STABLE_MIN;
                is_stable.then_some(Action::RaiseVersion(RaiseVersion { to: newest }))
            }
            _ => {
                self.stable = Some((processes, Instant::now()));
                None
            }
        }
    }
}

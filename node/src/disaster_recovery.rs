//! Recovery from the loss of a majority: `ranch recover`. See docs/decisions/036.
//!
//! 1. If the meta group has lost its majority, the operator stores a plan on a stopped node
//!    ([`offline`]). When that node starts, it checks the plan again or drops it ([`prepared`]).
//! 2. Every survivor refuses the lost nodes permanently ([`fence`]). A group without a majority can
//!    then never elect a leader, so its most advanced replica stays the same.
//! 3. The survivors report their logs ([`survey`]), from which a pure function makes the [`plan`].
//! 4. The leader of the meta group records the plan in the directory ([`coordinator`]).
//! 5. Each group without a majority restarts from its most advanced replica ([`restart`]).
//! 6. The leader of the meta group makes the directory and the shards agree on where each tenant
//!    lives ([`reconcile`]). Scrolls that belong to no tenant go to files ([`set_aside`]).
//! 7. A lost node that returns stops, unless it has served since the plan ([`objection`]).
//!
//! Each step can be repeated. Steps 1 and 7 rely on what a node has seen ([`witness`]).
//!
//! A recovery never discards a live majority, and no lost node changes a recovered group. Rows
//! leave a shard only if a later copy of their tenant continues, or a durable file has their
//! scrolls.

pub(crate) mod coordinator;
pub(crate) mod fence;
pub(crate) mod gate;
pub(crate) mod objection;
pub(crate) mod offline;
mod plan;
pub(crate) mod prepared;
pub(crate) mod reconcile;
mod repairs;
pub(crate) mod restart;
pub(crate) mod set_aside;
pub(crate) mod survey;
pub(crate) mod witness;

use std::sync::Arc;

use self::fence::Fence;
use self::witness::Witness;
use crate::cluster::Cluster;
use crate::replicas::groups::Groups;
use crate::storage::Storage;
use crate::storage::replica_manifest::ReplicaManifest;

/// The handle for a recovery's steps. Other modules can only pass it to these.
pub(crate) struct Recovery {
    cluster: Arc<Cluster>,
    groups: Arc<Groups>,
    storage: Arc<Storage>,
    manifest: Arc<ReplicaManifest>,
    fence: Arc<Fence>,
    witness: Arc<Witness>,
}

impl Recovery {
    pub(crate) fn new(
        cluster: Arc<Cluster>,
        groups: Arc<Groups>,
        storage: Arc<Storage>,
        manifest: Arc<ReplicaManifest>,
        fence: Arc<Fence>,
        witness: Arc<Witness>,
    ) -> Self {
        Self { cluster, groups, storage, manifest, fence, witness }
    }
}

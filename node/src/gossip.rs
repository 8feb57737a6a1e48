//! What nodes tell each other about themselves, and what each concludes from it: which disks are
//! full, how far logs reach, who leads which group, and what time it is.

pub(crate) mod disk_admission;
mod disk_needs;
pub(crate) mod disk_shares;
pub(crate) mod disk_waits;
pub(crate) mod exchange;
pub(crate) mod lagging_nodes;
pub(crate) mod leader_tracker;
pub(crate) mod link_health;
pub(crate) mod log_positions;
mod schedule;
pub(crate) mod shortages;
pub(crate) mod wall_clocks;

use std::sync::Arc;

use self::disk_admission::DiskAdmission;
use self::lagging_nodes::LaggingNodes;
use self::link_health::LinkHealth;
use self::log_positions::LogPositions;
use self::wall_clocks::WallClocks;
use crate::disaster_recovery::witness::Witness;
use crate::membership::claims::Claims;
use crate::membership::routers::Routers;
use crate::membership::version_hold::VersionHold;

/// The latest gossip from each peer. Each topic has its own table, which a task can hold alone.
pub(crate) struct PeerReports {
    /// Which disks are full.
    pub(crate) admission: Arc<DiskAdmission>,
    /// The names and addresses that the other nodes use.
    pub(crate) claims: Arc<Claims>,
    pub(crate) lagging_nodes: Arc<LaggingNodes>,
    pub(crate) link_health: Arc<LinkHealth>,
    pub(crate) log_positions: Arc<LogPositions>,
    pub(crate) routers: Arc<Routers>,
    pub(crate) version_hold: Arc<VersionHold>,
    pub(crate) wall_clocks: Arc<WallClocks>,
    pub(crate) witness: Arc<Witness>,
}

//! What nodes tell each other about themselves, and what each concludes from it: which disks are
//! full, how far logs reach, who leads which group, and whether the time of day is right.

pub(crate) mod disk_admission;
pub(crate) mod exchange;
pub(crate) mod lagging_nodes;
pub(crate) mod leader_tracker;
pub(crate) mod link_health;
pub(crate) mod log_positions;
mod schedule;
pub(crate) mod shortages;
pub(crate) mod wall_clocks;

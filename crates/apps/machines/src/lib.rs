//! Controls the machines of a cluster. Restarts, upgrades, deployments and the drill all reach a
//! machine through [`ssh`], and ask [`safety`] before they stop its node.

pub mod safety;
pub mod ssh;

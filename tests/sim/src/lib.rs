//! Deterministic simulation of whole clusters.
//!
//! The real nodes and routers run in one process, with simulated time, network and log disk. A seed
//! decides everything, so it repeats a run exactly. See docs/decisions/044-simulation.md.

#![cfg(feature = "simulation")]
#![recursion_limit = "256"]

pub mod campaign;
pub mod cluster;
pub mod counters;
pub mod run;
pub mod script;
mod servers;
pub mod simulate;
mod small_disks;
mod trace;
mod world;

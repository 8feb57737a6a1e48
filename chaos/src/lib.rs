//! Tests a ranch from outside: real processes, real requests, and a checker for the answers.
//!
//! The harness starts the `ranch` binary as an operator would, with one process for each node and
//! one for the router, and stops, pauses or restarts them. A workload records when every operation
//! was sent and answered. The checker decides from that history alone whether the ranch kept its
//! promises. The harness never looks inside a node, so a faulty node cannot deceive it.

pub mod ageing;
pub mod bad_day;
pub mod bugs;
mod cgroup;
pub mod check;
pub mod client;
pub mod cluster;
pub mod disaster;
pub mod drill;
pub mod error;
pub mod fault;
pub mod folders;
pub mod footprint;
pub mod growth;
pub mod history;
pub mod layout;
pub mod locks;
pub mod neighbour;
pub mod nemesis;
pub mod plot;
pub mod probes;
pub mod process;
pub mod ranch;
pub mod real_client;
pub mod reaper;
pub mod relay;
pub mod report;
pub mod run;
pub mod scenario;
pub mod sites;
pub mod small_disks;
pub mod states;
pub mod token;
pub mod tool;
pub mod verdict;
pub mod wait;
pub mod workload;
pub mod world;

pub use check::check;
pub use client::{Client, ClientError, Response};
pub use cluster::Cluster;
pub use error::HarnessError;
pub use layout::Layout;
pub use ranch::Ranch;
pub use scenario::Scenario;
pub use states::{Comparison, States};
pub use workload::Workload;
pub use world::World;

//! Scripted tests in the simulation: each leads three nodes into one situation, step by step.
//!
//! The tests name the promises of `docs/explanation/guarantees.md` that they defend. They must pass
//! with any seed; see [`ranch_sim::script`].

#![allow(clippy::expect_used, clippy::unwrap_used, reason = "tests fail by panicking")]
#![recursion_limit = "256"]

mod absences;
mod admission;
mod bad_links;
mod busy_agents;
mod catch_up;
mod clocks;
mod costs;
mod cpu_limits;
mod distant_routers;
mod distant_writes;
mod endurance;
mod erasure;
mod freshness;
mod full_disks;
mod healing;
mod jobs;
mod leaders;
mod limits;
mod members;
mod metadata_pages;
mod near_leaders;
mod optional_work;
mod partitions;
mod ranch;
mod reads;
mod recorded;
mod recovery;
mod refusals;
mod request_costs;
mod restores;
mod revocations;
mod round_trips;
mod shard_count;
mod sites;
mod sleep;
mod tenant;
mod tenant_moves;
mod traffic;
mod transfers;
mod unknown_outcomes;
mod uploads;
mod verification;

//! Runs three nodes of a ranch in one process, with real sockets and a real disk. The tests decide
//! which messages the network loses or delays.
//!
//! Each test names the promises of `chaos/README.md` that it defends. Each node has its own
//! runtime, so that it can be killed alone. Tests run one after the other, because their deadlines
//! assume that the machine is not overloaded.

#![allow(clippy::expect_used, reason = "tests and their helpers fail by panicking")]

mod admission;
mod catch_up;
mod changes;
mod client;
mod erasure;
mod freshness;
mod history;
mod limits;
mod log_capture;
mod members;
mod network;
mod partitions;
mod ranch;
mod reads;
mod recovery;
mod restarts;
mod silent_peer;
mod sleep;
mod slow_disks;
mod slow_network;
mod stalled;
mod tenant_moves;
mod unknown_outcomes;

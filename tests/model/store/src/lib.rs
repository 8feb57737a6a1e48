//! Compares the router and the state machines with the model, without Raft and in simulated time.

// The crate is a test, which fails by panicking.
#![allow(clippy::unwrap_used, clippy::missing_panics_doc)]

pub mod access;
pub mod campaign;
pub mod driver;

//! The tests that start real processes. They form one binary, so that their helpers are compiled
//! and the libraries are linked only once. See `docs/contributing/testing.md`.

// A test fails by panicking.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod api;
mod backup;
mod cli;
mod deploy;
mod failover;
mod lifecycle;
mod network;
mod scenarios;
mod support;

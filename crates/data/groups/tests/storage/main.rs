//! Tests of the Raft log together with the state database, on a disk.

// Clippy allows `unwrap` only in test functions, but their helpers may panic, too.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod full_disk;
mod openraft_suite;
#[path = "../../../../../tests/support/programs.rs"]
mod programs;

//! Tests of the log store through its public interface, on a disk. They defend R1 (no acknowledged
//! write is lost) and R9 (damage is detected and damaged data never used).

// Clippy allows `unwrap` only in test functions, but their helpers may panic, too.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod behaviour;
mod cache;
mod conversion;
mod crash;
mod damage;
mod latest_vote;
mod refusal;
mod space;
mod support;

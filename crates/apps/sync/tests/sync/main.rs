//! Tests of the sync engine without a cluster. The suite `cli` tests the command with one.

// A test fails by panicking.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod accidents;
#[cfg(unix)]
mod attributes;
#[cfg(unix)]
mod costs;
mod credentials;
#[cfg(unix)]
mod disk;
mod folders;
#[cfg(unix)]
mod in_use;
mod like_git;
mod lists;
mod merges;
mod moves;
mod notes;
mod privacy;
mod protection;
mod rules;
mod scenarios;
mod seeded;
mod transfers;
mod typos;
mod world;

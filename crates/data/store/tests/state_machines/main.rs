//! Tests the state machines and their database without Raft: the meaning of commands, that replicas
//! agree however entries are batched, and that snapshots and crashes leave a consistent state.

// Helpers of tests may panic like the tests themselves, but clippy recognizes only the tests.
#![allow(clippy::unwrap_used)]

mod appends;
#[allow(dead_code)] // Only the coordinates are used here.
#[path = "../../../../../proto/tests/pure/arbitrary.rs"]
mod arbitrary;
mod calls;
mod changes;
mod child_keys;
mod cleanups;
mod cluster_versions;
mod commands;
mod costs;
mod crash;
mod eviction;
mod expiry;
mod export_bases;
mod feed;
mod files;
mod first_results;
mod garbage;
mod grants;
mod hash;
mod history;
mod isolation;
mod job_spans;
mod jobs;
mod journal;
mod kept_reads;
mod keys;
mod large;
mod memory;
mod meta;
mod meta_support;
mod moves;
mod names;
mod new_lines;
mod operations;
mod part_uploads;
mod parts;
mod parts_support;
mod paths;
mod pull;
mod pull_costs;
mod pull_support;
mod purge;
mod ranges;
mod recovery;
mod released_logs;
mod repeats;
mod replicas;
mod restore;
mod revocation;
mod search;
mod search_index;
mod semantics;
mod slices;
mod small_questions;
mod snapshot;
mod staging;
mod support;
mod tenant_moves;
mod text_rows;
mod undo_accounts;
mod value;
mod vectors;

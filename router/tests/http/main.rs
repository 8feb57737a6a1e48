//! The router over real sockets, with shards in memory: texts, statuses and headers of the
//! specification, and behaviour when shards, clients or keys are faulty.

// The support code is test code, but clippy exempts only functions marked as tests.
#![allow(clippy::unwrap_used)]

mod support;

mod access_model;
mod admin;
mod attributes;
mod authors;
mod batch;
mod caching;
mod child_keys;
mod compression;
mod connections;
mod console;
mod costs;
mod delta;
mod ended_access;
mod erasure;
mod exclusions;
mod expiry;
mod explorer;
mod failover;
mod files;
mod folders;
mod fuzz;
mod fuzz_batch;
mod health;
mod history;
mod home_zones;
mod key_limits;
mod keys;
mod large;
mod lifecycle;
mod limits;
mod links;
mod literal_paths;
mod malformed_requests;
mod mcp;
mod mcp_listing;
mod merges;
mod metrics;
mod moves;
mod names;
mod new_lines;
mod oauth;
mod old_cluster;
mod operations;
mod paths;
mod preconditions;
mod rest;
mod retries;
mod revocation;
mod scopes;
mod search;
mod shares;
mod split_batches;
mod sq;
mod tenant_load;
mod tenants;
mod tenants_file;
mod unsupported_requests;
mod unwritable_file;
mod uploads;
mod watch;
mod whole;

//! Tests of the HTTP API with three nodes and a router. The expected texts and statuses are those
//! of the API reference.

mod access;
mod admin;
mod bad_input;
mod checks;
mod clients;
mod connectors;
mod dashboard;
mod docs;
mod isolation;
mod large;
mod limits;
mod metrics;
mod openapi;
mod proxies;
mod sq;
mod system_limits;
mod tenants;

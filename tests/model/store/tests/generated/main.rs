//! Compares the router and the state machines with the model, with fixed seeds.

// The support code is test code, but clippy exempts only functions marked as tests.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod complete;
mod erasure;

use ranch_model::Setup;
use ranch_model_store::access;
use ranch_model_store::campaign::{Campaign, block_on};
use ranch_model_store::driver::{StoreDriver, environment};

#[test]
fn fixed_seeds_agree_with_the_model() {
    let (seeds, without) = (0..100, Vec::new());
    let totals = Campaign { seeds, without, jobs: 1, fail_fast: true, time_limit: None }.run();
    assert!(totals.failed.is_empty(), "{totals}");
    let coverage = totals.coverage;
    let skipped: u64 = coverage.skipped.values().sum();
    assert!(10 * skipped < coverage.operations, "too many operations are unspecified");
    assert!(2 * coverage.refused < coverage.operations, "too many operations are refused");
    for status in [200, 201, 206, 304, 400, 401, 403, 404, 409, 410, 412, 413, 416, 422, 507] {
        assert!(coverage.statuses.contains(&status), "no operation got {status}");
    }
    complete::check_commands();
    let description = block_on(async {
        StoreDriver::start(&Setup::random(0, &environment())).await.openapi_description().await
    });
    complete::check_routes(&description, &coverage);
}

#[test]
fn fixed_histories_keep_the_invariants_of_access() {
    let (seeds, without) = (0..64, Vec::new());
    let campaign = Campaign { seeds, without, jobs: 16, fail_fast: true, time_limit: None };
    let totals = access::run(&campaign, None);
    assert!(totals.failed.is_empty(), "repeat {:?} with `ARGS=--access`", totals.failed);
    assert!(totals.coverage.operations > 20 * totals.seeds, "too many steps do nothing");
}

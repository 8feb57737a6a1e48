//! R8, R14, R15: generated histories on small ext4 and XFS file systems.
//!
//! `RANCH_DISK_SEEDS=1..21` chooses the seeds, and `RANCH_DISK_BINARY` another `ranch`, such as the
//! previous release. Even seeds use ext4, and odd ones XFS.

use std::env;
use std::ops::Range;
use std::path::Path;

use parking_lot::Mutex;
use ranch_chaos::small_disks::{self, Plan, RealMachines};

use crate::support::BINARY;
use crate::support::programs::skip;

/// Histories that run concurrently. Each needs up to four of a machine's eight loop devices.
const JOBS: usize = 2;
/// Lines of each log that a failure prints.
const LOG_LINES: usize = 40;

#[test]
fn generated_histories_pass() {
    if !rustix::process::geteuid().is_root() {
        return skip("only root can mount the small file systems of this test");
    }
    let (seeds, failed) = (Mutex::new(seeds()), Mutex::new(Vec::new()));
    let next_seed = || seeds.lock().next();
    std::thread::scope(|scope| {
        for _ in 0..JOBS {
            scope.spawn(|| {
                while let Some(seed) = next_seed() {
                    if !passes(seed) {
                        failed.lock().push(seed);
                    }
                }
            });
        }
    });
    let failed = failed.into_inner();
    assert!(failed.is_empty(), "these seeds have failed: {failed:?}");
}

fn seeds() -> Range<u64> {
    let Ok(seeds) = env::var("RANCH_DISK_SEEDS") else { return 1..21 };
    let (first, end) = seeds.split_once("..").expect("RANCH_DISK_SEEDS is a range like 1..21");
    first.parse().unwrap()..end.parse().unwrap()
}

#[tokio::main(flavor = "current_thread")]
async fn passes(seed: u64) -> bool {
    let (plan, other) = (Plan::choose(seed), env::var("RANCH_DISK_BINARY").ok());
    let binary = Path::new(other.as_deref().unwrap_or(BINARY));
    let file_system = if seed.is_multiple_of(2) { "ext4" } else { "xfs" };
    let machines = RealMachines::launch(&plan, binary, other.is_some(), file_system).unwrap();
    let report = small_disks::run(&plan, &machines).await;
    match &report.failure {
        Some(failure) => {
            let history = machines.describe(LOG_LINES);
            println!("{history}\nseed {seed} failed on {file_system}: {failure}");
        }
        None => println!("seed {seed} passed on {file_system}: {report:?}"),
    }
    report.failure.is_none()
}

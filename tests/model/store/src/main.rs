//! The command `ranch-model`: compares the router and the store with the model.

use std::num::NonZero;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use ranch_model::Feature;
use ranch_model_store::access;
use ranch_model_store::campaign::Campaign;
use rustix::time::{ClockId, clock_gettime};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Send generated operations to a router and a store, and compare the responses with the model.
#[derive(Debug, Parser)]
#[command(
    name = "ranch-model",
    after_help = "Examples:
  ranch-model --seed 1000 --seeds 1000
  ranch-model --seed 417 --without files,mcp
  ranch-model --seeds 2000 --access"
)]
struct Args {
    /// First seed.
    #[arg(long, value_name = "N", default_value_t = 0)]
    seed: u64,
    /// Number of consecutive seeds.
    #[arg(long, value_name = "COUNT", default_value = "1")]
    seeds: NonZero<u64>,
    /// Start no further seed after this time.
    #[arg(long, value_name = "SECONDS")]
    seconds: Option<u64>,
    /// Features that no seed uses.
    #[arg(long, value_name = "FEATURES", value_delimiter = ',', value_parser = feature)]
    without: Vec<Feature>,
    /// Number of seeds that run at the same time [default: the number of cores].
    #[arg(long, value_name = "COUNT")]
    jobs: Option<NonZero<usize>>,
    /// Start no further seed after a failure.
    #[arg(long)]
    fail_fast: bool,
    /// Generate histories of keys, scopes, a tenants file, purges and restores instead. They mostly
    /// wait, so each core runs several by default.
    #[arg(long, conflicts_with = "without")]
    access: bool,
    /// Run these histories against one node and a router of this `ranch`.
    #[arg(long, value_name = "FILE", requires = "access")]
    binary: Option<PathBuf>,
}

/// Histories of access that run concurrently on each core.
const ACCESS_JOBS_PER_CORE: usize = 16;

fn feature(name: &str) -> Result<Feature, String> {
    let mut all = Feature::ALL.iter().copied();
    let found = all.find(|feature| format!("{feature:?}").eq_ignore_ascii_case(name));
    found.ok_or_else(|| format!("the features are {:?}", Feature::ALL))
}

fn main() -> ExitCode {
    let Args { seed, seeds, seconds, without, jobs, fail_fast, access, binary } = Args::parse();
    let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
    let per_core = if access && binary.is_none() { ACCESS_JOBS_PER_CORE } else { 1 };
    let jobs = jobs.map_or(cores * per_core, NonZero::get);
    let binary = binary.map(|it| it.canonicalize().unwrap_or(it));
    let (seeds, time_limit) =
        (seed..seed.saturating_add(seeds.get()), seconds.map(Duration::from_secs));
    let campaign = Campaign { seeds, without, jobs, fail_fast, time_limit };
    let totals = if access { access::run(&campaign, binary.as_deref()) } else { campaign.run() };
    let used = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
    let (used, operations) = (used.as_secs_f64(), totals.coverage.operations as f64);
    println!("{used:.1} s of processor time: {:.0} operations a second", operations / used);
    if access {
        println!("seeds: {}, failed: {} {:?}", totals.seeds, totals.failed.len(), totals.failed);
    } else {
        println!("{totals}");
    }
    if totals.failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

//! The command `ranch-model`: compares the router and the store with the model.

use std::num::NonZero;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use ranch_model::Feature;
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
  ranch-model --seed 417 --without files,mcp"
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
}

fn feature(name: &str) -> Result<Feature, String> {
    let mut all = Feature::ALL.iter().copied();
    let found = all.find(|feature| format!("{feature:?}").eq_ignore_ascii_case(name));
    found.ok_or_else(|| format!("the features are {:?}", Feature::ALL))
}

fn main() -> ExitCode {
    let Args { seed, seeds, seconds, without, jobs, fail_fast } = Args::parse();
    let jobs = jobs.or_else(|| std::thread::available_parallelism().ok()).map_or(1, NonZero::get);
    let (seeds, time_limit) =
        (seed..seed.saturating_add(seeds.get()), seconds.map(Duration::from_secs));
    let totals = Campaign { seeds, without, jobs, fail_fast, time_limit }.run();
    let used = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
    let (used, operations) = (used.as_secs_f64(), totals.coverage.operations as f64);
    println!("{used:.1} s of processor time: {:.0} operations a second", operations / used);
    println!("{totals}");
    if totals.failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

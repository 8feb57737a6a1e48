//! The command `ranch-sim`: simulates a range of seeds, each in a process of its own.

use std::num::NonZero;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use ranch_sim::campaign::Campaign;
use ranch_sim::simulate::{self, DEFAULT_LOG};
use tracing_subscriber::filter::Targets;

/// Simulate clusters under load and faults, and check their responses.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  ranch-sim --seed 1 --seeds 1000
  ranch-sim --small-disks --seeds 500
  ranch-sim --seed 417 --trace trace.txt

Exit code 0: all seeds passed. 1: a seed failed. 2: the seeds could not be run.")]
struct Args {
    /// First seed.
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Number of consecutive seeds.
    #[arg(long, value_name = "COUNT", default_value = "1")]
    seeds: NonZero<u64>,
    /// Generate histories on nearly full disks, instead of load and faults of all kinds.
    #[arg(long)]
    small_disks: bool,
    /// Start no further seed after this time.
    #[arg(long, value_name = "SECONDS")]
    seconds: Option<u64>,
    /// Write faults, packets and log messages to this file, one seed after the other.
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,
    /// Log messages in the trace, such as "ranch=debug,openraft=info".
    #[arg(long, value_name = "FILTER", default_value = DEFAULT_LOG)]
    log: Targets,
    /// Number of seeds that run at the same time [default: the number of cores].
    #[arg(long, value_name = "COUNT")]
    jobs: Option<NonZero<usize>>,
    /// Start no further seed after a failure.
    #[arg(long)]
    fail_fast: bool,
    /// Simulate the seed in this process and its working directory, and print the report as JSON.
    #[arg(long, hide = true)]
    child: bool,
}

fn main() -> ExitCode {
    let Args { seed, seeds, small_disks, seconds, trace, log, jobs, fail_fast, child } =
        Args::parse();
    let passed = if child {
        simulate::run(seed, small_disks, trace.as_deref(), log).map(|()| true)
    } else {
        let seeds = seed..=seed.saturating_add(seeds.get() - 1);
        let time_limit = seconds.map(Duration::from_secs);
        Campaign { seeds, small_disks, trace, log, jobs, fail_fast, time_limit }.run()
    };
    match passed {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("ranch-sim: {error}");
            ExitCode::from(2)
        }
    }
}

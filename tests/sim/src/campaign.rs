//! Runs many seeds on all cores, each in a process of its own, and sums up their reports.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::num::NonZero;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::thread::{CpuSet, sched_getaffinity, sched_getcpu, sched_setaffinity};
use rustix::time::ClockId;
use tracing_subscriber::filter::Targets;

use crate::run::{Outcome, never_reached};
use crate::simulate::{Report, real_time};

/// Minimum number of seeds for which the summary lists the events that were never reached.
const COVERAGE_SEEDS_MIN: u64 = 100;
/// Number of seeds between two lines that report the progress.
const PROGRESS_SEEDS: u64 = 50;
/// A file system in memory, where an fsync takes no time.
const MEMORY_DIR: &str = "/dev/shm";
/// The command that builds and runs this binary.
const MAKE: &str = if cfg!(debug_assertions) { "make sim" } else { "make sim SIM_PROFILE=quick" };

/// The options of a campaign; see `ranch-sim --help`.
#[derive(Debug)]
pub struct Campaign {
    /// The seeds to simulate.
    pub seeds: RangeInclusive<u64>,
    /// Whether the seeds generate histories on nearly full disks.
    pub small_disks: bool,
    /// The file for the traces of all seeds.
    pub trace: Option<PathBuf>,
    /// The log messages in traces.
    pub log: Targets,
    /// Number of seeds that run at the same time.
    pub jobs: Option<NonZero<usize>>,
    /// Whether the first failure ends the campaign.
    pub fail_fast: bool,
    /// Real time after which no further seed starts.
    pub time_limit: Option<Duration>,
}

#[derive(Default)]
struct Totals {
    small_disks: bool,
    seeds: u64,
    failed: Vec<u64>,
    counts: BTreeMap<String, u64>,
    /// The highest value of each cost, and its seed.
    peaks: BTreeMap<String, (u64, u64)>,
    simulated: Duration,
    processor_time: Duration,
}

impl Campaign {
    /// Runs the seeds and prints the results. Returns whether all seeds have passed.
    pub fn run(&self) -> io::Result<bool> {
        let began = real_time(ClockId::Monotonic);
        let trace = self.trace.as_deref().map(create_trace).transpose()?;
        let scratch = create_scratch()?;
        let totals = self.run_seeds(&scratch).and_then(|totals| {
            if let Some(mut trace) = trace {
                for seed in self.seeds.clone().take(totals.seeds as usize) {
                    io::copy(&mut File::open(trace_of(seed, &scratch))?, &mut trace)?;
                }
            }
            Ok(totals)
        });
        fs::remove_dir_all(&scratch)?;
        Ok(totals?.print(real_time(ClockId::Monotonic).saturating_sub(began)))
    }

    fn run_seeds(&self, scratch: &Path) -> io::Result<Totals> {
        let allowed = sched_getaffinity(None)?;
        let mut cores: Vec<_> = (0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core)).collect();
        // Campaigns with few jobs that run at the same time should not all use the first core.
        let current = sched_getcpu();
        cores.sort_by_key(|core| *core != current);
        let jobs = self.jobs.map_or_else(std::thread::available_parallelism, Ok)?.get();
        let totals = Totals { small_disks: self.small_disks, ..Totals::default() };
        let (seeds, totals) = (Mutex::new(self.seeds.clone()), Mutex::new(totals));
        let end = self.time_limit.map(|limit| real_time(ClockId::Monotonic).saturating_add(limit));
        let is_over = || {
            end.is_some_and(|end| real_time(ClockId::Monotonic) >= end)
                || (self.fail_fast && !totals.lock().failed.is_empty())
        };
        let work = |core: usize| -> io::Result<()> {
            stay_on_core(core)?;
            while !is_over() {
                let Some(seed) = seeds.lock().next() else { break };
                let report = self.run_seed(seed, scratch)?;
                totals.lock().add(seed, report);
            }
            Ok(())
        };
        std::thread::scope(|scope| {
            let cores = cores.iter().cycle().take(jobs);
            let workers: Vec<_> = cores.map(|core| scope.spawn(|| work(*core))).collect();
            let lost = |_| Err(io::Error::other("a thread has panicked"));
            workers.into_iter().try_for_each(|worker| worker.join().unwrap_or_else(lost))
        })?;
        Ok(totals.into_inner())
    }

    fn run_seed(&self, seed: u64, scratch: &Path) -> io::Result<Report> {
        let dir = scratch.join(seed.to_string());
        fs::create_dir(&dir)?;
        // This path remains valid if a build replaces the binary meanwhile.
        let mut command = Command::new("/proc/self/exe");
        command.current_dir(&dir).env("TMPDIR", &dir).args([
            "--child",
            "--seed",
            &seed.to_string(),
        ]);
        command.args(self.small_disks.then_some("--small-disks"));
        if self.trace.is_some() {
            command.arg("--trace").arg(trace_of(seed, scratch));
            command.args(["--log", &self.log.to_string()]);
        }
        let output = command.output()?;
        fs::remove_dir_all(&dir)?;
        let report = serde_json::from_slice(&output.stdout).ok();
        Ok(report.filter(|_| output.status.success()).unwrap_or_else(|| {
            let errors = String::from_utf8_lossy(&output.stderr);
            let failure = Some(format!("{}\n{}", output.status, errors.trim()));
            Report { outcome: Outcome { failure, ..Outcome::default() }, ..Report::default() }
        }))
    }
}

impl Totals {
    fn add(&mut self, seed: u64, report: Report) {
        self.seeds += 1;
        self.simulated += report.simulated;
        self.processor_time += report.processor_time;
        for (name, count) in report.outcome.counts {
            *self.counts.entry(name).or_default() += count;
        }
        for (name, value) in report.outcome.peaks {
            let peak = self.peaks.entry(name).or_default();
            *peak = (value, seed).max(*peak);
        }
        if let Some(failure) = report.outcome.failure {
            self.failed.push(seed);
            println!("seed {seed} failed: {}", failure.trim_end().replace('\n', "\n    "));
            let kind = if self.small_disks { "--small-disks " } else { "" };
            println!("  replay: {MAKE} ARGS=\"{kind}--seed {seed} --seeds 1 --trace trace.txt\"");
        }
        if self.seeds.is_multiple_of(PROGRESS_SEEDS) {
            let (failed, used) = (self.failed.len(), self.processor_time.as_secs());
            println!("{} seeds so far, {failed} failed, {used} s of processor time", self.seeds);
        }
    }

    /// Prints the summary, and returns whether all seeds have passed.
    fn print(mut self, real: Duration) -> bool {
        for (name, count) in &self.counts {
            println!("{count:>10}  {name}");
        }
        for (name, (value, seed)) in &self.peaks {
            println!("{value:>10}  maximum: {name}, in seed {seed}");
        }
        let covers_all = self.seeds >= COVERAGE_SEEDS_MIN && !self.small_disks;
        let missed = if covers_all { never_reached(&self.counts) } else { Vec::new() };
        for name in &missed {
            println!("never reached: {name}");
        }
        let [simulated, used] = [self.simulated, self.processor_time].map(|t| t.as_secs_f64());
        println!(
            "simulated {simulated:.0} s in {:.1} s, with {used:.1} s of processor time: {:.0} \
             times real time on one core",
            real.as_secs_f64(),
            simulated / used.max(f64::EPSILON),
        );
        self.failed.sort_unstable();
        match self.failed.len() {
            0 => println!("seeds: {}, failed: 0", self.seeds),
            count => println!("seeds: {}, failed: {count} {:?}", self.seeds, self.failed),
        }
        self.failed.is_empty()
    }
}

/// Only one thread of a simulation runs at a time, and they switch fastest on one core.
pub(crate) fn stay_on_core(core: usize) -> io::Result<()> {
    let mut only = CpuSet::new();
    only.set(core);
    Ok(sched_setaffinity(None, &only)?)
}

fn create_trace(path: &Path) -> io::Result<File> {
    let explain = |error| io::Error::other(format!("cannot create {}: {error}", path.display()));
    File::create(path).map_err(explain)
}

fn trace_of(seed: u64, scratch: &Path) -> PathBuf {
    scratch.join(format!("{seed}.trace"))
}

/// Creates the directory for the data of all seeds, in memory if possible.
pub(crate) fn create_scratch() -> io::Result<PathBuf> {
    let now = real_time(ClockId::Realtime).as_nanos();
    let name = format!("ranch-sim-{}-{now}", std::process::id());
    let create = |parent: &Path| {
        let dir = std::path::absolute(parent.join(&name))?;
        fs::create_dir(&dir).map(|()| dir)
    };
    create(Path::new(MEMORY_DIR)).or_else(|_| create(&std::env::temp_dir()))
}

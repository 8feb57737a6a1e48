//! Seeded bugs, each with the test or scenario that must catch it (its catcher). They test the
//! tests: a bug that is not caught shows a gap.
//!
//! `chaos/bugs/NN-name.toml` describes a bug, its edits and its catcher. One copy of the checkout
//! gets the edits of all bugs, and `RANCH_BUG` switches one of them on at run time. The catcher
//! must pass without a bug. With its bug, it must fail in time and with the expected message.

mod build;
mod command;
mod sources;

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use std::{fmt, fs, thread};

use serde::Deserialize;

use crate::error::HarnessError;
pub use build::Build;
use command::StepOutput;
use sources::Edit;

/// Path of the seeded bugs within a checkout.
const BANK: &str = "chaos/bugs";
/// The environment variable that names the active bug.
const SWITCH: &str = "RANCH_BUG";
/// Maximum time for a catcher without a bug. A campaign then runs all of its seeds.
const CONTROL_TIMEOUT: Duration = Duration::from_hours(2);
const SIMULATION_TIMEOUT: Duration = Duration::from_mins(15);
const MODEL_TIMEOUT: Duration = Duration::from_mins(10);
/// How each failure of the model begins.
const MODEL_SAYS: &str = "Ranch disagrees with the model";
/// Exit code of `ranch-chaos run` if a scenario cannot be run.
const NOT_RUN: i32 = 2;

/// The description of a bug.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    /// What is wrong, in one sentence.
    pub what: String,
    /// The promise it breaks.
    pub promise: String,
    /// Maximum run time of the catcher in seconds, without the build.
    pub within_s: u64,
    /// Text that the catcher prints if it fails for the right reason.
    pub says: String,
    /// The test or scenario that must catch it.
    pub catcher: Catcher,
    /// Present if the simulation alone catches the bug, too.
    pub simulation: Option<Simulation>,
    /// Present if the comparison with the model catches the bug, too.
    pub model: Option<Model>,
    #[serde(rename = "edit")]
    edits: Vec<Edit>,
}

/// How the comparison of the store with the model catches a bug.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Model {
    /// One of this many seeds must fail.
    pub seeds: u64,
}

/// How the simulation catches a bug.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Simulation {
    /// One of the seeds from 1 to this one must fail.
    pub seeds: u64,
    /// Text that it prints if it fails for the right reason.
    pub says: String,
}

/// A test or scenario that must fail if the bug is present.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Catcher {
    Test {
        /// The name of its suite.
        suite: String,
        /// Its full name.
        name: String,
    },
    Scenario {
        name: String,
        seed: u64,
        /// Duration of the faults.
        minutes: f64,
    },
    /// The simulation, with the seeds from 1 to `seeds`.
    Simulation { seeds: u64 },
    /// The comparison of the store with the model, with this many seeds.
    Model { seeds: u64 },
}

impl Catcher {
    /// The layer of tests to which the catcher belongs.
    pub fn layer(&self) -> &'static str {
        match self {
            Self::Test { .. } => "test",
            Self::Scenario { .. } => "scenario",
            Self::Simulation { .. } => "simulation",
            Self::Model { .. } => "model",
        }
    }

    /// Whether it needs all cores, or most of a machine's loop devices.
    fn runs_alone(&self) -> bool {
        let Self::Test { name, .. } = self else { return true };
        name.starts_with("deploy::") || name.starts_with("scenarios::")
    }
}

/// A seeded bug.
#[derive(Clone, Debug)]
pub struct Bug {
    /// `NN-name`.
    pub name: String,
    /// Its description.
    pub manifest: Manifest,
}

/// The result of trying to catch a bug.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CatchOutcome {
    /// The catcher failed with the expected message, after this time.
    Caught(Duration),
    /// The catcher passed, so the tests have a gap.
    Missed,
    /// The catcher did not run, or failed with another message; the file has its output.
    OtherReason(PathBuf),
    /// The catcher did not finish in time.
    TimedOut,
    /// The catcher also fails without the bug; the file has its output.
    ControlFailed(PathBuf),
    /// This machine cannot run the scenario.
    Unsupported,
}

impl fmt::Display for CatchOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Caught(took) => write!(f, "caught in {:.1} s", took.as_secs_f64()),
            Self::Missed => f.write_str("NOT CAUGHT"),
            Self::OtherReason(file) => {
                write!(f, "NOT CAUGHT: it failed for another reason, see {}", file.display())
            }
            Self::TimedOut => f.write_str("NOT CAUGHT in time"),
            Self::ControlFailed(file) => {
                write!(f, "NOT CAUGHT: it fails without the bug, see {}", file.display())
            }
            Self::Unsupported => f.write_str("skipped: its scenario cannot be run here"),
        }
    }
}

/// Reads all seeded bugs of a checkout, sorted by name.
pub fn bank(checkout: &Path) -> Result<Vec<Bug>, HarnessError> {
    let dir = checkout.join(BANK);
    let reading = || format!("reading {}", dir.display());
    let mut bugs = Vec::new();
    for entry in fs::read_dir(&dir).map_err(HarnessError::io(reading()))? {
        let file = entry.map_err(HarnessError::io(reading()))?.path();
        if file.extension() == Some(OsStr::new("toml")) {
            bugs.push(Bug::read(&file)?);
        }
    }
    bugs.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(bugs)
}

/// Runs the catchers, up to `jobs` concurrently, and reports each outcome when it is known. With
/// `has_control`, each catcher first runs once without a bug.
pub fn catch_all(
    build: &Build,
    bugs: &[Bug],
    jobs: usize,
    has_control: bool,
    report: &(dyn Fn(&Bug, CatchOutcome) + Sync),
) -> Result<(), HarnessError> {
    let mut by_catcher: Vec<Vec<&Bug>> = Vec::new();
    for bug in bugs {
        match by_catcher.iter_mut().find(|it| it[0].manifest.catcher == bug.manifest.catcher) {
            Some(group) => group.push(bug),
            None => by_catcher.push(vec![bug]),
        }
    }
    let catch = |group: &Vec<&Bug>| {
        let failure = if has_control { group[0].control(build)? } else { None };
        for bug in group {
            report(bug, failure.clone().map_or_else(|| bug.catch(build), Ok)?);
        }
        Ok(())
    };
    let (alone, concurrent): (Vec<_>, Vec<_>) =
        by_catcher.into_iter().partition(|group| group[0].manifest.catcher.runs_alone());
    let taken = AtomicUsize::new(0);
    let next = || concurrent.get(taken.fetch_add(1, Ordering::Relaxed));
    let work = || std::iter::from_fn(next).try_for_each(catch);
    thread::scope(|scope| {
        let workers: Vec<_> = (0..jobs).map(|_| scope.spawn(work)).collect();
        let resume = |panic| std::panic::resume_unwind(panic);
        workers.into_iter().try_for_each(|worker| worker.join().unwrap_or_else(resume))
    })?;
    alone.iter().try_for_each(catch)
}

impl Bug {
    fn read(file: &Path) -> Result<Self, HarnessError> {
        let name = file.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let text = fs::read_to_string(file);
        let text = text.map_err(HarnessError::io(format!("reading {}", file.display())))?;
        let invalid = |error| HarnessError::Bugs { reason: format!("{name}: {error}") };
        let manifest = toml::from_str(&text).map_err(invalid)?;
        Ok(Self { name, manifest })
    }

    /// This bug with the simulation as its catcher, if the manifest says that it catches the bug.
    pub fn in_simulation(&self) -> Option<Self> {
        let Simulation { seeds, says } = self.manifest.simulation.clone()?;
        let catcher = Catcher::Simulation { seeds };
        let within_s = SIMULATION_TIMEOUT.as_secs();
        let manifest = Manifest { within_s, says, catcher, ..self.manifest.clone() };
        Some(Self { manifest, ..self.clone() })
    }

    /// This bug once for each layer that catches it, with that layer as its catcher.
    pub fn in_each_layer(&self) -> Vec<Self> {
        let in_model = self.manifest.model.as_ref().map(|&Model { seeds }| {
            let (within_s, says) = (MODEL_TIMEOUT.as_secs(), MODEL_SAYS.to_owned());
            let catcher = Catcher::Model { seeds };
            let manifest = Manifest { within_s, says, catcher, ..self.manifest.clone() };
            Self { manifest, ..self.clone() }
        });
        [Some(self.clone()), in_model, self.in_simulation()].into_iter().flatten().collect()
    }

    /// Whether `asked` is the name or the number of this bug.
    pub fn is(&self, asked: &str) -> bool {
        let number = self.name.split('-').next().unwrap_or_default();
        asked == self.name || asked == number
    }

    /// Runs the catcher without a bug. Returns an outcome unless it passes.
    fn control(&self, build: &Build) -> Result<Option<CatchOutcome>, HarnessError> {
        let (ran, log) = build.run(self, false, CONTROL_TIMEOUT)?;
        Ok(match self.judge(&ran, log.clone()) {
            CatchOutcome::Missed => None,
            CatchOutcome::Unsupported => Some(CatchOutcome::Unsupported),
            _ => Some(CatchOutcome::ControlFailed(log)),
        })
    }

    fn catch(&self, build: &Build) -> Result<CatchOutcome, HarnessError> {
        let (ran, log) = build.run(self, true, Duration::from_secs(self.manifest.within_s))?;
        Ok(match self.judge(&ran, log.clone()) {
            // Only the control can blame the machine: the bug itself may have stopped the scenario.
            CatchOutcome::Unsupported => CatchOutcome::OtherReason(log),
            outcome => outcome,
        })
    }

    fn judge(&self, ran: &StepOutput, log: PathBuf) -> CatchOutcome {
        let Some(code) = ran.code else { return CatchOutcome::TimedOut };
        match self.manifest.catcher {
            Catcher::Test { .. } if !ran.output.contains("running 1 test") => {
                CatchOutcome::OtherReason(log)
            }
            Catcher::Scenario { .. } if code == NOT_RUN => CatchOutcome::Unsupported,
            _ if code == 0 => CatchOutcome::Missed,
            _ if ran.output.contains(&self.manifest.says) => CatchOutcome::Caught(ran.took),
            _ => CatchOutcome::OtherReason(log),
        }
    }
}

#[cfg(test)]
mod tests;

//! Seeded bugs: patches, each with the test or scenario that must catch it (its catcher). They test
//! the tests: a bug that is not caught shows a gap.
//!
//! `chaos/bugs/NN-name.patch` reintroduces a bug; `NN-name.toml` describes it and names its
//! catcher. Each patch is applied to a clone of the checkout, or to the checkout itself.
//! The catcher must then fail within its time limit, with the message that the manifest expects.

mod command;

use std::ffi::OsStr;
use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;

use crate::error::HarnessError;
use command::{Deferred, Step, StepOutput};

/// Path of the seeded bugs within a checkout.
const BANK: &str = "chaos/bugs";
/// Maximum time for a build.
const BUILD_TIMEOUT: Duration = Duration::from_hours(1);
/// Maximum time for a git command.
const GIT_TIMEOUT: Duration = Duration::from_mins(2);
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
    #[must_use]
    pub fn layer(&self) -> &'static str {
        match self {
            Self::Test { .. } => "test",
            Self::Scenario { .. } => "scenario",
            Self::Simulation { .. } => "simulation",
            Self::Model { .. } => "model",
        }
    }
}

/// A seeded bug.
#[derive(Clone, Debug)]
pub struct Bug {
    /// `NN-name`.
    pub name: String,
    /// The patch that reintroduces it.
    pub patch: PathBuf,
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
    /// The catcher failed with another message; the file has its output.
    OtherReason(PathBuf),
    /// The catcher did not finish in time.
    TimedOut,
    /// The patch could not be applied or built; the file says why.
    NotBuilt(PathBuf),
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
            Self::NotBuilt(file) => write!(f, "NOT BUILT, see {}", file.display()),
            Self::Unsupported => f.write_str("skipped: its scenario cannot be run here"),
        }
    }
}

/// Reads all seeded bugs of a checkout, sorted by name.
///
/// # Errors
/// When the directory cannot be read, or a patch has no valid manifest.
pub fn bank(checkout: &Path) -> Result<Vec<Bug>, HarnessError> {
    let dir = checkout.join(BANK);
    let reading = || format!("reading {}", dir.display());
    let mut bugs = Vec::new();
    for entry in fs::read_dir(&dir).map_err(HarnessError::io(reading()))? {
        let patch = entry.map_err(HarnessError::io(reading()))?.path();
        if patch.extension() == Some(OsStr::new("patch")) {
            bugs.push(Bug::read(patch)?);
        }
    }
    bugs.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(bugs)
}

impl Bug {
    fn read(patch: PathBuf) -> Result<Self, HarnessError> {
        let name = patch.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let file = patch.with_extension("toml");
        let text = fs::read_to_string(&file);
        let text = text.map_err(HarnessError::io(format!("reading {}", file.display())))?;
        let wrong = |error: toml::de::Error| HarnessError::Scenario {
            name: name.clone(),
            reason: error.to_string(),
        };
        let manifest = toml::from_str(&text).map_err(wrong)?;
        Ok(Self { name, patch, manifest })
    }

    /// This bug with the simulation as its catcher, if the manifest says that it catches the bug.
    #[must_use]
    pub fn in_simulation(&self) -> Option<Self> {
        let Simulation { seeds, says } = self.manifest.simulation.clone()?;
        let catcher = Catcher::Simulation { seeds };
        let within_s = SIMULATION_TIMEOUT.as_secs();
        let manifest = Manifest { within_s, says, catcher, ..self.manifest.clone() };
        Some(Self { manifest, ..self.clone() })
    }

    /// This bug once for each layer that catches it, with that layer as its catcher.
    #[must_use]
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
    #[must_use]
    pub fn is(&self, asked: &str) -> bool {
        let number = self.name.split('-').next().unwrap_or_default();
        asked == self.name || asked == number
    }

    /// Applies the bug to a clone of the checkout below `scratch`, and runs its catcher there.
    ///
    /// # Errors
    /// When a command cannot be started, or the checkout cannot be cloned.
    pub fn catch(&self, checkout: &Path, scratch: &Path) -> Result<CatchOutcome, HarnessError> {
        self.catch_in(&Workspace::prepare(checkout, scratch)?, scratch)
    }

    /// Applies the bug to the checkout itself, runs its catcher with the build results in `target`,
    /// and reverts the patch, also if this process is killed. `scratch` gets the log.
    ///
    /// # Errors
    /// When the checkout has uncommitted changes, or a command cannot be started.
    pub fn catch_in_place(
        &self,
        checkout: &Path,
        target: &Path,
        scratch: &Path,
    ) -> Result<CatchOutcome, HarnessError> {
        fs::create_dir_all(scratch).map_err(HarnessError::io("making a folder for logs"))?;
        let absolute = |path: &Path| {
            std::path::absolute(path)
                .map_err(HarnessError::io(format!("finding {}", path.display())))
        };
        let workspace = Workspace { tree: absolute(checkout)?, target: absolute(target)? };
        workspace.check_clean(scratch)?;
        let revert = r#"git diff --quiet || git apply --reverse "$0""#;
        let revert = Deferred::start(revert, &absolute(&self.patch)?, &workspace.tree)?;
        let outcome = self.catch_in(&workspace, scratch);
        drop(revert);
        workspace.check_clean(scratch)?;
        outcome
    }

    fn catch_in(
        &self,
        workspace: &Workspace,
        scratch: &Path,
    ) -> Result<CatchOutcome, HarnessError> {
        let log = scratch.join(format!("{}.log", self.name));
        let patch = fs::canonicalize(&self.patch).map_err(HarnessError::io("finding a patch"))?;
        let apply = [OsStr::new("apply"), patch.as_os_str()];
        if !workspace.git(apply).run(&log, GIT_TIMEOUT)?.is_good() {
            return Ok(CatchOutcome::NotBuilt(log));
        }
        let (build, run) = match &self.manifest.catcher {
            Catcher::Test { suite, name } => (
                if name.starts_with("deploy::") {
                    // These tests also run the drill.
                    workspace.cargo(["build", "--workspace", "--locked", "--test", suite, "--bins"])
                } else {
                    workspace.cargo([
                        "test",
                        "--workspace",
                        "--locked",
                        "--test",
                        suite,
                        "--no-run",
                    ])
                },
                workspace.cargo([
                    "test",
                    "--workspace",
                    "--locked",
                    "--test",
                    suite,
                    name,
                    "--",
                    "--exact",
                ]),
            ),
            Catcher::Scenario { name, seed, minutes } => (
                // With a test, cargo selects the same features as for the other catchers.
                workspace.cargo(["build", "--workspace", "--locked", "--bins", "--test", "tidy"]),
                workspace.scenario(name, *seed, *minutes),
            ),
            Catcher::Simulation { seeds } => (
                workspace.cargo(["build", "--workspace", "--locked", "--test", "simulation"]),
                workspace.simulation(*seeds),
            ),
            Catcher::Model { seeds } => (
                workspace.cargo(["build", "--workspace", "--locked", "--test", "generated"]),
                workspace.model(*seeds),
            ),
        };
        if !build.run(&log, BUILD_TIMEOUT)?.is_good() {
            return Ok(CatchOutcome::NotBuilt(log));
        }
        let ran = run.run(&log, Duration::from_secs(self.manifest.within_s))?;
        Ok(self.judge(&ran, log))
    }

    fn judge(&self, ran: &StepOutput, log: PathBuf) -> CatchOutcome {
        let Some(code) = ran.code else { return CatchOutcome::TimedOut };
        let scenario = matches!(self.manifest.catcher, Catcher::Scenario { .. });
        match code {
            0 => CatchOutcome::Missed,
            NOT_RUN if scenario => CatchOutcome::Unsupported,
            _ if ran.output.contains(&self.manifest.says) => CatchOutcome::Caught(ran.took),
            _ => CatchOutcome::OtherReason(log),
        }
    }
}

/// A checkout or its clone, with its target directory.
struct Workspace {
    tree: PathBuf,
    target: PathBuf,
}

impl Workspace {
    /// Resets the clone to the checkout's HEAD, without any bug.
    fn prepare(checkout: &Path, scratch: &Path) -> Result<Self, HarnessError> {
        fs::create_dir_all(scratch).map_err(HarnessError::io("making a workspace for bugs"))?;
        let finding = HarnessError::io(format!("finding {}", scratch.display()));
        let scratch = fs::canonicalize(scratch).map_err(finding)?;
        let checkout = fs::canonicalize(checkout).map_err(HarnessError::io("finding the bank"))?;
        let workspace = Self { tree: scratch.join("tree"), target: scratch.join("target") };
        let log = scratch.join("clone.log");
        let steps = if workspace.tree.exists() {
            vec![
                workspace.git([
                    "fetch".as_ref(),
                    "--quiet".as_ref(),
                    "origin".as_ref(),
                    "HEAD".as_ref(),
                ]),
                workspace.git(["reset", "--quiet", "--hard", "FETCH_HEAD"].map(OsStr::new)),
            ]
        } else {
            let clone = Step::new("git").args(["clone", "--quiet"]);
            vec![clone.args([&checkout, &workspace.tree])]
        };
        for step in steps {
            if !step.run(&log, GIT_TIMEOUT)?.is_good() {
                let reason = format!("cannot be cloned, see {}", log.display());
                return Err(HarnessError::Scenario { name: "the checkout".to_owned(), reason });
            }
        }
        Ok(workspace)
    }

    fn check_clean(&self, scratch: &Path) -> Result<(), HarnessError> {
        let diff = self.git(["diff", "--quiet", "HEAD"].map(OsStr::new));
        if diff.run(&scratch.join("diff.log"), GIT_TIMEOUT)?.is_good() {
            return Ok(());
        }
        Err(HarnessError::Uncommitted { checkout: self.tree.clone() })
    }

    fn git<'a>(&self, args: impl IntoIterator<Item = &'a OsStr>) -> Step {
        Step::new("git").args([OsStr::new("-C"), self.tree.as_os_str()]).args(args)
    }

    fn cargo<const N: usize>(&self, args: [&str; N]) -> Step {
        let step = Step::new("cargo").args(args).within(&self.tree);
        step.env("CARGO_TARGET_DIR", &self.target).env("TMPDIR", self.tmp())
    }

    fn scenario(&self, name: &str, seed: u64, minutes: f64) -> Step {
        let report = self.target.join("report");
        let step = Step::new(self.target.join("debug/ranch-chaos")).within(&self.tree);
        let (seed, minutes) = (seed.to_string(), minutes.to_string());
        step.args(["run", name, "--seed", &seed, "--minutes", &minutes, "--slack", "10"])
            .args([OsStr::new("--report"), report.as_os_str()])
            .env("TMPDIR", self.tmp())
    }

    fn simulation(&self, seeds: u64) -> Step {
        let step = Step::new(self.target.join("debug/ranch-sim")).within(&self.tree);
        step.args(["--seed", "1", "--seeds", &seeds.to_string(), "--fail-fast"])
    }

    fn model(&self, seeds: u64) -> Step {
        let step = Step::new(self.target.join("debug/ranch-model")).within(&self.tree);
        step.args(["--seeds", &seeds.to_string(), "--fail-fast"])
    }

    fn tmp(&self) -> PathBuf {
        let tmp = self.target.join("tmp");
        // If this fails, the program that needs the directory reports it.
        let _ = fs::create_dir_all(&tmp);
        tmp
    }
}

#[cfg(test)]
mod tests;

//! Builds the copy that contains all seeded bugs, and runs catchers in it.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;

use super::command::{Step, StepOutput};
use super::{Bug, Catcher, SWITCH, sources};
use crate::error::HarnessError;

/// Maximum time for the build.
const BUILD_TIMEOUT: Duration = Duration::from_hours(2);

/// The programs and test suites of the copy.
#[derive(Debug)]
pub struct Build {
    scratch: PathBuf,
    programs: Vec<Program>,
    /// Makes another run wait, which would replace the programs.
    _lock: File,
}

/// Cargo's message about an executable.
#[derive(Debug, Deserialize)]
struct Program {
    target: Target,
    manifest_path: PathBuf,
    executable: PathBuf,
}

#[derive(Debug, Deserialize)]
struct Target {
    name: String,
}

impl Build {
    /// Builds what the catchers of `chosen` need. The copy gets the whole `bank`, so that another
    /// choice compiles nothing again.
    pub fn make(
        checkout: &Path,
        scratch: &Path,
        bank: &[Bug],
        chosen: &[Bug],
    ) -> Result<Self, HarnessError> {
        let created = fs::create_dir_all(scratch.join("tmp")).and_then(|()| scratch.canonicalize());
        let scratch = created.map_err(HarnessError::io(format!("making {}", scratch.display())))?;
        let lock = File::open(&scratch).and_then(|dir| dir.lock().map(|()| dir));
        let lock = lock.map_err(HarnessError::io(format!("locking {}", scratch.display())))?;
        let checkout = checkout.canonicalize().map_err(HarnessError::io("finding the checkout"))?;
        let copy = sources::update_copy(&checkout, &scratch, bank)?;
        // With a test among the targets, cargo always selects the same features.
        let mut targets = BTreeSet::from([["--test", "tidy"]]);
        for bug in chosen {
            targets.extend(match &bug.manifest.catcher {
                // These tests also run the drill.
                Catcher::Test { suite, name } if name.starts_with("deploy::") => {
                    vec![["--test", suite.as_str()], ["--bin", "ranch-chaos"]]
                }
                Catcher::Test { suite, .. } => vec![["--test", suite.as_str()]],
                Catcher::Scenario { .. } => vec![["--bin", "ranch"], ["--bin", "ranch-chaos"]],
                Catcher::Simulation { .. } => vec![["--bin", "ranch-sim"]],
                Catcher::Model { .. } => vec![["--bin", "ranch-model"]],
            });
        }
        let log = scratch.join("build.log");
        let built = Step::new("cargo")
            .args(["build", "--workspace", "--locked", "--keep-going"])
            .args(["--message-format", "json-render-diagnostics,json-diagnostic-short"])
            .args(targets.into_iter().flatten())
            .within(&copy)
            // In a shared directory, cargo would mistake these results for the checkout's.
            .env("CARGO_TARGET_DIR", scratch.join("target"))
            .run(&log, BUILD_TIMEOUT)?;
        let lines = built.output.lines();
        if !built.is_good() {
            // The inserted code causes many harmless warnings.
            let errors = lines.filter(|it| !it.starts_with('{') && !it.contains("warning: "));
            let errors = errors.collect::<Vec<_>>().join("\n");
            let reason = format!("{} does not compile:\n{errors}", copy.display());
            return Err(HarnessError::Bugs { reason });
        }
        Ok(Self { scratch, programs: lines.flat_map(serde_json::from_str).collect(), _lock: lock })
    }

    /// Runs a bug's catcher with the bug on or off. Also returns the file with its output.
    pub(super) fn run(
        &self,
        bug: &Bug,
        is_on: bool,
        limit: Duration,
    ) -> Result<(StepOutput, PathBuf), HarnessError> {
        let (active, suffix) = if is_on { (&*bug.name, "") } else { ("", "-control") };
        let catcher = &bug.manifest.catcher;
        let log = self.scratch.join(format!("{}-{}{suffix}.log", bug.name, catcher.layer()));
        let campaign = |seeds| [format!("--seeds={seeds}"), "--fail-fast".to_owned()];
        let step = match catcher {
            Catcher::Test { suite, name } => {
                self.program(suite)?.args([name.as_str(), "--exact", "--include-ignored"])
            }
            Catcher::Scenario { name, seed, minutes } => self
                .program("ranch-chaos")?
                .args(["run", name, "--seed", &seed.to_string(), "--minutes", &minutes.to_string()])
                .args(["--slack", "10", "--report"])
                .args([log.with_extension("report")]),
            Catcher::Simulation { seeds } => self.program("ranch-sim")?.args(campaign(seeds)),
            Catcher::Model { seeds } => self.program("ranch-model")?.args(campaign(seeds)),
        };
        Ok((step.env(SWITCH, active).run(&log, limit)?, log))
    }

    /// A program with the directory and environment that `scripts/nextest` gives a test.
    fn program(&self, name: &str) -> Result<Step, HarnessError> {
        let missing = || HarnessError::Bugs { reason: format!("cargo has not built {name}") };
        let program = self.programs.iter().find(|it| it.target.name == name).ok_or_else(missing)?;
        let package = program.manifest_path.parent().ok_or_else(missing)?;
        Ok(Step::new(&program.executable)
            .within(package)
            .env("CARGO_MANIFEST_DIR", package)
            .env("TMPDIR", self.scratch.join("tmp"))
            .env("PROPTEST_RNG_SEED", "1")
            .env("LC_ALL", "C.UTF-8")
            .env("RANCH_CONFIG_DIR", "/dev/null/no-contexts"))
    }
}

//! Changes machines whose node and router are systemd services, for an upgrade or a deployment.
//!
//! The steps in `machine.sh` prepare a job on the machine, and then only watch it. The job
//! (`job.sh`) finishes or undoes the upgrade there, whatever happens to this process.

use std::path::Path;
use std::time::{Duration, Instant};

use ranch_api::admin::Node;
use ranch_cli::error::CliError;
use ranch_cli::output;
use ranch_machines::ssh::{Ssh, SshError, with_retries};
use ranch_node::HOLD_FILE;
use ranch_terminal::notice;

use super::UpgradeError;
use super::binary::Binary;

/// Where each machine keeps the upload, the job, and the binary that it ran before.
const STAGE: &str = "/var/cache/ranch-upgrade";
/// The unit that runs the job. It exists only while a job is pending.
const UNIT_FILE: &str = "/etc/systemd/system/ranch-upgrade.service";
/// Precedes a step's output, because a login script may print something first.
const BEGIN_MARK: &str = "ranch: step begins";
/// Maximum time for one step, except the upload.
pub const STEP_TIMEOUT: Duration = Duration::from_mins(5);
/// Maximum time for a step that watches a job, and so reports every 20 s.
const FOLLOW_TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Clone)]
pub struct Remote<'a> {
    ssh: Ssh,
    binary: &'a Binary,
    /// Seconds for which a job waits for a service or the package manager.
    wait_s: u64,
    /// This command's directory on each machine.
    run_dir: String,
    /// Shell functions that add the steps of `ranch deploy`; empty in an upgrade.
    deployment: String,
}

/// How a job has ended.
pub enum Outcome {
    Upgraded,
    /// The machine runs its previous binary.
    Undone {
        reason: String,
    },
    /// The rollback has failed.
    Stuck {
        reason: String,
    },
}

pub fn has_local_job() -> bool {
    Path::new(STAGE).join("job").exists()
}

impl<'a> Remote<'a> {
    pub fn new(ssh: Ssh, binary: &'a Binary, wait_s: u64) -> Self {
        let run_dir = format!("{STAGE}/run-{:016x}", fastrand::u64(..));
        // Larger numbers would overflow in the shell.
        Self {
            ssh,
            binary,
            wait_s: wait_s.min(u32::MAX.into()),
            run_dir,
            deployment: String::new(),
        }
    }

    #[must_use]
    pub fn with_deployment(self, deployment: String) -> Self {
        Self { deployment, ..self }
    }

    pub fn is_deployment(&self) -> bool {
        !self.deployment.is_empty()
    }

    /// Waits for the job that an interrupted command has left on a machine, if any.
    pub async fn settle(&self, machine: &Node) -> Result<(), CliError> {
        self.follow(machine, "settle", " (from an earlier upgrade)").await.map(drop)
    }

    /// Copies the binary or package to a machine, without changing what it runs. A machine whose
    /// services would not run the package's binary gets only that binary.
    pub async fn stage(&self, machine: &Node, has_node: bool) -> Result<(), CliError> {
        self.step(machine, "prepare", &[], STEP_TIMEOUT).await?;
        if let (Some(inside), Some((bare, _))) = (self.binary.in_package, &self.binary.unpacked) {
            let variables = [("IN_PACKAGE", inside)];
            if self.step(machine, "takes_package", &variables, STEP_TIMEOUT).await? != "yes" {
                return Remote { binary: bare, ..self.clone() }.send(machine, has_node).await;
            }
        }
        self.send(machine, has_node).await
    }

    async fn send(&self, machine: &Node, has_node: bool) -> Result<(), CliError> {
        self.upload(machine).await?;
        let variables = [("NODE_UNIT", if has_node { "ranch-node" } else { "" })];
        if self.inspect(machine, "inspect", &variables).await?.ends_with("no reader") {
            let own =
                std::env::current_exe().map_err(CliError::file("find", Path::new("ranch")))?;
            let reader = format!("{}/own", self.run_dir);
            with_retries(|| self.ssh.upload(machine, &own, &reader)).await?;
            self.inspect(machine, "inspect", &variables).await?;
        }
        Ok(())
    }

    pub async fn upload(&self, machine: &Node) -> Result<(), CliError> {
        output::line(&format!("{}: copying {}", machine.name, self.binary.path.display()))?;
        let upload = format!("{}/upload", self.run_dir);
        with_retries(|| self.ssh.upload(machine, &self.binary.path, &upload)).await?;
        Ok(())
    }

    /// Runs a step that checks the upload, and prepares the job.
    pub async fn inspect(
        &self,
        machine: &Node,
        step: &str,
        variables: &[(&str, &str)],
    ) -> Result<String, SshError> {
        let common = [
            ("UPLOAD_BYTES", &*self.binary.bytes.to_string()),
            ("IN_PACKAGE", self.binary.in_package.unwrap_or_default()),
            ("JOB", include_str!("job.sh")),
        ];
        self.step(machine, step, &[variables, &common].concat(), STEP_TIMEOUT).await
    }

    pub async fn hold_version(&self, node: &Node, version: u32) -> Result<(), SshError> {
        let variables = [("CLUSTER_VERSION", &*version.to_string()), ("HOLD_FILE", HOLD_FILE)];
        self.step(node, "hold", &variables, STEP_TIMEOUT).await.map(drop)
    }

    /// Notes the coming drain on the node's machine, and returns whether the upgrade must end it.
    pub async fn claim_drain(&self, node: &Node) -> Result<bool, SshError> {
        let variables = [("DUTY", node.duty.as_str())];
        let printed =
            self.step(&without_pid(node), "claim_drain", &variables, STEP_TIMEOUT).await?;
        Ok(printed.ends_with("claimed"))
    }

    pub async fn release_drain(&self, node: &Node) -> Result<(), SshError> {
        self.step(&without_pid(node), "release_drain", &[], STEP_TIMEOUT).await.map(drop)
    }

    pub async fn upgrade(&self, machine: &Node) -> Result<Outcome, CliError> {
        self.run_job(machine, "upgrade").await
    }

    /// Rolls back a machine that has considered its upgrade a success.
    pub async fn undo(&self, machine: &Node) -> Result<Outcome, CliError> {
        self.run_job(machine, "undo").await
    }

    /// Deletes the upload. If that fails, the next upgrade deletes it.
    pub async fn clean_up(&self, machine: &Node) {
        if let Err(error) = self.step(&without_pid(machine), "clean_up", &[], STEP_TIMEOUT).await {
            notice(&error.to_string());
        }
    }

    async fn run_job(&self, machine: &Node, task: &str) -> Result<Outcome, CliError> {
        let printed = self.follow(machine, task, "").await;
        let printed =
            printed.map_err(|error| UpgradeError::Unwatched { reason: error.to_string() })?;
        if printed == "upgraded: ranch-router" {
            output::line(&format!("{}: restarted its router", machine.name))?;
        }
        let (word, reason) = printed.split_once(':').unwrap_or(("", &printed));
        let reason = reason.trim().to_owned();
        Ok(match word {
            "upgraded" => Outcome::Upgraded,
            "undone" => Outcome::Undone { reason },
            _ => Outcome::Stuck { reason },
        })
    }

    /// Repeats a step and prints the job's progress, until the job has ended.
    async fn follow(&self, machine: &Node, step: &str, suffix: &str) -> Result<String, CliError> {
        let (machine, mut seen) = (without_pid(machine), String::new());
        let mut since = Instant::now();
        // Each stage of a job waits at most four times.
        while since.elapsed() < STEP_TIMEOUT + 4 * Duration::from_secs(self.wait_s) {
            let printed = self.step(&machine, step, &[("SEEN", &seen)], FOLLOW_TIMEOUT).await?;
            let last = printed.lines().last().unwrap_or_default();
            let Some(progress) = last.strip_prefix("running:") else { return Ok(last.to_owned()) };
            if progress.trim() != seen {
                progress.trim().clone_into(&mut seen);
                output::line(&format!("{}: {seen}{suffix}", machine.name))?;
                since = Instant::now();
            }
        }
        Err(UpgradeError::JobHangs { name: machine.name }.into())
    }

    /// Runs a step, and repeats it while the machine cannot be reached.
    pub async fn step(
        &self,
        machine: &Node,
        step: &str,
        variables: &[(&str, &str)],
        limit: Duration,
    ) -> Result<String, SshError> {
        with_retries(|| self.step_once(machine, step, variables, limit)).await
    }

    pub async fn step_once(
        &self,
        machine: &Node,
        step: &str,
        variables: &[(&str, &str)],
        limit: Duration,
    ) -> Result<String, SshError> {
        let common = [
            ("STEP", step),
            ("STAGE", STAGE),
            ("RUN", &self.run_dir),
            ("UNIT_FILE", UNIT_FILE),
            ("WAIT_S", &self.wait_s.to_string()),
        ];
        let steps = include_str!("machine.sh");
        let script = format!("echo '{BEGIN_MARK}'\n{}{steps}", self.deployment);
        let printed = self.ssh.run(machine, &script, &[variables, &common].concat(), limit).await?;
        Ok(printed.split_once(BEGIN_MARK).map_or(printed.as_str(), |it| it.1).trim().to_owned())
    }
}

/// A job restarts the node, so its process id no longer identifies the machine.
pub fn without_pid(machine: &Node) -> Node {
    Node { pid: None, ..machine.clone() }
}

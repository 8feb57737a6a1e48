//! Upgrades machines whose node and router are systemd services, by running `machine.sh` on them.

use std::time::Duration;

use ranch_cli::error::CliError;
use ranch_cli::output;
use ranch_cli::restart::RestartError;
use ranch_cli::restart::status::Node;
use ranch_cli::ssh::{Ssh, SshError};
use ranch_node::HOLD_FILE;

use super::binary::Binary;

/// Where each machine keeps the upload, and the binary that it ran before.
const STAGE: &str = "/var/cache/ranch-upgrade";
/// Maximum time for one step, except the upload.
const STEP_TIMEOUT: Duration = Duration::from_mins(5);

pub struct Remote<'a> {
    pub ssh: Ssh,
    pub binary: &'a Binary,
    /// The cluster version before the upgrade.
    pub cluster_version: u32,
}

/// A machine to which the new binary has been copied.
pub struct Staged<'a> {
    remote: &'a Remote<'a>,
    /// Has no process id, which would be outdated after a restart.
    machine: Node,
    has_router: bool,
}

impl Remote<'_> {
    /// Copies the binary or package to a machine, without changing what it runs.
    pub async fn stage(&self, machine: &Node) -> Result<Staged<'_>, CliError> {
        output::line(&format!("{}: copying {}", machine.name, self.binary.path.display()))?;
        self.step(machine, "prepare").await?;
        self.ssh.upload(machine, &self.binary.path, &format!("{STAGE}/upload")).await?;
        self.step(machine, "inspect").await?;
        let has_router = self.step(machine, "has_router").await?.ends_with("yes");
        Ok(Staged { remote: self, machine: Node { pid: None, ..machine.clone() }, has_router })
    }

    pub async fn hold_version(&self, node: &Node) -> Result<(), SshError> {
        self.step(node, "hold").await.map(drop)
    }

    async fn step(&self, machine: &Node, step: &str) -> Result<String, SshError> {
        let variables = [
            ("STEP", step),
            ("STAGE", STAGE),
            ("UPLOAD_BYTES", &self.binary.bytes.to_string()),
            ("IN_PACKAGE", self.binary.in_package.unwrap_or_default()),
            ("CLUSTER_VERSION", &self.cluster_version.to_string()),
            ("HOLD_FILE", HOLD_FILE),
        ];
        self.ssh.run(machine, include_str!("machine.sh"), &variables, STEP_TIMEOUT).await
    }
}

impl Staged<'_> {
    pub async fn install_new(&self) -> Result<(), RestartError> {
        self.step("install_new").await
    }

    pub async fn install_previous(&self) -> Result<(), RestartError> {
        self.step("install_previous").await
    }

    pub async fn restart_node(&self) -> Result<(), RestartError> {
        self.step("restart_node").await
    }

    /// Restarts the router if the machine ran one, and deletes the upload.
    pub async fn restart_router(&self) -> Result<(), CliError> {
        if self.has_router {
            self.step("restart_router").await?;
            output::line(&format!("{}: restarted its router", self.machine.name))?;
        }
        Ok(self.step("clean_up").await?)
    }

    async fn step(&self, step: &str) -> Result<(), RestartError> {
        let name = self.machine.name.clone();
        let done = self.remote.step(&self.machine, step).await;
        done.map(drop)
            .map_err(|error| RestartError::NotRestarted { name, reason: error.to_string() })
    }
}

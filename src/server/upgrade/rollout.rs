//! Carries out a planned upgrade, one machine at a time.

use futures_util::future::LocalBoxFuture;
use ranch_api::admin::Node;
use ranch_cli::error::CliError;
use ranch_cli::output;
use ranch_cli::restart::Rolling;
use ranch_platform::plural::counted;
use ranch_proto::versions::VersionRange;
use ranch_terminal::notice;

use super::UpgradeError;
use super::binary::Binary;
use super::remote::{Outcome, Remote};
use super::restarter::Restarter;

/// Decides whether a restarted machine keeps what it has got.
pub type Verdict<'a> = dyn Fn(&Node) -> LocalBoxFuture<'a, Result<(), CliError>> + 'a;

pub struct Rollout<'a, 'v> {
    pub rolling: Rolling<'a>,
    pub binary: &'a Binary,
    /// In the order of their restarts.
    pub nodes: &'a [Node],
    /// The cluster version before the upgrade.
    pub cluster_version: u32,
    /// A further check of each machine that has run its job.
    pub verdict: Option<&'a Verdict<'v>>,
}

impl Rollout<'_, '_> {
    /// Restarts nodes whose machines already have the binary.
    pub async fn restart_all(&self, restarter: &mut Restarter) -> Result<(), CliError> {
        for (done, Node { name, .. }) in self.nodes.iter().enumerate() {
            let consequence = format!(
                "the upgrade has stopped: the new binary runs on {done} of {}. See the log of \
                 {name}. To continue, run `ranch node undrain {name}` and this command again; to \
                 go back, run this command with the old binary",
                counted(self.nodes.len(), "node")
            );
            let restart = Box::pin(restarter.restart(name, self.binary));
            let back = self.rolling.restart(&self.nodes[done], restart, &consequence).await?;
            self.report(done, &self.check_build(done, back)?)?;
        }
        Ok(())
    }

    /// Copies the binary to all machines, and only then upgrades the first one.
    pub async fn distribute(
        &self,
        remote: &Remote<'_>,
        routers: &[Node],
        holds_version: bool,
    ) -> Result<(), CliError> {
        for (index, machine) in self.nodes.iter().chain(routers).enumerate() {
            remote.stage(machine, index < self.nodes.len()).await?;
        }
        for node in self.nodes.iter().filter(|node| holds_version && node.pid.is_some()) {
            remote.hold_version(node, self.cluster_version).await?;
        }
        // Copying can take long enough for something to fail meanwhile.
        self.rolling.plan(&|node| self.nodes.first().is_some_and(|it| it.id == node.id)).await?;
        self.run_jobs(remote, routers).await
    }

    /// Runs the jobs that the machines have prepared, one at a time.
    pub async fn run_jobs(&self, remote: &Remote<'_>, routers: &[Node]) -> Result<(), CliError> {
        let machines = || self.nodes.iter().chain(routers).enumerate();
        output::advice("if this command ends early, the current machine finishes or rolls back");
        for (done, machine) in machines() {
            let outcome = if done < self.nodes.len() {
                self.upgrade_drained(done, remote).await?
            } else {
                remote.upgrade(machine).await?
            };
            match outcome {
                Outcome::Upgraded => remote.clean_up(machine).await,
                Outcome::Undone { reason } => {
                    if !reason.is_empty() {
                        notice(&format!("{}: {reason}", machine.name));
                    }
                    for (_, machine) in machines().skip(done) {
                        remote.clean_up(machine).await;
                    }
                    let all = self.nodes.len() + routers.len();
                    if remote.is_deployment() {
                        return Err(UpgradeError::DeploymentUndone { done, all }.into());
                    }
                    return Err(UpgradeError::RolledBack { done, all }.into());
                }
                Outcome::Stuck { reason } => {
                    return Err(UpgradeError::NotRolledBack { reason }.into());
                }
            }
        }
        Ok(())
    }

    /// Drains a node for its upgrade. It stays drained if its state is unknown or bad.
    async fn upgrade_drained(&self, done: usize, remote: &Remote<'_>) -> Result<Outcome, CliError> {
        if self.rolling.is_single {
            return self.upgrade(done, remote).await;
        }
        let node = &self.nodes[done];
        let is_own_drain = remote.claim_drain(node).await?;
        let outcome = match self.rolling.drain(node).await {
            Ok(()) => Ok(self.upgrade(done, remote).await?),
            Err(error) => Err(error),
        };
        if !matches!(outcome, Ok(Outcome::Stuck { .. })) {
            self.rolling.undrain(node, is_own_drain).await?;
            remote.release_drain(node).await?;
        }
        outcome
    }

    /// Lets a machine upgrade itself, and rolls it back if the cluster does not become healthy.
    async fn upgrade(&self, done: usize, remote: &Remote<'_>) -> Result<Outcome, CliError> {
        let machine = &self.nodes[done];
        output::line(&format!("{}: restarting", machine.name))?;
        let outcome = remote.upgrade(machine).await?;
        if !matches!(outcome, Outcome::Upgraded) {
            return Ok(outcome);
        }
        let back = async {
            let back = self.rolling.await_return(machine, "it is rolled back").await?;
            let back = self.check_build(done, back)?;
            if let Some(verdict) = self.verdict {
                verdict(machine).await?;
            }
            Ok::<_, CliError>(back)
        };
        match back.await {
            Ok(back) => return self.report(done, &back).map(|()| outcome),
            Err(error) => notice(&error.to_string()),
        }
        let status = self.rolling.admin.ask_status(false).await;
        if status.is_ok_and(|status| status.cluster_version > self.cluster_version) {
            return Ok(Outcome::Stuck { reason: UpgradeError::VersionHasRisen.to_string() });
        }
        remote.undo(machine).await
    }

    fn report(&self, done: usize, node: &Node) -> Result<(), CliError> {
        let (name, build, all) = (&node.name, node.build(), self.nodes.len());
        output::line(&format!("{name}: runs version {build} ({} of {all})", done + 1))
    }

    /// Checks that the restarted node that follows `done` others runs the new build.
    fn check_build(&self, done: usize, back: Node) -> Result<Node, CliError> {
        let (name, new, all) = (back.name.clone(), &self.binary.versions, self.nodes.len());
        if new.runs_on(&back) {
            return Ok(back);
        }
        let describe = |build, formats| {
            format!("version {build} (cluster versions {})", VersionRange::from(formats))
        };
        let (found, wanted) =
            (describe(back.build(), back.formats), describe(new.build(), new.formats));
        Err(UpgradeError::OtherBuild { name, found, wanted, done, all }.into())
    }
}

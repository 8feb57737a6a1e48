//! Carries out a planned upgrade, one machine at a time.

use std::cell::Cell;

use futures_util::future::LocalBoxFuture;
use ranch_cli::error::CliError;
use ranch_cli::output;
use ranch_cli::restart::status::{ClusterStatus, Node};
use ranch_cli::restart::{RestartError, Rolling};
use ranch_platform::plural::counted;
use ranch_proto::versions::VersionRange;

use super::UpgradeError;
use super::binary::Binary;
use super::remote::{Remote, Staged};
use super::restarter::Restarter;

pub struct Rollout<'a> {
    pub rolling: Rolling<'a>,
    pub binary: &'a Binary,
    /// In the order of their restarts.
    pub nodes: &'a [Node],
}

impl Rollout<'_> {
    /// Restarts nodes whose machines already have the binary.
    pub async fn restart_all(&self, restarter: &mut Restarter) -> Result<(), CliError> {
        for (done, Node { name, .. }) in self.nodes.iter().enumerate() {
            let consequence = format!(
                "the upgrade has stopped: the new binary runs on {done} of {}. See the log of \
                 {name}. To continue, run `ranch node undrain {name}` and this command again; to \
                 go back, run this command with the old binary",
                counted(self.nodes.len(), "node")
            );
            self.restart(done, Box::pin(restarter.restart(name, self.binary)), &consequence)
                .await?;
        }
        Ok(())
    }

    /// Copies the binary to all machines, and only then upgrades the first one.
    pub async fn distribute(
        &self,
        remote: &Remote<'_>,
        routers: &[Node],
        holds: bool,
    ) -> Result<(), CliError> {
        let mut staged = Vec::new();
        for machine in self.nodes.iter().chain(routers) {
            staged.push(remote.stage(machine).await?);
        }
        for node in self.nodes.iter().filter(|node| holds && node.pid.is_some()) {
            remote.hold_version(node).await?;
        }
        // Copying can take long enough for something to fail meanwhile.
        self.rolling.plan(&|node| self.nodes.iter().any(|it| it.id == node.id)).await?;
        for (index, machine) in staged.iter().enumerate() {
            let is_changed = Cell::new(false);
            let Err(error) = self.upgrade(index, machine, &is_changed).await else { continue };
            if !is_changed.get() {
                return Err(error);
            }
            output::notice(&error.to_string());
            return Err(match self.roll_back(self.nodes.get(index), machine, remote).await {
                Ok(()) => UpgradeError::RolledBack { done: index, all: staged.len() },
                Err(error) => UpgradeError::NotRolledBack { reason: error.to_string() },
            }
            .into());
        }
        Ok(())
    }

    async fn upgrade(
        &self,
        index: usize,
        machine: &Staged<'_>,
        is_changed: &Cell<bool>,
    ) -> Result<(), CliError> {
        let install = async {
            is_changed.set(true);
            machine.install_new().await
        };
        if index < self.nodes.len() {
            let restart = Box::pin(async {
                install.await?;
                machine.restart_node().await
            });
            self.restart(index, restart, "it gets its previous binary back").await?;
        } else {
            install.await?;
        }
        machine.restart_router().await
    }

    async fn roll_back(
        &self,
        node: Option<&Node>,
        machine: &Staged<'_>,
        remote: &Remote<'_>,
    ) -> Result<(), CliError> {
        let status = ClusterStatus::ask(&self.rolling.http.without_retries()).await;
        if status.is_ok_and(|status| status.cluster_version > remote.cluster_version) {
            return Err(UpgradeError::VersionHasRisen.into());
        }
        machine.install_previous().await?;
        let Some(node) = node else { return machine.restart_router().await };
        machine.restart_node().await?;
        machine.restart_router().await?;
        self.rolling.resume(node, "see its log").await.map(drop)
    }

    /// Restarts the node that follows `done` others, and checks that it runs the new build.
    async fn restart(
        &self,
        done: usize,
        restart: LocalBoxFuture<'_, Result<(), RestartError>>,
        consequence: &str,
    ) -> Result<(), CliError> {
        let back = self.rolling.restart(&self.nodes[done], restart, consequence).await?;
        let (name, new, all) = (back.name.clone(), &self.binary.versions, self.nodes.len());
        if new.runs_on(&back) {
            return output::line(&format!(
                "{name}: runs version {} ({} of {all})",
                back.build(),
                done + 1
            ));
        }
        let describe = |build, formats| {
            format!("version {build} (cluster versions {})", VersionRange::from(formats))
        };
        let (found, wanted) =
            (describe(back.build(), back.formats), describe(new.build(), new.formats));
        Err(UpgradeError::OtherBuild { name, found, wanted, done, all }.into())
    }
}

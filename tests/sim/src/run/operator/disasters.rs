//! What happens to a whole cluster while no other client runs. The cluster is healthy before.

use std::collections::BTreeMap;
use std::time::Duration;

use http::Method;
use ranch_chaos::wait::until;
use ranch_node::OfflineRecovery;
use ranch_proto::limit::Limit;
use tokio::time::sleep;

use super::Operator;
use super::backups::{in_place, restore};
use super::tenants::{PHEXT, Scrolls, read_scrolls};
use crate::cluster::Host;
use crate::run::admin::{KEY, get_json, insist};
use crate::run::failure::{Failure, ensure};
use crate::run::fault::Fault;
use crate::run::plan::pick;
use crate::run::recovery::wait_until_healthy;

const DAY: Duration = Duration::from_hours(24);
/// The default retention of earlier versions.
const RETENTION_DAYS: u32 = 7;
/// More than the time for which a node must run before it trusts its clock.
const SETTLING: Duration = Duration::from_mins(45);
/// Maximum time until background work has caught up with the days.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);
/// Time in which the packets of dead processes arrive, and links notice their end.
const SILENCE: Duration = Duration::from_secs(2);

impl Operator<'_> {
    /// Lets days pass while the machines are suspended or off. Earlier versions must stay for their
    /// retention and no longer, and R17: no scroll expires early.
    pub(super) async fn idle(&mut self) -> Result<(), Failure> {
        let (cluster, id) = (&self.machines.cluster, self.own_tenant().await?);
        let (days, key) = (pick(&mut self.rng, &[1, 3, 8, 40]), self.tenants[&id].keys[0].clone());
        let revision = self.set(&id, "diary", Some("monday".to_owned())).await?;
        self.set(&id, "diary", Some("tuesday".to_owned())).await?;
        let ttl_s = (DAY * (days + 1)).as_secs();
        let lease = format!("write/lease?p={PHEXT}&ttl_s={ttl_s}");
        insist(&key, Method::PUT, &lease, "held", &[200]).await?;
        let exists = async |path: &str| {
            let response = insist(&key, Method::GET, path, "", &[200, 404, 410]).await?;
            Ok::<_, Failure>(response.status == 200)
        };
        let version = format!("read/diary?p={PHEXT}&at={revision}");
        let was_kept = exists(&version).await?;

        // A node that has seen its clock jump does not trust it until it restarts.
        if self.plan.has(Fault::ClockJump) || self.rng.bool() {
            self.machines.nodes().into_iter().for_each(|node| cluster.power_off(node));
            cluster.skip(DAY * days);
            self.machines.nodes().into_iter().for_each(|node| self.machines.start_process(node));
            wait_until_healthy(self.machines, None).await?;
            cluster.skip(SETTLING);
        } else {
            cluster.skip(DAY * days);
        }

        if days > RETENTION_DAYS {
            let is_gone = async || exists(&version).await.ok().filter(|exists| !exists);
            until("an expired version to be deleted", CATCH_UP_TIMEOUT, is_gone).await?;
        } else {
            sleep(SILENCE).await;
            let is_kept = exists(&version).await?;
            ensure(is_kept == was_kept, || format!("a version is gone after {days} days"))?;
        }
        let is_held = exists(&format!("read/lease?p={PHEXT}")).await?;
        ensure(is_held, || format!("R17: a scroll has expired a day early, after {days} days"))
    }

    /// R19: loses all nodes but one, which may lag, and recovers. Each tenant keeps a prefix of its
    /// writes and is marked if it has lost any. The last complete backup then returns its scrolls.
    pub(super) async fn recover(&mut self) -> Result<bool, Failure> {
        let (machines, cluster) = (self.machines, &self.machines.cluster);
        let mut lost = machines.member_ids();
        if lost.len() < 3 {
            return Ok(false);
        }
        let id = self.own_tenant().await?;
        self.back_up().await?;
        wait_until_healthy(machines, None).await?;
        let survivor = lost.swap_remove(self.rng.usize(..lost.len()));
        if self.rng.bool() {
            for &other in &lost {
                cluster.cut(Host::Node(other), Host::Node(survivor));
                cluster.cut(Host::Node(survivor), Host::Node(other));
            }
            // Otherwise the survivor might still accept an entry as the leader.
            sleep(2 * SILENCE).await;
        }
        let mut states: BTreeMap<String, Vec<Scrolls>> =
            self.tenants.iter().map(|(id, it)| (id.clone(), vec![it.scrolls.clone()])).collect();
        for _ in 0..3 {
            self.write(&id).await?;
            states.entry(id.clone()).or_default().push(self.tenants[&id].scrolls.clone());
        }

        machines.nodes().into_iter().for_each(|node| cluster.power_off(node));
        cluster.heal();
        sleep(SILENCE).await;
        OfflineRecovery::plan(&machines.node_options(survivor)?, &[]).await?.carry_out()?;
        for id in &lost {
            machines.unlist(*id);
        }
        machines.start_process(Host::Node(survivor));
        wait_until_healthy(machines, None).await?;
        self.repair(states).await?;
        for _ in &lost {
            machines.add_node();
        }
        wait_until_healthy(machines, None).await.map(|()| true)
    }

    /// Decides about each tenant after a recovery, given its states since the last backup.
    async fn repair(&mut self, states: BTreeMap<String, Vec<Scrolls>>) -> Result<(), Failure> {
        // The command finds the last complete copy, unless the repository has several clusters.
        let complete = self.backups.last().filter(|_| !self.foreign_backups.is_empty());
        let complete = complete.map(|backup| backup.name.clone());
        // The backup timer keeps running, and must not prune that copy.
        self.back_up().await?;
        for (id, states) in states {
            let tenant = self.tenants.entry(id.clone()).or_default();
            let found = read_scrolls(&tenant.keys[0]).await?;
            let record = get_json(KEY, &format!("admin/tenants/{id}")).await?;
            let loss = &record["loss"];
            let is_prefix = states.contains(&found) || (loss["empty"] == true && found.is_empty());
            let is_allowed = found == tenant.scrolls || (is_prefix && !loss.is_null());
            ensure(is_allowed, || format!("R19: {id} has lost scrolls; its mark is {loss}"))?;
            tenant.scrolls = found.clone();
            if !loss.is_null() {
                if self.rng.bool() {
                    in_place(complete.clone(), &id).await?;
                    tenant.scrolls = states[0].clone().into_iter().chain(found).collect();
                }
                let path = format!("admin/tenants/{id}/loss");
                insist(KEY, Method::DELETE, &path, "", &[200, 204]).await?;
            }
        }
        // The ledger does not describe the marked copies.
        self.backups.clear();
        Ok(())
    }

    /// R12, R16: loses all data, and restores the newest backup into a new cluster.
    pub(super) async fn restore_cluster(&mut self) -> Result<(), Failure> {
        let machines = self.machines;
        self.back_up().await?;
        for host in machines.servers() {
            machines.cluster.kill(host);
            machines.cluster.wipe(host);
        }
        // Returns to the built-in size. With a commit for each scroll, even the smallest request
        // of a restore could miss a short deadline.
        machines.cluster.set_limit(Limit::StepWork, u64::MAX);
        sleep(SILENCE).await;
        machines.servers().into_iter().for_each(|host| machines.start_process(host));
        wait_until_healthy(machines, None).await?;
        self.foreign_backups.clone_from(&self.stored_backups);
        let newest = self.backups.last().map(|backup| backup.name.clone());
        restore(newest.unwrap_or_default(), None).await
    }

    /// The id of a tenant that the operator may write.
    async fn own_tenant(&mut self) -> Result<String, Failure> {
        loop {
            if let Some((id, _)) = self.tenants.iter().find(|(_, tenant)| !tenant.is_adopted) {
                return Ok(id.clone());
            }
            self.add_tenant().await?;
        }
    }
}

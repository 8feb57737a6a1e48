//! What the operator and the tenants of a bad day do. Each action updates the ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use ranch_api::admin::RecoverResponse;
use serde_json::Value;

use super::ledger::{Ledger, Writes};
use crate::cluster::Cluster;
use crate::disaster::parse;
use crate::error::HarnessError;
use crate::nemesis::RECOVERY_WAIT;
use crate::ranch::{ADMIN_KEY, Ranch};
use crate::wait::until;

const PHEXT: &str = "diary";
/// Maximum wait for one response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct Operator {
    pub(super) ranch: Ranch,
    pub(super) ledger: Ledger,
    /// The key of each tenant.
    keys: BTreeMap<String, String>,
    /// The cluster when it last had all its replicas.
    settled: Cluster,
    replicas: usize,
    last_write: u32,
    backups: PathBuf,
}

impl Operator {
    pub(super) async fn new(
        ranch: Ranch,
        tenants: u32,
        replicas: u32,
    ) -> Result<Self, HarnessError> {
        let mut keys = BTreeMap::new();
        for id in (1..=tenants).map(|number| format!("tenant-{number}")) {
            keys.insert(id.clone(), ranch.add_tenant(&id).await?);
        }
        let backups = ranch.dir().join("backups");
        let (settled, ledger) = (ranch.cluster().await?, Ledger::default());
        let replicas = replicas as usize;
        Ok(Self { ranch, ledger, keys, settled, replicas, last_write: 0, backups })
    }

    /// Waits until all members run and have their replicas.
    pub(super) async fn settle(&mut self) -> Result<(), HarnessError> {
        let members = self.ranch.node_ids();
        let is_settled = |cluster: &Cluster| {
            cluster.is_settled_on(&members, self.replicas)
                && cluster.is_healthy()
                && cluster.has_meta_voters(members.len())
                && cluster.shards.iter().all(|shard| shard.voters.len() == shard.replicas.len())
        };
        self.settled = self.ranch.wait_cluster("all replicas", RECOVERY_WAIT, is_settled).await?;
        Ok(())
    }

    /// Writes a new scroll for each tenant whose shard has a majority without the nodes `down`.
    pub(super) async fn write(&mut self, down: &[u32]) -> Result<(), HarnessError> {
        for (tenant, key) in &self.keys {
            let replicas = self.settled.shard_of(tenant).map_or(&[][..], |shard| &shard.replicas);
            if replicas.iter().filter(|node| !down.contains(node)).count() * 2 <= replicas.len() {
                continue;
            }
            self.last_write += 1;
            let (at, text) = scroll(self.last_write);
            let mut client = self.ranch.client(Some(key)).with_limit(RESPONSE_TIMEOUT);
            let write = async || {
                let response = client.write(PHEXT, &at, text.clone()).await.ok()?;
                (response.status < 300).then_some(())
            };
            until(&format!("a write of {tenant}"), RECOVERY_WAIT, write).await?;
            self.ledger.acknowledged(self.last_write, tenant);
        }
        Ok(())
    }

    /// Waits until the meta group serves without a node, and writes.
    pub(super) async fn serve_without(&mut self, down: u32) -> Result<(), HarnessError> {
        let change =
            ["tenant", "set", "tenant-1", "--email", &format!("{}@example.org", self.last_write)];
        until("a change of the directory", RECOVERY_WAIT, async || self.admin(&change).ok())
            .await?;
        self.write(&[down]).await
    }

    /// The acknowledged writes that the cluster has.
    pub(super) async fn present(&self) -> Result<Writes, HarnessError> {
        let mut present = Writes::new();
        for (number, tenant) in self.ledger.all() {
            let (at, text) = scroll(number);
            let mut client =
                self.ranch.client(Some(&self.keys[tenant])).with_limit(RESPONSE_TIMEOUT);
            let read = async || {
                let response = client.read(PHEXT, &at).await.ok()?;
                matches!(response.status, 200 | 404).then(|| response.text())
            };
            if until(&format!("a read of {tenant}"), RECOVERY_WAIT, read).await? == text {
                present.insert(number);
            }
        }
        Ok(present)
    }

    /// The tenants with the mark of a loss.
    pub(super) fn marked(&self) -> Result<BTreeSet<String>, HarnessError> {
        let list: Value = parse(&self.admin(&["tenant", "list", "--json"])?)?;
        let tenants = list["tenants"].as_array().into_iter().flatten();
        let marked = tenants.filter(|tenant| !tenant["loss"].is_null());
        Ok(marked.filter_map(|tenant| tenant["tenant_id"].as_str().map(str::to_owned)).collect())
    }

    /// Runs the backup timer, which keeps only one backup.
    pub(super) fn back_up(&mut self) -> Result<(), HarnessError> {
        self.admin(&["backup", &self.backups.to_string_lossy(), "--keep", "1"])?;
        self.ledger.backed_up();
        Ok(())
    }

    /// Runs the backup timer while shards may be down. It may fail, but must destroy nothing.
    pub(super) fn try_to_back_up(&self) {
        let backups = self.backups.to_string_lossy();
        let _ = self.admin(&["backup", &backups, "--keep", "1", "--patience-s", "1"]);
    }

    pub(super) fn restore(&mut self, tenant: &str) -> Result<(), HarnessError> {
        self.admin(&[
            "restore",
            &self.backups.to_string_lossy(),
            "--tenant",
            tenant,
            "--in-place",
        ])?;
        self.ledger.restored(tenant);
        Ok(())
    }

    pub(super) fn accept_loss(&mut self, tenant: &str) -> Result<(), HarnessError> {
        self.admin(&["tenant", "accept-loss", tenant])?;
        self.ledger.accepted(tenant);
        Ok(())
    }

    /// Confirms a recovery on a stopped survivor. Returns the tenants that its plan names.
    pub(super) fn prepare(&self, survivor: u32) -> Result<Vec<String>, HarnessError> {
        let printed =
            self.admin(&["recover", "--name", &survivor.to_string(), "--yes", "--json"])?;
        Ok(affected(parse(&printed)?))
    }

    pub(super) fn cancel(&self, survivor: u32) -> Result<(), HarnessError> {
        self.admin(&["recover", "--cancel", "--name", &survivor.to_string()]).map(drop)
    }

    /// Waits until a node that has started has carried out or dropped its plan.
    pub(super) async fn wait_for_decision(&self, survivor: u32) -> Result<(), HarnessError> {
        let file = self.ranch.node_config(survivor)?.data_dir.join("recovery-plan.toml");
        until("a decision on the plan", RECOVERY_WAIT, async || (!file.exists()).then_some(()))
            .await
    }

    /// Recovers while the meta group has its majority. Returns the tenants that the plan names;
    /// `None` if no shard has lost its majority.
    pub(super) async fn recover(&self, lost: u32) -> Result<Option<Vec<String>>, HarnessError> {
        let command = ["recover", "--lost", &lost.to_string(), "--json", "--yes"];
        // The meta group may need an election first.
        until("a plan", RECOVERY_WAIT, async || self.admin(&command[..4]).ok()).await?;
        let plan: RecoverResponse = parse(&self.admin(&command)?)?;
        Ok(plan.needed.then(|| affected(plan)))
    }

    fn admin(&self, args: &[&str]) -> Result<String, HarnessError> {
        self.ranch
            .command(&[args, &["--url", &self.ranch.url(), "--admin-key", ADMIN_KEY]].concat())
    }
}

/// The address and the text of a write.
fn scroll(number: u32) -> (String, String) {
    let at = format!("1.1.1/1.1.1/1.{}.{}", number / 90 + 1, number % 90 + 1);
    (at, format!("write {number}"))
}

/// The tenants that may lose writes.
fn affected(plan: RecoverResponse) -> Vec<String> {
    plan.shards.into_iter().flat_map(|shard| shard.tenants).collect()
}

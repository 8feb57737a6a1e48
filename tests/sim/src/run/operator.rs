//! Plays an operator, who keeps a ledger of what each tenant must have.
//!
//! During the faults, the operator works on tenants of its own, one operation after the other, and
//! repeats each until it succeeds. Then it adopts the tenants of all other clients, whose data
//! has met many more features, and takes the whole cluster through idle days and disasters.

mod backups;
mod disasters;
mod tenants;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fastrand::Rng;
use tokio::time::sleep;

use self::backups::Backup;
use self::tenants::Tenant;
use super::failure::Failure;
use super::machines::Machines;
use super::plan::{Plan, chance, pick};
use super::rare_paths::Counts;
use super::{audit, recovery};

const TENANTS_MAX: usize = 4;
/// Number of operations on the adopted tenants.
const LATE_OPERATIONS: u32 = 5;
const PAUSE: Duration = Duration::from_millis(50);
/// The setting `erase_within_s` of runs with an operator.
pub const ERASE_WITHIN_S: u64 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Often with the id of a purged tenant.
    AddTenant,
    Write,
    EraseHistory,
    RevokeKey,
    /// Or removes it.
    SetHomeZone,
    Purge,
    /// With pruning.
    Backup,
    RestoreCopy,
    RestorePurged,
    RestoreInPlace,
    IdleDays,
    Recovery,
    RestoreCluster,
}

impl Operation {
    pub const ALL: [Self; 13] = [
        Self::AddTenant,
        Self::Write,
        Self::EraseHistory,
        Self::RevokeKey,
        Self::SetHomeZone,
        Self::Purge,
        Self::Backup,
        Self::RestoreCopy,
        Self::RestorePurged,
        Self::RestoreInPlace,
        Self::IdleDays,
        Self::Recovery,
        Self::RestoreCluster,
    ];

    /// Its name in the counts of a run.
    pub fn counter(self) -> String {
        format!("operation: {self:?}")
    }
}

pub struct Operator<'a> {
    plan: &'a Plan,
    machines: &'a Machines,
    counts: &'a Counts,
    rng: Rng,
    tenants: BTreeMap<String, Tenant>,
    /// The complete backups that the repository has, oldest first.
    backups: Vec<Backup>,
    /// The names of all backups in the repository, and of those of an earlier cluster.
    stored_backups: Vec<String>,
    foreign_backups: Vec<String>,
    /// All keys that a tenant has ever had.
    keys: BTreeSet<String>,
    revoked_keys: BTreeSet<String>,
    /// The random words of all texts that were written.
    secrets: BTreeSet<String>,
}

impl<'a> Operator<'a> {
    /// Adds the first tenant, and backs it up. `None` if the plan has no operator.
    pub async fn start(
        plan: &'a Plan,
        machines: &'a Machines,
        counts: &'a Counts,
        rng: Rng,
    ) -> Result<Option<Self>, Failure> {
        if !plan.has_operator {
            return Ok(None);
        }
        let mut operator = Self {
            plan,
            machines,
            counts,
            rng,
            tenants: BTreeMap::new(),
            backups: Vec::new(),
            stored_backups: Vec::new(),
            foreign_backups: Vec::new(),
            keys: BTreeSet::new(),
            revoked_keys: BTreeSet::new(),
            secrets: BTreeSet::new(),
        };
        operator.add_tenant().await?;
        operator.back_up().await?;
        Ok(Some(operator))
    }

    /// Works until the faults have ended.
    pub async fn run(&mut self, has_faults: &Cell<bool>) -> Result<(), Failure> {
        while has_faults.get() {
            self.perform_any().await?;
            sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Continues after all other clients have stopped, and ends with an audit.
    pub async fn finish(mut self) -> Result<(), Failure> {
        self.adopt_tenants().await?;
        self.perform(Operation::Backup).await?;
        for _ in 0..LATE_OPERATIONS {
            self.perform_any().await?;
        }
        let mut disasters = [Operation::IdleDays, Operation::Recovery, Operation::RestoreCluster];
        self.rng.shuffle(&mut disasters);
        for operation in disasters {
            if chance(&mut self.rng, 35) {
                recovery::wait_until_healthy(self.machines, None).await?;
                self.perform(operation).await?;
                self.check_all().await?;
            }
        }
        self.perform(Operation::Purge).await?;
        self.wait_for_erasure().await?;
        recovery::wait_until_healthy(self.machines, None).await?;
        self.check_all().await?;
        audit::check_rows(self.plan, self.machines, &self.machines.member_ids(), self.counts).await
    }

    async fn perform_any(&mut self) -> Result<(), Failure> {
        let everyday = Operation::ALL.into_iter().take_while(|it| *it != Operation::IdleDays);
        let everyday: Vec<_> = everyday.chain([Operation::Write, Operation::Backup]).collect();
        let operation = pick(&mut self.rng, &everyday);
        self.perform(operation).await
    }

    /// Does nothing if no tenant or backup suits the operation.
    async fn perform(&mut self, operation: Operation) -> Result<(), Failure> {
        let id = self.rng.choice(self.tenants.keys()).cloned();
        let has_room = self.tenants.values().filter(|it| !it.is_adopted).count() < TENANTS_MAX;
        self.machines.cluster.trace(format_args!("operation begins: {operation:?}, {id:?}"));
        let was_possible = match (operation, id) {
            (Operation::AddTenant, _) if has_room => self.add_tenant().await.map(|()| true),
            (Operation::Write, Some(id)) => self.write(&id).await,
            (Operation::EraseHistory, Some(id)) => self.erase_history(&id).await,
            (Operation::RevokeKey, Some(id)) => self.revoke_key(&id).await.map(|()| true),
            (Operation::SetHomeZone, Some(id)) => self.set_home_zone(&id).await,
            (Operation::Purge, Some(id)) => self.purge(&id).await.map(|()| true),
            (Operation::Backup, _) => self.back_up().await.map(|()| true),
            (Operation::RestoreCopy, _) if has_room => self.restore_copy().await,
            (Operation::RestorePurged, _) => self.restore_purged().await,
            (Operation::RestoreInPlace, Some(id)) => self.restore_in_place(&id).await,
            (Operation::IdleDays, _) => self.idle().await.map(|()| true),
            (Operation::Recovery, _) => self.recover().await,
            (Operation::RestoreCluster, _) => self.restore_cluster().await.map(|()| true),
            _ => Ok(false),
        };
        let failed = |source| Failure::Operation { operation, source: Box::new(source) };
        self.counts.add(&operation.counter(), was_possible.map_err(failed)?.into());
        Ok(())
    }

    /// Waits until no file has a text that was erased, or that only purged tenants had.
    async fn wait_for_erasure(&self) -> Result<(), Failure> {
        let is_kept = |secret: &String| self.tenants.values().any(|it| it.secrets.contains(secret));
        let erased = self.secrets.iter().filter(|secret| !is_kept(secret)).collect();
        let mut found = None;
        // The upload of a failed attempt may take a minute to expire, and its parts 15 s more.
        for round in 0..25 {
            sleep(Duration::from_secs(ERASE_WITHIN_S)).await;
            found = audit::find_in_files(self.machines, &erased);
            if found.is_none() {
                break;
            }
            if round == 1 {
                // An export that a fault has left open delays the erasure for ten minutes.
                for node in self.machines.nodes() {
                    self.machines.stop(node).await?;
                    self.machines.start_process(node);
                }
            }
        }
        found.map_or(Ok(()), |file| Err(Failure::NotErased { file }))
    }

    /// A word that occurs nowhere else, and that compression does not hide.
    fn random_word(&mut self) -> String {
        (0..24).map(|_| self.rng.alphanumeric()).collect()
    }
}

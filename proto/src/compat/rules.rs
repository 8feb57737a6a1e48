//! Rules of the cluster metadata that earlier cluster versions lacked. All of them hold in a served
//! cluster. They matter to old log entries, and while an old cluster waits for its upgrade.

use crate::directory::Directory;
use crate::versions::Feature;

impl Directory {
    /// Whether two nodes can exchange their names or addresses.
    pub fn exchanges_addresses(&self) -> bool {
        self.allows(Feature::ExchangedAddresses)
    }

    /// Whether revoked keys stay revoked in a restore, and admin keys list their nodes.
    pub fn has_revocations(&self) -> bool {
        self.allows(Feature::Revocations)
    }

    /// Whether a recovery marks the tenants that may have lost writes.
    pub fn marks_losses(&self) -> bool {
        self.allows(Feature::LossMarks)
    }

    /// Whether nodes register machine keys, and a cluster of two can shrink to one.
    pub fn has_machine_keys(&self) -> bool {
        self.allows(Feature::MachineKeys)
    }

    /// Whether a joining machine may have a leaving node's address.
    pub fn reuses_addresses(&self) -> bool {
        self.allows(Feature::ReusedAddresses)
    }

    /// Whether tenants can create keys, unless the operator has turned that off.
    pub fn has_child_keys(&self) -> bool {
        self.allows(Feature::ChildKeys)
    }

    /// Whether commands can have an idempotency key.
    pub fn has_admin_idempotency(&self) -> bool {
        self.allows(Feature::AdminIdempotency)
    }

    /// Whether turning child keys off also forbids grants that may write.
    pub fn limits_grants_like_child_keys(&self) -> bool {
        self.allows(Feature::KeySuccessors)
    }

    /// Whether machines take turns at a backup that is due.
    pub fn has_backup_turns(&self) -> bool {
        self.allows(Feature::BackupTurns)
    }

    /// Whether ended access is recorded for backups, restores and recoveries.
    pub fn records_ended_access(&self) -> bool {
        self.allows(Feature::EndedAccess)
    }

    /// Whether a child key records that it has inherited its expiry.
    pub fn marks_inherited_expiries(&self) -> bool {
        self.allows(Feature::InheritedExpiry)
    }

    /// Whether a listed node can get a machine key from a member.
    pub fn readmits_nodes(&self) -> bool {
        self.allows(Feature::Readmission)
    }

    /// Whether the meta group stores the settings of healing, and expects lost nodes to return.
    pub fn has_healing(&self) -> bool {
        self.allows(Feature::Healing)
    }
}

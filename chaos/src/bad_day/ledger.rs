//! The checker of a bad day: where each acknowledged write must be. No I/O.
//!
//! A write may be missing from the cluster only if its tenant was named in a plan that the operator
//! confirmed while the nodes were really lost. If a backup had the write by then, a restore must
//! bring it back, however often backups were pruned, unless the operator has accepted the loss.

use std::collections::{BTreeMap, BTreeSet};

/// The numbers of writes.
pub(super) type Writes = BTreeSet<u32>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Cluster,
    Backup,
    /// The write may be gone.
    Nowhere,
}

#[derive(Debug)]
struct Write {
    tenant: String,
    place: Place,
    /// Whether the last complete copy of the tenant has it.
    is_backed_up: bool,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    writes: BTreeMap<u32, Write>,
    /// The tenants that must have the mark of a loss.
    marked: BTreeSet<String>,
}

impl Ledger {
    pub(super) fn acknowledged(&mut self, number: u32, tenant: &str) {
        let write = Write { tenant: tenant.to_owned(), place: Place::Cluster, is_backed_up: false };
        self.writes.insert(number, write);
    }

    /// Records a backup of all tenants. The copies of marked tenants do not count.
    pub(super) fn backed_up(&mut self) {
        for write in self.writes.values_mut().filter(|it| !self.marked.contains(&it.tenant)) {
            write.is_backed_up = write.place == Place::Cluster;
        }
    }

    /// Records a recovery from a real loss, whose plan named `tenants`, and that left `present`.
    pub(super) fn recovered(&mut self, tenants: &[String], present: &Writes) {
        self.marked.extend(tenants.iter().cloned());
        for (number, write) in &mut self.writes {
            let is_lost = write.place == Place::Cluster && !present.contains(number);
            if is_lost && tenants.contains(&write.tenant) {
                write.place = if write.is_backed_up { Place::Backup } else { Place::Nowhere };
            }
        }
    }

    /// Records a restore in place, which adds the last complete copy to a marked tenant.
    pub(super) fn restored(&mut self, tenant: &str) {
        for write in self.unmark(tenant).filter(|write| write.place == Place::Backup) {
            write.place = Place::Cluster;
        }
    }

    pub(super) fn accepted(&mut self, tenant: &str) {
        for write in self.unmark(tenant).filter(|write| write.place == Place::Backup) {
            write.place = Place::Nowhere;
        }
    }

    fn unmark(&mut self, tenant: &str) -> impl Iterator<Item = &mut Write> {
        self.marked.remove(tenant);
        self.writes.values_mut().filter(move |write| write.tenant == tenant)
    }

    pub(super) fn marked(&self) -> &BTreeSet<String> {
        &self.marked
    }

    /// All acknowledged writes, with their tenants.
    pub(super) fn all(&self) -> impl Iterator<Item = (u32, &str)> {
        self.writes.iter().map(|(number, write)| (*number, write.tenant.as_str()))
    }

    /// Compares the writes and marks that the cluster has with those that it must have.
    pub(super) fn check(&self, present: &Writes, marked: &BTreeSet<String>) -> Result<(), String> {
        let expected = self.writes.iter().filter(|(_, write)| write.place == Place::Cluster);
        let missing = expected.filter(|(number, _)| !present.contains(number));
        let missing: Vec<_> =
            missing.map(|(number, it)| format!("{}/{number}", it.tenant)).collect();
        if !missing.is_empty() {
            return Err(format!("acknowledged writes are gone: {}", missing.join(" ")));
        }
        if *marked != self.marked {
            return Err(format!("the tenants {marked:?} are marked, and not {:?}", self.marked));
        }
        Ok(())
    }

    pub(super) fn summary(&self) -> String {
        let excused = self.writes.values().filter(|write| write.place == Place::Nowhere).count();
        let all = self.writes.len();
        format!("{all} acknowledged writes, {excused} given up after confirmed losses")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Write 1 of `ann` is in a backup, write 2 is not, and a recovery has lost both.
    fn after_a_loss() -> Ledger {
        let mut ledger = Ledger::default();
        ledger.acknowledged(1, "ann");
        ledger.backed_up();
        ledger.acknowledged(2, "ann");
        ledger.acknowledged(3, "bob");
        ledger.recovered(&["ann".to_owned()], &Writes::new());
        ledger
    }

    #[test]
    fn a_plan_excuses_only_earlier_writes_of_its_tenants() {
        let (mut ledger, marked) = (after_a_loss(), BTreeSet::from(["ann".to_owned()]));
        assert_eq!(ledger.check(&[3].into(), &marked), Ok(()));
        assert!(ledger.check(&[3].into(), &BTreeSet::new()).unwrap_err().contains("marked"));
        ledger.acknowledged(4, "ann");
        assert!(ledger.check(&Writes::new(), &marked).unwrap_err().ends_with(": bob/3 ann/4"));
    }

    #[test]
    fn later_backups_do_not_replace_the_last_complete_copy() {
        let mut ledger = after_a_loss();
        ledger.backed_up();
        ledger.restored("ann");
        assert!(ledger.check(&[3].into(), &BTreeSet::new()).unwrap_err().ends_with(": ann/1"));
        assert_eq!(ledger.check(&[1, 3].into(), &BTreeSet::new()), Ok(()));
    }

    #[test]
    fn an_accepted_loss_ends_with_the_next_backup() {
        let mut ledger = after_a_loss();
        ledger.accepted("ann");
        ledger.backed_up();
        ledger.recovered(&["ann".to_owned()], &[3].into());
        ledger.restored("ann");
        assert_eq!(ledger.check(&[3].into(), &BTreeSet::new()), Ok(()));
    }
}

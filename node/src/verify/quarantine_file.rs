//! The quarantined replicas of a node: those known to differ from most others. They are listed in a
//! file, so that a node that restarts before it has discarded them does not serve their data.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use parking_lot::Mutex;
use ranch_proto::{GroupId, ReplicaId};

use crate::storage::identity::replace_file;

const FILE: &str = "differing.txt";
const HEADER: &str = "ranch-differing 1";

/// The list of quarantined replicas and the file that stores it.
pub(crate) struct QuarantineFile {
    path: PathBuf,
    replicas: Mutex<BTreeMap<GroupId, ReplicaId>>,
    /// Whether the list may have entries. Makes the check of every request cheap.
    may_contain: AtomicBool,
}

impl QuarantineFile {
    /// Reads the file in `dir`. An unreadable one is ignored: the next comparison finds the same
    /// replicas.
    pub(crate) fn open(dir: &Path) -> Self {
        let path = dir.join(FILE);
        let text = fs::read_to_string(&path).ok();
        let replicas = text.and_then(|text| parse(&text)).unwrap_or_default();
        let may_contain = AtomicBool::new(!replicas.is_empty());
        Self { path, replicas: Mutex::new(replicas), may_contain }
    }

    /// Whether the replica of a group here is quarantined.
    pub(crate) fn contains(&self, group: GroupId) -> bool {
        self.may_contain.load(Relaxed) && self.replicas.lock().contains_key(&group)
    }

    /// Adds a replica. Returns whether it is new, and blocks on the disk in that case.
    pub(crate) fn insert(&self, group: GroupId, replica: ReplicaId) -> bool {
        let mut replicas = self.replicas.lock();
        let before = replicas.insert(group, replica);
        self.may_contain.store(true, Relaxed);
        if before != Some(replica) {
            self.save(&replicas);
        }
        before != Some(replica)
    }

    /// Drops the replicas that have been replaced by others. Returns the groups of the rest.
    pub(crate) fn drop_replaced(
        &self,
        is_replaced: impl Fn(GroupId, ReplicaId) -> bool,
    ) -> Vec<GroupId> {
        if !self.may_contain.load(Relaxed) {
            return Vec::new();
        }
        let mut replicas = self.replicas.lock();
        let before = replicas.len();
        replicas.retain(|group, replica| !is_replaced(*group, *replica));
        if replicas.len() != before {
            self.save(&replicas);
        }
        replicas.keys().copied().collect()
    }

    fn save(&self, replicas: &BTreeMap<GroupId, ReplicaId>) {
        let mut text = format!("{HEADER}\n");
        for (group, replica) in replicas {
            // Writing to a String cannot fail.
            let _ = writeln!(text, "{} {}", group.0, replica.0);
        }
        if let Err(error) = replace_file(&self.path, text.as_bytes()) {
            tracing::warn!(%error, "cannot save the list of quarantined replicas");
        }
    }
}

fn parse(text: &str) -> Option<BTreeMap<GroupId, ReplicaId>> {
    let mut lines = text.lines();
    if lines.next()? != HEADER {
        return None;
    }
    let row = |line: &str| {
        let (group, replica) = line.split_once(' ')?;
        Some((GroupId(group.parse().ok()?), ReplicaId(replica.parse().ok()?)))
    };
    lines.map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: GroupId = GroupId(1);
    const TWO: GroupId = GroupId(2);

    #[test]
    fn keeps_replicas_across_restarts_until_they_are_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let file = QuarantineFile::open(dir.path());
        assert!(!file.contains(ONE));
        assert!(file.insert(ONE, ReplicaId(7)) && file.insert(TWO, ReplicaId(8)));
        assert!(!file.insert(ONE, ReplicaId(7)), "not new");
        let file = QuarantineFile::open(dir.path());
        assert!(file.contains(ONE) && file.contains(TWO));
        assert_eq!(
            file.drop_replaced(|group, replica| (group, replica) == (ONE, ReplicaId(7))),
            [TWO]
        );
        let file = QuarantineFile::open(dir.path());
        assert!(!file.contains(ONE) && file.contains(TWO));
    }

    #[test]
    fn ignores_an_unreadable_file() {
        let dir = tempfile::tempdir().unwrap();
        for text in ["", "ranch-differing 2\n1 7\n", "ranch-differing 1\n1 x\n", "\0"] {
            fs::write(dir.path().join(FILE), text).unwrap();
            assert!(!QuarantineFile::open(dir.path()).contains(ONE), "{text:?}");
        }
    }
}

//! The order of the backups in a repository, and the clusters that they belong to. No I/O.
//!
//! A backup is named after the cluster's clock, which may be wrong, so names do not determine the
//! order. Each backup has a sequence number instead.

use std::collections::{BTreeMap, BTreeSet};

use ranch_platform::plural::counted;

use crate::compat;
use crate::manifest::Manifest;

/// The beginning of each name that `ranch backup` chooses; `0` stands for any digit.
const NAME_FORM: &str = "0000-00-00T00-00-00Z";
/// Follows the time in the name of a backup that only a change of access has made due.
const EXTRA: &str = "-extra";

/// One backup of a repository.
#[derive(Clone, Debug)]
pub struct CatalogEntry {
    pub name: String,
    /// Higher than the sequence number of every earlier backup in the repository.
    pub sequence: Option<u64>,
    /// `None` if the manifest cannot be read.
    pub origin: Option<Origin>,
}

/// Summary of a manifest, as the index stores it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Origin {
    #[prost(string, tag = "1")]
    pub cluster_id: String,
    #[prost(string, tag = "2")]
    pub cluster_name: String,
    /// Sum of the log indexes of all shards, which never decreases within a cluster.
    #[prost(uint64, tag = "3")]
    pub applied: u64,
    #[prost(uint64, tag = "4")]
    pub tenants: u64,
    #[prost(uint64, tag = "5")]
    pub scrolls: u64,
    #[prost(uint64, tag = "6")]
    pub storage_bytes: u64,
    #[prost(uint64, tag = "7")]
    pub chunks: u64,
    /// Sorted ids of the tenants that are missing or marked. Version 0.3.0 treats all of them as
    /// missing, so its pruning also keeps their last complete copies.
    #[prost(string, repeated, tag = "8")]
    pub incomplete: Vec<String>,
    /// Sorted ids of the tenants with the mark of a loss.
    #[prost(string, repeated, tag = "9")]
    pub marked: Vec<String>,
}

impl Origin {
    /// Ids of the tenants that the backup lacks.
    pub fn missing(&self) -> Vec<&String> {
        self.incomplete.iter().filter(|id| self.marked.binary_search(id).is_err()).collect()
    }
}

impl From<&Manifest> for Origin {
    fn from(manifest: &Manifest) -> Self {
        let (scrolls, storage_bytes) = manifest.totals();
        let missing = manifest.missing.iter().map(|tenant| &tenant.tenant_id);
        let mut incomplete: Vec<_> = missing.chain(&manifest.marked).cloned().collect();
        incomplete.sort();
        Self {
            cluster_id: manifest.cluster_id.clone(),
            cluster_name: manifest.cluster_name.clone(),
            applied: manifest.shards.iter().map(|shard| shard.applied).sum(),
            tenants: manifest.tenants.len() as u64,
            scrolls,
            storage_bytes,
            chunks: manifest.chunks().count() as u64,
            incomplete,
            marked: manifest.marked.clone(),
        }
    }
}

impl CatalogEntry {
    pub fn is_of(&self, cluster_id: &str) -> bool {
        self.origin.as_ref().is_some_and(|origin| origin.cluster_id == cluster_id)
    }

    pub fn incomplete(&self) -> &[String] {
        self.origin.as_ref().map_or(&[], |origin| &origin.incomplete)
    }

    pub fn marked(&self) -> &[String] {
        self.origin.as_ref().map_or(&[], |origin| &origin.marked)
    }
}

/// Name of a backup that was begun at `moment`, which is in RFC 3339 format.
pub fn name_of(moment: &str) -> String {
    format!("{}Z", moment.chars().take(19).collect::<String>().replace(':', "-"))
}

/// A name for a backup that was begun at `moment`, which no other backup has.
pub fn unused_name(catalog: &[CatalogEntry], moment: &str, is_extra: bool) -> String {
    let wanted = name_of(moment) + if is_extra { EXTRA } else { "" };
    let (mut name, mut number) = (wanted.clone(), 1);
    while catalog.iter().any(|entry| entry.name == name) {
        number += 1;
        name = format!("{wanted}-{number}");
    }
    name
}

pub fn next_sequence(catalog: &[CatalogEntry]) -> u64 {
    catalog.iter().filter_map(|entry| entry.sequence).max().unwrap_or(0).saturating_add(1)
}

/// Whether a name has the form that `ranch backup` generates. Further backups in the same second
/// get the suffix `-N`.
pub fn is_generated(name: &str) -> bool {
    let Some((time, rest)) = name.split_at_checked(NAME_FORM.len()) else { return false };
    let rest = rest.strip_prefix(EXTRA).unwrap_or(rest);
    let fits = |(found, form): (u8, u8)| found == form || form == b'0' && found.is_ascii_digit();
    time.bytes().zip(NAME_FORM.bytes()).all(fits)
        && (rest.is_empty() || rest.strip_prefix('-').is_some_and(|n| n.parse::<u32>().is_ok()))
}

pub fn is_extra(name: &str) -> bool {
    is_generated(name) && name.contains(EXTRA)
}

/// Sorts backups, oldest first.
pub fn sorted(mut entries: Vec<CatalogEntry>) -> Vec<CatalogEntry> {
    entries.sort_by(|one, other| one.name.cmp(&other.name));
    let numbered = entries.iter().filter_map(|entry| entry.sequence.zip(entry.origin.clone()));
    let numbered: Vec<_> = numbered.collect();
    let mut origin = Origin::default();
    let mut keyed = Vec::new();
    for entry in entries {
        // A backup with a damaged manifest is sorted directly after the backup whose name precedes
        // its own.
        if let Some(own) = &entry.origin {
            origin.clone_from(own);
        }
        let sequence = entry.sequence.or_else(|| compat::preceding_sequence(&origin, &numbered));
        let key = (sequence, entry.sequence.is_none(), origin.cluster_id.clone(), origin.applied);
        keyed.push((key, entry));
    }
    keyed.sort_by(|one, other| one.0.cmp(&other.0));
    keyed.into_iter().map(|(_, entry)| entry).collect()
}

/// Omits the clusters whose backups have no tenants, if there are others. A rebuilt cluster's
/// schedule takes such backups before the restore.
pub fn without_unused_clusters(mut catalog: Vec<CatalogEntry>) -> Vec<CatalogEntry> {
    let origins = catalog.iter().filter_map(|entry| entry.origin.as_ref());
    let used = origins.filter(|it| it.tenants > 0 || !it.incomplete.is_empty());
    let used: BTreeSet<_> = used.map(|it| it.cluster_id.clone()).collect();
    let counts = |origin: &Origin| used.is_empty() || used.contains(&origin.cluster_id);
    catalog.retain(|entry| entry.origin.as_ref().is_none_or(counts));
    catalog
}

/// Describes the newest backup of each cluster in a sorted catalog.
pub fn choices(catalog: &[CatalogEntry]) -> Vec<String> {
    let mut newest = BTreeMap::new();
    for CatalogEntry { name, origin, .. } in catalog {
        let Some(Origin { cluster_id, cluster_name, tenants, scrolls, .. }) = origin else {
            continue;
        };
        let choice = format!(
            "--backup {name} (ranch {cluster_name:?} with id {cluster_id}: {}, {})",
            counted(*tenants, "tenant"),
            counted(*scrolls, "scroll")
        );
        newest.insert(cluster_id, choice);
    }
    let mut choices: Vec<_> = newest.into_values().collect();
    choices.sort();
    choices
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backups_are_named_after_their_start() {
        let name = name_of("2026-11-26T22:49:11.123Z");
        assert_eq!(name, "2026-11-26T22-49-11Z");
        assert!(is_generated(&name) && is_generated(&format!("{name}-12")));
        for other in ["@eaDir", "2026-11-26T22-49-11Z.part", "2026-11-26T22-49-11Z copy"] {
            assert!(!is_generated(other), "{other}");
        }
    }

    #[test]
    fn backups_without_a_sequence_number_are_ordered_by_their_logs() {
        // The clock runs backwards. `b` was taken after a rollback to an earlier version.
        let taken = [("e", None, 5), ("d", None, 6), ("c", Some(1), 6), ("b", None, 8)];
        let taken = taken.into_iter().chain([("a", Some(2), 9)]);
        let entries = taken.map(|(name, sequence, applied)| CatalogEntry {
            name: name.to_owned(),
            sequence,
            origin: Some(Origin { applied, ..Origin::default() }),
        });
        let names: String = sorted(entries.collect()).into_iter().map(|entry| entry.name).collect();
        assert_eq!(names, "edcba");
    }
}

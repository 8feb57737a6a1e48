//! Opens the repositories and backups of earlier releases.

use ranch_proto::versions::Feature;

use crate::catalog::{self, Origin};
use crate::error::BackupError;
use crate::manifest::Manifest;
use crate::source::OlderCopies;
use crate::storage::PART;
use crate::verify::BackupRecords;

/// Directories of releases up to 0.2.0 have only the writer's lock file, which readers share.
pub const READER_LOCK: &str = "lock";

/// Whether reading the records' second copy failed because there is none, as in release 0.1.0.
pub fn lacks_second_copy(error: &BackupError) -> bool {
    matches!(error, BackupError::MissingChunk { .. })
}

/// The sequence number that a backup follows if it has none, as in releases up to 0.2.0. The
/// position of its cluster's logs places it among the `numbered` backups.
pub fn preceding_sequence(origin: &Origin, numbered: &[(u64, Origin)]) -> Option<u64> {
    let earlier = numbered.iter().filter(|(_, other)| {
        other.cluster_id == origin.cluster_id && other.applied < origin.applied
    });
    earlier.map(|(sequence, _)| *sequence).max()
}

/// Whether a release up to 0.2.0 was writing or removing a backup under this name.
pub fn is_unfinished_backup(name: &str) -> bool {
    name.strip_suffix(PART).is_some_and(catalog::is_generated)
}

/// Adds the marks of a loss that release 0.3.0 stores only in the records of a later cluster.
pub fn complete_marks(manifest: &mut Manifest, records: &BackupRecords, older: &OlderCopies) {
    let ids = manifest.tenants.iter().map(|tenant| &tenant.exported.tenant_id);
    let lossy = ids.filter(|id| {
        !older.contains_key(*id) && records.tenants.get(*id).is_some_and(|it| it.loss.is_some())
    });
    manifest.marked.extend(lossy.cloned());
    manifest.marked.sort();
}

/// Whether a backup of this cluster version can have several paths that lead to one scroll.
pub fn has_shared_paths(cluster_version: u32) -> bool {
    cluster_version < Feature::ExactPaths.since()
}

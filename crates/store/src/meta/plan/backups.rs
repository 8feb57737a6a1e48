//! The result of the last backup.

use ranch_proto::directory::Directory;
use ranch_proto::schema::{BackupRecord, BackupResult, record::Entity};

use super::{Plan, put};

/// Maximum bytes of the explanation of a failure.
const FAILURE_BYTES_MAX: usize = 1024;

/// Records the result of a backup run that ended at `stamp_ms`. A run that stored no backup does
/// not change the time of the last one.
pub(super) fn record_result(directory: &Directory, result: BackupResult, stamp_ms: u64) -> Plan {
    let before = directory.backup.as_ref().map_or(0, |backup| backup.stored_ms);
    let stored_ms = if result.stored { stamp_ms } else { before };
    let mut failure = result.failure;
    failure.truncate(failure.floor_char_boundary(FAILURE_BYTES_MAX));
    Plan::single(put(Entity::Backup(BackupRecord {
        stored_ms,
        ended_ms: stamp_ms,
        failure,
        damaged_chunks: result.damaged_chunks,
    })))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record_and_apply(
        directory: &mut Directory,
        stored: bool,
        failure: &str,
        at: u64,
    ) -> BackupRecord {
        let result = BackupResult { stored, failure: failure.to_owned(), damaged_chunks: 2 };
        record_result(directory, result, at)
            .records
            .into_iter()
            .for_each(|one| directory.apply(one));
        directory.backup.clone().unwrap()
    }

    #[test]
    fn a_failed_run_keeps_the_time_of_the_last_stored_backup() {
        let mut directory = Directory::default();
        let failed = record_and_apply(&mut directory, false, "disk full", 5);
        assert_eq!((failed.stored_ms, failed.ended_ms), (0, 5));
        assert_eq!(record_and_apply(&mut directory, true, "", 7).stored_ms, 7);
        let failed = record_and_apply(&mut directory, false, &"ü".repeat(FAILURE_BYTES_MAX), 9);
        assert_eq!((failed.stored_ms, failed.ended_ms, failed.damaged_chunks), (7, 9, 2));
        assert_eq!(failed.failure.len(), FAILURE_BYTES_MAX);
        assert_eq!(
            record_and_apply(&mut directory, true, "cannot remove the old ones", 11).stored_ms,
            11
        );
        assert_eq!(record_and_apply(&mut directory, true, "", 12).failure, "");
    }
}

//! The results of backups, and the repositories' schedules.

use ranch_proto::api_key::KeyHash;
use ranch_proto::directory::Directory;
use ranch_proto::schema::change_repository::Change;
use ranch_proto::schema::meta_refusal::Code;
use ranch_proto::schema::{
    BackupRecord, BackupResult, ChangeRepository, Record, RepositoryRecord, record::Entity,
};

use super::{Plan, Refusal, put};

/// Maximum bytes of the explanation of a failure.
const FAILURE_BYTES_MAX: usize = 1024;
/// Maximum number of repositories.
const REPOSITORIES_MAX: usize = 32;
/// Maximum number of repositories with a schedule, so that there is always room for another result.
const SCHEDULES_MAX: usize = 16;

/// Records the result of a backup run that ended at `stamp_ms`. A run that stored no backup does
/// not change the time of the last one.
pub(super) fn record_result(
    directory: &Directory,
    mut result: BackupResult,
    stamp_ms: u64,
) -> Plan {
    let mut backup = directory.backup.clone().unwrap_or_default();
    let is_scheduled = |it: &RepositoryRecord| it.name == result.repository && it.interval_s > 0;
    if result.scheduled && !backup.repositories.iter().any(is_scheduled) {
        // The schedule was removed during the run, so no later run would clear a failure.
        return Plan::unchanged(Entity::Backup(backup));
    }
    result.failure.truncate(result.failure.floor_char_boundary(FAILURE_BYTES_MAX));
    backup.ended_ms = stamp_ms;
    if result.stored {
        backup.stored_ms = stamp_ms;
    }
    if result.repository.is_empty() {
        (backup.failure, backup.damaged_chunks) = (result.failure, result.damaged_chunks);
    } else {
        // An upgraded command may be repeating the unnamed run, but a schedule cannot be.
        if !result.scheduled {
            (backup.failure, backup.damaged_chunks) = (String::new(), 0);
        }
        find_or_add(&mut backup, &result.repository).record(result, stamp_ms);
    }
    Plan::single(put(Entity::Backup(backup)))
}

/// The record that makes all schedules due, if `records` change access that a restore could bring
/// back. After a recovery, the run repeats the revocations that only its repository still has.
pub(super) fn after_access_change(
    directory: &Directory,
    records: &[Record],
    stamp_ms: u64,
) -> Option<Record> {
    let changes_access = |record: &Record| match &record.entity {
        Some(Entity::Tenant(new)) => (directory.tenants.get(&new.id))
            .is_some_and(|old| (old.enabled, old.purging) != (new.enabled, new.purging)),
        // Backups have no admin keys or grants, and an expired key stays expired.
        Some(Entity::Key(key) | Entity::Grant(key)) if key.revoked => {
            let old = KeyHash::from_slice(&key.hash).and_then(|hash| directory.key_by_hash(&hash));
            let is_backed_up = !key.tenant.is_empty() && key.grant.is_none();
            is_backed_up && old.is_some_and(|old| old.is_valid_at(stamp_ms))
        }
        Some(Entity::RemovedNode(node)) => node.lost,
        _ => false,
    };
    let known = directory.backup.as_ref().filter(|_| directory.records_ended_access())?;
    let mut backup = records.iter().any(changes_access).then(|| known.clone())?;
    backup.repositories.iter_mut().for_each(RepositoryRecord::note_access_change);
    (backup != *known).then(|| put(Entity::Backup(backup)))
}

/// If there are too many repositories, a new one replaces the least important.
fn find_or_add<'a>(backup: &'a mut BackupRecord, name: &str) -> &'a mut RepositoryRecord {
    let all = &mut backup.repositories;
    if let Some(position) = all.iter().position(|it| it.name == name) {
        return &mut all[position];
    }
    let importance = |it: &RepositoryRecord| {
        let has_trouble = it.failing || it.damaged_chunks > 0;
        (it.interval_s > 0, has_trouble, it.active_ms > 0, it.stored_ms.max(it.failed_ms))
    };
    if all.len() >= REPOSITORIES_MAX
        && let Some(least) = (0..all.len()).min_by_key(|position| importance(&all[*position]))
    {
        all.remove(least);
    }
    let position = all.len();
    all.push(RepositoryRecord { name: name.to_owned(), ..RepositoryRecord::default() });
    &mut all[position]
}

pub(super) fn change(
    directory: &Directory,
    request: ChangeRepository,
    stamp_ms: u64,
) -> Result<Plan, Refusal> {
    let ChangeRepository { name, machine, change } = request;
    let mut backup = directory.backup.clone().unwrap_or_default();
    match change {
        Some(Change::Schedule(interval_s @ 1..)) => {
            let others = backup.repositories.iter().filter(|it| it.name != name);
            if others.filter(|it| it.interval_s > 0).count() >= SCHEDULES_MAX {
                return Err(Refusal::invalid(Code::SchedulesMax(SCHEDULES_MAX as u32)));
            }
            find_or_add(&mut backup, &name).schedule(interval_s, machine, stamp_ms);
        }
        Some(Change::Claim(_)) => {
            let found = backup.repositories.iter_mut().find(|it| it.name == name);
            let due = found.filter(|it| it.is_due(&machine, stamp_ms));
            let due = due.ok_or_else(|| Refusal::exists(Code::NoBackupDue(())))?;
            due.claim(machine, stamp_ms, directory.has_backup_turns());
        }
        Some(Change::Forget(_)) => backup.repositories.retain(|it| it.name != name),
        Some(Change::Schedule(0)) | None => {
            return Err(Refusal::invalid(Code::NoInterval(())));
        }
    }
    Ok(Plan::single(put(Entity::Backup(backup))))
}

#[cfg(test)]
mod repository_tests;

#[cfg(test)]
mod tests {
    use super::*;

    fn record_and_apply(
        directory: &mut Directory,
        stored: bool,
        failure: &str,
        at: u64,
    ) -> BackupRecord {
        let result = BackupResult {
            stored,
            failure: failure.to_owned(),
            damaged_chunks: 2,
            ..<_>::default()
        };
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

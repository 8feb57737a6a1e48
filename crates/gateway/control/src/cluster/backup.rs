//! The results of backups, from the cluster metadata. No finding replaces another.

use std::time::Duration;

use ranch_api::admin::{BackupRepository, Check, Cluster, LastBackup, MissingSchedule};
use ranch_platform::plural::counted;
use ranch_proto::Directory;
use ranch_proto::schema::{MetricFamily, RepositoryRecord, TenantRecord};
use ranch_proto::secret_setting::SCHEDULE_PREFIX;
use ranch_router::toolkit::date;

use super::roughly;

/// Age at which a backup is overdue, in hours. A daily backup may be half a day late.
const OVERDUE_H: u64 = 36;

/// The last backup at `now_ms`. No repository's success hides another's failure.
pub fn last(directory: &Directory, now_ms: u64) -> LastBackup {
    let known = directory.backup.clone().unwrap_or_default();
    let failing = known.repositories.iter().find(|it| it.failing).map(|it| it.failure.clone());
    let damaged = known.repositories.iter().map(|it| it.damaged_chunks);
    LastBackup {
        stored_at: time(known.stored_ms),
        age_s: age_s(known.stored_ms, now_ms),
        ended_at: time(known.ended_ms),
        failure: Some(known.failure).filter(|failure| !failure.is_empty()).or(failing),
        damaged_chunks: damaged.fold(known.damaged_chunks, u64::saturating_add),
        repositories: known.repositories.iter().map(|it| describe(it, now_ms)).collect(),
        missing_schedules: missing_schedules(directory).collect(),
    }
}

/// The schedules that a restore has left out.
pub fn missing_schedules(directory: &Directory) -> impl Iterator<Item = MissingSchedule> {
    let settings = directory.secrets.iter().filter(|(name, _)| name.starts_with(SCHEDULE_PREFIX));
    settings.filter_map(|(_, setting)| serde_json::from_slice(&setting.value).ok())
}

fn time(ms: u64) -> Option<String> {
    (ms > 0).then(|| date::rfc3339(ms))
}

fn age_s(ms: u64, now_ms: u64) -> Option<u64> {
    (ms > 0).then(|| now_ms.saturating_sub(ms) / 1_000)
}

fn describe(record: &RepositoryRecord, now_ms: u64) -> BackupRepository {
    let text = |text: &String| (!text.is_empty()).then(|| text.clone());
    BackupRepository {
        name: record.name.clone(),
        id: text(&record.id),
        every_s: (record.interval_s > 0).then_some(record.interval_s),
        machine: text(&record.machine),
        due: record.is_due("", now_ms),
        stored_at: time(record.stored_ms),
        age_s: age_s(record.stored_ms, now_ms),
        failing: record.failing,
        failed_at: time(record.failed_ms),
        failure: text(&record.failure),
        damaged_chunks: record.damaged_chunks,
    }
}

fn troubles(record: &RepositoryRecord, now_ms: u64) -> Vec<(Check, String)> {
    let mut found = Vec::new();
    if record.failing {
        let retry = "; its schedule retries, with the credentials that --every has last stored";
        let retry = if record.interval_s > 0 { retry } else { "" };
        let message = format!("the last backup failed: {}{retry}", record.failure);
        found.push((Check::BACKUP_FAILED, message));
    }
    if let Some(silent_ms) = record.stalled_ms(now_ms) {
        let silence = roughly(Duration::from_millis(silent_ms));
        let began = format!("; {} tried last, and another run may hold the lock", record.machine);
        let began = if record.running { began.as_str() } else { "" };
        let message = format!("no automatic backup has ended for {silence}{began}");
        found.push((Check::BACKUP_STALLED, message));
    }
    if record.damaged_chunks > 0 {
        let objects = counted(record.damaged_chunks, "damaged object");
        found.push((Check::BACKUP_DAMAGED, format!("stored backups have {objects}")));
    }
    found
}

/// The subjects of the schedules that only seem well, because they were just set or a late run has
/// begun.
pub fn awaiting_result(directory: &Directory, now_ms: u64) -> Vec<String> {
    let is_waiting = |it: &&RepositoryRecord| {
        let idle = RepositoryRecord { running: false, ..(*it).clone() };
        let is_late = it.stored_ms == 0 || idle.stalled_ms(now_ms).is_some();
        it.interval_s > 0 && (it.claimed_ms == 0 || it.running && is_late)
    };
    directory
        .backup
        .iter()
        .flat_map(|it| &it.repositories)
        .filter(is_waiting)
        .map(subject)
        .collect()
}

fn subject(record: &RepositoryRecord) -> String {
    format!("repository {}", record.name)
}

/// Reports backups that have failed, have stalled, have found damage, or are missing or overdue.
pub(super) fn check(directory: &Directory, now_ms: u64, cluster: &mut Cluster) {
    let known = directory.backup.clone().unwrap_or_default();
    // These are about a run that did not name its repository.
    if !known.failure.is_empty() {
        cluster.report(Check::BACKUP_FAILED, format!("the last backup failed: {}", known.failure));
    }
    if known.damaged_chunks > 0 {
        let message = format!("stored backups have {} damaged chunk(s)", known.damaged_chunks);
        cluster.report(Check::BACKUP_DAMAGED, message);
    }
    for MissingSchedule { repository, every_s } in missing_schedules(directory) {
        let subject = format!("repository {repository}");
        let message =
            format!("{subject}: the restore has left out its backup schedule, every {every_s} s");
        cluster.report_about(Check::SCHEDULE_MISSING, &subject, message);
    }
    let is_old = |ms: u64| now_ms.saturating_sub(ms) >= OVERDUE_H * 3_600_000;
    let has_old_tenant = || directory.tenants.values().any(|tenant| is_old(tenant.created_ms));
    let mut is_watched = false;
    for record in &known.repositories {
        is_watched |= record.interval_s > 0;
        for (check, message) in troubles(record, now_ms) {
            is_watched |= check != Check::BACKUP_DAMAGED;
            let subject = subject(record);
            cluster.report_about(check, &subject, format!("{subject}: {message}"));
        }
        if record.unencrypted && has_old_tenant() {
            let subject = subject(record);
            let message = format!("{subject}: its backups are not encrypted");
            cluster.report_about(Check::BACKUP_UNENCRYPTED, &subject, message);
        }
    }
    if is_watched {
        return;
    }
    // Before the first backup, the time counts from the creation of any tenant.
    let message = match age_s(known.stored_ms, now_ms).map(|age_s| age_s / 3_600) {
        Some(hours) if hours >= OVERDUE_H => format!("the last complete backup is {hours} h old"),
        None if has_old_tenant() => {
            // Restored tenants are older than their cluster, whose admin keys tell its age.
            let is_own = |tenant: &TenantRecord| tenant.restored.is_none();
            if directory.keys_of("").any(|key| is_old(key.created_ms))
                || directory.tenants.values().any(|it| is_own(it) && is_old(it.created_ms))
            {
                let message = "no backup exists, so a loss of the nodes' disks would be permanent";
                cluster.report(Check::BACKUP_MISSING, message.to_owned());
            }
            "no complete backup has ever been stored".to_owned()
        }
        _ => return,
    };
    cluster.report(Check::BACKUP_OVERDUE, message);
}

/// Prometheus metrics. Every family has a value from the start, so that alerts also cover a cluster
/// that was never backed up.
pub fn metrics(last: &LastBackup) -> [MetricFamily; 3] {
    let help = "Seconds since a whole backup was last stored; +Inf if never.";
    let mut age = MetricFamily::gauge("ranch_backup_age_seconds", help);
    age.push(&[], last.age_s.map_or(f64::INFINITY, |age| age as f64));
    let help = "1 if the last run of `ranch backup` failed.";
    let mut failed = MetricFamily::gauge("ranch_backup_failed", help);
    failed.push(&[], f64::from(u8::from(last.failure.is_some())));
    let help = "Chunks that the last backup found damaged and could not fetch again.";
    let mut damaged = MetricFamily::gauge("ranch_backup_damaged_chunks", help);
    damaged.push(&[], last.damaged_chunks as f64);
    [age, failed, damaged]
}

#[cfg(test)]
mod tests {
    use ranch_proto::schema::BackupRecord;

    use ranch_router::toolkit::Page;

    use super::*;

    fn last_of(backup: Option<BackupRecord>) -> LastBackup {
        let mut directory = Directory::default();
        directory.backup = backup;
        last(&directory, 9_000)
    }

    fn page(backup: &LastBackup) -> String {
        let mut page = Page::default();
        for family in metrics(backup) {
            page.add(family);
        }
        page.render()
    }

    #[test]
    fn shows_the_last_backup_or_that_there_is_none() {
        let never = last_of(None);
        assert!(page(&never).contains("\nranch_backup_age_seconds +Inf\n"), "{}", page(&never));
        assert!(page(&never).contains("\nranch_backup_failed 0\n"));
        let failed = BackupRecord {
            stored_ms: 2_000,
            ended_ms: 8_000,
            failure: "no room".into(),
            damaged_chunks: 3,
            repositories: Vec::new(),
        };
        let failed = last_of(Some(failed));
        assert_eq!((failed.age_s, failed.failure.as_deref()), (Some(7), Some("no room")));
        for line in
            ["ranch_backup_age_seconds 7", "ranch_backup_failed 1", "ranch_backup_damaged_chunks 3"]
        {
            assert!(page(&failed).lines().any(|found| found == line), "{}", page(&failed));
        }
    }
}

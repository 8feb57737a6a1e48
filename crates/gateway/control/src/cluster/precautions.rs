//! Reports notifications and backups that would not help after a failure, although nothing about
//! them has failed. A new cluster has time to set them up.

use std::time::Duration;

use ranch_api::admin::{Check, Cluster};
use ranch_proto::Directory;
use ranch_proto::schema::{BackupRecord, RepositoryRecord};
use ranch_proto::secret_setting::{NOTIFICATIONS, NOTIFICATIONS_OFF};

use super::roughly;

/// Age of a tenant from which its cluster needs precautions, in milliseconds.
const GRACE_MS: u64 = 36 * 3_600_000;
/// Age at which an overdue backup counts as missing, in milliseconds.
const MISSING_MS: u64 = 14 * 24 * 3_600_000;

/// Needs the findings about backups in `cluster`.
pub(super) fn check(directory: &Directory, now_ms: u64, cluster: &mut Cluster) {
    // Restored tenants keep their age, so the status shows immediately what a restore has dropped.
    if directory.tenants.values().all(|it| now_ms.saturating_sub(it.created_ms) < GRACE_MS) {
        return;
    }
    if let Some(known) = &directory.backup {
        check_backups(known, now_ms, cluster);
    }
    let is_decided =
        [NOTIFICATIONS, NOTIFICATIONS_OFF].iter().any(|name| directory.secrets.contains_key(*name));
    if !is_decided {
        let message = "notifications are not set up, so a failure can go unnoticed";
        cluster.report(Check::NOBODY_NOTIFIED, message.to_owned());
    }
}

fn check_backups(known: &BackupRecord, now_ms: u64, cluster: &mut Cluster) {
    let is_overdue = cluster.checks.iter().any(|it| it.code == Check::BACKUP_OVERDUE.code);
    let age_ms = now_ms.saturating_sub(known.stored_ms);
    if is_overdue && known.stored_ms > 0 && age_ms >= MISSING_MS {
        let age = roughly(Duration::from_millis(age_ms));
        cluster
            .report(Check::BACKUP_MISSING, format!("no backup has the writes of the last {age}"));
    }
    let protects = |it: &RepositoryRecord| {
        !it.on_node_disk && (it.interval_s > 0 || now_ms.saturating_sub(it.stored_ms) < GRACE_MS)
    };
    if let Some(RepositoryRecord { name, .. }) =
        known.repositories.iter().find(|it| it.on_node_disk)
        && !is_overdue
        && !known.repositories.iter().any(protects)
    {
        let message = format!("{name} is on a node's own disk, and no recent backup is elsewhere");
        cluster.report(Check::BACKUP_OVERDUE, message);
    }
}

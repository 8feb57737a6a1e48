//! Reports a cluster whose problems reach nobody, unless its operator has chosen that.

use ranch_api::admin::{Check, Cluster};
use ranch_proto::Directory;
use ranch_proto::secret_setting::{NOTIFICATIONS, NOTIFICATIONS_OFF};

/// Age of a tenant from which its cluster needs notifications, in milliseconds.
const GRACE_MS: u64 = 36 * 3_600_000;

/// Restored tenants keep their age, so a restore that has dropped the webhook shows immediately.
pub(super) fn check(directory: &Directory, now_ms: u64, cluster: &mut Cluster) {
    let is_decided =
        [NOTIFICATIONS, NOTIFICATIONS_OFF].iter().any(|name| directory.secrets.contains_key(*name));
    let mut ages_ms = directory.tenants.values().map(|it| now_ms.saturating_sub(it.created_ms));
    if !is_decided && ages_ms.any(|age_ms| age_ms >= GRACE_MS) {
        let message = "notifications are not set up, so a failure can go unnoticed";
        cluster.report(Check::NOBODY_NOTIFIED, message.to_owned());
    }
}

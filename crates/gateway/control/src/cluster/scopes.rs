//! Reports the keys whose scopes have another meaning from cluster version 5 on.

use ranch_api::admin::{Check, Cluster};
use ranch_proto::Directory;
use ranch_proto::schema::KeyRecord;

use super::listed;

pub(super) fn check(directory: &Directory, now_ms: u64, cluster: &mut Cluster) {
    let is_valid = |key: &&KeyRecord| key.expires_ms.is_none_or(|expires_ms| now_ms < expires_ms);
    let keys = directory.keys_with_changed_scopes().filter(is_valid);
    let mut names: Vec<_> =
        keys.map(|key| format!("{} of tenant {}", key.key_id, key.tenant)).collect();
    if !names.is_empty() {
        names.sort_unstable();
        let message = format!(
            "the scopes of these keys can select other scrolls than a list with the same \
             pattern: {}",
            listed(&names)
        );
        cluster.report(Check::SCOPE_CHANGED, message);
    }
}

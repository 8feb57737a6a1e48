//! The quota of a tenant's storage. It comes with each command, so that all replicas enforce the
//! same one.

use ranch_proto::schema::Command;

/// Whether a tenant that stores this many bytes exceeds the quota of the command.
pub(super) fn is_over_quota(command: &Command, storage_bytes: u64) -> bool {
    command.quota_bytes.is_some_and(|quota| storage_bytes > quota)
}

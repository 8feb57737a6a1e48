//! The quota of a tenant's storage. It comes with each command, so that all replicas enforce the
//! same one.

use ranch_proto::Command;

/// Whether a tenant that stores this many bytes exceeds the quota of the command.
pub(super) fn is_over_quota(command: &Command, storage_bytes: u64) -> bool {
    command.policy.quota_bytes.is_some_and(|quota| storage_bytes > quota)
}

/// A command whose quota leaves room for the tenant's usage to change by `growth` bytes.
pub(super) fn without_growth(mut command: Command, growth: i64) -> Command {
    if let Some(quota) = &mut command.policy.quota_bytes {
        *quota = quota.saturating_sub_signed(growth);
    }
    command
}

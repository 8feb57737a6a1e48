//! Limits the commands that a tenant's key requests send to the meta group.
//!
//! The meta group limits the changes that succeed. But a retry, a refused request with an
//! idempotency key and each of many concurrent requests also cost a log entry.
//!
//! Each key also has an account here for requests that are exempt from its tenant's limits.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use ranch_proto::child_key::{CREATIONS_MAX, ChildKeyError, KEYS_MAX};
use ranch_proto::key_limit::KeyLimit;
use ranch_proto::schema::TenantRecord;
use tokio::time::Instant;

/// Time in which a tenant earns another command.
const INTERVAL: Duration = Duration::from_secs(1);
/// Commands that an account may send without a pause, unless its tenant has higher limits.
pub const BURST: u32 = (CREATIONS_MAX + KEYS_MAX) as u32;

/// A tenant's burst: enough to create an hour's keys, and to revoke all valid ones.
pub fn burst(tenant: &TenantRecord) -> u32 {
    BURST.max(KeyLimit::PerHour.of(tenant) + KeyLimit::Valid.of(tenant))
}

#[derive(Default)]
pub struct KeyCommands {
    /// For each recently active account, when it has earned all commands that it has sent.
    paid_at: Mutex<BTreeMap<String, Instant>>,
}

impl KeyCommands {
    /// `account` names a tenant, or one of its keys.
    pub fn admit(&self, account: &str, burst: u32) -> Result<(), ChildKeyError> {
        let (now, mut accounts) = (Instant::now(), self.paid_at.lock());
        accounts.retain(|_, paid_at| *paid_at > now);
        let paid_at = accounts.entry(account.to_owned()).or_insert(now);
        if *paid_at + INTERVAL > now + burst * INTERVAL {
            return Err(ChildKeyError::TooOften { wait_s: INTERVAL.as_secs() });
        }
        *paid_at += INTERVAL;
        Ok(())
    }
}

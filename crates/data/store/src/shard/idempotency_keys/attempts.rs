//! Makes a refusal final, although it leaves its idempotency key unused.
//!
//! The key's row records the attempt that was refused. From then on, only that attempt and later
//! ones may run. So an attempt that the client has abandoned never takes effect, but the client can
//! fix the cause and send the request again. A key has one row, however often it is refused, and
//! the row expires like a used key's row.
//!
//! Each tenant has a leaky bucket for these rows. Its account is one more row, so it moves, expires
//! and is purged with them. Each new row postpones the account's expiry, and the time beyond one
//! lifetime is the tenant's debt. At the limit, no row is evicted. Instead, the command is answered
//! as overtaken by no attempt, which settles nothing. Routers limit the meta group's commands.

use prost::Message as _;
use ranch_platform::host;
use ranch_proto::limit::Limit;
use ranch_proto::schema::{AttemptOrder, LatestAttempt, Overtaken};

use super::{IDEMPOTENCY_MS, IdempotencyKeys, KeyRow, Lookup};
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::keys;
use crate::shard::outcome::Outcome;

/// The key of a tenant's account. The keys of clients are hashes.
const ACCOUNT: [u8; 16] = *b"refused attempts";
/// Debt for each row, in milliseconds. It allows 500 a second, after 600,000 at first.
const COST_MS: u64 = 2;

/// An attempt whose command is being applied.
pub(crate) struct KeyedAttempt<'a> {
    pub(crate) tenant: &'a str,
    pub(crate) generation: u64,
    pub(crate) key: [u8; 16],
    pub(crate) order: AttemptOrder,
    pub(crate) age_ms: u64,
    /// The group's timer, which never runs ahead of real time.
    pub(crate) timer_ms: u64,
}

fn lifetime_ms() -> u64 {
    Limit::IdempotencyMs.of(IDEMPOTENCY_MS)
}

impl IdempotencyKeys {
    /// Why an attempt must not run, if another one was refused that may be later.
    pub(crate) fn overtaken(
        &mut self,
        attempt: &KeyedAttempt<'_>,
    ) -> Result<Option<Overtaken>, StateError> {
        let row_key = keys::idempotent(self.group, attempt.tenant, &attempt.key);
        let Some(row) = self.row(&row_key)? else {
            self.absent = row_key;
            return Ok(None);
        };
        if row.is_used || row.expires_ms < attempt.age_ms {
            return Ok(None);
        }
        let latest = LatestAttempt::decode(&row.progress[..])
            .map_err(|_| StateError::Row { what: "idempotency key" })?;
        let AttemptOrder { own, follows } = attempt.order;
        let is_later = own.zip(latest.attempt).and_then(|(own, it)| own.is_not_before(&it));
        if is_later.unwrap_or(follows == latest.attempt) {
            return Ok(None);
        }
        host::reached("a refusal stops another attempt of its request");
        // The row may have moved here with its tenant, and the timers of shards are unrelated.
        let since_ms = if latest.group == self.group.0 { latest.timer_ms } else { u64::MAX };
        let ago_ms = attempt.timer_ms.saturating_sub(since_ms);
        Ok(Some(Overtaken { by: latest.attempt, ago_ms }))
    }

    /// Whether the tenant may record an attempt. Large commands need a row even to succeed, so they
    /// have a reserve that refused writes cannot use up.
    pub(crate) fn has_room(
        &self,
        attempt: &KeyedAttempt<'_>,
        is_large: bool,
    ) -> Result<bool, StateError> {
        let row = |key| self.row(&keys::idempotent(self.group, attempt.tenant, key));
        let limit_ms = attempt.age_ms + lifetime_ms() * if is_large { 3 } else { 2 };
        // An expired row must not count: whether its deletion shows yet depends on the replica.
        Ok(row(&ACCOUNT)?.is_none_or(|account| account.expires_ms < limit_ms)
            || row(&attempt.key)?.is_some_and(|own| own.expires_ms >= attempt.age_ms))
    }

    /// Records an attempt that has run, unless its key is used.
    pub(crate) fn record(
        &mut self,
        attempt: &KeyedAttempt<'_>,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        let KeyedAttempt { tenant, generation, key, order, age_ms, timer_ms } = *attempt;
        let is_paid = match self.find(tenant, &key, age_ms)? {
            Lookup::Known(_) => return Ok(()),
            Lookup::Free { expires_ms } => {
                self.delete(tenant, &key, expires_ms, batch);
                // A key that is refused repeatedly pays once in each lifetime.
                expires_ms / lifetime_ms() > age_ms / lifetime_ms()
            }
            Lookup::Unknown => false,
        };
        let latest = LatestAttempt { attempt: order.own, group: self.group.0, timer_ms };
        let mut blank = KeyRow { is_used: false, ..KeyRow::new([0; 16], Outcome::of(&[]), age_ms) };
        let row = KeyRow { progress: latest.encode_to_vec(), ..blank.clone() };
        self.remember(tenant, generation, key, row, batch);
        if is_paid {
            return Ok(());
        }
        if let Some(account) = self.row(&keys::idempotent(self.group, tenant, &ACCOUNT))? {
            self.delete(tenant, &ACCOUNT, account.expires_ms, batch);
            blank.expires_ms = blank.expires_ms.max(account.expires_ms);
        }
        blank.expires_ms += COST_MS;
        self.remember(tenant, generation, ACCOUNT, blank, batch);
        Ok(())
    }
}

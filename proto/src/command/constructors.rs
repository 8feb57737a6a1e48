//! Short ways to make a command. Staged commands come from [`crate::stage`].

use bytes::Bytes;

use super::{Command, CommandKind, OpList, Retry, Tenure};
use crate::ids::RequestId;
use crate::schema::{CancelOperation, Idempotency, Op, RangeOp, RestoredTotals, Trial};

impl Command {
    /// A command with a new request id, by which its shard recognizes retries.
    pub fn request(tenant: impl Into<String>, kind: CommandKind) -> Self {
        Self { request_id: RequestId::random_bytes(), ..Self::upkeep(tenant, kind) }
    }

    /// A command for a shard's upkeep. It has no request id, and is not deduplicated. Its tenant is
    /// empty if it concerns the whole shard.
    pub fn upkeep(tenant: impl Into<String>, kind: CommandKind) -> Self {
        Self { tenant: tenant.into(), kind, ..Self::default() }
    }

    /// Runs all of `ops`, or none.
    pub fn atomic(tenant: impl Into<String>, ops: Vec<Op>) -> Self {
        Self::request(tenant, CommandKind::ops(ops, false))
    }

    /// Runs each of `ops`, even if others are refused.
    pub fn independent(tenant: impl Into<String>, ops: Vec<Op>) -> Self {
        Self::request(tenant, CommandKind::ops(ops, true))
    }

    /// Begins or continues the bulk operation that `idempotency` identifies.
    pub fn range(tenant: impl Into<String>, op: RangeOp, idempotency: Idempotency) -> Self {
        Self::request(tenant, CommandKind::Range(Box::new(op))).with_idempotency(Some(idempotency))
    }

    /// Cancels a bulk operation.
    pub fn cancel(tenant: impl Into<String>, id: Bytes) -> Self {
        let cancel = CancelOperation { id, ..CancelOperation::default() };
        Self::request(tenant, CommandKind::Cancel(Box::new(cancel)))
    }

    /// Asks whether the large command `whole` would be refused.
    #[must_use]
    pub fn trial(whole: &Self, trial: Trial) -> Self {
        let (trial, independent) = (Box::new(trial), whole.is_independent());
        let command = Self::request(&whole.tenant, CommandKind::Trial { trial, independent });
        let tenure = Tenure { generation: whole.tenure.generation, ..Tenure::default() };
        Self { tenure, ..command }.with_idempotency(whole.retry.idempotency.clone())
    }

    /// Sets the totals and the expiry clock of a tenant that is being restored.
    #[must_use]
    pub fn restore_totals(tenant: &str, totals: RestoredTotals, expiry_clock_ms: u64) -> Self {
        let (totals, expiry_clock_ms) = (Some(Box::new(totals)), Some(expiry_clock_ms));
        let list = OpList { totals, expiry_clock_ms, ..OpList::default() };
        Self::request(tenant, CommandKind::Ops(list))
    }

    /// Deletes all rows of a tenant's generation.
    #[must_use]
    pub fn purge(tenant: &str, generation: u64) -> Self {
        Self::request(tenant, CommandKind::Purge).for_generation(generation)
    }

    /// Advances the shard's clock, and tells it a time that a majority has confirmed, if any.
    #[must_use]
    pub fn advance_clock(confirmed_time_ms: Option<u64>) -> Self {
        Self::upkeep("", CommandKind::ExpireHistory { confirmed_time_ms })
    }

    /// Drops a tenant's versions that are older than `history_ms`.
    #[must_use]
    pub fn expire_history(tenant: &str, history_ms: Option<u64>) -> Self {
        let kind = CommandKind::ExpireHistory { confirmed_time_ms: None };
        let mut command = Self::upkeep(tenant, kind);
        command.policy.history_ms = history_ms;
        command
    }

    /// Restricts the command to one of the tenants that have had its tenant id.
    #[must_use]
    pub const fn for_generation(mut self, generation: u64) -> Self {
        self.tenure.generation = Some(generation);
        self
    }

    #[must_use]
    pub fn with_idempotency(self, idempotency: Option<Idempotency>) -> Self {
        Self { retry: Retry { idempotency, ..self.retry }, ..self }
    }

    /// Another kind of command with a copy of this header.
    #[must_use]
    pub fn with_kind(&self, kind: CommandKind) -> Self {
        Self {
            request_id: self.request_id.clone(),
            tenant: self.tenant.clone(),
            author: self.author.clone(),
            retry: self.retry.clone(),
            kind,
            ..*self
        }
    }
}

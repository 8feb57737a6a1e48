//! The results of administrators' changes by their idempotency keys. They use the same rows and the
//! same clock as a shard's idempotency keys, so they last equally long.

use std::sync::Arc;

use prost::Message as _;
use ranch_proto::ids::GroupId;
use ranch_proto::schema::{MetaIdempotency, MetaResult, MetaStatus};

use crate::db::apply::component::Component as _;
use crate::db::store::StateStore;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::format::Format;
use crate::shard::Clock;
use crate::shard::idempotency_keys::attempts::KeyedAttempt;
use crate::shard::idempotency_keys::{IdempotencyKeys, KeyRow, Lookup};
use crate::shard::outcome::Outcome;

/// Takes the place of the tenant in the keys of rows. No tenant has this id.
const OWNER: &str = "/admin";

pub(super) struct FirstResults {
    keys: IdempotencyKeys,
    clock: Clock,
    /// The meta group's age at the current entry.
    age_ms: u64,
}

impl FirstResults {
    pub(super) fn load(store: &Arc<StateStore>) -> Result<Self, StateError> {
        let keys = IdempotencyKeys::new(Arc::clone(store), GroupId::META);
        Ok(Self { keys, clock: Clock::load(store, GroupId::META)?, age_ms: 0 })
    }

    /// Advances the clock, and deletes some expired results.
    pub(super) fn begin_entry(
        &mut self,
        index: u64,
        stamp_ms: u64,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        self.age_ms = self.clock.advance(stamp_ms, Format::FOR_META).age_ms;
        self.keys.begin_entry(index, Format::FOR_META, self.age_ms, batch)
    }

    /// The result of a command that must not run, because its key is known or malformed, or because
    /// a later attempt may have been refused.
    pub(super) fn find(
        &mut self,
        request: &MetaIdempotency,
    ) -> Result<Option<MetaResult>, StateError> {
        let refusal = |status: MetaStatus| MetaResult { status: status.into(), ..<_>::default() };
        let Some((key, content)) = hashes(request) else {
            return Ok(Some(refusal(MetaStatus::MetaInvalid)));
        };
        if let Some(attempt) = self.attempt_of(request, key)
            && let overtaken @ Some(_) = self.keys.overtaken(&attempt)?
        {
            return Ok(Some(MetaResult { overtaken, ..refusal(MetaStatus::MetaInvalid) }));
        }
        match self.keys.find(OWNER, &key, self.age_ms)? {
            Lookup::Known(row) if row.content == content => MetaResult::decode(&row.progress[..])
                .map(Some)
                .map_err(|_| StateError::Row { what: "idempotency key" }),
            Lookup::Known(_) => Ok(Some(refusal(MetaStatus::MetaKeyReused))),
            Lookup::Free { .. } | Lookup::Unknown => Ok(None),
        }
    }

    fn attempt_of(
        &self,
        request: &MetaIdempotency,
        key: [u8; 16],
    ) -> Option<KeyedAttempt<'static>> {
        let (order, age_ms) = (request.order?, self.age_ms);
        Some(KeyedAttempt { tenant: OWNER, generation: 0, key, order, age_ms, timer_ms: 0 })
    }

    /// Remembers the result of a command that has succeeded, or the attempt of a refused one.
    pub(super) fn remember(
        &mut self,
        request: MetaIdempotency,
        result: &MetaResult,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        let Some((key, content)) = hashes(&request) else { return Ok(()) };
        if result.status() != MetaStatus::MetaOk {
            let attempt = self.attempt_of(&request, key);
            return attempt.map_or(Ok(()), |attempt| self.keys.record(&attempt, batch));
        }
        if let Lookup::Free { expires_ms } = self.keys.find(OWNER, &key, self.age_ms)? {
            self.keys.delete(OWNER, &key, expires_ms, batch);
        }
        let sealed_secret = request.sealed_secret;
        let mut row = KeyRow::new(content, Outcome::of(&[]), self.age_ms);
        row.progress =
            MetaResult { repeated: true, sealed_secret, ..result.clone() }.encode_to_vec();
        self.keys.remember(OWNER, 0, key, row, batch);
        Ok(())
    }

    pub(super) fn finish_batch(&mut self, batch: &mut ApplyBatch) -> Result<(), StateError> {
        self.clock.finish_batch(batch)?;
        self.keys.finish_batch(batch)
    }
}

fn hashes(request: &MetaIdempotency) -> Option<([u8; 16], [u8; 16])> {
    Some((request.key[..].try_into().ok()?, request.content[..].try_into().ok()?))
}

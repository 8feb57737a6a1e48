//! Answers under idempotency keys. They are remembered far longer than request ids, and only on
//! disk.
//!
//! Each key has a row under its tenant, and another row that orders it by expiry. The shard's age
//! decides at each look-up whether the key has expired. [`IdempotencyKeys::begin_entry`] only
//! frees the space.
//!
//! The row of a key that only refused requests have had holds their [latest attempt](attempts).

pub(crate) mod attempts;

use std::collections::HashMap;
use std::sync::Arc;

use ranch_proto::Command;
use ranch_proto::ids::GroupId;
use ranch_proto::limit::Limit;

use crate::db::apply::component::Component;
use crate::db::apply::machine::{BATCH_ALIGNMENT, SHORT_ALIGNMENT};
use crate::db::apply::request_ids::Answer as _;
use crate::db::store::StateStore;
use crate::db::totals::totals_rows::UsageRow;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::format::Format;
use crate::keys::{self, Kind};
use crate::shard::outcome::Outcome;
use crate::shard::scroll_executor::generation_of;

/// How long an idempotency key is remembered: twice the promised ten minutes, as clocks may differ.
pub const IDEMPOTENCY_MS: u64 = 20 * 60 * 1000;
/// Maximum keys that a deletion removes for each entry since the previous deletion. Entries have
/// fewer commands than this, except under overload.
const DELETED_PER_ENTRY: u64 = 64;

const VERSION: u8 = 1;
const VERSION_UNUSED: u8 = 2;

/// What is remembered under a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KeyRow {
    /// Hash of the operations.
    pub(crate) content: [u8; 16],
    /// The shard's age after which the key has expired.
    pub(super) expires_ms: u64,
    pub(super) outcome: Outcome,
    /// The encoded `RangeProgress` of a bulk operation, or the `MetaResult` in the meta group.
    /// Empty for other commands.
    pub(crate) progress: Vec<u8>,
    /// If not, `progress` is a `LatestAttempt`, and there is no content or outcome.
    is_used: bool,
}

impl KeyRow {
    /// Creates the row; `age_ms` is the shard's clock at execution.
    pub(crate) fn new(content: [u8; 16], outcome: Outcome, age_ms: u64) -> Self {
        let expires_ms = age_ms.saturating_add(Limit::IdempotencyMs.of(IDEMPOTENCY_MS));
        Self { content, expires_ms, outcome, progress: Vec::new(), is_used: true }
    }
}

/// The idempotency key of a command and the hash of its request, if they are well-formed.
pub(super) fn key_of(command: &Command) -> Option<([u8; 16], [u8; 16])> {
    let idempotency = command.retry.idempotency.as_ref()?;
    Some((idempotency.key[..].try_into().ok()?, idempotency.content[..].try_into().ok()?))
}

/// Result of a look-up.
pub(crate) enum Lookup {
    Unknown,
    /// The key has expired or was never used, but has a row that must be deleted before its use.
    Free {
        expires_ms: u64,
    },
    Known(KeyRow),
}

/// The idempotency keys of a shard.
pub(crate) struct IdempotencyKeys {
    store: Arc<StateStore>,
    group: GroupId,
    /// Rows of the current batch, which the database does not have yet.
    pending: HashMap<Vec<u8>, KeyRow>,
    /// The row that the database was last found to lack. It saves a command a second look-up.
    absent: Vec<u8>,
    /// All expiry rows before this key are deleted. Starting here skips their tombstones.
    deleted_to: Vec<u8>,
}

impl IdempotencyKeys {
    pub(crate) fn new(store: Arc<StateStore>, group: GroupId) -> Self {
        Self { store, group, pending: HashMap::new(), absent: Vec::new(), deleted_to: Vec::new() }
    }

    pub(crate) fn find(
        &self,
        tenant: &str,
        key: &[u8; 16],
        age_ms: u64,
    ) -> Result<Lookup, StateError> {
        Ok(match self.row(&keys::idempotent(self.group, tenant, key))? {
            None => Lookup::Unknown,
            Some(row) if row.is_used && row.expires_ms >= age_ms => Lookup::Known(row),
            Some(KeyRow { expires_ms, .. }) => Lookup::Free { expires_ms },
        })
    }

    fn row(&self, row_key: &[u8]) -> Result<Option<KeyRow>, StateError> {
        match self.pending.get(row_key) {
            Some(row) => Ok(Some(row.clone())),
            None if self.absent == row_key => Ok(None),
            None => self.store.get(row_key)?.map(|row| decode(&row)).transpose(),
        }
    }

    pub(crate) fn remember(
        &mut self,
        tenant: &str,
        generation: u64,
        key: [u8; 16],
        row: KeyRow,
        batch: &mut ApplyBatch,
    ) {
        let row_key = keys::idempotent(self.group, tenant, &key);
        let expiry_key = keys::idempotent_expiry(self.group, row.expires_ms, tenant, &key);
        batch.put(&row_key, encode(&row));
        batch.put(&expiry_key, encode_generation(generation));
        if expiry_key < self.deleted_to {
            self.deleted_to = expiry_key;
        }
        self.pending.insert(row_key, row);
    }

    /// Remembers the key of a command, whether or not it has a row.
    pub(super) fn replace(
        &mut self,
        command: &Command,
        key: [u8; 16],
        row: KeyRow,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        if let Some(old) = self.row(&keys::idempotent(self.group, &command.tenant, &key))? {
            self.delete(&command.tenant, &key, old.expires_ms, batch);
        }
        self.remember(&command.tenant, generation_of(command), key, row, batch);
        Ok(())
    }

    /// Adopts the row of an idempotency key from the source shard of a move. `source_ms` is the
    /// time on that shard's clock. The key keeps its remaining lifetime.
    pub(super) fn adopt(
        &mut self,
        (tenant, generation): (&str, u64),
        (row_key, row): (&[u8], &[u8]),
        (source_ms, age_ms): (u64, u64),
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        let key = row_key.last_chunk().ok_or(StateError::Row { what: "idempotency key" })?;
        let mut row = decode(row)?;
        match row.expires_ms.checked_sub(source_ms) {
            Some(left_ms) => {
                row.expires_ms = age_ms.saturating_add(left_ms);
                self.remember(tenant, generation, *key, row, batch);
            }
            None => batch.delete(row_key),
        }
        Ok(())
    }

    /// Deletes a free key before it is remembered again. Otherwise, its old expiry row would
    /// later delete the new row.
    pub(crate) fn delete(
        &mut self,
        tenant: &str,
        key: &[u8; 16],
        expires_ms: u64,
        batch: &mut ApplyBatch,
    ) {
        batch.delete(keys::idempotent_expiry(self.group, expires_ms, tenant, key));
        batch.delete(keys::idempotent(self.group, tenant, key));
    }

    /// Deletes some expired keys, if the entry begins a batch on every replica.
    pub(crate) fn begin_entry(
        &mut self,
        index: u64,
        format: Format,
        age_ms: u64,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        let is_short = format.limits_cleanups();
        let interval = if is_short { SHORT_ALIGNMENT } else { BATCH_ALIGNMENT };
        if !index.is_multiple_of(interval) {
            return Ok(());
        }
        self.delete_expired(age_ms, interval * DELETED_PER_ENTRY, batch)
    }

    fn delete_expired(
        &mut self,
        age_ms: u64,
        deleted_max: u64,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        let (low, high) = keys::idempotent_expiry_bounds(self.group, age_ms);
        let low = low.max(std::mem::take(&mut self.deleted_to));
        if low >= high {
            self.deleted_to = low;
            return Ok(());
        }
        let mut deleted = 0;
        // Continues to the first key that has not expired, so that deletions read nothing until
        // that key is due.
        let (_, end) = keys::kind_bounds(self.group, Kind::IdempotentExpiry);
        let mut deleted_to = end.clone();
        let mut generations =
            Generations { store: &self.store, group: self.group, known: HashMap::new() };
        self.store.for_each((low, end), |expiry_key, generation| {
            if deleted == deleted_max || expiry_key >= high.as_slice() {
                deleted_to = expiry_key.to_vec();
                return Ok(false);
            }
            let (expires_ms, tenant, key) = keys::read_expiry(expiry_key)
                .map_err(|source| StateError::Key { what: "expiry", source })?;
            // A purge has deleted the row, and the tenant's successor may use the same key.
            let (current, has_moved) = generations.of(tenant)?;
            let row_key = keys::idempotent(self.group, tenant, &key);
            let mut is_due = decode_generation(generation)? >= current;
            if is_due && has_moved {
                // A move replaces rows and leaves their expiry rows behind.
                let row = self.store.get(&row_key)?.map(|row| decode(&row)).transpose()?;
                is_due = row.is_some_and(|row| row.expires_ms == expires_ms);
            }
            if is_due {
                batch.delete(row_key);
            }
            batch.delete(expiry_key);
            deleted += 1;
            Ok(true)
        })?;
        self.deleted_to = deleted_to;
        Ok(())
    }
}

impl Component for IdempotencyKeys {
    /// Expiry rows belong to the group: they stay until they expire.
    fn forget_tenant(&mut self, tenant: &str) {
        let (low, high) = keys::tenant_bounds(Kind::Idempotent, self.group, tenant);
        self.pending.retain(|key, _| !(&low..&high).contains(&key));
    }

    fn finish_batch(&mut self, _batch: &mut ApplyBatch) -> Result<(), StateError> {
        self.pending.clear();
        self.absent.clear();
        Ok(())
    }
}

/// The current generations of tenants, looked up once each.
struct Generations<'a> {
    store: &'a StateStore,
    group: GroupId,
    known: HashMap<String, (u64, bool)>,
}

impl Generations<'_> {
    /// The oldest generation of a tenant that has not been purged, and whether it has a fence.
    fn of(&mut self, tenant: &str) -> Result<(u64, bool), StateError> {
        if let Some(&known) = self.known.get(tenant) {
            return Ok(known);
        }
        let row = self.store.get(&keys::usage(self.group, tenant))?;
        let current =
            row.map_or(Ok(0), |row| UsageRow::decode(&row).map(|usage| usage.generation))?;
        let has_moved = self.store.get(&keys::fence(self.group, tenant))?.is_some();
        self.known.insert(tenant.to_owned(), (current, has_moved));
        Ok((current, has_moved))
    }
}

/// The value of an expiry row. It is empty for generation 0, as in its first version.
fn encode_generation(generation: u64) -> Vec<u8> {
    if generation == 0 { Vec::new() } else { generation.to_be_bytes().to_vec() }
}

fn decode_generation(row: &[u8]) -> Result<u64, StateError> {
    if row.is_empty() {
        return Ok(0);
    }
    let generation = row.try_into().map_err(|_| StateError::Row { what: "expiry" })?;
    Ok(u64::from_be_bytes(generation))
}

fn encode(row: &KeyRow) -> Vec<u8> {
    let mut out = Vec::with_capacity(48);
    out.push(if row.is_used { VERSION } else { VERSION_UNUSED });
    out.extend_from_slice(&row.content);
    out.extend_from_slice(&row.expires_ms.to_be_bytes());
    row.outcome.encode(&mut out);
    out.extend_from_slice(&row.progress);
    out
}

fn decode(row: &[u8]) -> Result<KeyRow, StateError> {
    let parts = || {
        let (&version, row) = row.split_first()?;
        let is_used = [VERSION, VERSION_UNUSED].contains(&version).then_some(version == VERSION)?;
        let (content, row) = row.split_first_chunk()?;
        let (expires, mut row) = row.split_first_chunk()?;
        let outcome = Outcome::decode(&mut row)?;
        let expires_ms = u64::from_be_bytes(*expires);
        Some(KeyRow { content: *content, expires_ms, outcome, progress: row.to_vec(), is_used })
    };
    parts().ok_or(StateError::Row { what: "idempotency key" })
}

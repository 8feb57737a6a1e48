//! Keeps the texts that commands have read while they also wrote, so that a retry gets them again.
//! A worker that reads and deletes a job has no other way to get it.
//!
//! A first answer has each read's revision, which finds the text here. The texts outlive the
//! command's idempotency key. A version that many commands read is stored once in each period. The
//! leader drops expired texts, and a tenant at its limit cannot run such commands until then. An
//! erasure drops all of a tenant's texts, because an erased one may have been read under any name.
//!
//! ```text
//! text   = 0x01, then the message OpResult
//! totals = 0x01 group u64 age_ms u64 now_ms u64 bytes u64 period_ms u64 revision u64    big-endian
//! ```

use bytes::Bytes;
use prost::Message as _;
use ranch_platform::host;
use ranch_proto::ids::GroupId;
use ranch_proto::limit::Limit;
use ranch_proto::schema::OpResult;

use super::idempotency_keys::IDEMPOTENCY_MS;
use super::scroll_executor::entry_load::EntryLoad;
use super::{Clock, STEP_MAX_MS};
use crate::db::store::StateStore;
use crate::db::write::batch::ApplyBatch;
use crate::db::write::pending_rows::{PendingRows, ReadRows as _};
use crate::error::StateError;
use crate::keys::{self, Kind};

/// A tenant may keep as many bytes as its quota, within these bounds.
const BYTES_MIN: u64 = 128 << 20;
const BYTES_MAX: u64 = 4 << 30;
/// Bytes that a row counts besides its value.
const ROW_BYTES: u64 = 128;
/// Number of periods in the lifetime of an idempotency key.
const KEY_PERIODS: u64 = 4;
/// Number of periods for which a text is kept. One extra period covers a read late in its period,
/// and another covers a job, which stores its key only when it ends.
const KEPT_PERIODS: u64 = KEY_PERIODS + 2;
/// Counted bytes after which a command drops no further texts. This allows 4,096 rows.
const DROPPED_BYTES: u64 = 512 << 10;
/// An entry's load for each dropped byte. Two commands fill an entry.
const DROPPED_LOAD_FACTOR: u64 = 8;
/// Maximum commands that drop one tenant's texts at a time.
const DROP_COMMANDS_MAX: u64 = 256;

const VERSION: u8 = 1;
const MALFORMED: StateError = StateError::Row { what: "kept read" };

fn period_ms() -> u64 {
    (Limit::IdempotencyMs.of(IDEMPOTENCY_MS) / KEY_PERIODS).max(1)
}

/// What a tenant keeps. The row exists only while it keeps anything.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Totals {
    /// The shard that wrote this row, and its age then. The ages of two shards are unrelated.
    group: u64,
    age_ms: u64,
    /// The clock of the periods. It continues when the tenant moves.
    now_ms: u64,
    bytes: u64,
    /// No text has a lower period and revision. Starting here skips the tombstones.
    first: (u64, u64),
}

impl Totals {
    fn advanced(self, group: GroupId, age_ms: u64) -> Self {
        let group = u64::from(group.0);
        let elapsed = if self.group == group { age_ms.saturating_sub(self.age_ms) } else { 0 };
        Self { group, age_ms, now_ms: self.now_ms + elapsed, ..self }
    }

    /// The periods whose texts have not expired, the current one first.
    fn periods(self) -> impl Iterator<Item = u64> {
        let (length, current) = (period_ms(), self.now_ms / period_ms());
        (current.saturating_sub(KEPT_PERIODS - 1)..=current).rev().map(move |it| it * length)
    }

    fn oldest_period(self) -> u64 {
        self.periods().last().unwrap_or_default()
    }

    fn encode(self) -> Bytes {
        let Self { group, age_ms, now_ms, bytes, first: (period_ms, revision) } = self;
        let numbers = [group, age_ms, now_ms, bytes, period_ms, revision];
        std::iter::once(VERSION).chain(numbers.into_iter().flat_map(u64::to_be_bytes)).collect()
    }

    fn decode(row: &[u8]) -> Result<Self, StateError> {
        let Some((&VERSION, row)) = row.split_first() else { return Err(MALFORMED) };
        let (&[group, age, now, bytes, period, revision], []) = row.as_chunks() else {
            return Err(MALFORMED);
        };
        let [group, age_ms, now_ms, bytes, period_ms, revision] =
            [group, age, now, bytes, period, revision].map(u64::from_be_bytes);
        Ok(Self { group, age_ms, now_ms, bytes, first: (period_ms, revision) })
    }
}

/// The kept reads of one tenant.
pub(super) struct KeptReads<'a> {
    pub(super) rows: &'a mut PendingRows,
    pub(super) group: GroupId,
    pub(super) tenant: &'a str,
    pub(super) load: &'a mut EntryLoad,
    /// Whether the current entry's cluster version keeps reads.
    pub(super) is_enabled: bool,
}

impl KeptReads<'_> {
    /// Whether the tenant has reached its limit. The last command may exceed it by what it reads.
    pub(super) fn is_full(&self, quota_bytes: Option<u64>) -> Result<bool, StateError> {
        let limit = quota_bytes.unwrap_or(BYTES_MAX).clamp(BYTES_MIN, BYTES_MAX);
        Ok(self.totals()?.is_some_and(|totals| totals.bytes >= Limit::KeptReadBytes.of(limit)))
    }

    /// Keeps the texts among the results of a command that also writes.
    pub(super) fn keep(
        &mut self,
        results: &[OpResult],
        age_ms: u64,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        let mut reads = results.iter().filter(|result| result.text.is_some()).peekable();
        if !self.is_enabled || reads.peek().is_none() {
            return Ok(());
        }
        let mut totals = self.totals()?.unwrap_or_default().advanced(self.group, age_ms);
        let period = totals.periods().next().unwrap_or_default();
        for read in reads {
            let key = keys::kept_read(self.group, self.tenant, period, read.revision);
            self.load.add(read.bytes);
            if self.rows.read_row(&key, |_| Ok(()))?.is_none() {
                let row = encode_text(read);
                totals.bytes += ROW_BYTES + row.len() as u64;
                batch.count_held_bytes(row.len());
                self.rows.put(key, row, batch);
            }
        }
        self.rows.put(keys::kept_read_totals(self.group, self.tenant), totals.encode(), batch);
        Ok(())
    }

    /// The text, media type and attributes that a read has found at this revision.
    pub(super) fn find(&mut self, revision: u64) -> Result<Option<OpResult>, StateError> {
        for period in self.totals()?.into_iter().flat_map(Totals::periods) {
            let key = keys::kept_read(self.group, self.tenant, period, revision);
            if let Some(read) = self.rows.read_row(&key, decode_text)? {
                host::reached("a retry gets a text that has changed since");
                self.load.add(read.text.as_ref().map_or(0, |text| text.len() as u64));
                return Ok(Some(read));
            }
        }
        Ok(None)
    }

    /// Drops some of the expired texts.
    pub(super) fn drop_expired(
        &mut self,
        age_ms: u64,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        let Some(totals) = self.totals()? else { return Ok(()) };
        let mut totals = totals.advanced(self.group, age_ms);
        let key = |(period, revision)| keys::kept_read(self.group, self.tenant, period, revision);
        let end = (totals.oldest_period(), 0).max(totals.first);
        let (mut expired, mut bytes, mut first) = (Vec::new(), 0, end);
        self.rows.read_each((key(totals.first), key(end)), |key, row| {
            expired.push((key.to_vec(), row.len() as u64));
            bytes += ROW_BYTES + row.len() as u64;
            if bytes >= DROPPED_BYTES {
                let (period, revision) = position(key)?;
                first = (period, revision + 1);
            }
            Ok(bytes < DROPPED_BYTES)
        })?;
        for (key, length) in expired {
            batch.count_freed(&key, length);
            self.rows.delete(key, batch);
        }
        // The higher count makes an entry full before it has read too many rows.
        self.load.add(DROPPED_LOAD_FACTOR * bytes);
        (totals.bytes, totals.first) = (totals.bytes.saturating_sub(bytes), first);
        let key = keys::kept_read_totals(self.group, self.tenant);
        match totals.bytes {
            0 => self.rows.delete(key, batch),
            _ => self.rows.put(key, totals.encode(), batch),
        }
        Ok(())
    }

    /// Drops all texts, and marks them for erasure. The batch must have added none.
    pub(super) fn erase(&self, batch: &mut ApplyBatch) -> Result<(), StateError> {
        // A tenant move passes on even the deletion of a missing row, whose kind older nodes
        // reject.
        if !self.is_enabled && self.totals()?.is_none() {
            return Ok(());
        }
        batch.delete(keys::kept_read_totals(self.group, self.tenant));
        let texts = keys::tenant_bounds(Kind::KeptRead, self.group, self.tenant);
        batch.delete_stored(self.rows.store(), texts, true)
    }

    fn totals(&self) -> Result<Option<Totals>, StateError> {
        self.rows.read_row(&keys::kept_read_totals(self.group, self.tenant), Totals::decode)
    }
}

/// The tenants for which the leader should propose a cleanup now, with the number of commands.
pub(crate) fn expired_reads(
    store: &StateStore,
    group: GroupId,
    now_ms: u64,
) -> Result<Vec<(String, u64)>, StateError> {
    let (clock, mut due) = (Clock::load(store, group)?, Vec::new());
    // Only entries age a shard, so an idle one needs some while it keeps any text.
    let is_idle = now_ms.saturating_sub(clock.stamp_ms()) >= STEP_MAX_MS;
    store.for_each(keys::kind_bounds(group, Kind::KeptReadTotals), |key, row| {
        let stored = Totals::decode(row)?;
        let totals = stored.advanced(group, clock.age_at(now_ms));
        let count = if totals.first.0 < totals.oldest_period() {
            totals.bytes.div_ceil(KEPT_PERIODS * DROPPED_BYTES).min(DROP_COMMANDS_MAX)
        } else {
            // The clock of a tenant that has moved here runs only after its next command.
            u64::from(stored.group != totals.group || (is_idle && due.is_empty()))
        };
        if count > 0 {
            let (_, tenant) = keys::tenant_of(key).ok_or(MALFORMED)?;
            due.push((String::from_utf8_lossy(tenant).into_owned(), count));
        }
        Ok(true)
    })?;
    Ok(due)
}

/// The period and the revision in a text's key.
fn position(key: &[u8]) -> Result<(u64, u64), StateError> {
    let (rest, revision) = key.split_last_chunk().ok_or(MALFORMED)?;
    let period = rest.last_chunk().ok_or(MALFORMED)?;
    Ok((u64::from_be_bytes(*period), u64::from_be_bytes(*revision)))
}

fn encode_text(read: &OpResult) -> Bytes {
    let OpResult { text, media_type, attributes, .. } = read.clone();
    let kept = OpResult { text, media_type, attributes, ..OpResult::default() };
    [&[VERSION][..], &kept.encode_to_vec()].concat().into()
}

fn decode_text(row: &[u8]) -> Result<OpResult, StateError> {
    let Some((&VERSION, message)) = row.split_first() else { return Err(MALFORMED) };
    OpResult::decode(message).map_err(|_| MALFORMED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_match_the_golden_bytes() {
        let totals = Totals { group: 1, age_ms: 2, now_ms: 3, bytes: 4, first: (5, 6) };
        let row = [&[1][..], &[1, 2, 3, 4, 5, 6].map(u64::to_be_bytes).concat()].concat();
        assert_eq!(totals.encode(), row);
        assert_eq!(Totals::decode(&row).unwrap(), totals);
        assert!(Totals::decode(&row[..48]).is_err());
        let read = OpResult { text: Some("hay".into()), ..OpResult::default() };
        assert_eq!(encode_text(&OpResult { revision: 7, ..read.clone() }), &b"\x01\x22\x03hay"[..]);
        assert_eq!(decode_text(b"\x01\x22\x03hay").unwrap(), read);
    }

    #[test]
    fn the_clock_continues_on_another_shard() {
        let totals = Totals::default().advanced(GroupId(1), 500).advanced(GroupId(1), 600);
        let moved = totals.advanced(GroupId(2), 9_000_000);
        assert_eq!((totals.now_ms, moved.now_ms), (100, 100));
        assert_eq!(moved.advanced(GroupId(2), 9_000_050).now_ms, 150);
    }
}

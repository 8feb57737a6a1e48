//! Staged commands: a command too large for one log entry arrives in parts, which are stored until
//! another entry commits them or they expire.
//!
//! A staged command is identified by its tenant and request id. Its first part reserves the bytes
//! of all parts, so concurrent commands cannot take each other's space. A command without new parts
//! loses its reservation to others after seconds, and expires after minutes, by the shard's age.
//! The state in memory always matches the commands' rows. A part stays in memory only until its
//! write batch reaches the database.
//!
//! ```text
//! command = 0x01 age_ms u64 length u64 parts u32 received u64[4]     big-endian, bit n: part n
//!         | 0x02 … the same, then number u64                         for a text
//! part    = bytes
//! ```

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use ranch_proto::ids::GroupId;
use ranch_proto::schema::{OpStatus, StageCommit, StagePart};
use ranch_proto::sizes::{SCROLL_MAX, UPLOADED_PIECE_BYTES};
use ranch_proto::stage::{STAGE_PARTS_MAX, STAGE_PIECE_BYTES, STAGED_BYTES_MAX};
use xxhash_rust::xxh3::xxh3_128;

use crate::compat::staged_texts::is_part_of_text;
use crate::db::apply::component::Component;
use crate::db::store::StateStore;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::format::Format;
use crate::keys::{self, Kind};
use crate::value::TextRows;

/// How long a staged command is kept after its last part, by the shard's age.
pub const STAGED_MS: u64 = 10 * 60 * 1000;
/// Maximum staged bytes of a tenant: two of the largest commands.
pub const STAGED_TENANT_MAX: u64 = 2 * STAGED_BYTES_MAX;
/// Maximum staged bytes of all tenants of a shard.
const STAGED_SHARD_MAX: u64 = 1 << 30;
/// Time without a new part after which a staged command may be deleted if others need its space.
/// It exceeds the time for which a live router retries a part.
const IDLE_MS: u64 = 15_000;
/// Time without a new part after which a staged command is deleted even if nobody needs its space.
const ABANDONED_MS: u64 = 45_000;

/// The name of these rows in errors, which matches their [`Kind`].
const ROW: &str = "upload";
const VERSION: u8 = 1;
const VERSION_OF_TEXT: u8 = 2;
const WORDS: usize = 4;
const _: () = assert!(SCROLL_MAX as usize <= WORDS * 64 * UPLOADED_PIECE_BYTES);
const _: () = assert!(STAGE_PARTS_MAX as usize <= WORDS * 64, "a bit for each part");

type StagedId = (String, [u8; 16]);

/// A staged command that has not been committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StagedCommand {
    /// The shard's age when the last part arrived.
    age_ms: u64,
    length: u64,
    parts: u32,
    /// A bit for each part.
    received: [u64; WORDS],
    /// The number of the rows, if this is a [staged text](crate::compat::staged_texts).
    pub(crate) text: Option<u64>,
}

/// The staged commands of a shard.
pub(crate) struct Staging {
    store: Arc<StateStore>,
    group: GroupId,
    commands: BTreeMap<StagedId, StagedCommand>,
    /// Parts of the current batch, which the database does not have yet.
    pending: HashMap<Vec<u8>, Bytes>,
    /// The number for the rows of the next text.
    next_number: u64,
    /// The part of `next_number` that is specific to the current tenant.
    number_offset: u64,
    erases_abandoned: bool,
}

impl Staging {
    /// Loads the staged commands from their rows.
    pub(super) fn load(store: &Arc<StateStore>, group: GroupId) -> Result<Self, StateError> {
        Ok(Self {
            store: Arc::clone(store),
            group,
            commands: read_commands(store, group)?,
            pending: HashMap::new(),
            next_number: 0,
            number_offset: 0,
            erases_abandoned: false,
        })
    }

    /// Begins the entry with this index, which must have fewer than 2^16 parts.
    pub(super) fn begin_entry(&mut self, index: u64, format: Format) {
        self.erases_abandoned = format.erases_staging();
        (self.next_number, self.number_offset) = (first_text_number(index), 0);
    }

    /// Begins a command of a tenant. `offset` is added to the numbers of its texts, so that they
    /// exceed the numbers that its earlier shards have used.
    pub(super) fn begin_command(&mut self, offset: u64) {
        self.next_number = self.next_number - self.number_offset + offset;
        self.number_offset = offset;
    }

    /// A number for the rows of a new text. `offset` is as in [`Staging::begin_command`].
    pub(super) fn take_number(&mut self, offset: u64) -> u64 {
        self.begin_command(offset);
        self.next_number += 1;
        self.next_number - 1
    }

    /// Adopts a staged command of a tenant that moves to this shard. Its idle time starts again.
    pub(super) fn adopt(
        &mut self,
        key: &[u8],
        row: &[u8],
        age_ms: u64,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        let (tenant, id) = read_key(key)?;
        let staged = StagedCommand { age_ms, ..StagedCommand::decode(row)? };
        batch.put(key, staged.encode());
        self.commands.insert((tenant.to_owned(), id), staged);
        Ok(())
    }

    /// Stores a part. Its request id is not remembered, because staging it twice changes nothing.
    pub(super) fn stage(
        &mut self,
        tenant: &str,
        part: &StagePart,
        age_ms: u64,
        batch: &mut ApplyBatch,
    ) -> OpStatus {
        let Some(request_id) = request_id_of(part) else { return OpStatus::OpInvalid };
        let id = (tenant.to_owned(), request_id);
        let text = part.is_text.then_some(self.next_number);
        self.next_number += 1;
        let new = StagedCommand {
            age_ms,
            length: part.length,
            parts: part.parts,
            received: [0; WORDS],
            text,
        };
        let shape = |staged: &StagedCommand| (staged.length, staged.parts, staged.text.is_some());
        let known = self.commands.get(&id).map(shape);
        if known.is_some_and(|known| known != shape(&new)) {
            return OpStatus::OpInvalid;
        }
        if known.is_none() && !self.make_room(tenant, part.length, age_ms, batch) {
            return OpStatus::OpStagingFull;
        }
        let known = self.commands.entry(id).or_insert(new);
        known.age_ms = known.age_ms.max(age_ms);
        known.received[part.part as usize / 64] |= 1 << (part.part % 64);
        batch.put(keys::staged_command(self.group, tenant, &request_id), known.encode());
        let key = known.part_key(self.group, tenant, &request_id, part.part);
        batch.put(&key, &part.bytes);
        self.pending.insert(key, part.bytes.clone());
        OpStatus::OpOk
    }

    /// Whether `length` bytes more fit, if necessary after idle commands are deleted.
    fn make_room(
        &mut self,
        tenant: &str,
        length: u64,
        age_ms: u64,
        batch: &mut ApplyBatch,
    ) -> bool {
        if self.has_room(tenant, length) {
            return true;
        }
        self.delete_if(|staged| staged.age_ms.saturating_add(IDLE_MS) < age_ms, batch);
        self.has_room(tenant, length)
    }

    fn has_room(&self, tenant: &str, length: u64) -> bool {
        let all = self.commands.values().map(|staged| staged.length).sum::<u64>();
        let own = self.commands.iter().filter(|(id, _)| id.0 == tenant);
        let own = own.map(|(_, staged)| staged.length).sum::<u64>();
        own + length <= STAGED_TENANT_MAX && all + length <= STAGED_SHARD_MAX
    }

    /// The whole command, if all of its parts match `commit`.
    pub(super) fn assemble(
        &mut self,
        tenant: &str,
        commit: &StageCommit,
        batch: &mut ApplyBatch,
    ) -> Result<Option<Bytes>, StateError> {
        let Some((id, known)) = self.complete(tenant, commit) else { return Ok(None) };
        batch.acquire_permit(self.store.large_commands());
        let mut whole = Vec::with_capacity(known.length as usize);
        for part in 0..known.parts {
            self.read_part(&id, known, part, |bytes| whole.extend_from_slice(bytes))?;
        }
        let matches = whole.len() as u64 == commit.length
            && commit.hash == xxh3_128(&whole).to_be_bytes().as_slice();
        batch.count_held_bytes(whole.len());
        if !matches {
            // Delete the parts, because a retry with them would fail again.
            self.delete(&id, batch);
        }
        Ok(matches.then(|| whole.into()))
    }

    /// The staged command of a commit, if it matches and has all parts.
    pub(crate) fn complete(
        &self,
        tenant: &str,
        commit: &StageCommit,
    ) -> Option<(StagedId, &StagedCommand)> {
        let id = (tenant.to_owned(), commit.upload.as_ref().try_into().ok()?);
        let known = self.commands.get(&id)?;
        let same = (known.length, known.parts) == (commit.length, commit.parts)
            && known.text.is_some() == commit.write.is_some();
        (same && known.is_complete()).then_some((id, known))
    }

    pub(crate) fn read_part<T>(
        &self,
        (tenant, id): &StagedId,
        staged: &StagedCommand,
        part: u32,
        read: impl FnOnce(&[u8]) -> T,
    ) -> Result<T, StateError> {
        let key = staged.part_key(self.group, tenant, id, part);
        if let Some(bytes) = self.pending.get(&key) {
            return Ok(read(bytes));
        }
        Ok(read(&self.store.get(&key)?.ok_or(StateError::Row { what: ROW })?))
    }

    /// Deletes a staged command that has run. Its parts stay if a scroll or a job uses them.
    pub(crate) fn remove(
        &mut self,
        tenant: &str,
        commit: &StageCommit,
        keeps_parts: bool,
        batch: &mut ApplyBatch,
    ) {
        let Ok(request_id) = commit.upload.as_ref().try_into() else { return };
        let id = (tenant.to_owned(), request_id);
        if let Some(known) = self.commands.get_mut(&id).filter(|_| keeps_parts) {
            known.received = [0; WORDS];
        }
        self.delete(&id, batch);
    }

    /// Leaves the parts of a command to its job. Returns false if some are missing.
    pub(super) fn hand_over(
        &mut self,
        tenant: &str,
        commit: &StageCommit,
        batch: &mut ApplyBatch,
    ) -> bool {
        let is_complete = self.complete(tenant, commit).is_some();
        if is_complete {
            self.remove(tenant, commit, true, batch);
        }
        is_complete
    }

    /// Deletes a tenant's staged commands whose routers have stopped sending.
    pub(super) fn drop_abandoned(&mut self, tenant: &str, age_ms: u64, batch: &mut ApplyBatch) {
        let found =
            self.commands.iter().filter(|(id, it)| id.0 == tenant && it.is_abandoned(age_ms));
        for id in found.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.abandon(&id, batch);
        }
    }

    fn delete_if(&mut self, condition: impl Fn(&StagedCommand) -> bool, batch: &mut ApplyBatch) {
        let found = self.commands.iter().filter(|(_, staged)| condition(staged));
        for id in found.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.abandon(&id, batch);
        }
    }

    /// Deletes a command that was never committed. Its texts must also leave the files, because an
    /// erasure may have passed while its parts were still needed.
    fn abandon(&mut self, id: &StagedId, batch: &mut ApplyBatch) {
        self.delete(id, batch);
        if self.erases_abandoned {
            batch.mark_for_erasure(keys::tenant_bounds(Kind::Staged, self.group, &id.0));
        }
    }

    fn delete(&mut self, id: &StagedId, batch: &mut ApplyBatch) {
        let Some(staged) = self.commands.remove(id) else { return };
        for part in (0..staged.parts).filter(|&part| staged.has(part)) {
            let key = staged.part_key(self.group, &id.0, &id.1, part);
            self.pending.remove(&key);
            batch.delete(key);
        }
        batch.delete(keys::staged_command(self.group, &id.0, &id.1));
    }
}

impl Component for Staging {
    fn delete_expired(&mut self, age_ms: u64, batch: &mut ApplyBatch) -> Result<(), StateError> {
        self.delete_if(|staged| staged.age_ms.saturating_add(STAGED_MS) < age_ms, batch);
        Ok(())
    }

    fn forget_tenant(&mut self, tenant: &str) {
        self.commands.retain(|id, _| id.0 != tenant);
        for kind in [Kind::Staged, Kind::BodyPart] {
            let (low, high) = keys::tenant_bounds(kind, self.group, tenant);
            self.pending.retain(|key, _| !(&low..&high).contains(&key));
        }
    }

    fn finish_batch(&mut self, _batch: &mut ApplyBatch) -> Result<(), StateError> {
        self.pending.clear();
        Ok(())
    }
}

impl StagedCommand {
    fn part_key(&self, group: GroupId, tenant: &str, id: &[u8; 16], part: u32) -> Vec<u8> {
        let Some(number) = self.text else { return keys::staged(group, tenant, id, part) };
        let since = TextRows::uploaded(number, 0).since;
        keys::uploaded_part(&keys::header(group, tenant, "", &[]), since, part)
    }

    fn is_abandoned(&self, age_ms: u64) -> bool {
        self.age_ms.saturating_add(ABANDONED_MS) < age_ms
    }

    fn has(&self, part: u32) -> bool {
        self.received[part as usize / 64] >> (part % 64) & 1 == 1
    }

    fn is_complete(&self) -> bool {
        (0..self.parts).all(|part| self.has(part))
    }

    fn encode(&self) -> Vec<u8> {
        let mut row = Vec::with_capacity(53);
        row.push(if self.text.is_some() { VERSION_OF_TEXT } else { VERSION });
        row.extend_from_slice(&self.age_ms.to_be_bytes());
        row.extend_from_slice(&self.length.to_be_bytes());
        row.extend_from_slice(&self.parts.to_be_bytes());
        for word in self.received.into_iter().chain(self.text) {
            row.extend_from_slice(&word.to_be_bytes());
        }
        row
    }

    fn decode(row: &[u8]) -> Result<Self, StateError> {
        let parts = || {
            let (text, row) = match row.split_first()? {
                (&VERSION, row) => (None, row),
                (&VERSION_OF_TEXT, row) => {
                    let (row, number) = row.split_last_chunk()?;
                    (Some(u64::from_be_bytes(*number)), row)
                }
                _ => return None,
            };
            let (age, row) = row.split_first_chunk()?;
            let (length, row) = row.split_first_chunk()?;
            let (parts, row) = row.split_first_chunk()?;
            let (words, rest) = row.as_chunks::<8>();
            let words: &[[u8; 8]; WORDS] = words.try_into().ok()?;
            rest.is_empty().then(|| Self {
                age_ms: u64::from_be_bytes(*age),
                length: u64::from_be_bytes(*length),
                parts: u32::from_be_bytes(*parts),
                received: words.map(u64::from_be_bytes),
                text,
            })
        };
        let staged = parts().filter(|staged| staged.parts as usize <= WORDS * 64);
        staged.ok_or(StateError::Row { what: ROW })
    }
}

/// The tenants that have abandoned staged commands at this age of the shard.
pub(crate) fn tenants_with_abandoned_commands(
    store: &StateStore,
    group: GroupId,
    age_ms: u64,
) -> Result<BTreeSet<String>, StateError> {
    let commands = read_commands(store, group)?.into_iter();
    Ok(commands.filter(|(_, staged)| staged.is_abandoned(age_ms)).map(|(id, _)| id.0).collect())
}

fn read_commands(
    store: &StateStore,
    group: GroupId,
) -> Result<BTreeMap<StagedId, StagedCommand>, StateError> {
    let mut commands = BTreeMap::new();
    store.for_each(keys::kind_bounds(group, Kind::Upload), |key, row| {
        let (tenant, id) = read_key(key)?;
        commands.insert((tenant.to_owned(), id), StagedCommand::decode(row)?);
        Ok(true)
    })?;
    Ok(commands)
}

fn read_key(key: &[u8]) -> Result<(&str, [u8; 16]), StateError> {
    keys::read_staged_command(key).map_err(|source| StateError::Key { what: ROW, source })
}

/// The lowest number of a text that begins in the entry with this index.
pub(crate) fn first_text_number(index: u64) -> u64 {
    index << 16
}

/// The request id of the staged command that a valid part belongs to.
fn request_id_of(part: &StagePart) -> Option<[u8; 16]> {
    if part.is_text {
        return part.upload.as_ref().try_into().ok().filter(|_| is_part_of_text(part));
    }
    // The number of parts must follow from the length, so that the reservation covers all parts.
    let sizes = (1..=STAGED_BYTES_MAX).contains(&part.length)
        && u64::from(part.parts) == part.length.div_ceil(STAGE_PIECE_BYTES as u64)
        && part.part < part.parts
        && (1..=STAGE_PIECE_BYTES).contains(&part.bytes.len());
    if sizes { part.upload.as_ref().try_into().ok() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_match_the_golden_bytes() {
        let staged = StagedCommand {
            age_ms: 0x0102,
            length: 3,
            parts: 66,
            received: [1, 2, 0, 4],
            text: None,
        };
        let bytes = [
            &[1_u8][..],
            &[0, 0, 0, 0, 0, 0, 1, 2],
            &[0, 0, 0, 0, 0, 0, 0, 3],
            &[0, 0, 0, 66],
            &[0, 0, 0, 0, 0, 0, 0, 1],
            &[0, 0, 0, 0, 0, 0, 0, 2],
            &[0; 8],
            &[0, 0, 0, 0, 0, 0, 0, 4],
        ];
        assert_eq!(staged.encode(), bytes.concat());
        assert_eq!(StagedCommand::decode(&staged.encode()).unwrap(), staged);
        let text = StagedCommand { text: Some(5), ..staged };
        assert_eq!(text.encode(), [&[2], &bytes.concat()[1..], &5_u64.to_be_bytes()].concat());
        assert_eq!(StagedCommand::decode(&text.encode()).unwrap(), text);
        assert!(staged.has(0) && staged.has(65) && !staged.has(1) && !staged.is_complete());
        for damaged in [&staged.encode()[..52], &[2; 53], &[staged.encode(), vec![0]].concat()] {
            assert!(matches!(StagedCommand::decode(damaged), Err(StateError::Row { what: ROW })));
        }
    }
}

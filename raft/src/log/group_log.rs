//! Writes one group's log for openraft.
//!
//! openraft's core awaits these calls, so none of them may wait for the disk, except `save_vote`,
//! which must. Truncation and purge return when they are applied in memory and queued. If the
//! process crashes before they are durable, the old entries reappear, as if it had crashed just
//! before the call. Later writes are queued after them, and therefore never survive without them.

use std::io;
use std::sync::Arc;
use std::time::Instant;

use bytes::{BufMut, BytesMut};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage, RaftLogStorageExt as _};
use openraft::vote::RaftLeaderId as _;
use openraft::{EntryPayload, OptionalSend};
use ranch_platform::host;
use ranch_proto::ReplicaId;
use tokio::sync::oneshot;

use super::crash_point::crash_point;
use super::error::LogError;
use super::group_state::GroupState;
use super::keys;
use super::latest_vote::{LatestVote, VoteWrite};
use super::queue::{QueueClosed, Write};
use super::reader::GroupLogReader;
use super::record::{self, RecordHash};
use super::store::LogStore;
use super::tail::{CachedEntry, Tail};
use crate::types::{Entry, LeaderId, LogId, Membership, Proposal, TypeConfig, Vote};

/// Initial capacity of the buffer for encoded records, which several appends share.
const RECORDS_CAPACITY: usize = 16 << 10;
/// Size of the length that precedes each record.
const LENGTH_BYTES: usize = 4;

/// The log of one group. While its replica runs, only openraft's core writes to it.
pub struct GroupLog {
    store: LogStore,
    state: Arc<GroupState>,
    /// Encoded records of the current append.
    records: BytesMut,
    /// Entries of the current append.
    staged: Vec<CachedEntry>,
}

impl GroupLog {
    pub(super) fn new(store: LogStore, state: Arc<GroupState>) -> Self {
        let records = BytesMut::with_capacity(RECORDS_CAPACITY);
        Self { store, state, records, staged: Vec::new() }
    }

    /// A handle to the replica's latest vote, which stays up to date.
    #[must_use]
    pub fn latest_vote(&self) -> LatestVote {
        LatestVote::new(&self.state)
    }

    /// Durably appends the entry with which openraft would initialize the group at `replica`. Does
    /// nothing unless the log is empty. The replica must not be running.
    ///
    /// # Errors
    /// When the store has been closed.
    pub async fn append_first_members(
        &mut self,
        replica: ReplicaId,
        members: &[ReplicaId],
    ) -> io::Result<()> {
        if self.get_log_state().await?.last_log_id.is_some() {
            return Ok(());
        }
        let voters = members.iter().map(|member| member.0).collect();
        let payload = EntryPayload::Membership(Membership::new_with_defaults(vec![voters], []));
        let log_id = LogId { leader_id: LeaderId::new(0, replica.0), index: 0 };
        self.blocking_append([Entry { log_id, payload }]).await.map_err(io::Error::other)
    }

    fn closed(&self) -> LogError {
        LogError::Closed { group: self.state.id }
    }

    /// Queues a write. The caller holds the lock of this group's tail, so that the queue has the
    /// same order as memory.
    fn queue(&self, tail: &Tail, write: Write) -> Result<(), LogError> {
        if tail.is_removed {
            return Err(self.closed());
        }
        self.store.shared().queue.push(write).map_err(|QueueClosed| self.closed())
    }

    /// Encodes entries into `records` and adds them to `staged`.
    fn stage(&mut self, entries: impl Iterator<Item = Entry>) -> Result<(), LogError> {
        self.staged.clear();
        self.records.clear();
        let mut prior = self.state.tail.lock().last_hash();
        let mut expected = None;
        for entry in entries {
            let index = entry.log_id.index;
            if let Some(expected) = expected.filter(|&expected| expected != index) {
                return Err(self.out_of_order(expected, index));
            }
            expected = Some(index + 1);
            let start = self.records.len();
            self.records.put_u32_le(0);
            record::encode_entry(&mut self.records, &entry, prior);
            let record = start + LENGTH_BYTES;
            let hash = RecordHash::of(&self.records[record..]);
            prior = Some(hash);
            let bytes = self.records.len() - record;
            // Fits into u32, because proposals and replication messages are limited to a few MiB.
            self.records[start..record].copy_from_slice(&(bytes as u32).to_le_bytes());
            self.staged.push(CachedEntry { entry, bytes, hash, append: 0 });
        }
        Ok(())
    }

    fn out_of_order(&self, expected: u64, found: u64) -> LogError {
        LogError::OutOfOrder { group: self.state.id, expected, found }
    }

    /// Reads the hash of the last record from the segments if it is not in memory, which happens
    /// only after a truncation of all cached entries. If the record cannot be read, the next one
    /// does not refer to it. The damage is reported when the entry is read.
    fn load_last_hash(&self, tail: &mut Tail) {
        let Some(index) = tail.last_index_without_hash() else { return };
        let key = keys::entry(self.state.id, index);
        if let Ok(Some(record)) = self.store.shared().segments.rows.get(&key) {
            tail.set_last_hash(RecordHash::of(&record));
        }
    }

    /// Queues the staged entries and adds them to the tail.
    fn submit(&mut self, done: IOFlushed<TypeConfig>) -> Result<(), LogError> {
        let records = self.records.split().freeze();
        share_payloads(&mut self.staged, &records);
        let first = self.staged.first().map(|cached| cached.entry.log_id.index);
        let mut tail = self.state.tail.lock();
        if let (Some(first), Some(expected)) = (first, tail.next_index())
            && first != expected
        {
            return Err(self.out_of_order(expected, first));
        }
        let first = first.unwrap_or(tail.end());
        let indexes = first..first + self.staged.len() as u64;
        let number = tail.next_append();
        let group = Arc::clone(&self.state);
        self.queue(&tail, Write::Append { group, number, indexes, records, done })?;
        self.store.shared().counters.record_append(self.staged.len());
        self.store.shared().cache.grow(tail.append(&mut self.staged));
        Ok(())
    }
}

/// Replaces the payloads by slices of the encoded records. Otherwise a small entry in the cache
/// could keep the whole network message in memory that it arrived in.
fn share_payloads(staged: &mut [CachedEntry], records: &bytes::Bytes) {
    let mut end = 0;
    for cached in staged {
        end += LENGTH_BYTES + cached.bytes;
        if let EntryPayload::Normal(Proposal(payload)) = &mut cached.entry.payload {
            // `record::encode_entry` puts a normal payload at the end of its record.
            let shared = records.slice(end - payload.len()..end);
            debug_assert_eq!(*payload, shared, "a payload must end its record");
            *payload = shared;
        }
    }
}

impl RaftLogStorage<TypeConfig> for GroupLog {
    type LogReader = GroupLogReader;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let tail = self.state.tail.lock();
        Ok(LogState { last_purged_log_id: tail.last_purged(), last_log_id: tail.last_log_id() })
    }

    async fn get_log_reader(&mut self) -> GroupLogReader {
        GroupLogReader::new(Arc::clone(self.store.shared()), Arc::clone(&self.state))
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let (done, saved) = oneshot::channel();
        let group = Arc::clone(&self.state);
        self.state.record_vote(*vote);
        let began = Instant::now();
        *self.state.vote_write.lock() = Some(VoteWrite { began, ended: None });
        {
            let tail = self.state.tail.lock();
            self.queue(&tail, Write::Vote { group, vote: *vote, done })?;
        }
        saved.await.map_err(|_| self.closed())?;
        *self.state.vote_write.lock() = Some(VoteWrite { began, ended: Some(Instant::now()) });
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.state.set_committed(committed);
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.state.committed())
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<TypeConfig>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.store.shared().queue.wait_for_capacity().await;
        self.stage(entries.into_iter())?;
        Ok(self.submit(callback)?)
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let mut tail = self.state.tail.lock();
        let (removed, freed) = tail.truncate(last_log_id);
        self.store.shared().cache.shrink(freed);
        if !removed.is_empty() {
            host::reached("a log is truncated");
            let group = Arc::clone(&self.state);
            self.state.begin_truncation();
            self.queue(&tail, Write::Truncate { group, removed })?;
            self.load_last_hash(&mut tail);
        }
        drop(tail);
        crash_point("log_truncate_queued");
        Ok(())
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        let mut tail = self.state.tail.lock();
        if let Some((removed, freed)) = tail.purge(log_id) {
            self.store.shared().cache.shrink(freed);
            let group = Arc::clone(&self.state);
            self.queue(&tail, Write::Purge { group, removed, upto: log_id })?;
        }
        drop(tail);
        crash_point("log_purge_queued");
        Ok(())
    }
}

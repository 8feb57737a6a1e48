//! Reads one group's log, for replication, for apply and at startup.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use openraft::{EntryPayload, OptionalSend, RaftLogReader};
use ranch_platform::host;

use super::error::{DamagedRow, LogError};
use super::group_state::GroupState;
use super::keys;
use super::record::ChainDecoder;
use super::recovery::engine_error;
use super::store::Shared;
use super::tail::ReadPlan;
use crate::types::{Entry, Proposal, TypeConfig, Vote};

/// Reads a group's log. Cheap to clone.
#[derive(Clone)]
pub struct GroupLogReader {
    shared: Arc<Shared>,
    state: Arc<GroupState>,
}

impl GroupLogReader {
    pub(super) fn new(shared: Arc<Shared>, state: Arc<GroupState>) -> Self {
        Self { shared, state }
    }

    /// Approximate size of the entries after `index`.
    pub(crate) fn bytes_after(&self, index: u64) -> u64 {
        self.state.tail.lock().bytes_after(index)
    }

    /// Reads the existing entries in `range` in parts of limited size, because together they may
    /// not fit in memory.
    pub async fn read_in_parts(
        &self,
        range: Range<u64>,
    ) -> impl Stream<Item = io::Result<Entry>> + Send + use<> {
        let first = self.read(range.clone(), Some(self.shared.options.read_bytes_max)).await;
        let (first, rest) = match first {
            Ok(entries) => {
                let next = entries.last().map_or(range.end, |last| last.log_id.index + 1);
                (entries.into_iter().map(Ok).collect(), next..range.end)
            }
            Err(error) => (vec![Err(error)], 0..0),
        };
        let state = (self.clone(), rest);
        let rest = stream::try_unfold(state, |(reader, rest)| reader.next_part(rest));
        let rest = rest.map_ok(|part| stream::iter(part.into_iter().map(Ok))).try_flatten();
        stream::iter(first).chain(rest)
    }

    /// Reads the existing entries in `range`. With `bytes_max`, reads as many as fit, but at least
    /// one.
    async fn read(&self, range: Range<u64>, bytes_max: Option<usize>) -> io::Result<Vec<Entry>> {
        loop {
            let mut plan = self.state.tail.lock().plan_read(range.clone(), bytes_max);
            if plan.disk.is_empty() {
                self.shared.counters.record_read(plan.cached.len(), 0);
                return Ok(plan.cached);
            }
            let read = self.read_disk(&plan, bytes_max).await;
            if !self.state.tail.lock().is_current(&plan) {
                // Read again: after a truncation or purge, the entries may be a mixture of two
                // logs.
                continue;
            }
            let mut entries = read?;
            self.shared.counters.record_read(plan.cached.len(), entries.len());
            entries.append(&mut plan.cached);
            return Ok(entries);
        }
    }

    /// Reads from the database on a blocking thread. Only replicas that lag need this.
    async fn read_disk(&self, plan: &ReadPlan, bytes_max: Option<usize>) -> io::Result<Vec<Entry>> {
        let reader = self.clone();
        let plan = ReadPlan { disk: plan.disk.clone(), cached: Vec::new(), ..*plan };
        let read = host::spawn_blocking(move || {
            let scanned = reader.scan(plan.disk.clone(), bytes_max);
            // The entries are not damaged if they were purged or truncated in the meantime.
            if let Err(error) = &scanned
                && reader.state.tail.lock().is_current(&plan)
            {
                reader.shared.record_damage(error);
            }
            scanned
        });
        Ok(read.await.map_err(io::Error::other)??)
    }

    fn scan(&self, indexes: Range<u64>, bytes_max: Option<usize>) -> Result<Vec<Entry>, LogError> {
        let path = || self.shared.path.clone();
        let group = self.state.id;
        let (from, to) = keys::entry_bounds(group, indexes.start, indexes.end);
        let mut entries = Vec::new();
        let mut expected = indexes.start;
        let mut bytes = 0;
        let mut is_full = false;
        let mut fault = None;
        let mut chain = ChainDecoder::default();
        let scanned = self.shared.segments.rows.scan(&from, &to, &mut |key, value| {
            bytes += value.len();
            is_full = !entries.is_empty() && bytes_max.is_some_and(|max| bytes > max);
            if is_full || key != keys::entry(group, expected) {
                return false;
            }
            match chain.decode_next(&Bytes::copy_from_slice(value), expected) {
                Ok(entry) => entries.push(entry),
                Err(found) => fault = Some(found),
            }
            expected += 1;
            fault.is_none()
        });
        scanned.map_err(|source| engine_error(&self.shared.path, "reading", source))?;
        if let Some(fault) = fault {
            let row = DamagedRow::Entry(group, expected - 1);
            return Err(LogError::Damaged { path: path(), row, fault });
        }
        if expected != indexes.end && !is_full {
            return Err(LogError::Hole { path: path(), group, expected, found: None });
        }
        Ok(entries)
    }

    /// Converts the bounds of a range.
    fn indexes<RB: RangeBounds<u64>>(range: &RB) -> Range<u64> {
        let start = match range.start_bound() {
            Bound::Included(&index) => index,
            Bound::Excluded(&index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(&index) => index.saturating_add(1),
            Bound::Excluded(&index) => index,
            Bound::Unbounded => u64::MAX,
        };
        start..end
    }

    /// Reads the next part of a stream, as a step of [`stream::try_unfold`]. `rest` is the range
    /// that the stream has not read yet.
    async fn next_part(
        self,
        rest: Range<u64>,
    ) -> io::Result<Option<(Vec<Entry>, (Self, Range<u64>))>> {
        let entries = self.read(rest.clone(), Some(self.shared.options.read_bytes_max)).await?;
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
            return Ok(None);
        };
        if first.log_id.index != rest.start {
            let found = Some(first.log_id.index);
            let path = self.shared.path.clone();
            let group = self.state.id;
            Err(LogError::Hole { path, group, expected: rest.start, found })?;
        }
        let rest = last.log_id.index + 1..rest.end;
        Ok(Some((entries, (self, rest))))
    }
}

impl RaftLogReader<TypeConfig> for GroupLogReader {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> Result<Vec<Entry>, io::Error>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        self.read(Self::indexes(&range), None).await
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.state.tail.lock().vote)
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        let mut entries = self.read(start..end, Some(self.shared.options.read_bytes_max)).await?;
        if entries.first().is_some_and(|first| first.log_id.index != start) {
            // The first entries were purged in the meantime. openraft assumes that the result
            // begins at `start`, so later entries would leave a hole at the follower. Without
            // entries it sends a heartbeat, and then notices that the follower needs a snapshot.
            entries.clear();
        }
        Ok(entries)
    }

    /// Leaves all proposals empty. openraft calls this only to apply entries, and keeps thousands
    /// of them in memory, whatever their size. The state adapter reads the proposals itself.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let range = Self::indexes(&range);
        self.read_in_parts(range).await.map_ok(|mut entry| {
            if let EntryPayload::Normal(proposal) = &mut entry.payload {
                *proposal = Proposal(Bytes::new());
            }
            entry
        })
    }
}

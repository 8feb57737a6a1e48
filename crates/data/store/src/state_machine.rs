//! The state machine of a group applies entries, sends their results, and builds and installs
//! snapshots.
//!
//! This file is about order, batches and durability. A [`Machine`] defines what entries mean.
//! Answers are sent, and readers see the new state, only after the batch has been written.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt, Stream, StreamExt, TryFutureExt as _};
use ranch_platform::host;
use ranch_proto::ids::GroupId;
use ranch_proto::schema::entry::Payload;
use ranch_proto::schema::{LogId, SnapshotMeta, StoredMembership};
use ranch_raft::{AppliedPosition, Entry, Snapshot};

use crate::db::apply::applied::{decode_applied, nothing_applied};
use crate::db::apply::machine::{ApplyResult, Machine, SHORT_ALIGNMENT};
use crate::db::apply::progress::Progress;
use crate::db::apply::run_blocking::run_blocking;
use crate::db::inbox::InboxSlot;
use crate::db::read::rows_read;
use crate::db::store::{StateStore, crash_point};
use crate::db::write::batch::{ApplyBatch, SLOW_BYTES};
use crate::error::{SnapshotFault, StateError};
use crate::history::change_waiters::Waiters;
use crate::keys;
use crate::meta::{MetaFeed, MetaMachine};
use crate::read::reader::ShardReader;
use crate::scrolls::shard_totals::ShardTotals;
use crate::shard::ShardMachine;
use crate::snapshot::{self, SnapshotHandle};

/// Opens a machine from the rows in the database: at the start, and after a snapshot is installed.
type OpenMachine = Arc<dyn Fn() -> Result<Box<dyn Machine>, StateError> + Send + Sync>;

/// The state machine of one group.
pub struct StateMachine {
    store: Arc<StateStore>,
    group: GroupId,
    progress: Arc<Progress>,
    inbox: Arc<InboxSlot>,
    open_machine: OpenMachine,
    machine: Box<dyn Machine>,
    applied: SnapshotMeta,
    membership_changed: bool,
    batch_bytes_max: usize,
    /// The most rows, and the most bytes, that an entry has read.
    read_max: (u64, u64),
    /// The processor time of each proposal in the current batch, for metrics.
    entry_times: Vec<Duration>,
}

impl StateMachine {
    /// Opens the state machine of a shard, and a reader for its state. Blocks on the disk.
    ///
    /// # Errors
    /// When a row cannot be read or decoded.
    pub fn shard(
        store: &Arc<StateStore>,
        group: GroupId,
    ) -> Result<(Self, ShardReader), StateError> {
        let (totals, waiters) = (Arc::<ShardTotals>::default(), Arc::<Waiters>::default());
        let open_machine: OpenMachine = {
            let (store, totals, waiters) =
                (Arc::clone(store), Arc::clone(&totals), Arc::clone(&waiters));
            Arc::new(move || Ok(Box::new(ShardMachine::open(&store, group, &totals, &waiters)?)))
        };
        let machine = Self::new(store, group, open_machine)?;
        let progress = Arc::clone(&machine.progress);
        let reader = ShardReader::new(Arc::clone(store), progress, totals, waiters);
        Ok((machine, reader))
    }

    /// Opens the state machine of the meta group. It fills `feed` with the stored directory, and
    /// keeps it up to date. Blocks on the disk.
    ///
    /// # Errors
    /// As [`StateMachine::shard`].
    pub fn meta(store: &Arc<StateStore>, feed: Arc<MetaFeed>) -> Result<Self, StateError> {
        let open_machine: OpenMachine = {
            let store = Arc::clone(store);
            Arc::new(move || Ok(Box::new(MetaMachine::open(&store, &feed)?)))
        };
        Self::new(store, GroupId::META, open_machine)
    }

    /// Records any damage found while opening: without the record, every start of the node would
    /// fail here.
    fn new(
        store: &Arc<StateStore>,
        group: GroupId,
        open_machine: OpenMachine,
    ) -> Result<Self, StateError> {
        let machine = Self::open(store, group, open_machine);
        machine.inspect_err(|error| store.record_damage(error))
    }

    fn open(
        store: &Arc<StateStore>,
        group: GroupId,
        open_machine: OpenMachine,
    ) -> Result<Self, StateError> {
        let applied = match store.get(&keys::applied(group))? {
            Some(row) => decode_applied(&row)?,
            None => nothing_applied(),
        };
        let progress = Arc::new(Progress::new(group, applied.clone()));
        let machine = open_machine()?;
        store.register(&progress);
        Ok(Self {
            store: Arc::clone(store),
            group,
            progress,
            inbox: store.inboxes.slot(group),
            open_machine,
            machine,
            applied,
            membership_changed: false,
            batch_bytes_max: 0,
            read_max: (0, 0),
            entry_times: Vec::new(),
        })
    }

    /// The most memory that a batch has held since the machine was opened, in bytes: its entries,
    /// the texts that they loaded, and its rows.
    pub fn batch_bytes_max(&self) -> usize {
        self.batch_bytes_max
    }

    /// The highest value of each cost since the machine was opened.
    pub fn costs_max(&self) -> [(host::Cost, u64); 3] {
        [
            (host::Cost::RowsRead, self.read_max.0),
            (host::Cost::BytesRead, self.read_max.1),
            (host::Cost::BytesHeld, self.batch_bytes_max as u64),
        ]
    }

    /// The last applied entry, and the membership at that entry.
    pub fn applied(&self) -> &SnapshotMeta {
        &self.applied
    }

    /// Applies entries in as few batches as possible, outside of Raft: for tools and tests. Blocks
    /// on the disk.
    ///
    /// # Errors
    /// When an entry cannot be applied. The state machine must not be used after that.
    pub fn replay(
        &mut self,
        entries: impl IntoIterator<Item = Entry>,
    ) -> Result<Vec<ApplyResult>, StateError> {
        let mut answers = Vec::new();
        let mut batch = ApplyBatch::default();
        for entry in entries {
            if self.begins_batch(&entry) {
                self.commit(std::mem::take(&mut batch))?;
            }
            answers.push(self.apply_entry(entry, &mut batch)?);
            if batch.is_full() {
                self.commit(std::mem::take(&mut batch))?;
            }
        }
        self.commit(batch)?;
        Ok(answers)
    }

    fn apply_entry(
        &mut self,
        entry: Entry,
        batch: &mut ApplyBatch,
    ) -> Result<ApplyResult, StateError> {
        self.check_order(&entry.log_id)?;
        let answer = match entry.payload {
            Payload::Blank(_) => {
                batch.count_entry(0);
                ApplyResult::Nothing
            }
            Payload::Normal(proposal) => {
                batch.count_entry(proposal.len());
                let is_slow = proposal.len() >= SLOW_BYTES;
                let apply = || {
                    rows_read::measure(&mut self.read_max, || {
                        self.machine.apply(entry.log_id.index, proposal, batch)
                    })
                };
                let (answer, took) =
                    host::processor_time(|| if is_slow { run_blocking(apply) } else { apply() });
                self.entry_times.push(took);
                answer?
            }
            Payload::Membership(membership) => {
                batch.count_entry(0);
                self.applied.membership = Some(StoredMembership {
                    log_id: Some(entry.log_id),
                    membership: Some(membership),
                });
                self.membership_changed = true;
                ApplyResult::Nothing
            }
        };
        self.applied.last = Some(entry.log_id);
        Ok(answer)
    }

    fn check_order(&self, id: &LogId) -> Result<(), StateError> {
        match self.applied.last {
            Some(last) if id.index != last.index + 1 => {
                Err(StateError::OutOfOrder { applied: last.index, found: id.index })
            }
            _ => Ok(()),
        }
    }

    /// Whether this entry must begin a new batch.
    fn begins_batch(&self, entry: &Entry) -> bool {
        let index = entry.log_id.index;
        let is_required = match &entry.payload {
            Payload::Normal(proposal) => self.machine.begins_batch(proposal),
            Payload::Blank(_) | Payload::Membership(_) => false,
        };
        index.is_multiple_of(SHORT_ALIGNMENT)
            || self.progress.barriers().is_just_before(index)
            || is_required
    }

    /// Pauses for threads that need the rows as they are now.
    fn pause_at_barriers(&self) {
        let applied = self.progress.applied();
        if self.progress.barriers().is_reached(applied) {
            run_blocking(|| self.progress.barriers().pause(applied));
        }
    }

    /// Runs `work`, and records the damage that it finds.
    fn recording_damage<T>(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<T, StateError>,
    ) -> Result<T, StateError> {
        let result = work(self);
        result.inspect_err(|error| self.store.record_damage(error))
    }

    fn commit(&mut self, batch: ApplyBatch) -> Result<(), StateError> {
        let (written, took) = host::processor_time(|| {
            if batch.is_slow() { run_blocking(|| self.write(batch)) } else { self.write(batch) }
        });
        self.store.apply_times.record(&self.entry_times, took);
        self.entry_times.clear();
        written
    }

    fn write(&mut self, mut batch: ApplyBatch) -> Result<(), StateError> {
        let Some(last) = self.applied.last else { return Ok(()) };
        if batch.is_empty() {
            return Ok(());
        }
        self.machine.finish_batch(&mut batch)?;
        self.batch_bytes_max = self.batch_bytes_max.max(batch.bytes());
        if let Some(simulator) = host::simulator() {
            simulator.record_cost(host::Cost::BytesHeld, batch.bytes() as u64);
        }
        self.progress.begin_write(&self.applied);
        crash_point("state-before-apply-write");
        let write = || batch.write(&self.store, self.group, &self.applied);
        self.inbox.without_inbox(&self.store, self.group, write)?;
        crash_point("state-after-apply-write");
        let changed = std::mem::take(&mut self.membership_changed);
        let membership = if changed { self.applied.membership.clone() } else { None };
        self.progress.position().advance(last, membership);
        self.machine.publish();
        self.pause_at_barriers();
        Ok(())
    }
}

impl ranch_raft::StateMachine for StateMachine {
    type Output = ApplyResult;
    type SnapshotData = SnapshotHandle;

    fn position(&self) -> &Arc<AppliedPosition> {
        self.progress.position()
    }

    /// Applies entries in batches, and responds after each batch is written.
    async fn apply<R: Send>(
        &mut self,
        entries: impl Stream<Item = io::Result<(Entry, Option<R>)>> + Send + Unpin,
        respond: impl Fn(R, ApplyResult) + Send,
    ) -> io::Result<()> {
        let mut entries = entries.fuse();
        let mut batch = ApplyBatch::default();
        let mut answers = Vec::new();
        let mut permit = None;
        let mut next = entries.next().await;
        while let Some(item) = next {
            let (entry, responder) = item?;
            if permit.is_none() && batch.bytes() + entry.payload_bytes() >= SLOW_BYTES {
                // The semaphore is never closed, which is the only reason to fail.
                permit = Arc::clone(&self.store.large_batches).acquire_owned().await.ok();
            }
            let answer = self.recording_damage(|machine| machine.apply_entry(entry, &mut batch))?;
            if let Some(responder) = responder {
                answers.push((responder, answer));
            }
            let full = batch.is_full();
            next = if full { None } else { entries.next().now_or_never().flatten() };
            // The answers to small entries do not wait for a large one.
            let continues = matches!(&next, Some(Ok((entry, _))) if !self.begins_batch(entry)
                && (permit.is_some() || entry.payload_bytes() < SLOW_BYTES));
            if !continues {
                let ended = std::mem::take(&mut batch);
                self.recording_damage(|machine| machine.commit(ended))?;
                permit = None;
                answers.drain(..).for_each(|(responder, answer)| respond(responder, answer));
            }
            if next.is_none() {
                next = entries.next().await;
            }
        }
        Ok(())
    }

    fn can_build_snapshot(&self) -> bool {
        self.progress.durable_meta().last.is_some()
    }

    fn build_snapshot(
        &self,
        flush: bool,
    ) -> impl Future<Output = io::Result<Snapshot<SnapshotHandle>>> + Send + use<> {
        snapshot::build(Arc::clone(&self.store), Arc::clone(&self.progress), flush).err_into()
    }

    fn current_snapshot(&self) -> Option<Snapshot<SnapshotHandle>> {
        let meta = self.progress.snapshot()?;
        Some(Snapshot { meta, data: SnapshotHandle::local(&self.store, self.group) })
    }

    fn can_install(handle: &SnapshotHandle) -> bool {
        handle.is_current()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        handle: SnapshotHandle,
    ) -> io::Result<()> {
        let store = Arc::clone(&self.store);
        let open_machine = Arc::clone(&self.open_machine);
        let group = self.group;
        let expected = meta.clone();
        self.machine.before_snapshot();
        self.progress.begin_write(meta);
        let task = host::spawn_blocking(move || {
            let received = handle.receive_in(&store, group)?;
            if received.meta != expected {
                return Err(StateError::Snapshot(SnapshotFault::Meta));
            }
            received.install()?;
            open_machine()
        });
        let lost = |_| StateError::ThreadLost { action: "install a snapshot" };
        let opened = task.await.map_err(lost)?;
        self.machine = opened.inspect_err(|error| self.store.record_damage(error))?;
        self.applied = meta.clone();
        self.progress.install(meta);
        self.machine.publish();
        self.pause_at_barriers();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use ranch_proto::Command;
    use ranch_proto::schema::ShardEntry;
    use ranch_raft::StateMachine as _;

    use super::*;
    use crate::db::options::StateOptions;

    fn entry(index: u64, bytes: usize) -> Entry {
        let commands = vec![Command { tenant: "t".repeat(bytes), ..Command::default() }];
        let entry = ShardEntry { version: 1, stamp_ms: 1, commands, clock: None }.encode_to_vec();
        let payload = Payload::Normal(entry.into());
        Entry { log_id: LogId { term: 1, leader: 1, index }, payload }
    }

    #[tokio::test]
    async fn only_large_batches_wait_for_those_of_other_groups() {
        let dir = tempfile::tempdir().unwrap();
        let options = StateOptions { large_batches_max: 1, ..StateOptions::default() };
        let store = StateStore::open(dir.path(), options).unwrap();
        let (mut machine, reader) = StateMachine::shard(&store, GroupId(1)).unwrap();
        let other_group = store.large_batches.try_acquire().unwrap();
        let entries = [entry(1, 1), entry(2, SLOW_BYTES)].map(|entry| Ok((entry, None)));
        let mut applying = Box::pin(machine.apply(futures_util::stream::iter(entries), |(), _| ()));
        assert!((&mut applying).now_or_never().is_none());
        assert_eq!(reader.applied(), 1);
        drop(other_group);
        applying.await.unwrap();
        assert_eq!((reader.applied(), store.large_batches.available_permits()), (2, 1));
    }
}

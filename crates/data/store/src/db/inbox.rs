//! The inbox of a group holds the changes that an unfinished snapshot makes to its rows. It
//! outlives transfers and restarts; see docs/decisions/019.
//!
//! New parts are stored under their final keys, each with a receipt. All other changes are in
//! [`Tables`]. The group's own rows do not change while it has an inbox.
//!
//! Applying an entry therefore discards the inbox first, and so does sending a snapshot. Received
//! parts are never hashed or sent.

mod install;
mod tables;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::{fmt, fs, io};

pub(crate) use install::SealedInbox;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use ranch_platform::host;
use ranch_proto::ids::GroupId;
use rocksdb::{DB, WriteBatch};
use tables::Tables;
pub(crate) use tables::table_error;

use crate::db::apply::run_blocking::run_blocking;
use crate::db::disk::deleted_rows::DeletedRows;
use crate::db::read::view::View;
use crate::db::store::StateStore;
use crate::error::{SnapshotFault, StateError};
use crate::keys::{self, Kind};

/// Bytes of rows after which an inbox is saved, unless its transfer sets another limit.
pub(crate) const UNSAVED_BYTES_MAX: u64 = 32 << 20;

/// The inboxes of a node.
pub(crate) struct Inboxes {
    dir: PathBuf,
    slots: Mutex<HashMap<GroupId, Arc<InboxSlot>>>,
}

/// Orders the changes to a group's inbox and the writes of its state machine.
#[derive(Default)]
pub(crate) struct InboxSlot {
    state: Mutex<State>,
    /// Disk space that the running transfer still needs, in bytes.
    reserved_bytes: AtomicU64,
    has_failed_verification: AtomicBool,
}

#[derive(Default)]
struct State {
    /// Identifies the only [`Inbox`] that may write.
    epoch: u64,
    /// Whether the disk is known to have no inbox.
    is_clear: bool,
    /// Whether the inbox is complete, and on its way to the state machine.
    is_sealed: bool,
    tables: Option<Tables>,
}

/// One transfer's access to an inbox. A later transfer takes it over. All methods block.
pub(crate) struct Inbox {
    pub(crate) store: Arc<StateStore>,
    pub(crate) group: GroupId,
    slot: Arc<InboxSlot>,
    epoch: u64,
}

impl Inboxes {
    pub(super) fn new(dir: PathBuf) -> Self {
        Self { dir, slots: Mutex::default() }
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn slot(&self, group: GroupId) -> Arc<InboxSlot> {
        Arc::clone(self.slots.lock().entry(group).or_default())
    }
}

impl InboxSlot {
    /// Discards the inbox, and runs `write` before another one can begin.
    pub(crate) fn without_inbox(
        &self,
        store: &StateStore,
        group: GroupId,
        write: impl FnOnce() -> Result<(), StateError>,
    ) -> Result<(), StateError> {
        let mut state = self.state.try_lock().unwrap_or_else(|| run_blocking(|| self.state.lock()));
        if !state.is_clear {
            run_blocking(|| self.discard(&mut state, store, group))?;
        }
        write()
    }

    fn unsealed(&self) -> Result<MutexGuard<'_, State>, StateError> {
        let state = self.state.lock();
        if state.is_sealed { Err(SnapshotFault::Superseded.into()) } else { Ok(state) }
    }

    fn discard(
        &self,
        state: &mut State,
        store: &StateStore,
        group: GroupId,
    ) -> Result<(), StateError> {
        *state = State { epoch: state.epoch + 1, ..State::default() };
        self.reserved_bytes.store(0, Relaxed);
        remove_dir(&store.inbox_dir(group)?)?;
        // The parts need no mark: the replica has yet to reach any entry that erases them.
        store.for_each(keys::inbox_notes(&keys::shard_bounds(group)), |receipt, size| {
            store.delete_received(keys::noted_key(receipt), noted_size(size)?).map(|()| true)
        })?;
        state.is_clear = true;
        Ok(())
    }
}

impl Inbox {
    pub(crate) fn open(store: &Arc<StateStore>, group: GroupId) -> Result<Self, StateError> {
        if !store.has_space_to_flush() {
            return Err(SnapshotFault::NoSpace { missing_bytes: store.unflushed_bytes() }.into());
        }
        let slot = store.inboxes.slot(group);
        let mut state = slot.unsealed()?;
        (state.epoch, state.is_clear) = (state.epoch + 1, false);
        // Otherwise a restart would apply entries again, which discards the inbox.
        store.flush()?;
        let dir = store.inbox_dir(group)?;
        let kept = match state.tables.take() {
            Some(mut tables) => tables.save().map(|()| tables.resumed()),
            None => Tables::open(&dir),
        };
        let tables = kept.or_else(|error| {
            tracing::warn!(%group, %error, "receiving the rows of a snapshot again");
            remove_dir(&dir).and_then(|()| Tables::open(&dir))
        })?;
        if tables.is_resumed {
            host::reached("a snapshot finds the stage of an earlier one");
        }
        let epoch = state.epoch;
        state.tables = Some(tables);
        drop(state);
        Ok(Self { store: Arc::clone(store), group, slot, epoch })
    }

    fn state(&self) -> Result<MutexGuard<'_, State>, StateError> {
        let state = self.slot.state.lock();
        if state.epoch == self.epoch { Ok(state) } else { Err(SnapshotFault::Superseded.into()) }
    }

    fn tables(&self) -> Result<MappedMutexGuard<'_, Tables>, StateError> {
        let tables = MutexGuard::try_map(self.state()?, |state| state.tables.as_mut());
        tables.map_err(|_| SnapshotFault::Superseded.into())
    }

    /// The saved tables: new rows, and a [note](keys::inbox_note) for each deleted one. Hold them
    /// only briefly, because a new inbox cannot open its tables before these are closed.
    pub(crate) fn saved(&self) -> Result<Arc<DB>, StateError> {
        Ok(Arc::clone(&self.tables()?.db))
    }

    /// Fails if the inbox has been discarded or taken over, or the node is stopping.
    pub(crate) fn check(&self) -> Result<(), StateError> {
        if self.store.writer.is_closing() {
            return Err(SnapshotFault::Interrupted.into());
        }
        self.state().map(drop)
    }

    /// Stores a row. Except for new parts, keys must ascend until the tables are saved.
    pub(crate) fn put(&self, key: &[u8], value: &[u8]) -> Result<(), StateError> {
        let mut tables = self.tables()?;
        tables.unsaved_bytes += (key.len() + value.len()) as u64;
        let is_new_part =
            is_part(key) && (self.has_receipt(key)? || self.store.get(key)?.is_none());
        if is_new_part {
            let mut batch = WriteBatch::default();
            batch.put(key, value);
            batch.put(keys::inbox_note(key), (value.len() as u64).to_be_bytes());
            tables.has_unsaved_parts = true;
            self.store.write(batch)?;
        } else {
            tables.put(key, value)?;
        }
        self.save_if_full(&mut tables)
    }

    /// Stores the deletion of a row whose value has `size` bytes.
    pub(crate) fn delete(&self, key: &[u8], size: u64) -> Result<(), StateError> {
        let mut tables = self.tables()?;
        tables.unsaved_bytes += key.len() as u64;
        if is_part(key) && self.has_receipt(key)? {
            self.store.delete_received(key, size)?;
        } else {
            host::reached("a snapshot deletes a row");
            tables.delete(key, size)?;
        }
        self.save_if_full(&mut tables)
    }

    fn has_receipt(&self, key: &[u8]) -> Result<bool, StateError> {
        Ok(self.store.get(&keys::inbox_note(key))?.is_some())
    }

    /// Limits the size of a table, and what a crash loses.
    pub(crate) fn save_every(&self, bytes: u64) -> Result<(), StateError> {
        self.tables().map(|mut tables| tables.unsaved_bytes_max = bytes)
    }

    fn save_if_full(&self, tables: &mut Tables) -> Result<(), StateError> {
        if tables.unsaved_bytes < tables.unsaved_bytes_max { Ok(()) } else { self.save_in(tables) }
    }

    /// Makes all changes durable and readable.
    pub(crate) fn save(&self) -> Result<(), StateError> {
        self.save_in(&mut *self.tables()?)
    }

    /// The same without the parts, which saves a flush.
    pub(crate) fn save_tables(&self) -> Result<(), StateError> {
        self.tables()?.save()
    }

    fn save_in(&self, tables: &mut Tables) -> Result<(), StateError> {
        tables.save()?;
        if std::mem::take(&mut tables.has_unsaved_parts) { self.store.flush() } else { Ok(()) }
    }

    /// Drops the tables, which ends the transfer. The parts stay.
    pub(crate) fn drop_tables(&self) -> Result<(), StateError> {
        self.state()?.tables.take().map_or(Ok(()), Tables::remove)
    }

    /// Reserves `bytes` if they fit into `free_bytes` along with the other transfers and `floor`.
    pub(crate) fn reserve(
        &self,
        bytes: u64,
        free_bytes: u64,
        floor: u64,
    ) -> Result<(), StateError> {
        let _state = self.state()?;
        let slots = self.store.inboxes.slots.lock();
        self.slot.reserved_bytes.store(0, Relaxed);
        let others: u64 = slots.values().map(|slot| slot.reserved_bytes.load(Relaxed)).sum();
        let missing_bytes = (floor + others + bytes).saturating_sub(free_bytes);
        if missing_bytes > 0 {
            return Err(SnapshotFault::NoSpace { missing_bytes }.into());
        }
        self.slot.reserved_bytes.store(bytes, Relaxed);
        Ok(())
    }

    /// Whether the last verification in this process has failed.
    pub(crate) fn has_failed_verification(&self) -> &AtomicBool {
        &self.slot.has_failed_verification
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        let Ok(mut state) = self.state() else { return };
        state.is_sealed = false;
        self.slot.reserved_bytes.store(0, Relaxed);
        if let Err(error) = state.tables.as_mut().map_or(Ok(()), Tables::save) {
            state.tables = None;
            tracing::warn!(group = %self.group, %error, "cannot close an unfinished snapshot");
        }
    }
}

impl fmt::Debug for Inbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stage").field("group", &self.group).finish_non_exhaustive()
    }
}

impl StateStore {
    /// A view in which a group has no received parts, for sending its rows. Discards its inbox.
    pub(crate) fn view_without_inbox(&self, group: GroupId) -> Result<View<'_>, StateError> {
        let slot = self.inboxes.slot(group);
        let mut state = slot.unsealed()?;
        if !state.is_clear {
            slot.discard(&mut state, self, group)?;
        }
        Ok(View::snapshot(self))
    }

    /// Frees what a group has received of an unfinished snapshot. Blocks on the disk.
    pub fn discard_inbox(&self, group: GroupId) -> Result<(), StateError> {
        self.view_without_inbox(group).map(drop)
    }

    /// Removes the tables that do not belong to the current rows of a group.
    pub(super) fn remove_stale_inboxes(&self) -> Result<(), StateError> {
        let root = self.inboxes.dir();
        fs::create_dir_all(root).map_err(StateError::io("create", root))?;
        for entry in fs::read_dir(root).map_err(StateError::io("read", root))? {
            let entry = entry.map_err(StateError::io("read", root))?;
            let (name, path) = (entry.file_name(), entry.path());
            let group = name.to_str().and_then(|name| name.split_once('-')?.0.parse().ok());
            // The state machine reports an applied row that cannot be read.
            let current = group.and_then(|group| self.inbox_dir(GroupId(group)).ok());
            if path.is_dir() && current.as_ref() != Some(&path) {
                remove_dir(&path)?;
            }
        }
        Ok(())
    }

    fn inbox_dir(&self, group: GroupId) -> Result<PathBuf, StateError> {
        Ok(self.inboxes.dir.join(format!("{}-{}", group.0, self.applied_index(group)?)))
    }

    /// Deletes a received part and its receipt.
    fn delete_received(&self, key: &[u8], size: u64) -> Result<(), StateError> {
        let (mut batch, mut deleted) = (WriteBatch::default(), DeletedRows::default());
        batch.delete(key);
        batch.delete(keys::inbox_note(key));
        deleted.add(key, Some(size));
        self.write(batch).map(|()| self.record_deleted(deleted))
    }
}

/// Whether a group's key range holds received parts, which other replicas do not have at its index.
pub(crate) fn has_receipts(view: &View<'_>, group: GroupId) -> Result<bool, StateError> {
    let mut receipts = view.rows(keys::inbox_notes(&keys::shard_bounds(group)));
    receipts.seek_to_first();
    receipts.status().map_err(StateError::engine("read rows"))?;
    Ok(receipts.key().is_some())
}

/// Decodes the value of a note: the size of its row's value.
pub(crate) fn noted_size(note: &[u8]) -> Result<u64, StateError> {
    note.try_into().map(u64::from_be_bytes).map_err(|_| StateError::Row { what: "stage" })
}

pub(crate) fn is_part(key: &[u8]) -> bool {
    keys::without_group(key).first() == Some(&(Kind::Part as u8))
}

fn remove_dir(dir: &Path) -> Result<(), StateError> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(StateError::io("remove", dir)),
    }
}

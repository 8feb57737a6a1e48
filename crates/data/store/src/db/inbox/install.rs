//! Installs a complete inbox. One record in the database's manifest adds its tables and deletes its
//! receipts, so a crash leaves either the old rows and the inbox, or the new rows.
//!
//! An error during the installation stops the replica. So [`Inbox::seal`] does all that can be done
//! before.

use std::path::PathBuf;

use ranch_proto::schema::SnapshotMeta;
use rocksdb::{IngestExternalFileOptions, IteratorMode};

use super::{Inbox, State, has_receipts, noted_size, table_error};
use crate::db::apply::applied::decode_applied;
use crate::db::disk::deleted_rows::DeletedRows;
use crate::db::disk::last_marks::MissedMarks;
use crate::db::read::view::View;
use crate::db::store::{StateStore, crash_point};
use crate::error::{SnapshotFault, StateError};
use crate::keys;

/// Maximum tables that an installation may add to level 0.
const FEW_TABLES_MAX: usize = 4;

/// A complete and verified inbox, which no other transfer can take over.
#[derive(Debug)]
pub(crate) struct SealedInbox {
    pub(crate) inbox: Inbox,
    pub(crate) meta: SnapshotMeta,
    files: Vec<PathBuf>,
    deleted: DeletedRows,
    missed: MissedMarks,
}

impl Inbox {
    /// Ends a transfer whose rows are verified, and checks that they are the rows as of `meta`.
    pub(crate) fn seal(self, meta: SnapshotMeta) -> Result<SealedInbox, StateError> {
        let (store, group) = (&self.store, self.group);
        let (range, applied) = (keys::shard_bounds(group), keys::applied(group));
        self.save()?;
        let old = store.get(&applied)?.map(|row| row.to_vec());
        let hides_rows = old.is_some() || self.tables()?.is_resumed;
        let row = self.saved()?.get(&applied).map_err(table_error)?.or(old);
        if row.and_then(|row| decode_applied(&row).ok()).as_ref() != Some(&meta) {
            return Err(SnapshotFault::Meta.into());
        }
        let mut files = self.tables()?.files(&range)?;
        if has_receipts(&View::latest(store), group)? {
            files.push(self.tables()?.range_deletion(keys::inbox_notes(&range))?);
        }
        let deleted = self.deleted_rows()?;
        let missed = if hides_rows { self.missed_marks()? } else { MissedMarks::default() };
        missed.write(store)?;
        store.flush()?;
        if files.len() > FEW_TABLES_MAX {
            // A table cannot sink below older rows in level 0. Each flush of them has this key.
            store.db().compact_range(Some(&applied), Some(&applied));
        }
        self.state()?.is_sealed = true;
        crash_point("state-snapshot-staged");
        Ok(SealedInbox { inbox: self, meta, files, deleted, missed })
    }

    fn missed_marks(&self) -> Result<MissedMarks, StateError> {
        let range = StateStore::range(keys::kind_bounds(self.group, keys::Kind::LastMark));
        let mut changed = Vec::new();
        for row in self.saved()?.iterator_opt(IteratorMode::Start, range) {
            changed.push(row.map_err(table_error)?.0);
        }
        MissedMarks::find(&self.store, self.group, &changed)
    }

    fn deleted_rows(&self) -> Result<DeletedRows, StateError> {
        let notes = StateStore::range(keys::inbox_notes(&keys::shard_bounds(self.group)));
        let mut deleted = DeletedRows::default();
        for note in self.saved()?.iterator_opt(IteratorMode::Start, notes) {
            let (note, size) = note.map_err(table_error)?;
            let key = keys::noted_key(&note);
            deleted.add(key, Some(key.len() as u64 + noted_size(&size)?));
        }
        Ok(deleted)
    }
}

impl SealedInbox {
    /// Applies the inbox to the group's rows, durably. Blocks.
    pub(crate) fn install(self) -> Result<(), StateError> {
        let Self { inbox, files, deleted, missed, .. } = self;
        let (store, mut state) = (&inbox.store, inbox.state()?);
        crash_point("state-snapshot-before-ingest");
        let count = files.len();
        let ingest = || {
            let mut options = IngestExternalFileOptions::default();
            options.set_move_files(true);
            let ingested =
                store.writer.ingest(|| store.db().ingest_external_file_opts(&options, files));
            ingested.map_err(StateError::engine("ingest a snapshot"))
        };
        match count {
            0 => {}
            1..=FEW_TABLES_MAX => ingest()?,
            _ => store.with_all_levels(ingest)?,
        }
        crash_point("state-snapshot-after-ingest");
        missed.write(store)?;
        store.record_deleted(deleted);
        let tables = state.tables.take();
        *state = State { epoch: state.epoch, is_clear: true, ..State::default() };
        tables.map_or(Ok(()), super::Tables::remove)
    }
}

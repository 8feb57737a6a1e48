//! Runs the commands of uploads, lets writes adopt them, and frees what nothing holds.

use ranch_proto::schema::{AddParts, Command, CommandResult, Op, OpResult, OpStatus, op::Kind};
use ranch_proto::sizes::INLINE_MAX;
use ranch_proto::versions::Feature;

use super::{ScrollExecutor, done, generation_of, refused};
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::scrolls::batch_scrolls::UploadedText;
use crate::scrolls::contents::Contents;
use crate::scrolls::contents::reservations::Room;
use crate::shard::EntryTime;
use crate::value::TextRows;

impl ScrollExecutor {
    /// Changes the parts and contents of a tenant, and then frees as many as the entry may.
    pub(in crate::shard) fn with_contents<T>(
        &mut self,
        tenant: &str,
        batch: &mut ApplyBatch,
        edit: impl FnOnce(&mut Contents<'_>) -> Result<T, StateError>,
    ) -> Result<T, StateError> {
        let slot = self.tenants.slot(tenant)?;
        self.with_history((slot, tenant), batch, |_, texts| edit(&mut texts.contents))
    }

    pub(in crate::shard) fn add_parts(
        &mut self,
        command: &Command,
        add: &AddParts,
        stamp_ms: u64,
        batch: &mut ApplyBatch,
    ) -> Result<CommandResult, StateError> {
        let mut room = self.room(command, stamp_ms)?;
        let (added, upload) = self.with_contents(&command.tenant, batch, |contents| {
            Ok((contents.add_parts(add, &mut room)?, contents.upload(&add.upload)?))
        })?;
        self.examined_uploads = room.examined;
        let result = match added {
            Ok(bytes) => done(0, bytes),
            Err(why) => OpResult { bytes: why.is_temporary.into(), ..refused(why.status, 0) },
        };
        let upload = upload.filter(|upload| [0, upload.number].contains(&add.number));
        if upload.is_some() {
            // A purge of an earlier generation must not delete the upload.
            self.tenants.update(&command.tenant, |usage| {
                usage.generation = usage.generation.max(generation_of(command));
            })?;
        }
        Ok(CommandResult {
            results: vec![result],
            upload: upload.map(|upload| Box::new(upload.to_wire())),
            ..CommandResult::default()
        })
    }

    /// Evicts the idle uploads for which a command has left no room.
    pub(super) fn evict_uploads(
        &mut self,
        command: &Command,
        stamp_ms: u64,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        let mut room = self.room(command, stamp_ms)?;
        let reserved_bytes = self.tenants.usage(&command.tenant)?.contents.reserved_bytes;
        if room.evicts && room.is_exceeded_by(reserved_bytes) {
            self.with_contents(&command.tenant, batch, |it| it.evict_displaced_uploads(&mut room))?;
            self.examined_uploads = room.examined;
        }
        Ok(())
    }

    fn room(&mut self, command: &Command, now_ms: u64) -> Result<Room, StateError> {
        Ok(Room {
            quota_bytes: command.quota_bytes,
            used_bytes: self.tenants.usage(&command.tenant)?.used_bytes(),
            now_ms,
            evicts: self.format().has(Feature::UploadEviction),
            examined: self.examined_uploads,
        })
    }

    /// Whether an operation may adopt an upload. No other operation can then end the upload between
    /// its check and its use.
    pub(super) fn may_adopt(&self, command: &Command, op: &Op) -> bool {
        command.ops.len() == 1 && op.kind() == Kind::Write && self.step.is_none()
    }

    /// Runs a command whose only operation adopts an upload. The upload ends if the write succeeds.
    pub(super) fn run_upload(
        &mut self,
        command: &Command,
        op: &Op,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<Vec<OpResult>, StateError> {
        let (tenant, named) = (command.tenant.as_str(), op.uploaded.clone().unwrap_or_default());
        let is_short = named.length <= INLINE_MAX;
        let is_valid = self.upload.is_none() && (!is_short || op.text.len() as u64 == named.length);
        let Some(hash) = named.hash[..].try_into().ok().filter(|_| is_valid) else {
            return Ok(vec![refused(OpStatus::OpInvalid, 0)]);
        };
        let Some(upload) = self.with_contents(tenant, batch, |it| it.complete_upload(&named))?
        else {
            return Ok(vec![refused(OpStatus::OpNotStaged, 0)]);
        };
        self.upload = (!is_short).then(|| UploadedText {
            // The cast is safe, because an upload has at most FILE_BYTES_MAX.
            rows: TextRows { since: 0, written: upload.length as u32, contents: upload.number },
            hash: Some(u128::from_be_bytes(hash)),
            start: op.text.clone(),
        });
        let results = self.run_ops(command, time, batch);
        self.upload = None;
        let results = results?;
        if results.iter().all(|result| result.status() == OpStatus::OpOk) {
            self.with_contents(tenant, batch, |it| it.commit_upload(&named, &upload))?;
            self.evict_uploads(command, time.stamp_ms, batch)?;
        }
        Ok(results)
    }
}

//! Runs the commands of uploads, lets writes adopt them, and evicts idle ones.

use ranch_proto::Command;
use ranch_proto::schema::{AddParts, CommandResult, Op, OpResult, OpStatus, UploadedContents};
use ranch_proto::sizes::INLINE_MAX;

use super::histories::TenantHistory;
use super::{done, generation_of, refused};
use crate::error::StateError;
use crate::format::Format;
use crate::scrolls::batch_scrolls::UploadedText;
use crate::scrolls::contents::reservations::Room;
use crate::scrolls::contents::rows::UploadRow;
use crate::value::TextRows;

/// Shares each tenant's quota between its scrolls and its uploads.
#[derive(Default)]
pub(super) struct Uploads {
    /// Whether idle uploads give way at the current entry's cluster version.
    evicts: bool,
    /// Uploads that the current entry has read to find idle ones.
    examined: usize,
}

impl Uploads {
    pub(super) fn begin_entry(&mut self, format: Format) {
        *self = Self { evicts: format.evicts_uploads(), examined: 0 };
    }

    pub(super) fn add_parts(
        &mut self,
        history: &mut TenantHistory<'_>,
        command: &Command,
        add: &AddParts,
        stamp_ms: u64,
    ) -> Result<CommandResult, StateError> {
        let mut room = self.room(history, command, stamp_ms);
        let (added, upload) = history.edit_contents(|contents| {
            Ok((contents.add_parts(add, &mut room)?, contents.upload(&add.upload)?))
        })?;
        self.examined = room.examined;
        let result = match added {
            Ok(bytes) => done(0, bytes),
            Err(why) => OpResult { bytes: why.is_temporary.into(), ..refused(why.status, 0) },
        };
        let upload = upload.filter(|upload| [0, upload.number].contains(&add.number));
        if upload.is_some() {
            // A purge of an earlier generation must not delete the upload.
            history.update_usage(|usage| {
                usage.generation = usage.generation.max(generation_of(command));
            });
        }
        Ok(CommandResult {
            results: vec![result],
            upload: upload.map(|upload| Box::new(upload.to_wire())),
            ..CommandResult::default()
        })
    }

    /// Evicts the idle uploads for which a command has left no room.
    pub(super) fn evict(
        &mut self,
        history: &mut TenantHistory<'_>,
        command: &Command,
        stamp_ms: u64,
    ) -> Result<(), StateError> {
        let mut room = self.room(history, command, stamp_ms);
        if room.evicts && room.is_exceeded_by(history.usage().contents.reserved_bytes) {
            history.edit_contents(|contents| contents.evict_displaced_uploads(&mut room))?;
            self.examined = room.examined;
        }
        Ok(())
    }

    fn room(&self, history: &TenantHistory<'_>, command: &Command, now_ms: u64) -> Room {
        Room {
            quota_bytes: command.policy.quota_bytes,
            used_bytes: history.usage().used_bytes(),
            now_ms,
            evicts: self.evicts,
            examined: self.examined,
        }
    }
}

/// A complete upload that a write is about to adopt.
pub(super) struct Adoption {
    named: UploadedContents,
    upload: UploadRow,
    /// `None` if the text is short, and so in the write itself.
    pub(super) text: Option<UploadedText>,
}

impl Adoption {
    /// Finds the upload that a write names, or returns the status with which the write is refused.
    pub(super) fn begin(
        history: &mut TenantHistory<'_>,
        op: &Op,
    ) -> Result<Result<Self, OpStatus>, StateError> {
        let named = op.uploaded.as_deref().cloned().unwrap_or_default();
        let is_short = named.length <= INLINE_MAX;
        let is_valid = !is_short || op.text.len() as u64 == named.length;
        let Some(hash) = named.hash[..].try_into().ok().filter(|_| is_valid) else {
            return Ok(Err(OpStatus::OpInvalid));
        };
        let Some(upload) = history.edit_contents(|it| it.complete_upload(&named))? else {
            return Ok(Err(OpStatus::OpNotStaged));
        };
        let text = (!is_short).then(|| UploadedText {
            // The cast is safe, because an upload has at most FILE_BYTES_MAX.
            rows: TextRows { since: 0, written: upload.length as u32, contents: upload.number },
            hash: Some(u128::from_be_bytes(hash)),
            start: op.text.clone(),
        });
        Ok(Ok(Self { named, upload, text }))
    }

    /// Ends the upload, because the write has succeeded.
    pub(super) fn commit(self, history: &mut TenantHistory<'_>) -> Result<(), StateError> {
        history.edit_contents(|contents| contents.commit_upload(&self.named, &self.upload))
    }
}

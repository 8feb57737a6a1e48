//! Checks each operation of a command against its scroll and the limits, and makes its change.

use bytes::Bytes;
use ranch_proto::Command;
use ranch_proto::coordinate::Coordinate;
use ranch_proto::media_type::{self, ScrollType};
use ranch_proto::parts::FILE_BYTES_MAX;
use ranch_proto::schema::{Op, OpResult, OpStatus, op::Kind};
use ranch_proto::sizes::{SCROLL_MAX, WHOLE_MAX, scroll_cost};

use super::scroll_change::TextChange;
use super::scroll_loader::PathSlots;
use super::transaction::Transaction;
use super::{StepContext, done, is_done, refused};
use crate::error::StateError;
use crate::format::Format;
use crate::scrolls::batch_scrolls::{BatchScrolls, ScrollMeta, UploadedText};
use crate::scrolls::tenant_clock::due_in_ms;
use crate::shard::is_storable_phext;
use crate::shard::quota::is_over_quota;

/// Maximum bytes of texts that the read operations of one command return. Each operation returns
/// only a text of up to `WHOLE_MAX` bytes. Larger texts are read outside of commands.
pub const READ_BYTES_MAX: u64 = 4 << 20;
/// Maximum bytes of a scroll where the command does not set a limit.
const SCROLL_MAX_DEFAULT: u64 = 4 << 20;

/// A command while its operations run.
pub(super) struct OpRunner<'a> {
    transaction: Transaction<'a>,
    /// Present if the command is a step of a job.
    step: Option<StepContext>,
    /// The first operation of an atomic command that exceeded the quota.
    over_quota: Option<usize>,
    /// Bytes of texts read so far.
    read_bytes: u64,
    /// Bytes of shared texts that appends have copied so far.
    copied_bytes: u64,
    /// In a trial, the size of each operation's text. The operations themselves have no texts.
    trial: Option<&'a [u32]>,
}

impl<'a> OpRunner<'a> {
    pub(super) fn new(transaction: Transaction<'a>, step: Option<&StepContext>) -> Self {
        let (step, read_bytes) = (step.copied(), step.map_or(0, |step| step.read_bytes));
        Self { transaction, step, over_quota: None, read_bytes, copied_bytes: 0, trial: None }
    }

    /// Runs a trial, in which the first operations have texts of these sizes, and reads get none.
    pub(super) fn without_texts(self, text_bytes: &'a [u32]) -> Self {
        Self { trial: Some(text_bytes), read_bytes: 0, ..self }
    }

    pub(super) fn commit(self) {
        self.transaction.commit();
    }

    pub(super) fn roll_back(mut self) {
        self.transaction.roll_back();
    }

    /// Runs all operations, and returns their results.
    pub(super) fn run_all(
        &mut self,
        upload: &mut Option<UploadedText>,
    ) -> Result<Vec<OpResult>, StateError> {
        let command = self.transaction.command();
        if is_atomic(command) {
            return self.run_atomic(upload);
        }
        (0..command.ops().len()).map(|at| self.run_op(at, upload)).collect()
    }

    fn run_atomic(
        &mut self,
        upload: &mut Option<UploadedText>,
    ) -> Result<Vec<OpResult>, StateError> {
        let (command, used_before) =
            (self.transaction.command(), self.transaction.usage().used_bytes());
        let mut results = Vec::with_capacity(command.ops().len());
        for at in 0..command.ops().len() {
            let result = self.run_op(at, upload)?;
            if !is_done(&result) {
                return Ok(self.abort(at, result));
            }
            results.push(result);
        }
        let used = self.transaction.usage().used_bytes();
        if let Some(at) = self.over_quota
            && used > used_before
            && is_over_quota(command, used)
        {
            return Ok(self.abort(at, refused(OpStatus::OpQuotaExceeded, 0)));
        }
        Ok(results)
    }

    /// Reverts all changes of an atomic command because its operation `at` was refused.
    fn abort(&mut self, at: usize, result: OpResult) -> Vec<OpResult> {
        self.transaction.roll_back();
        let mut results =
            vec![refused(OpStatus::OpAborted, 0); self.transaction.command().ops().len()];
        results[at] = result;
        results
    }

    /// Runs the operation at an index. If its text is stored already, a write takes the `upload`.
    pub(super) fn run_op(
        &mut self,
        at: usize,
        upload: &mut Option<UploadedText>,
    ) -> Result<OpResult, StateError> {
        let (command, format) = (self.transaction.command(), self.scrolls().format);
        let op = &command.ops()[at];
        let kind = valid_kind(op, format).filter(|kind| may_restore(command, op, *kind));
        let Some(kind) = kind.filter(|_| op.uploaded.is_none() || self.may_adopt(op)) else {
            return Ok(refused(OpStatus::OpInvalid, 0));
        };
        // The history needs the text that a change replaces.
        let with_text = format.records_changes() || !matches!(kind, Kind::Write | Kind::Delete);
        let located = self.transaction.locate(op, with_text)?;
        let scroll = self.scrolls().meta(located.visible());
        let (revision, length) = scroll.map_or((0, 0), |scroll| (scroll.revision, scroll.length));
        if op.if_revision.is_some_and(|expected| expected != revision) {
            return Ok(refused(OpStatus::OpPreconditionFailed, revision));
        }
        let given = match upload {
            // An uploaded text includes the bytes to which the operation appends.
            Some(text) if kind == Kind::Append => u64::from(text.rows.written) - length,
            Some(text) => text.rows.written.into(),
            None => self.text_bytes(at),
        };
        // An uploaded text has its line break already.
        let needs_break = op.new_line && given > 0 && upload.is_none();
        let line_break =
            if needs_break { self.transaction.line_break(op, located.visible())? } else { b"" };
        let given = given + line_break.len() as u64;
        let new_length = match kind {
            Kind::Touch => return self.touch(op, located.visible()),
            Kind::Append if given == 0 && op.ttl_ms.is_some() && scroll.is_some() => {
                return self.touch(op, located.visible());
            }
            Kind::Expire => return self.expire(op, &located),
            Kind::Append | Kind::Read if !self.accepts(op, located.visible()) => {
                return Ok(refused(OpStatus::OpIsFile, revision));
            }
            Kind::Append => length + given,
            Kind::Write => given,
            Kind::Delete => 0,
            Kind::Read | Kind::Unspecified => return self.read(located.visible()),
        };
        let was_file = scroll.is_some_and(|scroll| scroll.is_file);
        let deletes = new_length == 0 && !op.is_file();
        let changes_nothing = match kind {
            Kind::Append => given == 0,
            _ => deletes && scroll.is_none(),
        };
        if changes_nothing {
            return Ok(done(self.transaction.usage().revision, 0));
        }
        if new_length > scroll_max(command, op.is_file() && upload.is_some()) {
            return Ok(refused(OpStatus::OpTooLarge, revision));
        }
        if deletes {
            let bytes = if kind == Kind::Delete { length } else { 0 };
            let media_type = self.scrolls().scroll_type(located.visible()).to_wire();
            return Ok(OpResult {
                media_type,
                ..done(self.transaction.delete(op, &located)?, bytes)
            });
        }
        if !self.is_within_quota(at, located.own, new_length) {
            return Ok(refused(OpStatus::OpQuotaExceeded, revision));
        }
        if kind == Kind::Append && located.shared.is_some() && format.limits_loads() {
            // Limits the copied bytes, because any number of paths may lead to the same large text.
            if self.copied_bytes + length > SCROLL_MAX {
                return Ok(refused(OpStatus::OpTooLarge, revision));
            }
            self.copied_bytes += length;
        }
        let text = if kind == Kind::Append && self.trial.is_none() && !was_file {
            let addition = match line_break {
                [] => op.text.clone(),
                _ => [line_break, &op.text].concat().into(),
            };
            self.appending(&located, &addition, new_length, upload.take())?
        } else {
            upload.take().map_or_else(|| TextChange::Replace(op.text.clone()), TextChange::Adopt)
        };
        let new_revision = self.transaction.change(op, located.own, new_length, text)?;
        self.with_ttl(located.own, done(new_revision, given))
    }

    fn read(&mut self, slot: usize) -> Result<OpResult, StateError> {
        let scroll = self.scrolls().meta(slot);
        let (revision, length) = scroll.map_or((0, 0), |scroll| (scroll.revision, scroll.length));
        if length > WHOLE_MAX || self.read_bytes + length > READ_BYTES_MAX {
            return Ok(refused(OpStatus::OpTooLarge, revision));
        }
        self.read_bytes += length;
        let text = if self.trial.is_some() { None } else { self.transaction.read(slot)? };
        let media_type = self.scrolls().scroll_type(slot).to_wire();
        let attributes = scroll.and_then(|scroll| scroll.attributes.to_wire());
        self.with_ttl(slot, OpResult { text, media_type, attributes, ..done(revision, length) })
    }

    fn touch(&mut self, op: &Op, slot: usize) -> Result<OpResult, StateError> {
        let Some(scroll) = self.scrolls().meta(slot) else { return Ok(done(0, 0)) };
        self.transaction.touch(op, slot, scroll)?;
        self.with_ttl(slot, done(scroll.revision, 0))
    }

    /// Deletes a scroll if it is past its deadline. The leader only suggests which scrolls have
    /// expired, so a renewal that is applied before the deletion keeps the scroll.
    fn expire(&mut self, op: &Op, located: &PathSlots) -> Result<OpResult, StateError> {
        let now_ms = self.transaction.now_ms()?;
        let is_due = |it: &ScrollMeta| it.expires_ms > 0 && due_in_ms(it.expires_ms, now_ms) == 0;
        // A tenant that is being restored gets its clock last.
        match self.scrolls().meta(located.own).filter(is_due) {
            Some(scroll) if !self.transaction.command().policy.restoring => {
                Ok(done(self.transaction.delete(op, located)?, scroll.length))
            }
            _ => Ok(done(0, 0)),
        }
    }

    /// Adds the time until a scroll expires to a result.
    fn with_ttl(&mut self, slot: usize, result: OpResult) -> Result<OpResult, StateError> {
        Ok(OpResult { ttl_ms: self.transaction.ttl_ms(slot)?, ..result })
    }

    /// Whether a read or an append can handle the scroll, which may be a file. An append turns an
    /// empty note into a text.
    fn accepts(&self, op: &Op, slot: usize) -> bool {
        let ScrollType::File(media_type) = self.scrolls().scroll_type(slot) else { return true };
        let is_empty = self.scrolls().meta(slot).is_some_and(|file| file.length == 0);
        match op.kind() {
            Kind::Append => is_empty && media_type.starts_with("text/"),
            _ => op.reads_files,
        }
    }

    /// The change that appends bytes to a text.
    fn appending(
        &mut self,
        located: &PathSlots,
        addition: &Bytes,
        new_length: u64,
        upload: Option<UploadedText>,
    ) -> Result<TextChange, StateError> {
        if let Some(text) = upload {
            let has_rows = self.scrolls().is_in_rows(located.own);
            return Ok(if has_rows {
                TextChange::Append(Bytes::new())
            } else {
                TextChange::Adopt(text)
            });
        }
        let outgrows =
            self.scrolls().format.needs_rows(new_length) && !self.scrolls().is_in_rows(located.own);
        if located.shared.is_none() && !outgrows {
            return Ok(TextChange::Append(addition.clone()));
        }
        let text = match self.transaction.read(located.visible())? {
            Some(old) => [&old[..], addition].concat().into(),
            None => addition.clone(),
        };
        Ok(if outgrows { TextChange::Outgrow(text) } else { TextChange::Replace(text) })
    }

    /// Whether the quota allows a scroll to have `new_length` bytes. An atomic command may exceed
    /// the quota in between: [`OpRunner::run_atomic`] checks the final usage.
    fn is_within_quota(&mut self, at: usize, slot: usize, new_length: u64) -> bool {
        let old = self.scrolls().meta(slot);
        let is_checked = self.step.is_some_and(|step| step.is_checked);
        if is_checked
            || self.transaction.command().policy.quota_bytes.is_none()
            || old.is_some_and(|old| new_length <= old.length)
        {
            return true;
        }
        let (usage, names) = (self.transaction.usage(), self.scrolls().name_cost(slot));
        let old_cost = old.map_or(0, |old| {
            scroll_cost(old.length) + if usage.counts_names(old.revision) { names } else { 0 }
        });
        let used_bytes = usage.used_bytes() - old_cost + scroll_cost(new_length) + names;
        if !is_over_quota(self.transaction.command(), used_bytes) {
            return true;
        }
        if !is_atomic(self.transaction.command()) {
            return false;
        }
        self.over_quota.get_or_insert(at);
        true
    }

    /// Whether an operation may adopt an upload. No other operation can then end the upload between
    /// its check and its use.
    fn may_adopt(&self, op: &Op) -> bool {
        self.transaction.command().ops().len() == 1
            && op.kind() == Kind::Write
            && self.step.is_none()
    }

    fn text_bytes(&self, at: usize) -> u64 {
        let claimed = self.trial.and_then(|sizes| sizes.get(at));
        claimed
            .map_or(self.transaction.command().ops()[at].text.len() as u64, |&bytes| bytes.into())
    }

    fn scrolls(&self) -> &BatchScrolls {
        self.transaction.scrolls()
    }
}

/// Whether a command has several operations, of which all or none take effect.
pub(super) fn is_atomic(command: &Command) -> bool {
    !command.is_independent() && command.ops().len() > 1
}

/// The kind of an operation whose coordinate, phext and text can be stored.
pub(super) fn valid_kind(op: &Op, format: Format) -> Option<Kind> {
    let kind = Kind::try_from(op.kind).ok().filter(|&kind| kind != Kind::Unspecified)?;
    let coordinate = Coordinate::from_key(&op.coordinate).ok()?;
    let is_valid = match op.scroll_type() {
        ScrollType::Text => {
            !matches!(kind, Kind::Write | Kind::Append) || str::from_utf8(&op.text).is_ok()
        }
        ScrollType::File(given) => {
            kind == Kind::Write && media_type::is_valid(given) && !coordinate.is_numeric()
        }
    };
    (is_storable_phext(&op.phext) && is_valid && format.accepts_key(&op.coordinate)).then_some(kind)
}

/// Whether an operation is allowed to set the revision and times of its scroll. True if it sets
/// none.
fn may_restore(command: &Command, op: &Op, kind: Kind) -> bool {
    op.restored
        .is_none_or(|was| command.policy.restoring && kind == Kind::Write && was.revision > 0)
}

/// Maximum bytes of a scroll after an operation of this command.
fn scroll_max(command: &Command, is_stored_file: bool) -> u64 {
    let highest = if is_stored_file { FILE_BYTES_MAX } else { SCROLL_MAX };
    command.policy.scroll_max_bytes.unwrap_or(SCROLL_MAX_DEFAULT).min(highest)
}

//! Checks one operation against its scroll and the limits, and turns it into a change.

use bytes::Bytes;
use ranch_proto::ScrollType;
use ranch_proto::parts::FILE_BYTES_MAX;
use ranch_proto::schema::{Command, Op, OpResult, OpStatus, Restored, op::Kind};
use ranch_proto::sizes::{SCROLL_MAX, WHOLE_MAX, scroll_cost};

use super::compat::PathSlots;
use super::{READ_BYTES_MAX, Run, ScrollChange, ScrollExecutor, TextChange, done, refused};
use crate::error::StateError;
use crate::scrolls::batch_scrolls::ScrollMeta;
use crate::shard::quota::is_over_quota;
use crate::value::FileAttributes;

/// Maximum bytes of a scroll where the command does not set a limit.
const SCROLL_MAX_DEFAULT: u64 = 4 << 20;

impl ScrollExecutor {
    pub(super) fn run_op(&mut self, run: &mut Run<'_>, at: usize) -> Result<OpResult, StateError> {
        let command = run.command;
        let op = &command.ops[at];
        let kind = self.check_op(op).filter(|kind| may_restore(command, op, *kind));
        let Some(kind) = kind.filter(|_| op.uploaded.is_none() || self.may_adopt(command, op))
        else {
            return Ok(refused(OpStatus::OpInvalid, 0));
        };
        // The history needs the text that a change replaces.
        let with_text =
            self.format().records_changes() || !matches!(kind, Kind::Write | Kind::Delete);
        let located = self.locate(&command.tenant, op, with_text)?;
        let scroll = self.scrolls.meta(located.visible());
        let (revision, length) = scroll.map_or((0, 0), |scroll| (scroll.revision, scroll.length));
        if op.if_revision.is_some_and(|expected| expected != revision) {
            return Ok(refused(OpStatus::OpPreconditionFailed, revision));
        }
        let given =
            self.uploaded_bytes(kind == Kind::Append, length).unwrap_or_else(|| run.text_bytes(at));
        // An uploaded text has its line break already.
        let needs_break = op.new_line && given > 0 && self.upload.is_none();
        let line_break = if needs_break { self.line_break(op, located.visible())? } else { b"" };
        let given = given + line_break.len() as u64;
        let new_length = match kind {
            Kind::Touch => return self.touch(run, op, located.visible()),
            Kind::Append if given == 0 && op.ttl_ms.is_some() && scroll.is_some() => {
                return self.touch(run, op, located.visible());
            }
            Kind::Expire => return self.expire(run, op, &located),
            Kind::Append | Kind::Read if !self.accepts(op, located.visible()) => {
                return Ok(refused(OpStatus::OpIsFile, revision));
            }
            Kind::Append => length + given,
            Kind::Write => given,
            Kind::Delete => 0,
            Kind::Read | Kind::Unspecified => {
                if length > WHOLE_MAX || run.read_bytes + length > READ_BYTES_MAX {
                    return Ok(refused(OpStatus::OpTooLarge, revision));
                }
                run.read_bytes += length;
                let text = if run.trial.is_some() { None } else { self.read(located.visible())? };
                let media_type = self.scrolls.scroll_type(located.visible()).to_wire();
                let attributes = scroll.and_then(|scroll| scroll.attributes.to_wire());
                let result = OpResult { text, media_type, attributes, ..done(revision, length) };
                return self.with_ttl(&command.tenant, located.visible(), result);
            }
        };
        let was_file = scroll.is_some_and(|scroll| scroll.is_file);
        let deletes = new_length == 0 && !op.is_file();
        let changes_nothing = match kind {
            Kind::Append => given == 0,
            _ => deletes && scroll.is_none(),
        };
        if changes_nothing {
            return Ok(done(self.tenants.get(run.tenant).revision, 0));
        }
        if new_length > scroll_max(command, op.is_file() && self.upload.is_some()) {
            return Ok(refused(OpStatus::OpTooLarge, revision));
        }
        if deletes {
            let bytes = if kind == Kind::Delete { length } else { 0 };
            let media_type = self.scrolls.scroll_type(located.visible()).to_wire();
            return Ok(OpResult { media_type, ..done(self.delete(run, op, &located)?, bytes) });
        }
        if !self.is_within_quota(run, at, located.own, new_length) {
            return Ok(refused(OpStatus::OpQuotaExceeded, revision));
        }
        if kind == Kind::Append && located.shared.is_some() && self.format().limits_loads() {
            // Limits the copied bytes, because any number of paths may lead to the same large text.
            if run.copied_bytes + length > SCROLL_MAX {
                return Ok(refused(OpStatus::OpTooLarge, revision));
            }
            run.copied_bytes += length;
        }
        let text = if kind == Kind::Append && run.trial.is_none() && !was_file {
            let addition = match line_break {
                [] => op.text.clone(),
                _ => [line_break, &op.text].concat().into(),
            };
            self.appending(&located, &addition, new_length)?
        } else {
            self.upload
                .take()
                .map_or_else(|| TextChange::Replace(op.text.clone()), TextChange::Adopt)
        };
        let new_revision = self.change(run, op, located.own, new_length, text)?;
        self.with_ttl(&command.tenant, located.own, done(new_revision, given))
    }

    /// The bytes that an operation with an uploaded text adds. That text includes the `length`
    /// bytes to which the operation appends.
    fn uploaded_bytes(&self, appends: bool, length: u64) -> Option<u64> {
        Some(u64::from(self.upload.as_ref()?.rows.written) - if appends { length } else { 0 })
    }

    /// Whether a read or an append can handle the scroll, which may be a file. An append turns an
    /// empty note into a text.
    fn accepts(&self, op: &Op, slot: usize) -> bool {
        let ScrollType::File(media_type) = self.scrolls.scroll_type(slot) else { return true };
        let is_empty = self.scrolls.meta(slot).is_some_and(|file| file.length == 0);
        match op.kind() {
            Kind::Append => is_empty && media_type.starts_with("text/"),
            _ => op.reads_files,
        }
    }

    /// The whole text of a scroll, which counts towards what the entry loads.
    pub(super) fn read(&mut self, slot: usize) -> Result<Option<Bytes>, StateError> {
        self.entry_bytes += self.scrolls.meta(slot).map_or(0, |scroll| scroll.length);
        self.scrolls.text(&self.pending, slot)
    }

    /// The change that appends bytes to a text.
    fn appending(
        &mut self,
        located: &PathSlots,
        addition: &Bytes,
        new_length: u64,
    ) -> Result<TextChange, StateError> {
        if let Some(text) = self.upload.take() {
            let has_rows = self.scrolls.is_in_rows(located.own);
            return Ok(if has_rows {
                TextChange::Append(Bytes::new())
            } else {
                TextChange::Adopt(text)
            });
        }
        let outgrows =
            self.format().needs_rows(new_length) && !self.scrolls.is_in_rows(located.own);
        if located.shared.is_none() && !outgrows {
            return Ok(TextChange::Append(addition.clone()));
        }
        let text = match self.read(located.visible())? {
            Some(old) => [&old[..], addition].concat().into(),
            None => addition.clone(),
        };
        Ok(if outgrows { TextChange::Outgrow(text) } else { TextChange::Replace(text) })
    }

    /// Deletes the scroll that the path of `op` leads to, and returns the revision of the deletion.
    pub(super) fn delete(
        &mut self,
        run: &mut Run<'_>,
        op: &Op,
        located: &PathSlots,
    ) -> Result<u64, StateError> {
        if located.shared.is_none()
            && let Some(shared) = self.find_shared(&run.command.tenant, op, true)?
        {
            self.detach_shared(run, op, shared)?;
        }
        self.change(run, op, located.visible(), 0, TextChange::Delete)
    }

    /// Whether the quota allows a scroll to have `new_length` bytes. An atomic command may exceed
    /// the quota in between: [`ScrollExecutor::run_atomic`] checks the final usage.
    fn is_within_quota(&self, run: &mut Run<'_>, at: usize, slot: usize, new_length: u64) -> bool {
        let old = self.scrolls.meta(slot);
        let is_checked = self.step.is_some_and(|step| step.is_checked);
        if is_checked
            || run.command.quota_bytes.is_none()
            || old.is_some_and(|old| new_length <= old.length)
        {
            return true;
        }
        let (usage, names) = (self.tenants.get(run.tenant), self.scrolls.name_cost(slot));
        let old_cost = old.map_or(0, |old| {
            scroll_cost(old.length) + if usage.counts_names(old.revision) { names } else { 0 }
        });
        let used_bytes = usage.used_bytes() - old_cost + scroll_cost(new_length) + names;
        if !is_over_quota(run.command, used_bytes) {
            return true;
        }
        if !run.is_atomic {
            return false;
        }
        run.over_quota.get_or_insert(at);
        true
    }

    /// Changes a scroll as `op` asks, and returns its new revision.
    fn change(
        &mut self,
        run: &mut Run<'_>,
        op: &Op,
        slot: usize,
        length: u64,
        text: TextChange,
    ) -> Result<u64, StateError> {
        let before = self.scrolls.meta(slot);
        let Restored { revision, created_ms, modified_ms } =
            op.restored.unwrap_or_else(|| Restored {
                revision: self.tenants.get(run.tenant).next_revision(),
                created_ms: before.map_or(run.stamp_ms, |scroll| scroll.created_ms),
                modified_ms: run.stamp_ms,
            });
        let expires_ms = self.clocks.deadline(&run.command.tenant, op, before)?;
        let attributes = match text {
            TextChange::Delete => FileAttributes::default(),
            _ => before.map_or_default(|it| it.attributes).updated(op.attributes),
        };
        let after = ScrollMeta {
            revision,
            created_ms,
            modified_ms,
            length,
            since: 0,
            appended: 0,
            contents: 0,
            expires_ms,
            is_file: op.is_file(),
            attributes,
        };
        self.apply_change(run, op, ScrollChange { slot, before, after, text })?;
        Ok(after.revision)
    }
}

/// Whether an operation is allowed to set the revision and times of its scroll. True if it sets
/// none.
fn may_restore(command: &Command, op: &Op, kind: Kind) -> bool {
    op.restored.is_none_or(|was| command.restoring && kind == Kind::Write && was.revision > 0)
}

/// Maximum bytes of a scroll after an operation of this command.
fn scroll_max(command: &Command, is_stored_file: bool) -> u64 {
    let highest = if is_stored_file { FILE_BYTES_MAX } else { SCROLL_MAX };
    command.scroll_max_bytes.unwrap_or(SCROLL_MAX_DEFAULT).min(highest)
}

//! Executes the plan of an operation on many scrolls as ordinary writes and deletions.

use bytes::Bytes;
use ranch_proto::command::OpList;
use ranch_proto::parts::FILE_BYTES_MAX;
use ranch_proto::rename::Rename;
use ranch_proto::schema::{
    Attributes, Cause, FolderMove, MergedText, Op, Origin, RangeOp, op, range_op,
};
use ranch_proto::scope::Scope;
use ranch_proto::sizes::INLINE_MAX;
use ranch_proto::{Command, CommandKind, Coordinate};

use super::is_done;
use super::op_runner::OpRunner;
use super::scroll_loader::ScrollLoader;
use crate::db::totals::totals_rows::UsageRow;
use crate::db::write::batch::ApplyBatch;
use crate::db::write::pending_rows::PendingRows;
use crate::error::StateError;
use crate::format::Format;
use crate::history::past::{Past, Version};
use crate::history::version_text::Source;
use crate::keys;
use crate::scrolls::batch_scrolls::UploadedText;
use crate::scrolls::contents::Contents;
use crate::scrolls::move_sources::MoveSources;
use crate::scrolls::stored_text::StoredText;
use crate::shard::range::plan::{Item, Plan};

/// A plan while it is executed.
pub(super) struct PlanRun<'a> {
    past: &'a Past<'a>,
    plan: &'a Plan,
    format: Format,
    cause: Cause,
    /// Has the operations of all items, and then the edits.
    command: Command,
}

impl<'a> PlanRun<'a> {
    /// Turns a plan into operations, which lack their texts so far. `usage` has the tenant's
    /// current totals.
    pub(super) fn new(
        command: &Command,
        past: &'a Past<'a>,
        plan: &'a Plan,
        usage: &UsageRow,
        format: Format,
    ) -> Result<Self, StateError> {
        let range = command.range_op().cloned().unwrap_or_default();
        let cause = match range.kind() {
            range_op::Kind::Move => Cause::Move,
            range_op::Kind::Copy => Cause::Copy,
            range_op::Kind::Restore => Cause::Restore,
            _ => Cause::Unspecified,
        };
        let ops = ops_of_plan(past, plan, &range, cause, usage, format)?;
        // A scroll that exists may be moved and restored even if the limit is lower now.
        let mut command = command.with_kind(CommandKind::ops(ops, true));
        command.policy.quota_bytes = None;
        command.policy.scroll_max_bytes = Some(FILE_BYTES_MAX);
        Ok(Self { past, plan, format, cause, command })
    }

    pub(super) fn command(&self) -> &Command {
        &self.command
    }

    pub(super) fn into_command(self) -> Command {
        self.command
    }

    /// A move writes each target, and then deletes its source.
    fn ops_per_item(&self) -> usize {
        if self.cause == Cause::Move { 2 } else { 1 }
    }

    /// The contents of each item whose text is not in a single row. The caller must release them.
    pub(super) fn share_texts(
        &self,
        contents: &mut Contents<'_>,
    ) -> Result<Vec<Option<UploadedText>>, StateError> {
        let share = |item: &Item| {
            let Some((key, version)) = item.long_source() else { return Ok(None) };
            let Source::InParts(rows) = self.past.source(key, *version)? else { return Ok(None) };
            let text = StoredText::new(key, rows, version.length());
            contents.share(text, version.known_hash(), version.is_file()).map(Some)
        };
        self.plan.items.iter().map(share).collect()
    }

    /// Gives each write its text, or the beginning of its item's text among the stored `texts`.
    pub(super) fn load_texts(
        &mut self,
        texts: &[Option<UploadedText>],
        loader: &mut ScrollLoader,
        rows: &PendingRows,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        let (items, ops_per_item) = (&self.plan.items, self.ops_per_item());
        let Command { tenant, kind: CommandKind::Ops(OpList { ops, .. }), .. } = &mut self.command
        else {
            return Ok(());
        };
        let lengths = items.iter().filter_map(|item| Some(item.change.after?.length));
        let short_bytes = lengths.filter(|length| *length <= INLINE_MAX).sum();
        loader.load.add(short_bytes);
        // Only edits and merges have their texts already.
        loader.load.add(ops.iter().map(|op| op.text.len() as u64).sum());
        loader.make_room(short_bytes, batch);
        for ((item, text), ops) in items.iter().zip(texts).zip(ops.chunks_mut(ops_per_item)) {
            let (Some((key, version)), None) = (&item.source, &item.merged) else { continue };
            ops[0].text = if let Some(text) = text {
                text.start.clone()
            } else if let [_, removal] = ops {
                // The deletion of the source has loaded its text.
                let slot = loader.find(tenant, &removal.phext, &removal.coordinate, true)?;
                loader.scrolls.text(rows, slot)?.ok_or(StateError::IncompleteScroll)?
            } else {
                whole_text(self.past, key, *version)?
            };
        }
        Ok(())
    }

    /// Runs and commits all operations. An item's row in `copy_rows` is deleted when its target has
    /// adopted the copy.
    pub(super) fn execute(
        &self,
        mut runner: OpRunner<'_>,
        texts: Vec<Option<UploadedText>>,
        copy_rows: &[Option<Vec<u8>>],
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        for (index, mut text) in texts.into_iter().enumerate() {
            let first = index * self.ops_per_item();
            if !is_done(&runner.run_op(first, &mut text)?) {
                continue;
            }
            if let Some(Some(row)) = copy_rows.get(index) {
                batch.delete(row);
            }
            if self.cause == Cause::Move {
                runner.run_op(first + 1, &mut None)?;
            }
        }
        for edit in self.plan.items.len() * self.ops_per_item()..self.command.ops().len() {
            runner.run_op(edit, &mut None)?;
        }
        runner.commit();
        Ok(())
    }

    /// Notes where rows are deleted, because the history may forget that before an erasure.
    pub(super) fn note_sources(
        &self,
        sources: MoveSources<'_>,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        // A restore can take a move back.
        if !matches!(self.cause, Cause::Move | Cause::Restore) {
            return Ok(());
        }
        let past = self.past;
        let deletions = self.command.ops().iter().filter(|op| op.kind() == op::Kind::Delete);
        let addresses = deletions.map(|op| (op.phext.as_str(), &op.coordinate[..]));
        let Some(ends) = addresses.clone().min().zip(addresses.max()) else { return Ok(()) };
        let [first, last] =
            [ends.0, ends.1].map(|at| keys::header(past.group, past.tenant, at.0, at.1));
        if !self.format.records_move_sources() {
            batch.mark_moved(&first, &last);
            return Ok(());
        }
        sources.add(past.scroll_part(&first), past.scroll_part(&last), batch)
    }

    /// Whether a padded scroll comes back. It must be found under its paths again, despite its new
    /// revision. As after the restore of a backup, this extends the time of shared scrolls.
    pub(super) fn restores_padded_scrolls(&self) -> bool {
        let is_padded = |Item { change, .. }: &Item| {
            Coordinate::is_padded_key(&change.coordinate)
                && Coordinate::from_key(&change.coordinate).is_ok_and(|at| at.path().is_some())
                && change
                    .after
                    .is_some_and(|it| self.past.usage.is_shared(&change.coordinate, it.revision))
        };
        self.cause == Cause::Restore
            && self.format.has_literal_paths()
            && self.plan.items.iter().any(is_padded)
    }
}

/// The operations of all items without their texts, and then the edits.
fn ops_of_plan(
    past: &Past<'_>,
    plan: &Plan,
    range: &RangeOp,
    cause: Cause,
    usage: &UsageRow,
    format: Format,
) -> Result<Vec<Op>, StateError> {
    let mut ops = Vec::with_capacity(2 * plan.items.len() + plan.edits.len());
    let moved = folder_move(range).filter(|_| format.records_folder_moves());
    for item in &plan.items {
        let first = ops.len();
        ops.extend(ops_of(item, &range.phext, cause));
        // The source may also name a scroll, which is not in the folder.
        if let Some(moved) = moved.as_ref().filter(|it| is_below(&item.change.source, &it.from)) {
            for op in &mut ops[first..] {
                op.folder_move = Some(Box::new(moved.clone()));
            }
        }
        let (write, Some((key, version))) = (&mut ops[first], &item.source) else {
            // Only the plans of `RangeOp.returns_edited` have a deletion with this revision.
            ops[first].reverts_to = item.moved_at.unwrap_or(0);
            continue;
        };
        write.media_type = past.media_type(key, *version)?;
        if cause == Cause::Restore && format.erases_across_moves() {
            write.reverts_to = version.info().revision;
        }
        if let Some(moved_at) = item.moved_at {
            let (phext, coordinate) = past.split(key)?;
            let (phext, coordinate) = (phext.to_owned(), Bytes::copy_from_slice(coordinate));
            let origin = Origin { phext, coordinate, revision: version.info().revision };
            (write.origin, write.reverts_to) = (Some(Box::new(origin)), moved_at);
        }
        let mut given = past.attributes(*version)?.to_wire();
        if let Some(MergedText { text, undone }) = item.merged.as_deref().cloned() {
            (write.text, write.undone) = (text, undone.map(Box::new));
            given = given.map(|it| Attributes { mtime_ms: None, ..it });
        }
        if given.is_some() || format.has_parts() {
            // The target must not stay executable.
            let given = given.unwrap_or_default();
            write.attributes = Some(Attributes { executable: Some(given.executable()), ..given });
        }
    }
    ops.extend(plan.edits.iter().cloned());
    let writable = range.scopes().map_or(Scope::ALL, |(_, writable)| writable);
    let has_shared = usage.may_have_shared_scrolls();
    // The plan has its own item for a padded scroll, so no path may fall back to one.
    for op in &mut ops {
        op.discards_text = range.discards_texts;
        op.own_scroll_only = !has_shared
            || Coordinate::is_literal_key(&op.coordinate)
            || writable.excludes_shared(&op.phext, &op.coordinate);
    }
    Ok(ops)
}

/// The folders of a move within a phext. A key that may write only a part of either folder moves
/// single scrolls, because it must not decide where other clients' new scrolls go.
fn folder_move(range: &RangeOp) -> Option<FolderMove> {
    if range.kind() != range_op::Kind::Move || range.phext != range.to_phext {
        return None;
    }
    let moved = Rename::from_wire(&range.from, &range.to).ok()?.folders()?;
    let (_, writable) = range.scopes().ok()?;
    writable.contains_folders(&range.phext, &moved).then_some(moved)
}

/// Whether an encoded coordinate is a path in a folder.
fn is_below(coordinate: &[u8], folder: &str) -> bool {
    let is_inside = |path: &str| path.strip_prefix(folder).is_some_and(|it| it.starts_with('/'));
    Coordinate::from_key(coordinate).is_ok_and(|at| at.path().is_some_and(|path| is_inside(&path)))
}

/// The text of a version that is short, or that an earlier release has left in a single row.
fn whole_text(past: &Past<'_>, key: &[u8], version: Version) -> Result<Bytes, StateError> {
    let (source, length) = (past.source(key, version)?, version.length());
    let text = match &source {
        Source::Whole(text) if text.len() >= length as usize => Some(text.slice(..length as usize)),
        _ => past.versions(key).part(&source, length, 0)?,
    };
    text.ok_or(StateError::IncompleteScroll)
}

/// The operations of an item, without texts: its write or deletion, and for a move the deletion of
/// the source in `from_phext`.
fn ops_of(item: &Item, from_phext: &str, cause: Cause) -> impl Iterator<Item = Op> {
    let change = &item.change;
    let op = |kind: op::Kind, phext: &str, coordinate: &Bytes| Op {
        kind: kind.into(),
        phext: phext.to_owned(),
        coordinate: coordinate.clone(),
        cause: cause.into(),
        ..Op::default()
    };
    let origin = change.after.filter(|_| !change.source.is_empty()).map(|version| Origin {
        phext: from_phext.to_owned(),
        coordinate: change.source.clone(),
        revision: version.revision,
    });
    let kind = if item.source.is_some() { op::Kind::Write } else { op::Kind::Delete };
    let origin = origin.map(Box::new);
    let first =
        Op { origin, expires_ms: item.expires_ms, ..op(kind, &change.phext, &change.coordinate) };
    let removal = (cause == Cause::Move).then(|| op(op::Kind::Delete, from_phext, &change.source));
    std::iter::once(first).chain(removal)
}

//! Executes the plan of an operation on many scrolls as ordinary writes and deletions.

use bytes::Bytes;
use ranch_proto::Coordinate;
use ranch_proto::parts::FILE_BYTES_MAX;
use ranch_proto::rename::Rename;
use ranch_proto::schema::{
    Attributes, Cause, Command, FolderMove, MergedText, Op, OpStatus, Origin, RangeOp, op, range_op,
};
use ranch_proto::scope::Scope;
use ranch_proto::sizes::INLINE_MAX;
use ranch_proto::versions::Feature;

use super::{ENTRY_LOAD_BYTES_MAX, Run, ScrollExecutor};
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::history::past::{Past, Version};
use crate::history::version_text::Source;
use crate::keys::{self, ContentsKeys};
use crate::scrolls::batch_scrolls::UploadedText;
use crate::scrolls::move_sources::MoveSources;
use crate::scrolls::stored_text::StoredText;
use crate::shard::EntryTime;
use crate::shard::range::plan::{Item, Plan};

impl ScrollExecutor {
    /// Executes a plan whose quota has been checked. `copies` has the row and the text of the copy
    /// for each item with a long text. If it is empty, the targets share these texts instead.
    /// Returns false if the command must be postponed.
    pub(crate) fn run_plan(
        &mut self,
        command: &Command,
        past: &Past<'_>,
        plan: &Plan,
        copies: Vec<Option<(Vec<u8>, UploadedText)>>,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<bool, StateError> {
        let range = command.range.as_deref().cloned().unwrap_or_default();
        let cause = match range.kind() {
            range_op::Kind::Move => Cause::Move,
            range_op::Kind::Copy => Cause::Copy,
            range_op::Kind::Restore => Cause::Restore,
            _ => Cause::Unspecified,
        };
        let ops_per_item = if cause == Cause::Move { 2 } else { 1 };
        let ops = self.ops_of_plan(past, plan, &range, cause)?;
        // A scroll that exists may be moved and restored even if the limit is lower now.
        let (quota_bytes, scroll_max_bytes) = (None, Some(FILE_BYTES_MAX));
        let mut whole =
            Command { ops, independent: true, quota_bytes, scroll_max_bytes, ..command.clone() };
        if !self.prepare(&whole, batch)? {
            return Ok(false);
        }
        let (copy_rows, mut texts): (Vec<_>, Vec<_>) =
            copies.into_iter().map(Option::unzip).unzip();
        if texts.is_empty() {
            texts = self.share_texts(past, plan, batch)?;
        }
        let shared: Vec<_> = texts.iter().flatten().map(|text| text.rows.contents).collect();
        let lengths = plan.items.iter().filter_map(|item| Some(item.change.after?.length));
        let short_bytes = lengths.filter(|length| *length <= INLINE_MAX).sum();
        self.count_load(short_bytes);
        // Only edits and merges have their texts already.
        self.count_load(whole.ops.iter().map(|op| op.text.len() as u64).sum());
        if short_bytes >= ENTRY_LOAD_BYTES_MAX {
            batch.acquire_permit(self.store.large_commands());
        }
        for (index, (item, text)) in plan.items.iter().zip(&texts).enumerate() {
            let (Some((key, version)), None) = (&item.source, &item.merged) else { continue };
            whole.ops[index * ops_per_item].text = if let Some(text) = text {
                text.start.clone()
            } else if cause == Cause::Move {
                // The deletion of the source has loaded its text.
                let slot = self.find(&command.tenant, &range.phext, &item.change.source, true)?;
                self.scrolls.text(&self.pending, slot)?.ok_or(StateError::IncompleteScroll)?
            } else {
                whole_text(past, key, *version)?
            };
        }
        let tenant = self.tenants.slot(&command.tenant)?;
        let used_before = self.tenants.get(tenant).used_bytes();
        let mut run = Run::new(&whole, time.stamp_ms, tenant);
        for (index, text) in texts.into_iter().enumerate() {
            self.upload = text;
            let is_done = self.run_op(&mut run, index * ops_per_item)?.status() == OpStatus::OpOk;
            self.upload = None;
            if is_done && let Some(Some(row)) = copy_rows.get(index) {
                batch.delete(row);
            }
            if is_done && cause == Cause::Move {
                self.run_op(&mut run, index * ops_per_item + 1)?;
            }
        }
        for index in plan.items.len() * ops_per_item..whole.ops.len() {
            self.run_op(&mut run, index)?;
        }
        // A restore can take a move back.
        if matches!(cause, Cause::Move | Cause::Restore) {
            self.note_sources(past, &whole.ops, batch)?;
        }
        // A padded scroll that comes back must be found under its paths again, despite its new
        // revision. As after the restore of a backup, this extends the time of shared scrolls.
        let is_padded = |Item { change, .. }: &Item| {
            Coordinate::is_padded_key(&change.coordinate)
                && Coordinate::from_key(&change.coordinate).is_ok_and(|at| at.path().is_some())
                && change
                    .after
                    .is_some_and(|it| past.usage.is_shared(&change.coordinate, it.revision))
        };
        if cause == Cause::Restore
            && self.format().has(Feature::LiteralPaths)
            && plan.items.iter().any(is_padded)
        {
            self.tenants.share_padded_scrolls(&command.tenant)?;
        }
        // The budget of the history depends on the quota.
        whole.quota_bytes = command.quota_bytes;
        self.write_changes(&whole, tenant, used_before, time.expiry, batch)?;
        self.with_contents(&command.tenant, batch, |contents| {
            shared.into_iter().filter(|it| *it > 0).try_for_each(|number| contents.release(number))
        })?;
        Ok(true)
    }

    /// The operations of all items without their texts, and then the edits.
    fn ops_of_plan(
        &mut self,
        past: &Past<'_>,
        plan: &Plan,
        range: &RangeOp,
        cause: Cause,
    ) -> Result<Vec<Op>, StateError> {
        let mut ops = Vec::with_capacity(2 * plan.items.len() + plan.edits.len());
        let moved = folder_move(range).filter(|_| self.format().has(Feature::FolderMoves));
        for item in &plan.items {
            let first = ops.len();
            ops.extend(ops_of(item, &range.phext, cause));
            // The source may also name a scroll, which is not in the folder.
            if let Some(moved) = moved.as_ref().filter(|it| is_below(&item.change.source, &it.from))
            {
                for op in &mut ops[first..] {
                    op.folder_move = Some(Box::new(moved.clone()));
                }
            }
            let (write, Some((key, version))) = (&mut ops[first], &item.source) else {
                // Only the plans of `Feature::ReturnedEdits` have a deletion with this revision.
                ops[first].reverts_to = item.moved_at.unwrap_or(0);
                continue;
            };
            write.media_type = past.media_type(key, *version)?;
            if cause == Cause::Restore && self.format().has(Feature::ErasureAcrossMoves) {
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
            if given.is_some() || self.format().has(Feature::Parts) {
                // The target must not stay executable.
                let given = given.unwrap_or_default();
                write.attributes =
                    Some(Attributes { executable: Some(given.executable()), ..given });
            }
        }
        ops.extend(plan.edits.iter().cloned());
        let writable = range.scopes().map_or(Scope::ALL, |(_, writable)| writable);
        let has_shared = self.tenants.usage(past.tenant)?.may_have_shared_scrolls();
        // The plan has its own item for a padded scroll, so no path may fall back to one.
        for op in &mut ops {
            op.own_scroll_only = !has_shared
                || Coordinate::is_literal_key(&op.coordinate)
                || writable.excludes_shared(&op.phext, &op.coordinate);
        }
        Ok(ops)
    }

    /// The contents of each item whose text is not in a single row. The caller must release them.
    fn share_texts(
        &mut self,
        past: &Past<'_>,
        plan: &Plan,
        batch: &mut ApplyBatch,
    ) -> Result<Vec<Option<UploadedText>>, StateError> {
        self.with_contents(past.tenant, batch, |contents| {
            let share = |item: &Item| {
                let Some((key, version)) = item.long_source() else { return Ok(None) };
                let Source::InParts(rows) = past.source(key, *version)? else { return Ok(None) };
                let text = StoredText::new(key, rows, version.length());
                contents.share(text, version.known_hash(), version.is_file()).map(Some)
            };
            plan.items.iter().map(share).collect()
        })
    }

    pub(in crate::shard) fn move_sources<'a>(&'a mut self, tenant: &'a str) -> MoveSources<'a> {
        MoveSources { rows: &mut self.pending, keys: ContentsKeys { group: self.group, tenant } }
    }

    /// Notes where rows are deleted, because the history may forget that before an erasure.
    fn note_sources(
        &mut self,
        past: &Past<'_>,
        ops: &[Op],
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        let deletions = ops.iter().filter(|op| op.kind() == op::Kind::Delete);
        let addresses = deletions.map(|op| (op.phext.as_str(), &op.coordinate[..]));
        let Some(ends) = addresses.clone().min().zip(addresses.max()) else { return Ok(()) };
        let [first, last] =
            [ends.0, ends.1].map(|at| keys::header(past.group, past.tenant, at.0, at.1));
        if !self.format().has(Feature::MoveSources) {
            batch.mark_moved(&first, &last);
            return Ok(());
        }
        self.move_sources(past.tenant).add(past.scroll_part(&first), past.scroll_part(&last), batch)
    }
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

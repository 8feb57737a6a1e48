//! Executes the operations of commands on scrolls, and counts what tenants and phexts store.
//!
//! Every change of a scroll goes through [`ScrollExecutor::apply_change`], one operation at a time,
//! with the scroll before and after the change. Rows derived from changes belong in that function.
//! They must not depend on where batches end, and [`ScrollExecutor::roll_back`] must be able to
//! revert them; see [`super::history`].
//!
//! Storage is counted in the same step as the write, so two writers cannot exceed a quota together.
//! A command is refused for its quota only if the tenant's usage would grow, so a tenant that is
//! over its quota can always delete and shrink scrolls.

mod compat;
mod entry_load;
mod expiry;
mod long_texts;
mod new_line;
mod operations;
mod ranges;
mod recording;
mod repeated_reads;
mod trial;
mod uploads;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
pub use entry_load::ENTRY_LOAD_BYTES_MAX;
use ranch_proto::coordinate::Coordinate;
use ranch_proto::ids::GroupId;
use ranch_proto::media_type::{self, ScrollType};
use ranch_proto::parts::part_bytes_min;
use ranch_proto::schema::{Command, Op, OpResult, OpStatus, RestoredTotals, op::Kind};
use ranch_proto::sizes::scroll_cost;
use ranch_proto::versions::Feature;

use crate::compat::{rules, tails};
use crate::db::apply::component::Component;
use crate::db::store::StateStore;
use crate::db::totals::totals_rows::{ChangeTotals, PhextRow, UsageRow};
use crate::db::write::batch::ApplyBatch;
use crate::db::write::pending_rows::PendingRows;
use crate::error::StateError;
use crate::format::Format;
use crate::history::budget::TrimCost;
use crate::history::change_waiters::Waiters;
use crate::history::recorder::History;
use crate::keys::{self, Kind as RowKind};
use crate::scrolls::batch_scrolls::{BatchScrolls, ScrollMeta, Undo, UploadedText};
use crate::scrolls::shard_totals::ShardTotals;
use crate::scrolls::totals_table::TotalsTable;
use crate::shard::quota::is_over_quota;
use crate::shard::tenant_clocks::TenantClocks;
use crate::shard::tenant_totals::TenantTotals;
use crate::shard::{EntryTime, is_storable_phext};

/// Maximum bytes of texts that the read operations of one command return. Each operation returns
/// only a text of up to `WHOLE_MAX` bytes. Larger texts are read outside of commands.
pub const READ_BYTES_MAX: u64 = 4 << 20;

/// Scrolls and totals of a shard, as the current batch has left them.
pub(crate) struct ScrollExecutor {
    store: Arc<StateStore>,
    group: GroupId,
    scrolls: BatchScrolls,
    pub(crate) tenants: TenantTotals,
    phexts: TotalsTable<PhextRow>,
    history: History,
    /// The rows of parts, contents and kept reads, and the markers of dropped texts.
    pending: PendingRows,
    pub(super) clocks: TenantClocks,
    /// Requests that wait for changes.
    waiters: Arc<Waiters>,
    shard_totals: Arc<ShardTotals>,
    /// Buffer for the key of the last row that was looked up.
    key: Vec<u8>,
    /// Tenants that the current batch purges. The database still has their rows.
    purged: Vec<String>,
    /// Bytes that the current entry has loaded; see [`entry_load`].
    entry_bytes: u64,
    /// What the current entry has spent on trimming histories.
    trimmed: TrimCost,
    /// Parts that the current entry has freed.
    freed_parts: u64,
    /// Uploads that the current entry has read to find idle ones.
    examined_uploads: usize,
    /// The uploaded text of the current command's only operation. The operation itself has only the
    /// beginning of the text.
    upload: Option<UploadedText>,
    /// Present while a step of a job runs.
    pub(super) step: Option<StepContext>,
    /// Whether an open job of the current command's tenant reads earlier versions.
    pub(super) is_history_needed: bool,
}

/// What a step must know about its whole job, to have the effect of one command.
#[derive(Clone, Copy)]
pub(super) struct StepContext {
    /// The tenant's usage before and after the job, in bytes.
    pub(super) used_before: u64,
    pub(super) used_after: u64,
    /// Whether the leader has checked the quota for all steps together.
    pub(super) is_checked: bool,
    /// Bytes of texts that earlier steps have read.
    pub(super) read_bytes: u64,
    /// Whether later steps need all earlier versions.
    pub(super) keeps_history: bool,
    /// Whether the history may exceed its budget. The step updates this.
    pub(super) needs_trim: bool,
}

/// A command while its operations run.
struct Run<'a> {
    command: &'a Command,
    stamp_ms: u64,
    /// Slot of the tenant's totals.
    tenant: usize,
    /// Whether the command has several operations, of which all or none take effect.
    is_atomic: bool,
    /// The changes so far, if they may be reverted.
    undo: Option<Vec<UndoStep>>,
    /// The first operation of an atomic command that exceeded the quota.
    over_quota: Option<usize>,
    /// Bytes of texts read so far.
    read_bytes: u64,
    /// Bytes of shared texts that appends have copied so far.
    copied_bytes: u64,
    /// In a trial, the size of each operation's text. The operations themselves have no texts.
    trial: Option<&'a [u32]>,
}

impl<'a> Run<'a> {
    fn new(command: &'a Command, stamp_ms: u64, tenant: usize) -> Self {
        let is_atomic = !command.independent && command.ops.len() > 1;
        Self {
            command,
            stamp_ms,
            tenant,
            is_atomic,
            undo: is_atomic.then(|| Vec::with_capacity(command.ops.len())),
            over_quota: None,
            read_bytes: 0,
            copied_bytes: 0,
            trial: None,
        }
    }

    fn text_bytes(&self, at: usize) -> u64 {
        let claimed = self.trial.and_then(|sizes| sizes.get(at));
        claimed.map_or(self.command.ops[at].text.len() as u64, |&bytes| bytes.into())
    }
}

/// Reverts one change and its effect on the totals of the phext.
struct UndoStep {
    scroll: Undo,
    /// Slot and previous value of these totals, if they have changed.
    phext: Option<(usize, PhextRow)>,
}

/// A change of one scroll by one operation.
struct ScrollChange {
    slot: usize,
    /// The scroll before the change; `None` if there was none.
    before: Option<ScrollMeta>,
    /// The scroll after the change; if it is deleted, the revision and time of the deletion.
    after: ScrollMeta,
    text: TextChange,
}

enum TextChange {
    Delete,
    Replace(Bytes),
    Append(Bytes),
    /// An append after which the text is too long for the body row. Holds the whole new text.
    Outgrow(Bytes),
    /// Replaces the text by one whose rows are stored already.
    Adopt(UploadedText),
    /// A new revision of the same text, which has rows of its own.
    Keep,
}

impl ScrollExecutor {
    /// Opens the scrolls of a shard, and sets `shard_totals` from its rows.
    pub(super) fn open(
        store: &Arc<StateStore>,
        group: GroupId,
        shard_totals: &Arc<ShardTotals>,
        waiters: &Arc<Waiters>,
    ) -> Result<Self, StateError> {
        let (mut scrolls, mut bytes, mut history_bytes, mut last_write_ms) = (0, 0, 0, 0);
        let (mut unfreed_parts, mut open_trims) = (0, 0);
        shard_totals.tenant_bytes.write().clear();
        store.for_each(keys::kind_bounds(group, RowKind::Usage), |key, row| {
            let usage = UsageRow::decode(row)?;
            shard_totals.resize_tenant(key, &UsageRow::default(), &usage);
            scrolls += usage.scrolls;
            bytes += usage.used_bytes();
            history_bytes += usage.history_bytes();
            unfreed_parts += usage.contents.unfreed_parts;
            open_trims += u64::from(usage.contents.trim_budget.is_some());
            last_write_ms = last_write_ms.max(usage.last_write_ms);
            shard_totals.add_generation(usage.generation);
            Ok(true)
        })?;
        shard_totals.set(scrolls, bytes, history_bytes, last_write_ms);
        shard_totals.unfreed_parts.store(unfreed_parts, Relaxed);
        shard_totals.open_trims.store(open_trims, Relaxed);
        TenantClocks::schedule_all(store, group, &shard_totals.expiry)?;
        Ok(Self::new(store, group, shard_totals, waiters))
    }

    fn new(
        store: &Arc<StateStore>,
        group: GroupId,
        shard_totals: &Arc<ShardTotals>,
        waiters: &Arc<Waiters>,
    ) -> Self {
        Self {
            store: Arc::clone(store),
            group,
            scrolls: BatchScrolls::default(),
            tenants: TenantTotals::new(store, group),
            phexts: TotalsTable::default(),
            history: History::new(store, group),
            pending: PendingRows::new(store),
            clocks: TenantClocks::new(store, group, shard_totals.expiry.timer()),
            waiters: Arc::clone(waiters),
            shard_totals: Arc::clone(shard_totals),
            key: Vec::with_capacity(128),
            purged: Vec::new(),
            entry_bytes: 0,
            trimmed: TrimCost::default(),
            freed_parts: 0,
            examined_uploads: 0,
            upload: None,
            step: None,
            is_history_needed: false,
        }
    }

    /// Prepares for the entry that is applied next.
    pub(super) fn begin_entry(&mut self, format: Format) {
        self.scrolls.format = format;
        (self.entry_bytes, self.trimmed, self.freed_parts) = (0, TrimCost::default(), 0);
        self.examined_uploads = 0;
    }

    /// The format of the current entry.
    pub(crate) fn format(&self) -> Format {
        self.scrolls.format
    }

    /// Whether commands for this generation of a tenant are accepted: neither it nor a later one
    /// has been purged.
    pub(super) fn is_current(&mut self, tenant: &str, generation: u64) -> Result<bool, StateError> {
        // The old rows are visible until the batch is written, so even commands of the next
        // generation are refused until then.
        Ok(!self.is_purged(tenant) && generation >= self.tenants.usage(tenant)?.generation)
    }

    /// Whether the current batch purges a tenant.
    pub(super) fn is_purged(&self, tenant: &str) -> bool {
        self.purged.iter().any(|purged| purged == tenant)
    }

    /// Ends a generation of a tenant, so that its later commands are refused. Returns the totals it
    /// had, or `None` if a later generation has begun. The caller deletes the rows.
    pub(super) fn end_generation(
        &mut self,
        tenant: &str,
        generation: u64,
    ) -> Result<Option<UsageRow>, StateError> {
        let slot = self.tenants.slot(tenant)?;
        let usage = self.tenants.get(slot);
        if usage.generation > generation {
            return Ok(None);
        }
        let generation = generation.saturating_add(1);
        let changes = usage.changes_of_successor().filter(|_| self.format().records_changes());
        self.tenants.set(slot, UsageRow { generation, changes, ..UsageRow::default() });
        self.purged.push(tenant.to_owned());
        Ok(Some(usage))
    }

    /// Sets the uploaded text of the next command, and returns the previous one unless a scroll has
    /// adopted it.
    pub(crate) fn replace_upload(&mut self, text: Option<UploadedText>) -> Option<UploadedText> {
        std::mem::replace(&mut self.upload, text)
    }

    /// Replaces the totals of a tenant whose other rows are changed directly in the batch, and
    /// returns the previous ones.
    pub(super) fn replace_totals(
        &mut self,
        tenant: &str,
        usage: &UsageRow,
    ) -> Result<UsageRow, StateError> {
        self.phexts.evict_range(&keys::tenant_bounds(RowKind::Phext, self.group, tenant));
        self.tenants.update(tenant, |totals| std::mem::replace(totals, *usage))
    }

    /// Runs a command of a valid tenant, and returns a result for each operation.
    pub(super) fn run(
        &mut self,
        command: &Command,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<Vec<OpResult>, StateError> {
        match &command.ops[..] {
            [op] if op.uploaded.is_some() && self.may_adopt(command, op) => {
                self.run_upload(command, op, time, batch)
            }
            _ => self.run_ops(command, time, batch),
        }
    }

    fn run_ops(
        &mut self,
        command: &Command,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<Vec<OpResult>, StateError> {
        if command.restoring && self.format().records_changes() {
            self.drop_history_before_restore(command, batch)?;
        }
        let tenant = self.tenants.slot(&command.tenant)?;
        if let Some(&totals) = command.totals.as_deref().filter(|_| command.restoring) {
            self.restore_totals(tenant, totals, generation_of(command));
        }
        if let Some(time_ms) = command.expiry_clock_ms.filter(|_| command.restoring) {
            self.clocks.continue_at(&command.tenant, time_ms)?;
        }
        let used_before = self.tenants.get(tenant).used_bytes();
        let read_bytes = self.step.map_or(0, |step| step.read_bytes);
        let mut run = Run { read_bytes, ..Run::new(command, time.stamp_ms, tenant) };
        let revision = self.tenants.get(tenant).revision;
        let mut results = self.run_all(&mut run)?;
        if self.format().records_changes() {
            self.write_changes(command, tenant, used_before, time.expiry, batch)?;
            self.mark_final_deletions(command, (tenant, revision), &mut results)?;
        }
        let usage = self.tenants.get(tenant);
        // An upload that the command adopts must end first.
        if usage.contents.reserved_bytes > 0
            && usage.used_bytes() > used_before
            && command.ops.iter().all(|op| op.uploaded.is_none())
        {
            self.evict_uploads(command, time.stamp_ms, batch)?;
        }
        Ok(results)
    }

    fn run_all(&mut self, run: &mut Run<'_>) -> Result<Vec<OpResult>, StateError> {
        if run.is_atomic {
            return self.run_atomic(run);
        }
        (0..run.command.ops.len()).map(|at| self.run_op(run, at)).collect()
    }

    /// Restores the totals that do not follow from a tenant's scrolls. The last revision may belong
    /// to a scroll deleted before the backup.
    fn restore_totals(&mut self, tenant: usize, totals: RestoredTotals, generation: u64) {
        let mut usage = self.tenants.get(tenant);
        usage.revision = usage.revision.max(totals.revision);
        usage.last_write_ms = usage.last_write_ms.max(totals.last_write_ms);
        usage.generation = usage.generation.max(generation);
        if self.format().records_changes() {
            usage.changes = Some(ChangeTotals::starting_after(usage.revision));
        }
        self.tenants.set(tenant, usage);
    }

    fn run_atomic(&mut self, run: &mut Run<'_>) -> Result<Vec<OpResult>, StateError> {
        let before = self.tenants.get(run.tenant);
        let mut results = Vec::with_capacity(run.command.ops.len());
        for at in 0..run.command.ops.len() {
            let result = self.run_op(run, at)?;
            if result.status != i32::from(OpStatus::OpOk) {
                return Ok(self.roll_back(run, &before, at, result));
            }
            results.push(result);
        }
        let now = self.tenants.get(run.tenant).used_bytes();
        if let Some(at) = run.over_quota
            && now > before.used_bytes()
            && is_over_quota(run.command, now)
        {
            let result = refused(OpStatus::OpQuotaExceeded, 0);
            return Ok(self.roll_back(run, &before, at, result));
        }
        Ok(results)
    }

    /// Reverts all changes of an atomic command because its operation `at` was refused.
    fn roll_back(
        &mut self,
        run: &mut Run<'_>,
        usage_before: &UsageRow,
        at: usize,
        result: OpResult,
    ) -> Vec<OpResult> {
        self.revert(run, usage_before);
        let mut results = vec![refused(OpStatus::OpAborted, 0); run.command.ops.len()];
        results[at] = result;
        results
    }

    fn revert(&mut self, run: &mut Run<'_>, usage_before: &UsageRow) {
        for step in run.undo.take().into_iter().flatten().rev() {
            self.scrolls.undo(step.scroll);
            if let Some((phext, before)) = step.phext {
                self.phexts.set(phext, before);
            }
        }
        self.tenants.set(run.tenant, *usage_before);
        self.history.roll_back();
    }

    /// Applies a change of a scroll, and counts it in the totals of its phext and tenant.
    fn apply_change(
        &mut self,
        run: &mut Run<'_>,
        op: &Op,
        mut change: ScrollChange,
    ) -> Result<(), StateError> {
        (change.after.since, change.after.appended) = self.place_text(&change);
        change.after.contents = self.place_contents(run.tenant, op, &change);
        let ScrollChange { slot, before, after, .. } = change;
        let (existed, exists) = (before.is_some(), !matches!(change.text, TextChange::Delete));
        let old_cost = before.map_or(0, |scroll| scroll_cost(scroll.length));
        let new_cost = if exists { scroll_cost(after.length) } else { 0 };
        if exists && after.expires_ms != before.map_or(0, |scroll| scroll.expires_ms) {
            self.clocks.record(&run.command.tenant, after.expires_ms)?;
        }

        keys::phext_into(&mut self.key, self.group, &run.command.tenant, &op.phext);
        let phext = self.phexts.find(&self.store, &self.key)?;
        let phext_before = self.phexts.get(phext);
        let mut totals = phext_before;
        totals.storage_bytes = totals.storage_bytes - old_cost + new_cost;
        totals.scrolls = recount(totals.scrolls, existed, exists);
        if self.format().has(Feature::PhextChanges) {
            totals.revision = totals.revision.max(after.revision);
            totals.modified_ms = totals.modified_ms.max(after.modified_ms);
        }
        self.phexts.set(phext, totals);

        let mut usage = self.tenants.get(run.tenant);
        rules::upgrade_totals(self.format(), op, &mut usage);
        let names = self.scrolls.name_cost(slot);
        if let Some(sizes) = &mut usage.sizes {
            let names_after = sizes.names_after;
            let counted = |scroll: Option<ScrollMeta>| {
                scroll.filter(|scroll| scroll.revision > names_after).map_or(0, |_| names)
            };
            sizes.name_bytes =
                sizes.name_bytes - counted(before) + counted(exists.then_some(after));
        }
        if self.format().records_changes() {
            self.record(run.command, op, &mut usage, &change, names)?;
        }
        usage.storage_bytes = usage.storage_bytes - old_cost + new_cost;
        usage.scrolls = recount(usage.scrolls, existed, exists);
        usage.phexts = recount(usage.phexts, phext_before.scrolls > 0, totals.scrolls > 0);
        usage.revision = usage.revision.max(after.revision);
        usage.generation = usage.generation.max(generation_of(run.command));
        usage.last_write_ms = usage.last_write_ms.max(after.modified_ms);
        self.tenants.set(run.tenant, usage);

        let mut scroll = match change.text {
            TextChange::Delete => self.scrolls.remove(slot),
            TextChange::Replace(text) | TextChange::Outgrow(text) => {
                self.scrolls.replace(slot, after, text)
            }
            TextChange::Adopt(text) => self.scrolls.adopt(slot, after, text),
            TextChange::Keep => self.scrolls.append(slot, after, &Bytes::new()),
            TextChange::Append(addition) => self.scrolls.append(slot, after, &addition),
        };
        if after.is_file {
            self.scrolls.set_media_type(&mut scroll, &op.media_type);
        }
        if let Some(undo) = &mut run.undo {
            undo.push(UndoStep { scroll, phext: Some((phext, phext_before)) });
        }
        Ok(())
    }

    /// [`ScrollMeta::since`] and [`ScrollMeta::appended`] after a change. A text that grows stays
    /// where it is. Any other text gets new rows, because the history keeps the rows of the old
    /// text.
    fn place_text(&self, change: &ScrollChange) -> (u64, u64) {
        let ScrollChange { slot, before, after, ref text } = *change;
        if let TextChange::Adopt(text) = text {
            return (if text.rows.contents > 0 { after.revision } else { text.rows.since }, 0);
        }
        let grown = before.filter(|_| matches!(text, TextChange::Append(_) | TextChange::Keep));
        match grown {
            Some(before) if self.scrolls.is_in_rows(slot) => {
                (before.since, before.appended + after.length - before.length)
            }
            _ if self.format().needs_rows(after.length) => (after.revision, 0),
            _ => (tails::since(self.format(), grown, &after), 0),
        }
    }

    /// [`ScrollMeta::contents`] after a change. A text that can have several parts gets new ones.
    fn place_contents(&mut self, tenant: usize, op: &Op, change: &ScrollChange) -> u64 {
        let length = change.after.length;
        match &change.text {
            TextChange::Adopt(text) => text.rows.contents,
            TextChange::Append(_) | TextChange::Keep => change.before.map_or(0, |it| it.contents),
            _ if !self.format().needs_rows(length) || !self.format().has(Feature::Parts) => 0,
            _ => {
                let mut usage = self.tenants.get(tenant);
                // A late restore repeats a revision, whose own rows may be lent by now.
                let may_repeat = op.restored.is_some() && usage.contents.last_number > 0;
                if length <= part_bytes_min() as u64 && !may_repeat {
                    return 0;
                }
                let number = usage.contents.take_number();
                self.tenants.set(tenant, usage);
                number
            }
        }
    }

    /// Wakes the requests that wait for a tenant that the last batch changed.
    pub(super) fn publish(&mut self) {
        self.tenants.publish(&self.waiters);
        self.phexts.end_batch();
        self.clocks.publish(&self.shard_totals.expiry);
    }

    /// The kind of a valid operation.
    fn check_op(&self, op: &Op) -> Option<Kind> {
        check_op(op).filter(|_| self.format().accepts_key(&op.coordinate))
    }

    /// The slot of the scroll at a coordinate.
    fn find(
        &mut self,
        tenant: &str,
        phext: &str,
        coordinate: &[u8],
        with_text: bool,
    ) -> Result<usize, StateError> {
        keys::header_into(&mut self.key, self.group, tenant, phext, coordinate);
        self.scrolls.find(&self.store, &mut self.key, with_text)
    }

    /// Bytes of texts loaded into memory since the last call.
    pub(super) fn take_loaded_bytes(&mut self) -> usize {
        self.scrolls.take_loaded_bytes()
    }
}

impl Component for ScrollExecutor {
    /// The tenant's totals row is kept: it records which generation has ended.
    fn forget_tenant(&mut self, tenant: &str) {
        let scrolls = keys::tenant_bounds(RowKind::Header, self.group, tenant);
        self.scrolls.forget_range(&scrolls);
        let phexts = keys::tenant_bounds(RowKind::Phext, self.group, tenant);
        self.phexts.forget_range(&phexts);
        self.history.forget_tenant(tenant);
        self.pending.forget_tenant(tenant);
        self.clocks.forget_tenant(tenant);
    }

    fn finish_batch(&mut self, batch: &mut ApplyBatch) -> Result<(), StateError> {
        self.purged.clear();
        self.pending.clear();
        self.history.finish_batch(batch)?;
        self.clocks.finish_batch(batch)?;
        self.scrolls.finish_batch(&self.store, batch)?;
        self.phexts.finish_batch(batch, |_, _, _| ());
        self.tenants.finish_batch(&self.shard_totals, batch);
        Ok(())
    }
}

/// The generation of the tenant that a command is for.
pub(super) fn generation_of(command: &Command) -> u64 {
    command.generation.map_or(0, |generation| generation.number)
}

/// The kind of an operation whose coordinate, phext and text can be stored.
fn check_op(op: &Op) -> Option<Kind> {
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
    (is_storable_phext(&op.phext) && is_valid).then_some(kind)
}

/// Updates a count, given whether the counted item existed before and exists now.
fn recount(count: u64, existed: bool, exists: bool) -> u64 {
    count + u64::from(exists) - u64::from(existed)
}

fn done(revision: u64, bytes: u64) -> OpResult {
    OpResult { status: OpStatus::OpOk.into(), revision, bytes, ..OpResult::default() }
}

fn refused(status: OpStatus, revision: u64) -> OpResult {
    OpResult { status: status.into(), revision, ..OpResult::default() }
}

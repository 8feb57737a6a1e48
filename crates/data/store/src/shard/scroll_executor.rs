//! Executes the operations of commands on scrolls, and counts what tenants and phexts store.
//!
//! [`ScrollExecutor`] takes a command through these stages:
//! 1. The [`ScrollLoader`] loads its scrolls, unless the entry has [loaded](entry_load) too much.
//! 2. An [`OpRunner`] checks each operation, and makes its change in a [`Transaction`].
//! 3. [`Retention`] writes the replaced versions to the history, and keeps it within its budget.
//! 4. [`Uploads`] evicts the idle uploads for which the quota has no room left.
//!
//! Storage is counted in the same step as the write, so two writers cannot exceed a quota together.
//! A command is refused for its quota only if the tenant's usage would grow, so a tenant that is
//! over its quota can always delete and shrink scrolls.

pub(super) mod entry_load;
mod histories;
mod long_text;
mod op_runner;
mod plan_run;
mod retention;
mod scroll_change;
pub(crate) mod scroll_loader;
mod transaction;
mod trimmer;
mod uploads;

use std::sync::Arc;

pub use entry_load::ENTRY_LOAD_BYTES_MAX;
use histories::{Histories, TenantHistory};
use long_text::LongText;
pub use op_runner::READ_BYTES_MAX;
use op_runner::{OpRunner, is_atomic, valid_kind};
use plan_run::PlanRun;
use ranch_proto::ids::{GroupId, is_tenant_id};
use ranch_proto::schema::{AddParts, CommandResult, Op, OpResult, OpStatus, op::Kind};
use ranch_proto::sizes::WHOLE_MAX;
use ranch_proto::{Command, CommandKind};
use retention::Retention;
use scroll_loader::ScrollLoader;
use transaction::Transaction;
use uploads::{Adoption, Uploads};

use crate::db::apply::component::Component;
use crate::db::store::StateStore;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::format::Format;
use crate::history::change_waiters::Waiters;
use crate::history::past::Past;
use crate::history::undo_accounts;
use crate::keys::ContentsKeys;
use crate::scrolls::batch_scrolls::{ScrollMeta, UploadedText};
use crate::scrolls::move_sources::MoveSources;
use crate::scrolls::shard_timer::ShardTimer;
use crate::scrolls::shard_totals::ShardTotals;
use crate::shard::EntryTime;
use crate::shard::kept_reads::KeptReads;
use crate::shard::range::plan::Plan;
use crate::shard::tenant_clocks::TenantClocks;
use crate::shard::tenant_totals::TenantTotals;

/// Scrolls, histories and totals of a shard, as the current batch has left them.
pub(crate) struct ScrollExecutor {
    group: GroupId,
    loader: ScrollLoader,
    pub(crate) tenants: TenantTotals,
    pub(super) clocks: TenantClocks,
    histories: Histories,
    pub(super) retention: Retention,
    uploads: Uploads,
    /// The [staged text](crate::compat::staged_texts) that the next command adopts.
    pub(crate) staged_text: Option<UploadedText>,
}

/// What a step must know about its whole job, to have the effect of one command.
#[derive(Clone, Copy)]
pub(crate) struct StepContext {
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

impl ScrollExecutor {
    /// Opens the scrolls of a shard, and sets `shard_totals` from its rows.
    pub(super) fn open(
        store: &Arc<StateStore>,
        group: GroupId,
        shard_totals: &Arc<ShardTotals>,
    ) -> Result<Self, StateError> {
        let executor = Self::new(store, group, shard_totals);
        executor.tenants.sum_up()?;
        TenantClocks::schedule_all(store, group, &shard_totals.expiry)?;
        Ok(executor)
    }

    /// An executor whose changes are never written, with which a leader checks a job outside of
    /// the state machine. It keeps no history.
    pub(super) fn for_checks(store: &Arc<StateStore>, group: GroupId, timer: ShardTimer) -> Self {
        let mut executor = Self::new(store, group, &Arc::default());
        executor.begin_entry(Format::FOR_CHECKS);
        executor.clocks.set_timer(timer, true);
        executor
    }

    fn new(store: &Arc<StateStore>, group: GroupId, shard_totals: &Arc<ShardTotals>) -> Self {
        Self {
            group,
            loader: ScrollLoader::new(store, group),
            tenants: TenantTotals::new(store, group, shard_totals),
            clocks: TenantClocks::new(store, group, shard_totals.expiry.timer()),
            histories: Histories::new(store, group),
            retention: Retention::default(),
            uploads: Uploads::default(),
            staged_text: None,
        }
    }

    /// Prepares for the entry that is applied next.
    pub(super) fn begin_entry(&mut self, format: Format) {
        self.loader.begin_entry(format);
        self.histories.begin_entry();
        self.retention.begin_entry(format);
        self.uploads.begin_entry(format);
    }

    /// The format of the current entry.
    pub(crate) fn format(&self) -> Format {
        self.loader.scrolls.format
    }

    /// Counts bytes that the current entry has loaded.
    pub(super) fn count_load(&mut self, bytes: u64) {
        self.loader.load.add(bytes);
    }

    /// Whether the current entry has loaded as much as it may.
    pub(super) fn is_entry_full(&self) -> bool {
        self.loader.load.is_full()
    }

    /// Bytes of texts loaded into memory since the last call.
    pub(super) fn take_loaded_bytes(&mut self) -> usize {
        self.loader.scrolls.take_loaded_bytes()
    }

    /// Loads the scrolls of a command. Returns false if the command must be postponed.
    pub(super) fn prepare(
        &mut self,
        command: &Command,
        batch: &mut ApplyBatch,
    ) -> Result<bool, StateError> {
        if self.format().is_too_old_for(command.ops()) || self.clocks.lacks_time(command) {
            return Ok(false);
        }
        self.loader.prepare(command, &self.tenants.usage(&command.tenant)?, batch)
    }

    /// Runs a prepared command of a valid tenant, and returns a result for each operation.
    pub(super) fn run(
        &mut self,
        command: &Command,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<Vec<OpResult>, StateError> {
        if let [op] = command.ops()
            && op.uploaded.is_some()
            && op.kind() == Kind::Write
        {
            return self.run_upload(command, op, time, batch);
        }
        let mut text = self.staged_text.take();
        let results = self.run_ops(command, &mut text, None, time, batch);
        self.staged_text = text;
        results
    }

    /// Runs the operations of a prepared command, or of a job's `step`. If the only operation has
    /// a stored `text`, the operation itself has only its beginning. The text is taken if a scroll
    /// adopts it.
    pub(super) fn run_ops(
        &mut self,
        command: &Command,
        text: &mut Option<UploadedText>,
        step: Option<&mut StepContext>,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<Vec<OpResult>, StateError> {
        if command.policy.restoring {
            self.begin_restore(command, batch)?;
        }
        let transaction = self.begin(command, time.stamp_ms, is_atomic(command))?;
        let (used_before, revision) =
            (transaction.usage().used_bytes(), transaction.usage().revision);
        let mut runner = OpRunner::new(transaction, step.as_deref());
        let mut results = runner.run_all(text)?;
        runner.commit();
        let records_changes = self.format().records_changes();
        let history = &mut self.histories.of(&command.tenant, &mut self.tenants, batch)?;
        if records_changes {
            let loaded = self.retention.record(history, command, used_before, step, time.expiry)?;
            self.loader.load.add(loaded);
            self.retention.mark_final_deletions(history, command, revision, &mut results)?;
        }
        let usage = history.usage();
        // An upload that the command adopts must end first.
        if usage.contents.reserved_bytes > 0
            && usage.used_bytes() > used_before
            && command.ops().iter().all(|op| op.uploaded.is_none())
        {
            self.uploads.evict(history, command, time.stamp_ms)?;
        }
        Ok(results)
    }

    /// Runs a command whose only operation adopts an upload. The upload ends if the write succeeds.
    fn run_upload(
        &mut self,
        command: &Command,
        op: &Op,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<Vec<OpResult>, StateError> {
        if self.staged_text.is_some() {
            return Ok(vec![refused(OpStatus::OpInvalid, 0)]);
        }
        let mut adoption = match Adoption::begin(&mut self.history(&command.tenant, batch)?, op)? {
            Ok(adoption) => adoption,
            Err(status) => return Ok(vec![refused(status, 0)]),
        };
        let results = self.run_ops(command, &mut adoption.text, None, time, batch)?;
        if results.iter().all(is_done) {
            let history = &mut self.histories.of(&command.tenant, &mut self.tenants, batch)?;
            adoption.commit(history)?;
            self.uploads.evict(history, command, time.stamp_ms)?;
        }
        Ok(results)
    }

    /// Applies what a command of a backup's restore says about its whole tenant.
    fn begin_restore(
        &mut self,
        command: &Command,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        let (tenant, format) = (command.tenant.as_str(), self.format());
        if format.records_changes() {
            let history = &mut self.histories.of(tenant, &mut self.tenants, batch)?;
            self.retention.drop_before_restore(history, command)?;
        }
        let CommandKind::Ops(list) = &command.kind else { return Ok(()) };
        if let Some(&totals) = list.totals.as_deref() {
            self.tenants.restore(tenant, totals, generation_of(command), format)?;
        }
        list.expiry_clock_ms.map_or(Ok(()), |time_ms| self.clocks.continue_at(tenant, time_ms))
    }

    /// Executes a plan whose quota has been checked. `copies` has the row and the text of the copy
    /// for each item with a long text. If it is empty, the targets share these texts instead.
    /// Returns false if the command must be postponed.
    pub(crate) fn run_plan(
        &mut self,
        command: &Command,
        (past, plan): (&Past<'_>, &Plan),
        copies: Vec<Option<(Vec<u8>, UploadedText)>>,
        step: Option<&mut StepContext>,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<bool, StateError> {
        let (tenant, format) = (command.tenant.as_str(), self.format());
        let mut run = PlanRun::new(command, past, plan, &self.tenants.usage(tenant)?, format)?;
        if !self.prepare(run.command(), batch)? {
            return Ok(false);
        }
        let (copy_rows, mut texts): (Vec<_>, Vec<_>) =
            copies.into_iter().map(Option::unzip).unzip();
        if texts.is_empty() {
            texts = self.history(tenant, batch)?.edit_contents(|it| run.share_texts(it))?;
        }
        let shared: Vec<_> = texts.iter().flatten().map(|text| text.rows.contents).collect();
        run.load_texts(&texts, &mut self.loader, &self.histories.rows, batch)?;
        let mark = command.range_op().map_or(0, |range| range.mark);
        let transaction = self.begin(run.command(), time.stamp_ms, false)?.within_operation(mark);
        let used_before = transaction.usage().used_bytes();
        run.execute(OpRunner::new(transaction, step.as_deref()), texts, &copy_rows, batch)?;
        run.note_sources(self.move_sources(tenant), batch)?;
        if run.restores_padded_scrolls() {
            self.tenants.share_padded_scrolls(tenant)?;
        }
        // The history's budget depends on the quota, and on the number of operations.
        let mut whole = run.into_command();
        whole.policy.quota_bytes = command.policy.quota_bytes;
        let history = &mut self.histories.of(tenant, &mut self.tenants, batch)?;
        let loaded = self.retention.record(history, &whole, used_before, step, time.expiry)?;
        self.loader.load.add(loaded);
        history.edit_contents(|contents| {
            shared.into_iter().filter(|it| *it > 0).try_for_each(|number| contents.release(number))
        })?;
        Ok(true)
    }

    /// Runs a large command without its texts, and reverts it. A router asks for this before it
    /// sends the parts, so a command that exceeds the quota or the size of a scroll writes nothing.
    ///
    /// Returns the results if all operations are refused, and none otherwise. `text_bytes` has the
    /// size of each operation's text.
    pub(super) fn try_out(
        &mut self,
        command: &Command,
        text_bytes: &[u32],
        step: Option<&StepContext>,
        stamp_ms: u64,
    ) -> Result<Vec<OpResult>, StateError> {
        let transaction = self.begin(command, stamp_ms, true)?;
        let mut runner = OpRunner::new(transaction, step).without_texts(text_bytes);
        let results = runner.run_all(&mut None)?;
        runner.roll_back();
        Ok(if results.iter().any(is_done) { Vec::new() } else { results })
    }

    /// The tenant's usage after a command, or the results of an atomic command that is refused.
    pub(super) fn check(
        mut self,
        command: &Command,
        stamp_ms: u64,
    ) -> Result<Result<u64, Vec<OpResult>>, StateError> {
        // The size of an append on a new line depends on the text before it.
        let omits_texts = !command.ops().iter().any(|op| op.new_line);
        self.loader.scrolls.omits_texts = omits_texts;
        self.loader.preload_for_check(command, &self.tenants.usage(&command.tenant)?)?;
        let mut runner = OpRunner::new(self.begin(command, stamp_ms, false)?, None);
        if omits_texts {
            runner = runner.without_texts(&[]);
        }
        let results = runner.run_all(&mut None)?;
        runner.commit();
        if !command.is_independent() && !results.iter().all(is_done) {
            return Ok(Err(results));
        }
        Ok(Ok(self.tenants.usage(&command.tenant)?.used_bytes()))
    }

    fn begin<'a>(
        &'a mut self,
        command: &'a Command,
        stamp_ms: u64,
        is_revertible: bool,
    ) -> Result<Transaction<'a>, StateError> {
        let Self { loader, tenants, clocks, histories, .. } = self;
        Transaction::begin(command, stamp_ms, is_revertible, loader, tenants, clocks, histories)
    }

    /// Places the long text of a job's operation, which has `given` bytes. See [`LongText::place`].
    pub(super) fn long_text(
        &mut self,
        tenant: &str,
        op: &Op,
        given: u32,
        number: u64,
        with_prefix: bool,
    ) -> Result<LongText, StateError> {
        let path = self.loader.locate(tenant, &self.tenants.usage(tenant)?, op, true)?;
        let (loader, rows) = (&mut self.loader, &self.histories.rows);
        LongText::place(loader, rows, (op, &path), given, number, with_prefix)
    }

    /// Runs a command of an upload.
    pub(super) fn add_parts(
        &mut self,
        command: &Command,
        add: &AddParts,
        stamp_ms: u64,
        batch: &mut ApplyBatch,
    ) -> Result<CommandResult, StateError> {
        let history = &mut self.histories.of(&command.tenant, &mut self.tenants, batch)?;
        self.uploads.add_parts(history, command, add, stamp_ms)
    }

    /// Ends a tenant's idle uploads, frees parts, and continues the trim of its last write.
    pub(super) fn clean_up(
        &mut self,
        tenant: &str,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        let history = &mut self.histories.of(tenant, &mut self.tenants, batch)?;
        history.edit_contents(|contents| contents.end_idle_uploads(time.stamp_ms))?;
        self.retention.continue_trim(history, time.expiry)
    }

    /// Drops the expired versions of a tenant, as many as one command may.
    pub(super) fn expire_history(
        &mut self,
        command: &Command,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        let tenant = command.tenant.as_str();
        if !is_tenant_id(tenant) || self.tenants.is_purged(tenant) {
            return Ok(());
        }
        let history = &mut self.histories.of(tenant, &mut self.tenants, batch)?;
        self.retention.expire(history, time.expiry.keeping(command.policy.history_ms))
    }

    /// Whether the key of a command may change nothing, because its account is full.
    pub(super) fn is_undo_full(&mut self, command: &Command) -> Result<bool, StateError> {
        let usage = self.tenants.usage(&command.tenant)?;
        undo_accounts::is_full(&self.histories.rows, self.group, command, &usage)
    }

    /// The slot and the metadata of an operation's scroll, if it still has this revision.
    pub(super) fn find_version(
        &mut self,
        tenant: &str,
        op: &Op,
        revision: u64,
    ) -> Result<Option<(usize, ScrollMeta)>, StateError> {
        if valid_kind(op, self.format()).is_none() {
            return Ok(None);
        }
        let slot = self.loader.locate(tenant, &self.tenants.usage(tenant)?, op, true)?.visible();
        let scroll = self.loader.scrolls.meta(slot).filter(|scroll| scroll.revision == revision);
        Ok(scroll.map(|scroll| (slot, scroll)))
    }

    /// The text that `op` has read at this revision, with its media type; `None` if it is gone.
    pub(super) fn read_again(
        &mut self,
        tenant: &str,
        op: &Op,
        revision: u64,
    ) -> Result<Option<OpResult>, StateError> {
        if valid_kind(op, self.format()).is_none() {
            return Ok(None);
        }
        let current = self.find_version(tenant, op, revision)?;
        let Some((slot, _)) = current.filter(|(_, scroll)| scroll.length <= WHOLE_MAX) else {
            return self.kept_reads(tenant).find(revision);
        };
        let text = self.loader.read(&self.histories.rows, slot)?;
        let media_type = self.loader.scrolls.scroll_type(slot).to_wire();
        Ok(text.is_some().then(|| OpResult { text, media_type, ..OpResult::default() }))
    }

    pub(super) fn history<'a>(
        &'a mut self,
        tenant: &'a str,
        batch: &'a mut ApplyBatch,
    ) -> Result<TenantHistory<'a>, StateError> {
        self.histories.of(tenant, &mut self.tenants, batch)
    }

    pub(super) fn kept_reads<'a>(&'a mut self, tenant: &'a str) -> KeptReads<'a> {
        let is_enabled = self.format().keeps_reads();
        let (rows, load) = (&mut self.histories.rows, &mut self.loader.load);
        KeptReads { rows, group: self.group, tenant, load, is_enabled }
    }

    pub(super) fn move_sources<'a>(&'a mut self, tenant: &'a str) -> MoveSources<'a> {
        let keys = ContentsKeys { group: self.group, tenant };
        MoveSources { rows: &mut self.histories.rows, keys }
    }

    /// Tells readers and the leader what the written batch has changed.
    pub(super) fn publish(&mut self, waiters: &Waiters) {
        self.tenants.publish(waiters);
        self.clocks.publish(&self.tenants.shard_totals().expiry);
    }
}

impl Component for ScrollExecutor {
    fn forget_tenant(&mut self, tenant: &str) {
        self.loader.forget_tenant(tenant);
        self.tenants.forget_tenant(tenant);
        self.histories.forget_tenant(tenant);
        self.clocks.forget_tenant(tenant);
    }

    fn finish_batch(&mut self, batch: &mut ApplyBatch) -> Result<(), StateError> {
        self.histories.finish_batch(batch)?;
        self.clocks.finish_batch(batch)?;
        self.loader.finish_batch(batch)?;
        self.tenants.finish_batch(batch)
    }
}

/// The generation of the tenant that a command is for.
pub(super) fn generation_of(command: &Command) -> u64 {
    command.tenure.generation.unwrap_or(0)
}

fn done(revision: u64, bytes: u64) -> OpResult {
    OpResult { status: OpStatus::OpOk.into(), revision, bytes, ..OpResult::default() }
}

fn refused(status: OpStatus, revision: u64) -> OpResult {
    OpResult { status: status.into(), revision, ..OpResult::default() }
}

fn is_done(result: &OpResult) -> bool {
    result.status == i32::from(OpStatus::OpOk)
}

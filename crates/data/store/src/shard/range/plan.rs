//! Decides which scrolls a step writes and deletes. Planning reads no more than its limit allows,
//! and changes nothing.

mod listed;

use std::ops::ControlFlow::{self, Break, Continue};

use bytes::Bytes;
use prost::Message as _;
use ranch_proto::job::{change_work, step_work};
use ranch_proto::pattern::Pattern;
use ranch_proto::range::PREVIEW_SCROLLS_MAX;
use ranch_proto::rename::Rename;
use ranch_proto::schema::get_version::At;
use ranch_proto::schema::range_op::Kind;
use ranch_proto::schema::range_progress::State;
use ranch_proto::schema::{
    Cause, Difference, MergedText, Obstacle, Op, RangeCounts, RangeOp, RangeProgress, VersionInfo,
};
use ranch_proto::scope::Scope;
use ranch_proto::sizes::{CHUNK_BYTES, INLINE_MAX, name_cost, scroll_cost};
use ranch_proto::{Command, Coordinate};

use super::progress::Step;
use super::rename::visible_path;
use crate::db::read::meter::ROW_WORK;
use crate::db::totals::totals_rows::UsageRow;
use crate::error::StateError;
use crate::history::authorship::{Authorship, Undo};
use crate::history::deleted_scrolls::Remembered;
use crate::history::past::{Address, Past, Selection, Version};
use crate::history::protection::Protection;
use crate::history::undo_accounts;
use crate::keys::{self, ContentsKeys};
use crate::scrolls::tenant_clock::TenantClock;

/// Addresses that a step may examine for each scroll that it may change.
const ADDRESSES_PER_SCROLL: u64 = 20;
/// Bytes of compared texts that count like one address.
const ADDRESS_BYTES: u64 = 1 << 10;

/// Why an operation is refused, and the scroll that caused the refusal.
pub(crate) type Refusal = (State, Option<Difference>);

/// The changes of one step.
#[derive(Default)]
pub(crate) struct Plan {
    pub(crate) items: Vec<Item>,
    /// The writes that update links, after all items.
    pub(crate) edits: Vec<Op>,
    pub(crate) counts: RangeCounts,
    /// The first scrolls in which an author's changes remain.
    pub(crate) kept: Vec<Difference>,
    /// See [`RangeProgress::missed`].
    pub(crate) missed: Vec<Difference>,
    pub(crate) may_be_incomplete: bool,
    /// The change of the tenant's usage, in bytes.
    pub(crate) growth: i64,
    /// The highest `growth` after an item that needs more space.
    pub(crate) peak_growth: Option<i64>,
    /// The scroll after which the next step begins; `None` if this is the last one.
    pub(crate) next: Option<Bytes>,
    /// Whether a source with two readings has selected paths, and coordinates, up to this step.
    pub(crate) kinds: [bool; 2],
    /// Whether the plan ends at `next` only because its slice is used up.
    pub(crate) is_cut: bool,
    /// The compared bytes, and `ADDRESS_BYTES` for each examined address.
    effort: u64,
}

/// The part of a command's scrolls that one plan covers.
#[derive(Clone, Copy)]
pub(crate) enum Slice<'a> {
    Whole,
    /// As many as a job checks in one turn.
    Checking,
    /// As many as one step of a job changes. `last` is the [`Plan::next`] of the check, or empty.
    Changing {
        last: &'a [u8],
    },
}

impl Slice<'_> {
    fn work(self) -> u64 {
        match self {
            Self::Whole => u64::MAX,
            Self::Checking => 2 * step_work(),
            Self::Changing { .. } => step_work(),
        }
    }
}

/// The change of one scroll. A move also deletes the source.
pub(crate) struct Item {
    pub(crate) change: Difference,
    /// The header key and the version that supply the new text; `None` for a deletion.
    pub(crate) source: Option<(Vec<u8>, Version)>,
    /// The deadline that the new version gets; 0 if it has none.
    pub(crate) expires_ms: u64,
    /// For a restore across a move: the revision in [`Undo::carried`].
    pub(crate) moved_at: Option<u64>,
    /// For a restore: what it writes instead of the source's text.
    pub(crate) merged: Option<Box<MergedText>>,
}

impl Item {
    /// The source, if its text has rows of its own.
    pub(crate) fn long_source(&self) -> Option<&(Vec<u8>, Version)> {
        let source = self.source.as_ref().filter(|_| self.merged.is_none());
        source.filter(|(_, version)| u64::from(version.length()) > INLINE_MAX)
    }

    /// The work of applying the change. Sharing a long text reads its beginning and lists its rows.
    pub(crate) fn work(&self, op: &RangeOp, usage: &UsageRow) -> u64 {
        // Before the names were counted, a long text could be in a single row, which is copied.
        match self
            .change
            .after
            .filter(|it| usage.counts_names(it.revision) && self.merged.is_none())
        {
            Some(VersionInfo { length, .. }) => {
                let listed_rows = length / CHUNK_BYTES as u64;
                self.work_with(op, length.min(CHUNK_BYTES as u64)) + 3 * listed_rows * ROW_WORK
            }
            None => self.work_with(op, self.change.after.map_or(0, |it| it.length)),
        }
    }

    /// The work of the change if it handles this many bytes of the new text.
    fn work_with(&self, op: &RangeOp, new: u64) -> u64 {
        let Difference { phext, coordinate, before, source, .. } = &self.change;
        let old = before.map_or(0, |it| it.length);
        let names = phext.len() + coordinate.len() + source.len();
        let removal = if op.kind() == Kind::Move { change_work(0, new.min(INLINE_MAX)) } else { 0 };
        change_work(names, old.min(INLINE_MAX) + new) + removal
    }

    fn memory(&self) -> u64 {
        let text_bytes = self.merged.as_ref().map_or(0, |merged| merged.text.len());
        (size_of::<Self>() + 2 * self.change.encoded_len() + text_bytes) as u64
    }
}

enum Decision {
    Skip,
    /// A restore cannot bring the version back.
    LeaveOut,
    Change(Item),
    Refuse(State, Difference),
}

pub(crate) struct Planner<'a> {
    command: &'a Command,
    past: &'a Past<'a>,
    writable: &'a Scope,
    op: &'a RangeOp,
    progress: &'a RangeProgress,
    slice: Slice<'a>,
    /// The time on the tenant's expiry clock, if it has one.
    expiry_ms: Option<u64>,
    compared_bytes: u64,
    /// Why an author's changes remain in the scroll that was just examined.
    obstacle: Option<Obstacle>,
    /// Whether that scroll does not get the version from before these changes.
    is_missed: bool,
    /// Whether `Feature::CompleteRestores` applies.
    restores_completely: bool,
    /// The moment of a restore, if it precedes the journal.
    uncovered: Option<At>,
    /// Whether the author may have shortened the life of any scroll with a touch.
    has_touch: bool,
}

impl<'a> Planner<'a> {
    pub(crate) fn new(step: &Step<'a>, progress: &'a RangeProgress, slice: Slice<'a>) -> Self {
        let Step { past, writable, op, expiry_ms, is_complete: restores_completely, .. } = *step;
        Self {
            command: step.command,
            past,
            writable,
            op,
            progress,
            slice,
            expiry_ms,
            compared_bytes: 0,
            obstacle: None,
            is_missed: false,
            restores_completely,
            uncovered: None,
            has_touch: false,
        }
    }

    pub(crate) fn plan(self) -> Result<Result<Plan, Refusal>, StateError> {
        self.continue_plan(Plan::default())
    }

    /// Adds the next scrolls to the plan of earlier slices.
    pub(crate) fn continue_plan(
        mut self,
        mut plan: Plan,
    ) -> Result<Result<Plan, Refusal>, StateError> {
        let (past, op, progress) = (self.past, self.op, self.progress);
        let is_restore = op.kind() == Kind::Restore;
        let is_checked = matches!(self.slice, Slice::Changing { .. });
        if !is_checked
            && progress.state() == State::Checking
            && undo_accounts::is_full(past.view, past.group, self.command, &past.usage)?
        {
            return Ok(Err((State::UndoFull, None)));
        }
        if let Some(listed) = &op.listed {
            return self.add_listed(&listed.moves, plan);
        }
        if is_restore && !past.covers(progress.at)? {
            let moment = op.at_ms.map_or(At::Revision(progress.at), At::TimeMs);
            if !is_checked && !self.can_restore_deletions(moment)? {
                return Ok(Err((State::HistoryDropped, None)));
            }
            self.uncovered = Some(moment);
        }
        if op.undoes_completely && !op.authors.is_empty() {
            plan.may_be_incomplete = self.uncovered.is_some();
            let clock = TenantClock::read(past.view, past.group, past.tenant)?;
            self.has_touch = clock.has_touch(&op.authors, progress.at);
        }
        let Some((pattern, rename)) = parse(op, progress) else {
            return Ok(Err((State::NoSource, None)));
        };
        let selection = Selection {
            phext: &op.phext,
            pattern: &pattern,
            after: &progress.after,
            with_deleted: is_restore,
        };
        (plan.kinds, plan.is_cut) = ([progress.has_paths, progress.has_coordinates], false);
        let (mut last, mut refusal) = (progress.after.to_vec(), None);
        let meter = past.view.meter();
        let slice_end = meter.work().saturating_add(self.slice.work());
        let has_ended = past.walk(selection, |at| {
            let scroll = past.scroll_part(at.key);
            if self.is_beyond_command(scroll, &plan) {
                return Ok(false);
            }
            if meter.work() >= slice_end && last != progress.after {
                plan.is_cut = true;
                return Ok(false);
            }
            match self.decide(&at, (&pattern, rename.as_ref()), &mut plan.kinds)? {
                Decision::Skip => {}
                Decision::LeaveOut => {
                    plan.counts.skipped += 1;
                    self.is_missed = true;
                }
                Decision::Change(item) if !self.may_make(&item.change) => {
                    refusal = Some((State::OutOfScope, None));
                }
                Decision::Change(_) if plan.counts.scrolls() == u64::from(op.limit) => {
                    return Ok(false);
                }
                Decision::Change(item) => {
                    let work = if is_checked { item.work(op, &past.usage) } else { item.memory() };
                    meter.charge_bytes(work);
                    self.add(item, &mut plan);
                }
                Decision::Refuse(state, scroll) => refusal = Some((state, Some(scroll))),
            }
            self.add_kept(&at, &mut plan)?;
            // A job that has begun to change scrolls must reach its end.
            refusal.take_if(|_| is_checked);
            plan.effort += ADDRESS_BYTES + std::mem::take(&mut self.compared_bytes);
            scroll.clone_into(&mut last);
            Ok(refusal.is_none())
        })?;
        plan.next = (!has_ended).then(|| last.into());
        Ok(refusal.map_or(Ok(plan), Err))
    }

    /// Whether a restore to a moment before the journal may go on, to bring back protected scrolls.
    fn can_restore_deletions(&self, moment: At) -> Result<bool, StateError> {
        let (past, op) = (self.past, self.op);
        // Routers send revision 0 if they have not resolved the moment.
        let is_simple = op.until.is_none() && moment != At::Revision(0);
        if !is_simple || past.usage.contents.protected().count == 0 {
            return Ok(false);
        }
        let keys = ContentsKeys { group: past.group, tenant: past.tenant };
        Ok(match moment {
            _ if !op.only_operation => op.skip_lost || past.has_all_addresses(moment),
            At::Revision(at) => {
                op.skip_lost || Protection::covers_operation(past.view, keys, at + 1)?
            }
            At::TimeMs(_) => false,
        })
    }

    /// Whether a scroll is left to the next command.
    fn is_beyond_command(&self, scroll: &[u8], plan: &Plan) -> bool {
        match self.slice {
            Slice::Changing { last } => !last.is_empty() && scroll > last,
            _ => plan.effort / ADDRESS_BYTES >= u64::from(self.op.limit) * ADDRESSES_PER_SCROLL,
        }
    }

    fn decide(
        &mut self,
        at: &Address<'_>,
        (pattern, rename): (&Pattern, Option<&Rename>),
        kinds: &mut [bool; 2],
    ) -> Result<Decision, StateError> {
        let (past, is_restore) = (self.past, self.op.kind() == Kind::Restore);
        let decision = match rename {
            Some(_) if !past.is_in_scope(at.key)? => Decision::Skip,
            Some(rename) => self.transfer(at, rename)?,
            None if !past.matches(pattern, at)? => Decision::Skip,
            None if pattern.matches_by_accident(&past.coordinate(at.key)?) => Decision::Skip,
            None if is_restore => {
                let decision = self.restore(at, pattern)?;
                self.is_missed |= self.has_touch && self.leaves_to_expiry(at, &decision)?;
                decision
            }
            None => Decision::Change(self.item(at, None)?),
        };
        // A restore skips a scroll that was deleted after `until`, but its pattern selects it.
        let has_existed = at.header.is_some()
            || (self.op.until.is_some()
                && pattern.has_two_readings()
                && past.version_at(at, self.progress.at)?.is_some());
        let is_selected = !matches!(decision, Decision::Skip)
            || (is_restore && has_existed && past.matches(pattern, at)?);
        if is_selected && pattern.has_two_readings() {
            return Ok(self.of_one_kind(&past.coordinate(at.key)?, decision, kinds));
        }
        Ok(decision)
    }

    /// Whether a restore leaves a scroll with a deadline, or deleted by one since its moment.
    fn leaves_to_expiry(&self, at: &Address<'_>, decision: &Decision) -> Result<bool, StateError> {
        Ok(match (decision, at.header, at.newest) {
            (Decision::Change(item), ..) => item.expires_ms > 0,
            (_, Some(header), _) => header.expires_ms > 0,
            (_, None, Some(last)) if last.until > self.progress.at => {
                self.past.changes.details(last.until)?.is_some_and(|it| it.cause() == Cause::Expiry)
            }
            _ => false,
        })
    }

    /// Keeps an operation to either paths or coordinates. It is refused if the check finds both.
    /// Later steps skip scrolls of the other kind, which clients have written meanwhile.
    fn of_one_kind(&self, at: &Coordinate, decision: Decision, kinds: &mut [bool; 2]) -> Decision {
        let kind = usize::from(at.path().is_none());
        if !kinds[1 - kind] {
            kinds[kind] = true;
            decision
        } else if self.progress.state() == State::Checking {
            Decision::Refuse(State::Ambiguous, Difference::default())
        } else {
            Decision::Skip
        }
    }

    /// Moves or copies a scroll.
    fn transfer(&self, at: &Address<'_>, rename: &Rename) -> Result<Decision, StateError> {
        let (past, op) = (self.past, self.op);
        past.view.meter().charge_bytes(rename.work(at.key.len()));
        let source = past.coordinate(at.key)?;
        let Some(header) = at.header else { return Ok(Decision::Skip) };
        // The totals are from before the job, whose own targets are never shared.
        let is_shared = header.revision <= past.usage.revision
            && past.usage.is_shared(past.split(at.key)?.1, header.revision);
        if !rename.selects(&source, is_shared) {
            return Ok(Decision::Skip);
        }
        let path = if is_shared {
            visible_path(past, &op.phext, rename, &source, self.progress.undo_at)?
        } else {
            Some(source)
        };
        let Some(source) = path else { return Ok(Decision::Skip) };
        let version = Version::Current(header);
        let mut change = Difference {
            phext: op.to_phext.clone(),
            after: Some(version.info()),
            source: Bytes::copy_from_slice(past.split(at.key)?.1),
            ..Difference::default()
        };
        let target = rename.target(&source);
        let Some(target) = target.filter(|target| !(header.is_file && target.is_numeric())) else {
            return Ok(Decision::Refuse(State::InvalidTarget, change));
        };
        change.coordinate = target.to_key().into();
        if op.phext == op.to_phext && rename.selects(&target, false) {
            return Ok(Decision::Refuse(State::IntoItself, change));
        }
        // Checks the scope before reading the target, which may be outside the scope.
        if !self.may_make(&change) {
            return Ok(Decision::Refuse(State::OutOfScope, change));
        }
        // The check of the job has found no target. Only shared scrolls can have the same one.
        let is_free = matches!(self.slice, Slice::Changing { .. })
            && !op.overwrite
            && !past.usage.may_have_shared_scrolls();
        if !is_free {
            let key = keys::header(past.group, past.tenant, &op.to_phext, &change.coordinate);
            change.before = past.versions(&key).current()?.map(|it| Version::Current(it).info());
        }
        if change.before.is_some() && !op.overwrite {
            return Ok(Decision::Refuse(State::TargetExists, change));
        }
        let source = Some((at.key.to_vec(), version));
        let expires_ms = header.expires_ms;
        Ok(Decision::Change(Item { change, source, expires_ms, moved_at: None, merged: None }))
    }

    /// Whether the scope allows a change, including the deletion of the source of a move.
    fn may_make(&self, change: &Difference) -> bool {
        self.writable.contains(&change.phext, &change.coordinate)
            && (self.op.kind() != Kind::Move
                || self.writable.contains(&self.op.phext, &change.source))
    }

    /// Restores a scroll to its earlier version.
    fn restore(&mut self, at: &Address<'_>, pattern: &Pattern) -> Result<Decision, StateError> {
        let past = self.past;
        // A free address has no space to give back. But `Slice::Whole` replays old entries, whose
        // plans end by the effort that they have counted.
        let is_freeing = self.progress.state() == State::Deleting;
        let may_skip = self.uncovered.is_none() && !matches!(self.slice, Slice::Whole);
        if is_freeing && at.header.is_none() && may_skip {
            return Ok(Decision::Skip);
        }
        let last = at.header.map(|now| now.revision).or(at.newest.map(|last| last.until));
        let (undo, until) = match self.target(at, pattern)? {
            Continue(target) => target,
            Break(decision) => return Ok(decision),
        };
        let Undo { version: earlier, carried, expires_ms, merged } = undo;
        let source = carried.as_ref().map_or(at.key, |(key, _)| key.as_slice());
        let later = until.zip(last).filter(|(until, last)| last > until);
        let is_changed_later = later.is_some();
        if let Some((until, last)) = later {
            let revision = |version: Option<Version>| version.map(|it| it.info().revision);
            let end =
                if self.op.only_operation { until } else { past.revision_for(at.key, until)? };
            if revision(past.exact_version_at(at, end)?) == revision(earlier) {
                return Ok(Decision::Skip);
            }
            // Only an earlier run of this restore may have changed the scroll since.
            let is_restored =
                past.changes.details(last)?.is_some_and(|it| it.cause() == Cause::Restore);
            if !is_restored && self.progress.state() == State::Checking {
                return Ok(Decision::Refuse(State::ChangedLater, self.item(at, earlier)?.change));
            }
        }
        let merged_length = merged.as_ref().map(|merged| merged.text.len() as u64);
        let length = merged_length.or(earlier.map(|version| version.length().into()));
        let shrinks = |length| at.header.is_some_and(|now| length < u64::from(now.length));
        if is_freeing && length.is_some_and(|it| !(self.restores_completely && shrinks(it))) {
            return Ok(Decision::Skip);
        }
        let states = [earlier, at.header.map(Version::Current)];
        let differs =
            merged.is_some() || past.differ([source, at.key], states, &mut self.compared_bytes)?;
        let may_differ = self.restores_completely && matches!(earlier, Some(Version::Earlier(_)));
        if !differs && !may_differ && expires_ms.is_none() {
            return Ok(Decision::Skip);
        }
        let mut item = Item { merged: merged.map(Box::new), ..self.item(at, earlier)? };
        item.change.after =
            item.change.after.zip(length).map(|(it, length)| VersionInfo { length, ..it });
        if let Some((key, moved_at)) = carried.clone() {
            (item.source, item.moved_at) = (earlier.map(|version| (key, version)), Some(moved_at));
        }
        if let Some(expires_ms) = expires_ms {
            item.expires_ms = expires_ms;
        } else if let (Some(Version::Earlier(version)), Some(_)) = (earlier, self.expiry_ms) {
            let details = past.changes.details(version.until)?;
            item.expires_ms = details.map_or(0, |details| details.replaced_expires_ms);
        }
        if !differs
            && let Some((now, earlier)) = at.header.zip(earlier)
            && now.expires_ms == item.expires_ms
            && now.attributes == past.attributes(earlier)?
        {
            return Ok(Decision::Skip);
        }
        if is_changed_later {
            // After the check, a refusal could leave moved scrolls at neither of their addresses.
            return Ok(match self.progress.state() {
                State::Checking => Decision::Refuse(State::ChangedLater, item.change),
                State::Deleting => Decision::Skip,
                _ => Decision::LeaveOut,
            });
        }
        // The version would have expired by now. A lock, for example, must not return.
        if (1..=self.expiry_ms.unwrap_or(0)).contains(&item.expires_ms) {
            return Ok(self.leave_out());
        }
        Ok(match earlier {
            Some(version) if past.is_lost(source, version)? => self.lose(item),
            _ => Decision::Change(item),
        })
    }

    /// The state to which a restore returns a scroll, and the revision after which the scroll must
    /// be unchanged.
    fn target(
        &mut self,
        at: &Address<'_>,
        pattern: &Pattern,
    ) -> Result<ControlFlow<Decision, (Undo, Option<u64>)>, StateError> {
        let past = self.past;
        let here = |version, until| Continue((Undo { version, ..Undo::default() }, until));
        if self.op.only_operation {
            return Ok(match self.changes_of_operation(at)? {
                Some((first, until)) => here(past.exact_version_at(at, first - 1)?, Some(until)),
                None => Break(Decision::Skip),
            });
        }
        if let Some(moment) = self.uncovered {
            let remembered = match &self.op.authors[..] {
                [] => past.remembered(at, moment)?,
                key_ids => past.remembered_without(at, moment, key_ids)?,
            };
            return Ok(match remembered {
                Remembered::Version(version) => here(Some(version), None),
                Remembered::Inexact(version) if self.op.skip_lost => here(Some(version), None),
                Remembered::Altered(version) if self.op.skip_lost && self.op.undoes_completely => {
                    self.is_missed = true;
                    here(Some(version), None)
                }
                Remembered::Nothing
                    if self.op.undoes_completely
                        && past.has_change_by(at, moment, &self.op.authors)? =>
                {
                    Break(self.lose(self.item(at, None)?))
                }
                Remembered::Nothing => Break(Decision::Skip),
                Remembered::Inexact(_) | Remembered::Altered(_) | Remembered::Unknown => {
                    Break(self.lose(self.item(at, None)?))
                }
            });
        }
        let &RangeOp {
            authors: ref key_ids,
            ref phext,
            until,
            follows_moves,
            undoes_completely,
            ..
        } = self.op;
        if key_ids.is_empty() {
            return Ok(here(past.version_at(at, self.progress.at)?, until));
        }
        let period = (self.progress.at, until.unwrap_or(u64::MAX));
        let is_checking = self.progress.state() == State::Checking;
        let checked = if is_checking { past.usage.revision } else { self.progress.undo_at };
        // A key's undo of its own changes is one of them, so its next undo would double the scroll.
        let ancestors = self.command.author.ancestors.iter().flat_map(|it| &it.key_ids);
        let is_own = ancestors.chain([&self.command.author.key_id]).any(|id| key_ids.contains(id));
        let returns_edits_until = (self.op.returns_edited && !is_own).then_some(checked);
        let authorship = Authorship {
            past,
            key_ids,
            period,
            phext,
            pattern,
            follows_moves,
            undoes_completely,
            returns_edits_until,
        };
        let found = authorship.of(at, &mut self.compared_bytes)?;
        self.obstacle = found.obstacle;
        Ok(found.undone.map_or(Break(Decision::Skip), |undo| Continue((undo, None))))
    }

    /// The decision about a change whose version the history lacks.
    fn lose(&self, item: Item) -> Decision {
        if self.op.skip_lost {
            self.leave_out()
        } else {
            Decision::Refuse(State::HistoryDropped, item.change)
        }
    }

    /// While space is being freed, a scroll is not counted, because the next phase visits it again.
    fn leave_out(&self) -> Decision {
        if self.progress.state() == State::Deleting { Decision::Skip } else { Decision::LeaveOut }
    }

    /// The revisions of the first and the last change of a scroll by the operation that a restore
    /// undoes.
    fn changes_of_operation(&self, at: &Address<'_>) -> Result<Option<(u64, u64)>, StateError> {
        let (past, undo_at) = (self.past, self.progress.at);
        let mut found = None::<(u64, u64)>;
        past.for_each_change(at, (undo_at, u64::MAX), |revision, is_deletion| {
            let details = past.changes.details(revision)?.unwrap_or_default();
            // Before the journal, the undo of any other change could remove a scroll's only copy.
            let is_known =
                self.uncovered.is_none() || (is_deletion && details.cause() == Cause::Unspecified);
            if details.operation == undo_at + 1 && is_known {
                found.get_or_insert((revision, revision)).0 = revision;
            }
            Ok(true)
        })?;
        Ok(found)
    }

    /// Gives a scroll the text of one of its versions, or deletes it.
    fn item(&self, at: &Address<'_>, version: Option<Version>) -> Result<Item, StateError> {
        let (phext, coordinate) = self.past.split(at.key)?;
        let change = Difference {
            phext: phext.to_owned(),
            coordinate: Bytes::copy_from_slice(coordinate),
            before: at.header.map(|header| Version::Current(header).info()),
            after: version.map(Version::info),
            ..Difference::default()
        };
        let source = version.map(|version| (at.key.to_vec(), version));
        Ok(Item { change, source, expires_ms: 0, moved_at: None, merged: None })
    }

    fn add(&self, item: Item, plan: &mut Plan) {
        let Difference { phext, coordinate, before, after, source, .. } = &item.change;
        plan.counts.add(before.map(|it| it.length), after.map(|it| it.length));
        let new = after.map_or(0, |new| scroll_cost(new.length) + name_cost(phext, coordinate));
        let mut freed = self.stored_cost(phext, coordinate, *before);
        if self.op.kind() == Kind::Move {
            freed += self.stored_cost(&self.op.phext, source, *after);
        }
        plan.growth += new.cast_signed() - freed.cast_signed();
        plan.peak_growth = plan.peak_growth.max((new > freed).then_some(plan.growth));
        plan.items.push(item);
    }

    fn add_kept(&mut self, at: &Address<'_>, plan: &mut Plan) -> Result<(), StateError> {
        // After space has been freed, the next phase visits the scroll again.
        let is_final = self.progress.state() != State::Deleting;
        let is_missed = std::mem::take(&mut self.is_missed) && self.op.undoes_completely;
        if is_final && is_missed && plan.missed.len() < PREVIEW_SCROLLS_MAX {
            plan.missed.push(Difference { before: None, ..self.item(at, None)?.change });
        }
        let Some(obstacle) = self.obstacle.take().filter(|_| is_final) else { return Ok(()) };
        plan.counts.kept += 1;
        if plan.kept.len() < PREVIEW_SCROLLS_MAX {
            let scroll = self.item(at, None)?.change;
            plan.kept.push(Difference { before: None, obstacle: obstacle.into(), ..scroll });
        }
        Ok(())
    }

    /// Bytes that an existing scroll counts against the quota.
    fn stored_cost(&self, phext: &str, coordinate: &[u8], scroll: Option<VersionInfo>) -> u64 {
        scroll.map_or(0, |scroll| {
            let counts_names = self.past.usage.counts_names(scroll.revision);
            scroll_cost(scroll.length) + if counts_names { name_cost(phext, coordinate) } else { 0 }
        })
    }
}

/// The pattern of the sources, and the new names of a move or copy.
pub(crate) fn parse(op: &RangeOp, progress: &RangeProgress) -> Option<(Pattern, Option<Rename>)> {
    if !matches!(op.kind(), Kind::Move | Kind::Copy) {
        return Some((Pattern::from_wire(&op.from).ok()?, None));
    }
    let rename = Rename::from_wire(&op.from, &op.to).ok()?;
    let rename = if progress.into_folder { rename.into_folder() } else { rename };
    Some((rename.pattern().clone(), Some(rename)))
}

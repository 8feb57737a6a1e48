//! Applies the changes that the leader has planned for an operation on many scrolls. The log has
//! only their addresses; each replica reads the texts from its own rows.

use ranch_proto::Command;
use ranch_proto::schema::job::Phase;
use ranch_proto::schema::range_op::Kind;
use ranch_proto::schema::{PlannedChanges, PlannedItem, RangeOp};
use ranch_proto::scope::Scope;

use super::{Applying, JobHandler, MALFORMED};
use crate::compat::copies;
use crate::db::read::view::View;
use crate::db::totals::totals_rows::UsageRow;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::history::change_log::ChangeLog;
use crate::history::earlier_versions::EarlierVersion;
use crate::history::lineage::VersionId;
use crate::history::past::{Past, Version};
use crate::keys;
use crate::shard::range::edits;
use crate::shard::range::plan::{Item, Plan};
use crate::value::ScrollHeader;

/// Whether the planner reads earlier versions until the last step. A move does so to find out which
/// shared scrolls were hidden by scrolls that it has already moved.
pub(super) fn reads_history(command: &Command, usage: &UsageRow) -> bool {
    match command.range_op().map(RangeOp::kind) {
        Some(Kind::Restore) => true,
        Some(Kind::Move) => usage.may_have_shared_scrolls(),
        _ => false,
    }
}

impl JobHandler<'_> {
    /// Returns false if the step must be repeated. A job of cluster version 5 copies long texts, a
    /// part of them in each attempt.
    pub(super) fn apply_changes(
        &mut self,
        step: &mut Applying<'_>,
        planned: &PlannedChanges,
        batch: &mut ApplyBatch,
    ) -> Result<bool, StateError> {
        let (command, time) = (step.command, step.time);
        let op = command.range_op().ok_or(MALFORMED)?;
        let (group, tenant) = (self.group, command.tenant.as_str());
        let (view, usage) = (&View::latest(self.store), UsageRow::decode(&step.job.usage)?);
        let changes = &ChangeLog::new(view, group, tenant);
        let past = &Past { view, group, tenant, usage, changes, scope: &Scope::ALL };
        copies::delete(view, group, tenant, &planned.dropped_copies, batch)?;
        let mut plan = Plan::default();
        plan.items = resolve(past, op, &planned.items)?;
        for edit in &planned.edits {
            plan.edits.extend(edits::write(past, &op.phext, edit)?);
        }
        let mut texts = Vec::new();
        if step.job.phase() == Phase::WholeTenant {
            let (room, tenants) = (ranch_proto::job::step_text_bytes(), &mut self.executor.tenants);
            let copies = copies::advance(past, &plan, room, time.stamp_ms, tenants, batch)?;
            if copies.pending_bytes > 0 || planned.copies_only {
                return Ok(copies.pending_bytes == 0);
            }
            texts = copies.texts;
        }
        if planned.pins_history {
            self.executor.tenants.pin_history(tenant, time.expiry)?;
        }
        let context = Some(&mut step.context);
        let is_applied =
            self.executor.run_plan(command, (past, &plan), texts, context, time, batch)?;
        step.job.has_changed |= is_applied;
        Ok(is_applied)
    }
}

/// Finds the versions that supply the texts of items.
fn resolve(
    past: &Past<'_>,
    op: &RangeOp,
    planned: &[PlannedItem],
) -> Result<Vec<Item>, StateError> {
    let is_restore = op.kind() == Kind::Restore;
    let (mut items, mut sources, mut row_keys) = (Vec::new(), Vec::new(), Vec::new());
    for item in planned {
        let change = item.change.clone().ok_or(MALFORMED)?;
        if let Some(after) = change.after {
            let (phext, coordinate) = if is_restore {
                (&change.phext, &change.coordinate)
            } else {
                (&op.phext, &change.source)
            };
            let key = match &item.carried {
                Some(carried) => past.key_of_part(&carried.scroll),
                None => keys::header(past.group, past.tenant, phext, coordinate),
            };
            row_keys.push(if is_restore {
                keys::version(&key, after.revision)
            } else {
                key.clone()
            });
            sources.push((items.len(), key, after.revision));
        }
        let moved_at = item.carried.as_ref().map(|carried| carried.moved_at);
        let (expires_ms, merged) = (item.expires_ms, item.merged.clone().map(Box::new));
        items.push(Item { change, source: None, expires_ms, moved_at, merged });
    }
    past.view.get_each(&row_keys, |at, row| {
        let (item, key, revision) = std::mem::take(&mut sources[at]);
        let malformed = |source| StateError::Value { what: "header", source };
        let version = match (row, is_restore) {
            (Some(row), true) => {
                Some(Version::Earlier(EarlierVersion::from_row(&row_keys[at], row)?))
            }
            (None, true) => past.find_version(&VersionId { scroll: key.clone(), revision })?,
            (Some(row), false) => {
                Some(Version::Current(ScrollHeader::decode(row).map_err(malformed)?.0))
            }
            (None, false) => None,
        };
        items[item].source = Some((key, version.ok_or(StateError::IncompleteScroll)?));
        Ok(())
    })?;
    Ok(items)
}

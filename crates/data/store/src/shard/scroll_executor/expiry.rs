//! Renews the deadlines of scrolls, and deletes scrolls that are past theirs.
//!
//! The leader only suggests which scrolls have expired. The deadline in the scroll's header and the
//! time of the entry decide, so a renewal that is applied before the deletion keeps the scroll.

use bytes::Bytes;
use ranch_proto::schema::{Op, OpResult, op::Kind};
use ranch_proto::versions::Feature;

use super::compat::PathSlots;
use super::{Run, ScrollExecutor, UndoStep, done};
use crate::error::StateError;
use crate::scrolls::batch_scrolls::ScrollMeta;
use crate::scrolls::tenant_clock::{due_in_ms, ttl_ms};

impl ScrollExecutor {
    /// Adds the time until a scroll expires to a result.
    pub(super) fn with_ttl(
        &mut self,
        tenant: &str,
        slot: usize,
        result: OpResult,
    ) -> Result<OpResult, StateError> {
        let Some(scroll) = self.scrolls.meta(slot).filter(|scroll| scroll.expires_ms > 0) else {
            return Ok(result);
        };
        Ok(OpResult { ttl_ms: ttl_ms(scroll.expires_ms, self.clocks.now_ms(tenant)?), ..result })
    }

    /// As [`ScrollExecutor::with_ttl`] for a repeated result, if the scroll still has its revision.
    /// A read also gets the attributes.
    pub(in crate::shard) fn repeated_with_ttl(
        &mut self,
        tenant: &str,
        op: &Op,
        result: OpResult,
    ) -> Result<OpResult, StateError> {
        if !self.format().has(Feature::TextRows) || self.check_op(op).is_none() {
            return Ok(result);
        }
        let slot = self.locate(tenant, op, true)?.visible();
        let Some(scroll) = self.scrolls.meta(slot).filter(|it| it.revision == result.revision)
        else {
            return Ok(result);
        };
        let attributes = scroll.attributes.to_wire().filter(|_| op.kind() == Kind::Read);
        self.with_ttl(tenant, slot, OpResult { attributes, ..result })
    }

    /// Gives a scroll another deadline. Its revision stays, so it remains a fencing token.
    pub(super) fn touch(
        &mut self,
        run: &mut Run<'_>,
        op: &Op,
        slot: usize,
    ) -> Result<OpResult, StateError> {
        let Some(before) = self.scrolls.meta(slot) else { return Ok(done(0, 0)) };
        let tenant = run.command.tenant.as_str();
        let expires_ms = self.clocks.deadline(tenant, op, Some(before))?;
        if expires_ms != before.expires_ms {
            self.clocks.record(tenant, expires_ms)?;
            let shortens = expires_ms > 0 && !(1..expires_ms).contains(&before.expires_ms);
            if shortens && self.format().has(Feature::CompleteUndo) {
                self.clocks.add_touch(run.command, self.tenants.get(run.tenant).revision)?;
            }
            if shortens && run.command.undo_account() > 0 {
                self.tenants.update(tenant, |usage| {
                    let undo = usage.contents.undo.get_or_insert_default();
                    undo.add_touch(run.command, usage.revision);
                })?;
            }
            let after = ScrollMeta { expires_ms, ..before };
            let scroll = self.scrolls.append(slot, after, &Bytes::new());
            if let Some(undo) = &mut run.undo {
                undo.push(UndoStep { scroll, phext: None });
            }
        }
        self.with_ttl(tenant, slot, done(before.revision, 0))
    }

    /// Deletes a scroll if it is past its deadline.
    pub(super) fn expire(
        &mut self,
        run: &mut Run<'_>,
        op: &Op,
        located: &PathSlots,
    ) -> Result<OpResult, StateError> {
        let now_ms = self.clocks.now_ms(&run.command.tenant)?;
        let is_due = |it: &ScrollMeta| it.expires_ms > 0 && due_in_ms(it.expires_ms, now_ms) == 0;
        // A tenant that is being restored gets its clock last.
        match self.scrolls.meta(located.own).filter(is_due) {
            Some(scroll) if !run.command.restoring => {
                Ok(done(self.delete(run, op, located)?, scroll.length))
            }
            _ => Ok(done(0, 0)),
        }
    }
}

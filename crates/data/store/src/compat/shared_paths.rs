//! Scrolls that several paths lead to.
//!
//! Before `Feature::ExactPaths`, several paths led to the same scroll, such as `issue/7` and
//! `issue/7/1`, and the scroll does not say which of them was meant. Now the scroll is owned by the
//! path that is the printed form of its coordinate. Every other path still finds it as long as it
//! has no scroll of its own. Through such a path, clients can read and delete the shared scroll. A
//! write or an append creates the path's own scroll and leaves the shared one unchanged, because it
//! may belong to another path. When the path's own scroll is deleted, the shared one is detached,
//! so that the path does not lead to it again.
//!
//! The same holds for the paths that were stored with padding before `Feature::LiteralPaths`, such
//! as `v1.2.3/logs/app.log` at `v1.2.3/logs.1.1/app.log.1`.

use ranch_proto::coordinate::Coordinate;
use ranch_proto::schema::Op;

use super::{Run, ScrollChange, ScrollExecutor, TextChange};
use crate::error::StateError;
use crate::scrolls::batch_scrolls::ScrollMeta;

/// The slots of the scrolls that the path of an operation leads to.
pub(super) struct PathSlots {
    /// The path's own scroll, which may not exist.
    pub(super) own: usize,
    /// The scroll that the path shares with others, if its own does not exist.
    pub(super) shared: Option<usize>,
}

impl PathSlots {
    /// The scroll that clients see at the path.
    pub(super) fn visible(&self) -> usize {
        self.shared.unwrap_or(self.own)
    }
}

impl ScrollExecutor {
    /// Finds the scroll of an operation.
    pub(super) fn locate(
        &mut self,
        tenant: &str,
        op: &Op,
        with_text: bool,
    ) -> Result<PathSlots, StateError> {
        let own = self.find(tenant, &op.phext, &op.coordinate, with_text)?;
        let exists = self.scrolls.meta(own).is_some();
        let shared = if exists { None } else { self.find_shared(tenant, op, with_text)? };
        Ok(PathSlots { own, shared })
    }

    /// Finds the scroll that the path of an operation shares with others.
    pub(super) fn find_shared(
        &mut self,
        tenant: &str,
        op: &Op,
        with_text: bool,
    ) -> Result<Option<usize>, StateError> {
        let Some(slot) = self.find_legacy(tenant, op, with_text)? else { return Ok(None) };
        let usage = self.tenants.usage(tenant)?;
        let scroll = self.scrolls.meta(slot);
        let legacy = Coordinate::legacy_key(&op.coordinate).unwrap_or_default();
        Ok(scroll.is_some_and(|scroll| usage.is_shared(&legacy, scroll.revision)).then_some(slot))
    }

    /// Finds the coordinate at which earlier versions stored the operation's path, if that
    /// coordinate differs and the tenant has scrolls from those versions.
    pub(super) fn find_legacy(
        &mut self,
        tenant: &str,
        op: &Op,
        with_text: bool,
    ) -> Result<Option<usize>, StateError> {
        if op.own_scroll_only || !Coordinate::is_path_key(&op.coordinate) {
            return Ok(None);
        }
        let usage = self.tenants.usage(tenant)?;
        if !usage.may_have_shared_scrolls() {
            return Ok(None);
        }
        Coordinate::legacy_key(&op.coordinate)
            .filter(|coordinate| usage.shared_until(coordinate) != Some(0))
            .map(|coordinate| self.find(tenant, &op.phext, &coordinate, with_text))
            .transpose()
    }

    /// Detaches a shared scroll from all paths except its owner, by giving it a new revision. Only
    /// scrolls with old revisions count as shared.
    pub(super) fn detach_shared(
        &mut self,
        run: &mut Run<'_>,
        op: &Op,
        slot: usize,
    ) -> Result<(), StateError> {
        let before = self.scrolls.meta(slot).ok_or(StateError::IncompleteScroll)?;
        let text = if self.scrolls.is_in_rows(slot) {
            TextChange::Keep
        } else {
            TextChange::Replace(self.scrolls.text(&self.pending, slot)?.unwrap_or_default())
        };
        let revision = self.tenants.get(run.tenant).revision + 1;
        let change = ScrollChange {
            slot,
            before: Some(before),
            after: ScrollMeta { revision, ..before },
            text,
        };
        let op = Op { media_type: self.scrolls.scroll_type(slot).to_wire(), ..op.clone() };
        self.apply_change(run, &op, change)
    }
}

//! Stores the vectors that the leader has got from the model, and erases those of earlier texts.
//!
//! The leader plans each command from a snapshot of the rows, and the sequence number of the
//! tenant's state shows that no vector has changed since. An entry that changes vectors ends its
//! batch, so the next entry finds that state in the database.

use std::sync::Arc;

use ranch_proto::ids::GroupId;
use ranch_proto::schema::{CommandResult, OpStatus, ScrollVectors, StoreVectors, VectorState};

use super::{postponed, single_status};
use crate::db::read::view::View;
use crate::db::store::StateStore;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::keys::{self, Kind, PassageId};
use crate::scrolls::vector_rows::VectorRows;

/// Applies the commands that change vectors.
pub(super) struct VectorWriter {
    store: Arc<StateStore>,
    group: GroupId,
    /// The tenants whose vectors the current entry has changed.
    changed: Vec<String>,
}

impl VectorWriter {
    pub(super) fn new(store: Arc<StateStore>, group: GroupId) -> Self {
        Self { store, group, changed: Vec::new() }
    }

    pub(super) fn begin_entry(&mut self) {
        self.changed.clear();
    }

    pub(super) fn apply(
        &mut self,
        tenant: &str,
        command: &StoreVectors,
        batch: &mut ApplyBatch,
    ) -> Result<CommandResult, StateError> {
        if self.changed.iter().any(|changed| changed == tenant) {
            return Ok(postponed());
        }
        let (store, group) = (&self.store, self.group);
        let rows = VectorRows { view: &View::latest(store), group, tenant };
        if command.clear {
            for kind in [Kind::Vector, Kind::VectorOwner, Kind::VectorState] {
                batch.delete_stored(store, keys::tenant_bounds(kind, group, tenant), true)?;
            }
        } else {
            let is_valid = command.scrolls.iter().all(is_valid);
            let Some(state) = command.state.as_ref().filter(|_| is_valid) else {
                return Ok(single_status(OpStatus::OpInvalid));
            };
            if state.sequence != rows.state()?.sequence + 1 {
                return Ok(single_status(OpStatus::OpAborted));
            }
            for ScrollVectors { scroll, added, removed } in &command.scrolls {
                removed
                    .iter()
                    .filter_map(|it| id(it))
                    .for_each(|id| rows.delete(scroll, id, batch));
                for passage in added {
                    if let Some(id) = id(&passage.id) {
                        rows.put(scroll, id, &passage.vector, batch);
                    }
                }
            }
            rows.put_state(state, batch);
            let changed = command.scrolls.iter();
            let changed = changed.map(|it| keys::vector_bounds(group, tenant, &it.scroll));
            store.search_indexes.vectors.record(&(group, tenant.into()), state.sequence, changed);
        }
        self.changed.push(tenant.to_owned());
        batch.close();
        Ok(single_status(OpStatus::OpOk))
    }
}

/// Deletes the vectors of scrolls if they may be those of an earlier text, and has the bytes of
/// all their earlier vectors erased from the files. The entry must have a batch of its own.
pub(super) fn erase<'a>(
    rows: VectorRows<'_>,
    scrolls: impl Iterator<Item = &'a [u8]>,
    batch: &mut ApplyBatch,
) -> Result<(), StateError> {
    let state = rows.state()?;
    if state.sequence == 0 {
        return Ok(());
    }
    let mut passages = state.passages;
    for scroll in scrolls {
        let is_current = rows.header(scroll)?.is_some_and(|it| it.revision <= state.embedded);
        let outdated = if is_current { Vec::new() } else { rows.ids(scroll)? };
        for id in &outdated {
            rows.delete(scroll, id, batch);
        }
        passages = passages.saturating_sub(outdated.len() as u64);
    }
    // The new sequence number rejects the vectors that the model is computing now, and makes nodes
    // drop their packed copies.
    rows.put_state(&VectorState { sequence: state.sequence + 1, passages, ..state }, batch);
    for kind in [Kind::Vector, Kind::VectorOwner] {
        batch.mark_for_erasure(keys::tenant_bounds(kind, rows.group, rows.tenant));
    }
    Ok(())
}

fn id(bytes: &[u8]) -> Option<&PassageId> {
    bytes.try_into().ok()
}

fn is_valid(ScrollVectors { scroll, added, removed }: &ScrollVectors) -> bool {
    let mut ids = added.iter().map(|passage| &passage.id).chain(removed);
    keys::split_scroll_part(scroll).is_ok() && ids.all(|it| id(it).is_some())
}

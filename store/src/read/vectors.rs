//! Plans the steps by which a tenant's vectors follow its scrolls.
//!
//! Two passes read the change feed, and compare the passages of each changed scroll with its
//! vectors. One needs no model: it copies the vectors of moved passages and removes those of
//! deleted ones, also while the endpoint is down. The other also collects passages for the model.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ranch_proto::ids::GroupId;
use ranch_proto::keys::{self, Kind, PassageId};
use ranch_proto::schema::{
    ChangesReply, ListChanges, PassageVector, ScrollVectors, StoreVectors, VectorState,
};
use ranch_proto::scope::Scope;
use ranch_search::{Vector, passages};

use crate::db::store::StateStore;
use crate::db::view::View;
use crate::error::{ReadError, StateError};
use crate::read::changes;
use crate::read::reader::usage_row;
use crate::read::search::embedded_text;
use crate::scrolls::vector_rows::{VectorRows, passage_id};

/// Maximum scrolls that a step compares.
const SCROLLS_MAX: u32 = 256;
/// Bytes of texts after which a step ends.
const TEXT_BYTES_MAX: usize = 1 << 20;
/// Bytes of keys and copied vectors after which a step ends.
const ROW_BYTES_MAX: usize = 128 << 10;

/// The vectors of a shard's tenants. Its methods block on the disk.
#[derive(Clone, Debug)]
pub struct ShardVectors {
    pub(crate) store: Arc<StateStore>,
    pub(crate) group: GroupId,
}

/// What the vectors of a tenant lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VectorLag {
    /// The tenant's last revision.
    pub revision: u64,
    /// Whether [`ShardVectors::reconcile`] has work.
    pub needs_reconciling: bool,
    /// Whether [`ShardVectors::embed`] has work.
    pub needs_embedding: bool,
}

/// The model that a step is for, and its limits.
#[derive(Clone, Copy, Debug)]
pub struct VectorOptions {
    pub model: u64,
    /// Maximum passages that a step collects for the model.
    pub inputs_max: usize,
    /// Maximum vectors of the tenant.
    pub passages_max: u64,
}

/// Changes of vectors that may wait for the model.
#[derive(Debug)]
pub struct VectorStep {
    /// The passages that need a vector.
    pub inputs: Vec<String>,
    /// Whether the tenant has more passages than it may have vectors.
    pub is_full: bool,
    /// Whether the tenant has changes beyond this step.
    pub has_more: bool,
    state: VectorState,
    scrolls: Vec<ScrollStep>,
}

#[derive(Debug)]
struct ScrollStep {
    rows: ScrollVectors,
    /// The passages that need a vector, each with its position in [`VectorStep::inputs`].
    waiting: Vec<(PassageId, usize)>,
    /// The value of `VectorState::embedded` once this scroll and the earlier ones are complete.
    embedded: u64,
}

impl ShardVectors {
    /// The tenants that have a state of vectors.
    pub fn tenants(&self) -> Result<Vec<String>, StateError> {
        let mut tenants = Vec::new();
        self.store.for_each(keys::kind_bounds(self.group, Kind::VectorState), |key, _| {
            let tenant = keys::read_vector_state(key);
            tenants
                .push(tenant.map_err(|source| StateError::Key { what: "vector", source })?.into());
            Ok(true)
        })?;
        Ok(tenants)
    }

    /// A number that changes whenever a plan for the tenant becomes outdated.
    pub fn sequence(&self, tenant: &str) -> Result<u64, StateError> {
        let view = &View::latest(&self.store);
        Ok(VectorRows { view, group: self.group, tenant }.state()?.sequence)
    }

    /// `model` is `None` if the node has none.
    pub fn lag(&self, tenant: &str, model: Option<u64>) -> Result<VectorLag, StateError> {
        let view = &View::latest(&self.store);
        let state = VectorRows { view, group: self.group, tenant }.state()?;
        let revision = usage_row(view, self.group, tenant)?.revision;
        let is_behind = state.reconciled < revision || state.sweep_from.is_some();
        let is_new = model.is_some_and(|model| model != state.model) && revision > 0;
        Ok(VectorLag {
            revision,
            needs_reconciling: state.passages > 0 && is_behind,
            needs_embedding: is_new || state.embedded < revision,
        })
    }

    /// Plans the next step of the pass that needs no model.
    pub fn reconcile(&self, tenant: &str, passages_max: u64) -> Result<StoreVectors, ReadError> {
        let view = &View::snapshot(&self.store);
        let rows = VectorRows { view, group: self.group, tenant };
        let mut planner = Planner::new(rows, None, passages_max)?;
        if let Some(start) = planner.step.state.sweep_from.take() {
            planner.sweep(start)?;
            return Ok(planner.step.finish(&[]));
        }
        let list = ListChanges { after: planner.step.state.reconciled, ..ListChanges::default() };
        let page = planner.changes(list)?;
        if page.too_old {
            planner.step.state.sweep_from = Some(Bytes::new());
            planner.step.state.reconciled = page.revision;
        } else {
            planner.step.state.reconciled =
                planner.compare_all(&page, planner.step.state.reconciled)?;
        }
        Ok(planner.step.finish(&[]))
    }

    /// Plans the next step of the pass that needs the model.
    pub fn embed(&self, tenant: &str, options: VectorOptions) -> Result<VectorStep, ReadError> {
        let view = &View::snapshot(&self.store);
        let rows = VectorRows { view, group: self.group, tenant };
        let mut planner = Planner::new(rows, Some(options.inputs_max), options.passages_max)?;
        let state = &mut planner.step.state;
        if state.model != options.model {
            // This is a step of its own, so that an erasure finds a state whose sequence it can
            // raise before the first text is sent.
            (state.model, state.dimensions, state.embedded) = (options.model, 0, 0);
            return Ok(planner.step);
        }
        let (after, deletions_after) = (state.embedded, planner.revision);
        let page =
            planner.changes(ListChanges { after, deletions_after, ..ListChanges::default() })?;
        if page.too_old {
            return Err(ReadError::Behind);
        }
        let embedded = planner.compare_all(&page, after)?;
        planner.step.has_more = embedded < planner.revision;
        let end = ScrollStep { rows: ScrollVectors::default(), waiting: Vec::new(), embedded };
        planner.step.scrolls.push(end);
        Ok(planner.step)
    }
}

impl VectorStep {
    /// The [`ShardVectors::sequence`] for which this step was planned.
    pub fn sequence(&self) -> u64 {
        self.state.sequence
    }

    /// The dimensions of the stored vectors; `None` if the model has returned none yet.
    pub fn dimensions(&self) -> Option<usize> {
        (self.state.dimensions > 0).then_some(self.state.dimensions as usize)
    }

    /// The command for the vectors of the first inputs. A later step collects the others again.
    pub fn finish(self, vectors: &[Bytes]) -> StoreVectors {
        let (mut state, mut scrolls, mut is_complete) = (self.state, Vec::new(), true);
        if let Some(vector) = vectors.iter().find_map(|vector| Vector::decode(vector)) {
            state.dimensions = vector.dimensions() as u32;
        }
        for ScrollStep { mut rows, waiting, embedded } in self.scrolls {
            for (id, input) in waiting {
                let vector = vectors.get(input).cloned();
                is_complete &= vector.is_some();
                rows.added.extend(vector.map(|vector| passage_vector(&id, vector)));
            }
            if is_complete {
                state.embedded = state.embedded.max(embedded);
            }
            state.passages += rows.added.len() as u64;
            state.passages = state.passages.saturating_sub(rows.removed.len() as u64);
            if !rows.added.is_empty() || !rows.removed.is_empty() {
                scrolls.push(rows);
            }
        }
        state.sequence += 1;
        StoreVectors { state: Some(state), scrolls, clear: false }
    }
}

struct Planner<'a> {
    rows: VectorRows<'a>,
    /// The tenant's last revision.
    revision: u64,
    /// `None` in the pass that needs no model.
    inputs_max: Option<usize>,
    step: VectorStep,
    /// The positions of the inputs.
    inputs: BTreeMap<PassageId, usize>,
    /// The tenant's vectors after this step, and their limit.
    passages: u64,
    passages_max: u64,
    text_bytes: usize,
    row_bytes: usize,
}

impl<'a> Planner<'a> {
    fn new(
        rows: VectorRows<'a>,
        inputs_max: Option<usize>,
        passages_max: u64,
    ) -> Result<Self, StateError> {
        let mut state = rows.state()?;
        let revision = usage_row(rows.view, rows.group, rows.tenant)?.revision;
        if state.passages == 0 {
            (state.reconciled, state.sweep_from) = (revision, None);
        }
        Ok(Self {
            rows,
            revision,
            inputs_max,
            passages: state.passages,
            passages_max,
            step: VectorStep {
                inputs: Vec::new(),
                is_full: false,
                has_more: true,
                state,
                scrolls: Vec::new(),
            },
            inputs: BTreeMap::new(),
            text_bytes: 0,
            row_bytes: 0,
        })
    }

    fn changes(&self, list: ListChanges) -> Result<ChangesReply, ReadError> {
        let VectorRows { view, group, tenant } = self.rows;
        let list = ListChanges { limit: SCROLLS_MAX, ..list };
        changes::page(view, group, tenant, &list, false, &Scope::ALL)
    }

    /// Compares the scrolls of a page that begins after a revision. Returns the revision up to
    /// which the step is complete.
    fn compare_all(&mut self, page: &ChangesReply, mut reached: u64) -> Result<u64, StateError> {
        for change in &page.changes {
            let scroll = [change.phext.as_bytes(), &[0], &change.coordinate].concat();
            if !self.compare(scroll)? {
                return Ok(reached);
            }
            reached = change.revision;
            if let Some(last) = self.step.scrolls.last_mut().filter(|_| self.inputs_max.is_some()) {
                last.embedded = reached;
            }
        }
        Ok(page.complete_to)
    }

    /// Compares the next scrolls that have vectors.
    fn sweep(&mut self, mut start: Bytes) -> Result<(), StateError> {
        for _ in 0..SCROLLS_MAX {
            let Some(scroll) = self.rows.next_scroll(&start)? else { return Ok(()) };
            let past = [&scroll[..], &[0xFF; size_of::<PassageId>() + 1]].concat();
            if !self.compare(scroll)? {
                break;
            }
            start = past.into();
        }
        self.step.state.sweep_from = Some(start);
        Ok(())
    }

    /// Adds the differences between the passages and the vectors of a scroll to the step. Returns
    /// false if the step has no room for all of them.
    fn compare(&mut self, scroll: Vec<u8>) -> Result<bool, StateError> {
        if self.text_bytes >= TEXT_BYTES_MAX {
            return Ok(false);
        }
        let text = embedded_text(self.rows, &scroll)?;
        self.text_bytes += text.len();
        let model = self.step.state.model;
        let wanted = passages(&text).into_iter().map(|it| (passage_id(model, it.hash()), it.text));
        let mut missing: BTreeMap<_, _> = wanted.collect();
        let mut stale = self.rows.ids(&scroll)?;
        stale.retain(|id| missing.remove(id).is_none());
        let rows = ScrollVectors { scroll: scroll.into(), ..ScrollVectors::default() };
        let mut step = ScrollStep { rows, waiting: Vec::new(), embedded: 0 };
        let is_complete = self.remove(&stale, &mut step) && self.add(missing, &mut step)?;
        self.step.scrolls.push(step);
        Ok(is_complete)
    }

    fn remove(&mut self, stale: &[PassageId], step: &mut ScrollStep) -> bool {
        for id in stale {
            if !self.take_row(step) {
                return false;
            }
            step.rows.removed.push(Bytes::copy_from_slice(id));
            self.passages = self.passages.saturating_sub(1);
        }
        true
    }

    fn add(
        &mut self,
        missing: BTreeMap<PassageId, &str>,
        step: &mut ScrollStep,
    ) -> Result<bool, StateError> {
        for (id, text) in missing {
            if self.passages >= self.passages_max {
                self.step.is_full = true;
                // The removals of later scrolls make room.
                return Ok(self.inputs_max.is_none());
            }
            if let Some(vector) = self.rows.find(&id)? {
                if !self.take_row(step) {
                    return Ok(false);
                }
                self.row_bytes += vector.len();
                step.rows.added.push(passage_vector(&id, vector.into()));
            } else {
                let Some(inputs_max) = self.inputs_max else { continue };
                // Repeated passages count, because the command has a vector for each.
                let waiting = self.step.scrolls.iter().chain([&*step]).map(|it| it.waiting.len());
                if waiting.sum::<usize>() >= inputs_max || !self.take_row(step) {
                    return Ok(false);
                }
                let input = self.inputs.entry(id).or_insert_with(|| {
                    self.step.inputs.push(text.to_owned());
                    self.step.inputs.len() - 1
                });
                step.waiting.push((id, *input));
            }
            self.passages += 1;
        }
        Ok(true)
    }

    /// Counts the keys of one vector, unless the step is full.
    fn take_row(&mut self, step: &ScrollStep) -> bool {
        let has_room = self.row_bytes < ROW_BYTES_MAX;
        self.row_bytes += 2 * (step.rows.scroll.len() + size_of::<PassageId>());
        has_room
    }
}

fn passage_vector(id: &PassageId, vector: Bytes) -> PassageVector {
    PassageVector { id: Bytes::copy_from_slice(id), vector }
}

//! Compares scrolls with their vectors, until a step is full.
//!
//! Every text that the model gets for a passage is read by [`Planner::text`].

use std::collections::BTreeMap;

use bytes::Bytes;
use ranch_proto::schema::{ChangesReply, ListChanges, ScrollVectors};
use ranch_proto::scope::Scope;
use ranch_search::{Passage, passages};

use super::rules::VectorRules;
use super::step::{ScrollStep, VectorPass, VectorStep, passage_vector};
use crate::error::{ReadError, StateError};
use crate::keys::{self, PassageId};
use crate::read::changes;
use crate::read::reader::usage_row;
use crate::read::search::embedded_text;
use crate::scrolls::vector_rows::{VectorRows, hash_of, passage_id, path_of, rejected_id};

/// Maximum scrolls that a step compares.
const SCROLLS_MAX: u32 = 256;
/// Bytes of texts after which a step ends.
const TEXT_BYTES_MAX: usize = 1 << 20;
/// Bytes of keys and copied vectors after which a step ends.
const ROW_BYTES_MAX: usize = 128 << 10;

pub(super) struct Planner<'a> {
    pub(super) step: VectorStep,
    /// The tenant's last revision.
    pub(super) revision: u64,
    rows: VectorRows<'a>,
    excluded: Scope,
    /// `None` in the pass that needs no model.
    inputs_max: Option<usize>,
    /// The positions of the inputs, by their hashes.
    inputs: BTreeMap<u128, usize>,
    /// The passages that wait for the model. Repeated ones count, because each gets a row.
    waiting: usize,
    /// The tenant's vectors after this step, and their limit.
    passages: u64,
    passages_max: u64,
    text_bytes: usize,
    row_bytes: usize,
}

impl<'a> Planner<'a> {
    pub(super) fn new(
        rows: VectorRows<'a>,
        rules: &VectorRules,
        inputs_max: Option<usize>,
        passages_max: u64,
    ) -> Result<Self, ReadError> {
        let mut state = rows.state()?;
        let revision = usage_row(rows.view, rows.group, rows.tenant)?.revision;
        rules.apply_to(&mut state);
        if state.passages == 0 {
            (state.reconciled, state.sweep_from) = (revision, None);
        }
        Ok(Self {
            revision,
            rows,
            excluded: Scope::new(&rules.excluded)?,
            inputs_max,
            inputs: BTreeMap::new(),
            waiting: 0,
            passages: state.passages,
            passages_max,
            text_bytes: 0,
            row_bytes: 0,
            step: VectorStep { state, ..VectorStep::default() },
        })
    }

    pub(super) fn changes(&self, list: ListChanges) -> Result<ChangesReply, ReadError> {
        let VectorRows { view, group, tenant } = self.rows;
        let list = ListChanges { limit: SCROLLS_MAX, ..list };
        changes::page(view, group, tenant, &list, false, &Scope::ALL)
    }

    /// Compares the next scrolls that were written after a revision, in a pass that ends at `end`.
    pub(super) fn follow(&mut self, after: u64, end: u64) -> Result<(), ReadError> {
        let deletions_after = self.revision;
        let page =
            self.changes(ListChanges { after, deletions_after, ..ListChanges::default() })?;
        if page.too_old {
            return Err(ReadError::Behind);
        }
        let reached = self.compare_all(&page, after)?;
        self.step.scrolls.push(ScrollStep { reached, ..ScrollStep::default() });
        self.step.next = (reached < end).then(|| self.step.pass.clone());
        Ok(())
    }

    /// Compares the scrolls of a page that begins after a revision. Returns the revision up to
    /// which the step is complete.
    pub(super) fn compare_all(
        &mut self,
        page: &ChangesReply,
        mut reached: u64,
    ) -> Result<u64, StateError> {
        for change in &page.changes {
            let scroll = [change.phext.as_bytes(), &[0], &change.coordinate].concat();
            if !self.compare(&scroll)? {
                return Ok(reached);
            }
            reached = change.revision;
            if let Some(last) = self.step.scrolls.last_mut().filter(|_| self.inputs_max.is_some()) {
                last.reached = reached;
            }
        }
        Ok(page.complete_to)
    }

    /// Compares the next scrolls that have vectors.
    pub(super) fn sweep(&mut self, mut start: Bytes) -> Result<(), StateError> {
        for _ in 0..SCROLLS_MAX {
            let Some(scroll) = self.rows.next_scroll(&start)? else { return Ok(()) };
            if !self.compare(&scroll)? {
                break;
            }
            start = [&scroll[..], &[0xFF; size_of::<PassageId>() + 1]].concat().into();
        }
        self.step.state.sweep_from = Some(start);
        Ok(())
    }

    /// Collects the next passages that the model has rejected.
    pub(super) fn retry(&mut self, start: &[u8]) -> Result<(), StateError> {
        let (rows, model) = (self.rows, self.step.state.model);
        rows.for_each_rejected(model, start, |hash, scroll| {
            let is_full = self.step.scrolls.len() >= self.inputs_max.unwrap_or_default();
            if is_full || self.text_bytes >= TEXT_BYTES_MAX {
                let start = [&hash.to_be_bytes()[..], scroll].concat();
                self.step.next = Some(VectorPass::Retry { start });
                return Ok(false);
            }
            let (text, path, mut step) = (self.text(scroll)?, path_of(scroll), step_of(scroll));
            if let Some(passage) = passages(&text).iter().find(|it| self.hash(it, &path) == hash) {
                self.ask(hash, passage, &path, &mut step);
                let mut stored = rows.ids(scroll)?;
                stored.retain(|id| passage_of(id, model) == Some(hash));
                step.replaced = stored.iter().map(|id| Bytes::copy_from_slice(id)).collect();
            }
            self.step.scrolls.push(step);
            Ok(true)
        })
    }

    /// The text of a scroll; empty if the tenant excludes it, or the note whose copy it is.
    fn text(&mut self, scroll: &[u8]) -> Result<Vec<u8>, StateError> {
        let (phext, coordinate) = keys::split_scroll_part(scroll)
            .map_err(|source| StateError::Key { what: "scroll", source })?;
        if self.excluded.contains_with_copies(phext, coordinate) {
            return Ok(Vec::new());
        }
        let text = embedded_text(self.rows, scroll)?;
        self.text_bytes += text.len();
        Ok(text)
    }

    /// Adds the differences between the passages and the vectors of a scroll to the step. Returns
    /// false if the step has no room for all of them.
    fn compare(&mut self, scroll: &[u8]) -> Result<bool, StateError> {
        if self.text_bytes >= TEXT_BYTES_MAX {
            return Ok(false);
        }
        let (text, path, model) = (self.text(scroll)?, path_of(scroll), self.step.state.model);
        let wanted = passages(&text).into_iter().map(|it| (self.hash(&it, &path), it));
        let mut missing: BTreeMap<_, _> = wanted.collect();
        let is_wanted =
            |id: &PassageId| passage_of(id, model).is_some_and(|it| missing.contains_key(&it));
        let (current, stale): (Vec<_>, Vec<_>) =
            self.rows.ids(scroll)?.into_iter().partition(is_wanted);
        for hash in current.iter().filter_map(|id| passage_of(id, model)) {
            missing.remove(&hash);
        }
        let mut step = step_of(scroll);
        let is_complete = if !self.keeps_vectors(scroll, missing.len())? {
            let has_room = self.take_ids(scroll, &stale, &mut step.rows.removed);
            self.passages = self.passages.saturating_sub(step.rows.removed.len() as u64);
            has_room && self.add(missing, &path, &mut step)?
        } else if self.inputs_max.is_some() {
            self.add(missing, &path, &mut step)?
                && self.take_ids(scroll, &stale, &mut step.replaced)
        } else {
            true
        };
        self.step.scrolls.push(step);
        Ok(is_complete)
    }

    /// Whether a scroll keeps its vectors until it has the missing ones. Those of an unchanged
    /// scroll describe its text, although earlier rules have made them.
    fn keeps_vectors(&self, scroll: &[u8], missing: usize) -> Result<bool, StateError> {
        let has_room = self.passages + missing as u64 <= self.passages_max;
        let header = if missing > 0 && has_room { self.rows.header(scroll)? } else { None };
        Ok(header.is_some_and(|header| header.revision <= self.step.state.embedded))
    }

    /// Appends ids to a list of removals. Returns false if the step has no room for all of them.
    fn take_ids(&mut self, scroll: &[u8], ids: &[PassageId], removals: &mut Vec<Bytes>) -> bool {
        let taken = ids.iter().take_while(|_| self.take_row(scroll));
        removals.extend(taken.map(|id| Bytes::copy_from_slice(id)));
        removals.len() == ids.len()
    }

    fn add(
        &mut self,
        missing: BTreeMap<u128, Passage<'_>>,
        path: &str,
        step: &mut ScrollStep,
    ) -> Result<bool, StateError> {
        let model = self.step.state.model;
        for (hash, passage) in missing {
            if self.passages >= self.passages_max {
                self.step.is_full = true;
                // The removals of later scrolls make room.
                return Ok(self.inputs_max.is_none());
            }
            let mut copies = Vec::new();
            for id in [passage_id(model, hash), rejected_id(model, hash)] {
                copies.extend(self.rows.find(&id)?.map(|it| passage_vector(&id, it.into())));
            }
            if copies.is_empty() {
                let Some(inputs_max) = self.inputs_max else { continue };
                if self.waiting >= inputs_max || !self.take_row(&step.rows.scroll) {
                    return Ok(false);
                }
                self.ask(hash, &passage, path, step);
            } else {
                if !self.take_row(&step.rows.scroll) {
                    return Ok(false);
                }
                self.row_bytes += copies.iter().map(|copy| copy.vector.len()).sum::<usize>();
                step.rows.added.append(&mut copies);
            }
            self.passages += 1;
        }
        Ok(true)
    }

    /// Below cluster version 6, passages have no context and are known by their texts. A leader of
    /// release 0.4.0 would take vectors with other hashes for outdated, and delete them.
    fn has_contexts(&self) -> bool {
        self.step.state.rules != 0
    }

    fn hash(&self, passage: &Passage<'_>, path: &str) -> u128 {
        if self.has_contexts() { passage.input_hash(path) } else { passage.hash() }
    }

    /// Lets a scroll wait for the vector of a passage.
    fn ask(&mut self, hash: u128, passage: &Passage<'_>, path: &str, step: &mut ScrollStep) {
        let mut input = passage.input(path);
        if !self.has_contexts() {
            input.context.clear();
        }
        let position = self.inputs.entry(hash).or_insert_with(|| {
            self.step.inputs.push(input);
            self.step.inputs.len() - 1
        });
        step.waiting.push((hash, *position));
        self.waiting += 1;
    }

    /// Counts the keys of one vector, unless the step is full.
    fn take_row(&mut self, scroll: &[u8]) -> bool {
        let has_room = self.row_bytes < ROW_BYTES_MAX;
        self.row_bytes += 2 * (scroll.len() + size_of::<PassageId>());
        has_room
    }
}

fn step_of(scroll: &[u8]) -> ScrollStep {
    let rows = ScrollVectors { scroll: Bytes::copy_from_slice(scroll), ..ScrollVectors::default() };
    ScrollStep { rows, ..ScrollStep::default() }
}

/// The hash of the passage that a model has embedded or rejected under this id.
fn passage_of(id: &PassageId, model: u64) -> Option<u128> {
    hash_of(id, model).or_else(|| hash_of(id, !model))
}

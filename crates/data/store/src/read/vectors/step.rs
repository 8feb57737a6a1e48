//! A planned change of vectors, which becomes a command once the model has answered.

use bytes::Bytes;
use ranch_proto::schema::{PassageVector, ScrollVectors, StoreVectors, VectorState};
use ranch_search::{ModelInput, Vector};

use crate::keys::PassageId;
use crate::scrolls::vector_rows::{passage_id, rejected_id};

/// A pass that needs the model.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum VectorPass {
    /// The scrolls that have changed since they were embedded.
    #[default]
    Changes,
    /// The other scrolls, after the rules have changed. They keep their vectors until they have
    /// all new ones.
    Review,
    /// The passages that the model has rejected. `start` is empty for the first of them.
    Retry { start: Vec<u8> },
}

/// What the model has made of a passage.
#[derive(Clone, Debug, Default)]
pub struct Embedded {
    /// The vector of the parts that it has accepted; empty if there are none.
    pub vector: Bytes,
    /// Whether it has rejected a part.
    pub is_rejected: bool,
}

/// Changes of vectors that may wait for the model.
#[derive(Debug, Default)]
pub struct VectorStep {
    /// The passages that need a vector.
    pub inputs: Vec<ModelInput>,
    /// Whether the tenant has more passages than it may have vectors.
    pub is_full: bool,
    /// The rest of the pass, if it does not end with this step.
    pub next: Option<VectorPass>,
    pub(super) pass: VectorPass,
    pub(super) state: VectorState,
    pub(super) scrolls: Vec<ScrollStep>,
}

#[derive(Debug, Default)]
pub(super) struct ScrollStep {
    pub(super) rows: ScrollVectors,
    /// The hashes of the passages that need a vector, each with its position in the inputs.
    pub(super) waiting: Vec<(u128, usize)>,
    /// The ids that are removed only if the model has answered for all of these passages.
    pub(super) replaced: Vec<Bytes>,
    /// The revision that the pass reaches once this scroll and the earlier ones are complete.
    pub(super) reached: u64,
}

impl VectorStep {
    /// The [`super::ShardVectors::sequence`] for which this step was planned.
    pub fn sequence(&self) -> u64 {
        self.state.sequence
    }

    /// The dimensions of the stored vectors; `None` if the model has returned none yet.
    pub fn dimensions(&self) -> Option<usize> {
        (self.state.dimensions > 0).then_some(self.state.dimensions as usize)
    }

    /// The command for the results of the first inputs. A later step collects the others again.
    pub fn finish(self, results: &[Embedded]) -> StoreVectors {
        let (mut state, mut scrolls) = (self.state, Vec::new());
        if let Some(vector) = results.iter().find_map(|result| Vector::decode(&result.vector)) {
            state.dimensions = vector.dimensions() as u32;
        }
        let (mut reached, mut has_gap) = (0, false);
        for mut scroll in self.scrolls {
            let mut is_complete = true;
            for (hash, input) in scroll.waiting {
                match results.get(input) {
                    Some(result) => scroll.rows.added.extend(result.rows(state.model, hash)),
                    None => is_complete = false,
                }
            }
            let mut rows = scroll.rows;
            if is_complete {
                rows.removed.append(&mut scroll.replaced);
            }
            has_gap |= !is_complete;
            if !has_gap {
                reached = reached.max(scroll.reached);
            }
            state.passages += rows.added.len() as u64;
            state.passages = state.passages.saturating_sub(rows.removed.len() as u64);
            if !rows.added.is_empty() || !rows.removed.is_empty() {
                scrolls.push(rows);
            }
        }
        if self.pass == VectorPass::Review {
            let reviewed = state.reviewed.map(|reviewed| reviewed.max(reached));
            state.reviewed = reviewed.filter(|reviewed| *reviewed < state.embedded);
        } else {
            state.embedded = state.embedded.max(reached);
        }
        state.sequence += 1;
        StoreVectors { state: Some(state), scrolls, clear: false }
    }
}

impl Embedded {
    fn rows(&self, model: u64, hash: u128) -> impl Iterator<Item = PassageVector> {
        let vector = passage_vector(&passage_id(model, hash), self.vector.clone());
        let mark = passage_vector(&rejected_id(model, hash), Bytes::new());
        (!self.vector.is_empty())
            .then_some(vector)
            .into_iter()
            .chain(self.is_rejected.then_some(mark))
    }
}

pub(super) fn passage_vector(id: &PassageId, vector: Bytes) -> PassageVector {
    PassageVector { id: Bytes::copy_from_slice(id), vector }
}

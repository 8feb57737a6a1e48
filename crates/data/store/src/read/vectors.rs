//! Plans the steps by which a tenant's vectors follow its scrolls.
//!
//! Passes read the change feed, and compare the passages of each scroll with its vectors. One needs
//! no model: it copies the vectors of moved passages and removes those of deleted and excluded
//! ones, also while the endpoint is down. The others ([`VectorPass`]) collect passages for the
//! model.

mod planner;
mod rules;
mod step;

use std::sync::Arc;

use bytes::Bytes;
use planner::Planner;
use ranch_proto::ids::GroupId;
use ranch_proto::schema::{ListChanges, StoreVectors};
pub use rules::VectorRules;
pub use step::{Embedded, VectorPass, VectorStep};

use crate::db::read::view::View;
use crate::db::store::StateStore;
use crate::error::{ReadError, StateError};
use crate::keys::{self, Kind};
use crate::read::reader::usage_row;
use crate::scrolls::vector_rows::VectorRows;

/// Number of a tenant's rejected passages up to which they are counted.
const REJECTED_MAX: u64 = 10_000;

/// The vectors of a shard's tenants. Its methods block on the disk.
#[derive(Clone, Debug)]
pub struct ShardVectors {
    store: Arc<StateStore>,
    group: GroupId,
    rules: VectorRules,
}

/// What the vectors of a tenant lack.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VectorLag {
    /// The tenant's last revision.
    pub revision: u64,
    /// As [`ShardVectors::sequence`].
    pub sequence: u64,
    /// An upper bound of the scrolls that wait for their vectors.
    pub pending: u64,
    /// Whether [`ShardVectors::reconcile`] has work.
    pub needs_reconciling: bool,
    /// Whether [`VectorPass::Changes`] has work.
    pub needs_embedding: bool,
    /// Whether [`VectorPass::Review`] has work.
    pub needs_review: bool,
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

impl ShardVectors {
    pub(crate) fn new(store: Arc<StateStore>, group: GroupId) -> Self {
        Self { store, group, rules: VectorRules::default() }
    }

    /// Plans by the rules of a tenant.
    #[must_use]
    pub fn with(self, rules: VectorRules) -> Self {
        Self { rules, ..self }
    }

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
        let usage = usage_row(view, self.group, tenant)?;
        let revision = usage.revision;
        let is_behind = state.reconciled < revision || state.sweep_from.is_some();
        let has_other_rules = state.sequence > 0 && self.rules.differ_from(&state);
        let is_new = model.is_some_and(|model| model != state.model);
        let embedded = if is_new { 0 } else { state.embedded };
        let current = embedded.min(state.reviewed.unwrap_or(u64::MAX));
        Ok(VectorLag {
            revision,
            sequence: state.sequence,
            pending: revision.saturating_sub(current).min(usage.scrolls),
            needs_reconciling: has_other_rules || (state.passages > 0 && is_behind),
            needs_embedding: embedded < revision,
            needs_review: state.reviewed.is_some(),
        })
    }

    /// The number of the tenant's passages that a model has rejected, up to 10,000.
    pub fn rejected(&self, tenant: &str, model: u64) -> Result<u64, StateError> {
        let (view, mut count) = (&View::latest(&self.store), 0);
        VectorRows { view, group: self.group, tenant }.for_each_rejected(model, &[], |_, _| {
            count += 1;
            Ok(count < REJECTED_MAX)
        })?;
        Ok(count)
    }

    /// Plans the next step of the pass that needs no model.
    pub fn reconcile(&self, tenant: &str, passages_max: u64) -> Result<StoreVectors, ReadError> {
        let view = &View::snapshot(&self.store);
        let rows = VectorRows { view, group: self.group, tenant };
        let mut planner = Planner::new(rows, &self.rules, None, passages_max)?;
        if let Some(start) = planner.step.state.sweep_from.take() {
            planner.sweep(start)?;
            return Ok(planner.step.finish(&[]));
        }
        let after = planner.step.state.reconciled;
        let page = planner.changes(ListChanges { after, ..ListChanges::default() })?;
        if page.too_old {
            planner.step.state.sweep_from = Some(Bytes::new());
            planner.step.state.reconciled = page.revision;
        } else {
            planner.step.state.reconciled = planner.compare_all(&page, after)?;
        }
        Ok(planner.step.finish(&[]))
    }

    /// Plans the next step of a pass that needs the model.
    pub fn embed(
        &self,
        tenant: &str,
        options: VectorOptions,
        pass: &VectorPass,
    ) -> Result<VectorStep, ReadError> {
        let view = &View::snapshot(&self.store);
        let rows = VectorRows { view, group: self.group, tenant };
        let VectorOptions { model, inputs_max, passages_max } = options;
        let mut planner = Planner::new(rows, &self.rules, Some(inputs_max), passages_max)?;
        planner.step.pass = pass.clone();
        let state = &mut planner.step.state;
        if state.model != model {
            // This is a step of its own, so that an erasure finds a state whose sequence it can
            // raise before the first text is sent.
            (state.model, state.dimensions, state.embedded, state.reviewed) = (model, 0, 0, None);
            planner.step.next = Some(pass.clone());
            return Ok(planner.step);
        }
        let (embedded, reviewed) = (state.embedded, state.reviewed);
        match pass {
            VectorPass::Changes => planner.follow(embedded, planner.revision)?,
            VectorPass::Review => planner.follow(reviewed.unwrap_or(embedded), embedded)?,
            VectorPass::Retry { start } => planner.retry(start)?,
        }
        Ok(planner.step)
    }
}

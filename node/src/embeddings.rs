//! Search by meaning: gets vectors for passages and for queries from the operator's model.
//!
//! Only the texts of tenants with `TenantRecord::embeddings` are sent. No write waits for the
//! model, and a search waits only briefly. See docs/decisions/025.

mod backlogs;
mod endpoint;
mod input;
mod passages;
mod queries;
pub(crate) mod trial;
pub(crate) mod worker;

use std::sync::Arc;

use ranch_config::EmbeddingsConfig;
use ranch_proto::schema::MetricFamily;
use tokio::sync::Semaphore;

use crate::error::NodeError;
use backlogs::Backlogs;
use endpoint::Endpoint;
use queries::Queries;

/// Maximum batches of passages that a node sends at a time.
const BATCHES_MAX: usize = 4;

/// The model of a node, and what goes wrong with it.
pub(crate) struct Embeddings {
    endpoint: Option<Arc<Endpoint>>,
    passages_max: u64,
    queries: Queries,
    /// Only steps that need the model wait for this, so deletions continue.
    batches: Semaphore,
    backlogs: Backlogs,
}

impl Embeddings {
    pub(crate) fn new(config: &EmbeddingsConfig, queries_max: u64) -> Result<Self, NodeError> {
        Ok(Self {
            endpoint: Endpoint::new(config)?.map(Arc::new),
            passages_max: config.passages_max,
            queries: Queries::new(queries_max),
            batches: Semaphore::new(BATCHES_MAX),
            backlogs: Backlogs::default(),
        })
    }

    /// Why the vectors of some tenants do not catch up; empty if all do.
    pub(crate) fn problem(&self) -> String {
        self.backlogs.problem()
    }

    pub(crate) fn metrics(&self) -> Vec<MetricFamily> {
        let Some(endpoint) = &self.endpoint else { return Vec::new() };
        endpoint.metrics().into_iter().chain(self.backlogs.metrics()).collect()
    }

    fn model(&self) -> Option<u64> {
        self.endpoint.as_ref().map(|endpoint| endpoint.model)
    }
}

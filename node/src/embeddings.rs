//! Search by meaning: gets vectors for passages and for queries from the operator's model.
//!
//! Only the texts of tenants with `TenantRecord::embeddings` are sent. No write waits for the
//! model, and a search waits only briefly. See docs/decisions/049.

mod endpoint;
mod passages;
mod queries;
pub(crate) mod worker;

use std::collections::BTreeMap;
use std::time::Instant;

use parking_lot::Mutex;
use ranch_http_client::Backoff;
use ranch_proto::config::EmbeddingsConfig;
use ranch_proto::schema::MetricFamily;
use tokio::sync::Semaphore;

use crate::error::NodeError;
use endpoint::{EmbeddingError, Endpoint};
use queries::Queries;

/// Maximum batches of passages that a node sends at a time.
const BATCHES_MAX: usize = 4;

/// The model of a node, and what goes wrong with it.
pub(crate) struct Embeddings {
    endpoint: Option<Endpoint>,
    passages_max: u64,
    queries: Queries,
    /// Only steps that need the model wait for this, so deletions continue.
    batches: Semaphore,
    /// The tenants of the led shards whose last step has failed.
    problems: Mutex<BTreeMap<String, Problem>>,
    /// No passage of any tenant is sent before this time.
    paused_until: Mutex<Option<Instant>>,
}

struct Problem {
    message: String,
    backoff: Backoff,
    retry_at: Instant,
}

impl Embeddings {
    pub(crate) fn new(config: &EmbeddingsConfig) -> Result<Self, NodeError> {
        Ok(Self {
            endpoint: Endpoint::new(config)?,
            passages_max: config.passages_max,
            queries: Queries::default(),
            batches: Semaphore::new(BATCHES_MAX),
            problems: Mutex::default(),
            paused_until: Mutex::default(),
        })
    }

    /// Why the vectors of some tenants do not catch up; empty if all do.
    pub(crate) fn problem(&self) -> String {
        let problems = self.problems.lock();
        match (problems.first_key_value(), problems.len()) {
            (None, _) => String::new(),
            (Some((id, problem)), 1) => format!("tenant {id}: {}", problem.message),
            (Some((id, problem)), count) => {
                format!("tenant {id} and {} more: {}", count - 1, problem.message)
            }
        }
    }

    pub(crate) fn metrics(&self) -> Vec<MetricFamily> {
        self.endpoint.iter().flat_map(Endpoint::metrics).collect()
    }

    fn model(&self) -> Option<u64> {
        self.endpoint.as_ref().map(|endpoint| endpoint.model)
    }

    /// Whether the passages of a tenant may be sent now.
    fn is_ready(&self, tenant: &str) -> bool {
        let retry_at = self.problems.lock().get(tenant).map(|problem| problem.retry_at);
        retry_at.max(*self.paused_until.lock()).is_none_or(|time| time <= Instant::now())
    }

    fn record_success(&self, tenant: &str) {
        if self.problems.lock().remove(tenant).is_some() {
            tracing::info!(tenant, "embedding passages again");
        }
    }

    fn reset_pause(&self, tenant: &str) {
        if let Some(problem) = self.problems.lock().get_mut(tenant) {
            problem.backoff.reset();
        }
    }

    fn record_failure(&self, tenant: &str, error: &EmbeddingError) {
        let (message, mut problems) = (error.to_string(), self.problems.lock());
        let before = problems.remove(tenant);
        if before.as_ref().is_none_or(|before| before.message != message) {
            tracing::warn!(tenant, "cannot embed passages: {message}");
        }
        let mut backoff = before.map(|before| before.backoff).unwrap_or_default();
        let retry_at = Instant::now() + backoff.next_pause().max(error.retry_after());
        if error.concerns_all_tenants() {
            let mut paused_until = self.paused_until.lock();
            *paused_until = paused_until.max(Some(retry_at));
        }
        problems.insert(tenant.to_owned(), Problem { message, backoff, retry_at });
    }
}

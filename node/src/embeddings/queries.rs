//! Embeds the query of a search. If that fails, the shard searches by words.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use ranch_proto::ShardError;
use ranch_proto::schema::search_scrolls::Query;
use ranch_proto::schema::{QueryVector, ReadReply, ReadRequest, read_reply, read_request};
use ranch_proto::shares::{Owner, Share, Shares};
use ranch_raft::ShardGroup;
use ranch_store::PASSAGE_BYTES_MAX;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::Embeddings;
use super::endpoint::{EmbeddingError, Endpoint};
use crate::replicas::Replicas;

/// Maximum wait for the vector of a query.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Time after a timeout in which searches do not wait for the model.
const PAUSE: Duration = Duration::from_secs(2);
/// Maximum requests at a time, of one tenant and of all tenants.
const TENANT_REQUESTS_MAX: usize = 8;
const REQUESTS_MAX: u64 = 256;

/// The requests of searches to the model. Tenants with many of them leave room for the others.
pub(super) struct Queries {
    requests: Shares,
    /// Those of the tenants that have a request or a pause.
    lanes: Mutex<BTreeMap<String, Arc<Lane>>>,
}

/// The requests of one tenant.
struct Lane {
    owner: Owner,
    all_requests: Shares,
    requests: Semaphore,
    /// An error that searches get without a request, and until when.
    pause: Mutex<Option<(EmbeddingError, Instant)>>,
}

impl Default for Queries {
    fn default() -> Self {
        Self { requests: Shares::new(REQUESTS_MAX, 0, 1), lanes: Mutex::default() }
    }
}

impl Queries {
    fn lane(&self, tenant: &str) -> Arc<Lane> {
        let mut lanes = self.lanes.lock();
        if let Some(lane) = lanes.get(tenant) {
            return Arc::clone(lane);
        }
        lanes.retain(|_, lane| Arc::strong_count(lane) > 1 || lane.paused_by().is_some());
        let lane = Arc::new(Lane {
            owner: Owner::tenant(tenant),
            all_requests: self.requests.clone(),
            requests: Semaphore::new(TENANT_REQUESTS_MAX),
            pause: Mutex::default(),
        });
        lanes.insert(tenant.to_owned(), Arc::clone(&lane));
        lane
    }
}

impl Embeddings {
    /// As [`ShardGroup::read`], for a search that asks for meaning.
    pub(crate) async fn search(
        &self,
        replicas: &Replicas,
        shard: &ShardGroup,
        mut read: ReadRequest,
        weight: u32,
    ) -> Result<ReadReply, ShardError> {
        let tenant = read.tenant.clone();
        let directory = replicas.context.feed.directory();
        let is_enabled = directory.read().tenants.get(&tenant).is_some_and(|it| it.embeddings);
        let mut failure = None;
        if let Some(read_request::Kind::Search(search)) = &mut read.kind {
            let model = self.model().unwrap_or_default();
            let mut vector = Bytes::new();
            if let Some(Query::Any(text) | Query::Auto(text)) = &search.query
                && is_enabled
                && search.after.is_empty()
            {
                if !read.stale {
                    // Only the leader should ask the model.
                    shard.core().tenant_read_barrier(&tenant).await?;
                }
                let timeout = TIMEOUT.min(Duration::from_millis(search.time_ms.into()));
                let embedded = self.embed_query(&tenant, text, timeout).await;
                vector = embedded.map_err(|error| failure = Some(error)).unwrap_or_default();
            }
            search.query_vector = Some(QueryVector { model, vector });
        }
        let mut reply = shard.read(read, weight).await?;
        if let Some(read_reply::Kind::Search(found)) = &mut reply.kind
            && let Some(status) = found.meaning.as_mut().filter(|status| status.error.is_empty())
        {
            let problems = self.problems.lock();
            let delay = problems.get(&tenant).filter(|_| status.pending > 0);
            let delay = delay.map(|problem| problem.message.clone());
            status.error = failure.map(|error| error.to_string()).or(delay).unwrap_or_default();
        }
        Ok(reply)
    }

    async fn embed_query(
        &self,
        tenant: &str,
        text: &str,
        timeout: Duration,
    ) -> Result<Bytes, EmbeddingError> {
        let endpoint = self.endpoint.as_ref().ok_or(EmbeddingError::NotConfigured)?;
        let lane = self.queries.lane(tenant);
        let text = text.trim();
        let text = &text[..text.floor_char_boundary(PASSAGE_BYTES_MAX)];
        lane.embed(endpoint, text, timeout).await.inspect_err(|error| lane.pause_after(error))
    }
}

impl Lane {
    /// Waits until the tenant may send a request.
    async fn turn(&self) -> (Option<SemaphorePermit<'_>>, Share) {
        (self.requests.acquire().await.ok(), self.all_requests.take(self.owner, 1).await)
    }

    fn paused_by(&self) -> Option<EmbeddingError> {
        let pause = self.pause.lock();
        pause.as_ref().filter(|(_, until)| Instant::now() < *until).map(|(error, _)| error.clone())
    }

    async fn embed(
        &self,
        endpoint: &Endpoint,
        text: &str,
        timeout: Duration,
    ) -> Result<Bytes, EmbeddingError> {
        // A long queue says nothing about the model, so it must not cause a pause.
        let turn = tokio::time::timeout(timeout / 4, self.turn()).await;
        let _turn = turn.map_err(|_| EmbeddingError::Busy)?;
        if let Some(error) = self.paused_by() {
            return Err(error);
        }
        let mut vectors = endpoint.embed(&endpoint.config.query_prefix, &[text], timeout).await?;
        Ok(vectors.pop().unwrap_or_default())
    }

    fn pause_after(&self, error: &EmbeddingError) {
        let is_timeout = matches!(error, EmbeddingError::TimedOut { .. });
        let length = if is_timeout { PAUSE } else { error.retry_after() };
        let (mut pause, now) = (self.pause.lock(), Instant::now());
        // The errors that a pause causes must not extend it.
        if pause.as_ref().is_none_or(|(_, until)| *until <= now) {
            *pause = Some((error.clone(), now + length));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn the_requests_and_pauses_of_some_tenants_do_not_affect_others() {
        let queries = Queries::default();
        let loud: Vec<_> = (0..30).map(|number| queries.lane(&format!("loud{number}"))).collect();
        let mut turns = Vec::new();
        for lane in &loud {
            turns.extend(std::iter::from_fn(|| lane.turn().now_or_never()));
            lane.pause_after(&EmbeddingError::RateLimited { retry_after: 100 * PAUSE });
        }
        assert_eq!(turns.len(), loud.len() * TENANT_REQUESTS_MAX);
        for number in 0..100 {
            let lane = queries.lane(&format!("quiet{number}"));
            assert!(lane.turn().now_or_never().is_some() && lane.paused_by().is_none());
        }
        drop(turns);
        drop(loud);
        assert!(queries.lane("late").paused_by().is_none());
        assert!(queries.lane("loud0").paused_by().is_some());
        assert_eq!(queries.lanes.lock().len(), 31, "idle tenants are forgotten");
    }
}

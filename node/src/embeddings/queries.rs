//! Embeds the query of a search. If that fails, the shard searches by words.
//!
//! A request can outlive its search. Ollama stops loading a model when the client hangs up, so a
//! model that loads for longer than a search waits would never answer.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use ranch_groups::{Requester, ShardGroup};
use ranch_platform::shares::{Owner, Share, Shares};
use ranch_proto::ShardError;
use ranch_proto::schema::search_scrolls::Query;
use ranch_proto::schema::{QueryVector, ReadReply, ReadRequest, read_reply, read_request};
use ranch_store::{MeaningSearch, MetaFeed, PASSAGE_BYTES_MAX, VectorRules};
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};
use xxhash_rust::xxh3::xxh3_128;

use super::Embeddings;
use super::endpoint::{EmbeddingError, Endpoint};
use super::input::{self, Input};

/// Maximum wait for the vector of a query.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Time after a timeout in which searches do not wait for the model.
const PAUSE: Duration = Duration::from_secs(2);
/// Maximum requests of one tenant at a time.
const TENANT_REQUESTS_MAX: usize = 8;
/// Maximum requests that continue after their searches. One is enough to let a model load.
const LATE_REQUESTS_MAX: usize = 4;
/// Time for which they continue, unless `batch_timeout_ms` is longer.
const LATE_TIMEOUT: Duration = Duration::from_mins(1);

/// The requests of searches to the model. Tenants with many of them leave room for the others.
pub(super) struct Queries {
    requests: Shares,
    late_requests: Arc<Semaphore>,
    /// Those of the tenants that have a request or a pause.
    lanes: Mutex<BTreeMap<String, Arc<Lane>>>,
}

/// The requests of one tenant.
struct Lane {
    owner: Owner,
    all_requests: Shares,
    late_requests: Arc<Semaphore>,
    requests: Semaphore,
    /// The hash of the last query whose vector came too late, and that vector.
    late_vector: Mutex<Option<(u128, Bytes)>>,
    /// An error that searches get without a request, and until when.
    pause: Mutex<Option<(EmbeddingError, Instant)>>,
}

impl Queries {
    /// All tenants together may have `requests_max` requests at a time.
    pub(super) fn new(requests_max: u64) -> Self {
        Self {
            requests: Shares::new(requests_max, 0, 1),
            late_requests: Arc::new(Semaphore::new(LATE_REQUESTS_MAX)),
            lanes: Mutex::default(),
        }
    }

    fn lane(&self, tenant: &str) -> Arc<Lane> {
        let mut lanes = self.lanes.lock();
        if let Some(lane) = lanes.get(tenant) {
            return Arc::clone(lane);
        }
        lanes.retain(|_, lane| Arc::strong_count(lane) > 1 || lane.paused_by().is_some());
        let lane = Arc::new(Lane {
            owner: Owner::tenant(tenant),
            all_requests: self.requests.clone(),
            late_requests: Arc::clone(&self.late_requests),
            requests: Semaphore::new(TENANT_REQUESTS_MAX),
            late_vector: Mutex::default(),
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
        feed: &MetaFeed,
        shard: &ShardGroup,
        mut read: ReadRequest,
        requester: Requester<'_>,
    ) -> Result<ReadReply, ShardError> {
        // The barrier comes first, because only the leader should ask the model.
        shard.barrier(&read, requester).await?;
        let tenant = read.tenant.clone();
        let rules = {
            let directory = feed.directory().read();
            let record = directory.tenants.get(&tenant).filter(|it| it.embeddings);
            record.map(|record| VectorRules::of(record).id)
        };
        let mut failure = None;
        if let Some(read_request::Kind::Search(search)) = &mut read.kind {
            let model = self.model().unwrap_or_default();
            let mut vector = Bytes::new();
            if let Some(Query::Any(text) | Query::Auto(text)) = &search.query
                && rules.is_some()
                && (search.after.is_empty() || MeaningSearch::is_cursor(&search.after))
            {
                let timeout = TIMEOUT.min(Duration::from_millis(search.time_ms.into()));
                let embedded = self.embed_query(&tenant, text, timeout).await;
                vector = embedded.map_err(|error| failure = Some(error)).unwrap_or_default();
            }
            search.query_vector = Some(QueryVector { model, vector, rules: rules.unwrap_or(0) });
        }
        let mut reply = shard.read_after_barrier(&read, requester).await?;
        if let Some(read_reply::Kind::Search(found)) = &mut reply.kind
            && let Some(status) = &mut found.meaning
        {
            let delay = self.backlogs.failure(&tenant).filter(|_| status.pending > 0);
            if let Some(error) = failure.map(|error| error.to_string()).or(delay) {
                status.error = error;
            }
        }
        Ok(reply)
    }

    async fn embed_query(
        &self,
        tenant: &str,
        text: &str,
        timeout: Duration,
    ) -> Result<Bytes, EmbeddingError> {
        let endpoint = self.endpoint.clone().ok_or(EmbeddingError::NotConfigured)?;
        let lane = self.queries.lane(tenant);
        let text = text.trim();
        let text = text[..text.floor_char_boundary(PASSAGE_BYTES_MAX)].to_owned();
        let hash = xxh3_128(text.as_bytes());
        if let Some((_, vector)) = lane.late_vector.lock().take_if(|late| late.0 == hash) {
            return Ok(vector);
        }
        let (search, answer) = oneshot::channel();
        tokio::spawn(async move { lane.embed(&endpoint, &text, timeout, search).await });
        answer.await.unwrap_or(Err(EmbeddingError::Busy))
    }
}

/// The vector of a query.
async fn request(endpoint: &Endpoint, text: &str) -> Result<Bytes, EmbeddingError> {
    let config = &endpoint.config;
    let input = Input::new(&config.query_prefix, "", text, config.tokens_max);
    let texts: Vec<_> = input.pieces.iter().map(|piece| input.text(piece)).collect();
    let timeout = LATE_TIMEOUT.max(Duration::from_millis(config.batch_timeout_ms));
    let vectors = endpoint.embed_all(&texts, timeout).await?;
    Ok(input::join(&input.pieces.into_iter().zip(vectors).collect::<Vec<_>>()))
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

    /// Answers a search within `timeout`, and may then continue to wait for the model.
    async fn embed(
        &self,
        endpoint: &Endpoint,
        text: &str,
        timeout: Duration,
        search: oneshot::Sender<Result<Bytes, EmbeddingError>>,
    ) {
        let mut request = pin!(request(endpoint, text));
        let mut is_late = false;
        let result = async {
            // A long queue says nothing about the model, so it must not cause a pause.
            let turn = tokio::time::timeout(timeout / 4, self.turn()).await;
            let _turn = turn.map_err(|_| EmbeddingError::Busy)?;
            if let Some(error) = self.paused_by() {
                return Err(error);
            }
            let result = tokio::time::timeout(timeout, &mut request).await;
            is_late = result.is_err();
            result.unwrap_or(Err(EmbeddingError::TimedOut { timeout }))
        };
        // The client may have left.
        let _ = search.send(result.await.inspect_err(|error| self.pause_after(error)));
        if !is_late {
            return;
        }
        match self.late_requests.try_acquire() {
            Ok(_permit) => {
                if let Ok(vector) = request.await {
                    *self.late_vector.lock() = Some((xxh3_128(text.as_bytes()), vector));
                    *self.pause.lock() = None;
                }
            }
            Err(_) => endpoint.count_failure(),
        }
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
        let queries = Queries::new(256);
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

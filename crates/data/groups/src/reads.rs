//! Runs the reads of a shard: lookups at once, pages and searches in their tenant's turn.
//!
//! Pages run on blocking threads, and searches on threads of their own with lower priority. A read
//! whose caller has gone does not start, and a search also ends early.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use prost::Message as _;
use ranch_platform::host;
use ranch_proto::ShardError;
use ranch_proto::schema::read_request::Kind;
use ranch_proto::schema::{ReadReply, ReadRequest, ScopeRule, SearchScrolls, read_reply};
use ranch_proto::tenant_load::TenantLoad;
use ranch_raft::group::Flow;
use ranch_store::background;
use ranch_store::{ReadError, ShardReader};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::admission::{Admission, Turn, Turns, work};
use crate::requester::BRIEF_WAIT;

/// Time limit of a search if the request specifies none.
const SEARCH_TIME: Duration = Duration::from_secs(2);
/// Maximum time limit of a search.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(10);
/// Size of a reply from which a lookup delays other requests noticeably, in bytes.
const LARGE_REPLY_BYTES: usize = 64 << 10;
/// Maximum number of changes that take less time to read than a switch to another thread.
const FEW_CHANGES_MAX: u64 = 8;
/// Number of `has_large_lookups` flags. Tenants are hashed to these flags.
const FLAGS: usize = 256;

/// The reads of one shard. Cheap to clone.
#[derive(Clone)]
pub(super) struct Reads(Arc<Inner>);

struct Inner {
    reader: ShardReader,
    admission: Arc<Admission>,
    load: TenantLoad,
    /// Whether the last lookup of a tenant had a large reply, by the id of its flow. The size of a
    /// text is unknown before it is read, so this decides whether the next lookup takes a turn.
    has_large_lookups: [AtomicBool; FLAGS],
}

/// A read that has been admitted, and holds its turn.
struct Admitted {
    turn: Turn,
    waited: Duration,
}

impl Reads {
    pub(super) fn new(reader: ShardReader, admission: Arc<Admission>, load: TenantLoad) -> Self {
        let has_large_lookups = std::array::from_fn(|_| AtomicBool::new(false));
        Self(Arc::new(Inner { reader, admission, load, has_large_lookups }))
    }

    /// Reads the applied state for a tenant with this weight.
    pub(super) async fn read(
        &self,
        request: &ReadRequest,
        weight: u32,
    ) -> Result<ReadReply, ShardError> {
        let flow = Flow::new(&request.tenant, weight);
        // The futures of pages and searches are boxed, so that those of lookups stay small.
        if let Some(Kind::Search(search)) = &request.kind {
            let (tenant, scope) = (request.tenant.clone(), request.scope.clone());
            return Box::pin(self.search(flow, tenant, scope, search.clone())).await;
        }
        if !self.is_lookup(request) {
            return Box::pin(self.read_page(flow, request.clone())).await;
        }
        let is_large = &self.0.has_large_lookups[flow.id as usize % FLAGS];
        let reply = if is_large.load(Relaxed) {
            Box::pin(self.read_page(flow, request.clone())).await?
        } else {
            self.0.admission.neighbours.record(flow.id, Instant::now());
            self.0.load.record(&request.tenant, work::LOOKUP, Duration::ZERO);
            self.0.reader.read(request).map_err(|error| self.read_error(&error))?
        };
        is_large.store(reply.encoded_len() >= LARGE_REPLY_BYTES, Relaxed);
        Ok(reply)
    }

    /// Whether a read usually takes less time than a switch to another thread.
    fn is_lookup(&self, request: &ReadRequest) -> bool {
        match &request.kind {
            Some(Kind::Get(_) | Kind::Usage(_)) | None => true,
            Some(Kind::Changes(list)) if list.wait_ms > 0 => {
                let usage = self.0.reader.usage(&request.tenant);
                usage.is_ok_and(|now| now.revision.saturating_sub(list.after) <= FEW_CHANGES_MAX)
            }
            Some(_) => false,
        }
    }

    async fn read_page(&self, flow: Flow, request: ReadRequest) -> Result<ReadReply, ShardError> {
        let is_bulk = request.kind.as_ref().is_some_and(work::is_bulk_read);
        let flow = if is_bulk { flow } else { flow.sibling() };
        let pace = if is_bulk { self.0.admission.pace(flow) } else { None };
        let uses_index = matches!(&request.kind, Some(Kind::Scan(it)) if !it.link_keys.is_empty());
        let (tenant, indexed) =
            (request.tenant.clone(), uses_index.then(|| request.tenant.clone()));
        let reply =
            self.in_paced_turn(flow, pace, tenant, move |reader| reader.read(&request)).await;
        if let Some(tenant) = indexed {
            let reader = self.0.reader.clone();
            // Without a thread, the next page needs no index either.
            let _ = background::spawn("search".to_owned(), move || {
                reader.maintain_search_index(&tenant);
            });
        }
        reply
    }

    /// Runs a read of about the size of a page on a blocking thread.
    pub(super) async fn in_turn<T: Send + 'static>(
        &self,
        flow: Flow,
        tenant: String,
        read: impl FnOnce(&ShardReader) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, ShardError> {
        self.in_paced_turn(flow, None, tenant, read).await
    }

    async fn in_paced_turn<T: Send + 'static>(
        &self,
        flow: Flow,
        pace: Option<Duration>,
        tenant: String,
        read: impl FnOnce(&ShardReader) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, ShardError> {
        let admitted = admit(&self.0.admission.reads, flow, work::PAGE, pace).await?;
        let reads = self.clone();
        let reading = host::spawn_blocking(move || reads.run(admitted, &tenant, read));
        reading.await.map_err(|error| ShardError::unavailable(error.to_string()))?
    }

    /// Searches until there are enough results or time runs out.
    async fn search(
        &self,
        flow: Flow,
        tenant: String,
        scope: Vec<ScopeRule>,
        request: SearchScrolls,
    ) -> Result<ReadReply, ShardError> {
        let admitted = admit(&self.0.admission.searches, flow, work::SEARCH, None).await?;
        let time = match request.time_ms {
            0 => SEARCH_TIME,
            ms => SEARCH_TIME_MAX.min(Duration::from_millis(ms.into())),
        };
        let (reads, (sender, receiver)) = (self.clone(), oneshot::channel());
        let search = move || {
            let deadline = Instant::now() + time;
            let may_continue = || Instant::now() < deadline && !sender.is_closed();
            let reply = reads.run(admitted, &tenant, |reader| {
                let helpers = reads.0.admission.search_helpers();
                let threads = helpers.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
                let applied = reader.applied();
                let found =
                    reader.within(&scope)?.search(&tenant, &request, threads, &may_continue)?;
                let kind = Some(read_reply::Kind::Search(found));
                Ok(ReadReply { applied, kind, ..ReadReply::default() })
            });
            // Sending fails if the caller has left, which is harmless.
            let _ = sender.send(reply);
            reads.0.reader.maintain_search_index(&tenant);
        };
        background::spawn("search".to_owned(), search)
            .map_err(|error| ShardError::unavailable(error.to_string()))?;
        receiver.await.map_err(|_| ShardError::unavailable("the search failed"))?
    }

    /// Runs a read, and charges its tenant for the time.
    fn run<T>(
        &self,
        admitted: Admitted,
        tenant: &str,
        read: impl FnOnce(&ShardReader) -> Result<T, ReadError>,
    ) -> Result<T, ShardError> {
        let began = Instant::now();
        let reply = read(&self.0.reader);
        let took = began.elapsed();
        admitted.turn.end(took);
        self.0.load.record(tenant, took, admitted.waited);
        reply.map_err(|error| self.read_error(&error))
    }

    pub(super) fn read_error(&self, error: &ReadError) -> ShardError {
        self.0.reader.record_damage(error);
        let detail = error.to_string();
        if error.is_invalid_request() {
            ShardError::Invalid { detail }
        } else {
            ShardError::Unavailable { detail }
        }
    }
}

async fn admit(
    turns: &Arc<Turns>,
    flow: Flow,
    work: Duration,
    pace: Option<Duration>,
) -> Result<Admitted, ShardError> {
    let arrived = Instant::now();
    let turn = turns.take(flow, work, pace, BRIEF_WAIT).await?;
    Ok(Admitted { turn, waited: arrived.elapsed() })
}

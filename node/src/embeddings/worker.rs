//! Keeps the vectors of tenants up to date, in the shards that this node leads.
//!
//! Tenants take turns, with one batch of passages for each pass. The shard stores the progress, so
//! the next leader continues where this one has stopped.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use ranch_groups::{Requester, ShardGroup};
use ranch_platform::host;
use ranch_proto::directory::{Directory, Freshness, TenantKind};
use ranch_proto::schema::{OpStatus, StoreVectors, TenantRecord};
use ranch_proto::{Command, CommandKind, GroupId, ShardError};
use ranch_store::{
    MetaFeed, ReadError, ShardVectors, VectorLag, VectorOptions, VectorPass, VectorRules,
};
use tokio::task::JoinSet;
use tokio::time::{Interval, timeout};

use super::Embeddings;
use super::endpoint::EmbeddingError;
use super::passages::Batch;
use crate::gossip::shortages::Shortages;
use crate::replicas::groups::Groups;
use crate::replication::freshness::MetaFreshness;
use crate::server::tenant_admission::{TenantRef, admit};
use crate::tasks::{Outcome, Task, TaskError};

/// Minimum time between two surveys of the tenants.
pub(crate) const INTERVAL: Duration = Duration::from_millis(200);
/// The same, while no tenant of the led shards has embeddings.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two surveys for each tenant with embeddings. It limits the cost of many tenants.
const INTERVAL_PER_TENANT: Duration = Duration::from_micros(100);
/// Maximum tenants that take a step at a time.
const CONCURRENT_MAX: usize = 64;
/// Maximum time for which a wait for the model delays the copying and deletion of vectors.
const RECONCILE_AFTER: Duration = Duration::from_secs(1);
/// Bytes of a tenant's quota that allow one vector.
const QUOTA_BYTES_PER_VECTOR: u64 = 128;

/// A tenant whose vectors need a step.
struct Job {
    shard: ShardGroup,
    tenant: String,
    generation: u64,
    /// If not, its vectors are deleted.
    is_enabled: bool,
    rules: VectorRules,
    passages_max: u64,
}

/// What the survey and the steps may touch.
pub(crate) struct Embedder {
    pub(crate) embeddings: Arc<Embeddings>,
    pub(crate) feed: Arc<MetaFeed>,
    pub(crate) groups: Arc<Groups>,
    pub(crate) shortages: Arc<Shortages>,
    pub(crate) freshness: Arc<MetaFreshness>,
}

/// A run finds the tenants that need a step. The steps continue between runs.
pub(crate) struct EmbedPassages {
    embedder: Arc<Embedder>,
    waiting: VecDeque<Job>,
    /// Each returns whether its job has another step at once.
    steps: JoinSet<(Job, Result<bool, ShardError>)>,
    /// The tenants of `waiting` and `steps`.
    busy: BTreeSet<String>,
    /// Time until the next run.
    pause: Duration,
    /// The last error of a step since the previous run.
    error: Option<TaskError>,
}

impl EmbedPassages {
    pub(crate) fn new(embedder: Embedder) -> Self {
        let (waiting, steps, busy) = Default::default();
        Self { embedder: Arc::new(embedder), waiting, steps, busy, pause: INTERVAL, error: None }
    }

    /// Takes steps until it is dropped.
    async fn take_steps(&mut self) {
        loop {
            while self.steps.len() < CONCURRENT_MAX
                && let Some(job) = self.waiting.pop_front()
            {
                self.steps.spawn(job.run(Arc::clone(&self.embedder)));
            }
            match self.steps.join_next().await {
                None => return std::future::pending().await,
                Some(Ok((job, Ok(true)))) => self.waiting.push_back(job),
                Some(Ok((Job { tenant, .. }, result))) => {
                    self.busy.remove(&tenant);
                    if let Err(error) = result {
                        self.error = Some(TaskError::Deferred(format!("tenant {tenant}: {error}")));
                    }
                }
                Some(Err(error)) => self.error = Some(TaskError::Failed(error.to_string())),
            }
        }
    }
}

impl Task for EmbedPassages {
    async fn run(&mut self) -> Outcome {
        let embedder = Arc::clone(&self.embedder);
        let surveyed = host::spawn_blocking(move || survey(&embedder)).await;
        let (jobs, interval) = surveyed.map_err(|error| TaskError::Failed(error.to_string()))?;
        self.waiting.extend(jobs.into_iter().filter(|job| self.busy.insert(job.tenant.clone())));
        self.pause = interval;
        self.error.take().map_or(Ok(()), Err)
    }

    async fn wait(&mut self, _: &mut Interval) {
        let _ = timeout(self.pause, self.take_steps()).await;
    }
}

/// The tenants that need a step, and the time until the next survey.
fn survey(embedder: &Embedder) -> (Vec<Job>, Duration) {
    let (feed, embeddings) = (&embedder.feed, &embedder.embeddings);
    let led = embedder.groups.shards().into_iter().filter(|shard| shard.core().is_leader());
    let led: BTreeMap<_, _> = led.map(|shard| (shard.core().group().0, shard)).collect();
    let job = |directory: &Directory, record: &TenantRecord| {
        let shard = led.get(&record.shard).filter(|_| is_settled(directory, record))?.clone();
        let (tenant, generation) = (record.id.clone(), record.generation);
        let by_quota = record.quota_bytes.map_or(u64::MAX, |bytes| bytes / QUOTA_BYTES_PER_VECTOR);
        let passages_max = embeddings.passages_max.min(by_quota);
        let (is_enabled, rules) = (record.embeddings, VectorRules::of(record));
        Some(Job { shard, tenant, generation, is_enabled, rules, passages_max })
    };
    let mut jobs: Vec<_> = {
        let directory = feed.directory().read();
        let enabled = directory.tenants.of_kind(TenantKind::WithEmbeddings).filter(|it| it.enabled);
        enabled.filter_map(|record| job(&directory, record)).collect()
    };
    let shortest = if jobs.is_empty() { IDLE_INTERVAL } else { INTERVAL };
    let interval = shortest.max(INTERVAL_PER_TENANT * jobs.len() as u32);
    embeddings.backlogs.retain(&jobs.iter().map(|job| job.tenant.as_str()).collect());
    // Reads of tenants report the errors of the database.
    jobs.retain(|job| {
        let (vectors, tenant, model) = (job.vectors(), &job.tenant, embeddings.model());
        let Ok(lag) = vectors.lag(tenant, model) else { return false };
        let rejected = || model.and_then(|model| vectors.rejected(tenant, model).ok()).unwrap_or(0);
        let backlogs = &embeddings.backlogs;
        backlogs.record(tenant, lag, rejected);
        lag.needs_reconciling
            || (!backlogs.passes(tenant, lag).is_empty() && backlogs.is_ready(tenant))
    });
    for (group, shard) in &led {
        let stored = shard.reader().vectors().tenants().unwrap_or_default();
        let directory = feed.directory().read();
        let records = stored.iter().filter_map(|tenant| directory.tenants.get(tenant));
        let disabled = records.filter(|record| !record.embeddings && record.shard == *group);
        jobs.extend(disabled.filter_map(|record| job(&directory, record)));
    }
    (jobs, interval)
}

/// Whether the vectors of a tenant may change now. They would delay the end of a move.
fn is_settled(directory: &Directory, record: &TenantRecord) -> bool {
    directory.freshness == Freshness::Current
        && !record.purging
        && !record.is_restoring()
        && !directory.tenant_moves.contains_key(&record.id)
}

impl Job {
    /// Takes one step, unless the job becomes outdated first.
    async fn run(self, embedder: Arc<Embedder>) -> (Self, Result<bool, ShardError>) {
        let embedder = &*embedder;
        let outdated = async {
            while self.is_current(embedder) {
                tokio::time::sleep(INTERVAL).await;
            }
        };
        let result = tokio::select! {
            biased;
            () = outdated => Ok(false),
            result = self.step(embedder) => result,
        };
        (self, result)
    }

    fn group(&self) -> GroupId {
        self.shard.core().group()
    }

    /// Whether the survey would still choose this job.
    fn is_current(&self, embedder: &Embedder) -> bool {
        let is_leader = self.shard.core().is_leader();
        let directory = embedder.feed.directory().read();
        directory.tenants.get(&self.tenant).is_some_and(|record| {
            is_leader
                && is_settled(&directory, record)
                && (record.enabled || !self.is_enabled)
                && (record.shard, record.generation) == (self.group().0, self.generation)
                && record.embeddings == self.is_enabled
                && VectorRules::of(record) == self.rules
        })
    }

    /// Returns whether another step should follow at once.
    async fn step(&self, embedder: &Embedder) -> Result<bool, ShardError> {
        if !self.is_enabled {
            self.store(embedder, StoreVectors { clear: true, ..StoreVectors::default() }).await?;
            return Ok(false);
        }
        // A new leader may not have applied the vectors that the previous one has stored.
        self.shard.core().scoped_read_barrier(&self.tenant, None).await?;
        if !self.shard.has_generation(&self.tenant, self.generation) {
            return Ok(false);
        }
        let lag = self.lag(embedder)?;
        // The other pass would remove vectors that this one has yet to copy.
        if lag.needs_reconciling && self.reconcile(embedder, lag, None).await? {
            return Ok(true);
        }
        let (backlogs, mut has_more) = (&embedder.embeddings.backlogs, false);
        for pass in backlogs.passes(&self.tenant, lag) {
            has_more |= backlogs.is_ready(&self.tenant) && self.embed(embedder, &pass).await?;
        }
        Ok(has_more)
    }

    fn vectors(&self) -> ShardVectors {
        self.shard.reader().vectors().with(self.rules.clone())
    }

    fn lag(&self, embedder: &Embedder) -> Result<VectorLag, ShardError> {
        let lag = self.vectors().lag(&self.tenant, embedder.embeddings.model());
        lag.map_err(|error| ShardError::unavailable(error.to_string()))
    }

    /// Takes a step of the pass that needs no model, and returns whether it is still behind `lag`.
    /// If `sequence` was the tenant's number before the step, it becomes the one after the step.
    async fn reconcile(
        &self,
        embedder: &Embedder,
        lag: VectorLag,
        sequence: Option<&AtomicU64>,
    ) -> Result<bool, ShardError> {
        let limit = self.passages_max;
        let command = self.plan(move |vectors, tenant| vectors.reconcile(tenant, limit)).await?;
        let state = command.state.clone().unwrap_or_default();
        self.store(embedder, command).await?;
        if let Some(sequence) = sequence.filter(|it| it.load(Relaxed) + 1 == state.sequence) {
            sequence.store(state.sequence, Relaxed);
        }
        Ok(state.sweep_from.is_some() || state.reconciled < lag.revision)
    }

    /// Waits for the model, and continues the other pass if that takes long.
    async fn reconcile_during<T>(
        &self,
        embedder: &Embedder,
        sequence: &AtomicU64,
        request: impl Future<Output = T>,
    ) -> T {
        let (mut request, mut pause) = (pin!(request), RECONCILE_AFTER);
        loop {
            if let Ok(response) = timeout(pause, &mut request).await {
                return response;
            }
            // The tenant's next step meets the same errors, and reports them.
            let mut step = pin!(async {
                let Ok(lag) = self.lag(embedder) else { return false };
                lag.needs_reconciling
                    && self.reconcile(embedder, lag, Some(sequence)).await.unwrap_or(false)
            });
            tokio::select! {
                biased;
                response = &mut request => {
                    // An abandoned command could still be applied, and outdate the next plan.
                    step.await;
                    return response;
                }
                is_behind = &mut step => {
                    pause = if is_behind { Duration::ZERO } else { RECONCILE_AFTER };
                }
            }
        }
    }

    /// Embeds and stores the next batch of a pass. Returns whether there may be more.
    async fn embed(&self, embedder: &Embedder, pass: &VectorPass) -> Result<bool, ShardError> {
        let (embeddings, tenant) = (&embedder.embeddings, &self.tenant);
        let backlogs = &embeddings.backlogs;
        let Some(endpoint) = &embeddings.endpoint else {
            backlogs.record_failure(tenant, &EmbeddingError::NotConfigured);
            return Ok(false);
        };
        // A job that has waited long makes room for those that only delete.
        let Ok(_permit) = timeout(RECONCILE_AFTER, embeddings.batches.acquire()).await else {
            return Ok(true);
        };
        if !backlogs.is_ready(tenant) {
            return Ok(false);
        }
        // The model must not work for vectors that no disk has room for.
        embedder.shortages.admit(self.group(), || false)?;
        let mut probe = Command::request(tenant, CommandKind::Vectors(Box::default()));
        drop(embedder.shortages.shares.admit(&self.shard, &mut probe)?);
        let (model, passages_max) = (endpoint.model, self.passages_max);
        let inputs_max = endpoint.config.batch_size as usize;
        let options = VectorOptions { model, inputs_max, passages_max };
        let plan = || {
            let pass = pass.clone();
            self.plan(move |vectors, tenant| vectors.embed(tenant, options, &pass))
        };
        let mut step = plan().await?;
        if !step.inputs.is_empty() {
            // The shard may have a text that was written after its folder was excluded, while this
            // node does not know the exclusion yet.
            embedder.freshness.catch_up().await?;
        }
        let mut batch =
            Batch::new(endpoint, &step.inputs, step.dimensions(), backlogs.pace(tenant));
        // An erasure changes the sequence number. Its texts must not be sent any more.
        let (rows, planned) = (self.vectors(), step.sequence());
        let is_at = |sequence| rows.sequence(tenant).is_ok_and(|now| now == sequence);
        let expected = AtomicU64::new(planned);
        let request = batch.embed(|| is_at(expected.load(Relaxed)) && self.is_current(embedder));
        let result = self.reconcile_during(embedder, &expected, request).await;
        let Batch { pace, mut results, .. } = batch;
        backlogs.record_batch(tenant, pace, !results.is_empty());
        if !is_at(planned) {
            // The other vectors are still of use.
            let known: HashMap<_, _> = step.inputs.drain(..).zip(results).collect();
            step = plan().await?;
            results = step.inputs.iter().map_while(|it| known.get(it).cloned()).collect();
        }
        let is_complete = results.len() == step.inputs.len();
        let next = if is_complete { step.next.take() } else { Some(pass.clone()) };
        let full = step.is_full.then_some(EmbeddingError::Full { limit: passages_max });
        if result.is_ok() || !results.is_empty() {
            let command = step.finish(&results);
            if full.is_none() || !command.scrolls.is_empty() {
                self.store(embedder, command).await?;
            }
        }
        if let Some(error) = result.err().or(full) {
            backlogs.record_failure(tenant, &error);
            return Ok(false);
        }
        let has_more = next.is_some();
        backlogs.record_success(tenant, pass, next);
        Ok(has_more)
    }

    /// Reads the shard in a turn of the tenant.
    async fn plan<T: Send + 'static>(
        &self,
        plan: impl FnOnce(&ShardVectors, &str) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, ShardError> {
        let (vectors, tenant) = (self.vectors(), self.tenant.clone());
        self.shard.read_in_background(&self.tenant, move |_| plan(&vectors, &tenant)).await
    }

    async fn store(&self, embedder: &Embedder, vectors: StoreVectors) -> Result<(), ShardError> {
        let group = self.group();
        let frees_space = vectors.scrolls.iter().all(|scroll| scroll.added.is_empty());
        embedder.shortages.admit(group, || frees_space)?;
        let tenant =
            TenantRef { generation: self.generation, ..TenantRef::current(group, &self.tenant) };
        let admission = admit(&embedder.feed.directory().read(), tenant)?;
        let command = Command::request(&self.tenant, CommandKind::Vectors(Box::new(vectors)));
        let mut command = command.for_generation(admission.generation);
        command.tenure.arrived = Some(admission.arrived).filter(|arrived| *arrived > 0);
        let requester = Requester::BACKGROUND.with_weight(admission.weight).patient(None);
        let result = self.shard.propose(command, requester).await?;
        match &result.results[..] {
            [only] if only.status() == OpStatus::OpOk => Ok(()),
            _ => Err(ShardError::unavailable("the vectors of the tenant have changed meanwhile")),
        }
    }
}

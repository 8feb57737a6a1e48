//! Takes one move through its phases. Each phase is recorded in the meta group before the shards
//! act on it, and each step can be repeated.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use ranch_groups::ShardGroup;
use ranch_proto::schema::{
    AdvanceTenantMove, MetaStatus, MoveReason, OpStatus, Request, TenantMove,
    advance_tenant_move::Step as Advance, meta_command::Action, move_step::Step, record::Entity,
    reply, request, tenant_move::Phase,
};
use ranch_proto::{GroupId, ShardError};
use ranch_store::StateError;

use super::{MoverHandles, step_command};

/// Time for which a step is repeated, so that it survives an election.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time for one request to another leader than the source's.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Time between two requests of a step.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// Pause before the next attempt, multiplied by the number of earlier failures after the first.
const FAILURE_PAUSE: Duration = Duration::from_millis(500);
/// Additional pauses after an attempt that has held the tenant in vain. They last twice as long as
/// the hold.
const PAUSES_AFTER_HOLD: u32 = 12;
/// Number of failures after which the pause stops growing.
const FAILURES_COUNTED_MAX: u32 = 60;

/// Why a step or an attempt has failed. `ranch status` shows it.
#[derive(Debug, thiserror::Error)]
pub(super) enum MoveError {
    #[error("group {group}: {source}")]
    Group { group: GroupId, source: ShardError },
    #[error("shard {group} has refused a step of the move")]
    Refused { group: GroupId },
    #[error(transparent)]
    State(#[from] StateError),
    #[error("the copied rows differ from those of the source")]
    RowsDiffer,
    #[error("the last rows did not reach the target in time")]
    HoldTimeout,
    #[error("the move was cancelled, or another node has taken it over")]
    Superseded,
}

/// Carries out the move of one tenant while this node leads its source.
pub(super) struct Mover {
    pub(super) handles: Arc<MoverHandles>,
    pub(super) source: ShardGroup,
    /// The record as the meta group last returned it.
    pub(super) record: TenantMove,
    /// The epoch of the directory at that time.
    epoch: u64,
    /// Whether the leader of the target had clients when it last replied.
    pub(super) target_has_clients: AtomicBool,
}

impl Mover {
    pub(super) fn new(handles: Arc<MoverHandles>, source: ShardGroup, record: TenantMove) -> Self {
        Self { handles, source, record, epoch: 0, target_has_clients: AtomicBool::new(false) }
    }

    /// Runs until the attempt is over or a step fails, and returns the id of the tenant.
    pub(super) async fn run(mut self) -> String {
        while !self.handles.gate.is_recovering() {
            match self.run_phase().await {
                Ok(Some(next))
                    if next.from == self.record.from && next.phase() != Phase::Waiting =>
                {
                    self.record = next;
                }
                Ok(_) => break,
                Err(error) => {
                    tracing::debug!(
                        tenant = self.record.tenant,
                        "the move continues later: {error}"
                    );
                    tokio::time::sleep(RETRY_INTERVAL).await;
                    break;
                }
            }
        }
        // Wait for the directory, because an outdated record would start another mover.
        self.wait_for_directory().await;
        self.record.tenant
    }

    /// Waits until this node's directory has the last recorded step.
    async fn wait_for_directory(&self) {
        let mut epochs = self.handles.cluster.feed.epochs();
        let applied = async { epochs.wait_for(|epoch| *epoch >= self.epoch).await.is_ok() };
        let _ = tokio::time::timeout(REQUEST_TIMEOUT, applied).await;
    }

    /// Does the work of the current phase, and returns the record of the next one.
    async fn run_phase(&mut self) -> Result<Option<TenantMove>, MoveError> {
        let (from, to) = (GroupId(self.record.from), GroupId(self.record.to));
        match self.record.phase() {
            Phase::Waiting => self.attempt().await,
            Phase::Copying => {
                // Only the mover that claimed an attempt knows which rows have changed since.
                self.advance(Advance::Fail, format!("shard {from} has changed its leader")).await
            }
            Phase::RollingBack => {
                self.step(from, Step::Resume(true)).await?;
                self.step(to, Step::Discard(true)).await?;
                self.advance(Advance::End, String::new()).await
            }
            Phase::Switched => {
                self.step(from, Step::Release(to.0)).await?;
                // Hurry only if an administrator may be waiting. For other moves, the next regular
                // flush suffices.
                if self.record.reason() == MoveReason::Manual {
                    self.wait_for_directory().await;
                    self.handles.flusher.flush_shard(from).await;
                }
                self.advance(Advance::End, String::new()).await
            }
        }
    }

    /// Claims an attempt, and takes it to the switch or to its failure.
    async fn attempt(&mut self) -> Result<Option<TenantMove>, MoveError> {
        let mut pauses = self.record.failures.min(FAILURES_COUNTED_MAX).saturating_sub(1);
        if self.record.error == MoveError::HoldTimeout.to_string() {
            pauses += PAUSES_AFTER_HOLD;
        }
        for _ in 0..pauses {
            tokio::time::sleep(FAILURE_PAUSE).await;
            if self.handles.gate.is_recovering() {
                return Ok(None);
            }
        }
        let Some(claimed) = self.advance(Advance::Claim, String::new()).await? else {
            return Ok(None);
        };
        self.record = claimed;
        let TenantMove { tenant, from, to, .. } = self.record.clone();
        let next = match self.copy_and_hold().await {
            Ok(held) => {
                let next = self.advance(Advance::Switch, String::new()).await;
                if matches!(&next, Ok(Some(next)) if next.phase() == Phase::Switched) {
                    let held_ms = held.elapsed().as_millis() as u64;
                    tracing::info!(tenant, from, to, held_ms, "the tenant has moved");
                }
                next
            }
            Err(error) => {
                tracing::info!(tenant, from, to, "an attempt to move the tenant ends: {error}");
                // Only this mover can switch this attempt, so the tenant can resume before the meta
                // group has recorded the failure. If this step fails, the rollback repeats it.
                let _ = self.step(GroupId(from), Step::Resume(true)).await;
                self.advance(Advance::Fail, error.to_string()).await
            }
        };
        self.handles.moves.remove(&tenant);
        next
    }

    /// Records a step in the meta group, and returns the move as it is afterwards.
    async fn advance(
        &mut self,
        step: Advance,
        error: String,
    ) -> Result<Option<TenantMove>, MoveError> {
        let TenantMove { tenant, attempt, from, to, .. } = self.record.clone();
        let request = AdvanceTenantMove { step: step.into(), tenant, attempt, from, to, error };
        let command = crate::replicas::proposals::meta_command(Action::AdvanceTenantMove(request));
        match self.call(GroupId::META, request::Body::Meta(Box::new(command))).await? {
            reply::Body::Meta(result) if result.status() == MetaStatus::MetaOk => {
                self.epoch = result.epoch;
                Ok(match result.record.and_then(|record| record.entity) {
                    Some(Entity::TenantMove(record)) => Some(record),
                    _ => None,
                })
            }
            _ => Err(MoveError::Superseded),
        }
    }

    /// Asks the source or the target shard to apply a step.
    pub(super) async fn step(&self, group: GroupId, step: Step) -> Result<(), MoveError> {
        let TenantMove { tenant, attempt, .. } = &self.record;
        let command = step_command(&self.handles.cluster.feed, group, tenant, *attempt, step);
        match self.call(group, request::Body::MoveStep(command)).await? {
            reply::Body::Command(result)
                if result.results.first().is_some_and(|it| it.status() == OpStatus::OpOk) =>
            {
                if group.0 == self.record.to {
                    self.target_has_clients.store(result.has_clients, Relaxed);
                }
                Ok(())
            }
            _ => Err(MoveError::Refused { group }),
        }
    }

    /// Sends a request to the leader of a group, and repeats it for up to [`STEP_TIMEOUT`]. Steps
    /// of the source stay on this node, whose rows the mover reads.
    pub(super) async fn call(
        &self,
        group: GroupId,
        body: request::Body,
    ) -> Result<reply::Body, MoveError> {
        let MoverHandles { cluster, client, .. } = &*self.handles;
        let (leaders, deadline) = (cluster.leaders.table(), Instant::now() + STEP_TIMEOUT);
        // At the source, a step queues behind its tenant's commands, and must outwait them.
        let is_source = group.0 == self.record.from;
        let request = Request {
            group: group.0,
            body: Some(body),
            is_patient: is_source,
            ..Request::default()
        };
        loop {
            if !self.source.core().is_leader() {
                return Err(MoveError::Superseded);
            }
            let leader = is_source.then_some(cluster.node);
            let any_replica = || fastrand::choice(cluster.directory().nodes_of(group));
            let node = leader.or_else(|| leaders.leader(group)).or_else(any_replica);
            let until =
                if is_source { deadline } else { deadline.min(Instant::now() + REQUEST_TIMEOUT) };
            let calling = client.call(node.unwrap_or(cluster.node), request.clone(), until);
            let source = match Box::pin(calling).await {
                Ok(body) => return Ok(body),
                Err(error) => error,
            };
            if let ShardError::NotLeader { leader, term } = source {
                leaders.learn(group, term, leader);
            }
            let is_permanent = matches!(
                source,
                ShardError::Invalid { .. }
                    | ShardError::DiskFull { .. }
                    | ShardError::Moving { is_final: true }
            );
            if is_permanent || Instant::now() + RETRY_INTERVAL >= deadline {
                return Err(MoveError::Group { group, source });
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

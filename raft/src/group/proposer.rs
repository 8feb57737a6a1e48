//! Packs the commands that wait for a group into as few log entries as possible.
//!
//! Under load, few entries are in flight and each has many commands. They share the cost of an
//! entry: encoding, hashing, openraft's bookkeeping, and one row for the request ids. A bulk
//! command first waits for its tenant's turn on the node ([`crate::admission`]), and
//! [`super::command_queue`] decides which commands are next.
//!
//! A command is proposed only while its client still waits and a majority is connected. After that,
//! the client has been told that its write failed or has an unknown outcome, and must not be
//! surprised by a write that takes effect after minutes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use openraft::raft::ClientWriteResponse;
use ranch_platform::host;
use ranch_platform::round_trip::{is_distant, stretch};
use ranch_proto::tenant_load::TenantLoad;
use ranch_proto::timeline::{self, Phase, SharedTimeline};
use ranch_proto::versions::ClusterVersion;
use ranch_proto::{GroupId, ShardError};
use ranch_store::ApplyResult;
use tokio::sync::{mpsc, oneshot};
use tokio::time::MissedTickBehavior;

use super::command_queue::{Class, CommandQueue, EntryCost, Pressure};
use super::core::GroupCore;
use super::options::GroupOptions;
use super::pending_proposals::{PendingWrite, tenant_hash};
use super::pipeline::Pipeline;
use super::proposal_pause::ProposalPause;
use super::retries::{Caller, Retries};
use crate::admission::{Admission, Brake, Flow, TURN_TIMEOUT, work};
use crate::types::{Proposal, TypeConfig};

/// Interval at which a group with waiting bulk commands or a backlog checks its pressure.
const PRESSURE_INTERVAL: Duration = Duration::from_millis(5);
/// Backlog from which followers get heartbeats every [`PRESSURE_INTERVAL`]. A heartbeat tells a
/// follower what is committed, and its reply tells the leader what is applied.
const POLLED_BACKLOG_MIN: Duration = Duration::from_millis(16);
/// Maximum step back of the clock during which stamps stand still, in milliseconds.
const STAMP_HELD_MS_MAX: u64 = 60_000;
/// Maximum time that a command without a deadline waits.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// Minimum time between the proposal of a command and its deadline, but at most a quarter of the
/// time that the command has. A later proposal would probably end with an unknown outcome.
const DEADLINE_MARGIN: Duration = Duration::from_millis(200);
/// With a distant majority, a turn ends this multiple of a command's work after its proposal. The
/// command then only travels. It is processed twice: when it leaves, and when it is applied.
const TURN_FACTOR: u32 = 2;

/// Encodes the entries of a state machine, and decodes their results.
pub(super) trait EntryCodec: Send + Sync + 'static {
    /// A command of the state machine.
    type Command: Send + 'static;
    /// Result of applying a command.
    type Outcome: Clone + Send + 'static;

    /// Maximum size of a command in bytes.
    const COMMAND_BYTES_MAX: usize;

    /// Approximate size of a command within an entry, in bytes.
    fn size(command: &Self::Command) -> usize;
    /// Whether a command continues an accepted one. It may exceed the maximum size.
    fn is_continuation(_command: &Self::Command) -> bool {
        false
    }
    /// Whether a command ends its entry, because its successor reads what it has written.
    fn ends_entry(_command: &Self::Command) -> bool {
        false
    }
    /// Whether a command is part of a transfer, so that it announces no further small commands.
    fn is_transfer(_command: &Self::Command) -> bool {
        false
    }
    /// Whether a command deletes expired scrolls.
    fn is_expiry(_command: &Self::Command) -> bool {
        false
    }
    /// Whether a command begins or continues a job.
    fn is_of_job(_command: &Self::Command) -> bool {
        false
    }
    /// Whether other requests may be waiting for a command, so that a [`Brake`] must not delay it.
    fn is_awaited(_command: &Self::Command) -> bool {
        false
    }
    /// Estimated time that a node works on a command.
    fn work(command: &Self::Command) -> Duration;
    /// A value that only retries of this command share.
    fn retry_id(command: &Self::Command) -> Option<u128>;
    /// The tenant that is charged for a command; empty for commands of the cluster itself.
    fn tenant(command: &Self::Command) -> &str;
    /// Encodes an entry with these commands for the given cluster version.
    fn encode(&self, version: u32, stamp_ms: u64, commands: Vec<Self::Command>) -> Bytes;
    /// The results of an entry's commands, or `None` if they come from another state machine.
    fn outcomes(applied: ApplyResult) -> Option<Vec<Self::Outcome>>;
}

struct QueuedCommand<C: EntryCodec> {
    /// Boxed, because the command moves through several queues.
    command: Box<C::Command>,
    flow: Flow,
    work: Duration,
    arrived: Instant,
    /// The command must be proposed before this time, or not at all.
    propose_before: Instant,
    /// The command may exceed the length of the queue.
    ignores_limit: bool,
    /// Dropped when the command leaves the queue.
    leaves: Option<oneshot::Sender<()>>,
    timeline: Option<SharedTimeline>,
}

impl<C: EntryCodec> QueuedCommand<C> {
    /// Whether a client waits for this small command, and will probably send more of them.
    fn is_interactive(&self) -> bool {
        Class::of(self.work) == Class::Small
            && !C::tenant(&self.command).is_empty()
            && !C::is_transfer(&self.command)
    }

    fn is_tenants_bulk(&self) -> bool {
        Class::of(self.work) == Class::Bulk && !C::tenant(&self.command).is_empty()
    }

    /// Whether the command has waited so long that it should be rejected, and wait in its router
    /// instead.
    fn is_overdue(&self, round_trip: Duration, now: Instant) -> bool {
        self.is_tenants_bulk() && now - self.arrived > stretch(TURN_TIMEOUT, round_trip)
    }
}

/// Handle to the task that proposes a group's commands. The task ends with the last handle.
pub(super) struct Proposer<C: EntryCodec> {
    queue: mpsc::Sender<Submission<C>>,
    admission: Arc<Admission>,
    brake: Arc<Brake>,
    core: GroupCore,
    pause: Arc<ProposalPause>,
}

impl<C: EntryCodec> Clone for Proposer<C> {
    fn clone(&self) -> Self {
        Self {
            queue: self.queue.clone(),
            admission: Arc::clone(&self.admission),
            brake: Arc::clone(&self.brake),
            core: self.core.clone(),
            pause: Arc::clone(&self.pause),
        }
    }
}

impl<C: EntryCodec> Proposer<C> {
    /// Starts the proposer of a group.
    pub(super) fn start(options: &GroupOptions, core: &GroupCore, codec: C) -> Self {
        let (queue, commands) = mpsc::channel(options.queue);
        let admission = Arc::clone(&options.admission);
        let pause = ProposalPause::new();
        let pipeline = Pipeline::new(admission.started);
        let ends_entry =
            |(queued, _): &(QueuedCommand<C>, Caller<Reply<C>>)| C::ends_entry(&queued.command);
        let batcher = Batcher {
            codec,
            core: core.clone(),
            version: options.version.clone(),
            stamp_ms: 0,
            admission: Arc::clone(&admission),
            load: options.tenant_load.clone(),
            waiting: CommandQueue::new(options.queue, pipeline, ends_entry),
            pressure: Pressure::default(),
            retries: Retries::new(),
            in_flight: FuturesUnordered::new(),
            pause: Arc::clone(&pause),
        };
        tokio::spawn(batcher.run(commands));
        Self { queue, admission, brake: Arc::default(), core: core.clone(), pause }
    }

    /// Pauses the proposals of this group.
    pub(super) fn pause(&self) -> &ProposalPause {
        &self.pause
    }

    /// Proposes a command of a tenant with this `weight`, and waits until it is applied here. The
    /// client gets an answer by the `deadline` at the latest, so the command is not proposed later.
    pub(super) async fn propose(
        &self,
        command: C::Command,
        weight: u32,
        deadline: Option<Instant>,
    ) -> Result<C::Outcome, ShardError> {
        let command = Box::new(command);
        let size = C::size(&command);
        if size > C::COMMAND_BYTES_MAX && !C::is_continuation(&command) {
            let detail = format!("a command of {size} bytes is too large for a log entry");
            return Err(ShardError::Invalid { detail });
        }
        let now = Instant::now();
        let left =
            deadline.map_or(DEFAULT_TIMEOUT, |deadline| deadline.saturating_duration_since(now));
        let margin = stretch(DEADLINE_MARGIN, self.core.majority_round_trip_max());
        let propose_before = now + left.saturating_sub(margin.min(left / 4));
        let (tenant, work) = (Flow::new(C::tenant(&command), weight), C::work(&command));
        let pace = if work > work::LIGHT_MAX { self.admission.pace(tenant) } else { None };
        // Lighter commands do not wait behind their tenant's heavy ones, nor share their memory.
        let flow = if work > work::LIGHT_MAX { tenant } else { tenant.sibling() };
        // Locks must also end under overload (R17). An expiry without a deadline comes from the
        // leader's own task, which has at most one in flight for each tenant.
        let ignores_limit = deadline.is_none() && C::is_expiry(&command);
        let mut queued = QueuedCommand {
            command,
            flow,
            work,
            arrived: now,
            propose_before,
            ignores_limit,
            leaves: None,
            timeline: timeline::current().inspect(|it| it.enter(Phase::Admission, now)),
        };
        if queued.is_interactive() {
            self.admission.neighbours.record(tenant.id, now);
        }
        // Only a leader makes commands wait. Any other replica replies `NotLeader` immediately.
        let is_bulk = queued.is_tenants_bulk() && self.core.is_leader();
        let (is_of_job, is_awaited) =
            (C::is_of_job(&queued.command), C::is_awaited(&queued.command));
        // Moves and expiries never wait, so their debt would keep the tenant's own writes out.
        let is_charged = is_bulk && (is_of_job || !is_awaited);
        let slowdown = if is_charged { self.core.members().backlogs().slowdown(now) } else { None };
        // A job leaves a long debt, for which its tenant's single commands need not wait.
        let debtor = if is_of_job { tenant } else { tenant.sibling() };
        let _memory = self.admission.reserve_memory(flow, size)?;
        let paid = match slowdown {
            Some(slowdown) if !is_awaited => {
                Box::pin(self.brake.pass(debtor, work, slowdown, left)).await?;
                queued.arrived = Instant::now();
                work
            }
            _ => Duration::ZERO,
        };
        let began = queued.arrived;
        let turn = if is_bulk {
            Some(Box::pin(self.admission.writes.take(flow, work, pace)).await?)
        } else {
            None
        };
        let round_trip = self.core.majority_round_trip();
        let leaving = (turn.is_some() && is_distant(round_trip)).then(|| {
            let (leaves, leaving) = oneshot::channel();
            queued.leaves = Some(leaves);
            leaving
        });
        let (reply, outcome) = oneshot::channel();
        let sent = if ignores_limit {
            Box::pin(self.queue.send((queued, reply))).await.map_err(Into::into)
        } else {
            self.queue.try_send((queued, reply))
        };
        sent.map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => overloaded(self.core.group()),
            mpsc::error::TrySendError::Closed(_) => unavailable("the replica is stopping"),
        })?;
        if let Some(leaving) = leaving {
            // Always an error, because nothing is sent.
            let _ = leaving.await;
            Box::pin(tokio::time::sleep(round_trip.min(work * TURN_FACTOR))).await;
            drop(turn);
        }
        let outcome = outcome.await.unwrap_or_else(|_| Err(unknown("the replica stopped")));
        if let Some(slowdown) = slowdown.filter(|_| outcome.is_ok()) {
            // A command that travels to a distant majority gives no replica any work.
            let travel = if is_distant(round_trip) { round_trip } else { Duration::ZERO };
            self.brake.settle(debtor, began + travel, paid, slowdown);
        }
        outcome
    }
}

fn overloaded(group: GroupId) -> ShardError {
    ShardError::Overloaded { detail: format!("the queue of group {group} is full") }
}

fn unavailable(detail: &str) -> ShardError {
    ShardError::Unavailable { detail: detail.to_owned() }
}

fn unknown(detail: &str) -> ShardError {
    ShardError::Unknown { detail: detail.to_owned() }
}

type Reply<C> = Result<<C as EntryCodec>::Outcome, ShardError>;
type Submission<C> = (QueuedCommand<C>, oneshot::Sender<Reply<C>>);
type Replies<C> = Vec<Caller<Reply<C>>>;
type WriteResult = Result<ClientWriteResponse<TypeConfig>, ShardError>;
/// The result of an entry, with the senders that wait for it.
type InFlightEntry<C> =
    std::pin::Pin<Box<dyn Future<Output = (WriteResult, Replies<C>, EntryCost)> + Send>>;

/// The stamp of an entry. Stamps do not follow a small step back of the clock. They follow a large
/// one, or they would stand still after a wrong clock was corrected, and no version would expire.
fn stamp_after(previous_ms: u64, now_ms: u64) -> u64 {
    if previous_ms.saturating_sub(now_ms) > STAMP_HELD_MS_MAX {
        now_ms
    } else {
        previous_ms.max(now_ms)
    }
}

/// Never completes without a time.
async fn sleep_until(time: Option<Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time.into()).await,
        None => std::future::pending().await,
    }
}

/// The proposer's task.
struct Batcher<C: EntryCodec> {
    codec: C,
    core: GroupCore,
    version: ClusterVersion,
    /// Time of the last entry, in milliseconds.
    stamp_ms: u64,
    admission: Arc<Admission>,
    load: TenantLoad,
    waiting: CommandQueue<(QueuedCommand<C>, Caller<Reply<C>>)>,
    pressure: Pressure,
    retries: Retries<Reply<C>>,
    in_flight: FuturesUnordered<InFlightEntry<C>>,
    pause: Arc<ProposalPause>,
}

impl<C: EntryCodec> Batcher<C> {
    async fn run(mut self, mut commands: mpsc::Receiver<Submission<C>>) {
        let mut ticks = tokio::time::interval(PRESSURE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            self.waiting.pipeline.set_round_trip(self.core.majority_round_trip());
            let is_paused = self.pause.is_paused();
            if is_paused && self.in_flight.is_empty() {
                self.pause.set_drained();
            }
            let has_room = !is_paused && self.waiting.next_class(self.pressure).is_some();
            let has_work = !self.waiting.is_empty() || !self.in_flight.is_empty();
            let has_backlog = self.pressure.backlog >= POLLED_BACKLOG_MIN;
            let held_until = self.waiting.held_until();
            tokio::select! {
                biased;
                Some((result, replies, cost)) = self.in_flight.next() => {
                    self.waiting.complete(cost);
                    if let Ok(response) = &result {
                        let now = Instant::now();
                        self.waiting.pipeline.record(response.log_id.index, cost, now);
                        self.waiting.extend_hold(cost, now);
                        self.pressure.backlog = self.update_backlog();
                    }
                    self.acknowledge_writes(result, replies);
                }
                () = self.pause.changed() => {}
                _ = ticks.tick(), if self.waiting.has_bulk() || (has_work && has_backlog) => {
                    self.check_pressure().await;
                }
                () = sleep_until(held_until) => self.waiting.end_hold(),
                () = std::future::ready(()), if has_room => {
                    self.core.wake().await;
                    if self.waiting.pipeline.is_distant() {
                        self.core.await_lease().await;
                    }
                    self.enqueue_arrived(&mut commands);
                    self.propose_next().await;
                }
                received = commands.recv() => {
                    let Some(received) = received else { return };
                    self.enqueue(received);
                    self.enqueue_arrived(&mut commands);
                }
            }
        }
    }

    fn enqueue_arrived(&mut self, commands: &mut mpsc::Receiver<Submission<C>>) {
        while let Ok(received) = commands.try_recv() {
            self.enqueue(received);
        }
    }

    fn enqueue(&mut self, (queued, reply): Submission<C>) {
        // A leader without a majority rejects the retry, which can then find the next leader.
        let core = &self.core;
        let may_wait = || {
            core.is_leader()
                && core.is_connected_to_majority()
                && !core.members().heartbeats().is_muted()
        };
        let Some(caller) = self.retries.add(C::retry_id(&queued.command), reply, may_wait) else {
            if let Some(timeline) = queued.timeline {
                timeline.enter(Phase::EarlierAttempt, queued.arrived);
            }
            return;
        };
        if queued.is_interactive() {
            self.waiting.expect_small(queued.arrived);
            self.waiting.release_if_quiet(queued.flow);
        }
        let (flow, work) = (queued.flow, queued.work);
        if queued.ignores_limit {
            self.waiting.force_push(flow, work, (queued, caller));
        } else if let Err((_, caller)) = self.waiting.push(flow, work, (queued, caller)) {
            self.fail(vec![caller], &overloaded(self.core.group()));
        }
    }

    /// The work that a majority should have applied by now, but has not.
    fn update_backlog(&mut self) -> Duration {
        let now = Instant::now();
        while let Some((index, cost)) = self.waiting.pipeline.pop_reportable(now) {
            self.core.members().backlogs().record_entry(index, cost.class, cost.work);
        }
        self.core.majority_backlog()
    }

    /// Finds out whether waiting commands may be proposed, and rejects those that have waited for
    /// too long.
    async fn check_pressure(&mut self) {
        self.pressure = Pressure {
            backlog: self.update_backlog(),
            is_stall_near: self.waiting.has_bulk()
                && self.core.is_leader()
                && self.admission.is_stall_near(),
        };
        if self.pressure.backlog >= POLLED_BACKLOG_MIN {
            // Fails only if the replica has stopped, which the next proposal reports.
            let _ = self.core.raft().trigger().heartbeat().await;
        }
        let (round_trip, now) = (self.core.majority_round_trip(), Instant::now());
        let expired = self.waiting.remove_expired(|(queued, _)| {
            queued.is_overdue(round_trip, now) || queued.propose_before < now
        });
        let callers = expired.into_iter().map(|(_, caller)| caller).collect();
        self.fail(callers, &overloaded(self.core.group()));
    }

    /// Proposes the commands of the next entry, except those that must be rejected.
    async fn propose_next(&mut self) {
        let Some(class) = self.waiting.next_class(self.pressure) else { return };
        let (entry, cost) = self.waiting.take_entry(class);
        let (has_majority, now) = (self.core.is_connected_to_majority(), Instant::now());
        let is_leader = self.core.is_leader();
        let mut commands = Vec::with_capacity(entry.len());
        let mut writes = Vec::with_capacity(entry.len());
        let mut replies = Vec::with_capacity(entry.len());
        let mut timelines = Vec::with_capacity(entry.len());
        for (queued, reply) in entry {
            if !has_majority {
                let error = unavailable("the leader reaches no majority of the replicas");
                self.fail(vec![reply], &error);
            } else if queued.propose_before < now || self.retries.is_abandoned(&reply) {
                host::reached("a command expires in the queue");
                self.fail(vec![reply], &unavailable("the command waited for too long"));
            } else {
                let tenant = C::tenant(&queued.command);
                if is_leader && !tenant.is_empty() {
                    self.load.record(tenant, queued.work, now - queued.arrived);
                }
                let expires = queued.propose_before;
                writes.push(PendingWrite { tenant_hash: tenant_hash(tenant), expires });
                commands.push(*queued.command);
                replies.push(reply);
                timelines.extend(queued.timeline.inspect(|it| it.enter(Phase::Commit, now)));
            }
        }
        if commands.is_empty() {
            self.waiting.complete(cost);
        } else {
            self.propose(commands, writes, timelines, replies, cost).await;
        }
    }

    /// Proposes one entry.
    async fn propose(
        &mut self,
        commands: Vec<C::Command>,
        writes: Vec<PendingWrite>,
        timelines: Vec<SharedTimeline>,
        replies: Replies<C>,
        cost: EntryCost,
    ) {
        let (version, stamp_ms) = (self.version.get(), self.next_stamp());
        let codec = &self.codec;
        let entry = move || Proposal(codec.encode(version, stamp_ms, commands));
        match self.core.submit(Box::new(entry), writes, timelines).await {
            Ok(applied) => {
                self.in_flight.push(Box::pin(async move { (applied.await, replies, cost) }));
            }
            Err(error) => {
                self.waiting.complete(cost);
                self.fail(replies, &error);
            }
        }
    }

    /// The agreed time in milliseconds.
    fn next_stamp(&mut self) -> u64 {
        self.stamp_ms = stamp_after(self.stamp_ms, host::unix_time().as_millis() as u64);
        self.stamp_ms
    }

    /// Sends the results of an entry to the callers.
    fn acknowledge_writes(&mut self, result: WriteResult, replies: Replies<C>) {
        let error = match result {
            Ok(response) => match C::outcomes(response.data) {
                Some(outcomes) if outcomes.len() == replies.len() => {
                    for (reply, outcome) in replies.into_iter().zip(outcomes) {
                        self.retries.reply(reply, Ok(outcome));
                    }
                    return;
                }
                _ => unknown("the state machine gave no answer"),
            },
            Err(error) => error,
        };
        self.fail(replies, &error);
    }

    fn fail(&mut self, replies: Replies<C>, error: &ShardError) {
        for reply in replies {
            self.retries.reply(reply, Err(error.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stamps_follow_only_large_steps_back() {
        for (now_ms, expected) in [(900_001, 900_001), (899_000, 900_000), (100_000, 100_000)] {
            assert_eq!(stamp_after(900_000, now_ms), expected);
        }
    }
}

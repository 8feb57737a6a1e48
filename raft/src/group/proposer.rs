//! Packs the commands that wait for a group into as few log entries as possible.
//!
//! Under load, few entries are in flight and each has many commands. They share the cost of an
//! entry: encoding, hashing, and the bookkeeping of openraft and of the state machine.
//! [`super::command_queue`] decides which commands are next.
//!
//! A command is proposed only while its client still waits and a majority is connected. After that,
//! the client has been told that its write failed or has an unknown outcome, and must not be
//! surprised by a write that takes effect after minutes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt as _, TryFutureExt as _};
use ranch_platform::host;
use ranch_platform::round_trip::stretch;
use ranch_proto::timeline::{Phase, SharedTimeline};
use ranch_proto::{GroupId, ReplicaId, ShardError};
use tokio::sync::{mpsc, oneshot};
use tokio::time::MissedTickBehavior;

use super::batching::{Batching, QueuedCommand};
use super::command_queue::{CommandQueue, EntryCost, Pressure};
use super::core::{Core, WriteResult};
use super::pending_proposals::{PendingWrite, scope_hash};
use super::pipeline::Pipeline;
use super::proposal_pause::ProposalPause;
use super::readiness::Urgency;
use super::retries::{Caller, Retries};
use super::transfer_leadership::{TransferError, transfer_leadership};
use crate::types::Proposal;

/// Interval at which a group with waiting bulk commands or a backlog checks its pressure.
const PRESSURE_INTERVAL: Duration = Duration::from_millis(5);
/// Backlog from which followers get heartbeats every [`PRESSURE_INTERVAL`]. A heartbeat tells a
/// follower what is committed, and its reply tells the leader what is applied.
const POLLED_BACKLOG_MIN: Duration = Duration::from_millis(16);
/// Maximum step back of the clock during which stamps stand still, in milliseconds.
const STAMP_HELD_MS_MAX: u64 = 60_000;

/// Handle to the task that proposes a group's commands. The task ends with the handle.
pub struct Proposer<B: Batching> {
    queue: mpsc::Sender<Submission<B>>,
    core: Core<B::Machine>,
    pause: Arc<ProposalPause>,
}

impl<B: Batching> Proposer<B> {
    /// Starts the proposer of a group, with room for `queue_max` small commands and as many bulk
    /// commands. Groups with the same `first_tick` send to a distant majority at the same moments.
    pub fn start(
        core: &Core<B::Machine>,
        batching: B,
        queue_max: usize,
        first_tick: Instant,
    ) -> Self {
        let (queue, commands) = mpsc::channel(queue_max);
        let pause = ProposalPause::new();
        let ends_entry = |(queued, _): &Waiting<B>| B::ends_entry(&queued.command);
        let batcher = Batcher {
            batching,
            core: core.clone(),
            stamp_ms: 0,
            waiting: CommandQueue::new(queue_max, Pipeline::new(first_tick), ends_entry),
            pressure: Pressure::default(),
            retries: Retries::new(),
            in_flight: FuturesUnordered::new(),
            pause: Arc::clone(&pause),
        };
        tokio::spawn(batcher.run(commands));
        Self { queue, core: core.clone(), pause }
    }

    /// Queues a command. The returned future resolves when the command is applied here.
    ///
    /// # Errors
    /// After any error except [`ShardError::Unknown`], the command has no effect.
    pub async fn enqueue(
        &self,
        queued: QueuedCommand<B::Command>,
    ) -> Result<impl Future<Output = Reply<B>> + use<B>, ShardError> {
        let (reply, outcome) = oneshot::channel();
        let sent = if queued.ignores_limit {
            Box::pin(self.queue.send((queued, reply))).await.map_err(Into::into)
        } else {
            self.queue.try_send((queued, reply))
        };
        sent.map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => overloaded(self.core.group()),
            mpsc::error::TrySendError::Closed(_) => {
                ShardError::unavailable("the replica is stopping")
            }
        })?;
        Ok(outcome.unwrap_or_else(|_| Err(unknown("the replica stopped"))))
    }

    /// Transfers leadership to the replica `to` if that is ready, and returns when it leads.
    /// Commands that arrive meanwhile wait, or fail with [`ShardError::NotLeader`].
    ///
    /// `quiesce` waits for the caller's long operations. It runs only if `to` is ready, and its
    /// result is kept until the end.
    pub async fn transfer_leadership<Guard>(
        &self,
        quiesce: impl Future<Output = Guard>,
        to: ReplicaId,
        urgency: Urgency,
    ) -> Result<(), TransferError> {
        transfer_leadership(&self.core, &self.pause, quiesce, to, urgency).await
    }
}

fn overloaded(group: GroupId) -> ShardError {
    ShardError::Overloaded { detail: format!("the queue of group {group} is full") }
}

fn unknown(detail: &str) -> ShardError {
    ShardError::Unknown { detail: detail.to_owned() }
}

type Reply<B> = Result<<B as Batching>::Outcome, ShardError>;
type Submission<B> = (QueuedCommand<<B as Batching>::Command>, oneshot::Sender<Reply<B>>);
type Waiting<B> = (QueuedCommand<<B as Batching>::Command>, Caller<Reply<B>>);
type Replies<B> = Vec<Caller<Reply<B>>>;
/// The result of an entry, with the senders that wait for it.
type InFlightEntry<B> =
    std::pin::Pin<Box<dyn Future<Output = (WriteResult, Replies<B>, EntryCost)> + Send>>;

/// The stamp of an entry. Stamps do not follow a small step back of the clock. They follow a large
/// one, or they would stand still after a wrong clock was corrected, and nothing would expire.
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
struct Batcher<B: Batching> {
    batching: B,
    core: Core<B::Machine>,
    /// Time of the last entry, in milliseconds.
    stamp_ms: u64,
    waiting: CommandQueue<Waiting<B>>,
    pressure: Pressure,
    retries: Retries<Reply<B>>,
    in_flight: FuturesUnordered<InFlightEntry<B>>,
    pause: Arc<ProposalPause>,
}

impl<B: Batching> Batcher<B> {
    async fn run(mut self, mut commands: mpsc::Receiver<Submission<B>>) {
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

    fn enqueue_arrived(&mut self, commands: &mut mpsc::Receiver<Submission<B>>) {
        while let Ok(received) = commands.try_recv() {
            self.enqueue(received);
        }
    }

    fn enqueue(&mut self, (queued, reply): Submission<B>) {
        // A leader without a majority rejects the retry, which can then find the next leader.
        let core = &self.core;
        let may_wait = || {
            core.is_leader()
                && core.is_connected_to_majority()
                && !core.members().heartbeats().is_muted()
        };
        let Some(caller) = self.retries.add(B::retry_id(&queued.command), reply, may_wait) else {
            if let Some(timeline) = queued.timeline {
                timeline.enter(Phase::EarlierAttempt, queued.arrived);
            }
            return;
        };
        if queued.is_interactive {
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
    /// too long. A replica that does not lead rejects all of them.
    async fn check_pressure(&mut self) {
        self.pressure = Pressure {
            backlog: self.update_backlog(),
            is_stall_near: self.waiting.has_bulk()
                && self.core.is_leader()
                && self.batching.is_stall_near(),
        };
        if self.pressure.backlog >= POLLED_BACKLOG_MIN {
            // Fails only if the replica has stopped, which the next proposal reports.
            let _ = self.core.raft().trigger().heartbeat().await;
        }
        let (round_trip, now) = (self.core.majority_round_trip(), Instant::now());
        let not_leader = self.core.next_entry().err();
        let expired = self.waiting.remove_expired(|(queued, caller)| {
            let is_overdue = |patience| now - queued.arrived > stretch(patience, round_trip);
            // Nobody accounts for the memory of an abandoned command.
            let must_leave = |patience| is_overdue(patience) || self.retries.is_abandoned(caller);
            not_leader.is_some()
                || queued.patience.is_some_and(must_leave)
                || queued.propose_before < now
        });
        let callers = expired.into_iter().map(|(_, caller)| caller).collect();
        self.fail(callers, &not_leader.unwrap_or_else(|| overloaded(self.core.group())));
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
                let error =
                    ShardError::unavailable("the leader reaches no majority of the replicas");
                self.fail(vec![reply], &error);
            } else if queued.propose_before < now || self.retries.is_abandoned(&reply) {
                host::reached("a command expires in the queue");
                self.fail(vec![reply], &ShardError::unavailable("the command waited for too long"));
            } else if let Some(Err(error)) = queued.access.as_ref().map(|check| check()) {
                self.fail(vec![reply], &error);
            } else {
                if is_leader {
                    self.batching.record_proposal(&queued, now - queued.arrived);
                }
                let scope_hash = scope_hash(B::scope(&queued.command));
                writes.push(PendingWrite { scope_hash, expires: queued.propose_before });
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
        commands: Vec<B::Command>,
        writes: Vec<PendingWrite>,
        timelines: Vec<SharedTimeline>,
        replies: Replies<B>,
        cost: EntryCost,
    ) {
        let (stamp_ms, batching) = (self.next_stamp(), &self.batching);
        let entry = move || Proposal(batching.encode(stamp_ms, commands));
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
    fn acknowledge_writes(&mut self, result: WriteResult, replies: Replies<B>) {
        let error = match result {
            Ok(response) => match response.data.downcast().map(|output| B::outcomes(*output)) {
                Ok(outcomes) if outcomes.len() == replies.len() => {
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

    fn fail(&mut self, replies: Replies<B>, error: &ShardError) {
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

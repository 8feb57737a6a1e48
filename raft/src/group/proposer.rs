//! Packs the commands that wait for a group into as few log entries as possible.
//!
//! Under load, few entries are in flight and each has many commands. They share the cost of an
//! entry: encoding, hashing, openraft's bookkeeping, and one row for the request ids.
//!
//! A command is proposed only while its client still waits and a majority is connected. Later, the
//! client has been told that its write failed or has an unknown outcome, and must not be surprised
//! by a write that takes effect after minutes.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use ranch_proto::versions::ClusterVersion;
use ranch_proto::{GroupId, ShardError};
use tokio::sync::{mpsc, oneshot};

use super::command_queue::CommandQueue;
use super::core::{GroupCore, RaftHandle, not_leader};
use super::options::GroupOptions;
use super::pending_proposals::OVERDUE_AFTER;
use super::proposal_pause::ProposalPause;
use super::queue_capacity::{QueueCapacity, QueuePlace};
use super::retries::{Caller, Retries};
use crate::types::{ApplyResult, Proposal, TypeConfig};

/// Maximum number of entries in flight. While there are as many, commands wait for the next entry.
const IN_FLIGHT_MAX: usize = 4;
/// Bytes that an operation counts in an entry beside its size. Thousands of small ones take long to
/// apply, and reads wait for the entries in flight.
const OPERATION_BYTES: usize = 128;
/// Maximum time that a command without a deadline waits.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Minimum time between the proposal of a command and its deadline, but at most a quarter of the
/// time that the command has. A read after the deadline then finds the entry pending for long
/// enough to wait for it; see [`super::pending_proposals`].
const DEADLINE_MARGIN: Duration = OVERDUE_AFTER.saturating_mul(2);

/// Encodes the entries of a state machine, and decodes their results.
pub(super) trait EntryCodec: Send + 'static {
    /// A command of the state machine.
    type Command: Send + 'static;
    /// Result of applying a command.
    type Outcome: Clone + Send + 'static;

    /// Maximum size of a command in bytes.
    const COMMAND_BYTES_MAX: usize;

    /// Approximate size of a command within an entry, in bytes.
    fn size(command: &Self::Command) -> usize;
    /// Number of operations of a command.
    fn operations(command: &Self::Command) -> usize;
    /// A value that only retries of this command share.
    fn retry_id(command: &Self::Command) -> Option<u128>;
    /// Commands with the same value keep their order.
    fn tenant_hash(command: &Self::Command) -> u64;
    /// Encodes an entry with these commands for the given cluster version.
    fn encode(version: u32, stamp_ms: u64, commands: Vec<Self::Command>) -> Bytes;
    /// The results of an entry's commands, or `None` if they come from another state machine.
    fn outcomes(applied: ApplyResult) -> Option<Vec<Self::Outcome>>;
}

struct QueuedCommand<C: EntryCodec> {
    command: C::Command,
    size: usize,
    /// The command must be proposed before this time, or not at all.
    propose_before: Instant,
    _place: QueuePlace,
}

/// Handle to the task that proposes a group's commands. The task ends with the last handle.
pub(super) struct Proposer<C: EntryCodec> {
    group: GroupId,
    queue: mpsc::Sender<Submission<C>>,
    capacity: Arc<QueueCapacity>,
    pause: Arc<ProposalPause>,
}

impl<C: EntryCodec> Clone for Proposer<C> {
    fn clone(&self) -> Self {
        Self {
            group: self.group,
            queue: self.queue.clone(),
            capacity: Arc::clone(&self.capacity),
            pause: Arc::clone(&self.pause),
        }
    }
}

impl<C: EntryCodec> Proposer<C> {
    /// Starts the proposer of a group.
    pub(super) fn start(options: &GroupOptions, core: &GroupCore) -> Self {
        let (queue, commands) = mpsc::channel(options.queue);
        let capacity = QueueCapacity::new(options.queue);
        let pause = ProposalPause::new();
        let batcher = Batcher::<C> {
            core: core.clone(),
            version: options.version.clone(),
            stamp_ms: 0,
            waiting: CommandQueue::new(),
            retries: Retries::new(),
            in_flight: FuturesUnordered::new(),
            pause: Arc::clone(&pause),
        };
        tokio::spawn(batcher.run(commands));
        Self { group: options.group, queue, capacity, pause }
    }

    /// Pauses the proposals of this group.
    pub(super) fn pause(&self) -> &ProposalPause {
        &self.pause
    }

    /// Proposes a command and waits until it is applied here. At the `deadline` the client gets an
    /// answer in any case, so the command is not proposed later.
    pub(super) async fn propose(
        &self,
        command: C::Command,
        deadline: Option<Instant>,
    ) -> Result<C::Outcome, ShardError> {
        let size = C::size(&command);
        let place = self.capacity.reserve(size).ok_or_else(|| ShardError::Overloaded {
            detail: format!("the queue of group {} is full", self.group),
        })?;
        let now = Instant::now();
        let left = deadline.map_or(WAIT_MAX, |deadline| deadline.saturating_duration_since(now));
        let propose_before = now + left.saturating_sub(DEADLINE_MARGIN.min(left / 4));
        let (reply, outcome) = oneshot::channel();
        let queued = QueuedCommand { command, size, propose_before, _place: place };
        self.queue.try_send((queued, reply)).map_err(|_| unavailable("the replica is stopping"))?;
        outcome.await.unwrap_or_else(|_| Err(unknown("the replica stopped")))
    }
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
type WriteResult = ClientWriteResult<TypeConfig>;
/// The result of an entry, which is `None` if the replica stopped, with the senders that wait for
/// it.
type InFlightEntry<C> =
    std::pin::Pin<Box<dyn Future<Output = (Option<WriteResult>, Replies<C>)> + Send>>;

/// The proposer's task.
struct Batcher<C: EntryCodec> {
    core: GroupCore,
    version: ClusterVersion,
    /// Time of the last entry, in milliseconds.
    stamp_ms: u64,
    waiting: CommandQueue<(QueuedCommand<C>, Caller<Reply<C>>)>,
    retries: Retries<Reply<C>>,
    in_flight: FuturesUnordered<InFlightEntry<C>>,
    pause: Arc<ProposalPause>,
}

impl<C: EntryCodec> Batcher<C> {
    async fn run(mut self, mut commands: mpsc::Receiver<Submission<C>>) {
        loop {
            let is_paused = self.pause.is_paused();
            if is_paused && self.in_flight.is_empty() {
                self.pause.set_drained();
            }
            let has_room = !is_paused && self.in_flight.len() < IN_FLIGHT_MAX;
            tokio::select! {
                biased;
                Some((result, replies)) = self.in_flight.next() => {
                    self.acknowledge_writes(result, replies);
                }
                () = self.pause.changed() => {}
                () = std::future::ready(()), if has_room && !self.waiting.is_empty() => {
                    self.core.wake().await;
                    while let Ok(received) = commands.try_recv() {
                        self.enqueue(received);
                    }
                    self.propose_next().await;
                }
                received = commands.recv() => {
                    let Some(received) = received else { return };
                    self.enqueue(received);
                }
            }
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
        if let Some(caller) = self.retries.add(C::retry_id(&queued.command), reply, may_wait) {
            let cost = queued.size + C::operations(&queued.command) * OPERATION_BYTES;
            self.waiting.push(C::tenant_hash(&queued.command), cost, (queued, caller));
        }
    }

    /// Proposes the commands of the next entry, except those that must be rejected.
    async fn propose_next(&mut self) {
        let entry = self.waiting.take_entry();
        if !self.core.is_connected_to_majority() {
            let replies = entry.into_iter().map(|(_, reply)| reply).collect();
            self.fail(replies, &unavailable("the leader reaches no majority of the replicas"));
            return;
        }
        let now = Instant::now();
        let mut commands = Vec::with_capacity(entry.len());
        let mut replies = Vec::with_capacity(entry.len());
        for (QueuedCommand { command, size, propose_before, .. }, reply) in entry {
            if propose_before < now {
                self.fail(vec![reply], &unavailable("the command waited for too long"));
            } else if size > C::COMMAND_BYTES_MAX {
                let detail = format!("a command of {size} bytes is too large for a log entry");
                self.fail(vec![reply], &ShardError::Invalid { detail });
            } else {
                commands.push(command);
                replies.push(reply);
            }
        }
        if !commands.is_empty() {
            self.propose(commands, replies).await;
        }
    }

    /// Proposes one entry.
    async fn propose(&mut self, commands: Vec<C::Command>, replies: Replies<C>) {
        let entry = C::encode(self.version.get(), self.next_stamp(), commands);
        let (responder, result) = ProgressResponder::complete_only();
        let pending = self.core.pending_proposals().add();
        let submitted = self.raft().client_write_ff(Proposal(entry), Some(responder)).await;
        if let Err(fatal) = submitted {
            self.fail(replies, &unknown(&format!("the replica has stopped: {fatal}")));
            return;
        }
        self.in_flight.push(Box::pin(async move {
            let result = result.await.ok();
            drop(pending);
            (result, replies)
        }));
    }

    fn raft(&self) -> &RaftHandle {
        self.core.raft()
    }

    /// The leader's clock in milliseconds, but never less than before.
    fn next_stamp(&mut self) -> u64 {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_millis() as u64);
        self.stamp_ms = self.stamp_ms.max(now);
        self.stamp_ms
    }

    /// Sends the results of an entry to the callers.
    fn acknowledge_writes(&mut self, result: Option<WriteResult>, replies: Replies<C>) {
        let error = match result {
            Some(Ok(response)) => match C::outcomes(response.data) {
                Some(outcomes) if outcomes.len() == replies.len() => {
                    for (reply, outcome) in replies.into_iter().zip(outcomes) {
                        self.retries.reply(reply, Ok(outcome));
                    }
                    return;
                }
                _ => unknown("the state machine gave no answer"),
            },
            Some(Err(ClientWriteError::ForwardToLeader(forward))) => {
                not_leader(&forward, self.raft().metrics().borrow_watched().current_term)
            }
            Some(Err(error)) => unknown(&error.to_string()),
            None => unknown("the replica stopped before it answered"),
        };
        self.fail(replies, &error);
    }

    fn fail(&mut self, replies: Replies<C>, error: &ShardError) {
        for reply in replies {
            self.retries.reply(reply, Err(error.clone()));
        }
    }
}

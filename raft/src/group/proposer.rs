//! Packs the commands that wait for a group into as few log entries as possible.
//!
//! Under load, few entries are in flight and each has many commands. They share the cost of an
//! entry: encoding, hashing, openraft's bookkeeping, and one row for the request ids. Commands keep
//! the order in which they arrived.
//!
//! A command is proposed only while its client still waits and a majority is connected. Later, the
//! client has been told that its write failed or has an unknown outcome, and must not be surprised
//! by a write that takes effect after minutes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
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

use super::core::{GroupCore, RaftHandle, not_leader};
use super::options::GroupOptions;
use super::pending_proposals::OVERDUE_AFTER;
use super::proposal_pause::ProposalPause;
use crate::types::{ApplyResult, Proposal, TypeConfig};

/// Maximum number of entries in flight. While there are as many, commands wait for the next entry.
const IN_FLIGHT_MAX: usize = 4;
/// Maximum number of commands in one entry.
const COMMANDS_MAX: usize = 256;
/// An entry of at least this size gets no further command. A shard's commands are not larger than
/// this either, so its entries do not exceed 1 MiB.
const ENTRY_BYTES_TARGET: usize = 512 << 10;
/// Maximum bytes of waiting commands. Above it, commands fail with `Overloaded`.
const QUEUE_BYTES_MAX: usize = 64 << 20;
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
    type Outcome: Send + 'static;

    /// Maximum size of a command in bytes.
    const COMMAND_BYTES_MAX: usize;

    /// Approximate size of a command within an entry, in bytes.
    fn size(command: &Self::Command) -> usize;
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
    reply: oneshot::Sender<Result<C::Outcome, ShardError>>,
}

/// Handle to the task that proposes a group's commands. The task ends with the last handle.
pub(super) struct Proposer<C: EntryCodec> {
    group: GroupId,
    queue: mpsc::Sender<QueuedCommand<C>>,
    /// Bytes of the commands in the queue.
    queued_bytes: Arc<AtomicUsize>,
    pause: Arc<ProposalPause>,
}

impl<C: EntryCodec> Clone for Proposer<C> {
    fn clone(&self) -> Self {
        Self {
            group: self.group,
            queue: self.queue.clone(),
            queued_bytes: Arc::clone(&self.queued_bytes),
            pause: Arc::clone(&self.pause),
        }
    }
}

impl<C: EntryCodec> Proposer<C> {
    /// Starts the proposer of a group.
    pub(super) fn start(options: &GroupOptions, core: &GroupCore) -> Self {
        let (queue, commands) = mpsc::channel(options.queue);
        let queued_bytes = Arc::<AtomicUsize>::default();
        let pause = ProposalPause::new();
        let batcher = Batcher::<C> {
            core: core.clone(),
            version: options.version.clone(),
            stamp_ms: 0,
            in_flight: FuturesUnordered::new(),
            queued_bytes: Arc::clone(&queued_bytes),
            pause: Arc::clone(&pause),
        };
        tokio::spawn(batcher.run(commands));
        Self { group: options.group, queue, queued_bytes, pause }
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
        let overloaded = || ShardError::Overloaded {
            detail: format!("the queue of group {} is full", self.group),
        };
        let size = C::size(&command);
        if self.queued_bytes.fetch_add(size, Ordering::Relaxed) > QUEUE_BYTES_MAX {
            self.queued_bytes.fetch_sub(size, Ordering::Relaxed);
            return Err(overloaded());
        }
        let now = Instant::now();
        let left = deadline.map_or(WAIT_MAX, |deadline| deadline.saturating_duration_since(now));
        let propose_before = now + left.saturating_sub(DEADLINE_MARGIN.min(left / 4));
        let (reply, outcome) = oneshot::channel();
        let queued = self.queue.try_send(QueuedCommand { command, size, propose_before, reply });
        queued.map_err(|error| {
            self.queued_bytes.fetch_sub(size, Ordering::Relaxed);
            match error {
                mpsc::error::TrySendError::Full(_) => overloaded(),
                mpsc::error::TrySendError::Closed(_) => unavailable("the replica is stopping"),
            }
        })?;
        outcome.await.unwrap_or_else(|_| Err(unknown("the replica stopped")))
    }
}

fn unavailable(detail: &str) -> ShardError {
    ShardError::Unavailable { detail: detail.to_owned() }
}

fn unknown(detail: &str) -> ShardError {
    ShardError::Unknown { detail: detail.to_owned() }
}

type Replies<C> = Vec<oneshot::Sender<Result<<C as EntryCodec>::Outcome, ShardError>>>;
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
    in_flight: FuturesUnordered<InFlightEntry<C>>,
    queued_bytes: Arc<AtomicUsize>,
    pause: Arc<ProposalPause>,
}

impl<C: EntryCodec> Batcher<C> {
    async fn run(mut self, mut commands: mpsc::Receiver<QueuedCommand<C>>) {
        let mut received = Vec::with_capacity(COMMANDS_MAX);
        loop {
            let is_paused = self.pause.is_paused();
            if is_paused && self.in_flight.is_empty() {
                self.pause.set_drained();
            }
            tokio::select! {
                biased;
                Some((result, replies)) = self.in_flight.next() => {
                    self.acknowledge_writes(result, replies);
                }
                () = self.pause.changed() => {}
                count = commands.recv_many(&mut received, COMMANDS_MAX),
                    if !is_paused && self.in_flight.len() < IN_FLIGHT_MAX =>
                {
                    if count == 0 {
                        return;
                    }
                    self.propose_all(&mut received).await;
                }
            }
        }
    }

    /// Proposes the received commands, in as few entries as their size allows.
    async fn propose_all(&mut self, received: &mut Vec<QueuedCommand<C>>) {
        let bytes = received.iter().map(|queued| queued.size).sum();
        self.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
        if !self.core.is_connected_to_majority() {
            let replies = received.drain(..).map(|queued| queued.reply).collect();
            fail(replies, &unavailable("the leader reaches no majority of the replicas"));
            return;
        }
        let now = Instant::now();
        let mut commands = Vec::with_capacity(received.len());
        let mut replies = Vec::with_capacity(received.len());
        let mut bytes = 0;
        for queued in received.drain(..) {
            let size = queued.size;
            if queued.propose_before < now {
                fail(vec![queued.reply], &unavailable("the command waited for too long"));
                continue;
            }
            if size > C::COMMAND_BYTES_MAX {
                let detail = format!("a command of {size} bytes is too large for a log entry");
                fail(vec![queued.reply], &ShardError::Invalid { detail });
                continue;
            }
            bytes += size;
            commands.push(queued.command);
            replies.push(queued.reply);
            if bytes >= ENTRY_BYTES_TARGET {
                bytes = 0;
                self.propose(std::mem::take(&mut commands), std::mem::take(&mut replies)).await;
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
            fail(replies, &unknown(&format!("the replica has stopped: {fatal}")));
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
    fn acknowledge_writes(&self, result: Option<WriteResult>, replies: Replies<C>) {
        let error = match result {
            Some(Ok(response)) => match C::outcomes(response.data) {
                Some(outcomes) if outcomes.len() == replies.len() => {
                    for (reply, outcome) in replies.into_iter().zip(outcomes) {
                        // The caller may have been cancelled.
                        let _ = reply.send(Ok(outcome));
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
        fail(replies, &error);
    }
}

fn fail<T>(replies: Vec<oneshot::Sender<Result<T, ShardError>>>, error: &ShardError) {
    for reply in replies {
        // The caller may have been cancelled.
        let _ = reply.send(Err(error.clone()));
    }
}

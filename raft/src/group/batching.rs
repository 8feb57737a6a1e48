//! What a [`Proposer`](super::Proposer) needs to know about commands: how they become entries, and
//! how each one waits for its entry.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ranch_proto::ShardError;
use ranch_proto::timeline::SharedTimeline;
use tokio::sync::oneshot;

use super::fair_queue::Flow;
use crate::state_machine::StateMachine;

/// Packs commands into the entries of a state machine, and unpacks their results.
pub trait Batching: Send + Sync + 'static {
    type Machine: StateMachine;
    type Command: Send + 'static;
    /// The result of one command.
    type Outcome: Clone + Send + 'static;

    /// Encodes an entry with these commands, and with the agreed time in milliseconds.
    fn encode(&self, stamp_ms: u64, commands: Vec<Self::Command>) -> Bytes;

    /// The results of an entry's commands, in their order.
    fn outcomes(output: <Self::Machine as StateMachine>::Output) -> Vec<Self::Outcome>;

    /// Names the part of the state that a command changes. A read of one scope does not wait for
    /// the commands of another. A state without parts has only the empty scope.
    fn scope(command: &Self::Command) -> &str;

    /// A value that only retries of this command share. A retry waits for the first copy's result.
    fn retry_id(_command: &Self::Command) -> Option<u128> {
        None
    }

    /// Whether no further command may follow this one in its entry.
    fn ends_entry(_command: &Self::Command) -> bool {
        false
    }

    /// Whether bulk commands must wait, because the state machine would soon stall all writes.
    fn is_stall_near(&self) -> bool {
        false
    }

    /// Reports a command that the leader is about to propose, and for how long it has `waited`.
    fn record_proposal(&self, _queued: &QueuedCommand<Self::Command>, _waited: Duration) {}
}

/// Decides whether a command's sender still has access. The proposer's task calls it.
pub type AccessCheck = Arc<dyn Fn() -> Result<(), ShardError> + Send + Sync>;

/// A command with its place in the queue.
pub struct QueuedCommand<Command> {
    /// Boxed, because the command moves through several queues.
    pub command: Box<Command>,
    pub flow: Flow,
    /// Estimated time that a replica works on the command.
    pub work: Duration,
    pub arrived: Instant,
    /// The command must be proposed before this time, or not at all.
    pub propose_before: Instant,
    /// Time after its arrival at which the command is rejected under pressure, so that it waits at
    /// its sender instead. A distant majority extends this time.
    pub patience: Option<Duration>,
    /// Runs just before the proposal, because access can end while the command waits.
    pub access: Option<AccessCheck>,
    /// A client waits for this small command, and will probably send more of them.
    pub is_interactive: bool,
    /// The command may exceed the length of the queue.
    pub ignores_limit: bool,
    /// Dropped when the command leaves the queue.
    pub leaves: Option<oneshot::Sender<()>>,
    pub timeline: Option<SharedTimeline>,
}

impl<Command> QueuedCommand<Command> {
    /// A command that has `arrived`, and needs no special treatment.
    pub fn new(
        command: Box<Command>,
        flow: Flow,
        work: Duration,
        arrived: Instant,
        propose_before: Instant,
    ) -> Self {
        Self {
            command,
            flow,
            work,
            arrived,
            propose_before,
            patience: None,
            access: None,
            is_interactive: false,
            ignores_limit: false,
            leaves: None,
            timeline: None,
        }
    }
}

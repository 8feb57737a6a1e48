//! Faults that a test has planned for the next calls.

use std::collections::VecDeque;

use ranch_proto::schema::{ReadRequest, read_request, request};
use ranch_proto::{Command, CommandKind};

/// What happens to one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The call succeeds.
    None,
    /// The node does not lead, and names the leader if it knows it.
    NotLeader(Option<u32>),
    /// The node has no such replica.
    NoReplica,
    /// The request was never sent.
    Unavailable,
    /// The request was executed, and the reply was lost.
    LostAnswer,
    /// The request was lost, which the caller cannot know.
    LostRequest,
    /// Too many requests are waiting.
    Overloaded,
    DiskFull,
    /// No reply until the deadline of the attempt.
    Hang,
    /// The shard may have forgotten the command's request id.
    TooOld,
    /// The tenant has reached its limit of recorded refusals.
    TooManyRefusals,
    /// The state machine restarts after the command and after each of its steps, as in failovers.
    Restart,
    /// For [`Trigger::Commit`]: the shard has forgotten the upload. For a command that adds parts,
    /// it lacks those without bytes.
    ForgetUpload,
    /// For [`Trigger::Part`]: the scroll gets this text first. An empty text deletes it.
    Replace(&'static str),
    /// For [`Trigger::PlannedMove`]: another client writes this path and text first.
    Write(&'static str, &'static str),
}

/// The calls for which a fault waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trigger {
    Call,
    /// A command for a shard, or the read that lets an operation advance.
    Command,
    /// The last command of an upload.
    Commit,
    /// A move that edits links.
    PlannedMove,
    /// The read of a part of a long text.
    Part,
}

impl Trigger {
    fn matches(self, body: &request::Body) -> bool {
        use request::Body;
        match (self, body) {
            (Self::PlannedMove, Body::Command(Command { kind: CommandKind::Range(range), .. })) => {
                range.links.as_ref().is_some_and(|links| !links.edits.is_empty())
            }
            (Self::Call, _)
            | (
                Self::Command,
                Body::Command(_)
                | Body::Read(ReadRequest { kind: Some(read_request::Kind::Operations(_)), .. }),
            )
            | (Self::Commit, Body::Command(Command { kind: CommandKind::Commit(_), .. }))
            | (
                Self::Part,
                Body::Read(ReadRequest { kind: Some(read_request::Kind::Part(_)), .. }),
            ) => true,
            _ => false,
        }
    }
}

/// Each call takes the first fault that waits for it. A call without a fault succeeds.
#[derive(Default)]
pub struct Script {
    waiting: VecDeque<(Trigger, Fault)>,
    /// The fault of every call for which no other one waits.
    pub(crate) lasting: Option<Fault>,
}

impl Script {
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.lasting.is_none()
    }

    pub fn clear(&mut self) {
        *self = Self::default();
    }

    pub(crate) fn add(&mut self, trigger: Trigger, faults: &[Fault]) {
        self.waiting.extend(faults.iter().map(|fault| (trigger, *fault)));
    }

    pub(crate) fn take(&mut self, body: &request::Body) -> Fault {
        let first = self.waiting.iter().position(|(trigger, _)| trigger.matches(body));
        let waiting = first.and_then(|at| self.waiting.remove(at)).map(|(_, fault)| fault);
        waiting.or(self.lasting).unwrap_or(Fault::None)
    }
}

//! A command for a shard: a header that all kinds share, and a [`CommandKind`] with the rest.
//!
//! On the wire, in the log and in stored jobs, a command is the flat message `Command` of
//! `schema/shard.proto`. Only [`wire`] knows that form. The generated messages that contain a
//! command hold this type, so a command is decoded once, together with its request or log entry.

mod constructors;
mod header;
mod rules;
mod wire;

use bytes::Bytes;
pub use header::{Author, Policy, Retry, Tenure};
pub use rules::{
    InScope, KindRules, Reads, Refusal, Repeats, Role, Sender, Space, Touches, Waits, Work,
};
pub use wire::{AUTHOR_FIELDS, OPS as OPS_FIELD, entry_reads_database};

use crate::schema::{
    AddParts, CancelOperation, DropCopies, GeneratedKind, JobStep, MoveStep, Op, RangeOp,
    RestoredTotals, StageCommit, StagePart, StoreVectors, TenantCalls, Trial, generated_kind,
};

/// A command for a shard. The sender chooses its kind. The router and the shard's leader then fill
/// in the header, in the same way for every kind.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Command {
    /// 16 random bytes, which a retry repeats. Empty for a shard's upkeep.
    pub request_id: Bytes,
    /// Empty if the command concerns the whole shard.
    pub tenant: String,
    pub tenure: Tenure,
    pub author: Author,
    pub retry: Retry,
    pub policy: Policy,
    /// Set by the leader if the command is applied in steps; see [`Command::needs_job`].
    pub begins_job: bool,
    /// Set by the leader if the command may write in the spans of a job that is being checked.
    pub may_disturb: bool,
    pub kind: CommandKind,
}

/// What a command does. Large and rare contents are boxed, because they would enlarge every write.
///
/// These variants are frozen, together with their codec. New kinds belong in [`GeneratedKind`].
#[derive(Clone, Debug, PartialEq)]
pub enum CommandKind {
    /// Reads and changes single scrolls.
    Ops(OpList),
    /// Stores a part of a large command.
    Stage(Box<StagePart>),
    /// Runs a command whose parts have been staged.
    Commit(Box<StageCommit>),
    /// Asks whether a large command would be refused. `independent` is as in its [`OpList`].
    Trial { trial: Box<Trial>, independent: bool },
    /// Continues or abandons an upload.
    AddParts(Box<AddParts>),
    /// Takes a step of a bulk operation.
    Range(Box<RangeOp>),
    /// Cancels a bulk operation.
    Cancel(Box<CancelOperation>),
    /// Takes a step of a job.
    JobStep(Box<JobStep>),
    /// Takes a step of a tenant's move to another shard.
    MoveStep(Box<MoveStep>),
    /// Changes the vectors for a tenant's semantic search.
    Vectors(Box<StoreVectors>),
    /// Counts the calls of several tenants.
    Calls(Vec<TenantCalls>),
    /// Drops a tenant's expired versions. Without a tenant, it only advances the shard's clock.
    /// `confirmed_time_ms` is a time of day on which a majority of the shard's nodes agree.
    ExpireHistory { confirmed_time_ms: Option<u64> },
    /// Drops a tenant's abandoned uploads and copies of texts, and frees unused parts.
    DropCopies(DropCopies),
    /// Deletes all rows of the tenant's generation and of older ones.
    Purge,
    /// Raises a tenant's revision beyond those that lost entries may have used.
    SkipRevisions,
    /// Adds change rows for scrolls from before cluster version 3.
    PrepareChanges,
    /// One of the kinds whose codec is generated from the schema.
    Generated(Box<GeneratedKind>),
}

/// Operations on single scrolls.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct OpList {
    pub ops: Vec<Op>,
    /// Each operation takes effect even if others are refused. Otherwise, all do or none.
    pub independent: bool,
    /// The minimum totals of a tenant that is being restored.
    pub totals: Option<Box<RestoredTotals>>,
    /// The time from which the expiry clock of such a tenant continues.
    pub expiry_clock_ms: Option<u64>,
}

impl Default for CommandKind {
    /// An empty list of operations.
    fn default() -> Self {
        Self::Ops(OpList::default())
    }
}

impl From<generated_kind::Kind> for CommandKind {
    fn from(kind: generated_kind::Kind) -> Self {
        Self::Generated(Box::new(GeneratedKind { kind: Some(kind) }))
    }
}

impl CommandKind {
    /// Operations of which all or none take effect, unless they are `independent`.
    #[must_use]
    pub fn ops(ops: Vec<Op>, independent: bool) -> Self {
        Self::Ops(OpList { ops, independent, ..OpList::default() })
    }
}

impl Command {
    /// The operations on single scrolls. Only [`CommandKind::Ops`] has any.
    #[must_use]
    pub fn ops(&self) -> &[Op] {
        if let CommandKind::Ops(list) = &self.kind { &list.ops } else { &[] }
    }

    pub fn ops_mut(&mut self) -> &mut [Op] {
        if let CommandKind::Ops(list) = &mut self.kind { &mut list.ops } else { &mut [] }
    }

    /// Removes the operations, and leaves the rest of the command as it is.
    pub fn take_ops(&mut self) -> Vec<Op> {
        let CommandKind::Ops(list) = &mut self.kind else { return Vec::new() };
        std::mem::take(&mut list.ops)
    }

    /// Whether each operation takes effect even if others are refused.
    #[must_use]
    pub const fn is_independent(&self) -> bool {
        matches!(self.kind, CommandKind::Ops(OpList { independent: true, .. }))
    }

    /// The bulk operation of which the command takes a step.
    #[must_use]
    pub fn range_op(&self) -> Option<&RangeOp> {
        if let CommandKind::Range(op) = &self.kind { Some(op) } else { None }
    }

    pub fn range_op_mut(&mut self) -> Option<&mut RangeOp> {
        if let CommandKind::Range(op) = &mut self.kind { Some(op) } else { None }
    }

    /// Whether the command writes a file from an upload. Its `scroll_max_bytes` is then the limit
    /// for files, which may exceed the largest text.
    #[must_use]
    pub fn has_uploaded_file(&self) -> bool {
        matches!(self.ops(), [op] if op.uploaded.is_some() && op.is_file())
    }
}

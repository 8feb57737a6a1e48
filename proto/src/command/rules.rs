//! How routers, nodes and shards treat each kind of command, in one table.
//!
//! No column has a default, so a new kind must answer every question. A column borrows the contents
//! that its answer depends on, so that its reader need not know the kind.
//!
//! Replicas apply entries by `repeats`, `waits`, `reads`, `refusal` and `touches`. In a released
//! row, these columns change only with the cluster version.

use super::{CommandKind, OpList};
use crate::schema::generated_kind::Kind;
use crate::schema::{AddParts, MoveStep, Op, RangeOp, StageCommit, StagePart, StoreVectors};
use crate::versions::Feature;

/// The rules for one kind of command.
#[derive(Clone, Copy, Debug)]
pub struct KindRules<'a> {
    /// Leaders refuse the kind until the cluster has this feature. `None` if every served one does.
    pub feature: Option<Feature>,
    pub sender: Sender,
    pub scope: InScope,
    pub repeats: Repeats,
    pub waits: Waits,
    pub reads: Reads,
    pub refusal: Refusal,
    pub role: Role,
    pub touches: Touches<'a>,
    pub work: Work<'a>,
    pub space: Space<'a>,
}

/// Who may send the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sender {
    /// A router or a node, in a request.
    Any,
    /// The shard's leader proposes it directly. A node refuses it in a request.
    Leader,
}

/// What a router does with the command if its key has a scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InScope {
    Denied,
    /// The router's `restrict_command` confines it to the scope, and denies it if that fails.
    Narrowed,
}

/// What happens if the command arrives twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeats {
    /// It applies once, so it is refused if the shard may have forgotten its request id.
    Once,
    /// It may apply again, unless the tenant's generation has been purged.
    Harmless,
    /// The function that applies it makes all checks.
    Unchecked,
}

/// Which of its tenant's open jobs the command waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waits {
    Never,
    /// The job that reads the staged command to which this one adds a part.
    ForStaged,
    /// Those whose spans overlap its own.
    ForSpans,
    /// As `ForSpans`, but `may_disturb` lets it pass a job that is being checked.
    OrDisturbs,
    Always,
}

/// Where the command finds its tenant's rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reads {
    /// Through the state machine, which includes the changes of the current write batch.
    Batch,
    /// In the database, so its entry begins a write batch.
    Database,
}

/// The results with which a shard refuses the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// A single result.
    Status,
    /// One result for each of [`super::Command::ops`]. A kind without operations gets none.
    PerOp,
}

/// How the leader queues the command, and packs it into an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It has none of the other roles.
    Plain,
    /// It changes scrolls. A retry waits for the result of a copy that is still pending.
    Change,
    /// It is part of a transfer, so it does not count as an interactive request.
    Transfer,
    /// It continues a job, for which other requests wait. The brake never delays it, it may exceed
    /// the maximum size of a command, and it ends its entry.
    OfJob,
    /// It continues a tenant's move. The brake never delays it, and a heavy one ends its entry.
    OfMove,
}

/// The scrolls that the command may read or change, which become its [spans](crate::spans).
#[derive(Clone, Copy, Debug)]
pub enum Touches<'a> {
    Nothing,
    /// All scrolls of its tenant.
    All,
    /// The scrolls that these operations name.
    Ops(&'a [Op]),
    /// The sources and targets of a bulk operation.
    Range(&'a RangeOp),
    /// The scrolls of the staged command.
    Staged(&'a StageCommit),
}

/// The basis of the estimate of how long a node works on the command.
#[derive(Clone, Copy, Debug)]
pub enum Work<'a> {
    /// It writes its own bytes, in as many operations as this.
    Writes(usize),
    /// It writes its own bytes, and its planner has estimated this many further microseconds.
    Planned(u64),
    /// It runs these operations.
    Ops(&'a [Op]),
    /// It takes a step of a bulk operation.
    Range(&'a RangeOp),
    /// It runs the staged command.
    Staged(&'a StageCommit),
    /// It adds and removes these vectors.
    Vectors(&'a StoreVectors),
    /// It stores or deletes the rows of a moving tenant.
    Move(&'a MoveStep),
    /// It searches its tenant for abandoned rows.
    Cleanup,
    /// It drops expired versions, if it has a tenant.
    Expiry,
}

/// The disk space that the command needs. One that frees space may use the disk's reserve.
#[derive(Clone, Copy, Debug)]
pub enum Space<'a> {
    /// It needs room for its own bytes.
    Own,
    /// It only deletes rows, and copies no text.
    Frees,
    /// It needs room for the changes of these operations. It frees space if all of them delete.
    Ops(&'a [Op]),
    /// It needs room for a step of a bulk operation. Deletions and erasures free space.
    Range(&'a RangeOp),
    /// It needs room for the changes of the staged command.
    Staged(&'a StageCommit),
    /// The first part needs room for the whole staged command.
    Part(&'a StagePart),
    /// The first parts may need room for the whole upload. Abandoning it frees space.
    Upload(&'a AddParts),
}

impl CommandKind {
    /// The kind's row. It is inlined, so that a caller computes only the columns that it reads.
    #[inline]
    #[must_use]
    #[expect(clippy::match_same_arms, reason = "the table has one row for each kind")]
    #[allow(clippy::too_many_lines, reason = "the table grows with each kind")]
    #[rustfmt::skip]
    pub const fn rules(&self) -> KindRules<'_> {
        use InScope::{Denied, Narrowed};
        use Reads::{Batch, Database};
        use Refusal::{PerOp, Status};
        use Repeats::{Harmless, Once, Unchecked};
        use Role::{Change, OfJob, OfMove, Plain, Transfer};
        use Sender::{Any, Leader};
        use Waits::{Always, ForSpans, ForStaged, Never, OrDisturbs};

        let (
                feature, sender, scope, repeats, waits, reads, refusal, role,
                touches, work, space,
        ) = match self {
            Self::Ops(OpList { ops, .. }) => (
                None, Any,    Narrowed, Once,      OrDisturbs, Batch,    PerOp,  Change,
                Touches::Ops(ops.as_slice()), Work::Ops(ops.as_slice()), Space::Ops(ops.as_slice()),
            ),
            Self::Stage(part) => (
                None, Any,    Denied,   Harmless,  ForStaged,  Batch,    Status, Plain,
                Touches::Nothing, Work::Writes(1), Space::Part(part),
            ),
            Self::Commit(commit) => (
                None, Any,    Denied,   Once,      OrDisturbs, Batch,    Status, Plain,
                Touches::Staged(commit), Work::Staged(commit), Space::Staged(commit),
            ),
            Self::Trial { trial, .. } => (
                None, Any,    Denied,   Harmless,  OrDisturbs, Batch,    PerOp,  Transfer,
                Touches::Ops(trial.ops.as_slice()), Work::Writes(trial.ops.len()), Space::Own,
            ),
            Self::AddParts(add) => (
                None, Any,    Denied,   Once,      ForSpans,   Batch,    Status, Transfer,
                Touches::Nothing, Work::Writes(add.parts.len()), Space::Upload(add),
            ),
            Self::Range(op) => (
                None, Any,    Narrowed, Once,      ForSpans,   Database, Status, Change,
                Touches::Range(op), Work::Range(op), Space::Range(op),
            ),
            Self::Cancel(_) => (
                None, Any,    Narrowed, Harmless,  Always,     Database, Status, Plain,
                Touches::All, Work::Writes(1), Space::Frees,
            ),
            Self::JobStep(step) => (
                None, Leader, Denied,   Unchecked, Never,      Batch,    PerOp,  OfJob,
                Touches::Nothing, Work::Planned(step.work_us), Space::Own,
            ),
            Self::MoveStep(step) => (
                None, Leader, Denied,   Unchecked, Always,     Batch,    PerOp,  OfMove,
                Touches::All, Work::Move(step), Space::Own,
            ),
            Self::Vectors(vectors) => (
                None, Leader, Denied,   Harmless,  ForSpans,   Batch,    PerOp,  Plain,
                Touches::Nothing, Work::Vectors(vectors), Space::Own,
            ),
            Self::Calls(_) => (
                None, Leader, Denied,   Unchecked, ForSpans,   Batch,    PerOp,  Plain,
                Touches::Nothing, Work::Writes(1), Space::Own,
            ),
            Self::ExpireHistory { .. } => (
                None, Any,    Denied,   Unchecked, ForSpans,   Batch,    PerOp,  Plain,
                Touches::Nothing, Work::Expiry, Space::Own,
            ),
            Self::DropCopies(_) => (
                None, Any,    Denied,   Unchecked, ForSpans,   Database, Status, Plain,
                Touches::Nothing, Work::Cleanup, Space::Own,
            ),
            Self::Purge => (
                None, Any,    Denied,   Unchecked, Always,     Batch,    PerOp,  Plain,
                Touches::All, Work::Writes(1), Space::Frees,
            ),
            // It never waits, because a recovery proposes its entries only once.
            Self::SkipRevisions => (
                None, Leader, Denied,   Unchecked, Never,      Batch,    PerOp,  Plain,
                Touches::Nothing, Work::Writes(1), Space::Own,
            ),
            Self::PrepareChanges => (
                None, Leader, Denied,   Unchecked, ForSpans,   Batch,    PerOp,  Plain,
                Touches::Nothing, Work::Writes(1), Space::Own,
            ),
            Self::Generated(generated) => match &generated.kind {
                // No request may carry a kind that this binary does not know.
                None | Some(Kind::Unspecified(_)) => (
                    Some(Feature::GeneratedKinds),
                    Leader, Denied, Unchecked, Never, Batch, Status, Plain,
                    Touches::Nothing, Work::Writes(1), Space::Own,
                ),
            },
        };
        KindRules {
            feature, sender, scope, repeats, waits, reads, refusal, role, touches, work, space,
        }
    }
}

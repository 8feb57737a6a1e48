//! How nodes and shards treat each kind of command, in one table.
//!
//! Replicas apply entries by these rules, so a released row changes only with the cluster version.

use super::CommandKind;
use crate::versions::Feature;

/// The rules for one kind of command.
#[derive(Clone, Copy, Debug)]
pub struct KindRules {
    /// Leaders refuse the kind until the cluster has this feature. `None` if every served one does.
    pub feature: Option<Feature>,
    pub sender: Sender,
    pub repeats: Repeats,
    pub waits: Waits,
    pub reads: Reads,
    pub refusal: Refusal,
}

/// Who may send the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sender {
    /// A router or a node, in a request.
    Any,
    /// The shard's leader proposes it directly. A node refuses it in a request.
    Leader,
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
    /// The job that reads the upload to which the command adds a part.
    ForUpload,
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
    /// One result for each of [`super::Command::ops`], so none for other kinds.
    PerOp,
}

impl CommandKind {
    #[must_use]
    #[expect(clippy::match_same_arms, reason = "the table has one row for each kind")]
    pub const fn rules(&self) -> KindRules {
        use Reads::{Batch, Database};
        use Refusal::{PerOp, Status};
        use Repeats::{Harmless, Once, Unchecked};
        use Sender::{Any, Leader};
        use Waits::{Always, ForSpans, ForUpload, Never, OrDisturbs};

        #[rustfmt::skip]
        let (feature, sender, repeats, waits, reads, refusal) = match self {
            Self::Ops(_)               => (None, Any,    Once,      OrDisturbs, Batch,    PerOp),
            Self::Stage(_)             => (None, Any,    Harmless,  ForUpload,  Batch,    Status),
            Self::Commit(_)            => (None, Any,    Once,      OrDisturbs, Batch,    Status),
            Self::Trial { .. }         => (None, Any,    Harmless,  OrDisturbs, Batch,    PerOp),
            Self::AddParts(_)          => (None, Any,    Once,      ForSpans,   Batch,    Status),
            Self::Range(_)             => (None, Any,    Once,      ForSpans,   Database, Status),
            Self::Cancel(_)            => (None, Any,    Harmless,  Always,     Database, Status),
            Self::JobStep(_)           => (None, Leader, Unchecked, Never,      Batch,    PerOp),
            Self::MoveStep(_)          => (None, Leader, Unchecked, Always,     Batch,    PerOp),
            Self::Vectors(_)           => (None, Leader, Harmless,  ForSpans,   Batch,    PerOp),
            Self::Calls(_)             => (None, Leader, Unchecked, ForSpans,   Batch,    PerOp),
            Self::ExpireHistory { .. } => (None, Any,    Unchecked, ForSpans,   Batch,    PerOp),
            Self::DropCopies(_)        => (None, Any,    Unchecked, ForSpans,   Database, Status),
            Self::Purge                => (None, Any,    Unchecked, Always,     Batch,    PerOp),
            // It never waits, because a recovery proposes its entries only once.
            Self::SkipRevisions        => (None, Leader, Unchecked, Never,      Batch,    PerOp),
            Self::PrepareChanges       => (None, Leader, Unchecked, ForSpans,   Batch,    PerOp),
        };
        KindRules { feature, sender, repeats, waits, reads, refusal }
    }
}

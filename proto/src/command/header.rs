//! The parts of a command's header. `schema/shard.proto` names the cluster version that each of
//! their fields requires.

use crate::schema::{AttemptOrder, Idempotency, KeyAncestors};

/// Identifies the tenant's stay on this shard, so that a late command cannot reach the rows of a
/// successor with the same id, or of a tenant that has moved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tenure {
    /// As in the tenant's record. A shard's upkeep may omit it, and then applies to whichever
    /// generation the shard has.
    pub generation: Option<u64>,
    /// The epoch of the tenant's last move, as the router knew it.
    pub arrived: Option<u64>,
    /// The tenant has moved since the command was sent, so only a retry gets a result.
    pub superseded: bool,
}

/// Who has sent a command. The history records this with each change.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Author {
    /// Empty if no key has sent the command.
    pub key_id: String,
    /// Present if the key has a parent or an undo account.
    pub ancestors: Option<Box<KeyAncestors>>,
}

/// What a shard needs besides the request id to apply a repeated command only once.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Retry {
    /// The client's idempotency key, which a shard remembers much longer than a request id.
    pub idempotency: Option<Idempotency>,
    /// The command's place among the client's attempts with this key.
    pub order: Option<Box<AttemptOrder>>,
    /// A log index that the shard had applied before the command was first sent. The shard refuses
    /// the command once it has forgotten the request ids of later entries.
    pub sent_after: Option<u64>,
}

/// The limits and permissions that the leader gives a command, whatever its sender has set. They
/// travel in the log entry, because replicas may have different settings and metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// `None` means no limit.
    pub quota_bytes: Option<u64>,
    /// The maximum size of a scroll; `None` means 4 MiB.
    pub scroll_max_bytes: Option<u64>,
    /// How long earlier versions are kept; `None` means 7 days.
    pub history_ms: Option<u64>,
    /// Only in the entries of earlier releases: a deletion also drops all earlier versions.
    pub drop_history: bool,
    /// The tenant is being restored, so the command may set revisions and times from a backup.
    pub restoring: bool,
}

//! How the commands of shards and of the meta group are admitted, and packed into entries.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ranch_proto::tenant_load::TenantLoad;
use ranch_proto::versions::ClusterVersion;
use ranch_raft::group::{Batching, QueuedCommand};
use ranch_store::{ApplyResult, StateMachine};

use crate::admission::Admission;
use crate::options::GroupOptions;

/// Describes the commands of one kind of group, and encodes its entries.
pub(crate) trait EntryCodec: Send + Sync + 'static {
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
    /// Whether other requests may be waiting for a command, so that the brake must not delay it.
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

/// Batches the commands of a codec, and counts their load by tenant.
pub(crate) struct TenantBatching<C> {
    codec: C,
    version: ClusterVersion,
    admission: Arc<Admission>,
    load: TenantLoad,
}

impl<C> TenantBatching<C> {
    pub(crate) fn new(options: &GroupOptions, codec: C) -> Self {
        let GroupOptions { version, admission, tenant_load: load, .. } = options.clone();
        Self { codec, version, admission, load }
    }
}

impl<C: EntryCodec> Batching for TenantBatching<C> {
    type Machine = StateMachine;
    type Command = C::Command;
    type Outcome = C::Outcome;

    fn encode(&self, stamp_ms: u64, commands: Vec<C::Command>) -> Bytes {
        self.codec.encode(self.version.get(), stamp_ms, commands)
    }

    fn outcomes(output: ApplyResult) -> Vec<C::Outcome> {
        C::outcomes(output).unwrap_or_default()
    }

    fn scope(command: &C::Command) -> &str {
        C::tenant(command)
    }

    fn retry_id(command: &C::Command) -> Option<u128> {
        C::retry_id(command)
    }

    fn ends_entry(command: &C::Command) -> bool {
        C::ends_entry(command)
    }

    fn is_stall_near(&self) -> bool {
        self.admission.is_stall_near()
    }

    fn record_proposal(&self, queued: &QueuedCommand<C::Command>, waited: Duration) {
        let tenant = C::tenant(&queued.command);
        if !tenant.is_empty() {
            self.load.record(tenant, queued.work, waited);
        }
    }
}

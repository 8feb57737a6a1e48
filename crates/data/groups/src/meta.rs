//! A replica of the meta group.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use ranch_proto::schema::{
    Attempt, MetaCommand, MetaEntry, MetaResult, MetaStatus, meta_command::Action,
};
use ranch_proto::{ReplicaId, ShardError};
use ranch_raft::group::{GroupError, Network, TransferError, Urgency};
use ranch_raft::log::GroupLog;
use ranch_store::{ApplyResult, MetaFeed, StateMachine};

use crate::GroupCore;
use crate::admission::work;
use crate::entry_codec::EntryCodec;
use crate::options::GroupOptions;
use crate::proposer::TenantProposer;
use crate::requester::Requester;

/// Maximum refused attempts whose times a leader remembers.
const REFUSED_MAX: usize = 256;

struct MetaCodec;

impl EntryCodec for MetaCodec {
    type Command = MetaCommand;
    type Outcome = MetaResult;

    const COMMAND_BYTES_MAX: usize = 1 << 20;

    fn size(command: &MetaCommand) -> usize {
        command.encoded_len()
    }

    fn work(command: &MetaCommand) -> Duration {
        work::of_write(1, command.encoded_len() as u64)
    }

    fn retry_id(_command: &MetaCommand) -> Option<u128> {
        None
    }

    fn tenant(_command: &MetaCommand) -> &'static str {
        ""
    }

    fn encode(&self, version: u32, stamp_ms: u64, commands: Vec<MetaCommand>) -> Bytes {
        // An entry that raises the cluster version has the new version already, so that a binary
        // that does not support it does not apply the entry.
        let versions = commands.iter().map(|command| match &command.action {
            Some(Action::RaiseVersion(raise)) => raise.to,
            Some(Action::Recover(recover)) => recover.cluster_version(),
            _ => version,
        });
        let version = versions.max().unwrap_or(version).max(version);
        MetaEntry { version, stamp_ms, commands }.encode_to_vec().into()
    }

    fn outcomes(applied: ApplyResult) -> Option<Vec<MetaResult>> {
        match applied {
            ApplyResult::Meta(results) => {
                Some(results.into_iter().map(MetaResult::explained).collect())
            }
            ApplyResult::Nothing | ApplyResult::Commands(_) => None,
        }
    }
}

/// A running replica of the meta group. Cheap to clone.
#[derive(Clone)]
pub struct MetaGroup {
    core: GroupCore,
    proposer: Arc<TenantProposer<MetaCodec>>,
    feed: Arc<MetaFeed>,
    /// When this replica has refused attempts, newest first. The state machine has no timer.
    refused: Arc<Mutex<VecDeque<(Attempt, Instant)>>>,
}

impl MetaGroup {
    /// Builds the replica. It is idle until [`GroupCore::run`] is called.
    ///
    /// # Errors
    /// When its stores cannot be read.
    pub async fn build(
        options: &GroupOptions,
        log: GroupLog,
        machine: StateMachine,
        feed: Arc<MetaFeed>,
        network: impl Network<StateMachine>,
    ) -> Result<Self, GroupError> {
        let core = GroupCore::build(&options.core, log, machine, network).await?;
        let proposer = TenantProposer::start(options, &core, MetaCodec);
        Ok(Self { core, proposer, feed, refused: Arc::default() })
    }

    /// The part that all groups share.
    #[must_use]
    pub fn core(&self) -> &GroupCore {
        &self.core
    }

    /// The directory, with notifications of its changes.
    #[must_use]
    pub fn feed(&self) -> &Arc<MetaFeed> {
        &self.feed
    }

    /// Proposes a command and waits until it is applied.
    ///
    /// # Errors
    /// As [`super::ShardGroup::propose`].
    pub async fn propose(&self, command: MetaCommand) -> Result<MetaResult, ShardError> {
        self.proposer.propose(command, Requester::BACKGROUND).await
    }

    /// As [`Self::propose`], for a client.
    ///
    /// # Errors
    /// As [`Self::propose`].
    pub async fn propose_for(
        &self,
        command: MetaCommand,
        requester: Requester<'_>,
    ) -> Result<MetaResult, ShardError> {
        let own = command.idempotency.as_ref().and_then(|it| it.order?.own);
        let mut result = self.proposer.propose(command, requester).await?;
        let (mut refused, is_ok) = (self.refused.lock(), result.status() == MetaStatus::MetaOk);
        if let Some(overtaken) = &mut result.overtaken {
            let found = refused.iter().find(|(attempt, _)| Some(*attempt) == overtaken.by);
            overtaken.ago_ms = found.map_or(0, |(_, time)| time.elapsed().as_millis() as u64);
        } else if let Some(own) = own.filter(|_| !is_ok) {
            refused.truncate(REFUSED_MAX - 1);
            refused.push_front((own, Instant::now()));
        }
        Ok(result)
    }

    /// As [`super::ShardGroup::transfer_leadership`].
    pub async fn transfer_leadership(
        &self,
        to: ReplicaId,
        urgency: Urgency,
    ) -> Result<(), TransferError> {
        self.proposer.transfer_leadership(async {}, to, urgency).await
    }
}

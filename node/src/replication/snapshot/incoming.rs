//! The beginning and the end of a received snapshot: its head, and its installation.

use std::sync::Arc;

use openraft::alias::SnapshotOf;
use ranch_groups::GroupCore;
use ranch_proto::schema::snapshot_part::Content;
use ranch_proto::schema::{SnapshotHead, SnapshotPart, SnapshotReply};
use ranch_raft::convert::{
    log_id_from_wire, snapshot_meta_from_wire, vote_from_wire, vote_to_wire,
};
use ranch_raft::types::{SnapshotMeta, TypeConfig, Vote};
use ranch_store::{SnapshotHandle, StateError, StateStore};
use tonic::{Status, Streaming};

use super::{PART_TIMEOUT, VERSION};

/// An incoming snapshot whose head has been received and checked.
pub(crate) struct IncomingSnapshot {
    pub(crate) head: SnapshotHead,
    pub(super) parts: Streaming<SnapshotPart>,
    pub(super) meta: SnapshotMeta,
    vote: Vote,
}

impl IncomingSnapshot {
    /// Receives the head.
    pub(crate) async fn begin(mut parts: Streaming<SnapshotPart>) -> Result<Self, Status> {
        let first = tokio::time::timeout(PART_TIMEOUT, parts.message()).await;
        let first =
            first.map_err(|_| Status::deadline_exceeded("the sender stopped sending"))??;
        let Some(Content::Head(head)) = first.and_then(|part| part.content) else {
            return Err(Status::invalid_argument("a snapshot begins with its head"));
        };
        if head.version != VERSION {
            return Err(Status::failed_precondition(format!(
                "this node does not support snapshot version {}, only {VERSION}; upgrade this node",
                head.version
            )));
        }
        let vote = head.vote.as_ref().map(vote_from_wire);
        let vote = vote.ok_or_else(|| Status::invalid_argument("the snapshot has no vote"))?;
        let meta = head.meta.as_ref().map(snapshot_meta_from_wire);
        let meta = meta
            .ok_or_else(|| Status::invalid_argument("the snapshot has no log id"))?
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        Ok(Self { head, parts, meta, vote })
    }

    /// Whether the replica has these entries, or knows a later leader. Both stay true.
    pub(super) fn is_obsolete(&self, store: &StateStore, core: &GroupCore) -> bool {
        let applied = store.progress(core.group()).and_then(|progress| progress.applied_id());
        applied.as_ref().map(log_id_from_wire) >= self.meta.last_log_id
            || core.latest_vote().latest().is_some_and(|own| own.leader_id > self.vote.leader_id)
    }

    /// Replies to an obsolete snapshot. openraft handles its vote, and ignores its rows.
    pub(super) async fn decline(
        self,
        store: &Arc<StateStore>,
        core: &GroupCore,
    ) -> Result<SnapshotReply, Status> {
        let rows = SnapshotHandle::local(store, core.group());
        let snapshot = SnapshotOf::<TypeConfig, _> { meta: self.meta, snapshot: rows };
        let declined = core.raft().install_full_snapshot(self.vote, snapshot).await;
        let reply = declined.map_err(|fatal| Status::unavailable(fatal.to_string()))?;
        Ok(SnapshotReply { vote: Some(vote_to_wire(&reply.vote)) })
    }

    pub(super) async fn install(
        self,
        received: SnapshotHandle,
        core: &GroupCore,
    ) -> Result<SnapshotReply, Status> {
        let (group, last) = (core.group(), self.meta.last_log_id.map(|id| id.index));
        tracing::info!(%group, ?last, "installing a snapshot");
        let installed = core.install_snapshot(self.vote, self.meta, received).await;
        let vote = installed.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(SnapshotReply { vote: Some(vote_to_wire(&vote)) })
    }
}

pub(super) fn refuse(error: &StateError) -> Status {
    Status::data_loss(error.to_string())
}

//! Installs a received snapshot. It may be a difference to the replica's state, so no entry may be
//! applied between the last check of that state and the installation.
//!
//! An entry is committed here by an append, or because this replica leads. A gate keeps appends
//! out, and a replica that has become leader rejects the sender's vote.

use openraft::alias::SnapshotOf;
use ranch_proto::ShardError;
use tokio::sync::RwLockReadGuard;

use super::Core;
use crate::state_machine::StateMachine;
use crate::types::{SnapshotMeta, TypeConfig, Vote};

impl<M: StateMachine> Core<M> {
    /// Admits an append. The caller holds the guard until openraft has the append.
    pub fn admit_append(&self) -> Result<RwLockReadGuard<'_, ()>, ShardError> {
        let admitted = self.append_gate.try_read();
        admitted.map_err(|_| ShardError::unavailable("the replica is installing a snapshot"))
    }

    /// Installs a snapshot from the leader with `vote`, and returns this replica's vote.
    pub async fn install_snapshot(
        &self,
        vote: Vote,
        meta: SnapshotMeta,
        received: M::SnapshotData,
    ) -> Result<Vote, ShardError> {
        let core = self.clone();
        // The task keeps the gate closed even if the caller leaves.
        let task = tokio::spawn(async move {
            let _closed = core.append_gate.write().await;
            let committed = core.raft.with_raft_state(|it| it.local_committed().map(|id| id.index));
            let committed = committed.await.map_err(ShardError::stopped)?;
            if committed > core.applied.log_id().map(|id| id.index) || !M::can_install(&received) {
                return Err(ShardError::unavailable("the replica has applied further entries"));
            }
            let snapshot = SnapshotOf::<TypeConfig, _> { meta, snapshot: received };
            let installed = core.raft.install_full_snapshot(vote, snapshot).await;
            Ok(installed.map_err(ShardError::stopped)?.vote)
        });
        task.await.map_err(|_| ShardError::unavailable("the node is stopping"))?
    }
}

//! The interface between Raft and the state that it replicates.

use std::io;
use std::sync::Arc;

use futures_util::Stream;
use ranch_proto::schema::entry::Payload;
use ranch_proto::schema::{LogId, SnapshotMeta};

use crate::applied_position::AppliedPosition;

/// The state of a group. Every replica applies the same entries in the same order, and must arrive
/// at the same state. The replica stops at the first error.
///
/// The state need not be durable, because the log is purged only up to the last snapshot. Reads do
/// not pass through this trait: callers wait for [`Core::read_barrier`](crate::Core::read_barrier),
/// and then read the state directly.
pub trait StateMachine: Send + Sync + 'static {
    /// The result of an entry, which its proposer receives.
    type Output: Send + Sync + 'static;
    /// The contents of a snapshot, or a handle to them. The network transfers these.
    type SnapshotData: Send + 'static;

    /// How far the state has come. The state machine advances it as soon as readers see an entry or
    /// a snapshot.
    fn position(&self) -> &Arc<AppliedPosition>;

    /// Applies consecutive entries. Calls `respond` for each entry that has a responder, but only
    /// after the position includes that entry.
    fn apply<R: Send>(
        &mut self,
        entries: impl Stream<Item = io::Result<(Entry, Option<R>)>> + Send + Unpin,
        respond: impl Fn(R, Self::Output) + Send,
    ) -> impl Future<Output = io::Result<()>> + Send;

    /// Whether a snapshot without a flush would contain any entry.
    fn can_build_snapshot(&self) -> bool {
        self.position().log_id().is_some()
    }

    /// Makes a snapshot of the durable state, which may lag behind the applied one. With `flush`,
    /// all applied entries become durable first. The future runs while further entries are applied.
    fn build_snapshot(
        &self,
        flush: bool,
    ) -> impl Future<Output = io::Result<Snapshot<Self::SnapshotData>>> + Send + use<Self>;

    /// The last snapshot that was built or installed.
    fn current_snapshot(&self) -> Option<Snapshot<Self::SnapshotData>>;

    /// Whether a received snapshot can still be installed. One that holds only the difference to
    /// this replica's state is outdated by the next applied entry.
    fn can_install(_data: &Self::SnapshotData) -> bool {
        true
    }

    /// Durably replaces the state with a snapshot.
    fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        data: Self::SnapshotData,
    ) -> impl Future<Output = io::Result<()>> + Send;
}

/// A committed entry of a group's log.
#[derive(Clone, Debug)]
pub struct Entry {
    pub log_id: LogId,
    pub payload: Payload,
}

impl Entry {
    /// The size of its proposal; 0 for a blank entry or a membership.
    pub fn payload_bytes(&self) -> usize {
        if let Payload::Normal(proposal) = &self.payload { proposal.len() } else { 0 }
    }
}

/// The state of a group as of one applied entry.
#[derive(Clone, Debug)]
pub struct Snapshot<Data> {
    pub meta: SnapshotMeta,
    pub data: Data,
}

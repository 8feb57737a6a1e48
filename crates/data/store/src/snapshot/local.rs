//! Pulls a snapshot from a store in the same process. openraft requires that a state machine can
//! install the snapshot that another one has built.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::Arc;

use ranch_proto::ids::GroupId;
use ranch_proto::schema::{SnapshotAnswer, SnapshotQuery};

use super::{SnapshotHandle, SnapshotLink, SnapshotServer, pull_snapshot};
use crate::db::store::StateStore;
use crate::error::StateError;

/// Receives a group's current rows from one store in another. Blocks.
pub(super) fn copy(
    from: &StateStore,
    to: &Arc<StateStore>,
    group: GroupId,
) -> Result<SnapshotHandle, StateError> {
    let link = Link { server: SnapshotServer::open(from, group)?, answers: RefCell::default() };
    pull_snapshot(to, group, link.server.meta().clone(), &link, Arc::default())
}

struct Link<'a> {
    server: SnapshotServer<'a>,
    answers: RefCell<VecDeque<SnapshotAnswer>>,
}

impl SnapshotLink for Link<'_> {
    fn ask(&self, query: SnapshotQuery) {
        let mut send = |answer| {
            self.answers.borrow_mut().push_back(answer);
            true
        };
        // The server records its own damage, and the missing answer fails the transfer.
        let _ = self.server.answer(&query, &mut send);
    }

    fn answer(&self) -> Option<SnapshotAnswer> {
        self.answers.borrow_mut().pop_front()
    }

    fn free_bytes(&self) -> u64 {
        u64::MAX
    }

    fn reserve_bytes(&self) -> u64 {
        0
    }

    fn set_left_bytes(&self, _bytes: u64) {}
}

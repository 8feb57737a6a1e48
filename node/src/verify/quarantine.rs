//! Replaces divergent replicas: nothing is served from them any more, and their node discards all
//! its data and returns empty, like a node with a damaged disk (`storage/recovery.rs`). It waits
//! until the leader of the meta group allows that (`discard_data.rs`).

use std::sync::Arc;
use std::time::{Duration, Instant};

use ranch_proto::schema::{Request, reply, request};
use ranch_proto::{GroupId, ShardError};
use ranch_raft::group::Urgency;
use tokio::time::Interval;

use super::Verifier;
use crate::replicas::Replicas;
use crate::replication::transfer_leadership::{Successors, successors, transfer_to_first};
use crate::server::request_handler::RequestHandler;
use crate::tasks::{Outcome, Task, TaskError};

/// Why the node loses its data, as recorded in its data directory.
const LOSS: &str = "its rows differed from those of most other replicas";
/// Time between two requests to discard the data.
pub(crate) const INTERVAL: Duration = Duration::from_secs(2);
/// Maximum wait for an answer.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);

/// Has the divergent replicas of this node replaced, as soon as the other nodes allow it.
pub(crate) struct Quarantine {
    pub(crate) handler: Arc<RequestHandler>,
}

impl Task for Quarantine {
    async fn wait(&mut self, ticker: &mut Interval) {
        tokio::select! {
            _ = ticker.tick() => {}
            () = self.handler.verifier.quarantined.notified() => {}
        }
    }

    async fn run(&mut self) -> Outcome {
        let (replicas, verifier) = (&self.handler.replicas, &self.handler.verifier);
        let groups = quarantined_groups(replicas, verifier);
        if groups.is_empty() {
            return Ok(());
        }
        transfer_leaderships(replicas, &groups).await;
        ask_to_discard_data(&self.handler).await.map_err(|why| {
            TaskError::Failed(format!(
                "this node's divergent replicas cannot be replaced yet: {why}"
            ))
        })?;
        // Recording the damage stops the node at once.
        replicas.context.damage.record(LOSS);
        Ok(())
    }
}

/// The groups whose quarantined replica still runs here.
fn quarantined_groups(replicas: &Replicas, verifier: &Verifier) -> Vec<GroupId> {
    // A replica that is not open has been removed, or will be opened later.
    let is_replaced =
        |group, replica| replicas.core(group).is_some_and(|core| core.replica() != replica);
    let mut groups = verifier.quarantine.drop_replaced(is_replaced);
    groups.retain(|group| replicas.core(*group).is_some());
    groups
}

async fn transfer_leaderships(replicas: &Replicas, groups: &[GroupId]) {
    for &group in groups {
        if replicas.core(group).is_some_and(|core| core.is_leader()) {
            let candidates = successors(replicas, group, Successors::Any);
            let transfer = transfer_to_first(replicas, group, candidates, Urgency::Immediate);
            if let Err(Some(error)) = transfer.await {
                tracing::info!("{error}");
            }
        }
    }
}

/// Asks the leader of the meta group whether this node may discard its data.
async fn ask_to_discard_data(handler: &RequestHandler) -> Result<(), ShardError> {
    let context = &handler.replicas.context;
    let leader = context.leaders.leader(GroupId::META);
    let leader = leader.ok_or_else(|| ShardError::unavailable("no leader"))?;
    if leader == context.node {
        return handler.may_discard_data(context.node).await;
    }
    let body = Some(request::Body::MayDiscardData(context.node.0));
    let request = Request { group: GroupId::META.0, body, ..Request::default() };
    match handler.call(leader, request, Instant::now() + REPLY_TIMEOUT).await? {
        reply::Body::Pong(_) => Ok(()),
        _ => Err(ShardError::unavailable("an unexpected reply")),
    }
}

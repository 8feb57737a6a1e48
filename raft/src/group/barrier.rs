//! The read barrier of a group. A read may begin when a majority has confirmed the leader after the
//! read arrived (`ReadIndex`, section 6.4 of Ongaro's dissertation on Raft). Either its caller
//! provides this [`Confirmation`], or the leader gets it in a [round](super::read_rounds) that many
//! reads share. See decision 021.
//!
//! The first round of a leadership waits until this replica has applied its own first entry. From
//! then on this leader acknowledges no write before it is applied here. So a read only needs to
//! know whether there is a later leader, that is, whether a majority has voted for one. openraft's
//! heartbeats never confirm a read, because openraft only infers which message a reply belongs to.
//!
//! A follower may also have shown an entry to a client that accepts stale reads, as soon as it knew
//! that the entry was committed. Later reads here must show the entry, too. Therefore, after its
//! round, a read waits for the entries of its scope that were announced to followers as committed.
//! It also waits for the entries whose clients were told that the outcome is unknown; see
//! [`super::pending_proposals`].

mod leadership;
mod votes;

use std::sync::Arc;
use std::time::{Duration, Instant};

use ranch_platform::host;
use ranch_proto::schema::Confirmation;
use ranch_proto::{GroupId, ShardError};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

pub(super) use self::leadership::Leadership;
pub use self::votes::Followers;
use super::pending_proposals::PendingProposals;
use super::read_rounds;
use crate::applied_position::AppliedPosition;

/// Maximum number of waiting reads. Above it, reads fail with `Overloaded`.
const QUEUE_MAX: usize = 16_384;
/// Maximum time in which a confirmed leader applies the entries that a read needs.
const APPLY_TIMEOUT: Duration = Duration::from_secs(3);

/// Receives the index that was announced as committed when its round began.
type Waiter = oneshot::Sender<Result<u64, ShardError>>;

/// Handle to the task that runs the rounds. The task ends with the handle.
pub(super) struct Barrier {
    group: GroupId,
    leadership: Arc<Leadership>,
    queue: mpsc::Sender<Waiter>,
    applied: Arc<AppliedPosition>,
    pending: Arc<PendingProposals>,
}

impl Barrier {
    /// Starts the barrier of a group.
    pub(super) fn start(
        group: GroupId,
        leadership: Leadership,
        followers: impl Followers,
        applied: Arc<AppliedPosition>,
    ) -> Self {
        let (queue, waiters) = mpsc::channel(QUEUE_MAX);
        let (pending, leadership) = (Arc::clone(&leadership.pending), Arc::new(leadership));
        tokio::spawn(run_rounds(Arc::clone(&leadership), followers, waiters));
        Self { group, leadership, queue, applied, pending }
    }

    /// Waits until this replica has applied every write of a scope that was acknowledged or shown
    /// before the read began, and every write with an unknown outcome that will ever be applied.
    /// Without the hash of a scope, this holds for all entries.
    pub(super) async fn wait(
        &self,
        scope: Option<u64>,
        confirmation: Option<&Confirmation>,
    ) -> Result<(), ShardError> {
        let arrived = Instant::now();
        let announced = if self.leadership.is_confirmed_by(confirmation) {
            host::reached("a read needs no round");
            self.leadership.announced_commit()
        } else {
            self.wait_for_round().await?
        };
        if self.applied.index() >= announced && self.pending.is_empty() {
            return Ok(());
        }
        Box::pin(self.wait_for_entries(scope, arrived, announced)).await
    }

    /// As [`Barrier::wait`] for all entries, but ignores writes with an unknown outcome.
    pub(super) async fn wait_for_committed(&self) -> Result<(), ShardError> {
        let announced = self.wait_for_round().await?;
        let applied = timeout(APPLY_TIMEOUT, self.wait_for_announced(None, announced));
        applied.await.map_err(|_| not_applied())
    }

    async fn wait_for_entries(
        &self,
        scope: Option<u64>,
        arrived: Instant,
        announced: u64,
    ) -> Result<(), ShardError> {
        let applied = async {
            self.pending.wait_for_overdue(scope, arrived).await;
            if self.applied.index() < announced {
                Box::pin(self.wait_for_announced(scope, announced)).await;
            }
        };
        timeout(APPLY_TIMEOUT, applied).await.map_err(|_| not_applied())
    }

    async fn wait_for_announced(&self, scope: Option<u64>, announced: u64) {
        let mut applied = self.applied.watch();
        tokio::select! {
            // Waiting cannot fail, because the sender lives as long as `self`.
            _ = applied.wait_for(|applied| *applied >= announced) => {}
            () = self.pending.wait_for_index(scope.unwrap_or_default(), announced),
                if scope.is_some() => {}
        }
    }

    /// Waits for a round that begins after this call.
    pub(super) async fn wait_for_round(&self) -> Result<u64, ShardError> {
        let (waiter, confirmed) = oneshot::channel();
        self.queue.try_send(waiter).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => ShardError::Overloaded {
                detail: format!("{QUEUE_MAX} reads wait for group {}", self.group),
            },
            mpsc::error::TrySendError::Closed(_) => stopping(),
        })?;
        confirmed.await.unwrap_or_else(|_| Err(stopping()))
    }
}

fn stopping() -> ShardError {
    ShardError::Unavailable { detail: "the replica is stopping".into() }
}

fn not_applied() -> ShardError {
    ShardError::unavailable("the leader has not applied its log yet")
}

async fn run_rounds<F: Followers>(
    leadership: Arc<Leadership>,
    followers: F,
    waiters: mpsc::Receiver<Waiter>,
) {
    let mut number = 0;
    let begin = || {
        number += 1;
        let check = leadership.vote_check(number);
        let round_trip = check.as_ref().map_or(Duration::ZERO, votes::VoteCheck::round_trip);
        (leadership.confirm(check, &followers), round_trip)
    };
    read_rounds::run(waiters, begin).await;
}

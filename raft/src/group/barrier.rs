//! The read barrier of a group: each round confirms leadership once (`ReadIndex`, section 6.4 of
//! Ongaro's dissertation on Raft) for all reads that were waiting when it began.
//!
//! A read that arrives during a round waits for the next one, because the current round may have
//! taken its read index before a write that the reader already knows of.
//!
//! The first round of a leadership uses openraft: a majority confirms the leader, and this replica
//! applies everything up to the read index. From then on this leader acknowledges no write before
//! it is applied here. So later rounds only need to find out whether there is a later leader, and
//! ask the followers whether they have voted for one ([`still_leads`]). openraft's heartbeats would
//! be slower: a follower answers them only after everything appended before is on its disk, so that
//! reads would take as long as writes.
//!
//! A follower may also have shown an entry to a client that accepts stale reads, as soon as it knew
//! that the entry was committed. Later reads here must show the entry, too. Therefore, after its
//! round, a read waits for the entries of its tenant that were announced to followers as committed.
//! It also waits for the entries whose clients were told that the outcome is unknown; see
//! [`super::pending_proposals`].

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::raft::linearizable_read::Linearizer;
use openraft::{ReadPolicy, ServerState};
use ranch_proto::{GroupId, ReplicaId, ShardError};
use ranch_store::Progress;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

use super::core::{RaftHandle, not_leader};
use super::fast_nodes::{FastNodes, is_majority};
use super::pending_proposals::PendingProposals;
use crate::log::LatestVote;
use crate::types::{TypeConfig, Vote};

/// Maximum number of waiting reads. Above it, reads fail with `Overloaded`.
const QUEUE_MAX: usize = 16_384;
/// Maximum number of reads in one round.
const ROUND_MAX: usize = 4096;
/// Maximum time for a confirmation by heartbeats. After that, the reads fail and try other
/// replicas.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum time in which a confirmed leader applies the entries that a read needs.
const APPLY_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum time for a confirmation by votes. After that, heartbeats are used.
const VOTES_TIMEOUT: Duration = Duration::from_millis(100);
/// Time after a [`VOTES_TIMEOUT`] during which only heartbeats are used, because the followers'
/// latency may always be that high.
const VOTES_BACKOFF: Duration = Duration::from_secs(1);
/// Maximum wait for the followers on [`FastNodes`]. After that, all followers are asked.
const PREFERRED_TIMEOUT: Duration = Duration::from_millis(20);
/// One in this many rounds asks all followers, to find the fastest ones.
const ASK_ALL_ROUNDS: u64 = 64;

/// Receives the index that was announced as committed when its round began.
type Waiter = oneshot::Sender<Result<u64, ShardError>>;

/// Connections from this replica to the others of its group.
pub trait Followers: Clone + Send + Sync + 'static {
    /// Asks a replica whether its [`LatestVote`] [still follows](LatestVote::still_follows) this
    /// leader. The answer must be true at some moment during the call. `false` if the replica does
    /// not answer or does not support the request.
    fn still_follows(&self, leader: Vote, at: ReplicaId) -> impl Future<Output = bool> + Send;

    /// The highest index that has been announced to any other replica as committed.
    fn announced_commit(&self) -> u64;
}

/// Handle to the task that runs the rounds. The task ends with the last handle.
#[derive(Clone)]
pub(super) struct Barrier {
    group: GroupId,
    queue: mpsc::Sender<Waiter>,
    progress: Arc<Progress>,
    pending: Arc<PendingProposals>,
}

impl Barrier {
    /// Starts the barrier of a group.
    pub(super) fn start<F: Followers>(
        group: GroupId,
        leadership: Leadership<F>,
        progress: Arc<Progress>,
    ) -> Self {
        let (queue, waiters) = mpsc::channel(QUEUE_MAX);
        let pending = Arc::clone(&leadership.pending);
        tokio::spawn(run_rounds(leadership, waiters));
        Self { group, queue, progress, pending }
    }

    /// Waits until this replica has applied every write of a tenant that was acknowledged or shown
    /// before this call, and every write with an unknown outcome that will ever be applied. Without
    /// the hash of a tenant, this holds for all entries.
    pub(super) async fn wait(&self, tenant: Option<u64>) -> Result<(), ShardError> {
        let arrived = std::time::Instant::now();
        let announced = self.wait_for_round().await?;
        if self.progress.applied() >= announced && self.pending.is_empty() {
            return Ok(());
        }
        let applied = async {
            self.pending.wait_for_overdue(tenant, arrived).await;
            if self.progress.applied() < announced {
                Box::pin(self.wait_for_announced(tenant, announced)).await;
            }
        };
        Box::pin(timeout(APPLY_TIMEOUT, applied)).await.map_err(|_| not_applied())
    }

    async fn wait_for_announced(&self, tenant: Option<u64>, announced: u64) {
        let mut applied = self.progress.watch();
        tokio::select! {
            // Waiting cannot fail, because the sender lives as long as `self`.
            _ = applied.wait_for(|applied| *applied >= announced) => {}
            () = self.pending.wait_for_index(tenant.unwrap_or_default(), announced),
                if tenant.is_some() => {}
        }
    }

    /// Waits for a round that begins after this call.
    async fn wait_for_round(&self) -> Result<u64, ShardError> {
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

async fn run_rounds<F: Followers>(leadership: Leadership<F>, mut waiters: mpsc::Receiver<Waiter>) {
    let mut confirmer =
        Confirmer { leadership, ready_vote: None, heartbeats_until: None, rounds: 0 };
    let mut round = Vec::new();
    while waiters.recv_many(&mut round, ROUND_MAX).await > 0 {
        let result = confirmer.confirm().await;
        for waiter in round.drain(..) {
            // Sending fails if the read was cancelled, which is harmless.
            let _ = waiter.send(result.clone());
        }
    }
}

/// The state that is needed to confirm that a replica leads.
pub(super) struct Leadership<F> {
    pub(super) replica: ReplicaId,
    pub(super) raft: RaftHandle,
    pub(super) latest_vote: LatestVote,
    pub(super) pending: Arc<PendingProposals>,
    pub(super) followers: F,
    pub(super) fast_nodes: FastNodes,
}

/// Confirms leadership, once in each round.
struct Confirmer<F> {
    leadership: Leadership<F>,
    /// The vote of the leadership that openraft has confirmed. This replica has applied all writes
    /// that earlier leaders acknowledged.
    ready_vote: Option<Vote>,
    /// Until this time, only heartbeats are used.
    heartbeats_until: Option<Instant>,
    rounds: u64,
}

impl<F: Followers> Confirmer<F> {
    /// Confirms leadership with a majority. Returns the highest index that was announced to
    /// followers as committed before the confirmation.
    async fn confirm(&mut self) -> Result<u64, ShardError> {
        let announced = self.leadership.followers.announced_commit();
        if self.confirm_by_votes().await {
            return Ok(announced);
        }
        let Leadership { replica, raft, latest_vote, pending, .. } = &self.leadership;
        let before = latest_vote.latest();
        let linearizer = confirm_by_heartbeats(raft).await?;
        if self.ready_vote.is_some_and(|vote| latest_vote.latest() == Some(vote)) {
            return Ok(announced);
        }
        wait_until_applied(raft, linearizer).await?;
        // Votes are recorded before they take effect. So a vote for this replica that has not
        // changed during the confirmation is the vote of the confirmed leadership.
        let is_own = |vote: &Vote| vote.committed && vote.leader_id.node_id == replica.0;
        self.ready_vote = before.filter(|vote| is_own(vote) && latest_vote.latest() == before);
        if let Some(vote) = self.ready_vote {
            pending.settle_before(vote.leader_id);
        }
        Ok(announced)
    }

    /// Confirms leadership by asking the followers for their votes. `false` if this is not
    /// possible, or if it takes too long.
    async fn confirm_by_votes(&mut self) -> bool {
        let Some(vote) = self.ready_vote else { return false };
        let Some(voters) = self.leadership.voters() else { return false };
        if self.heartbeats_until.is_some_and(|until| Instant::now() < until) {
            return false;
        }
        let Leadership { replica, latest_vote, followers, fast_nodes, .. } = &self.leadership;
        self.rounds += 1;
        let preferred = if self.rounds.is_multiple_of(ASK_ALL_ROUNDS) {
            BTreeSet::new()
        } else {
            fast_nodes.choose(replica.0, &voters)
        };
        let confirmed = async {
            let majority = still_leads(vote, &voters, &preferred, followers).await;
            let Some(majority) = majority else { return false };
            if !majority.is_subset(&preferred) {
                fast_nodes.promote(&majority);
            }
            true
        };
        let confirmed = timeout(VOTES_TIMEOUT, confirmed).await;
        if confirmed.is_err() {
            self.heartbeats_until = Some(Instant::now() + VOTES_BACKOFF);
        }
        // This replica's own vote is checked last, because it may have changed in the meantime.
        confirmed == Ok(true) && latest_vote.latest() == Some(vote)
    }
}

impl<F: Followers> Leadership<F> {
    /// The voters of the newest configuration known here, as sets that each need a majority; `None`
    /// if this replica does not lead.
    ///
    /// A later leader also needs the votes of a majority of one of these sets, because this replica
    /// has led since then and neighbouring configurations share a majority.
    fn voters(&self) -> Option<Vec<BTreeSet<u64>>> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let leads = metrics.running_state.is_ok() && metrics.state == ServerState::Leader;
        leads.then(|| metrics.membership_config.membership().get_joint_config().clone())
    }
}

/// The replicas, including the leader itself, that still follow the leader with this vote, if they
/// are a majority of the voters. Each follower answers for some moment after this call began.
///
/// Asks the `preferred` replicas first, and the others only if those are too few or too slow.
async fn still_leads<F: Followers>(
    leader: Vote,
    voters: &[BTreeSet<u64>],
    preferred: &BTreeSet<u64>,
    followers: &F,
) -> Option<BTreeSet<u64>> {
    let own = leader.leader_id.node_id;
    let others = voters.iter().flatten().filter(|voter| **voter != own);
    let (first, mut spare): (BTreeSet<u64>, _) = others.partition(|id| preferred.contains(id));
    let ask = |voter| async move {
        followers.still_follows(leader, ReplicaId(voter)).await.then_some(voter)
    };
    let mut answers: FuturesUnordered<_> = first.into_iter().map(ask).collect();
    let mut following = BTreeSet::from([own]);
    while !is_majority(voters, &following) {
        if spare.is_empty() {
            following.extend(answers.next().await?);
        } else if let Ok(Some(Some(voter))) = timeout(PREFERRED_TIMEOUT, answers.next()).await {
            following.insert(voter);
        } else {
            answers.extend(std::mem::take(&mut spare).into_iter().map(ask));
        }
    }
    Some(following)
}

/// Waits until the read index is applied here.
pub(super) async fn wait_until_applied(
    raft: &RaftHandle,
    linearizer: Linearizer<TypeConfig>,
) -> Result<(), ShardError> {
    let applied = timeout(APPLY_TIMEOUT, linearizer.await_ready(raft)).await;
    applied.map_err(|_| not_applied())?.map(drop).map_err(|_| stopping())
}

/// Confirms leadership with a majority, and returns the read index.
pub(super) async fn confirm_by_heartbeats(
    raft: &RaftHandle,
) -> Result<Linearizer<TypeConfig>, ShardError> {
    let confirmed = timeout(HEARTBEAT_TIMEOUT, raft.get_read_linearizer(ReadPolicy::ReadIndex));
    match confirmed.await {
        Ok(Ok(linearizer)) => Ok(linearizer),
        Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)))) => {
            let term = raft.metrics().borrow_watched().current_term;
            Err(not_leader(&forward, term))
        }
        Ok(Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)))) | Err(_) => {
            Err(ShardError::Unavailable { detail: "no majority confirms the leader".into() })
        }
        Ok(Err(RaftError::Fatal(fatal))) => {
            Err(ShardError::Unavailable { detail: format!("the replica has stopped: {fatal}") })
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::vote::RaftLeaderId as _;

    use super::*;
    use crate::types::LeaderId;

    /// These replicas still follow the leader. The others never answer.
    #[derive(Clone)]
    struct Following(Arc<BTreeSet<u64>>);

    impl Followers for Following {
        async fn still_follows(&self, _leader: Vote, at: ReplicaId) -> bool {
            if !self.0.contains(&at.0) {
                std::future::pending::<()>().await;
            }
            true
        }

        fn announced_commit(&self) -> u64 {
            0
        }
    }

    /// Whether replica 1 can confirm that it leads these voters.
    async fn leads<const N: usize>(voters: [&[u64]; N], following: &[u64]) -> bool {
        let leader = Vote { leader_id: LeaderId::new(3, 1), committed: true };
        let voters = voters.map(|set| set.iter().copied().collect());
        let followers = Following(Arc::new(following.iter().copied().collect()));
        let preferred = BTreeSet::from([2]);
        let leads = still_leads(leader, &voters, &preferred, &followers);
        timeout(VOTES_TIMEOUT, leads).await.is_ok_and(|majority| majority.is_some())
    }

    #[tokio::test(start_paused = true)]
    async fn preferred_followers_are_asked_first() {
        let leader = Vote { leader_id: LeaderId::new(3, 1), committed: true };
        let followers = Following(Arc::new([2, 3].into()));
        let majority = still_leads(leader, &[[1, 2, 3].into()], &[3].into(), &followers).await;
        assert_eq!(majority, Some([1, 3].into()));
    }

    #[tokio::test(start_paused = true)]
    async fn leadership_needs_a_majority_of_each_voter_set() {
        assert!(leads([&[1]], &[]).await, "the only voter");
        assert!(leads([&[1, 2, 3]], &[3]).await && !leads([&[1, 2, 3]], &[]).await);
        assert!(!leads([&[1, 2]], &[]).await && leads([&[1, 2]], &[2]).await);
        assert!(!leads([&[1, 2, 3], &[3, 4, 5]], &[2, 3]).await, "no majority of the second set");
        assert!(leads([&[1, 2, 3], &[3, 4, 5]], &[3, 4]).await);
        assert!(!leads([&[2, 3, 4]], &[2]).await, "the leader is not a voter any more");
        assert!(leads([&[2, 3, 4]], &[2, 4]).await);
        assert!(!leads([], &[2, 3]).await, "without voters");
    }
}

//! Asks the followers of a leader whether they have voted for a later one.
//!
//! The nearest followers that make a majority are asked first. All groups of a node choose the same
//! among equally near nodes, so that their requests share messages. The choice affects only the
//! speed: any majority confirms a leader.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use ranch_platform::node_ranking::NodeRanking;
use ranch_proto::ReplicaId;
use tokio::time::{sleep, timeout};

use crate::types::Vote;

/// Maximum wait for one of the nearest followers, in addition to two round trips. After that, all
/// followers are asked.
const NEAREST_TIMEOUT: Duration = Duration::from_millis(20);
/// Time after which a follower that has not confirmed the leader is asked again. It may have been
/// starting or connecting.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// One in this many rounds asks all followers, to find out whether the nearest ones are slow.
const ASK_ALL_ROUNDS: u64 = 64;

/// Connections from this replica to the others of its group.
pub trait Followers: Clone + Send + Sync + 'static {
    /// Asks a replica whether it [still follows](crate::log::LatestVote::still_follows) this
    /// leader. The answer must be true at some moment during the call. `false` if the replica does
    /// not answer or does not support the request.
    fn still_follows(&self, leader: Vote, at: ReplicaId) -> impl Future<Output = bool> + Send;
}

/// The question of one round, and whom it is put to.
pub(super) struct VoteCheck {
    pub(super) leader: Vote,
    voters: Vec<BTreeSet<u64>>,
    /// The voters besides the leader, in the order in which they are preferred.
    others: Vec<u64>,
    /// How many of the first `others` make a majority with the leader.
    nearest: usize,
    asks_all: bool,
    round_trip: Duration,
}

impl VoteCheck {
    /// The check of the round with this `number`.
    pub(super) fn new(
        number: u64,
        leader: Vote,
        voters: Vec<BTreeSet<u64>>,
        ranking: &NodeRanking,
        round_trip: impl Fn(ReplicaId) -> Option<Duration>,
    ) -> Self {
        let own = leader.leader_id.node_id;
        let mut others: Vec<_> = voters.iter().flatten().copied().filter(|id| *id != own).collect();
        // Among equals, each node prefers the next one, so that no node gets all requests.
        others.sort_by_cached_key(|id| {
            let replica = ReplicaId(*id);
            (ranking.rank(replica.node(), round_trip(replica)), id.wrapping_sub(own))
        });
        others.dedup();
        let suffice = |count: &usize| is_majority(&voters, own, &others[..*count]);
        let nearest = (0..others.len()).find(suffice).unwrap_or(others.len());
        let times = others[..nearest].iter().filter_map(|id| round_trip(ReplicaId(*id)));
        let round_trip = times.max().unwrap_or_default();
        let asks_all = number.is_multiple_of(ASK_ALL_ROUNDS);
        Self { leader, voters, others, nearest, asks_all, round_trip }
    }

    /// The round-trip time to the nearest majority.
    pub(super) fn round_trip(&self) -> Duration {
        self.round_trip
    }

    /// The time after which all followers are asked.
    pub(super) fn nearest_timeout(&self) -> Duration {
        NEAREST_TIMEOUT + self.round_trip * 2
    }

    /// Returns when a majority, including the leader itself, still follows the leader, and never
    /// otherwise. Each follower answers for some moment after this call began.
    pub(super) async fn run(&self, followers: &impl Followers, ranking: &NodeRanking) {
        let asked_at_once = if self.asks_all { self.others.len() } else { self.nearest };
        let (first, mut spare) = self.others.split_at(asked_at_once);
        let leader = self.leader;
        let ask = |voter, is_repeated| async move {
            if is_repeated {
                Box::pin(sleep(RETRY_DELAY)).await;
            }
            (voter, followers.still_follows(leader, ReplicaId(voter)).await)
        };
        let mut answers = FuturesUnordered::new();
        for voter in first {
            answers.push(ask(*voter, false));
        }
        let mut following = Vec::new();
        while !is_majority(&self.voters, leader.leader_id.node_id, &following) {
            let answer = if spare.is_empty() {
                answers.next().await
            } else {
                timeout(self.nearest_timeout(), answers.next()).await.ok().flatten()
            };
            match answer {
                Some((voter, true)) => {
                    following.push(voter);
                    continue;
                }
                Some((voter, false)) => answers.push(ask(voter, true)),
                None if spare.is_empty() => std::future::pending().await,
                None => {}
            }
            for voter in std::mem::take(&mut spare) {
                answers.push(ask(*voter, false));
            }
        }
        for late in self.others[..self.nearest].iter().filter(|id| !following.contains(id)) {
            ranking.avoid(ReplicaId(*late).node());
        }
    }
}

/// Whether a leader and these followers are a majority of each set of voters.
pub(super) fn is_majority(sets: &[BTreeSet<u64>], leader: u64, followers: &[u64]) -> bool {
    let follows = |voter: &&u64| **voter == leader || followers.contains(voter);
    !sets.is_empty() && sets.iter().all(|set| set.iter().filter(follows).count() * 2 > set.len())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use openraft::vote::RaftLeaderId as _;
    use parking_lot::Mutex;
    use ranch_proto::NodeId;

    use super::*;
    use crate::types::LeaderId;

    /// The replicas of some nodes still follow the leader. The others never answer.
    #[derive(Clone)]
    struct Following {
        nodes: Vec<u32>,
        asked: Arc<Mutex<Vec<u32>>>,
    }

    impl Followers for Following {
        async fn still_follows(&self, _leader: Vote, at: ReplicaId) -> bool {
            self.asked.lock().push(at.node().0);
            if !self.nodes.contains(&at.node().0) {
                std::future::pending::<()>().await;
            }
            true
        }
    }

    /// The nodes that node 1 asks, if it can confirm that it leads these voters. Nodes with higher
    /// ids are nearer.
    async fn asked(
        voters: &[&[u32]],
        following: &[u32],
        ranking: &NodeRanking,
    ) -> Option<Vec<u32>> {
        let replica = |node: &u32| ReplicaId::new(NodeId(*node), 1).0;
        let leader = Vote { leader_id: LeaderId::new(3, replica(&1)), committed: true };
        let voters = voters.iter().map(|set| set.iter().map(replica).collect()).collect();
        let round_trip = |id: ReplicaId| Some(Duration::from_millis(100) / id.node().0);
        let check = VoteCheck::new(1, leader, voters, ranking, round_trip);
        let followers = Following { nodes: following.to_vec(), asked: Arc::default() };
        let leads = timeout(Duration::from_secs(1), check.run(&followers, ranking)).await;
        leads.is_ok().then(|| followers.asked.lock().clone())
    }

    async fn leads(voters: &[&[u32]], following: &[u32]) -> bool {
        asked(voters, following, &NodeRanking::default()).await.is_some()
    }

    #[tokio::test(start_paused = true)]
    async fn the_nearest_followers_are_asked_unless_they_have_just_failed() {
        let ranking = &NodeRanking::default();
        assert_eq!(asked(&[&[1, 2, 3, 4, 5]], &[2, 3, 4, 5], ranking).await, Some(vec![5, 4]));
        assert_eq!(asked(&[&[1, 2, 3]], &[2, 3], ranking).await, Some(vec![3]));
        assert_eq!(asked(&[&[1, 2, 3]], &[2], ranking).await, Some(vec![3, 2]));
        assert_eq!(asked(&[&[1, 2, 3]], &[2], ranking).await, Some(vec![2]));
    }

    /// Refuses until it has started.
    #[derive(Clone)]
    struct Starting(tokio::time::Instant);

    impl Followers for Starting {
        async fn still_follows(&self, _leader: Vote, _at: ReplicaId) -> bool {
            self.0 <= tokio::time::Instant::now()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_that_refuses_is_asked_again_and_counts_only_when_it_confirms() {
        let leader = Vote { leader_id: LeaderId::new(3, 1), committed: true };
        let ranking = &NodeRanking::default();
        let check = VoteCheck::new(1, leader, vec![[1, 2, 3].into()], ranking, |_| None);
        let started = tokio::time::Instant::now() + 5 * RETRY_DELAY;
        timeout(7 * RETRY_DELAY, check.run(&Starting(started), ranking)).await.unwrap();
        assert!(started <= tokio::time::Instant::now());
    }

    #[tokio::test(start_paused = true)]
    async fn leadership_needs_a_majority_of_each_voter_set() {
        assert!(leads(&[&[1]], &[]).await, "the only voter");
        assert!(leads(&[&[1, 2, 3]], &[3]).await && !leads(&[&[1, 2, 3]], &[]).await);
        assert!(!leads(&[&[1, 2]], &[]).await && leads(&[&[1, 2]], &[2]).await);
        assert!(!leads(&[&[1, 2, 3], &[3, 4, 5]], &[2, 3]).await, "no majority of the second set");
        assert!(leads(&[&[1, 2, 3], &[3, 4, 5]], &[3, 4]).await);
        assert!(!leads(&[&[2, 3, 4]], &[2]).await, "the leader is not a voter any more");
        assert!(leads(&[&[2, 3, 4]], &[2, 4]).await);
        assert!(!leads(&[], &[2, 3]).await, "without voters");
    }
}

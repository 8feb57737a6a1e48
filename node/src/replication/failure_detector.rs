//! Detects dead leaders and starts elections early.
//!
//! A follower of openraft waits until the leader's lease has expired, and then for a random time,
//! because it only knows that heartbeats have stopped. A node knows more: if it has received
//! nothing from the leader's process for as long as the lease, not even the answer to a ping, it
//! need not wait any longer. Nor does it wait for openraft's timer again after an election without
//! a winner.
//!
//! If the leader's port refuses connections, or another process answers there, the leader's process
//! has ended. This node then ends the lease at once. The lease only prevents needless elections.
//! Reads do not depend on it, since they ask a majority.
//!
//! This is safe, because it only starts a Pre-Vote, and a voter that still hears from the leader
//! refuses it. The voters start one after the other, so that they do not split the vote. A replica
//! that has voted waits for the result, which takes long on slow disks. Between distant sites, a
//! voter may start before the vote of the previous one arrives; the higher id then wins.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ranch_groups::GroupCore;
use ranch_net::link::{Lane, Links};
use ranch_platform::round_trip::stretch;
use ranch_proto::{GroupId, ReplicaId};
use tokio::sync::watch;
use tokio::time::Interval;

use crate::cluster::Cluster;
use crate::gossip::link_health::LinkHealth;
use crate::replicas::groups::Groups;
use crate::tasks::{Outcome, Task};

/// Time between two checks while a group needs an election, or may need one soon.
pub(crate) const INTERVAL: Duration = Duration::from_millis(40);
/// Time between the starts of two voters.
const STAGGER: Duration = Duration::from_millis(80);
/// Additional wait of a voter that applies entries late or has bad links, so that another one wins.
const LAGGING_DELAY: Duration = Duration::from_millis(400);
/// Added to the lease: a follower counts the lease from when it processed the leader's last
/// message, which is slightly later than when the link received it.
const LEASE_MARGIN: Duration = Duration::from_millis(20);
/// Minimum silence after which a sleeping leader counts as failed, however short the lease is. Only
/// gossip and pings show that such a leader is alive.
const ASLEEP_SILENCE_MIN: Duration = Duration::from_millis(600);
/// Time from when this node notices that a process has ended to its first Pre-Vote. By then the
/// other voters have noticed, too, and ended the lease.
const EXIT_MARGIN: Duration = Duration::from_millis(20);
/// Time before this node starts another Pre-Vote in the same group. The first one is refused if a
/// lease still has some milliseconds left, here or on another node.
const RETRY_MIN: Duration = Duration::from_millis(60);
/// Maximum time between Pre-Votes in a group without a majority.
const RETRY_MAX: Duration = Duration::from_secs(1);
/// Time that an election may take on a busy machine. With less, this node would depose leaders that
/// have just been elected and are not known everywhere yet.
const ELECTION_MAX: Duration = Duration::from_millis(150);

/// Starts elections in the groups whose leaders have failed.
pub(crate) struct DetectFailures {
    cluster: Arc<Cluster>,
    groups: Arc<Groups>,
    link_health: Arc<LinkHealth>,
    /// openraft's maximum election timeout.
    lease: Duration,
    detectors: HashMap<GroupId, FailureDetector>,
    leaders: watch::Receiver<u64>,
    /// The time until the next check if this one finds a suspect.
    pause: Duration,
    next_check: Option<Duration>,
}

impl DetectFailures {
    pub(crate) fn new(
        cluster: Arc<Cluster>,
        groups: Arc<Groups>,
        link_health: Arc<LinkHealth>,
        lease: Duration,
    ) -> Self {
        let (detectors, leaders) = (HashMap::new(), cluster.leaders.changes());
        Self {
            cluster,
            groups,
            link_health,
            lease,
            detectors,
            leaders,
            pause: INTERVAL,
            next_check: None,
        }
    }
}

impl Task for DetectFailures {
    async fn wait(&mut self, ticker: &mut Interval) {
        self.pause = tokio::select! {
            _ = ticker.tick() => INTERVAL,
            () = tokio::time::sleep(self.next_check.unwrap_or(self.lease)) => INTERVAL,
            Ok(()) = self.leaders.changed(), if self.next_check.is_none() => INTERVAL,
            () = self.cluster.links.peer_refused() => EXIT_MARGIN,
        };
    }

    async fn run(&mut self) -> Outcome {
        let Self { cluster, groups, link_health, lease, detectors, pause, next_check, .. } = self;
        *next_check = has_silent_peer(&cluster.links, *lease * 2 / 3).then_some(*pause);
        let now = Instant::now();
        for core in groups.cores() {
            core.update_timers(now);
            let Some(failure) = detect_failure(cluster, &core) else {
                detectors.remove(&core.group());
                continue;
            };
            *next_check = Some(*pause);
            if let Failure::LeaderExited(leader, _) = failure {
                core.end_lease(leader).await;
            }
            let detector = detectors.entry(core.group()).or_default();
            let round_trip = core.majority_round_trip_max();
            let overdue = detector.election_overdue(&failure, round_trip);
            let lagging_delay = stretch(LAGGING_DELAY, round_trip);
            let is_unfit = core.is_apply_lagging() || link_health.is_unfit(now);
            let delay = if is_unfit { lagging_delay } else { Duration::ZERO };
            let wait = stagger_position(&core).map(|position| delay + STAGGER * position);
            let is_due = detector.may_retry() && wait.is_some_and(|wait| overdue >= Some(wait));
            if is_due && !core.awaits_election_result() {
                detector.record_attempt();
                // Fails only if the replica has stopped, which ends the node elsewhere.
                let _ = core.raft().trigger().elect(true).await;
            }
        }
        Ok(())
    }
}

/// Whether this node leads a group or hears from the process that does.
pub(crate) fn is_leader_alive(cluster: &Cluster, core: &GroupCore) -> bool {
    detect_failure(cluster, core).is_none()
}

/// Whether another node has sent nothing for longer than `limit`.
fn has_silent_peer(links: &Links, limit: Duration) -> bool {
    let mut peers =
        links.peers().into_iter().filter_map(|(node, _)| links.get(node, Lane::Control));
    peers.any(|link| link.silence() > limit)
}

/// Why a group needs an election.
enum Failure {
    /// The process of this leader ended this long ago.
    LeaderExited(ReplicaId, Duration),
    /// The lease of a silent leader expired this long ago.
    LeaderSilent(Duration),
    /// No leader is known.
    NoLeader,
}

/// Follows one group that needs an election.
#[derive(Default)]
struct FailureDetector {
    /// Since when no leader is known. `None` while one is known, even if it is silent.
    leaderless_since: Option<Instant>,
    /// When the last Pre-Vote was started here, and the minimum time until the next.
    last_attempt: Option<(Instant, Duration)>,
}

impl FailureDetector {
    /// The time since an election became due. `None` if it is not due yet.
    fn election_overdue(&mut self, failure: &Failure, round_trip: Duration) -> Option<Duration> {
        match *failure {
            Failure::LeaderExited(_, ago) => {
                self.leaderless_since = None;
                ago.checked_sub(EXIT_MARGIN)
            }
            Failure::LeaderSilent(overdue) => {
                self.leaderless_since = None;
                Some(overdue)
            }
            Failure::NoLeader => {
                let since = self.leaderless_since.get_or_insert_with(Instant::now);
                since.elapsed().checked_sub(stretch(ELECTION_MAX, round_trip))
            }
        }
    }

    fn may_retry(&self) -> bool {
        self.last_attempt.is_none_or(|(at, wait)| at.elapsed() >= wait)
    }

    fn record_attempt(&mut self) {
        let wait = self.last_attempt.map_or(RETRY_MIN, |(_, wait)| (wait * 3 / 2).min(RETRY_MAX));
        self.last_attempt = Some((Instant::now(), wait));
    }
}

/// Whether a group needs an election, as far as this node can tell.
fn detect_failure(cluster: &Cluster, core: &GroupCore) -> Option<Failure> {
    let Some(leader) = core.leading_replica() else { return Some(Failure::NoLeader) };
    if leader.node() == cluster.node {
        return None;
    }
    let link = cluster.links.get(leader.node(), Lane::Control)?;
    let led_since = cluster.leaders.since(core.group());
    // The port refuses connections, or another process answers there now.
    let ends = [link.refused_since(), link.peer_died_at()].into_iter().flatten();
    // Failures from before the leader's election do not count.
    let exited = ends.filter(|ended| led_since.is_some_and(|since| *ended >= since)).min();
    if let Some(exited) = exited {
        return Some(Failure::LeaderExited(leader, exited.elapsed()));
    }
    let silence = link.silence();
    let overdue = silence.checked_sub(core.stretched_lease() + LEASE_MARGIN)?;
    (silence >= ASLEEP_SILENCE_MIN || !core.is_asleep()).then_some(Failure::LeaderSilent(overdue))
}

/// The position of this replica among the remaining voters, from 0. `None` if it does not vote.
fn stagger_position(core: &GroupCore) -> Option<u32> {
    let leader = core.leader().1;
    let voters = core.status().voters.into_iter().map(ReplicaId);
    let mut remaining: Vec<_> = voters.filter(|voter| Some(voter.node()) != leader).collect();
    // Each group starts with a different voter, which spreads the leaderships.
    let first = core.group().0 as usize % remaining.len().max(1);
    remaining.rotate_left(first);
    let position = remaining.iter().position(|voter| *voter == core.replica());
    position.map(|position| position as u32)
}

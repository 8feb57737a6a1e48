//! Sends requests to leaders, and saves a linearizable read the round trip from its leader to the
//! followers (decision 021).
//!
//! A read names the replicas whose votes its caller checks. A node checks its own replica before it
//! sends the read. If the leader is distant and needs more replicas for a majority, the caller asks
//! them while the read is on its way. **The reply is used only if all of them still follow the
//! leader.** Otherwise the read is repeated, and the leader asks its followers itself.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use ranch_platform::host;
use ranch_platform::node_ranking::NodeRanking;
use ranch_proto::directory::SharedDirectory;
use ranch_proto::schema::{Confirmation, Reply, Request, Vote, reply, request};
use ranch_proto::shards::LeaderTable;
use ranch_proto::{GroupId, NodeId, ReplicaId, ShardError};

use super::{Flow, Lane, Link, Links, PendingReply};

/// Round-trip time to a leader from which other replicas are asked. This costs messages for each
/// read, whereas many reads share a round of the leader.
const DISTANT: Duration = Duration::from_millis(5);
/// Maximum wait for the answer of a replica, in addition to two round trips.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(50);

/// The links of a router to the leaders of shards.
pub struct LeaderLinks {
    links: Arc<Links>,
    directory: SharedDirectory,
    leaders: Arc<LeaderTable>,
    ranking: NodeRanking,
}

/// The confirmation of a read, with the replicas that must be asked for it.
struct Plan {
    confirmation: Confirmation,
    asked: Vec<(ReplicaId, Arc<Link>)>,
}

/// A replica that is asked whether it still follows a leader.
struct Question {
    node: NodeId,
    answer: Result<PendingReply, ShardError>,
    deadline: Instant,
}

impl LeaderLinks {
    #[must_use]
    pub fn new(links: Arc<Links>, directory: SharedDirectory, leaders: Arc<LeaderTable>) -> Self {
        Self { links, directory, leaders, ranking: NodeRanking::default() }
    }

    /// As [`Links::call`]. The confirmation of a read may name the caller's own replica, if the
    /// caller has just checked its vote.
    pub fn call(
        &self,
        node: NodeId,
        request: Request,
        deadline: Instant,
    ) -> impl Future<Output = Result<Reply, ShardError>> + Send {
        match self.plan(node, &request) {
            None => self.links.call(node, request, deadline).left_future(),
            Some(plan) => Box::pin(self.read(node, request, plan, deadline)).right_future(),
        }
    }

    /// Chooses the nearest replicas that complete a majority. `None` if none should be asked.
    ///
    /// The directory and the table of leaders may be outdated. The leader then ignores the
    /// confirmation, because it compares its vote and its voters.
    fn plan(&self, leader: NodeId, request: &Request) -> Option<Plan> {
        let Some(request::Body::Read(read)) = &request.body else { return None };
        // A read that has waited for changes would have no time left to be repeated.
        if read.stale
            || request.relay
            || self.links.round_trip(leader)? < DISTANT
            || matches!(Flow::of(request), Flow::Watch(_))
        {
            return None;
        }
        let (group, directory) = (GroupId(request.group), self.directory.read());
        let voters = &directory.shards.get(&group)?.replicas;
        let checked = read.confirmation.as_ref().map_or(&[][..], |own| &own.replicas[..]);
        let checked_voters = checked.iter().filter(|replica| voters.contains(replica)).count();
        let missing = (voters.len() / 2).checked_sub(checked_voters).filter(|count| *count > 0)?;
        let mut confirmation = read.confirmation.clone().or_else(|| {
            let term = self.leaders.term_of(group, leader)?;
            let replica = directory.replica_of(group, leader)?.0;
            let leader = Some(Vote { term, replica, committed: true });
            Some(Confirmation { leader, replicas: Vec::new() })
        })?;
        let others = voters.iter().map(|id| ReplicaId(*id)).filter(|id| id.node() != leader);
        let asked = self.nearest(others, missing)?;
        confirmation.replicas.extend(asked.iter().map(|(replica, _)| replica.0));
        Some(Plan { confirmation, asked })
    }

    /// The nearest `count` of these replicas on other nodes, if as many are likely to answer.
    fn nearest(
        &self,
        replicas: impl Iterator<Item = ReplicaId>,
        count: usize,
    ) -> Option<Vec<(ReplicaId, Arc<Link>)>> {
        let ranked = |replica: ReplicaId| {
            let link = self.links.get(replica.node(), Lane::Data)?;
            let rank = self.ranking.rank(replica.node(), self.links.round_trip(replica.node()));
            (link.is_connected() && !rank.is_avoided()).then_some((rank, (replica, link)))
        };
        let own = NodeId(self.links.options().node);
        let mut usable: Vec<_> =
            replicas.filter(|id| id.node() != own).filter_map(ranked).collect();
        usable.sort_by_key(|(rank, _)| *rank);
        (usable.len() >= count).then(|| usable.into_iter().take(count).map(|(_, it)| it).collect())
    }

    async fn read(
        &self,
        leader: NodeId,
        request: Request,
        Plan { confirmation, asked }: Plan,
        deadline: Instant,
    ) -> Result<Reply, ShardError> {
        let vote = confirmation.leader.unwrap_or_default();
        let questions: Vec<_> =
            asked.iter().map(|(replica, link)| ask(link, request.group, *replica, vote)).collect();
        let confirmed = with_confirmation(request.clone(), Some(confirmation));
        let reply = self.links.call(leader, confirmed, deadline).await;
        // `Invalid` can depend on the rows, like a result. All other refusals are temporary.
        let shows_rows = matches!(reply, Ok(_) | Err(ShardError::Invalid { .. }));
        if !shows_rows || self.all_follow(questions, deadline).await {
            return reply;
        }
        host::reached("a read is repeated without its confirmation");
        let repeated = with_confirmation(Request { record_call: None, ..request }, None);
        self.links.call(leader, repeated, deadline).await.map_err(|error| match error {
            ShardError::Invalid { .. } | ShardError::Overloaded { .. } => error,
            // The leader has counted the call. After this error, the router does not send it again.
            _ => ShardError::Unknown { detail: error.to_string() },
        })
    }

    async fn all_follow(&self, questions: Vec<Question>, deadline: Instant) -> bool {
        for question in questions {
            let until = deadline.min(question.deadline);
            let answer = async { question.answer?.await };
            let answer = tokio::time::timeout_at(until.into(), answer).await;
            if !matches!(answer, Ok(Ok(Reply { body: Some(reply::Body::StillFollows(true)) }))) {
                self.ranking.avoid(question.node);
                return false;
            }
        }
        true
    }
}

/// Sends the question at once.
fn ask(link: &Link, group: u32, replica: ReplicaId, leader: Vote) -> Question {
    let body = Some(request::Body::StillFollows(leader));
    let answer = link.send(Request { group, target: replica.0, body, ..Request::default() });
    let timeout = ANSWER_TIMEOUT + link.round_trip().unwrap_or_default() * 2;
    Question { node: replica.node(), answer, deadline: Instant::now() + timeout }
}

fn with_confirmation(mut request: Request, confirmation: Option<Confirmation>) -> Request {
    if let Some(request::Body::Read(read)) = &mut request.body {
        read.confirmation = confirmation;
    }
    request
}

//! Sends requests to leaders, and saves a linearizable read the round trip from its leader to the
//! followers (decision 021).
//!
//! A read names the replicas whose votes its caller checks. A node checks its own replica before it
//! sends the read. If the leader needs more replicas for a majority, the caller asks them while the
//! read is on its way. **The reply is used only if all of them still follow the leader.** Otherwise
//! the read is repeated, and the leader asks its followers itself.
//!
//! The reads of a group share these questions, but **only while none of them has been sent**. So
//! each answer is given after its reads began.
//!
//! A nearby leader gets its answers quickly, on links without bulk data. So only a stand-alone
//! router asks in its place: only for lookups, which are cheap to repeat, and only on links that
//! carry no bulk request.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use ranch_platform::host;
use ranch_platform::node_ranking::NodeRanking;
use ranch_proto::directory::SharedDirectory;
use ranch_proto::schema::{Confirmation, Reply, Request, Vote, read_request, reply, request};
use ranch_proto::shards::LeaderTable;
use ranch_proto::{GroupId, NodeId, ReplicaId, ShardError};
use rustc_hash::FxHashMap;

use super::active_connection::ActiveConnection;
use super::{Flow, Lane, Link, Links, PendingReply};

/// Round-trip time from which a leader is not nearby.
const DISTANT: Duration = Duration::from_millis(5);
/// Maximum wait for a replica's answer after the leader's reply, in addition to two round trips.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(20);

/// The links of a router to the leaders of shards.
pub struct LeaderLinks {
    links: Arc<Links>,
    directory: SharedDirectory,
    leaders: Arc<LeaderTable>,
    ranking: NodeRanking,
    /// The latest round of each group, while a read waits for it.
    rounds: Mutex<FxHashMap<GroupId, Weak<Round>>>,
}

/// The questions that confirm some reads of a group.
struct Round {
    leader: NodeId,
    /// The votes that the callers of these reads have checked themselves.
    checked: Option<Confirmation>,
    /// The same, with the replicas that are asked.
    confirmation: Confirmation,
    /// Where the questions are queued, and the first message that can carry each.
    queues: Vec<(Arc<ActiveConnection>, u64)>,
    all_follow: Shared<BoxFuture<'static, bool>>,
}

/// A replica that is asked whether it still follows a leader.
struct Question {
    node: NodeId,
    answer: Result<PendingReply, ShardError>,
    timeout: Duration,
}

impl LeaderLinks {
    #[must_use]
    pub fn new(links: Arc<Links>, directory: SharedDirectory, leaders: Arc<LeaderTable>) -> Self {
        let (ranking, rounds) = <_>::default();
        Self { links, directory, leaders, ranking, rounds }
    }

    /// As [`Links::call`]. The confirmation of a read may name the caller's own replica, if the
    /// caller has just checked its vote.
    pub fn call(
        &self,
        node: NodeId,
        request: Request,
        deadline: Instant,
    ) -> impl Future<Output = Result<Reply, ShardError>> + Send {
        match self.round_for(node, &request) {
            None => self.links.call(node, request, deadline).left_future(),
            Some(round) => self.read(request, round, deadline).right_future(),
        }
    }

    /// Joins or begins a round. `None` if no replica should be asked.
    fn round_for(&self, leader: NodeId, request: &Request) -> Option<Arc<Round>> {
        let Some(request::Body::Read(read)) = &request.body else { return None };
        // A read that has waited for changes would have no time left to be repeated.
        if read.stale || request.relay || read.is_watch() {
            return None;
        }
        let group = GroupId(request.group);
        let is_open = |round: &Round| {
            round.leader == leader
                && round.checked == read.confirmation
                && round.all_follow.peek().is_none()
        };
        let is_lookup = matches!(read.kind, Some(read_request::Kind::Get(_)));
        let is_distant = || self.links.round_trip(leader).is_some_and(|time| time >= DISTANT);
        if !((is_lookup && self.links.options().node == 0) || is_distant()) {
            return None;
        }
        let latest = self.rounds.lock().get(&group).and_then(Weak::upgrade);
        latest.filter(|round| is_open(round) && round.is_unsent()).or_else(|| {
            let checked = read.confirmation.as_ref();
            let round = Arc::new(self.begin_round(group, leader, checked, is_distant())?);
            self.rounds.lock().insert(group, Arc::downgrade(&round));
            Some(round)
        })
    }

    /// Asks the nearest replicas that complete a majority.
    ///
    /// The directory and the table of leaders may be outdated. The leader then ignores the
    /// confirmation, because it compares its vote and its voters.
    fn begin_round(
        &self,
        group: GroupId,
        leader: NodeId,
        checked: Option<&Confirmation>,
        is_distant: bool,
    ) -> Option<Round> {
        let directory = self.directory.read();
        let voters = &directory.shards.get(&group)?.replicas;
        let own = checked.map_or(&[][..], |own| &own.replicas[..]);
        let checked_voters = own.iter().filter(|replica| voters.contains(replica)).count();
        let missing = (voters.len() / 2).checked_sub(checked_voters).filter(|count| *count > 0)?;
        let mut confirmation = checked.cloned().or_else(|| {
            let term = self.leaders.term_of(group, leader)?;
            let replica = directory.replica_of(group, leader)?.0;
            let leader = Some(Vote { term, replica, committed: true });
            Some(Confirmation { leader, replicas: Vec::new() })
        })?;
        let (mut queues, mut questions) = (Vec::new(), Vec::new());
        for (replica, link) in self.nearest(voters, leader, missing, is_distant)? {
            let connection = link.connection().ok()?;
            queues.push((Arc::clone(&connection), connection.queue.next_message()?));
            let body = Some(request::Body::StillFollows(confirmation.leader.unwrap_or_default()));
            let request = Request { group: group.0, target: replica.0, body, ..Request::default() };
            let answer = connection.send(Flow::of(&request), request);
            let timeout = ANSWER_TIMEOUT + link.round_trip().unwrap_or_default() * 2;
            questions.push(Question { node: replica.node(), answer, timeout });
            confirmation.replicas.push(replica.0);
        }
        let all_follow = all_follow(questions, self.ranking.clone()).boxed().shared();
        Some(Round { leader, checked: checked.cloned(), confirmation, queues, all_follow })
    }

    /// The nearest `count` followers on other nodes, if as many are likely to answer. Among equals,
    /// it prefers those that are about to get a message anyway, and then those after the leader.
    fn nearest(
        &self,
        voters: &[u64],
        leader: NodeId,
        count: usize,
        allows_bulk: bool,
    ) -> Option<impl Iterator<Item = (ReplicaId, Arc<Link>)>> {
        let ranked = |replica: ReplicaId| {
            let node = replica.node();
            let link = self.links.get(node, Lane::Data)?;
            let connection = link.connection().ok()?;
            let rank = self.ranking.rank(node, self.links.round_trip(node));
            let (queue, has_bulk) = (&connection.queue, connection.carries_bulk());
            let order = (rank, has_bulk, queue.is_empty(), node.0.wrapping_sub(leader.0));
            let is_usable =
                !rank.is_avoided() && (allows_bulk || !has_bulk) && queue.has_room(Flow::LINK);
            is_usable.then_some((order, (replica, link)))
        };
        let excluded = [leader, NodeId(self.links.options().node)];
        let others = voters.iter().map(|id| ReplicaId(*id));
        let mut usable: Vec<_> =
            others.filter(|id| !excluded.contains(&id.node())).filter_map(ranked).collect();
        usable.sort_by_key(|(order, _)| *order);
        (usable.len() >= count).then(|| usable.into_iter().take(count).map(|(_, it)| it))
    }

    async fn read(
        &self,
        request: Request,
        round: Arc<Round>,
        deadline: Instant,
    ) -> Result<Reply, ShardError> {
        let confirmed = with_confirmation(request.clone(), Some(round.confirmation.clone()));
        let reply = self.links.call(round.leader, confirmed, deadline).await;
        // `Invalid` can depend on the rows, like a result. All other refusals are temporary.
        let shows_rows = matches!(reply, Ok(_) | Err(ShardError::Invalid { .. }));
        if !shows_rows || round.all_follow().await {
            return reply;
        }
        host::reached("a read is repeated without its confirmation");
        let repeated = with_confirmation(Request { record_call: None, ..request }, None);
        let reply = Box::pin(self.links.call(round.leader, repeated, deadline)).await;
        reply.map_err(|error| match error {
            ShardError::Invalid { .. } | ShardError::Overloaded { .. } => error,
            // The leader has counted the call. After this error, the router does not send it again.
            _ => ShardError::Unknown { detail: error.to_string() },
        })
    }
}

impl Round {
    fn is_unsent(&self) -> bool {
        self.queues
            .iter()
            .all(|(connection, first)| connection.queue.next_message() == Some(*first))
    }

    async fn all_follow(&self) -> bool {
        match self.all_follow.peek() {
            Some(known) => *known,
            None => self.all_follow.clone().await,
        }
    }
}

async fn all_follow(questions: Vec<Question>, ranking: NodeRanking) -> bool {
    for question in questions {
        let answer = async { question.answer?.await };
        let answer = tokio::time::timeout(question.timeout, answer).await;
        if !matches!(answer, Ok(Ok(Reply { body: Some(reply::Body::StillFollows(true)) }))) {
            ranking.avoid(question.node);
            return false;
        }
    }
    true
}

fn with_confirmation(mut request: Request, confirmation: Option<Confirmation>) -> Request {
    if let Some(request::Body::Read(read)) = &mut request.body {
        read.confirmation = confirmation;
    }
    request
}

//! The leader's part of a comparison: schedules each group, chooses the index, and acts on the
//! result. A node compares one group at a time, so that this takes only a part of the disk's
//! throughput.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ranch_proto::schema::{
    DivergentRows, HashRows, Request, RowsHash, VerifyResult, reply, request, rows_hash::State,
    verify_result::Verdict,
};
use ranch_proto::{GroupId, ReplicaId, ShardError};
use ranch_raft::GroupCore;
use tokio::time::Interval;

use super::compare::{ReplicaAnswer, compare, describe, divergent_replicas, has_one_version};
use super::row_hashes::HASH_TIMEOUT;
use crate::calls::now_ms;
use crate::server::request_handler::RequestHandler;
use crate::tasks::{Outcome, Task};

/// Time between two checks whether a group is due.
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);
/// Time after which a group with divergent replicas is compared again.
const DIVERGENT_INTERVAL: Duration = Duration::from_mins(1);
/// Maximum indexes tried in one comparison. During many writes, a replica may have passed an index
/// before it is asked.
const ATTEMPTS_MAX: u32 = 12;
/// Time over which writes are counted, to choose an index that no replica has passed.
const COUNT_TIME: Duration = Duration::from_millis(100);
/// Maximum wait for one reply. The reply may say that the hash is not ready yet.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);
/// A replica that does not answer this many times in a row is left out.
const FAILURES_MAX: u32 = 4;
/// Time between two requests to a replica that does not answer.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Compares the replicas of the groups that this node leads.
pub(crate) struct Rounds {
    pub(crate) handler: Arc<RequestHandler>,
    /// Time between two comparisons of a group. If it is zero, they happen only on request.
    pub(crate) interval: Duration,
    pub(crate) due: BTreeMap<GroupId, Instant>,
}

impl Task for Rounds {
    async fn wait(&mut self, ticker: &mut Interval) {
        tokio::select! {
            _ = ticker.tick() => {}
            () = self.handler.verifier.requested.notified() => {}
        }
    }

    async fn run(&mut self) -> Outcome {
        let (handler, interval, due) = (&self.handler, self.interval, &mut self.due);
        let verifier = &handler.verifier;
        let cores = handler.replicas.cores().into_iter();
        let led: Vec<_> = cores.filter(GroupCore::is_leader).collect();
        let groups: Vec<_> = led.iter().map(GroupCore::group).collect();
        verifier.retain_requests(&groups);
        due.retain(|group, _| groups.contains(group));
        if !interval.is_zero() {
            for group in &groups {
                // Randomized, so that groups are not all due at once after a start or an election.
                due.entry(*group)
                    .or_insert_with(|| Instant::now() + interval.mul_f64(fastrand::f64()));
            }
        }
        let requested = verifier.requested_groups();
        let now = Instant::now();
        for core in led {
            let group = core.group();
            let is_due = due.get(&group).is_some_and(|at| *at <= now);
            if !is_due && !requested.contains(&group) {
                continue;
            }
            let is_divergent = verify(handler, &core).await;
            let is_soon = is_divergent && (interval.is_zero() || DIVERGENT_INTERVAL < interval);
            let next = if is_soon { DIVERGENT_INTERVAL } else { interval };
            if next.is_zero() {
                due.remove(&group);
            } else {
                due.insert(group, Instant::now() + next.mul_f64(0.9 + fastrand::f64() / 10.0));
            }
        }
        Ok(())
    }
}

/// Compares the replicas of a group that this node leads, and acts on the result. Returns whether
/// they differ.
async fn verify(handler: &RequestHandler, core: &GroupCore) -> bool {
    let group = core.group();
    handler.verifier.start(group);
    let result = compare_replicas(handler, core).await;
    match &result {
        Ok(result) => report_divergence(handler, group, result).await,
        Err(error) => tracing::info!(%group, "cannot compare the replicas: {error}"),
    }
    handler.verifier.finish(group, result.as_ref().ok());
    result.is_ok_and(|result| result.verdict() == Verdict::Divergent)
}

async fn compare_replicas(
    handler: &RequestHandler,
    core: &GroupCore,
) -> Result<VerifyResult, ShardError> {
    let mut ahead = 0;
    let mut attempt = 0;
    loop {
        attempt += 1;
        core.read_barrier().await?;
        let status = core.status();
        let index = status.last_index + ahead;
        let mut members = status.voters.clone();
        members.extend(status.learners.iter().filter(|one| !status.voters.contains(one)));
        let answers = members.into_iter().map(ReplicaId).map(|replica| async move {
            (replica, request_hash(handler, core.group(), replica, index).await)
        });
        let answers = join_all(answers).await;
        let any_is = |wanted: &ReplicaAnswer| answers.iter().any(|(_, answer)| answer == wanted);
        let any_hash = answers.iter().any(|(_, answer)| matches!(answer, ReplicaAnswer::Hash(_)));
        let must_retry =
            any_is(&ReplicaAnswer::Past) || (!any_hash && any_is(&ReplicaAnswer::Behind));
        if !must_retry || attempt == ATTEMPTS_MAX {
            return Ok(compare(index, now_ms(), &status.voters, &answers));
        }
        ahead = count_writes(core).await * u64::from(attempt);
    }
}

/// Counts the entries that are appended within [`COUNT_TIME`].
async fn count_writes(core: &GroupCore) -> u64 {
    let last = || core.metrics().last_log_index.unwrap_or(0);
    let before = last();
    tokio::time::sleep(COUNT_TIME).await;
    last().saturating_sub(before)
}

/// Asks a replica for the hash of its rows until it has one.
async fn request_hash(
    handler: &RequestHandler,
    group: GroupId,
    replica: ReplicaId,
    index: u64,
) -> ReplicaAnswer {
    let give_up = Instant::now() + HASH_TIMEOUT;
    let mut failures = 0;
    while Instant::now() < give_up {
        let body = request::Body::HashRows(HashRows { index });
        let error = match send(handler, group, replica, body).await {
            Ok(reply::Body::RowsHash(hash)) => {
                failures = 0;
                match answer(hash) {
                    Some(answer) => return answer,
                    None => continue,
                }
            }
            Ok(_) => return ReplicaAnswer::Missing("sent an unexpected reply".to_owned()),
            Err(ShardError::Invalid { .. }) => {
                return ReplicaAnswer::Missing(
                    "its version does not support the comparison".to_owned(),
                );
            }
            Err(error) => error,
        };
        failures += 1;
        if failures >= FAILURES_MAX {
            return ReplicaAnswer::Missing(format!("cannot be reached: {error}"));
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    ReplicaAnswer::Missing("took too long".to_owned())
}

/// Sends a request to a replica, which may be that of this node.
async fn send(
    handler: &RequestHandler,
    group: GroupId,
    replica: ReplicaId,
    body: request::Body,
) -> Result<reply::Body, ShardError> {
    let request =
        Request { group: group.0, target: replica.0, body: Some(body), ..Request::default() };
    handler.call(replica.node(), request, Instant::now() + REPLY_TIMEOUT).await
}

/// Logs the result, and notifies the replicas that differ from a majority.
async fn report_divergence(handler: &RequestHandler, group: GroupId, result: &VerifyResult) {
    let (index, verdict) = (result.index, result.verdict());
    if verdict != Verdict::Divergent {
        for problem in &result.miscounted {
            tracing::error!(%group, index, "the counts of parts are wrong: {problem}");
        }
        tracing::debug!(%group, index, ?verdict, "compared the replicas");
        return;
    }
    let (divergent, hashes) = (divergent_replicas(result), describe(result));
    let kinds = result.kinds.join(", ");
    tracing::error!(
        %group, index, kinds, "the replicas of shard {group} differ at entry {index}: {hashes}"
    );
    if divergent.is_empty() {
        tracing::error!(%group, "no majority of them agrees: an operator must decide");
        return;
    }
    if !has_one_version(result) {
        tracing::error!(%group, "their nodes run different versions: nothing is replaced");
        return;
    }
    for replica in divergent {
        let rows = DivergentRows { index, hash: result.majority.clone() };
        let sent = send(handler, group, replica, request::Body::DivergentRows(rows)).await;
        if let Err(error) = sent {
            tracing::warn!(%group, %replica, "cannot tell a replica that it differs: {error}");
        }
    }
}

/// Converts a reply. `None` while the replica is still hashing.
fn answer(hash: RowsHash) -> Option<ReplicaAnswer> {
    Some(match hash.state() {
        State::Pending => return None,
        State::Done => ReplicaAnswer::Hash(hash),
        State::Past => ReplicaAnswer::Past,
        State::Behind => ReplicaAnswer::Behind,
        State::Stopped | State::Unspecified => {
            ReplicaAnswer::Missing("gave it up; see the log of its node".to_owned())
        }
    })
}

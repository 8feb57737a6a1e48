//! The leader's part of a comparison: schedules each group, chooses the index, and acts on the
//! result. A node compares one slice at a time, so that this takes only a part of the disk's
//! throughput. Its groups take turns, so that a large one does not delay the others.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::join_all;
use ranch_groups::GroupCore;
use ranch_platform::host;
use ranch_proto::schema::{
    DivergentRows, HashRows, Request, RowSlice, RowsHash, VerifyResult, reply, request,
    rows_hash::State, verify_result::Verdict,
};
use ranch_proto::{GroupId, ReplicaId, ShardError};
use tokio::time::Interval;

use super::checkpoints::Checkpoints;
use super::compare::{ReplicaAnswer, compare, describe, divergent_replicas, has_one_version, hash};
use super::pass::{Pass, is_agreed};
use super::row_hashes::SLICE_TIMEOUT;
use super::{UNCHANGED_PERIOD, Verifier};
use crate::calls::now_ms;
use crate::replicas::groups::Groups;
use crate::server::client::NodeClient;
use crate::storage::disk::Disk;
use crate::tasks::{Outcome, Task, TaskError};

/// Time between two checks whether a group is due.
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);
/// Time after which a comparison continues that has failed or found a difference.
const REPEAT_INTERVAL: Duration = Duration::from_mins(1);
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
    verifier: Arc<Verifier>,
    groups: Arc<Groups>,
    disk: Arc<Disk>,
    client: NodeClient,
    schedules: BTreeMap<GroupId, Schedule>,
    /// The contents of the checkpoint file.
    saved: String,
    /// Whether a comparison has more slices.
    is_busy: bool,
}

struct Schedule {
    pass: Pass,
    /// When the next slice is due; `None` if only on request.
    due: Option<Instant>,
    is_requested: bool,
    /// The shard's [`fingerprint`] at the first slice; `None` if the comparison was resumed.
    began_with: Option<u64>,
    /// The same for the last comparison, and its end, if it found all replicas identical.
    identical: Option<(u64, Instant)>,
}

impl Rounds {
    pub(crate) fn new(
        verifier: Arc<Verifier>,
        groups: Arc<Groups>,
        disk: Arc<Disk>,
        client: NodeClient,
    ) -> Self {
        Self {
            verifier,
            groups,
            disk,
            client,
            schedules: BTreeMap::new(),
            saved: String::new(),
            is_busy: false,
        }
    }

    async fn save_checkpoints(&mut self) -> Outcome {
        let verifier = Arc::clone(&self.verifier);
        // Otherwise, the replicas that are not open yet would lose their checkpoints.
        if self.groups.is_starting() {
            return Ok(());
        }
        for shard in self.groups.shards() {
            verifier.checkpoints.observe(shard.core().group(), shard.reader().last_write_ms());
        }
        let cores = self.groups.cores();
        let text = verifier.checkpoints.render(cores.iter().map(GroupCore::group));
        if text == self.saved {
            return Ok(());
        }
        let save = move || verifier.checkpoints.save(&text).map(|()| text);
        // Joining fails only if the process is ending.
        let Ok(saved) = host::spawn_blocking(save).await else { return Ok(()) };
        let failed = |error| TaskError::Deferred(format!("cannot save the progress: {error}"));
        self.saved = saved.map_err(failed)?;
        Ok(())
    }
}

impl Task for Rounds {
    async fn wait(&mut self, ticker: &mut Interval) {
        if !std::mem::take(&mut self.is_busy) {
            tokio::select! {
                _ = ticker.tick() => {}
                () = self.verifier.requested.notified() => {}
            }
        }
    }

    async fn run(&mut self) -> Outcome {
        let (verifier, client) = (&self.verifier, &self.client);
        let led: Vec<_> = self.groups.cores().into_iter().filter(GroupCore::is_leader).collect();
        let groups: Vec<_> = led.iter().map(GroupCore::group).collect();
        verifier.retain_requests(&groups);
        self.schedules.retain(|group, _| groups.contains(group));
        let (period, requested) = (verifier.period(&self.groups), verifier.requested_groups());
        for core in led {
            let (group, now) = (core.group(), Instant::now());
            let resume = || Schedule::resume(&verifier.checkpoints, group, period);
            let schedule = self.schedules.entry(group).or_insert_with(resume);
            if requested.contains(&group) {
                verifier.start(group);
                schedule.pass.restart();
                schedule.is_requested = true;
            }
            // The period shrinks with the data.
            schedule.due = schedule.due.min(Some(now + period.max(REPEAT_INTERVAL)));
            let fingerprint = fingerprint(&self.groups, group);
            // A full disk needs the space that a hash would pin.
            let is_due = schedule.due.is_some_and(|at| at <= now) && !self.disk.is_full();
            if (is_due && !schedule.can_skip(fingerprint)) || schedule.is_requested {
                if schedule.pass.is_at_start() {
                    (schedule.began_with, schedule.identical) = (fingerprint, None);
                }
                let bytes = self.groups.stored_bytes(group);
                self.is_busy |= schedule.step(verifier, client, &core, bytes, period).await;
            }
        }
        self.save_checkpoints().await
    }
}

impl Schedule {
    /// Continues where the previous leader stopped.
    fn resume(checkpoints: &Checkpoints, group: GroupId, period: Duration) -> Self {
        let (position, soon) = (checkpoints.position(group), period.min(REPEAT_INTERVAL));
        let rest = period.saturating_sub(checkpoints.age(group));
        let wait = if position.is_empty() { rest.max(soon) } else { soon };
        let (pass, due) = (Pass::starting_at(position), due_within(wait));
        Self { pass, due, is_requested: false, began_with: None, identical: None }
    }

    /// Whether a recent comparison has covered the shard as it is now.
    fn can_skip(&self, fingerprint: Option<u64>) -> bool {
        self.identical.is_some_and(|(compared, at)| {
            fingerprint == Some(compared) && at.elapsed() < UNCHANGED_PERIOD
        })
    }

    /// Compares one slice of a group that stores `bytes`, and acts on the result. Returns whether
    /// more slices follow.
    async fn step(
        &mut self,
        verifier: &Verifier,
        client: &NodeClient,
        core: &GroupCore,
        bytes: u64,
        period: Duration,
    ) -> bool {
        let (group, began) = (core.group(), Instant::now());
        let slice = self.pass.slice(bytes, verifier.bytes_per_s);
        let result = match compare_replicas(client, core, slice.as_ref()).await {
            Ok((result, next)) => {
                report_divergence(client, group, &result).await;
                let Some(result) = self.pass.add(result, next, began.elapsed()) else {
                    return true;
                };
                Some(result)
            }
            Err(error) => {
                tracing::info!(%group, "cannot compare the replicas: {error}");
                None
            }
        };
        verifier.finish(group, result.as_ref());
        self.is_requested = false;
        let is_identical = result.as_ref().is_some_and(|it| it.verdict() == Verdict::Identical);
        self.identical = self.began_with.take().filter(|_| is_identical).zip(Some(Instant::now()));
        self.due = due_within(match result {
            Some(it) if is_agreed(&it) => period,
            Some(it) if it.verdict() == Verdict::Divergent && period.is_zero() => REPEAT_INTERVAL,
            _ => period.min(REPEAT_INTERVAL),
        });
        false
    }
}

/// A number that changes with a shard's scrolls and members; `None` for the meta group. The log
/// index would also change with reads, because they are counted.
fn fingerprint(groups: &Groups, group: GroupId) -> Option<u64> {
    let (it, mut hasher) = (groups.shard(group)?.status(), DefaultHasher::new());
    (it.scrolls, it.bytes, it.history_bytes, it.last_write_ms, it.voters, it.learners)
        .hash(&mut hasher);
    Some(hasher.finish())
}

/// A moment near the end of `wait`, so that groups are not all due together; `None` if it is zero.
fn due_within(wait: Duration) -> Option<Instant> {
    (!wait.is_zero()).then(|| Instant::now() + wait.mul_f64(1.0 - fastrand::f64() / 4.0))
}

/// Returns the result for a slice, and where the next one begins.
async fn compare_replicas(
    client: &NodeClient,
    core: &GroupCore,
    slice: Option<&RowSlice>,
) -> Result<(VerifyResult, Bytes), ShardError> {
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
            let rows = HashRows { index, slice: slice.cloned() };
            (replica, request_hash(client, core.group(), replica, rows).await)
        });
        let answers = join_all(answers).await;
        let any_is = |wanted: &ReplicaAnswer| answers.iter().any(|(_, answer)| answer == wanted);
        let next = answers.iter().find_map(|(_, answer)| Some(hash(answer)?.next.clone()));
        let must_retry =
            any_is(&ReplicaAnswer::Past) || (next.is_none() && any_is(&ReplicaAnswer::Behind));
        if !must_retry || attempt == ATTEMPTS_MAX {
            return Ok((
                compare(index, now_ms(), &status.voters, &answers),
                next.unwrap_or_default(),
            ));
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
    client: &NodeClient,
    group: GroupId,
    replica: ReplicaId,
    rows: HashRows,
) -> ReplicaAnswer {
    let give_up = Instant::now() + SLICE_TIMEOUT;
    let mut failures = 0;
    while Instant::now() < give_up {
        let body = request::Body::HashRows(rows.clone());
        let error = match send(client, group, replica, body).await {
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
            return ReplicaAnswer::failed(&error);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    ReplicaAnswer::Missing("took too long".to_owned())
}

/// Sends a request to a replica, which may be that of this node.
async fn send(
    client: &NodeClient,
    group: GroupId,
    replica: ReplicaId,
    body: request::Body,
) -> Result<reply::Body, ShardError> {
    let request =
        Request { group: group.0, target: replica.0, body: Some(body), ..Request::default() };
    client.call(replica.node(), request, Instant::now() + REPLY_TIMEOUT).await
}

/// Logs the result, and notifies the replicas that differ from a majority.
async fn report_divergence(client: &NodeClient, group: GroupId, result: &VerifyResult) {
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
        let sent = send(client, group, replica, request::Body::DivergentRows(rows)).await;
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

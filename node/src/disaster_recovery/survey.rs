//! Collects the logs of the survivors' replicas, and checks that the lost nodes do not answer.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use openraft::RaftLogReader as _;
use openraft::storage::RaftLogStorage as _;
use ranch_net::link::Links;
use ranch_proto::directory::Directory;
use ranch_proto::schema::{ReplicaLog, Request, Survey, SurveyRequest, reply, request};
use ranch_proto::versions::{Feature, SupportedVersions};
use ranch_proto::{GroupId, NodeId, ReplicaId, ShardError};
use ranch_raft::convert::{entry_to_store, log_id_to_wire, membership_to_wire};
use ranch_raft::log::LogStore;

use crate::membership::removed_node::probe;
use crate::replicas::Replicas;
use crate::storage::stopped::{STAMPED_ENTRIES, stamp_ms};

/// Time after which a node that has not answered a probe counts as lost.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_millis(1_500);
const SURVEY_TIMEOUT: Duration = Duration::from_secs(3);

/// Answers a survey of this node.
pub(crate) async fn answer(
    replicas: &Replicas,
    request: &SurveyRequest,
) -> Result<Survey, ShardError> {
    let context = &replicas.context;
    if request.lost.contains(&context.node.0) {
        return Err(ShardError::invalid("a node that answers is not lost"));
    }
    if replicas.is_starting() {
        return Err(ShardError::unavailable("it is still starting"));
    }
    let answering = if request.fence {
        let fenced = replicas.fence.add(&request.lost, &request.survivors);
        fenced.map_err(|error| ShardError::unavailable(error.to_string()))?;
        replicas.fence.disconnect(&context.links);
        Vec::new()
    } else {
        answering(&context.links, &request.lost).await
    };
    let meta = replicas.meta().map(|meta| (GroupId::META, meta.core().replica()));
    let shards = context.manifest.live_replicas().into_iter();
    let all = meta.into_iter().chain(shards.map(|(group, local)| (group, local.replica)));
    let mut logs: Vec<_> =
        all.map(|(group, replica)| replica_log(replicas, group, replica)).collect();
    if let Some(meta) = logs.iter_mut().find(|log| log.group == GroupId::META.0) {
        meta.last_entry_ms = last_meta_stamp_ms(&context.log).await.unwrap_or(0);
    }
    Ok(Survey {
        node: context.node.0,
        replicas: logs,
        answering,
        fenced: replicas.fence.state().lost.into_iter().collect(),
        format_max: SupportedVersions::ours().formats.max,
        unclear: Vec::new(),
    })
}

fn replica_log(replicas: &Replicas, group: GroupId, replica: ReplicaId) -> ReplicaLog {
    let context = &replicas.context;
    let mut log = ReplicaLog {
        group: group.0,
        replica: replica.0,
        last: context.log.last_log_id(group).as_ref().map(log_id_to_wire),
        // The time only informs the operator, so an unreadable one does not stop a recovery.
        last_entry_ms: context.store.last_stamp_ms(group).unwrap_or(0),
        ..ReplicaLog::default()
    };
    if let Some(core) = replicas.core(group) {
        log.term = core.vote_term();
        log.voters = membership_to_wire(core.metrics().membership_config.membership()).voters;
    }
    log
}

/// The time of the meta group's last command. Unlike a shard, the meta group stores this time only
/// in its log.
async fn last_meta_stamp_ms(log: &LogStore) -> Option<u64> {
    let first = log.last_log_id(GroupId::META)?.index.saturating_sub(STAMPED_ENTRIES);
    let mut meta = log.group(GroupId::META).ok()?;
    let mut reader = meta.get_log_reader().await;
    let entries = reader.try_get_log_entries(first..).await.ok()?;
    entries.iter().map(|entry| stamp_ms(&entry_to_store(entry).payload)).max()
}

/// Returns those of `nodes` that are running with data of this ranch.
async fn answering(links: &Links, nodes: &[u32]) -> Vec<u32> {
    let ours = &links.options().cluster_id.read().clone();
    let probes = nodes.iter().map(|&node| async move {
        let reply = probe(links, NodeId(node), PROBE_TIMEOUT).await?;
        (reply.node == node && reply.cluster_id == ours).then_some(node)
    });
    join_all(probes).await.into_iter().flatten().collect()
}

/// Surveys all survivors, which include this node. Fails with a message for the operator.
pub(super) async fn collect(
    replicas: &Replicas,
    survivors: &[u32],
    request: &SurveyRequest,
) -> Result<Vec<Survey>, String> {
    let context = &replicas.context;
    let surveys = survivors.iter().map(|&node| async move {
        let survey = if node == context.node.0 {
            answer(replicas, request).await
        } else {
            fetch(&context.links, NodeId(node), request).await
        };
        survey.map_err(|error| failure(&context.feed.directory().read(), node, &error))
    });
    join_all(surveys).await.into_iter().collect()
}

/// Surveys another node.
pub(super) async fn fetch(
    links: &Links,
    node: NodeId,
    request: &SurveyRequest,
) -> Result<Survey, ShardError> {
    let body = Some(request::Body::Survey(request.clone()));
    let request = Request { body, ..Request::default() };
    match links.call(node, request, Instant::now() + SURVEY_TIMEOUT).await?.body {
        Some(reply::Body::Survey(survey)) if survey.format_max >= Feature::LossMarks.since() => {
            Ok(survey)
        }
        _ => Err(ShardError::invalid("not a survey of this version")),
    }
}

/// Explains why a survivor cannot take part.
pub(super) fn failure(directory: &Directory, node: u32, error: &ShardError) -> String {
    let name = names(directory, &[node]);
    match error {
        ShardError::Invalid { .. } => {
            format!(
                "{name} runs a version that is too old for this recovery: restart it with this binary"
            )
        }
        _ => format!("{name} does not answer ({error}): start it, or add it to --lost"),
    }
}

/// The error message for nodes that the operator has declared lost, but that respond.
pub(super) fn not_lost(directory: &Directory, nodes: &[u32]) -> String {
    let names = names(directory, nodes);
    format!("not lost, because it answers: {names}; stop it for good, or omit it from --lost")
}

pub(super) fn names(directory: &Directory, nodes: &[u32]) -> String {
    let name = |id: &u32| match directory.nodes.get(&NodeId(*id)) {
        Some(node) => node.name.clone(),
        None => format!("node {id}"),
    };
    nodes.iter().map(name).collect::<Vec<_>>().join(", ")
}

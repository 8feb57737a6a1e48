//! Collects the survivors' logs, and checks that each lost node is silent or has no data.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use openraft::RaftLogReader as _;
use openraft::storage::RaftLogStorage as _;
use ranch_net::link::{Links, Presence};
use ranch_proto::directory::Directory;
use ranch_proto::schema::{ProbeReply, ReplicaLog, Request, Survey, SurveyRequest, reply, request};
use ranch_proto::versions::SupportedVersions;
use ranch_proto::{GroupId, NodeId, ReplicaId, ShardError};
use ranch_raft::convert::{entry_to_apply, log_id_to_wire, membership_to_wire};
use ranch_raft::log::LogStore;

use super::Recovery;
use crate::storage::stopped::{STAMPED_ENTRIES, stamp_ms};

/// Maximum wait for a survey, which includes the probes of the lost nodes.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(5);
/// Time within which a failed first survey is repeated, and the pause before each repetition.
const PATIENCE: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// What a probe has found out about a node.
pub(super) enum Sighting {
    /// It runs with data of this ranch.
    Running(Box<ProbeReply>),
    /// It runs without data.
    Empty,
    Silent,
    /// It may be running. With the reason for this doubt.
    Unclear(String),
}

/// Answers a survey of this node.
pub(crate) async fn answer(
    recovery: &Recovery,
    request: &SurveyRequest,
) -> Result<Survey, ShardError> {
    if request.lost.contains(&recovery.cluster.node.0) {
        return Err(ShardError::invalid("a node that answers is not lost"));
    }
    if recovery.groups.is_starting() {
        return Err(ShardError::unavailable("it is still starting"));
    }
    let (mut answering, mut unclear) = (Vec::new(), Vec::new());
    // Check the link too: a failure of DNS makes a node seem silent, but does not end an
    // established link.
    let is_connected = |node: u32| {
        !recovery.fence.contains(NodeId(node)) && recovery.cluster.is_connected(NodeId(node))
    };
    // A fence follows a survey that has probed all lost nodes.
    let suspects = request.lost.iter().copied().filter(|node| {
        if request.fence { is_connected(*node) } else { !recovery.fence.contains(NodeId(*node)) }
    });
    let probes =
        suspects.map(|node| async move { (node, look_for(&recovery.cluster.links, node).await) });
    let sightings = BTreeMap::from_iter(join_all(probes).await);
    // A node without data accepts links too, but it has no vote.
    let is_present =
        |node: u32| is_connected(node) && !matches!(sightings.get(&node), Some(Sighting::Empty));
    if request.fence {
        if let Some(node) = request.lost.iter().find(|node| is_present(**node)) {
            return Err(ShardError::unavailable(format!(
                "the lost node {node} is connected to it"
            )));
        }
        let lost = request.lost.iter().map(|node| (*node, request.planned_ms));
        let fenced = recovery.fence.add(lost, &request.survivors);
        fenced.map_err(|error| ShardError::unavailable(error.to_string()))?;
        recovery.fence.disconnect(&recovery.cluster.links);
    } else {
        for (&node, sighting) in &sightings {
            let has_run =
                is_present(node) || recovery.witness.has_seen(node, request.planned_ms_ago);
            match sighting {
                _ if has_run => answering.push(node),
                Sighting::Running(_) => answering.push(node),
                Sighting::Unclear(why) => {
                    unclear.push(not_silent(&recovery.cluster.directory(), node, why));
                }
                Sighting::Empty | Sighting::Silent => {}
            }
        }
    }
    let meta = recovery.groups.meta().map(|meta| (GroupId::META, meta.core().replica()));
    let shards = recovery.manifest.live_replicas().into_iter();
    let all = meta.into_iter().chain(shards.map(|(group, local)| (group, local.replica)));
    let mut logs: Vec<_> =
        all.map(|(group, replica)| replica_log(recovery, group, replica)).collect();
    if let Some(meta) = logs.iter_mut().find(|log| log.group == GroupId::META.0) {
        meta.last_entry_ms = last_stamp_ms(&recovery.storage.log, GroupId::META).await.unwrap_or(0);
    }
    Ok(Survey {
        node: recovery.cluster.node.0,
        replicas: logs,
        answering,
        fenced: recovery.fence.state().lost.into_iter().collect(),
        format_max: SupportedVersions::ours().formats.max,
        unclear,
    })
}

fn replica_log(recovery: &Recovery, group: GroupId, replica: ReplicaId) -> ReplicaLog {
    let mut log = ReplicaLog {
        group: group.0,
        replica: replica.0,
        last: recovery.storage.log.last_log_id(group).as_ref().map(log_id_to_wire),
        // The time only informs the operator, so an unreadable one does not stop a recovery.
        last_entry_ms: recovery.storage.store.last_stamp_ms(group).unwrap_or(0),
        ..ReplicaLog::default()
    };
    if let Some(core) = recovery.groups.core(group) {
        log.term = core.vote_term();
        log.voters = membership_to_wire(core.metrics().membership_config.membership()).voters;
    }
    log
}

/// The time of the last command in the log of a group. Unlike a shard, the meta group stores this
/// time nowhere else.
pub(super) async fn last_stamp_ms(log: &LogStore, group: GroupId) -> Option<u64> {
    let last = log.last_log_id(group)?.index;
    let mut reader = log.group(group).ok()?.get_log_reader().await;
    // One by one, because entries can be large.
    for index in (last.saturating_sub(STAMPED_ENTRIES)..=last).rev() {
        let entry = reader.try_get_log_entries(index..=index).await.ok()?.pop()?;
        let stamp_ms = stamp_ms(&entry_to_apply(&entry).payload);
        if stamp_ms != 0 {
            return Some(stamp_ms);
        }
    }
    None
}

/// Probes a node at all its addresses.
pub(super) async fn look_for(links: &Links, node: u32) -> Sighting {
    let ours = links.options().cluster_id.read().clone();
    let mut sighting = Sighting::Silent;
    for presence in links.presence(NodeId(node)).await {
        sighting = match presence {
            Presence::Reply(reply) if reply.node == node && reply.cluster_id == ours => {
                return Sighting::Running(reply);
            }
            Presence::Failure(why) => Sighting::Unclear(why),
            Presence::Reply(reply) if !reply.cluster_id.is_empty() && reply.cluster_id != ours => {
                Sighting::Unclear("a node of another ranch answers at its address".to_owned())
            }
            Presence::Reply(reply)
                if reply.node == node && matches!(sighting, Sighting::Silent) =>
            {
                Sighting::Empty
            }
            // If another node has the address now, the node that was looked for is not there.
            Presence::Reply(_) | Presence::Silent => sighting,
        };
    }
    sighting
}

/// Surveys all survivors, which include this node. Fails with a message for the operator.
pub(super) async fn collect(
    recovery: &Recovery,
    survivors: &[u32],
    request: &SurveyRequest,
) -> Result<Vec<Survey>, String> {
    collect_each(recovery, survivors, request).await.into_iter().collect()
}

/// As [`collect`], for a request that changes nothing and names no age. A busy node can lose its
/// link briefly, and the error would advise giving that node up.
pub(super) async fn collect_patiently(
    recovery: &Recovery,
    survivors: &[u32],
    request: &SurveyRequest,
) -> Result<Vec<Survey>, String> {
    let began = Instant::now();
    loop {
        let surveys = collect(recovery, survivors, request).await;
        if surveys.is_ok() || began.elapsed() >= PATIENCE {
            return surveys;
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// As [`collect`], with a result for each survivor.
pub(super) async fn collect_each(
    recovery: &Recovery,
    survivors: &[u32],
    request: &SurveyRequest,
) -> Vec<Result<Survey, String>> {
    let surveys = survivors.iter().map(|&node| async move {
        let survey = if node == recovery.cluster.node.0 {
            answer(recovery, request).await
        } else {
            fetch(&recovery.cluster.links, NodeId(node), request).await
        };
        survey.map_err(|error| failure(&recovery.cluster.directory(), node, &error))
    });
    join_all(surveys).await
}

/// Fails with a message for the operator unless a survivor has found all lost nodes silent.
pub(super) fn check_silence(directory: &Directory, survey: &Survey) -> Result<(), String> {
    if !survey.answering.is_empty() {
        return Err(not_lost(directory, &survey.answering));
    }
    survey.unclear.first().cloned().map_or(Ok(()), Err)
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
        Some(reply::Body::Survey(survey)) => Ok(survey),
        _ => Err(ShardError::invalid("not a survey")),
    }
}

/// Explains why a survivor cannot take part.
pub(super) fn failure(directory: &Directory, node: u32, error: &ShardError) -> String {
    let name = names(directory, &[node]);
    format!("{name} does not answer ({error}): start it with this binary, or add it to --lost")
}

/// The error message for nodes that the operator has declared lost, but that respond.
pub(super) fn not_lost(directory: &Directory, nodes: &[u32]) -> String {
    let names = names(directory, nodes);
    format!("not lost, because it answers: {names}; stop it for good, or omit it from --lost")
}

/// The error message for a node whose probe has failed for a reason other than silence.
pub(super) fn not_silent(directory: &Directory, node: u32, why: &str) -> String {
    let name = names(directory, &[node]);
    format!(
        "{name} may be running, so it does not count as lost: {why}. Check --config, [tls] and the \
         certificates, or stop that process"
    )
}

pub(super) fn names(directory: &Directory, nodes: &[u32]) -> String {
    let name = |id: &u32| match directory.nodes.get(&NodeId(*id)) {
        Some(node) => node.name.clone(),
        None => format!("node {id}"),
    };
    nodes.iter().map(name).collect::<Vec<_>>().join(", ")
}

//! `ranch recover` on a stopped node, for a meta group without a majority.
//!
//! The command only copies the node's data and stores the plan. The node checks the plan again
//! when it starts, and carries it out with the other survivors, whose logs may be more advanced.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use futures_util::future::LocalBoxFuture;
use futures_util::future::join_all;
use ranch_config::NodeConfig;
use ranch_net::link::{Lane, Links};
use ranch_platform::atomic_file::sync_dir;
use ranch_proto::directory::Directory;
use ranch_proto::schema::{LogId, RecoveryPlan, ReplicaLog, ReplicaSet, Survey, SurveyRequest};
use ranch_proto::{GroupId, NodeId, ReplicaId};

use super::fence::Fence;
use super::prepared::{self, PreparedPlan};
use super::survey::Sighting;
use super::{plan, survey};
use crate::calls::now_ms;
use crate::error::NodeError;
use crate::membership::removed_node;
use crate::options::NodeOptions;
use crate::storage::identity::{Identity, file_error};
use crate::storage::stopped::StoppedNode;

/// The files and folders of a data directory that a recovery changes, or that must stay consistent
/// with the changed ones.
const KEPT: [&str; 5] = ["log", "state", "identity.toml", "replicas.toml", "recovery.toml"];
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a recovery is not possible on this node.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error("no node is named {name}: the ranch has {known}")]
    UnknownNode { name: String, known: String },
    #[error("{reason}")]
    Refused { reason: String },
    #[error(
        "the meta group keeps its majority with {nodes}, so nothing was changed: start these \
         nodes, then recover shards without a majority with `ranch recover --lost NODE,NODE`"
    )]
    HasMajority { nodes: String },
    #[error(
        "{name} runs without data. If its disk is lost, name all lost nodes: --lost {lost}. \
         Otherwise, start it with its data directory"
    )]
    Empty { name: String, lost: String },
    #[error(
        "the recovery that has declared the nodes {lost:?} lost has taken effect on {name}, and \
         cannot be cancelled; see docs/how-to/recovery.md"
    )]
    TakenEffect { name: String, lost: Vec<u32> },
}

/// A planned recovery. The node cannot start while this value exists.
pub struct OfflineRecovery {
    node: StoppedNode,
    /// An earlier command has kept a copy of the data, and its recovery has not ended.
    is_repeated: bool,
    /// The directory after applying all entries in the node's log.
    pub directory: Directory,
    pub plan: RecoveryPlan,
    /// The survivors that do not run. The plan does not know how advanced their replicas are.
    pub stopped_survivors: Vec<u32>,
}

impl OfflineRecovery {
    /// Plans a recovery without changing anything. `lost` has names or ids; if it is empty, all
    /// silent nodes are lost. Blocks on the disk.
    #[inline(never)]
    pub fn plan<'a>(
        options: &'a NodeOptions,
        lost: &'a [String],
    ) -> LocalBoxFuture<'a, Result<Self, RecoveryError>> {
        Box::pin(Self::survey_and_plan(options, lost))
    }

    async fn survey_and_plan(
        options: &NodeOptions,
        lost: &[String],
    ) -> Result<Self, RecoveryError> {
        let own = NodeId(options.node.id);
        let node = StoppedNode::open(&options.node)?;
        node.check_usable()?;
        let (fence, directory) = (Fence::open(&node.dir)?, node.directory()?);
        let links = crate::node::links(options);
        links.options().cluster_id.write().clone_from(&node.identity.cluster_id);
        for (id, record) in directory.nodes.iter().filter(|(id, _)| **id != own) {
            links.add_peer(*id, &record.addr);
        }
        links.learn_revocations(&directory);
        fence.disconnect(&links);

        let named = lost.iter().map(|name| find(&directory, name));
        let named = named.collect::<Result<Vec<u32>, _>>()?;
        let began = Instant::now();
        let sightings = look_for_nodes(&links, &directory, &node).await?;
        let is_running = |id: &u32| matches!(sightings.get(id), Some(Sighting::Running(_)));
        let answering: Vec<u32> =
            named.iter().copied().filter(|id| *id == own.0 || is_running(id)).collect();
        if !answering.is_empty() {
            let reason = survey::not_lost(&directory, &answering);
            return Err(RecoveryError::Refused { reason });
        }
        // A repeated command keeps the survivors of the first one.
        let mut earlier = fence.state().survivors;
        earlier.extend(PreparedPlan::load(&node.dir).into_iter().flat_map(|plan| plan.survivors));
        let is_silent = |id: &u32| *id != own.0 && !is_running(id) && !earlier.contains(id);
        let is_lost = |id: &u32| {
            fence.contains(NodeId(*id)) || named.contains(id) || named.is_empty() && is_silent(id)
        };
        let (lost, survivors): (Vec<u32>, Vec<u32>) =
            directory.nodes.keys().map(|id| id.0).partition(is_lost);
        // An empty node cannot take part as a survivor. But its volume may only be unmounted, so
        // the operator must name it.
        let is_empty = |id: &u32| matches!(sightings.get(id), Some(Sighting::Empty));
        let mut gone = lost.clone();
        gone.extend(survivors.iter().copied().filter(is_empty));
        if let Some(id) = gone.iter().find(|id| is_empty(id) && !named.contains(id)) {
            return Err(RecoveryError::Empty {
                name: survey::names(&directory, &[*id]),
                lost: survey::names(&directory, &gone).replace(", ", ","),
            });
        }

        // A node that healing has given up is still a member, but easy to forget. The plan would
        // wait for it until it expires.
        let is_marked = |id: u32| directory.nodes.get(&NodeId(id)).is_some_and(|it| it.lost);
        let forgotten: Vec<u32> =
            survivors.iter().copied().filter(|id| is_silent(id) && is_marked(*id)).collect();
        if !forgotten.is_empty() {
            let absent = survey::names(&directory, &forgotten);
            gone.extend(forgotten);
            let all = survey::names(&directory, &gone).replace(", ", ",");
            let reason = format!(
                "the recovery would wait for {absent}, down since before the majority was lost: \
                 start what still exists, or name all lost nodes: --lost {all}"
            );
            return Err(RecoveryError::Refused { reason });
        }

        let (mut surveys, mut stopped_survivors) = (vec![node.survey()?], Vec::new());
        surveys[0].fenced = fence.state().lost.into_iter().collect();
        for &id in survivors.iter().filter(|id| **id != own.0) {
            if is_running(&id) {
                let survey =
                    fetch_survey(&links, &directory, id, &lost, &surveys[0], began).await?;
                surveys.push(survey);
            } else {
                surveys.push(assumed_survey(&directory, NodeId(id), &surveys[0]));
                stopped_survivors.push(id);
            }
        }
        let asked =
            SurveyRequest { lost: lost.clone(), planned_ms: now_ms(), ..SurveyRequest::default() };
        let mut plan = plan::plan(&directory, &asked, &surveys);
        if lost.is_empty() && survivors.len() == 1 {
            plan = RecoveryPlan::default();
        } else if plan.meta.is_none() && !fence.is_pending() {
            let nodes = survey::names(&directory, &survivors);
            return Err(RecoveryError::HasMajority { nodes });
        }
        Ok(Self { node, is_repeated: !earlier.is_empty(), directory, plan, stopped_survivors })
    }

    /// Prepares the node to recover at its next start. Returns the folder with a copy of its
    /// current data; `None` if an earlier command has made the copy, or if there is nothing to do.
    pub fn carry_out(&self) -> Result<Option<PathBuf>, RecoveryError> {
        let Some(recover) = &self.plan.recover else { return Ok(None) };
        let copy = if self.is_repeated { None } else { Some(keep_copy(&self.node.dir)?) };
        let nodes = self.directory.nodes.keys().map(|id| id.0);
        let survivors = nodes.filter(|id| !recover.lost.contains(id)).collect();
        let plan = PreparedPlan::new(recover.planned_ms, recover.lost.clone(), survivors);
        plan.store(&self.node.dir)?;
        // Root's umask may make the file unreadable for the node, so change its owner. Only root
        // can do that.
        if let Ok(dir) = fs::metadata(&self.node.dir) {
            let _ = chown(self.node.dir.join(prepared::FILE), Some(dir.uid()), Some(dir.gid()));
        }
        Ok(copy)
    }

    /// Deletes the plan that is prepared on a node, which may be running. Returns false if there
    /// is none. Fails if a recovery has taken effect instead.
    pub fn cancel(node: &NodeConfig) -> Result<bool, RecoveryError> {
        let dir = &node.data_dir;
        if !Identity::is_in(dir) {
            return Err(NodeError::NoData { dir: dir.clone() }.into());
        }
        let (was_prepared, fence) = (PreparedPlan::remove(dir)?, Fence::open(dir)?);
        let lost = Vec::from_iter(fence.state().lost);
        if lost.is_empty() || was_prepared && !fence.is_pending() {
            return Ok(was_prepared);
        }
        Err(RecoveryError::TakenEffect { name: node.name.clone(), lost })
    }
}

fn find(directory: &Directory, name: &str) -> Result<u32, RecoveryError> {
    directory.find_any_node(name).map(|id| id.0).ok_or_else(|| {
        let all: Vec<u32> = directory.nodes.keys().map(|id| id.0).collect();
        RecoveryError::UnknownNode { name: name.to_owned(), known: survey::names(directory, &all) }
    })
}

/// Probes the nodes of the directory and of the configuration. Fails if one of them may be running
/// without replying, or if the ranch continues without this node.
async fn look_for_nodes(
    links: &Links,
    directory: &Directory,
    node: &StoppedNode,
) -> Result<BTreeMap<u32, Sighting>, RecoveryError> {
    let own = NodeId(node.identity.node);
    let peers =
        links.peers().into_iter().filter(|(id, _)| !directory.removed_nodes.contains_key(id));
    let probes = peers.map(|(id, _)| async move { (id.0, survey::look_for(links, id.0).await) });
    let sightings = BTreeMap::from_iter(join_all(probes).await);
    for (&id, sighting) in &sightings {
        let reason = match sighting {
            Sighting::Running(reply) if reply.lost => {
                return Err(removed_node::lost_error(own, &node.dir).into());
            }
            Sighting::Running(reply) if reply.removed => {
                return Err(NodeError::Removed { id: own }.into());
            }
            Sighting::Running(_) if !directory.nodes.contains_key(&NodeId(id)) => format!(
                "node {id} runs, and has joined the ranch after the last change that this node \
                 knows: start this node, or run the command on node {id}"
            ),
            Sighting::Unclear(why) => survey::not_silent(directory, id, why),
            Sighting::Running(_) | Sighting::Empty | Sighting::Silent => continue,
        };
        return Err(RecoveryError::Refused { reason });
    }
    if !directory.nodes.contains_key(&own) {
        return Err(NodeError::Removed { id: own }.into());
    }
    Ok(sightings)
}

/// Fails if a running survivor knows something that would make the node drop the plan. `began` is
/// when the command began to probe.
async fn fetch_survey(
    links: &Links,
    directory: &Directory,
    node: u32,
    lost: &[u32],
    own: &Survey,
    began: Instant,
) -> Result<Survey, RecoveryError> {
    if let Some(link) = links.get(NodeId(node), Lane::Data) {
        // Without a connection, the survey reports the error.
        let _ = tokio::time::timeout(CONNECT_TIMEOUT, link.connected()).await;
    }
    // A node behind a firewall seems silent, but its own messages may still arrive.
    let planned_ms_ago = began.elapsed().as_millis() as u64;
    let request = SurveyRequest { lost: lost.to_vec(), planned_ms_ago, ..SurveyRequest::default() };
    let refused = |reason| RecoveryError::Refused { reason };
    let survey = survey::fetch(links, NodeId(node), &request).await;
    let survey = survey.map_err(|error| refused(survey::failure(directory, node, &error)))?;
    survey::check_silence(directory, &survey).map_err(refused)?;
    let sets = survey.replicas.iter().flat_map(|log| &log.voters);
    let unknown = sets
        .flat_map(|set| &set.replicas)
        .map(|replica| ReplicaId(*replica).node())
        .find(|id| !directory.nodes.contains_key(id) && !directory.removed_nodes.contains_key(id));
    // If this node's metadata is the newer one, running the command elsewhere would not help.
    if let Some(id) = unknown.filter(|_| meta_position(&survey) > meta_position(own)) {
        let name = survey::names(directory, &[node]);
        return Err(refused(format!(
            "node {id} has joined after the last change that this node knows: start this node, \
             stop {name}, and run the command there"
        )));
    }
    Ok(survey)
}

/// The end of a survivor's log of the meta group.
fn meta_position(survey: &Survey) -> Option<(u64, u64, u64)> {
    survey.replicas.iter().find(|log| log.group == GroupId::META.0).and_then(plan::position)
}

/// The replicas that the directory assigns to a stopped survivor, with the shortest possible logs.
fn assumed_survey(directory: &Directory, node: NodeId, own: &Survey) -> Survey {
    let log = |group: GroupId, replica: u64, voters| ReplicaLog {
        group: group.0,
        replica,
        last: Some(LogId::default()),
        voters,
        ..ReplicaLog::default()
    };
    let own_meta = own.replicas.iter().find(|log| log.group == GroupId::META.0);
    let meta = directory.replica_on(node).zip(own_meta);
    let meta = meta.map(|(replica, own)| log(GroupId::META, replica.0, own.voters.clone()));
    let shards = directory.shards.iter().filter_map(|(group, shard)| {
        let replica = directory.replica_of(*group, node).filter(|id| id.0 != shard.adding)?;
        Some(log(*group, replica.0, vec![ReplicaSet { replicas: shard.replicas.clone() }]))
    });
    Survey { node: node.0, replicas: meta.into_iter().chain(shards).collect(), ..Survey::default() }
}

/// Copies the data of a node to a new folder in its data directory, and returns that folder.
fn keep_copy(dir: &Path) -> Result<PathBuf, NodeError> {
    let unfinished = dir.join("before-recovery.new");
    let mut number = 1;
    while dir.join(format!("before-recovery-{number}")).exists() {
        number += 1;
    }
    let target = dir.join(format!("before-recovery-{number}"));
    let copy = || {
        if unfinished.exists() {
            fs::remove_dir_all(&unfinished)?;
        }
        fs::create_dir(&unfinished)?;
        for name in KEPT.iter().filter(|name| dir.join(name).exists()) {
            copy_durably(&dir.join(name), &unfinished.join(name))?;
        }
        sync_dir(&unfinished)?;
        fs::rename(&unfinished, &target)?;
        sync_dir(dir)
    };
    if let Err(error) = copy() {
        // The incomplete copy may have filled the disk. The first error matters more.
        let _ = fs::remove_dir_all(&unfinished);
        return Err(file_error("copy this node's data to", &target)(error));
    }
    Ok(target)
}

fn copy_durably(from: &Path, to: &Path) -> io::Result<()> {
    if from.is_dir() {
        fs::create_dir(to)?;
        for entry in fs::read_dir(from)? {
            let name = entry?.file_name();
            copy_durably(&from.join(&name), &to.join(&name))?;
        }
        return sync_dir(to);
    }
    // RocksDB never changes these files, which hold nearly all rows.
    let is_immutable = from.extension().is_some_and(|end| end == "sst" || end == "blob");
    if is_immutable && fs::hard_link(from, to).is_ok() {
        return Ok(());
    }
    fs::copy(from, to)?;
    File::open(to)?.sync_all()
}

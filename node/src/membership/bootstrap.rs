//! How a node becomes a member of a ranch: it bootstraps one together with the other nodes of
//! `ranch.toml`, joins their existing ranch, or continues as the member it already is.
//!
//! Invariant: a ranch is bootstrapped once. The node with the lowest id does so, and only after
//! every other node has said that it holds no data. If that node loses its disk later, it finds the
//! ranch that the others hold, and joins it under a new incarnation. If all nodes lose their
//! disks, their [`MembershipRecord`]s keep them waiting.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::join_all;
use ranch_config::members::Members;
use ranch_config::{Config, NodeConfig, SHARDS_MAX};
use ranch_net::link::Links;
use ranch_placement::place_replicas;
use ranch_proto::api_key::{KeyHash, Secret};
use ranch_proto::schema::{
    Bootstrap, ClusterRecord, JoinNode, MetaStatus, NodeRecord, ProbeReply, ProbeRequest,
    ShardRecord, Sizing, meta_command, record,
};
use ranch_proto::versions::SupportedVersions;
use ranch_proto::{NodeId, ReplicaId, ShardError};
use ranch_store::MetaFeed;

use crate::error::NodeError;
use crate::leader::admin_key::admin_key_record;
use crate::membership::announce::node_record;
use crate::membership::record::MembershipRecord;
use crate::replicas::groups::Groups;
use crate::replicas::proposals::{meta_command, propose_over_link};
use crate::storage::identity::Identity;

/// Time between two rounds of probes.
const INTERVAL: Duration = Duration::from_millis(100);
/// Minimum time between two log lines about waiting.
const LOG_INTERVAL: Duration = Duration::from_secs(5);
/// A new node that meets only unexpected peers for this long concludes that the addresses in
/// `ranch.toml` are wrong.
const MISCONFIGURED_AFTER: Duration = Duration::from_secs(3);
/// Maximum wait for the answer to a probe.
const PROBE_TIMEOUT: Duration = Duration::from_millis(700);
/// Maximum wait for the answer to a proposal.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum nodes for which a new ranch gets shards, because a single node is often joined by more.
const PLANNED_NODES_MIN: usize = 3;
/// Processors of a machine for each shard that it leads by default. The machine also applies two
/// shards as a follower, and writes its log and its files.
const PROCESSORS_PER_LEADER: usize = 4;
/// Maximum shards that a node leads by default.
const LEADERS_MAX: usize = 4;

/// Makes a node a member of a ranch.
pub(crate) struct Bootstrapper<'a> {
    pub(crate) config: &'a Config,
    pub(crate) node: &'a NodeConfig,
    pub(crate) record: &'a MembershipRecord,
    pub(crate) version: &'a str,
    pub(crate) links: &'a Arc<Links>,
    /// Why the node lost its previous data, in the form "its log was …".
    pub(crate) data_loss: String,
}

/// The answers of the machines at the addresses of the other nodes.
#[derive(Default)]
struct Probes {
    expected: BTreeMap<u32, ProbeReply>,
    unexpected: Vec<UnexpectedPeer>,
}

/// A machine that responds at a node's address in `ranch.toml`, but is not that node.
struct UnexpectedPeer {
    /// Error message for the operator.
    message: String,
    has_data: bool,
}

/// What a node does once it has an incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StartMode {
    /// The node bootstraps the ranch, or resumes an interrupted bootstrap.
    Bootstrap,
    /// It is a member of an existing ranch.
    Member,
}

impl Bootstrapper<'_> {
    /// Obtains an incarnation for a node that has none, and returns how the node must start.
    /// Changes `identity` without saving it. If the node is refused, its identity is deleted,
    /// unless an earlier join request got no response: that request may have made the node a
    /// member.
    pub(crate) async fn join_or_bootstrap(
        &self,
        identity: &mut Identity,
    ) -> Result<StartMode, NodeError> {
        if identity.incarnation != 0 {
            // Only the bootstrapping node knows the ranch's id before it has seen the directory.
            let is_unfinished = !identity.settled && !identity.cluster_id.is_empty();
            let bootstraps = identity.incarnation == 1 && self.has_lowest_id() && is_unfinished;
            return Ok(if bootstraps { StartMode::Bootstrap } else { StartMode::Member });
        }
        let mut may_be_member = false;
        let mode = self.wait_for_ranch(identity, &mut may_be_member).await;
        if mode.is_err() && !may_be_member {
            identity.delete();
        }
        mode
    }

    async fn wait_for_ranch(
        &self,
        identity: &mut Identity,
        may_be_member: &mut bool,
    ) -> Result<StartMode, NodeError> {
        let (mut logged, mut met_ranch) = (Instant::now(), Instant::now());
        loop {
            let Probes { expected: probes, unexpected } = self.probe_all().await;
            if probes.values().any(|probe| probe.lost) {
                let reason = format!(
                    "`ranch recover` has declared node {} lost, and ids are not given twice: give \
                     this machine a new id",
                    self.node.id
                );
                return Err(NodeError::Refused { reason });
            }
            if probes.values().any(|probe| probe.removed) {
                return Err(NodeError::Removed { id: NodeId(self.node.id) });
            }
            check_versions(&probes)?;
            check_one_ranch(&probes)?;
            let others = self.config.nodes.len() - 1;
            if probes.values().any(|probe| probe.has_data) {
                met_ranch = Instant::now();
                for peer in unexpected.iter().filter(|_| !*may_be_member) {
                    tracing::warn!("{}", peer.message);
                }
                let joined = self.join(identity).await;
                // A refusal shows that this node is not a member, because a ranch does not refuse a
                // node that it has admitted.
                *may_be_member = joined.is_ok();
                if joined? {
                    return Ok(StartMode::Member);
                }
            } else if self.has_lowest_id() && probes.len() == others && self.may_found() {
                let mut id = [0; 16];
                getrandom::fill(&mut id).map_err(|source| NodeError::Randomness { source })?;
                identity.cluster_id = Bytes::copy_from_slice(&id);
                identity.incarnation = 1;
                return Ok(StartMode::Bootstrap);
            }
            // One unexpected peer may only be an address that was reassigned. If all peers are
            // unexpected, `ranch.toml` is wrong.
            let peer = unexpected.iter().find(|peer| peer.has_data);
            if let Some(peer) = peer.filter(|_| met_ranch.elapsed() > MISCONFIGURED_AFTER) {
                return Err(NodeError::Refused { reason: peer.message.clone() });
            }
            if logged.elapsed() > LOG_INTERVAL {
                logged = Instant::now();
                tracing::info!(
                    answered = probes.len(),
                    others,
                    "waiting for the other nodes of ranch.toml to answer"
                );
                if self.record.exists() {
                    tracing::error!("{}", self.record.advice);
                }
                for peer in &unexpected {
                    tracing::warn!("{}", peer.message);
                }
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// `ranch node forget-cluster` may delete the member list before the record.
    fn may_found(&self) -> bool {
        let key = self.links.options().security.machine_key();
        let key = key.filter(|_| self.config.uses_machine_keys());
        !self.record.exists() && key.is_none_or(|key| !Members::read(&key.dir).all.is_empty())
    }

    fn has_lowest_id(&self) -> bool {
        self.config.nodes.iter().all(|other| other.id >= self.node.id)
    }

    /// Probes all other nodes at once. Those that do not answer are left out.
    async fn probe_all(&self) -> Probes {
        let others = self.config.nodes.iter().filter(|other| other.id != self.node.id);
        let answers = others.map(|other| async move {
            let probe = async {
                let mut client = self.links.client(NodeId(other.id)).await.ok()?;
                let answer = client
                    .probe(ProbeRequest { node: self.node.id, ..ProbeRequest::default() })
                    .await;
                answer
                    .inspect_err(|status| ranch_net::link::warn_refused(NodeId(other.id), status))
                    .ok()
            };
            let timeout = self.links.timeout(NodeId(other.id), PROBE_TIMEOUT);
            let reply = tokio::time::timeout(timeout, probe).await.ok().flatten()?;
            Some((other, reply.into_inner()))
        });
        let mut probes = Probes::default();
        for (other, reply) in join_all(answers).await.into_iter().flatten() {
            match check_peer(&self.config.cluster.name, other, &reply) {
                Ok(()) => {
                    probes.expected.insert(other.id, reply);
                }
                Err(message) => {
                    let has_data = reply.has_data;
                    probes.unexpected.push(UnexpectedPeer { message, has_data });
                }
            }
        }
        probes
    }

    /// The record by which this node announces its changes once it is a member.
    pub(crate) fn announcement(&self, identity: &Identity) -> NodeRecord {
        let key = self.links.options().security.machine_key();
        NodeRecord {
            machine_key: key.map_or_default(|key| key.id.to_string()),
            router_url: self.config.router_url_at(self.node).unwrap_or_default(),
            ..node_record(
                self.node,
                identity.incarnation,
                identity.boot_nonce.clone(),
                self.version,
            )
        }
    }

    /// The record with which this node asks to be admitted.
    pub(crate) fn application(&self, identity: &Identity) -> NodeRecord {
        NodeRecord { data_loss: self.data_loss.clone(), ..self.announcement(identity) }
    }

    /// Asks the ranch to admit this node. Returns `false` if no node could answer yet.
    async fn join(&self, identity: &mut Identity) -> Result<bool, NodeError> {
        let join = JoinNode { node: Some(self.application(identity)), ..JoinNode::default() };
        // All nodes get the same request id, so that the node is admitted once.
        let command = meta_command(meta_command::Action::Join(join));
        for other in self.config.nodes.iter().filter(|other| other.id != self.node.id) {
            let proposal =
                propose_over_link(self.links, NodeId(other.id), command.clone(), PROPOSE_TIMEOUT);
            let result = match proposal.await {
                Ok(result) => result,
                Err(ShardError::Invalid { detail }) => {
                    return Err(NodeError::Refused { reason: detail });
                }
                Err(_) => continue,
            };
            match MetaStatus::try_from(result.status) {
                Ok(MetaStatus::MetaOk) => {
                    let Some(record::Entity::Node(node)) = result.record.and_then(|r| r.entity)
                    else {
                        continue;
                    };
                    identity.incarnation = node.incarnation;
                    return Ok(true);
                }
                Ok(MetaStatus::MetaNotBootstrapped) => {}
                _ => return Err(NodeError::Refused { reason: result.reason }),
            }
        }
        Ok(false)
    }

    /// Bootstraps the ranch: this node becomes the meta group's first member and proposes the
    /// records of nodes and shards. Returns when the directory has them. Can be repeated.
    pub(crate) async fn bootstrap(
        &self,
        groups: &Groups,
        feed: &MetaFeed,
        identity: &Identity,
        admin_key: &Secret,
    ) -> Result<(), NodeError> {
        let Some(meta) = groups.meta() else { return Ok(()) };
        let replica = ReplicaId::new(NodeId(identity.node), identity.incarnation);
        let is_bootstrapped = || feed.directory().read().cluster.is_some();
        let mut salt = [0; 32];
        getrandom::fill(&mut salt).map_err(|source| NodeError::Randomness { source })?;
        while !is_bootstrapped() {
            let probes = self.probe_all().await.expected;
            if probes.len() + 1 == self.config.nodes.len() {
                meta.core().initialize(&[replica]).await?;
                let bootstrap = self.bootstrap_command(identity, &probes, salt, admin_key);
                // The result is ignored: the command is refused while there is no leader, and also
                // if an earlier attempt has succeeded.
                let _ =
                    meta.propose(meta_command(meta_command::Action::Bootstrap(bootstrap))).await;
            }
            tokio::time::sleep(INTERVAL).await;
        }
        Ok(())
    }

    fn bootstrap_command(
        &self,
        identity: &Identity,
        probes: &BTreeMap<u32, ProbeReply>,
        salt: [u8; 32],
        admin_key: &Secret,
    ) -> Bootstrap {
        let version = newest_common_format(probes);
        let sizing = Sizing { nodes: self.config.nodes.len() as u32, ..Sizing::default() };
        let cluster = ClusterRecord {
            cluster_id: identity.cluster_id.clone(),
            name: self.config.cluster.name.clone(),
            key_salt: Bytes::copy_from_slice(&salt),
            version,
            sizing: Some(sizing),
            replicas: self.config.cluster.replicas,
            ..ClusterRecord::default()
        };
        let has_machine_key = self.config.tls.identity_dir.is_some();
        let dir = self.config.tls.identity_dir.as_deref();
        let members = dir.map_or_default(Members::read);
        let nodes = self.config.nodes.iter().map(|node| {
            if has_machine_key && node.id == self.node.id {
                return self.announcement(identity);
            }
            let Some(probe) = probes.get(&node.id) else {
                return node_record(node, 1, identity.boot_nonce.clone(), self.version);
            };
            // The other node announces the version of its binary later, but the formats that it
            // supports must be recorded from the beginning.
            let formats = SupportedVersions::from_wire(probe.versions.as_ref()).formats;
            let member = members.current().find(|it| it.id == node.id);
            NodeRecord {
                format_max: formats.max,
                machine_key: member.map_or_default(|it| it.key.clone()),
                ..node_record(node, 1, probe.boot_nonce.clone(), self.version)
            }
        });
        let zones: Vec<(NodeId, &str)> =
            self.config.nodes.iter().map(|node| (NodeId(node.id), node.zone.as_str())).collect();
        let replicas = self.config.cluster.replicas as usize;
        let count = self.config.cluster.shards.unwrap_or_else(|| {
            let processors = std::thread::available_parallelism().map_or(1, usize::from);
            default_shards(zones.len(), processors)
        });
        let placed = place_replicas(&zones, count, replicas);
        let shards = (1..).zip(placed).map(|(id, nodes)| ShardRecord {
            id,
            replicas: nodes.into_iter().map(|node| ReplicaId::new(node, 1).0).collect(),
            initialized: false,
            ..ShardRecord::default()
        });
        let hash = KeyHash::of(&salt, admin_key.expose());
        let mut key = admin_key_record(Bytes::copy_from_slice(&hash.0), "first".to_owned());
        // Removing the first machine then revokes its admin key, as for any other machine.
        key.nodes.extend(has_machine_key.then_some(self.node.id));
        Bootstrap {
            cluster: Some(cluster),
            nodes: nodes.collect(),
            shards: shards.collect(),
            keys: vec![key],
        }
    }
}

/// The number of shards of a new ranch whose `ranch.toml` names none. With fewer shards, more
/// writes share a log entry, but fewer processors apply them: see docs/decisions/009.
fn default_shards(nodes: usize, processors: usize) -> u32 {
    let leaders = (processors / PROCESSORS_PER_LEADER).clamp(1, LEADERS_MAX);
    ((nodes.max(PLANNED_NODES_MIN) * leaders) as u32).min(SHARDS_MAX)
}

/// The newest format that the binaries of all nodes can write.
fn newest_common_format(probes: &BTreeMap<u32, ProbeReply>) -> u32 {
    let others = probes
        .values()
        .map(|probe| SupportedVersions::from_wire(probe.versions.as_ref()).formats.max);
    others.fold(SupportedVersions::ours().formats.max, u32::min)
}

/// Refuses to start if there are nodes with which this binary cannot work.
fn check_versions(probes: &BTreeMap<u32, ProbeReply>) -> Result<(), NodeError> {
    for (node, probe) in probes {
        let theirs = SupportedVersions::from_wire(probe.versions.as_ref());
        let agreed = SupportedVersions::ours().check_peer(theirs, &format!("of node {node}"));
        agreed.map_err(|error| NodeError::Refused { reason: error.to_string() })?;
    }
    Ok(())
}

/// Checks that the machine at the address of a node is that node of this ranch.
fn check_peer(ranch: &str, node: &NodeConfig, reply: &ProbeReply) -> Result<(), String> {
    let NodeConfig { id, addr, .. } = node;
    if reply.cluster_name != ranch {
        let theirs = &reply.cluster_name;
        return Err(format!(
            "at {addr}, the address of node {id}, is a machine of the ranch `{theirs}`, and this \
             ranch.toml is for `{ranch}`: correct [cluster] name, or the address of node {id}"
        ));
    }
    if reply.node != *id {
        let actual = reply.node;
        return Err(format!(
            "at {addr}, the address of node {id}, is node {actual}: correct the addresses in \
             ranch.toml"
        ));
    }
    Ok(())
}

/// Fails if the probed nodes belong to different ranches with the same name. Otherwise this node
/// would join one of them at random.
fn check_one_ranch(probes: &BTreeMap<u32, ProbeReply>) -> Result<(), NodeError> {
    let mut members = probes.iter().filter(|(_, probe)| !probe.cluster_id.is_empty());
    let Some((first, first_probe)) = members.next() else { return Ok(()) };
    match members.find(|(_, probe)| probe.cluster_id != first_probe.cluster_id) {
        None => Ok(()),
        Some((other, _)) => Err(NodeError::Refused {
            reason: format!(
                "node {first} and node {other} of ranch.toml belong to different ranches: correct \
                 their addresses, or, if one of them is to join, move its data directory away"
            ),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_a_machine_that_is_not_the_configured_node() {
        let node = NodeConfig::local(2);
        let reply = |node, name: &str| {
            let cluster_name = name.to_owned();
            ProbeReply { node, cluster_name, ..ProbeReply::default() }
        };
        assert_eq!(check_peer("ranch", &node, &reply(2, "ranch")), Ok(()));
        let other_ranch = check_peer("ranch", &node, &reply(2, "farm")).unwrap_err();
        assert!(other_ranch.contains(&node.addr) && other_ranch.contains("`farm`"));
        let other_node = check_peer("ranch", &node, &reply(3, "ranch")).unwrap_err();
        assert!(other_node.contains("is node 3: correct the addresses"), "{other_node}");
    }

    #[test]
    fn the_default_number_of_shards_follows_nodes_and_processors() {
        let shards = |(nodes, processors)| default_shards(nodes, processors);
        assert_eq!([(1, 1), (3, 2), (3, 7), (5, 4)].map(shards), [3, 3, 3, 5]);
        assert_eq!([(3, 8), (3, 16), (3, 128), (5, 16)].map(shards), [6, 12, 12, 20]);
        assert_eq!(shards((2_000, 16)), SHARDS_MAX);
    }

    #[test]
    fn refuses_nodes_of_different_ranches() {
        let of = |id: &'static [u8]| ProbeReply {
            cluster_id: Bytes::from_static(id),
            ..ProbeReply::default()
        };
        // Node 2 is new and has no cluster id yet.
        let one = BTreeMap::from([(1, of(b"a")), (2, of(b"")), (3, of(b"a"))]);
        assert!(check_one_ranch(&one).is_ok() && check_one_ranch(&BTreeMap::new()).is_ok());
        let two = BTreeMap::from([(1, of(b"a")), (2, of(b"")), (3, of(b"b"))]);
        let refused = check_one_ranch(&two).unwrap_err().to_string();
        assert!(refused.contains("node 1 and node 3"), "{refused}");
    }
}

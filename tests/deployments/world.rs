//! A model of machines and their clusters. It knows what services and nodes do, but no rule of the
//! plan.

use std::collections::BTreeMap;
use std::rc::Rc;

use ranch::deploy::BinaryVersions;
use ranch_api::admin::{Check, Cluster, Healing, Node, Shard};
use ranch_config::Config;

/// Another program listens on this port, so no router starts.
pub const USED_PORT: u16 = 22;
/// A firewall admits only loopback to this port.
pub const CLOSED_PORT: u16 = 9999;
/// The services may not read this key, so no router starts.
pub const UNREADABLE_KEY: &str = "/etc/ssl/root-only.key";
/// This `log_keep_mb` stands for any setting that only the start of a node rejects.
pub const FATAL_SETTING: u64 = 13;
/// Bytes for replicas on each machine.
pub const CAPACITY: u64 = 6_000;
pub const SHARDS: usize = 6;
/// Requests for the status after which a removal ends.
const REMOVAL_TICKS: u32 = 4;

/// A `ranch.toml`.
#[derive(Debug, PartialEq)]
pub struct File {
    pub text: String,
    pub config: Config,
}

impl File {
    pub fn parse(text: &str) -> Rc<Self> {
        Rc::new(Self { text: text.to_owned(), config: Config::parse(text).unwrap() })
    }

    pub fn port(&self) -> u16 {
        self.config.router.listen.rsplit_once(':').unwrap().1.parse().unwrap()
    }

    pub fn is_public(&self) -> bool {
        self.config.router.listen.starts_with("0.0.0.0:")
    }

    /// Where its router listens on a machine.
    pub fn url(&self, id: u32) -> String {
        if self.is_public() {
            format!("https://10.0.0.{id}:{}", self.port())
        } else {
            format!("http://127.0.0.1:{}", self.port())
        }
    }

    pub fn zone(&self, id: u32) -> Option<&str> {
        self.config.nodes.iter().find(|it| it.id == id).map(|it| it.zone.as_str())
    }

    fn starts_node(&self) -> bool {
        self.config.storage.log_keep_mb != FATAL_SETTING
    }

    pub fn starts_router(&self) -> bool {
        self.port() != USED_PORT && self.config.router.tls_key != Some(UNREADABLE_KEY.into())
    }

    /// Whether a machine with this file serves.
    pub fn works(&self) -> bool {
        self.starts_node() && self.starts_router() && self.port() != CLOSED_PORT
    }
}

/// A running service, with what it has started from.
#[derive(Clone, Debug, PartialEq)]
pub struct Process {
    pub file: Rc<File>,
    pub build: u32,
}

#[derive(Clone, Debug, Default, PartialEq)]
#[allow(clippy::struct_excessive_bools)] // independent facts of a machine
pub struct Host {
    pub is_dead: bool,
    pub file: Option<Rc<File>>,
    pub build: u32,
    pub is_enabled: bool,
    pub node: Option<Process>,
    pub router: Option<Process>,
    /// Whether the file was installed after the node had started.
    pub is_edited: bool,
    /// The index of the cluster whose data it has.
    pub cluster: Option<usize>,
    pub has_left: bool,
    pub secret: Option<String>,
    pub has_drain_note: bool,
}

impl Host {
    fn process(&self, starts: fn(&File) -> bool) -> Option<Process> {
        self.file.clone().filter(|it| starts(it)).map(|file| Process { file, build: self.build })
    }

    pub fn restart_node(&mut self) {
        self.node = self.process(File::starts_node).filter(|_| !self.has_left);
        self.is_edited = false;
    }

    pub fn restart_router(&mut self) {
        self.router = self.process(File::starts_router);
    }

    pub fn restart(&mut self) {
        self.restart_node();
        self.restart_router();
    }

    pub fn stop(&mut self) {
        (self.node, self.router) = (None, None);
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Member {
    /// The ticks until it has left.
    pub leaving: Option<u32>,
    pub is_draining: bool,
    pub is_replaced: bool,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Ranch {
    pub name: String,
    pub members: BTreeMap<u32, Member>,
    pub removed: Vec<u32>,
    pub replicas: u32,
    /// What `ranch cluster set --replace-dead-after` has set.
    pub delay_s: Option<u64>,
    pub secret: String,
    pub shard_bytes: u64,
    pub shards: Vec<Vec<u32>>,
}

impl Ranch {
    /// Deals the replicas to the nodes that stay.
    pub fn place(&mut self) {
        let stays = |member: &Member| member.leaving.is_none() && !member.is_replaced;
        let nodes: Vec<_> = self.members.iter().filter(|it| stays(it.1)).map(|it| *it.0).collect();
        let (copies, mut next) = (nodes.len().min(self.replicas as usize), nodes.iter().cycle());
        self.shards = (0..SHARDS).map(|_| next.by_ref().take(copies).copied().collect()).collect();
    }

    pub fn bytes_on(&self, id: u32) -> u64 {
        self.shards.iter().filter(|it| it.contains(&id)).count() as u64 * self.shard_bytes
    }

    /// Whether a node has more data than `before`, and less than a fifth of its disk left.
    pub fn is_fuller_than(&self, before: &Self) -> bool {
        let is_fuller = |id: &u32| self.bytes_on(*id) > before.bytes_on(*id).max(CAPACITY * 4 / 5);
        before.members.keys().any(is_fuller)
    }

    pub fn begin_removal(&mut self, id: u32) {
        self.members.get_mut(&id).unwrap().leaving.get_or_insert(REMOVAL_TICKS);
    }

    /// The voters of the meta group, and of each shard.
    fn groups(&self) -> Vec<Vec<u32>> {
        let meta = self.members.iter().filter(|it| !it.1.is_replaced).map(|it| *it.0).collect();
        std::iter::once(meta).chain(self.shards.iter().cloned()).collect()
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct World {
    /// By the id of the node that belongs on it.
    pub hosts: BTreeMap<u32, Host>,
    pub clusters: Vec<Ranch>,
}

impl World {
    pub fn host(&mut self, id: u32) -> &mut Host {
        self.hosts.entry(id).or_default()
    }

    pub fn is_up(&self, id: u32) -> bool {
        self.hosts.get(&id).is_some_and(|it| it.node.is_some())
    }

    /// Whether every group keeps a majority if these nodes stop too.
    pub fn survives(&self, cluster: &Ranch, stopped: &[u32]) -> bool {
        cluster.groups().iter().all(|group| self.leader(group, stopped).is_some())
    }

    fn leader(&self, group: &[u32], stopped: &[u32]) -> Option<u32> {
        let up = || group.iter().copied().filter(|it| self.is_up(*it) && !stopped.contains(it));
        up().next().filter(|_| up().count() * 2 > group.len())
    }

    fn meta_leader(&self, cluster: &Ranch) -> Option<u32> {
        self.leader(&cluster.groups()[0], &[])
    }

    /// The healing delay in effect.
    pub fn delay_s(&self, cluster: &Ranch) -> Option<u64> {
        let leader = self.hosts[&self.meta_leader(cluster)?].node.as_ref()?;
        Some(cluster.delay_s.unwrap_or(leader.file.config.placement.replace_dead_after_s))
    }

    /// Lets time pass: new nodes join or found a cluster, and removals advance.
    pub fn tick(&mut self) {
        for id in Vec::from_iter(self.hosts.keys().copied()) {
            self.enrol(id);
        }
        for index in 0..self.clusters.len() {
            if !self.survives(&self.clusters[index], &[]) {
                continue;
            }
            let cluster = &mut self.clusters[index];
            for id in Vec::from_iter(cluster.members.keys().copied()) {
                let Some(ticks) = &mut cluster.members.get_mut(&id).unwrap().leaving else {
                    continue;
                };
                *ticks -= 1;
                if *ticks == 0 {
                    cluster.members.remove(&id);
                    cluster.removed.push(id);
                    cluster.place();
                    let host = self.hosts.get_mut(&id).unwrap();
                    (host.has_left, host.node) = (host.node.is_some(), None);
                }
            }
        }
    }

    fn enrol(&mut self, id: u32) {
        let host = &self.hosts[&id];
        let (Some(node), Some(secret), None) = (&host.node, &host.secret, host.cluster) else {
            return;
        };
        let (config, secret) = (node.file.config.clone(), secret.clone());
        let listed = || config.nodes.iter().map(|it| self.hosts.get(&it.id));
        // A member admits only the nodes in its own file.
        let admitting = listed().flatten().filter(|it| it.node.is_some()).find_map(|other| {
            let cluster = &self.clusters[other.cluster?];
            let admits = other.file.as_ref()?.zone(id).is_some()
                && (&cluster.name, &cluster.secret) == (&config.cluster.name, &secret)
                && self.meta_leader(cluster).is_some();
            other.cluster.filter(|_| admits)
        });
        let is_new =
            |it: &Host| it.node.is_some() && it.cluster.is_none() && it.secret == host.secret;
        let (index, ids) = match admitting {
            Some(index) => (index, vec![id]),
            None if listed().all(|it| it.is_some_and(is_new)) => {
                let (name, replicas) = (config.cluster.name.clone(), config.cluster.replicas);
                self.clusters.push(Ranch { name, replicas, secret, ..Ranch::default() });
                (self.clusters.len() - 1, config.nodes.iter().map(|it| it.id).collect())
            }
            None => return,
        };
        for id in ids {
            self.host(id).cluster = Some(index);
            self.clusters[index].members.insert(id, Member::default());
        }
        self.clusters[index].place();
    }

    /// The status according to a machine's router.
    pub fn status(&self, at: u32) -> Option<Cluster> {
        let host = self.hosts.get(&at).filter(|it| it.router.is_some())?;
        let cluster =
            Some(&self.clusters[host.cluster?]).filter(|it| it.members.contains_key(&at))?;
        let node = |(&id, member): (&u32, &Member)| Node {
            id,
            name: format!("ranch{id}"),
            addr: format!("10.0.0.{id}:7100"),
            state: if self.is_up(id) { "up" } else { "down" }.to_owned(),
            duty: match member {
                Member { leaving: Some(_), .. } => "leaving",
                Member { is_draining: true, .. } => "draining",
                Member { is_replaced: true, .. } => "replaced",
                _ => "serving",
            }
            .to_owned(),
            ..Node::default()
        };
        let mut groups = (0..).zip(cluster.groups()).map(|(id, replicas)| Shard {
            id,
            leader: self.leader(&replicas, &[]),
            voters: replicas.iter().map(|it| format!("{it}.1")).collect(),
            replicas,
            ..Shard::default()
        });
        let mut status = Cluster {
            name: Some(cluster.name.clone()),
            nodes: cluster.members.iter().map(node).collect(),
            meta: groups.next(),
            shards: groups.collect(),
            healing: self.delay_s(cluster).map(|delay_s| Healing { delay_s, ..Healing::default() }),
            replicas: cluster.replicas,
            cluster_version: BinaryVersions::ours().formats.max,
            ..Cluster::default()
        };
        for id in cluster.members.keys().filter(|id| !self.is_up(**id)) {
            status.report(Check::NODE_DOWN, format!("ranch{id} does not answer"));
        }
        Some(status)
    }
}

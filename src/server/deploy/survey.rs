//! What a deployment finds on the machines. The plan depends on nothing else but the file.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Write as _;

use ranch_api::admin::{Cluster, ClusterPlan, ClusterResponse, Node};
use ranch_config::{Config, NodeConfig};

use super::declared::Current;
use crate::server::upgrade::binary::BinaryVersions;

#[derive(Default)]
pub struct Survey {
    /// The listed machines, except the skipped ones.
    pub machines: Vec<Machine>,
    /// The sizes of the disks and the shards, if the cluster runs.
    pub sizes: Option<ClusterPlan>,
    pub declared: Current,
}

/// The output of a step, in which each line begins with the name of a fact.
#[derive(Debug, Default)]
pub struct Facts(BTreeMap<String, String>);

impl Facts {
    pub fn parse(printed: &str) -> Self {
        let mut facts = BTreeMap::<String, String>::new();
        for line in printed.lines() {
            let (name, text) = line.split_once(' ').unwrap_or((line, ""));
            let _ = writeln!(facts.entry(name.to_owned()).or_default(), "{text}");
        }
        Self(facts)
    }

    pub fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// The text of a fact; empty if it is missing.
    pub fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", |text| text.trim())
    }
}

/// A listed node, and what `deploy_survey` has found on its machine.
#[derive(Debug)]
pub struct Machine {
    pub node: NodeConfig,
    pub facts: Facts,
    /// Its `ranch.toml`, if that is valid.
    pub installed: Option<Config>,
    /// The cluster as its own router shows it.
    pub status: Option<Cluster>,
}

impl Machine {
    pub fn new(node: NodeConfig, facts: Facts) -> Self {
        let installed = facts.has("config").then(|| Config::parse(facts.get("config")).ok());
        let status = parse_status(facts.get("status"));
        Self { node, facts, installed: installed.flatten(), status }
    }

    /// The node as ssh needs it, with the process id at the time of the survey.
    pub fn target(&self) -> Node {
        Node { pid: self.facts.get("pid").parse().ok(), ..target(&self.node) }
    }

    /// Whether its data directory belongs to a cluster.
    pub fn is_member(&self) -> bool {
        self.facts.has("cluster")
    }

    /// The versions of its installed binary.
    pub fn versions(&self) -> Option<BinaryVersions> {
        serde_json::from_str(self.facts.get("versions")).ok()
    }

    /// Whether its node runs, but the router beside it does not listen.
    pub fn lacks_router(&self) -> bool {
        let own = self.installed.as_ref().and_then(|it| entry(it, self.node.id));
        let is_embedded = own.unwrap_or(&self.node).listen.is_some();
        self.facts.has("pid") && !self.facts.has("router") && !is_embedded
    }

    /// A configuration with the variables that override it on this machine.
    pub fn effective<'a>(&self, config: &'a Config) -> Cow<'a, Config> {
        let variables = self.facts.get("variable");
        let lookup = |name: &str| {
            let value = variables.lines().find_map(|it| it.strip_prefix(name)?.strip_prefix('='));
            value.map(str::to_owned)
        };
        let overridden = (!variables.is_empty()).then(|| config.clone().with_environment(&lookup));
        overridden.and_then(Result::ok).map_or(Cow::Borrowed(config), Cow::Owned)
    }

    /// The configuration that its services start with, if it is a member.
    pub fn current(&self) -> Option<Cow<'_, Config>> {
        Some(self.effective(self.installed.as_ref().filter(|_| self.is_member())?))
    }

    /// Its own file, in which only the other nodes are those of `config`.
    pub fn with_nodes_of(&self, config: &Config) -> Option<String> {
        let own = entry(self.installed.as_ref()?, self.node.id);
        // Up to 0.9.0, no two nodes may have the same directory.
        let others = config.nodes.iter().filter(|it| it.id != self.node.id).map(|it| {
            let is_shared = config.nodes.iter().any(|n| n.id != it.id && n.data_dir == it.data_dir);
            let data_dir = if is_shared { it.data_dir.join(&it.name) } else { it.data_dir.clone() };
            NodeConfig { data_dir, ..it.clone() }
        });
        let nodes: Vec<_> = own.cloned().into_iter().chain(others).collect();
        let mut file: toml::Table = self.facts.get("config").parse().ok()?;
        file.insert("node".to_owned(), toml::Value::try_from(nodes).ok()?);
        toml::to_string(&file).ok()
    }

    /// A node with an embedded router needs no other.
    pub fn units(&self) -> &'static str {
        if self.node.listen.is_some() { "ranch-node" } else { "ranch-node ranch-router" }
    }
}

/// The `[[node]]` with this id.
pub fn entry(config: &Config, id: u32) -> Option<&NodeConfig> {
    config.nodes.iter().find(|it| it.id == id)
}

pub fn target(node: &NodeConfig) -> Node {
    Node { id: node.id, name: node.name.clone(), addr: node.addr.clone(), ..Node::default() }
}

pub fn parse_status(json: &str) -> Option<Cluster> {
    let cluster = serde_json::from_str::<ClusterResponse>(json).ok()?.cluster;
    cluster.name.is_some().then_some(cluster)
}

/// Whether the cluster metadata can change. A router that is cut off sees no leader.
pub fn has_leader(cluster: &Cluster) -> bool {
    cluster.meta.as_ref().is_some_and(|meta| meta.leader.is_some())
}

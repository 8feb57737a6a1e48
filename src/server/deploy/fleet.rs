//! The machines of a deployment: what they have, and the cluster as their `ranch` shows it.
//!
//! Administrative commands run on a machine. So the operator's computer needs neither an admin key
//! nor a route to a router.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use ranch_api::admin::{Cluster, ClusterResponse, Node, NodeResponse};
use ranch_cli::error::CliError;
use ranch_cli::restart::Admin;
use ranch_config::{Config, NodeConfig};
use ranch_machines::ssh::{Ssh, SshError};
use ranch_terminal::{notice, text};

use super::DeployError;
use crate::server::upgrade::binary::Binary;
use crate::server::upgrade::remote::{Remote, STEP_TIMEOUT, without_pid};

/// Maximum number of machines that work concurrently.
const CONCURRENCY: usize = 8;
/// Maximum time for the first login, in which ssh may ask about the host's key.
const GREETING_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum time for an administrative command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(75);

macro_rules! units {
    ($($path:literal: $file:literal,)+) => {
        [$(($path, include_str!(concat!("../../../deploy/", $file)))),+]
    };
}

/// The files that `scripts/install` also installs, by their paths below the prefix.
const UNITS: &[(&str, &str)] = &units! {
    "lib/systemd/system/ranch-node.service": "ranch-node.service",
    "lib/systemd/system/ranch-router.service": "ranch-router.service",
    "lib/systemd/system/ranch-backup.service": "ranch-backup.service",
    "lib/systemd/system/ranch-backup.timer": "ranch-backup.timer",
    "lib/systemd/system/ranch-backup-due.service": "ranch-backup-due.service",
    "lib/systemd/system/ranch-backup-due.timer": "ranch-backup-due.timer",
    "lib/sysusers.d/ranch.conf": "ranch.sysusers.conf",
    "lib/tmpfiles.d/ranch.conf": "ranch.tmpfiles.conf",
};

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
}

impl Machine {
    /// The node as ssh needs it, with the process id at the time of the survey.
    pub fn target(&self) -> Node {
        Node { pid: self.facts.get("pid").parse().ok(), ..target(&self.node) }
    }

    /// Whether its data directory belongs to a cluster.
    pub fn is_member(&self) -> bool {
        self.facts.has("cluster")
    }

    pub fn installed(&self) -> Option<Config> {
        Config::parse(self.facts.get("config")).ok().filter(|_| self.facts.has("config"))
    }

    /// Its own file, in which only the other nodes are those of `config`.
    pub fn with_nodes_of(&self, config: &Config) -> Option<String> {
        let mut nodes = self.installed()?.nodes;
        nodes.retain(|it| it.id == self.node.id);
        nodes.extend(config.nodes.iter().filter(|it| it.id != self.node.id).cloned());
        let mut file: toml::Table = self.facts.get("config").parse().ok()?;
        file.insert("node".to_owned(), toml::Value::try_from(nodes).ok()?);
        toml::to_string(&file).ok()
    }

    pub fn status(&self) -> Option<Cluster> {
        parse_status(self.facts.get("status"))
    }

    /// A node with an embedded router needs no other.
    pub fn units(&self) -> &'static str {
        if self.node.listen.is_some() { "ranch-node" } else { "ranch-node ranch-router" }
    }
}

pub fn target(node: &NodeConfig) -> Node {
    Node { id: node.id, name: node.name.clone(), addr: node.addr.clone(), ..Node::default() }
}

fn parse_status(json: &str) -> Option<Cluster> {
    let cluster = serde_json::from_str::<ClusterResponse>(json).ok()?.cluster;
    cluster.name.is_some().then_some(cluster)
}

/// Runs a task for each item concurrently, and returns the results in order.
pub async fn for_all<I, T>(
    items: impl IntoIterator<Item = I>,
    task: impl AsyncFn(I) -> Result<T, CliError>,
) -> Result<Vec<T>, CliError> {
    stream::iter(items).map(|item| task(item)).buffered(CONCURRENCY).try_collect().await
}

pub struct Fleet<'a> {
    pub config: &'a Config,
    pub ssh: Ssh,
    pub remote: Remote<'a>,
    /// The index of the machine that runs the next administrative command.
    asked: Cell<usize>,
}

impl<'a> Fleet<'a> {
    pub fn new(config: &'a Config, text: &str, ssh: Ssh, binary: &'a Binary, wait_s: u64) -> Self {
        let mut script = format!("config() {{ printf %s {}; }}\n", text::quoted(text));
        script += "each_unit() {\n";
        for (path, text) in UNITS {
            let _ = writeln!(script, "$1 {path} {}", text::quoted(text));
        }
        script += concat!("}\n", include_str!("deploy.sh"));
        let remote = Remote::new(ssh.clone(), binary, wait_s).with_deployment(script);
        Self { config, ssh, remote, asked: Cell::new(0) }
    }

    /// Logs in to a machine without retries, because its address may be wrong.
    pub async fn greet(&self, node: &Node) -> Result<Facts, SshError> {
        let printed = self.remote.step_once(node, "deploy_greet", &[], GREETING_TIMEOUT).await?;
        Ok(Facts::parse(&printed))
    }

    pub async fn survey(&self, checksum: &str) -> Result<Vec<Machine>, CliError> {
        for_all(&self.config.nodes, async |node: &NodeConfig| {
            let mut machine = Machine { node: node.clone(), facts: Facts::default() };
            machine.facts = self.step(&machine, "deploy_survey", &[("CHECKSUM", checksum)]).await?;
            Ok(machine)
        })
        .await
    }

    pub async fn step(
        &self,
        machine: &Machine,
        step: &str,
        variables: &[(&str, &str)],
    ) -> Result<Facts, CliError> {
        let identity_dir = self.config.tls.identity_dir.clone().unwrap_or_default();
        let common = [
            ("DATA_DIR", &*machine.node.data_dir.to_string_lossy()),
            ("IDENTITY_DIR", &identity_dir.to_string_lossy()),
        ];
        let (node, all) = (without_pid(&machine.target()), [variables, &common].concat());
        Ok(Facts::parse(&self.remote.step(&node, step, &all, STEP_TIMEOUT).await?))
    }

    /// Copies the binary to a machine and checks it there, without changing what it runs.
    pub async fn stage(&self, machine: &Machine) -> Result<(), CliError> {
        let node = machine.target();
        self.remote.step(&node, "prepare", &[], STEP_TIMEOUT).await?;
        if !machine.facts.has("has_binary") {
            self.remote.upload(&node).await?;
        }
        let data_dir = machine.node.data_dir.to_string_lossy();
        let variables = [("DATA_DIR", &*data_dir), ("NODE_UNIT", "ranch-node")];
        let facts = Facts::parse(&self.remote.inspect(&node, "deploy_inspect", &variables).await?);
        for finding in facts.get("findings").lines().filter(|line| !line.is_empty()) {
            notice(&format!("{}: {finding}", node.name));
        }
        Ok(())
    }

    /// Runs `ranch` on one machine, and returns its output unless that is empty.
    pub async fn ask_at(
        &self,
        node: &NodeConfig,
        command: &str,
        argument: &str,
    ) -> Result<String, CliError> {
        let (node, variables) = (target(node), [("COMMAND", command), ("ARGUMENT", argument)]);
        let printed = self.remote.step_once(&node, "deploy_ask", &variables, COMMAND_TIMEOUT);
        let facts = Facts::parse(&printed.await?);
        if facts.get("output").is_empty() {
            let reason = facts.get("errors").trim_start_matches("ranch: ").to_owned();
            return Err(DeployError::Refused { name: node.name, reason }.into());
        }
        Ok(facts.get("output").to_owned())
    }

    /// Runs `ranch` on the first machine where it gives a usable result. Any may be restarting.
    pub async fn ask<T>(
        &self,
        command: &str,
        argument: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<T, CliError> {
        let (nodes, mut first_error) = (&self.config.nodes, None);
        for _ in nodes {
            let node = &nodes[self.asked.get()];
            match self.ask_at(node, command, argument).await.map(|it| parse(&it)) {
                Ok(Some(result)) => return Ok(result),
                Ok(None) => {}
                Err(error) => first_error = first_error.or(Some(error)),
            }
            self.asked.set((self.asked.get() + 1) % nodes.len());
        }
        Err(first_error.unwrap_or_else(|| DeployError::NoLeader.into()))
    }

    pub async fn status_at(&self, node: &NodeConfig) -> Result<Cluster, CliError> {
        let status = parse_status(&self.ask_at(node, "status --json", "").await?);
        Ok(status.filter(has_leader).ok_or(DeployError::NoLeader)?)
    }
}

/// Whether the cluster metadata can change. A router that is cut off sees no leader.
pub fn has_leader(cluster: &Cluster) -> bool {
    cluster.meta.as_ref().is_some_and(|meta| meta.leader.is_some())
}

impl Admin for Fleet<'_> {
    fn ask_status(&self, _: bool) -> LocalBoxFuture<'_, Result<Cluster, CliError>> {
        Box::pin(async move {
            let led = |json: &str| parse_status(json).filter(has_leader);
            match self.ask("status --json", "", led).await {
                Ok(cluster) => Ok(cluster),
                // Without a leader, the status still says which node is down.
                Err(_) => self.ask("status --json", "", parse_status).await,
            }
        })
    }

    fn act<'a>(
        &'a self,
        name: &'a str,
        action: &'a str,
    ) -> LocalBoxFuture<'a, Result<NodeResponse, CliError>> {
        Box::pin(async move {
            let command = format!("node {action} --json");
            self.ask(&command, name, |json| serde_json::from_str(json).ok()).await
        })
    }
}

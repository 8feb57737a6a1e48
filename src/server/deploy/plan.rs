//! Compares the file with the machines, and decides what to do or why nothing can be done.
//!
//! The plan depends only on what the machines have now. So a repeated command continues wherever an
//! earlier one has ended.

use ranch_api::admin::{Cluster, Node};
use ranch_config::members::{Member, Members};
use ranch_config::{Config, is_loopback};
use serde::Serialize;

use super::fleet::{Machine, has_leader};
use crate::server::upgrade::binary::BinaryVersions;

/// Why a machine cannot be made to match the file.
#[derive(Debug, thiserror::Error)]
pub enum Obstacle {
    #[error("its addr is on loopback: list the machine's address, or use `ranch up`")]
    Loopback,
    #[error("its data_dir must be an absolute path of plain characters, as in /var/lib/ranch/NAME")]
    DataDir,
    #[error("its architecture is {found}, but this binary is for {}", std::env::consts::ARCH)]
    Architecture { found: String },
    #[error(
        "this machine belongs to another cluster ({sign}): correct the file, or remove the machine \
         from that cluster and run `ranch reset` there"
    )]
    OtherCluster { sign: String },
    #[error("this machine has left a cluster: run `ranch reset` there, and give it a new id")]
    HasLeft,
    #[error("its id belonged to a removed node: choose one that has never been used")]
    UsedId,
    #[error("its key is revoked: delete its [[node]], or readmit it with an empty disk")]
    Revoked,
    #[error("it is node {id} named {name}, and keeps both until its removal and a `ranch reset`")]
    Renamed { id: u32, name: String },
    #[error("its data is in {dir}: list that as data_dir, because this command moves no data")]
    DataElsewhere { dir: String },
    #[error("this machine has a node's data in {dir}: correct addr or data_dir in the file")]
    OtherData { dir: String },
    #[error(
        "it was set up before, but no machine has the cluster's data: mount the volumes. To start \
         afresh, run `ranch node forget-cluster` on each machine"
    )]
    NoData,
    #[error(
        "it is a member, but has lost its key: mount its volume. If the disk is lost, run `ranch \
         node readmit {name}` on another machine"
    )]
    LostKey { name: String },
    #[error(
        "this command adds machines only with machine keys: start this one yourself, or switch to \
         machine keys as in docs/how-to/tls.md"
    )]
    NoMachineKeys,
    #[error("this change of [tls] would cut it off from the others: follow docs/how-to/tls.md")]
    OtherTls,
    #[error("its node does not run as the service ranch-node: stop it")]
    NoService,
    #[error("it has the newer version {version}: use that binary, or go back with `ranch upgrade`")]
    Newer { version: String },
    #[error(
        "fewer replicas delete copies of the data: first run `ranch cluster set --replicas {to} \
         --yes` there"
    )]
    FewerReplicas { to: u32 },
    #[error("the number of shards is {shards}, and can only grow")]
    FewerShards { shards: usize },
    #[error("without it, too few nodes remain for `replicas = {replicas}`: list another machine")]
    TooFewNodes { replicas: usize },
}

#[derive(Debug, thiserror::Error)]
#[error("{name}: {obstacle}")]
pub struct Refusal {
    pub name: String,
    pub obstacle: Obstacle,
}

/// What a machine needs, in the order in which that happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    Start,
    Undrain,
    Upgrade,
    Reconfigure,
    Rewrite,
    Join,
    ForgetSecret,
}

impl Action {
    pub fn describe(self) -> &'static str {
        match self {
            Self::Start => "start its services",
            Self::Undrain => "end the drain of an interrupted command",
            Self::Upgrade => "upgrade, with a restart",
            Self::Reconfigure => "apply the settings and units, with a restart",
            Self::Rewrite => "update its ranch.toml, without a restart",
            Self::Join => "install and start",
            Self::ForgetSecret => "delete its join secret",
        }
    }
}

#[derive(Debug)]
pub struct Plan<'a> {
    /// Absent unless a majority is running.
    pub status: Option<Cluster>,
    pub machines: &'a [Machine],
    pub steps: Vec<(&'a Machine, Action)>,
    /// The members that the file does not list.
    pub removals: Vec<Node>,
    /// Flags for `ranch cluster set`.
    pub settings: Vec<String>,
}

/// Checks what the file alone shows.
pub fn check_file(config: &Config) -> Result<(), Refusal> {
    for node in &config.nodes {
        let refuse = |obstacle| Err(Refusal { name: node.name.clone(), obstacle });
        let dir = node.data_dir.to_string_lossy();
        let is_plain = |it: char| it.is_alphanumeric() || "/._-+@".contains(it);
        if is_loopback(&node.addr) {
            return refuse(Obstacle::Loopback);
        }
        let is_absolute = node.data_dir.is_absolute() && node.data_dir.file_name().is_some();
        if !is_absolute || !dir.chars().all(is_plain) {
            return refuse(Obstacle::DataDir);
        }
    }
    Ok(())
}

impl<'a> Plan<'a> {
    pub fn new(config: &Config, machines: &'a [Machine]) -> Result<Self, Refusal> {
        let cluster = Known::new(config, machines);
        let (mut steps, status) = (Vec::new(), cluster.status.as_ref());
        // A machine of another cluster would also cause misleading refusals for the others.
        for check in [Known::check_cluster, Known::check_node, Known::check_change] {
            for machine in machines {
                let name = machine.node.name.clone();
                check(&cluster, machine).map_err(|obstacle| Refusal { name, obstacle })?;
            }
        }
        for machine in machines {
            steps.extend(actions(config, machine).into_iter().map(|action| (machine, action)));
        }
        let is_unlisted = |node: &&Node| config.nodes.iter().all(|it| it.id != node.id);
        let removals: Vec<_> =
            status.iter().flat_map(|it| &it.nodes).filter(is_unlisted).cloned().collect();
        if let (Some(status), Some(Node { name, .. })) = (status, removals.first()) {
            let (replicas, name) = (status.replicas as usize, name.clone());
            if config.nodes.len() < replicas && replicas <= status.nodes.len() {
                return Err(Refusal { name, obstacle: Obstacle::TooFewNodes { replicas } });
            }
        }
        let (replicas, mut settings) = (config.cluster.replicas, Vec::new());
        if status.is_some_and(|it| it.replicas < replicas) {
            settings.push(format!("--replicas {replicas}"));
        }
        let is_more = |shards: &u32| status.is_some_and(|it| it.shards.len() < *shards as usize);
        settings.extend(config.cluster.shards.filter(is_more).map(|it| format!("--shards {it}")));
        Ok(Self { status: cluster.status, machines, steps, removals, settings })
    }

    /// The machines that need one of these actions.
    pub fn needing(&self, actions: &[Action]) -> Vec<&'a Machine> {
        let needs = |machine: &&Machine| {
            self.steps
                .iter()
                .any(|(it, action)| it.node == machine.node && actions.contains(action))
        };
        self.machines.iter().filter(needs).collect()
    }

    /// Whether a member is dead or has lost its disk, so that no other one may restart yet.
    pub fn is_repair(&self) -> bool {
        let joining = self.needing(&[Action::Join]);
        let is_replaced = |node: &Node| {
            self.removals.contains(node) || joining.iter().any(|it| it.node.id == node.id)
        };
        self.status.iter().flat_map(|it| &it.nodes).any(|it| it.state != "up" && is_replaced(it))
    }

    pub fn lines(&self) -> Vec<String> {
        let step =
            |(it, action): &(&Machine, Action)| format!("{}: {}", it.node.name, action.describe());
        let removal = |it: &Node| format!("{}: move its replicas away, and REMOVE it", it.name);
        let settings = self.settings.iter().map(|flag| format!("the cluster: set {flag}"));
        self.steps
            .iter()
            .map(step)
            .chain(self.removals.iter().map(removal))
            .chain(settings)
            .collect()
    }
}

fn actions(config: &Config, machine: &Machine) -> Vec<Action> {
    let has = |fact| machine.facts.has(fact);
    if !machine.is_member() {
        return vec![Action::Join];
    }
    if !has("pid") {
        return vec![Action::Start];
    }
    // The nodes learn about each other from the cluster.
    let own_part = |config: &Config| {
        let nodes = config.nodes.iter().filter(|it| it.id == machine.node.id).cloned().collect();
        Config { nodes, ..config.clone() }
    };
    let has_settings = machine.installed().is_some_and(|it| own_part(&it) == own_part(config));
    let is_enabled = machine.units().split(' ').all(|it| machine.facts.get("enabled").contains(it));
    let is_started = is_enabled && (has("router") || machine.node.listen.is_some());
    let change = if has("other_binary") {
        Some(Action::Upgrade)
    } else if !has_settings || has("other_units") || has("edited") {
        Some(Action::Reconfigure)
    } else {
        has("other_text").then_some(Action::Rewrite)
    };
    // A restart ends that drain itself.
    let is_drained = has("drain") && matches!(change, None | Some(Action::Rewrite));
    let all = [
        (!is_started).then_some(Action::Start),
        is_drained.then_some(Action::Undrain),
        change,
        has("secret").then_some(Action::ForgetSecret),
    ];
    all.into_iter().flatten().collect()
}

/// What the machines together know about the file's cluster.
struct Known<'a> {
    config: &'a Config,
    /// The machine whose cluster most of the listed members share.
    witness: Option<&'a Machine>,
    status: Option<Cluster>,
    members: Vec<Member>,
}

impl<'a> Known<'a> {
    fn new(config: &'a Config, machines: &'a [Machine]) -> Self {
        let peers = |of: &'a Machine| {
            machines.iter().filter(move |it| it.facts.get("cluster") == of.facts.get("cluster"))
        };
        let has_name = |it: &&Machine| other_name(config, it).is_none();
        let members = machines.iter().rev().filter(|it| it.is_member()).filter(has_name);
        let witness = members.max_by_key(|it| peers(it).count());
        let ours = || witness.into_iter().flat_map(peers);
        let with_status = ours().find_map(|it| Some((it, it.status().filter(has_leader)?)));
        // A stopped node's list may be outdated.
        let (lister, status) = with_status.map_or((witness, None), |it| (Some(it.0), Some(it.1)));
        let list = lister.and_then(|it| Members::parse(it.facts.get("members").as_bytes()).ok());
        Self { config, witness, status, members: list.unwrap_or_default().all }
    }

    fn check_cluster(&self, machine: &Machine) -> Result<(), Obstacle> {
        let (facts, node) = (&machine.facts, &machine.node);
        let other = |sign: String| Err(Obstacle::OtherCluster { sign });
        // Only an interrupted deployment leaves a secret on a machine that is not a member.
        let was_set_up = machine.is_member() || (facts.has("enabled") && !facts.has("secret"));
        if facts.has("removed") {
            return Err(Obstacle::HasLeft);
        }
        if let Some(name) = other_name(self.config, machine).filter(|_| was_set_up) {
            return other(format!("its name is {name}"));
        }
        if machine.is_member() {
            let ours = self.witness.filter(|it| it.facts.get("cluster") != facts.get("cluster"));
            return ours.map_or(Ok(()), |it| other(format!("not that of {}", it.node.name)));
        }
        let before = machine.installed().and_then(|it| it.node(&node.name).cloned());
        match before.filter(|it| it.id == node.id) {
            Some(before) if was_set_up && before.data_dir != node.data_dir => {
                Err(Obstacle::DataElsewhere { dir: before.data_dir.display().to_string() })
            }
            // It would count as empty, so its node would restart without the majority check.
            Some(_) if facts.has("other_data") => {
                Err(Obstacle::OtherData { dir: facts.get("other_data").to_owned() })
            }
            Some(_) if was_set_up && self.witness.is_none() && !facts.has("forgotten") => {
                Err(Obstacle::NoData)
            }
            Some(_) if was_set_up => Ok(()),
            None if was_set_up => other("its ranch.toml does not have this node".to_owned()),
            _ if facts.has("other_data") => other(format!("see {}", facts.get("other_data"))),
            _ => Ok(()),
        }
    }

    fn check_node(&self, machine: &Machine) -> Result<(), Obstacle> {
        let (facts, node) = (&machine.facts, &machine.node);
        let nodes = || self.status.iter().flat_map(|it| &it.nodes);
        if let Some(it) = nodes().find(|it| (it.id == node.id) != (it.name == node.name)) {
            return Err(Obstacle::Renamed { id: it.id, name: it.name.clone() });
        }
        if let Some(id) = facts.get("id").parse().ok().filter(|id| *id != node.id) {
            return Err(Obstacle::Renamed { id, name: node.name.clone() });
        }
        let known = nodes().find(|it| it.id == node.id);
        let member = self.members.iter().find(|it| it.id == node.id);
        let has_key = member.is_some_and(|it| !it.key.is_empty() && !it.revoked);
        let readmission = ranch_router::readmission_message(node.id, &node.name);
        let is_readmitted =
            self.status.as_ref().is_some_and(|it| it.problems.contains(&readmission));
        // Its own status has the process id even if the node is not the service.
        let own = machine.status().and_then(|it| it.nodes.into_iter().find(|it| it.id == node.id));
        // An interrupted command's new node may register while the machines are surveyed.
        let is_joining = facts.has("secret");
        if machine.is_member() && self.status.is_some() && known.is_none() && !is_joining {
            Err(Obstacle::HasLeft)
        } else if member.is_some_and(|it| it.removed) {
            Err(Obstacle::UsedId)
        } else if known.is_some_and(|it| it.revoked) && (machine.is_member() || !is_readmitted) {
            Err(Obstacle::Revoked)
        } else if !facts.has("pid") && own.is_some_and(|it| it.state == "up") {
            Err(Obstacle::NoService)
        } else if !self.config.uses_machine_keys() {
            let was_installed = machine.is_member() || (known.is_some() && facts.has("enabled"));
            if was_installed { Ok(()) } else { Err(Obstacle::NoMachineKeys) }
        } else if has_key && !facts.has("key") && !is_joining && !is_readmitted {
            Err(Obstacle::LostKey { name: node.name.clone() })
        } else {
            Ok(())
        }
    }

    fn check_change(&self, machine: &Machine) -> Result<(), Obstacle> {
        let theirs = serde_json::from_str::<BinaryVersions>(machine.facts.get("versions")).ok();
        if let Some(theirs) = theirs.filter(|it| age(it) > age(&BinaryVersions::ours())) {
            return Err(Obstacle::Newer { version: theirs.build() });
        }
        let Some(old) = machine.installed().filter(|_| machine.is_member()) else { return Ok(()) };
        let new = self.config;
        let have_keys =
            !self.members.is_empty() && self.members.iter().all(|it| !it.key.is_empty());
        let drops_ca = old.tls.dir.is_some() && new.tls.dir.is_none();
        if old.encrypts_links() != new.encrypts_links() || (drops_ca && !have_keys) {
            return Err(Obstacle::OtherTls);
        }
        // Without an edit, the file may only be older than a `ranch cluster set`.
        let (Some(status), old, new) = (&self.status, &old.cluster, &new.cluster) else {
            return Ok(());
        };
        let shards = status.shards.len();
        if new.replicas != old.replicas && new.replicas < status.replicas {
            Err(Obstacle::FewerReplicas { to: new.replicas })
        } else if new.shards != old.shards && new.shards.is_some_and(|it| (it as usize) < shards) {
            Err(Obstacle::FewerShards { shards })
        } else {
            Ok(())
        }
    }
}

/// The cluster name in a machine's file, if that is not the wanted one.
fn other_name(config: &Config, machine: &Machine) -> Option<String> {
    machine.installed().map(|it| it.cluster.name).filter(|name| *name != config.cluster.name)
}

/// Orders builds. A version with a suffix, such as `-dev`, precedes its release.
fn age(versions: &BinaryVersions) -> (u32, Vec<u64>, bool) {
    let (numbers, suffix) = versions.version.split_once('-').unwrap_or((&versions.version, ""));
    let numbers = numbers.split('.').map(|it| it.parse().unwrap_or_default()).collect();
    (versions.formats.max, numbers, suffix.is_empty())
}

//! What the machines know about their cluster, and why they cannot be made to match a file.

use std::borrow::Cow;

use ranch_api::admin::{Cluster, Node};
use ranch_config::members::{Member, Members};
use ranch_config::{Config, NodeConfig, is_loopback};

use super::Wanted;
use crate::server::deploy::survey::{Machine, entry, has_leader};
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
    #[error("its cluster is named {found}: correct [cluster] name, or list another machine")]
    OtherName { found: String },
    #[error("this machine has left a cluster: run `ranch reset` there, and give it a new id")]
    HasLeft,
    #[error("its id belonged to a removed node: choose one that has never been used")]
    UsedId,
    #[error("its key is revoked: delete its [[node]], or readmit it with an empty disk")]
    Revoked,
    #[error("it is node {id} named {name}, and keeps both until its removal and a `ranch reset`")]
    Renamed { id: u32, name: String },
    #[error("this machine has the data of {name}: correct addr in the file")]
    OtherNode { name: String },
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
    #[error("the number of shards is {shards}, and can only grow")]
    FewerShards { shards: usize },
    #[error(
        "without it, too few nodes remain for `replicas = {replicas}`: list another machine, or \
         lower that number"
    )]
    TooFewNodes { replicas: usize },
    #[error(
        "`replicas = {replicas}` needs as many nodes: list more machines, or lower that number"
    )]
    TooManyReplicas { replicas: usize },
    #[error("the file does not list it: correct --skip")]
    NotListed,
    #[error("it is still in the file: delete its [[node]] to remove it")]
    StillListed,
    #[error("it has never been a member of this cluster: correct --remove")]
    NeverMember,
    #[error(
        "no listed machine belongs to a cluster, so there is none to remove it from. To move a \
         cluster to new machines, first deploy a file with the old and the new ones. Then delete \
         the old ones from the file, and deploy it with --remove"
    )]
    NoCluster,
    #[error(
        "no other listed machine belongs to a cluster, and a new one needs all its machines: \
         list a member, or leave out --skip"
    )]
    SkippedFounder,
}

#[derive(Debug, thiserror::Error)]
#[error("{name}: {obstacle}")]
pub struct Refusal {
    pub name: String,
    pub obstacle: Obstacle,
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

/// What the machines together know about the file's cluster.
pub struct Known<'a> {
    pub wanted: &'a Wanted,
    pub machines: &'a [Machine],
    /// Absent unless a majority is running.
    pub status: Option<&'a Cluster>,
    /// The machine whose cluster most of the listed members share.
    witness: Option<&'a Machine>,
    members: Vec<Member>,
}

impl<'a> Known<'a> {
    pub fn new(wanted: &'a Wanted, machines: &'a [Machine]) -> Self {
        let peers = |of: &'a Machine| {
            machines.iter().filter(move |it| it.facts.get("cluster") == of.facts.get("cluster"))
        };
        let has_name = |it: &&Machine| other_name(&wanted.config, it).is_none();
        let members = machines.iter().rev().filter(|it| it.is_member()).filter(has_name);
        let witness = members.max_by_key(|it| peers(it).count());
        let mut ours = witness.into_iter().flat_map(peers);
        let led = ours.find(|it| it.status.as_ref().is_some_and(has_leader));
        // A stopped node's list may be outdated.
        let list =
            led.or(witness).and_then(|it| Members::parse(it.facts.get("members").as_bytes()).ok());
        let status = led.and_then(|it| it.status.as_ref());
        Self { wanted, machines, status, witness, members: list.unwrap_or_default().all }
    }

    /// Whether no listed machine is a member of a cluster.
    pub fn founds(&self) -> bool {
        self.witness.is_none()
    }

    pub fn machine(&self, id: u32) -> Option<&'a Machine> {
        self.machines.iter().find(|it| it.node.id == id)
    }

    pub fn node(&self, id: u32) -> Option<&'a Node> {
        self.status?.nodes.iter().find(|it| it.id == id)
    }

    pub fn member(&self, id: u32) -> Option<&Member> {
        self.members.iter().find(|it| it.id == id)
    }

    /// The installed file that describes a node: that of its own machine, or else another one.
    pub fn file_of(&self, id: u32) -> Option<Cow<'a, Config>> {
        let machines = self.machine(id).into_iter().chain(self.machines);
        machines.filter_map(Machine::current).find(|it| entry(it, id).is_some())
    }

    /// The ids of the present members. Of a stopped cluster, only the listed ones count.
    pub fn nodes_before(&self) -> Vec<u32> {
        let listed = self.machines.iter().filter(|it| it.is_member()).map(|it| it.node.id);
        self.status.map_or_else(|| listed.collect(), |it| it.nodes.iter().map(|it| it.id).collect())
    }

    /// The members after the deployment. A skipped machine does not join.
    pub fn nodes_after(&self) -> Vec<&'a NodeConfig> {
        let skipped = self.wanted.skipped_nodes().filter(|it| self.node(it.id).is_some());
        self.wanted.nodes().chain(skipped).collect()
    }

    /// Checks the machines, and the names in `--remove` and `--skip`.
    pub fn check(&self, removed: &[String]) -> Result<(), Refusal> {
        // A machine of another cluster would also cause misleading refusals for the others.
        for check in [Self::check_cluster, Self::check_node, Self::check_change] {
            for machine in self.machines {
                let name = machine.node.name.clone();
                check(self, machine).map_err(|obstacle| Refusal { name, obstacle })?;
            }
        }
        for name in removed {
            self.check_removed(name)
                .map_err(|obstacle| Refusal { name: name.clone(), obstacle })?;
        }
        match self.wanted.skipped_nodes().next().filter(|_| self.founds()) {
            Some(it) => Err(Refusal { name: it.name.clone(), obstacle: Obstacle::SkippedFounder }),
            None => Ok(()),
        }
    }

    /// A former member is accepted, so that the command can be repeated.
    fn check_removed(&self, name: &str) -> Result<(), Obstacle> {
        let mut files = self.machines.iter().filter_map(|it| it.installed.as_ref());
        // With its own CA, a cluster has no member list.
        let was_member = self.status.is_some_and(|it| it.node(name).is_some())
            || self.members.iter().any(|it| it.name == name)
            || (self.members.is_empty() && files.any(|it| it.node(name).is_some()));
        if self.wanted.config.node(name).is_some() {
            Err(Obstacle::StillListed)
        } else if self.founds() {
            Err(Obstacle::NoCluster)
        } else if was_member {
            Ok(())
        } else {
            Err(Obstacle::NeverMember)
        }
    }

    /// Checks that the nodes suffice for the number of replicas after the deployment.
    pub fn check_size(&self, replicas: u32, removals: &[&Node]) -> Result<(), Refusal> {
        let is_changed = self.status.is_some_and(|it| it.replicas != replicas);
        let (replicas, staying) = (replicas as usize, self.nodes_after().len());
        // Two nodes are less available than one, so a pair may shrink.
        let is_pair = staying + removals.len() == 2;
        let (name, obstacle) = match removals.first() {
            _ if staying >= replicas => return Ok(()),
            _ if is_changed => {
                (&self.wanted.config.cluster.name, Obstacle::TooManyReplicas { replicas })
            }
            Some(node) if !is_pair => (&node.name, Obstacle::TooFewNodes { replicas }),
            _ => return Ok(()),
        };
        Err(Refusal { name: name.clone(), obstacle })
    }

    fn check_cluster(&self, machine: &Machine) -> Result<(), Obstacle> {
        let (facts, node) = (&machine.facts, &machine.node);
        let other = |sign: String| Err(Obstacle::OtherCluster { sign });
        // Only an interrupted deployment leaves a secret on a machine that is not a member.
        let was_set_up = machine.is_member() || (facts.has("enabled") && !facts.has("secret"));
        if facts.has("removed") {
            return Err(Obstacle::HasLeft);
        }
        if let Some(name) = other_name(&self.wanted.config, machine).filter(|_| was_set_up) {
            // Unless another machine has the file's name, that name may be a typo.
            return match self.witness {
                Some(_) => other(format!("its name is {name}")),
                None => Err(Obstacle::OtherName { found: name }),
            };
        }
        if machine.is_member() {
            let ours = self.witness.filter(|it| it.facts.get("cluster") != facts.get("cluster"));
            return ours.map_or(Ok(()), |it| other(format!("not that of {}", it.node.name)));
        }
        let before = machine.installed.as_ref().and_then(|it| it.node(&node.name));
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
            // With the same data directory on all machines, mixed-up addresses show only here.
            return Err(match self.node(id) {
                Some(it) => Obstacle::OtherNode { name: it.name.clone() },
                None => Obstacle::Renamed { id, name: node.name.clone() },
            });
        }
        let (known, member) = (self.node(node.id), self.member(node.id));
        let has_key = member.is_some_and(|it| !it.key.is_empty() && !it.revoked);
        let readmission = ranch_control::readmission_message(node.id, &node.name);
        let is_readmitted = self.status.is_some_and(|it| it.problems.contains(&readmission));
        // Its own status has the process id even if the node is not the service.
        let own = machine.status.iter().flat_map(|it| &it.nodes).find(|it| it.id == node.id);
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
        } else if !self.wanted.config.uses_machine_keys() {
            let was_installed = machine.is_member() || (known.is_some() && facts.has("enabled"));
            if was_installed { Ok(()) } else { Err(Obstacle::NoMachineKeys) }
        } else if has_key && !facts.has("key") && !is_joining && !is_readmitted {
            Err(Obstacle::LostKey { name: node.name.clone() })
        } else {
            Ok(())
        }
    }

    fn check_change(&self, machine: &Machine) -> Result<(), Obstacle> {
        if let Some(theirs) = machine.versions().filter(|it| age(it) > age(&BinaryVersions::ours()))
        {
            return Err(Obstacle::Newer { version: theirs.build() });
        }
        let Some(old) = machine.installed.as_ref().filter(|_| machine.is_member()) else {
            return Ok(());
        };
        let new = &self.wanted.config;
        let have_keys =
            !self.members.is_empty() && self.members.iter().all(|it| !it.key.is_empty());
        let drops_ca = old.tls.dir.is_some() && new.tls.dir.is_none();
        if old.encrypts_links() != new.encrypts_links() || (drops_ca && !have_keys) {
            return Err(Obstacle::OtherTls);
        }
        // Without an edit, the file may only be older than a `ranch cluster set`.
        let edited = new.cluster.shards.filter(|it| Some(*it) != old.cluster.shards);
        match edited.zip(self.status.map(|it| it.shards.len())) {
            Some((new, shards)) if (new as usize) < shards => Err(Obstacle::FewerShards { shards }),
            _ => Ok(()),
        }
    }
}

/// The cluster name in a machine's file, if that is not the wanted one.
fn other_name(config: &Config, machine: &Machine) -> Option<String> {
    let name = &machine.installed.as_ref()?.cluster.name;
    (*name != config.cluster.name).then(|| name.clone())
}

/// Orders builds. A version with a suffix, such as `-dev`, precedes its release.
fn age(versions: &BinaryVersions) -> (u32, Vec<u64>, bool) {
    let (numbers, suffix) = versions.version.split_once('-').unwrap_or((&versions.version, ""));
    let numbers = numbers.split('.').map(|it| it.parse().unwrap_or_default()).collect();
    (versions.formats.max, numbers, suffix.is_empty())
}

//! The routers' addresses, the failure tolerance and the disks, before and after a deployment.
//!
//! Whatever gets worse among them is a [`Harm`], which the operator must confirm (R30).

use std::collections::{BTreeMap, BTreeSet};

use ranch_api::admin::{Cluster, ClusterPlan, Node, PlannedNode};
use ranch_cli::output::human_bytes;
use ranch_config::NodeConfig;
use ranch_placement::{NodeForecast, replan};
use ranch_platform::plural::counted;
use ranch_proto::schema::{Loads, NodeCapacity, ShardLoad};
use ranch_proto::{GroupId, NodeId};
use ranch_terminal::text;

use super::checks::Known;
use super::endpoint::Endpoint;
use crate::server::deploy::survey::{Machine, entry};

/// Maximum voters of the meta group, which therefore limits the tolerance.
const META_VOTERS_MAX: usize = 5;

/// What a confirmation covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Loss {
    /// The node with this name, with its address and its share of the tolerance.
    Node(String),
    Address,
    Tolerance,
    DiskSpace,
    Backups,
}

impl Loss {
    /// The arguments that confirm it.
    pub fn flag(&self) -> String {
        match self {
            Self::Node(name) => format!("--remove {name}"),
            Self::Address => "--accept-lost-address".to_owned(),
            Self::Tolerance => "--accept-lower-tolerance".to_owned(),
            Self::DiskSpace => "--accept-full-disk".to_owned(),
            Self::Backups => "--accept-fewer-backups".to_owned(),
        }
    }
}

#[derive(Debug)]
pub struct Harm {
    pub loss: Loss,
    pub text: String,
}

#[derive(Default)]
pub struct Effects {
    /// A table of the machines, and the tolerance.
    pub lines: Vec<String>,
    pub harms: Vec<Harm>,
}

/// The nodes with their zones, and the configured number of replicas.
#[derive(PartialEq)]
struct Layout {
    zones: BTreeMap<u32, String>,
    replicas: u32,
}

impl Layout {
    fn copies(&self) -> usize {
        self.zones.len().min(self.replicas as usize)
    }

    /// The number of nodes that may fail together, and whether any one zone may.
    fn tolerance(&self) -> (usize, bool) {
        let minority = self.copies().saturating_sub(1) / 2;
        let mut sizes = BTreeMap::<&str, usize>::new();
        for zone in self.zones.values() {
            *sizes.entry(zone).or_default() += 1;
        }
        // A node without a zone fails alone.
        let alone = sizes.remove("").unwrap_or(0);
        let spread = alone + sizes.values().map(|size| minority.min(*size)).sum::<usize>();
        let spares_zone = minority > 0 && !sizes.is_empty() && spread >= self.copies();
        (minority.min(META_VOTERS_MAX / 2), spares_zone)
    }

    fn describe(&self) -> String {
        let (nodes, spares_zone) = self.tolerance();
        let zone = if spares_zone { " or a zone" } else { "" };
        format!("{}{zone} ({})", counted(nodes, "node"), counted(self.copies(), "replica"))
    }
}

impl Effects {
    /// `replicas` is their number after the deployment.
    pub fn new(
        known: &Known<'_>,
        replicas: u32,
        removals: &[&Node],
        sizes: Option<&ClusterPlan>,
    ) -> Self {
        let (before, after) = layouts(known, replicas);
        let measured = known.status.zip(sizes);
        let disks = measured.map_or_default(|it| forecast(known, it, &after, before != after));
        let listed = known.wanted.config.nodes.iter().map(|it| (it.id, &it.name));
        let names: BTreeMap<_, _> =
            listed.chain(removals.iter().map(|it| (it.id, &it.name))).collect();
        let row = |(id, name): (&u32, &&String)| {
            let old = before.zones.contains_key(id).then(|| old_endpoint(known, *id, None));
            let old = old.flatten().map(|it| it.url);
            let new = match known.machine(*id) {
                Some(machine) => new_endpoint(known, machine).map(|it| it.url),
                None => old.clone().filter(|_| after.zones.contains_key(id)),
            };
            let [old, new] = [old, new].map(|it| it.unwrap_or_else(|| "none".to_owned()));
            vec![(*name).clone(), change(&old, &new), disks.get(id).map_or_default(describe_disk)]
        };
        let table = text::headed_table(&["NODE", "ROUTER", "DISK"], names.iter().map(row));
        let mut effects =
            Self { lines: table.lines().map(str::to_owned).collect(), ..Self::default() };
        let old = if known.founds() { after.describe() } else { before.describe() };
        let now = known.status.and_then(|it| it.tolerance.as_ref()).map(|it| it.nodes as usize);
        let now = now.filter(|it| *it < before.tolerance().0);
        let now = now.map_or_default(|it| format!("; at the moment {}", counted(it, "node")));
        effects.lines.push(format!("failure tolerance: {}{now}", change(&old, &after.describe())));

        effects.find_lost_addresses(known);
        effects.find_lower_tolerance(known, removals, &before, &after);
        let full = disks.iter().filter(|(_, disk)| disk.is_overfilled());
        let full: Vec<_> =
            full.map(|(id, it)| format!("{} {}", names[id], describe_disk(it))).collect();
        if !full.is_empty() {
            let text = format!("disks fill, so that writes may fail: {}", full.join(", "));
            effects.harms.push(Harm { loss: Loss::DiskSpace, text });
        }
        effects
    }

    fn find_lost_addresses(&mut self, known: &Known<'_>) {
        let (mut lost, mut distrusted) = (BTreeSet::new(), Vec::new());
        for machine in known.machines.iter().filter(|it| it.is_member()) {
            // A machine that has moved has lost its old address already.
            let old = old_endpoint(known, machine.node.id, Some(&machine.node.addr));
            let Some((old, new)) = old.zip(new_endpoint(known, machine)) else { continue };
            // The secret stays until a new machine has served, so this one needs a correction.
            let is_unused = machine.lacks_router() && machine.facts.has("secret");
            if !is_unused || new.is_local {
                lost.extend(old.lost_in(&new, machine.facts.has("local_clients")));
            }
            // The certificate may be the reason why the router does not start.
            if old.changes_certificate(&new) && !machine.lacks_router() {
                distrusted.push(old.url);
            }
        }
        if !distrusted.is_empty() {
            lost.insert(format!("{} unless they trust its new certificate", distrusted.join(", ")));
        }
        if !lost.is_empty() {
            let text = format!("clients lose {}", Vec::from_iter(lost).join(", "));
            self.harms.push(Harm { loss: Loss::Address, text });
        }
    }

    /// A removal's own confirmation covers what the cluster would lose by that removal alone.
    fn find_lower_tolerance(
        &mut self,
        known: &Known<'_>,
        removals: &[&Node],
        before: &Layout,
        after: &Layout,
    ) {
        let zone = |(id, new): (&u32, &String)| (*id, before.zones.get(id).unwrap_or(new).clone());
        let shrunk = Layout { zones: after.zones.iter().map(zone).collect(), ..*before };
        let falls = |from: &Layout, to: &Layout| {
            to.copies() < from.copies() || (from.tolerance().1 && !to.tolerance().1)
        };
        let text =
            format!("the tolerance falls from {} to {}", before.describe(), after.describe());
        // The operator has already confirmed a removal that has begun.
        for Node { id, name, .. } in removals.iter().filter(|it| it.duty != "leaving") {
            let url = old_endpoint(known, *id, None).map(|it| it.url);
            let url = url.unwrap_or_else(|| "its router".to_owned());
            let rest = if falls(before, after) { format!(", and {text}") } else { String::new() };
            let text = format!("{name} leaves the cluster for good, clients lose {url}{rest}");
            self.harms.push(Harm { loss: Loss::Node(name.clone()), text });
        }
        if falls(before, after) && (removals.is_empty() || falls(&shrunk, after)) {
            self.harms.push(Harm { loss: Loss::Tolerance, text });
        }
    }
}

fn change(old: &str, new: &str) -> String {
    if old == new { old.to_owned() } else { format!("{old} -> {new}") }
}

fn describe_disk(disk: &NodeForecast) -> String {
    let percent =
        |bytes: u64| format!("{} %", (bytes * 100).checked_div(disk.capacity).unwrap_or(100));
    let size = human_bytes(disk.capacity);
    format!("{} of {size}", change(&percent(disk.before), &percent(disk.after)))
}

fn new_endpoint(known: &Known<'_>, machine: &Machine) -> Option<Endpoint> {
    Endpoint::of(&machine.effective(&known.wanted.config), machine.node.id, None)
}

/// A member's present endpoint. Its own file decides, unless its processes have not read that.
fn old_endpoint(known: &Known<'_>, id: u32, addr: Option<&str>) -> Option<Endpoint> {
    let is_read =
        known.machine(id).is_some_and(|it| it.installed.is_some() && !it.facts.has("edited"));
    let announced = known.member(id).filter(|it| !is_read && !it.router_url.is_empty());
    let announced = announced.map(|it| Endpoint::announced(&it.router_url));
    announced.or_else(|| Endpoint::of(&*known.file_of(id)?, id, addr))
}

fn layouts(known: &Known<'_>, replicas: u32) -> (Layout, Layout) {
    let old_zone = |id: u32| known.file_of(id).and_then(|it| Some(entry(&it, id)?.zone.clone()));
    let new_zone = |node: &NodeConfig| match known.machine(node.id) {
        Some(it) => entry(&it.effective(&known.wanted.config), node.id).map(|it| it.zone.clone()),
        None => old_zone(node.id),
    };
    let before = known.nodes_before().into_iter().map(|id| (id, old_zone(id).unwrap_or_default()));
    let after = known.nodes_after().into_iter().map(|it| (it.id, new_zone(it).unwrap_or_default()));
    // Only a running cluster says how many replicas it has, and only there can the number change.
    let before = Layout {
        zones: before.collect(),
        replicas: known.status.map_or(replicas, |it| it.replicas),
    };
    (before, Layout { zones: after.collect(), replicas })
}

/// The disks whose size is known, with the placement that the cluster would choose for `after`.
fn forecast(
    known: &Known<'_>,
    (status, sizes): (&Cluster, &ClusterPlan),
    after: &Layout,
    is_changed: bool,
) -> BTreeMap<u32, NodeForecast> {
    // A router of 0.9.0 reports neither capacities nor the sizes of shards.
    let capacity =
        |it: &PlannedNode| Some((it.id, it.capacity_bytes.or(Some(it.bytes + it.free_bytes?))?));
    let replicas: usize = status.shards.iter().map(|it| it.replicas.len()).sum();
    let mean = sizes.nodes.iter().map(|it| it.bytes).sum::<u64>() / replicas.max(1) as u64;
    let mut bytes: BTreeMap<_, _> = status.shards.iter().map(|it| (it.id, mean)).collect();
    bytes.extend(sizes.shards.iter().map(|it| (it.id, it.bytes)));
    let joining = known.machines.iter().filter(|it| !it.is_member()).filter_map(|machine| {
        let reserve = known.wanted.config.storage.disk_reserve_mb << 20;
        let [free, size] =
            ["free_bytes", "disk_bytes"].map(|it| machine.facts.get(it).parse::<u64>().ok());
        Some((machine.node.id, free?.saturating_sub(reserve.min(size? / 10))))
    });
    let capacities = sizes.nodes.iter().filter_map(capacity).chain(joining);
    let disk = |(id, capacity)| (id, NodeForecast { capacity, ..NodeForecast::default() });
    let mut disks: BTreeMap<_, _> = capacities.map(disk).collect();
    disks.retain(|id, _| known.node(*id).is_some() || after.zones.contains_key(id));

    let loads = Loads {
        shards: bytes
            .iter()
            .map(|(&shard, &bytes)| ShardLoad { shard, bytes, work_us: 0 })
            .collect(),
        nodes: disks.iter().map(|(&node, it)| NodeCapacity { node, bytes: it.capacity }).collect(),
        ..Loads::default()
    };
    let hosts = |ids: &[u32]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
    let now: Vec<_> =
        status.shards.iter().map(|it| (GroupId(it.id), hosts(&it.replicas))).collect();
    let is_available = |id: u32| known.node(id).is_none_or(|it| it.duty != "replaced");
    let nodes = after.zones.iter().filter(|it| is_available(*it.0));
    let nodes: Vec<_> = nodes.map(|(id, zone)| (NodeId(*id), zone.as_str())).collect();
    let planned = is_changed.then(|| replan(&nodes, &now, after.copies(), &loads));
    for (at, (shard, old)) in now.iter().enumerate() {
        let new = planned.as_ref().map_or(old, |it| &it[at]);
        for (id, disk) in &mut disks {
            let share =
                |hosts: &[NodeId]| u64::from(hosts.contains(&NodeId(*id))) * bytes[&shard.0];
            (disk.before, disk.after) = (disk.before + share(old), disk.after + share(new));
        }
    }
    disks
}

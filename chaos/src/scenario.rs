//! Scenario files (`scenarios/*.toml`): the ranch, the load, the faults, and the promises that must
//! hold.

use std::collections::BTreeSet;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::ageing::Ageing;
use crate::bad_day::BadDay;
use crate::disaster::Disaster;
use crate::error::HarnessError;
use crate::fault::{FaultKind, FaultSpec, Need, Target, clock};
use crate::growth::Growth;
use crate::neighbour::{LoudLoad, Neighbour};
use crate::sites::Sites;
use crate::workload::Mix;
use crate::world::World;
use crate::world::network::NODES_MAX;
use crate::world::relay::Relay;

/// The built-in scenarios, by name.
const CATALOG: [(&str, &str); 52] = [
    ("kill-leader", include_str!("../scenarios/kill-leader.toml")),
    ("kill-minority", include_str!("../scenarios/kill-minority.toml")),
    ("kill-all", include_str!("../scenarios/kill-all.toml")),
    ("majority-gone", include_str!("../scenarios/majority-gone.toml")),
    ("majority-lost", include_str!("../scenarios/majority-lost.toml")),
    ("majority-lost-of-five", include_str!("../scenarios/majority-lost-of-five.toml")),
    ("bad-day", include_str!("../scenarios/bad-day.toml")),
    ("pause-leader", include_str!("../scenarios/pause-leader.toml")),
    ("deposed-leader", include_str!("../scenarios/deposed-leader.toml")),
    ("partition-leader", include_str!("../scenarios/partition-leader.toml")),
    ("one-way", include_str!("../scenarios/one-way.toml")),
    ("bridge", include_str!("../scenarios/bridge.toml")),
    ("lost-zone", include_str!("../scenarios/lost-zone.toml")),
    ("lost-router", include_str!("../scenarios/lost-router.toml")),
    ("router-cut", include_str!("../scenarios/router-cut.toml")),
    ("unknown-outcomes", include_str!("../scenarios/unknown-outcomes.toml")),
    ("flaky-links", include_str!("../scenarios/flaky-links.toml")),
    ("bad-links", include_str!("../scenarios/bad-links.toml")),
    ("home-network", include_str!("../scenarios/home-network.toml")),
    ("three-sites", include_str!("../scenarios/three-sites.toml")),
    ("clock-skew", include_str!("../scenarios/clock-skew.toml")),
    ("locks", include_str!("../scenarios/locks.toml")),
    ("folders", include_str!("../scenarios/folders.toml")),
    ("slow-follower", include_str!("../scenarios/slow-follower.toml")),
    ("big-shard-moves", include_str!("../scenarios/big-shard-moves.toml")),
    ("snapshot-storm", include_str!("../scenarios/snapshot-storm.toml")),
    ("transfer-storm", include_str!("../scenarios/transfer-storm.toml")),
    ("lost-disk", include_str!("../scenarios/lost-disk.toml")),
    ("slow-disk", include_str!("../scenarios/slow-disk.toml")),
    ("stalled-disk", include_str!("../scenarios/stalled-disk.toml")),
    ("full-disk", include_str!("../scenarios/full-disk.toml")),
    ("ageing", include_str!("../scenarios/ageing.toml")),
    ("fsync-error", include_str!("../scenarios/fsync-error.toml")),
    ("power-cut-one", include_str!("../scenarios/power-cut-one.toml")),
    ("power-cut-all", include_str!("../scenarios/power-cut-all.toml")),
    ("bit-rot-minority", include_str!("../scenarios/bit-rot-minority.toml")),
    ("stale-backup", include_str!("../scenarios/stale-backup.toml")),
    ("rolling-restart", include_str!("../scenarios/rolling-restart.toml")),
    ("swap-addresses", include_str!("../scenarios/swap-addresses.toml")),
    ("cert-rotation", include_str!("../scenarios/cert-rotation.toml")),
    ("rolling-upgrade", include_str!("../scenarios/rolling-upgrade.toml")),
    ("grow-shrink", include_str!("../scenarios/grow-shrink.toml")),
    ("kill-while-moving", include_str!("../scenarios/kill-while-moving.toml")),
    ("move-tenants", include_str!("../scenarios/move-tenants.toml")),
    ("add-shards", include_str!("../scenarios/add-shards.toml")),
    ("replace-dead", include_str!("../scenarios/replace-dead.toml")),
    ("hot-tenant", include_str!("../scenarios/hot-tenant.toml")),
    ("quota-edge", include_str!("../scenarios/quota-edge.toml")),
    ("overload", include_str!("../scenarios/overload.toml")),
    ("flood", include_str!("../scenarios/flood.toml")),
    ("noisy-neighbour", include_str!("../scenarios/noisy-neighbour.toml")),
    ("mixed", include_str!("../scenarios/mixed.toml")),
];

/// A promise of the project, by the name that scenarios use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize, Serialize)]
pub enum Promise {
    /// No acknowledged write is lost.
    R1,
    /// Reads are linearizable.
    R2,
    /// Every write is applied once.
    R3,
    /// No tenant sees data of another one.
    R4,
    /// Quotas are never exceeded, and no write that fits is refused.
    R5,
    /// A failed minority interrupts service no longer than promised.
    R6,
    /// Rolling restarts and membership changes cause no failed request.
    R7,
    /// Full disks reject writes within 1 s, reads continue, and writes succeed within 10 s after
    /// space is freed.
    R8,
    /// Damaged data and restored backups are detected or harmless, and never served.
    R9,
    /// After all faults are healed, every shard serves within 5 s, and all replicas agree within 30
    /// s.
    R10,
    /// Malformed requests and overload get an error status, and change nothing.
    R11,
    /// No tenant makes a request of another one fail, or takes a process beyond its memory limit.
    R14,
    /// No scroll expires early, so a lock has one holder at a time.
    R17,
    /// No tool for disasters makes a loss larger.
    R19,
    /// Maintenance costs follow the change, not the stored data.
    R22,
    /// A client that knows several routers keeps working while one of them reaches a majority.
    R23,
}

impl Promise {
    /// Its heading in `docs/explanation/guarantees.md`.
    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::R1 => "no acknowledged write is lost",
            Self::R2 => "reads are linearizable",
            Self::R3 => "a write is applied at most once",
            Self::R4 => "tenants see only their own data",
            Self::R5 => "quotas are exact",
            Self::R6 => "service continues when a minority fails",
            Self::R7 => "no request fails during maintenance",
            Self::R8 => "a full disk rejects writes, and recovers",
            Self::R9 => "damage is detected and repaired",
            Self::R10 => "the cluster recovers by itself",
            Self::R11 => "invalid requests and overload get an error status",
            Self::R14 => "one tenant cannot make another's requests fail",
            Self::R17 => "no scroll expires early",
            Self::R19 => "recovery tools never make a loss worse",
            Self::R22 => "maintenance costs follow the change",
            Self::R23 => "clients fail over between routers",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    pub name: String,
    /// Its purpose, in one sentence.
    pub why: String,
    /// The promises to judge.
    pub promises: Vec<Promise>,
    /// Default duration of the faults in minutes.
    pub minutes: f64,
    #[serde(default)]
    pub ranch: RanchShape,
    /// The distances between its nodes, if they are at different sites.
    pub sites: Option<Sites>,
    /// The load.
    #[serde(default)]
    pub workload: Load,
    /// Maximum number of simultaneous faults.
    #[serde(default = "one")]
    pub overlap: u32,
    /// The faults to choose from.
    #[serde(default, rename = "fault")]
    pub faults: Vec<FaultSpec>,
    /// Changes of the cluster that continue during all faults.
    pub growth: Option<Growth>,
    /// A loud tenant, instead of faults.
    pub neighbour: Option<Neighbour>,
    /// Losses of a majority, instead of faults. The load then has only appends and reads.
    #[serde(default, rename = "disaster")]
    pub disasters: Vec<Disaster>,
    /// Recoveries, backups and restores with a load of their own, instead of faults.
    pub bad_day: Option<BadDay>,
    /// Disks that fill again and again under their own load, instead of faults.
    pub ageing: Option<Ageing>,
    /// The names given to [`Self::restrict`].
    #[serde(skip)]
    pub only: Vec<String>,
}

/// The ranch to build.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RanchShape {
    /// Number of nodes.
    pub nodes: u32,
    /// Number of machines that may join later. Ids are never reused, so each one joins once.
    pub spare: u32,
    /// Seconds after which the ranch replaces an absent machine; 0 for never.
    pub replace_dead_after_s: u64,
    /// Number of zones, assigned to the nodes in turn; 0 for none.
    pub zones: u32,
    /// Number of shards.
    pub shards: u32,
    /// Number of replicas per shard.
    pub replicas: u32,
    /// Where its processes run.
    pub topology: Topology,
    /// Minimum and maximum election timeout in milliseconds; Ranch's default if not given.
    pub election_ms: Option<[u64; 2]>,
    /// Milliseconds between flushes of applied state.
    pub flush_interval_ms: u64,
    /// Number of log entries that a group keeps after a snapshot.
    pub log_keep_entries: u64,
    /// Seconds between two comparisons of a shard's replicas by the ranch itself.
    pub verify_interval_s: u64,
    /// Minimum number of snapshots per minute of faults; a run with fewer fails.
    pub snapshots_per_minute: u32,
    /// Maximum rate at which a node sends snapshots, in MiB/s; the default of Ranch if not given.
    pub snapshot_rate_mb_s: Option<u32>,
    /// MiB that a separate tenant stores before the load begins.
    pub ballast_mib: u32,
    /// Size of each node's own disk in MiB, if the topology and this machine support it; with 0,
    /// all nodes share one disk.
    pub disk_mib: u64,
    /// Whether its processes use TLS.
    pub tls: bool,
    /// Whether it begins with the data of a release, which has three nodes and four shards,
    /// and migrates it after half of the time.
    pub released_data: bool,
}

/// Where the processes of a ranch run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Topology {
    /// All on loopback.
    #[default]
    Processes,
    /// Each in its own network namespace, with its own address.
    Namespaces,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Load {
    /// Number of tenants; the clients are distributed among them.
    pub tenants: u32,
    /// Number of concurrent clients.
    pub clients: u32,
    /// Number of scrolls that each circle (a group of clients) shares.
    pub scrolls: u32,
    /// Number of clients of a tenant that share scrolls. The search for an order skips scrolls with
    /// more than five clients.
    pub circle: u32,
    /// Relative frequency of each kind of request.
    pub mix: Mix,
    /// Percentage of writes of single scrolls with an Idempotency-Key.
    pub keyed_percent: u32,
    /// Maximum text size of an import in bytes.
    pub large_bytes: u64,
    /// Requests per second of all clients together; unlimited if absent.
    pub rate_per_s: Option<u32>,
    /// Whether any idle client sends the next request of that rate.
    pub open_loop: bool,
    /// Quota of each tenant in KiB; 1 GiB if absent.
    pub quota_kb: Option<u32>,
    /// Permitted calls per second of each tenant; unlimited if absent.
    pub tenant_rate_per_s: Option<u32>,
    /// Number of additional clients that only send the largest batches.
    pub flood: u32,
    /// Maximum number of tenants with a watcher. A watcher about doubles the cost of each change.
    pub watchers: u32,
    /// Number of additional clients that compete for locks.
    pub lockers: u32,
    /// Number of additional clients that move, copy, delete and restore folders.
    pub folder_clients: u32,
    /// Whether [probes](crate::probes) look for stale reads. Each node then has a router.
    pub probes: bool,
}

fn one() -> u32 {
    1
}

impl Default for RanchShape {
    fn default() -> Self {
        Self {
            nodes: 3,
            spare: 0,
            replace_dead_after_s: 0,
            zones: 0,
            shards: 4,
            replicas: 3,
            topology: Topology::Processes,
            election_ms: None,
            flush_interval_ms: 500,
            log_keep_entries: 64,
            verify_interval_s: 10,
            snapshots_per_minute: 0,
            snapshot_rate_mb_s: None,
            ballast_mib: 0,
            disk_mib: 0,
            tls: false,
            released_data: false,
        }
    }
}

impl Default for Load {
    fn default() -> Self {
        Self {
            tenants: 2,
            clients: 8,
            scrolls: 4,
            circle: 5,
            mix: Mix::default(),
            keyed_percent: 50,
            large_bytes: 8 << 10,
            rate_per_s: None,
            open_loop: false,
            quota_kb: None,
            tenant_rate_per_s: None,
            flood: 0,
            watchers: 10,
            lockers: 0,
            folder_clients: 0,
            probes: false,
        }
    }
}

impl Scenario {
    /// Finds a scenario by name or file.
    ///
    /// # Errors
    /// When there is none or the file is invalid; the message lists the known names.
    pub fn find(name: &str) -> Result<Self, HarnessError> {
        if let Some((_, text)) = CATALOG.iter().find(|(known, _)| *known == name) {
            return Self::parse(name, text);
        }
        if Path::new(name).extension().is_none_or(|extension| extension != "toml") {
            let known = CATALOG.map(|(known, _)| known).join(", ");
            let reason = format!("not found; use one of {known}, or a file *.toml");
            return Err(HarnessError::Scenario { name: name.to_owned(), reason });
        }
        let text = std::fs::read_to_string(name);
        Self::parse(name, &text.map_err(HarnessError::io(format!("reading {name}")))?)
    }

    /// All built-in scenarios.
    pub fn all() -> Result<Vec<Self>, HarnessError> {
        CATALOG.iter().map(|(name, text)| Self::parse(name, text)).collect()
    }

    /// Keeps only the kinds of faults or the loads with these names (all, if `names` is empty).
    /// Turns keep their length, so the scenario gets shorter with fewer loads.
    ///
    /// # Errors
    /// When the scenario has no fault or load of one of the names.
    pub fn restrict(mut self, names: Vec<String>) -> Result<Self, HarnessError> {
        if names.is_empty() {
            return Ok(self);
        }
        let kind = |fault: &FaultSpec| {
            serde_json::json!(fault.kind).as_str().unwrap_or_default().to_owned()
        };
        let loads = self.neighbour.iter().flat_map(|neighbour| &neighbour.loads);
        let loads = loads.map(|load| load.name().to_owned());
        let known: BTreeSet<String> = self.faults.iter().map(kind).chain(loads).collect();
        if let Some(unknown) = names.iter().find(|name| !known.contains(*name)) {
            let known = known.into_iter().collect::<Vec<_>>().join(", ");
            let reason = format!("it has no fault or load {unknown}; use one of {known}");
            return Err(HarnessError::Scenario { name: self.name, reason });
        }
        self.faults.retain(|fault| names.contains(&kind(fault)));
        if let Some(neighbour) = &mut self.neighbour {
            let turn_minutes = self.minutes / f64::from(neighbour.turns());
            neighbour.loads.retain(|load| names.iter().any(|name| name == load.name()));
            self.minutes = turn_minutes * f64::from(neighbour.turns());
        }
        Ok(Self { only: names, ..self })
    }

    fn parse(name: &str, text: &str) -> Result<Self, HarnessError> {
        let wrong = |reason: String| HarnessError::Scenario { name: name.to_owned(), reason };
        let scenario: Self = toml::from_str(text).map_err(|error| wrong(error.to_string()))?;
        let ranges = scenario.faults.iter().flat_map(|fault| [fault.hold_ms, fault.pause_ms]);
        if ranges.into_iter().any(|[low, high]| low > high) {
            return Err(wrong("hold_ms and pause_ms are [shortest, longest]".to_owned()));
        }
        let has_faults = scenario.faults.iter().any(|fault| fault.weight > 0);
        let has_disasters = !scenario.disasters.is_empty();
        if has_disasters && (has_faults || scenario.neighbour.is_some()) {
            return Err(wrong("[[disaster]] excludes faults and [neighbour]".to_owned()));
        }
        let is_bad_day = scenario.bad_day.is_some();
        let has_other = has_faults || has_disasters || scenario.neighbour.is_some();
        if is_bad_day && (has_other || scenario.ranch.nodes != 3 || scenario.ranch.spare < 4) {
            let needs = "[bad_day] needs three nodes and four spares, and excludes other faults";
            return Err(wrong(needs.to_owned()));
        }
        let RanchShape { nodes, disk_mib, .. } = scenario.ranch;
        if scenario.ageing.is_some() && (has_other || is_bad_day || nodes != 3 || disk_mib == 0) {
            let needs = "[ageing] needs three nodes and disk_mib, and excludes other faults";
            return Err(wrong(needs.to_owned()));
        }
        match &scenario.neighbour {
            None if !has_other && !is_bad_day && scenario.ageing.is_none() => {
                return Err(wrong("it has no fault".to_owned()));
            }
            Some(neighbour) if has_faults || neighbour.loads.is_empty() => {
                return Err(wrong("[neighbour] needs loads, and excludes faults".to_owned()));
            }
            Some(neighbour)
                if neighbour.loads.contains(&LoudLoad::TenantMove) && scenario.ranch.shards < 2 =>
            {
                return Err(wrong("tenant-move needs `shards = 2` or more in [ranch]".to_owned()));
            }
            _ => {}
        }
        if scenario.promises.is_empty() || scenario.minutes <= 0.0 || scenario.overlap == 0 {
            return Err(wrong("it must name promises, minutes and overlap above 0".to_owned()));
        }
        scenario.fits_its_topology().map_err(wrong)?;
        scenario.check_machines().map_err(wrong)?;
        if let Some(sites) = &scenario.sites {
            sites.fits(&scenario).map_err(|reason| wrong(reason.to_owned()))?;
        }
        Ok(scenario)
    }

    pub(crate) fn has_fault(&self, kind: FaultKind) -> bool {
        self.faults.iter().any(|fault| fault.kind == kind)
    }

    fn fits_its_topology(&self) -> Result<(), String> {
        if self.has_fault(FaultKind::Backlogs)
            && (self.ranch.topology == Topology::Namespaces || self.has_fault(FaultKind::Exchange))
        {
            return Err("Backlogs excludes namespaces and the fault exchange".to_owned());
        }
        if self.has_fault(FaultKind::CertRotation) && !self.ranch.tls {
            return Err("CertRotation needs `tls = true` in [ranch]".to_owned());
        }
        let exchanges = |fault: &&FaultSpec| fault.kind == FaultKind::Exchange;
        for fault in self.faults.iter().filter(exchanges) {
            if !matches!(fault.target, Target::Majority | Target::All) {
                return Err("Exchange needs the target `majority` or `all`".to_owned());
            }
            if self.ranch.topology == Topology::Namespaces {
                return Err("Exchange needs `topology = \"processes\"` in [ranch]".to_owned());
            }
        }
        if self.ranch.topology == Topology::Namespaces {
            let fits = self.ranch.nodes + self.ranch.spare <= NODES_MAX;
            return if fits { Ok(()) } else { Err(format!("at most {NODES_MAX} nodes")) };
        }
        let apart = self.faults.iter().find(|fault| fault.kind.need().is_some());
        apart.map_or(Ok(()), |fault| {
            let kind = fault.kind;
            Err(format!("{kind:?} needs `topology = \"namespaces\"` in [ranch]"))
        })
    }

    /// Checks that the ranch has the machines that its membership faults need.
    fn check_machines(&self) -> Result<(), String> {
        let RanchShape { nodes, spare, replicas, replace_dead_after_s, zones, .. } = self.ranch;
        if self.disasters.len() as u32 * (nodes / 2 + 1) > spare {
            return Err("each [[disaster]] needs a spare in [ranch] for each lost node".to_owned());
        }
        for fault in &self.faults {
            let is_zone = fault.target == Target::Zone;
            let lacks = match fault.kind {
                kind if is_zone && kind.changes_members() => {
                    return Err(format!(
                        "{kind:?} affects one node, so its target cannot be `zone`"
                    ));
                }
                _ if is_zone && zones < 3 => "at least three zones",
                FaultKind::Join | FaultKind::Replace if spare == 0 => "spare above 0",
                FaultKind::LongDead if replace_dead_after_s == 0 => "replace_dead_after_s above 0",
                FaultKind::LongDead if nodes <= replicas => "more nodes than replicas",
                _ => continue,
            };
            return Err(format!("{:?} needs {lacks} in [ranch]", fault.kind));
        }
        Ok(())
    }

    /// Chooses a fault at random by weight, among those that this machine supports and `may`
    /// permits. `None` if there are none.
    pub fn choose(
        &self,
        world: Option<World>,
        rng: &mut fastrand::Rng,
        may: impl Fn(&FaultSpec) -> bool,
    ) -> Option<&FaultSpec> {
        let can = |fault: &&FaultSpec| lacks(fault, world).is_none() && may(fault);
        let here = || self.faults.iter().filter(can);
        let mut left = rng.u32(0..here().map(|fault| fault.weight).sum::<u32>().max(1));
        here().find(|fault| match left.checked_sub(fault.weight) {
            Some(rest) => {
                left = rest;
                false
            }
            None => true,
        })
    }

    /// Whether any fault that this machine supports requires `need`.
    pub fn needs(&self, need: Need, world: Option<World>) -> bool {
        let of = |fault: &FaultSpec| fault.kind.need() == Some(need);
        self.faults.iter().any(|fault| of(fault) && lacks(fault, world).is_none())
    }

    /// The faults that this machine does not support, each with the reason.
    pub fn unsupported(&self, world: Option<World>) -> Vec<String> {
        let out = self.faults.iter().filter_map(|fault| Some((fault.kind, lacks(fault, world)?)));
        let mut out: Vec<_> = out.map(|(kind, why)| format!("{kind:?}: {why}")).collect();
        out.dedup();
        out
    }
}

/// Why this machine does not support a fault; `None` if it does.
fn lacks(fault: &FaultSpec, world: Option<World>) -> Option<&'static str> {
    match (fault.kind.need()?, world) {
        (_, None) => Some("needs a world of its own"),
        (Need::Network, _) | (Need::Disks, Some(World::Root)) => None,
        (Need::Detour, _) if Relay::is_possible() => None,
        (Need::Detour, _) => Some("needs /dev/net/tun, which cannot be opened"),
        (Need::Clocks, _) if clock::library().is_some() => None,
        (Need::Clocks, _) => Some("needs libfaketime, which `scripts/deps chaos` installs"),
        (Need::Disks, _) => Some("needs file systems of its own, which only root can mount"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_built_in_scenario_is_valid_and_has_a_reason() {
        for (scenario, (name, _)) in Scenario::all().unwrap().iter().zip(CATALOG) {
            assert_eq!(scenario.name, name);
            assert!(scenario.why.ends_with('.') && scenario.why.len() > 30, "{name}");
            assert!(scenario.promises.contains(&Promise::R1), "{name}");
            assert!(scenario.workload.clients >= scenario.workload.tenants, "{name}");
        }
    }

    #[test]
    fn invalid_scenarios_are_rejected_with_a_remedy() {
        let error = Scenario::find("kill-bill").unwrap_err().to_string();
        assert!(error.contains("kill-leader"), "{error}");
        let text = "name = \"x\"\nwhy = \"\"\npromises = [\"R1\"]\nminutes = 1\nfault = []";
        assert!(Scenario::parse("x", text).unwrap_err().to_string().contains("no fault"));
        assert!(Scenario::parse("x", "nodes = 3").is_err());
    }

    #[test]
    fn a_scenario_can_be_restricted_to_some_faults_or_loads() {
        let only = |name, one: &str| Scenario::find(name).unwrap().restrict(vec![one.to_owned()]);
        let kinds: Vec<_> = only("flood", "kill").unwrap().faults.iter().map(|f| f.kind).collect();
        assert_eq!(kinds, [FaultKind::Kill]);
        let watches = only("noisy-neighbour", "watches").unwrap();
        assert!(watches.minutes < 0.5 && watches.neighbour.unwrap().loads.len() == 1);
        let error = only("flood", "watches").unwrap_err().to_string();
        assert!(error.ends_with("use one of kill, pause"), "{error}");
    }

    #[test]
    fn weights_decide_how_often_a_fault_is_chosen() {
        let mixed = Scenario::find("mixed").unwrap();
        let mut rng = fastrand::Rng::with_seed(1);
        let mut seen = std::collections::HashMap::<_, u32>::new();
        for _ in 0..1_000 {
            let fault = mixed.choose(Some(World::Root), &mut rng, |_| true).unwrap();
            *seen.entry((fault.kind, fault.target)).or_default() += 1;
        }
        let here = |fault: &&FaultSpec| lacks(fault, Some(World::Root)).is_none();
        let there_are = mixed.faults.iter().filter(here).count();
        assert_eq!(seen.len(), there_are, "each is chosen: {seen:?}");
        let alone = mixed.choose(None, &mut rng, |_| true);
        assert!(alone.is_some_and(|fault| fault.kind.need().is_none()));
        assert!(mixed.choose(None, &mut rng, |_| false).is_none());
    }
}

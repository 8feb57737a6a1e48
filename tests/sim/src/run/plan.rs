//! What a seed chooses before the cluster starts: its configuration, the load and the faults. Pure.
//!
//! Each run has only some of the tiny limits and some kinds of faults and requests. If all were in
//! every run, the disruptive ones would hide the paths that need a working cluster.

mod deaths;
mod users;

use std::iter::repeat_n;
use std::ops::RangeInclusive;
use std::time::Duration;

use fastrand::Rng;
use ranch_chaos::workload::Mix;
use ranch_config::Config;
use ranch_model::{Environment, Feature, Features, Setup};
use ranch_proto::limit::Limit;
use ranch_proto::versions::FORMATS;

use super::fault::Fault;
use super::operator::ERASE_WITHIN_S;
use super::sites::Sites;
use crate::cluster::{ADMIN_KEY, Host, base_config, node_config};
pub use users::UserPlan;

/// Minimum size of a piece of a move or snapshot in runs with large tenants, in bytes.
const FOLDER_TRANSFER_BYTES_MIN: u64 = 8_000;
/// The limits that a run may lower, each with its range.
const TINY_LIMITS: [(Limit, RangeInclusive<u64>); 16] = [
    (Limit::RequestIdBytes, 100..=5_000),
    (Limit::HistoryBytes, 300..=10_000),
    (Limit::Deletions, 2..=8),
    (Limit::EntryLoadBytes, 100..=5_000),
    (Limit::PageChanges, 1..=6),
    (Limit::PageBytes, 100..=2_000),
    (Limit::FeedChanges, 1..=8),
    (Limit::DirectoryChanges, 1..=4),
    (Limit::CommandBytes, 700..=3_000),
    (Limit::PartBytes, 128..=8_192),
    (Limit::TransferBytes, 500..=10_000),
    (Limit::EntriesInFlight, 1..=2),
    (Limit::PurgedEntries, 1..=16),
    (Limit::LogCacheBytes, 100..=20_000),
    (Limit::SegmentBytes, 32_768..=524_288),
    (Limit::StepWork, 10_000..=200_000),
];
/// A quota that no load reaches, in KiB.
pub const AMPLE_QUOTA_KB: u32 = 1 << 20;
/// Percentage of runs whose faults last up to minutes. Their load is light.
const LONG_PERCENT: u32 = 1;
/// Percentage of the other runs that concentrate on a situation that independent choices of the
/// load, the limits and the faults would rarely produce.
const CONCENTRATED_PERCENT: u32 = 25;
/// Percentage of the runs that concentrate on deposed leaders.
const DEPOSED_PERCENT: u32 = 10;
/// Percentage of the others that give users of the real client one fault at a time.
const LONE_FAULTS_PERCENT: u32 = 18;
/// Percentage of the rest in which nodes die for good.
const DEATHS_PERCENT: u32 = 10;
/// Percentage of the suitable runs that have users among their other clients.
const USERS_PERCENT: u32 = 30;
/// Percentage of the remaining ones that have probes and backlogs among their other faults.
const PROBED_PERCENT: u32 = 10;
/// Percentage of them that have an MTU black hole.
const BLACK_HOLE_PERCENT: u32 = 15;
/// Percentage of the suitable runs in which a node misses more than the log keeps.
const ABSENT_PERCENT: u32 = 30;
/// Percentage of the suitable runs whose servers are at distant sites.
const DISTANT_PERCENT: u32 = 40;
/// Maximum delay of a packet between sites, in milliseconds.
const DELAY_MS_MAX: u64 = 64;
/// The same in runs whose clients need many round trips in a row, or rely on short times.
const SHORT_DELAY_MS_MAX: u64 = 8;
/// Minimum number of round trips within the deadline of a request.
const DEADLINE_ROUND_TRIPS: u32 = 12;
/// Maximum delay of an expiry after a power cut. The clients of locks check the usual delay.
const EXPIRY_DELAY_MS_MAX: u64 = 11 * 60_000;
/// Minimum request rate of runs that are neither long nor have further clients.
const RATE_PER_S_MIN: u32 = 20;
/// Time for which a run deposes leaders.
const DEPOSING_TIME: Duration = Duration::from_secs(10);
const FAULT_MS: RangeInclusive<u64> = 200..=4_000;
const LONG_FAULT_MS: RangeInclusive<u64> = 15_000..=150_000;

#[derive(Debug)]
pub struct Plan {
    /// `ranch.toml` with the initial nodes.
    pub config: Config,
    /// Number of stand-alone routers.
    pub routers: u32,
    /// `None` if all servers are at one site.
    pub sites: Option<Sites>,
    pub limits: Vec<(Limit, u64)>,
    /// Whether the cluster begins with the previous cluster version.
    pub is_upgraded: bool,
    pub load: LoadPlan,
    /// The tenant whose operations the model generates and checks.
    pub model: Option<Setup>,
    pub has_operator: bool,
    pub users: Option<UserPlan>,
    /// The cluster must recover after each episode.
    pub episodes: Vec<Vec<PlannedFault>>,
}

/// See [`ranch_chaos::Workload`].
#[derive(Debug)]
pub struct LoadPlan {
    /// The first one serves the watchers of the first tenant.
    pub routers: Vec<Host>,
    pub tenants: u32,
    pub quota_kb: u32,
    pub clients: u32,
    pub scrolls: u32,
    pub mix: Mix,
    pub keyed_percent: u32,
    pub rate_per_s: u32,
    pub watch_events_max: u32,
    pub relist_percent: u32,
    /// Whether the first tenant has a further watcher, whose key has no access to its scrolls.
    pub has_scoped_watcher: bool,
    pub lockers: u32,
    pub folder_clients: u32,
    /// Whether concurrent clients share the folders of one tenant.
    pub has_team: bool,
    pub files: Files,
    /// The routers through which [`ranch_chaos::probes`] look for stale reads.
    pub probed_routers: Vec<Host>,
}

/// Whether a run has clients that upload files, and what they leave at its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Files {
    None,
    Kept,
    Removed,
}

#[derive(Clone, Copy, Debug)]
pub struct PlannedFault {
    pub fault: Fault,
    /// The time from the beginning of the episode.
    pub after: Duration,
    pub duration: Duration,
}

impl Plan {
    pub fn choose(rng: &mut Rng) -> Self {
        // With separate numbers, these choices do not change what else a seed chooses.
        let mut own_rng = Rng::with_seed(rng.get_seed().rotate_left(32) ^ 1);
        if chance(&mut own_rng, DEPOSED_PERCENT) {
            return Self::for_deposed_leaders(&mut own_rng);
        }
        let mut users_rng = Rng::with_seed(rng.get_seed().rotate_left(32) ^ 2);
        if chance(&mut users_rng, LONE_FAULTS_PERCENT) {
            return Self::for_lone_faults(&mut users_rng);
        }
        let mut deaths_rng = Rng::with_seed(rng.get_seed().rotate_left(32) ^ 3);
        if chance(&mut deaths_rng, DEATHS_PERCENT) {
            return Self::for_deaths(&mut deaths_rng);
        }
        let mut plan = Self::with_any_faults(rng);
        if chance(&mut own_rng, PROBED_PERCENT) && plan.load.rate_per_s >= RATE_PER_S_MIN {
            // An abandoned write of a probe could change a tenant that the operator has adopted.
            if !plan.has_operator {
                plan.load.probed_routers.clone_from(&plan.load.routers);
            }
            let after = milliseconds(&mut own_rng, 500..=3_000);
            let duration = milliseconds(&mut own_rng, FAULT_MS);
            plan.episodes[0].push(PlannedFault { fault: Fault::Backlogs, after, duration });
        }
        if chance(&mut own_rng, BLACK_HOLE_PERCENT) {
            let after = milliseconds(&mut own_rng, 500..=3_000);
            let duration = milliseconds(&mut own_rng, 2_000..=6_000);
            plan.episodes[0].push(PlannedFault { fault: Fault::BlackHole, after, duration });
        }
        // The operator cannot adopt a disabled tenant.
        let long = Duration::from_millis(*LONG_FAULT_MS.start());
        let is_long = plan.episodes[0].iter().any(|planned| planned.duration >= long);
        let may_have_users = !(plan.has_operator || is_long);
        if may_have_users && chance(&mut users_rng, USERS_PERCENT) {
            plan.add_users(&mut users_rng);
        }
        plan
    }

    /// Deposes one leader after the other, while probes read through the routers of all nodes.
    /// Elections are short, so that the old leader's connections often survive them.
    fn for_deposed_leaders(rng: &mut Rng) -> Self {
        let (mut config, nodes) = (config(rng), pick(rng, &[3, 3, 3, 5]));
        config.nodes = (1..=nodes).map(|id| node_config(id, true)).collect();
        config.limits.max_queue = Config::default().limits.max_queue;
        let cluster = &mut config.cluster;
        (cluster.shards, cluster.replicas, cluster.heartbeat_ms) = (Some(1), nodes, 20);
        cluster.election_min_ms = rng.u64(40..=80);
        cluster.election_max_ms = cluster.election_min_ms * 3 / 2;
        let load = LoadPlan {
            rate_per_s: RATE_PER_S_MIN,
            lockers: 0,
            folder_clients: 0,
            probed_routers: (1..=nodes).map(Host::Node).collect(),
            ..LoadPlan::choose(rng, vec![Host::Router(1)], false)
        };
        let after = Duration::from_millis(500);
        let backlogs = PlannedFault { fault: Fault::Backlogs, after, duration: DEPOSING_TIME };
        Self {
            config,
            routers: 1,
            sites: None,
            limits: Vec::new(),
            is_upgraded: false,
            load,
            model: None,
            has_operator: false,
            users: None,
            episodes: vec![vec![backlogs]],
        }
    }

    fn with_any_faults(rng: &mut Rng) -> Self {
        let (is_long, is_upgraded) = (chance(rng, LONG_PERCENT), chance(rng, 12));
        let mut limits = Vec::new();
        for (limit, range) in TINY_LIMITS {
            // A tiny window of request ids rejects most retries and late writes, and so hides what
            // else would happen to them.
            if chance(rng, if limit == Limit::RequestIdBytes { 35 } else { 65 }) {
                limits.push((limit, log_uniform(rng, range)));
            }
        }
        // Each slice of a comparison takes round trips, so slices are larger than pieces.
        let piece = limits.iter().find(|(limit, _)| *limit == Limit::TransferBytes).copied();
        limits.extend(piece.map(|(_, bytes)| (Limit::VerifiedBytes, bytes * 50)));
        let mut episodes = episodes(rng, is_long);
        if is_upgraded {
            limits.push((Limit::Format, u64::from(FORMATS.max - 1)));
            let (after, duration) = (milliseconds(rng, 500..=3_000), milliseconds(rng, 50..=500));
            episodes[0].push(PlannedFault { fault: Fault::Upgrade, after, duration });
        }
        if chance(rng, 10) {
            let (after, duration) = (Duration::ZERO, milliseconds(rng, 1_000..=4_000));
            episodes.push(vec![PlannedFault { fault: Fault::LonePartition, after, duration }]);
        }
        let (config, routers) = (config(rng), pick(rng, &[1, 1, 2]));
        let embedded = config.nodes.iter().filter(|node| node.listen.is_some());
        let embedded = embedded.map(|node| Host::Node(node.id));
        let mut hosts: Vec<_> = (1..=routers).map(Host::Router).chain(embedded).collect();
        rng.shuffle(&mut hosts);
        let load = LoadPlan::choose(rng, hosts, is_long);
        let mut plan = Self {
            config,
            routers,
            sites: None,
            limits,
            is_upgraded,
            load,
            model: None,
            has_operator: false,
            users: None,
            episodes,
        };
        let is_concentrated = !is_upgraded && !is_long && chance(rng, CONCENTRATED_PERCENT);
        if is_concentrated {
            plan.share_one_tenant();
            if chance(rng, 35) {
                plan.concentrate_on_listings(rng);
            } else {
                plan.concentrate_on_outcomes(rng);
            }
        } else if !is_upgraded && !is_long {
            if chance(rng, 50) {
                plan.add_model(rng);
            }
            if chance(rng, 45) {
                plan.has_operator = true;
                plan.config.storage.erase_within_s = ERASE_WITHIN_S;
            }
        }
        if !is_long && !is_concentrated {
            if plan.model.is_none() && chance(rng, 55) {
                plan.add_team(rng);
            }
            if chance(rng, 30) {
                plan.add_files(rng);
            }
        }
        let load = &plan.load;
        let has_long_texts = load.folder_clients > 0 || load.has_team || load.files != Files::None;
        if has_long_texts || plan.model.is_some() || plan.has_operator {
            plan.enlarge_transfers();
        }
        // With numbers of their own, the sites do not change what else a seed chooses.
        let mut own_rng = Rng::with_seed(!rng.get_seed());
        // With the model's limits, a restore takes a round trip for each scroll, and times out.
        let restores_model = plan.has_operator && plan.model.is_some();
        let may_spread = !is_long && !restores_model && plan.config.nodes.len() > 1;
        if may_spread && chance(&mut own_rng, DISTANT_PERCENT) {
            plan.spread_over_sites(&mut own_rng);
        }
        if !is_concentrated && plan.config.nodes.len() > 1 && chance(&mut own_rng, ABSENT_PERCENT) {
            plan.add_absence(&mut own_rng);
        }
        if plan.has_operator {
            for node in &mut plan.config.nodes {
                node.zone = format!("zone{}", node.id);
            }
        }
        plan
    }

    pub fn has(&self, fault: Fault) -> bool {
        self.episodes.iter().flatten().any(|planned| planned.fault == fault)
    }

    pub fn lowers(&self, limit: Limit) -> bool {
        self.limits.iter().any(|(lowered, _)| *lowered == limit)
    }

    pub fn model_environment(&self) -> Environment {
        let mut features = Features::all().without(&[Feature::Mcp, Feature::Faults]);
        if self.has(Fault::ClockJump) {
            // Uploads expire by the time of day.
            features = features.without(&[Feature::Times, Feature::Uploads]);
        }
        Environment {
            admin_key: ADMIN_KEY.to_owned(),
            features,
            lowers_limits: true,
            has_faults: true,
            wait_max_ms: 3_000,
            margin_ms: self.config.limits.request_deadline_ms + 200,
            lateness_ms: EXPIRY_DELAY_MS_MAX,
            propagation_ms: 200,
        }
    }

    /// The model must know the limits on which responses depend, so its seed chooses these.
    fn add_model(&mut self, rng: &mut Rng) {
        let mut setup = Setup::random(rng.u64(..), &self.model_environment());
        // The other clients write longer texts.
        setup.limits.scroll_bytes = None;
        setup.limits.upload_idle_ms = None;
        // The plan chooses the size of parts, and the model only needs a lower bound.
        setup.limits.part_bytes = Some(128);
        // They also expect every operation on a small folder to be atomic.
        self.load.folder_clients = 0;
        for (limit, value) in [
            (Limit::HistoryBytes, setup.limits.history_bytes),
            (Limit::Deletions, setup.limits.deletions),
            (Limit::StepScrolls, setup.limits.atomic_scrolls),
            // With one row on each page, the watchers of other clients would never catch up.
            (Limit::ReadSlice, setup.limits.read_slice.map(|work| 16 * work)),
            (Limit::CommandBytes, setup.limits.command_bytes),
            (Limit::PartBytes, setup.limits.part_bytes),
            (Limit::StepWork, setup.limits.step_work),
        ] {
            self.limits.retain(|(lowered, _)| *lowered != limit);
            self.limits.extend(value.map(|value| (limit, value)));
        }
        self.model = Some(setup);
    }

    /// Makes the operations of a team take several steps, and lightens the other load in return.
    fn add_team(&mut self, rng: &mut Rng) {
        // A team needs each list on one page.
        self.limits.retain(|(limit, _)| !matches!(limit, Limit::PageBytes | Limit::StepWork));
        self.limits.push((Limit::StepWork, rng.u64(10_000..=40_000)));
        if chance(rng, 30) {
            self.limits.push((Limit::StepScrolls, rng.u64(1..=3)));
        }
        let load = &mut self.load;
        (load.has_team, load.folder_clients, load.rate_per_s) = (true, 0, load.rate_per_s / 3);
    }

    fn add_absence(&mut self, rng: &mut Rng) {
        self.limits.retain(|(limit, _)| *limit != Limit::PurgedEntries);
        self.limits.push((Limit::PurgedEntries, 1));
        self.config.storage.flush_interval_ms = 500;
        self.config.storage.log_keep_entries = Some(2);
        let (after, duration) =
            (milliseconds(rng, 1_000..=3_000), milliseconds(rng, 2_000..=4_000));
        self.episodes[0].push(PlannedFault { fault: Fault::Absence, after, duration });
    }

    fn add_files(&mut self, rng: &mut Rng) {
        self.load.files = pick(rng, &[Files::Kept, Files::Removed]);
        self.load.rate_per_s = self.load.rate_per_s * 2 / 3;
        if self.model.is_none() && !self.lowers(Limit::PartBytes) {
            self.limits.push((Limit::PartBytes, log_uniform(rng, 256..=8_192)));
        }
    }

    /// Some tenants grow to megabytes. Each piece of a move takes a round trip, so
    /// tiny pieces cannot copy it within the deadline for recovery.
    fn enlarge_transfers(&mut self) {
        for (_, bytes) in self.limits.iter_mut().filter(|(it, _)| *it == Limit::TransferBytes) {
            *bytes = FOLDER_TRANSFER_BYTES_MIN.max(*bytes);
        }
    }

    /// Puts the servers at distant sites, and most clients at the routers of the nodes.
    fn spread_over_sites(&mut self, rng: &mut Rng) {
        let load = &self.load;
        let has_simple_load = !(self.model.is_some()
            || self.has_operator
            || load.has_team
            || load.files != Files::None
            || load.lockers + load.folder_clients > 0
            || self.has(Fault::SlowWatcher));
        let sites =
            Sites::choose(rng, if has_simple_load { DELAY_MS_MAX } else { SHORT_DELAY_MS_MAX });
        let round_trip = sites.round_trip_max();
        if round_trip > Duration::from_millis(4 * SHORT_DELAY_MS_MAX) {
            // Each page or piece may take a round trip, so tiny ones cannot keep up with the load.
            let pieces = [Limit::PageChanges, Limit::PageBytes, Limit::TransferBytes];
            self.limits.retain(|(limit, _)| !pieces.contains(limit));
            self.config.limits.max_queue = Config::default().limits.max_queue;
        }
        self.enlarge_transfers();
        if self.load.has_team {
            // Slow operations in many steps overlap in more orders than the checker can search.
            self.limits.retain(|(limit, _)| *limit != Limit::StepScrolls);
        }
        // No election may happen with the default timeouts, or with longer ones.
        let (cluster, default) = (&mut self.config.cluster, Config::default().cluster);
        cluster.election_min_ms = cluster.election_min_ms.max(default.election_min_ms);
        cluster.election_max_ms = cluster.election_max_ms.max(default.election_max_ms);
        let deadline = self.request_deadline().max(DEADLINE_ROUND_TRIPS * round_trip);
        self.config.limits.request_deadline_ms = deadline.as_millis() as u64;
        self.sites = Some(sites);

        // A node with clients is never removed.
        let spared = usize::from(self.has(Fault::Leave) || self.has(Fault::Replace));
        let with_routers = self.config.nodes.len() - spared;
        for node in &mut self.config.nodes[..with_routers] {
            *node = node_config(node.id, true);
        }
        if !self.has(Fault::SlowWatcher) {
            let embedded = (1..=with_routers as u32).map(Host::Node);
            self.load.routers = embedded.chain([Host::Router(1)]).collect();
            rng.shuffle(&mut self.load.routers);
        }
    }

    /// Lets the clients of two routers work on the same scrolls.
    fn share_one_tenant(&mut self) {
        self.limits.retain(|(limit, _)| *limit != Limit::RequestIdBytes);
        self.routers = 2;
        let load = &mut self.load;
        load.routers = vec![Host::Router(1), Host::Router(2)];
        (load.tenants, load.clients, load.quota_kb) = (1, 8, AMPLE_QUOTA_KB);
        (load.lockers, load.folder_clients) = (0, 0);
    }

    /// Interrupts appends, one fault after the other. The next reads show whether an append was
    /// applied twice, too late or not at all.
    fn concentrate_on_outcomes(&mut self, rng: &mut Rng) {
        use Fault::{BrokenReplies, LateRequests, SplitBrain, StalledFsync};

        let mut faults = vec![LateRequests, SplitBrain, StalledFsync];
        if chance(rng, 40) {
            self.limits.push((Limit::RequestIdBytes, rng.u64(100..=500)));
            faults[0] = BrokenReplies;
        }
        rng.shuffle(&mut faults);
        self.config.limits.request_deadline_ms = pick(rng, &[500, 700, 1_200]);
        let load = &mut self.load;
        (load.scrolls, load.keyed_percent, load.rate_per_s) = (rng.u32(1..=2), 0, 60);
        load.mix = Mix { read: 45, append: 50, write: 3, ..Mix::PLAIN };
        let planned = |(number, fault): (u64, Fault)| PlannedFault {
            fault,
            after: Duration::from_millis(500 + number * 2_500),
            duration: milliseconds(rng, 800..=2_000),
        };
        self.episodes = vec![(0..).zip(faults).map(planned).collect()];
    }

    /// Makes a watcher list its scrolls again and again, in small pages, while clients of another
    /// router write and delete them.
    fn concentrate_on_listings(&mut self, rng: &mut Rng) {
        self.limits.retain(|(limit, _)| !matches!(limit, Limit::PageChanges | Limit::HistoryBytes));
        self.limits.push((Limit::PageChanges, rng.u64(2..=4)));
        self.limits.push((Limit::HistoryBytes, rng.u64(600..=1_500)));
        let load = &mut self.load;
        (load.scrolls, load.rate_per_s) = (rng.u32(3..=6), 150);
        (load.watch_events_max, load.relist_percent) = (16, 80);
        load.mix = Mix { read: 5, append: 5, write: 40, delete: 50, ..Mix::PLAIN };
        let (after, duration) = (Duration::ZERO, Duration::from_millis(*FAULT_MS.end()));
        self.episodes.truncate(1);
        self.episodes[0].truncate(1);
        self.episodes[0].push(PlannedFault { fault: Fault::SlowWatcher, after, duration });
    }

    pub fn request_deadline(&self) -> Duration {
        Duration::from_millis(self.config.limits.request_deadline_ms)
    }
}

fn config(rng: &mut Rng) -> Config {
    let mut config = base_config();
    let nodes = pick(rng, &[1, 3, 3, 3, 3, 3, 3, 3, 3, 3, 4, 5]);
    let has_embedded_router = chance(rng, 30);
    config.nodes = (1..=nodes).map(|id| node_config(id, id == 1 && has_embedded_router)).collect();

    let cluster = &mut config.cluster;
    cluster.shards = Some(pick(rng, &[1, 1, 2, 2, 2, 3]));
    cluster.replicas = if nodes == 5 && rng.bool() { 5 } else { 3 };
    cluster.heartbeat_ms = pick(rng, &[50, 100, 100, 100, 200]);
    cluster.election_min_ms = cluster.heartbeat_ms * rng.u64(2..=5);
    cluster.election_max_ms = cluster.election_min_ms * rng.u64(3..=6) / 2;

    let storage = &mut config.storage;
    storage.flush_interval_ms = log_uniform(rng, 500..=10_000);
    storage.log_keep_entries = pick(rng, &[Some(1), Some(2), Some(8), Some(32), None]);
    storage.verify_interval_s = pick(rng, &[0, 0, 5]);

    config.placement.moves_at_once = rng.u32(1..=3);
    config.placement.replace_dead_after_s = pick(rng, &[0, 10]);
    config.limits.request_deadline_ms = pick(rng, &[500, 700, 700, 1_200, 1_200, 2_000, 3_000]);
    config.limits.max_queue = pick(rng, &[1, 2, 8, 4_096]);
    config
}

impl LoadPlan {
    fn choose(rng: &mut Rng, routers: Vec<Host>, is_long: bool) -> Self {
        let tenants = pick(rng, &[1, 1, 2, 3]);
        Self {
            routers,
            tenants,
            quota_kb: if chance(rng, 10) { rng.u32(2..=8) } else { AMPLE_QUOTA_KB },
            clients: tenants * rng.u32(2..=4),
            scrolls: pick(rng, &[1, 2, 4, 8, 16]),
            mix: mix(rng),
            keyed_percent: pick(rng, &[0, 0, 30, 80]),
            rate_per_s: if is_long { 2 * tenants } else { rng.u32(RATE_PER_S_MIN..=60) },
            watch_events_max: pick(rng, &[5, 30, 1_000]),
            relist_percent: pick(rng, &[0, 20, 60]),
            has_scoped_watcher: chance(rng, 25),
            lockers: if !is_long && chance(rng, 25) { 3 } else { 0 },
            folder_clients: u32::from(!is_long && chance(rng, 15)),
            has_team: false,
            files: Files::None,
            probed_routers: Vec::new(),
        }
    }
}

/// Every mix has reads and writes, which show the effects of all other requests.
fn mix(rng: &mut Rng) -> Mix {
    let mut weight = |usual: u32| usual * pick(rng, &[0, 1, 1, 3]);
    Mix {
        read: 15 + weight(10),
        stale: weight(3),
        glance: weight(2),
        append: 10 + weight(15),
        write: 5 + weight(5),
        swap: weight(5),
        delete: 2 + weight(8),
        batch: weight(4),
        batch_read: weight(3),
        import: weight(1),
        again: weight(3),
        malformed: weight(1),
        measure: weight(1),
        past: weight(3),
        search: weight(1),
    }
}

fn episodes(rng: &mut Rng, is_long: bool) -> Vec<Vec<PlannedFault>> {
    let weighted = Fault::WEIGHTS.iter().flat_map(|&(fault, weight)| repeat_n(fault, weight));
    let mut kinds: Vec<Fault> = weighted.collect();
    rng.shuffle(&mut kinds);
    kinds.truncate(rng.usize(2..=7));
    let (count, lasts_ms) =
        if is_long { (1, LONG_FAULT_MS) } else { (pick(rng, &[1, 1, 1, 1, 1, 2]), FAULT_MS) };
    let episode = |_| {
        let faults = rng.u64(3..=7);
        let planned = |_| PlannedFault {
            fault: pick(rng, &kinds),
            after: Duration::from_millis(rng.u64(500..=faults * 700)),
            duration: milliseconds(rng, lasts_ms.clone()),
        };
        (0..faults).map(planned).collect()
    };
    (0..count).map(episode).collect()
}

pub fn chance(rng: &mut Rng, percent: u32) -> bool {
    rng.u32(..100) < percent
}

pub fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.usize(..choices.len())]
}

pub fn milliseconds(rng: &mut Rng, range: RangeInclusive<u64>) -> Duration {
    Duration::from_millis(log_uniform(rng, range))
}

/// A positive number for which each power of two in the range is about equally likely.
fn log_uniform(rng: &mut Rng, range: RangeInclusive<u64>) -> u64 {
    let (low, high) = range.into_inner();
    let from = low << rng.u32(0..=((high - 1) / low).max(1).ilog2());
    rng.u64(from..=high.min(2 * from))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plans_are_valid_and_have_every_fault_and_limit() {
        let plans: Vec<_> =
            (0..2_000).map(|seed| Plan::choose(&mut Rng::with_seed(seed))).collect();
        for plan in &plans {
            plan.config.validate().unwrap();
        }
        let faults = || plans.iter().flat_map(|plan| plan.episodes.iter().flatten());
        for (fault, _) in Fault::WEIGHTS {
            assert!(faults().any(|planned| planned.fault == *fault), "{fault:?}");
        }
        assert!(faults().any(|planned| planned.duration > Duration::from_mins(2)));
        let distant = plans.iter().filter_map(|plan| plan.sites.as_ref());
        assert!((300..1_000).contains(&distant.clone().count()));
        let is_far = |sites: &&Sites| sites.round_trip_max() > Duration::from_millis(100);
        assert!(distant.filter(is_far).count() > 20);
        for (limit, range) in TINY_LIMITS {
            let lowered =
                plans.iter().filter(|plan| plan.model.is_none()).flat_map(|plan| &plan.limits);
            let values: Vec<_> = lowered.filter(|one| one.0 == limit).map(|one| one.1).collect();
            assert!(values.iter().all(|value| range.contains(value)), "{limit:?}");
            assert!((1..plans.len()).contains(&values.len()), "{limit:?}");
        }
    }
}

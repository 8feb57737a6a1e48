//! Chooses the runs with users of the real client, and their faults. Pure.

use std::ops::RangeInclusive;
use std::time::Duration;

use fastrand::Rng;
use ranch_chaos::workload::Mix;
use ranch_http_client::IDLE_TIMEOUT;
use ranch_proto::limit::Limit;

use super::{AMPLE_QUOTA_KB, FAULT_MS, LoadPlan, Plan, PlannedFault, chance, milliseconds, pick};
use crate::cluster::{Host, base_config, node_config};
use crate::run::fault::Fault::{
    self, ClientBlackHole, ClientHang, Isolation, Kill, LateCalls, LostResponses, Partition,
    RouterHang, SlowReturn, Split,
};

/// The faults that join the others of a run with users.
const OVERLAPPING: [Fault; 6] =
    [RouterHang, ClientHang, LostResponses, LateCalls, ClientBlackHole, Split];
/// Faults after which each shard has a well-connected majority, and each user a router.
const LONE: [Fault; 12] = [
    SlowReturn,
    SlowReturn,
    Split,
    Split,
    LostResponses,
    LateCalls,
    LateCalls,
    ClientBlackHole,
    ClientBlackHole,
    Kill,
    Partition,
    Isolation,
];
/// A lone fault lasts longer than a call may take.
const LONE_MS: RangeInclusive<u64> = 7_000..=9_000;
/// Timeouts grow only after ten seconds without a fast ping, so a slow link must last longer.
const SLOW_RETURN_MS: RangeInclusive<u64> = 18_000..=24_000;
/// Percentage of the runs with lone faults in which processes hang for longer than the shards
/// remember a request.
const HANGS_PERCENT: u32 = 35;
/// The times of such runs are shorter than the real ones, but in the same order.
const SHORT_DEADLINE_MS: u64 = 2_000;
const SHORT_IDLE_TIMEOUT: Duration = Duration::from_secs(4);
const SHORT_IDEMPOTENCY_MS: u64 = 12_000;
const HANG_MS: RangeInclusive<u64> = 15_000..=17_000;

/// See [`crate::run::users`].
#[derive(Clone, Debug)]
pub struct UserPlan {
    /// In the order of their URLs.
    pub routers: Vec<Host>,
    pub idle_timeout: Duration,
    /// Whether faults come one at a time and hit a minority, so that service must continue.
    pub has_lone_faults: bool,
    /// Whether a shard may have its majority on another side of a split than the meta group. No
    /// router can then serve a new key.
    pub may_split_groups: bool,
    /// Whether the shards' records of refused requests outlast every fault.
    pub keeps_refusals: bool,
}

impl Plan {
    /// Gives the users one fault after the other, with the default timers and little other load.
    pub(super) fn for_lone_faults(rng: &mut Rng) -> Self {
        let (has_hangs, mut limits) = (chance(rng, HANGS_PERCENT), Vec::new());
        let mut config = base_config();
        let faults = if has_hangs {
            config.limits.request_deadline_ms = SHORT_DEADLINE_MS;
            limits.push((Limit::IdempotencyMs, SHORT_IDEMPOTENCY_MS));
            limits.push((Limit::RequestIdBytes, rng.u64(500..=5_000)));
            vec![pick(rng, &[RouterHang, ClientHang])]
        } else {
            vec![pick(rng, &LONE), pick(rng, &LONE)]
        };
        let nodes = if faults.contains(&Split) { pick(rng, &[3, 5, 5]) } else { 3 };
        config.nodes = (1..=nodes).map(|id| node_config(id, true)).collect();
        (config.cluster.shards, config.cluster.replicas) = (Some(pick(rng, &[1, 1, 2])), 3);
        let mut routers: Vec<_> = (1..=nodes).map(Host::Node).chain([Host::Router(1)]).collect();
        rng.shuffle(&mut routers);
        let users = UserPlan {
            routers,
            idle_timeout: if has_hangs { SHORT_IDLE_TIMEOUT } else { IDLE_TIMEOUT },
            has_lone_faults: true,
            may_split_groups: nodes > config.cluster.replicas,
            keeps_refusals: !has_hangs,
        };
        // These clients would repeat a request after its idempotency key has expired.
        let load = LoadPlan {
            tenants: 1,
            quota_kb: AMPLE_QUOTA_KB,
            clients: 2,
            mix: Mix::PLAIN,
            keyed_percent: 0,
            rate_per_s: 4,
            ..LoadPlan::choose(rng, vec![Host::Router(1)], true)
        };
        let episode = |fault| {
            let after = milliseconds(rng, 1_000..=2_000);
            let range = match fault {
                RouterHang | ClientHang => HANG_MS,
                SlowReturn => SLOW_RETURN_MS,
                _ => LONE_MS,
            };
            let duration = milliseconds(rng, range);
            vec![PlannedFault { fault, after, duration }]
        };
        Self {
            config,
            routers: 1,
            sites: None,
            limits,
            is_upgraded: false,
            load,
            model: None,
            has_operator: false,
            users: Some(users),
            episodes: faults.into_iter().map(episode).collect(),
        }
    }

    /// Adds users and some of their faults to any others, and lightens the other load in return.
    pub(super) fn add_users(&mut self, rng: &mut Rng) {
        let embedded = self.config.nodes.iter().filter(|node| node.listen.is_some());
        let embedded = embedded.map(|node| Host::Node(node.id));
        self.routers = 2;
        let mut routers: Vec<_> = (1..=self.routers).map(Host::Router).chain(embedded).collect();
        rng.shuffle(&mut routers);
        self.users = Some(UserPlan {
            routers,
            idle_timeout: IDLE_TIMEOUT,
            has_lone_faults: false,
            may_split_groups: true,
            keeps_refusals: true,
        });
        self.load.rate_per_s = self.load.rate_per_s * 2 / 3;
        self.enlarge_transfers();
        for _ in 0..rng.u32(1..=3) {
            let (fault, after) = (pick(rng, &OVERLAPPING), milliseconds(rng, 500..=4_000));
            let duration = milliseconds(rng, FAULT_MS);
            self.episodes[0].push(PlannedFault { fault, after, duration });
        }
    }
}

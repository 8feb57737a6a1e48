//! Faults of the network between the servers.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use fastrand::Rng;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::{Injection, Nemesis, REDUNDANT_NODES};
use crate::cluster::{Cluster, Host};
use crate::run::admin;
use crate::run::failure::Failure;
use crate::run::plan::{chance, milliseconds, pick};

/// Number of times that a fault resets or duplicates connections.
pub(super) const DISTURBANCES: u32 = 4;
/// Time by which a cut outlasts the deadline of the requests that it holds.
const DEADLINE_MARGIN: Duration = Duration::from_millis(600);
/// Time for which replies are lost. It ends before a router would give the link up.
const BROKEN_REPLIES_MS: RangeInclusive<u64> = 150..=450;
/// Time by which one direction of a node's connections stalls before the other.
const STALL_LEAD_MS: RangeInclusive<u64> = 20..=100;
/// Time by which stalls outlast the election timeout, so that clients reach the next leader.
const STALL_EXTRA_MS: RangeInclusive<u64> = 100..=350;
/// Time within which the connections of a node resume.
const STALL_RELEASE_MS: RangeInclusive<u64> = 10..=160;
/// Time between two rounds of stalls, in which a node connects again.
const STALL_INTERVAL: Duration = Duration::from_millis(250);

/// One direction between two hosts.
type Link = (Host, Host);

/// The links of one fault, and what happens to their packets.
type LinkFault = (Vec<Link>, Effect);

pub(super) enum Effect {
    Cut,
    Delay(Duration),
    DropLarge,
    /// The links to one machine share a slow line.
    Throttle {
        bytes_per_s: u64,
        queue: Duration,
    },
}

/// The cuts and delays in effect, so that one fault can end while others continue.
pub(super) struct Links<'a> {
    cluster: &'a Cluster,
    begun: AtomicU64,
    active: Mutex<BTreeMap<u64, LinkFault>>,
}

impl<'a> Links<'a> {
    pub(super) fn new(cluster: &'a Cluster) -> Self {
        Self { cluster, begun: AtomicU64::new(0), active: Mutex::default() }
    }

    pub(super) async fn cut(&self, links: Vec<Link>, duration: Duration) {
        self.hold((links, Effect::Cut), duration).await;
    }

    pub(super) async fn hold(&self, fault: LinkFault, duration: Duration) {
        let number = self.begun.fetch_add(1, Relaxed);
        self.apply(&fault);
        self.active.lock().insert(number, fault);
        sleep(duration).await;
        let mut active = self.active.lock();
        active.remove(&number);
        self.cluster.heal();
        for fault in active.values() {
            self.apply(fault);
        }
    }

    fn apply(&self, (links, effect): &LinkFault) {
        for &(from, to) in links {
            match effect {
                Effect::Delay(delay) => self.cluster.delay(from, to, *delay),
                Effect::Cut => self.cluster.cut(from, to),
                Effect::DropLarge => self.cluster.drop_large_packets(from, to),
                Effect::Throttle { bytes_per_s, queue } => {
                    self.cluster.throttle(to, *bytes_per_s, *queue);
                }
            }
        }
    }
}

impl Nemesis<'_> {
    pub(super) async fn cut_off(&self, injection: Injection, others: &[Host]) {
        self.links.cut(between(&[injection.target], others), injection.duration).await;
    }

    /// The cluster must have no other fault.
    pub(super) async fn cut_off_alone(&self, mut injection: Injection) -> Result<bool, Failure> {
        if self.initial_ids.len() < REDUNDANT_NODES {
            return Ok(false);
        }
        // The usual target is a leader, but followers matter here.
        injection.target = pick(&mut injection.rng, &self.machines.nodes());
        let transfers = self.planned_transfers();
        let (target, before) = (injection.target, admin::status().await?);
        self.cut_off(injection, &self.machines.nodes()).await;
        let after = admin::status().await?;
        // A home zone can change and change back between the two samples.
        let transfers = self.planned_transfers() - transfers;
        for (before, after) in before.shards.iter().zip(&after.shards) {
            // Any other leader transfers its leadership to the preferred replica, which changes
            // when the operator sets a home zone.
            let preferred = [before, after].map(|shard| shard.replicas.first().copied());
            let is_preferred = preferred == [before.leader; 2];
            let is_stable = is_preferred && before.leader.map(Host::Node) != Some(target);
            if is_stable && after.term > before.term + transfers {
                return Err(Failure::NeedlessElection { shard: before.id });
            }
        }
        Ok(true)
    }

    fn planned_transfers(&self) -> u64 {
        let logged = self.machines.cluster.log_counts().into_iter();
        let planned = logged.filter(|(message, _)| message.contains("to the preferred replica"));
        planned.map(|(_, count)| count).sum()
    }

    pub(super) async fn split_brain(&self, mut injection: Injection) {
        let minority = [injection.target, pick(&mut injection.rng, &self.machines.routers())];
        let mut others = self.machines.servers();
        others.retain(|host| !minority.contains(host));
        self.links.cut(between(&minority, &others), injection.duration).await;
    }

    pub(super) async fn cut_at_random(&self, mut injection: Injection) {
        let servers = self.machines.servers();
        let mut links = from_to(&servers, &servers);
        links.retain(|_| chance(&mut injection.rng, 25));
        self.links.cut(links, injection.duration).await;
    }

    pub(super) async fn drop_large_packets(
        &self,
        Injection { target, duration, mut rng }: Injection,
    ) {
        let mut links = between(&[target], &self.machines.servers());
        links.retain(|_| chance(&mut rng, 75));
        self.links.hold((links, Effect::DropLarge), duration).await;
    }

    pub(super) async fn lose_replies(&self, mut injection: Injection) {
        let links = from_to(&self.target_or_all(&mut injection), &self.machines.routers());
        self.links.cut(links, injection.duration).await;
    }

    pub(super) async fn break_replies(&self, mut injection: Injection) {
        for _ in 0..DISTURBANCES {
            self.break_replies_once(&mut injection.rng).await;
            sleep(injection.duration / DISTURBANCES).await;
        }
    }

    pub(super) async fn break_replies_once(&self, rng: &mut Rng) {
        let links = from_to(&self.machines.nodes(), &self.machines.routers());
        self.links.cut(links.clone(), milliseconds(rng, BROKEN_REPLIES_MS)).await;
        for (node, router) in links {
            self.cluster.reset_connections(router, node);
        }
    }

    pub(super) async fn slow_watcher(&self, Injection { duration, mut rng, .. }: Injection) {
        let links = between(&self.plan.load.routers[..1], &self.machines.nodes());
        self.links.hold((links, Effect::Delay(milliseconds(&mut rng, 10..=40))), duration).await;
    }

    /// Slows the links of a node, or those of a router. Its watchers then read slowly, while other
    /// routers write at full speed.
    pub(super) async fn slow_links(&self, Injection { target, duration, mut rng }: Injection) {
        let host = if rng.bool() { target } else { pick(&mut rng, &self.machines.routers()) };
        let links = between(&[host], &self.machines.servers());
        self.links.hold((links, Effect::Delay(milliseconds(&mut rng, 10..=400))), duration).await;
    }

    /// The router can send no retry before its deadline. Afterwards, its clients read and write on
    /// new connections, and then the old connections deliver.
    pub(super) async fn delay_requests(&self, mut injection: Injection) {
        let router = pick(&mut injection.rng, &self.machines.routers());
        let links = from_to(&[router], &self.machines.nodes());
        let cut_for = self.plan.request_deadline() + DEADLINE_MARGIN;
        for &(from, to) in &links {
            self.cluster.stall_connections(from, to, cut_for + injection.duration);
        }
        // The stalled connections take requests until the router gives them up.
        self.links.cut(links, cut_for).await;
        sleep(injection.duration + DEADLINE_MARGIN).await;
    }

    pub(super) async fn stall_connections(&self, mut injection: Injection) {
        for (from, to) in between(&[injection.target], &self.machines.servers()) {
            if injection.rng.bool() {
                self.cluster.stall_connections(from, to, injection.duration);
            }
        }
        sleep(injection.duration).await;
    }

    /// Repeats the stalls, usually at the current leader. Replies from before an election can then
    /// reach a deposed leader before any news of its successor.
    pub(super) async fn build_backlogs(&self, mut injection: Injection) {
        let (end, rng) = (Instant::now() + injection.duration, &mut injection.rng);
        let election_ms = self.plan.config.cluster.election_max_ms;
        while Instant::now() < end {
            let target = self.choose_target(rng).await;
            let lead_ms = rng.u64(STALL_LEAD_MS);
            let first_ms = lead_ms + election_ms + rng.u64(STALL_EXTRA_MS);
            let last_ms = first_ms + milliseconds(rng, STALL_RELEASE_MS).as_millis() as u64;
            let (time, holds_new) = (Duration::from_millis(last_ms), rng.bool());
            let is_inbound_first = chance(rng, 75);
            for (from, to) in between(&[target], &self.machines.servers()) {
                let start_ms = if (to == target) == is_inbound_first { 0 } else { lead_ms };
                let choose_ms = || start_ms + rng.u64(..=lead_ms / 4)..rng.u64(first_ms..=last_ms);
                self.cluster.stall_each_connection(from, to, choose_ms);
                if holds_new {
                    self.cluster.hold_new_connections(from, to, time);
                }
            }
            sleep(time + STALL_INTERVAL).await;
        }
    }

    /// Does something to half of the target's links, several times.
    pub(super) async fn disturb_links(
        &self,
        mut injection: Injection,
        disturb: fn(&Cluster, Host, Host),
    ) {
        for _ in 0..DISTURBANCES {
            for (from, to) in between(&[injection.target], &self.machines.servers()) {
                if injection.rng.bool() {
                    disturb(self.cluster, from, to);
                }
            }
            sleep(injection.duration / DISTURBANCES).await;
        }
    }
}

pub(super) fn from_to(senders: &[Host], receivers: &[Host]) -> Vec<Link> {
    let pairs = senders.iter().flat_map(|from| receivers.iter().map(move |to| (*from, *to)));
    pairs.filter(|(from, to)| from != to).collect()
}

pub(super) fn between(one_side: &[Host], other_side: &[Host]) -> Vec<Link> {
    [from_to(one_side, other_side), from_to(other_side, one_side)].concat()
}

//! Injects the faults of one episode. They overlap freely, also on a majority of the nodes, and
//! each ends by itself. Only one node may lose its data in an episode, unless the cluster has
//! healed in between.

mod deaths;
mod laptop;
mod links;
mod members;
mod minorities;
mod processes;

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use fastrand::Rng;
use futures_util::future::try_join_all;
use ranch_proto::limit::Limit;
use tokio::time::{sleep, timeout};

use super::admin;
use super::failure::Failure;
use super::fault::Fault;
use super::load::Load;
use super::machines::Machines;
use super::plan::{Plan, PlannedFault, chance, milliseconds, pick};
use super::rare_paths::Counts;
use crate::cluster::{Cluster, Host};
use links::Links;

/// Minimum number of nodes with which a cluster survives the loss of one.
const REDUNDANT_NODES: usize = 3;
/// Maximum time to find a leader. Without one, a fault hits any node.
const LEADER_TIMEOUT: Duration = Duration::from_millis(200);
/// Offsets of a wall clock in milliseconds, from a bad time server to an empty battery.
const CLOCK_OFFSETS_MS: [i64; 8] =
    [-86_400_000, -3_600_000, -30_000, -500, 500, 30_000, 3_600_000, 3_650 * 86_400_000];
/// The free space of a full disk: less than the reserve, or nothing.
const FREE_BYTES: [u64; 3] = [6 << 20, 6 << 20, 0];
/// The time of an fsync without a fault.
const FSYNC_MAX: Duration = Duration::from_millis(2);

pub struct Nemesis<'a> {
    plan: &'a Plan,
    machines: &'a Machines,
    cluster: &'a Cluster,
    load: &'a Load,
    counts: &'a Counts,
    links: Links<'a>,
    /// The members at the beginning of the episode.
    initial_ids: Vec<u32>,
    /// Whether the copy of a rejected write can do harm: a disk has been full, or the shard may
    /// forget the copy's request id before the router's retry arrives.
    are_copies_harmful: bool,
    may_lose_data: AtomicBool,
    may_remove_node: AtomicBool,
}

/// A fault that is being injected.
struct Injection {
    /// The node that a fault of one node hits.
    target: Host,
    duration: Duration,
    rng: Rng,
}

impl<'a> Nemesis<'a> {
    /// The cluster must be healthy.
    pub fn new(
        plan: &'a Plan,
        episode: usize,
        machines: &'a Machines,
        load: &'a Load,
        counts: &'a Counts,
    ) -> Self {
        let (cluster, is_redundant) =
            (&machines.cluster, machines.nodes().len() >= REDUNDANT_NODES);
        let mut so_far = plan.episodes[..=episode].iter().flatten();
        Self {
            plan,
            machines,
            cluster,
            load,
            counts,
            links: Links::new(cluster),
            initial_ids: machines.member_ids(),
            are_copies_harmful: so_far.any(|planned| planned.fault == Fault::FullDisk)
                || plan.limits.iter().any(|(limit, _)| *limit == Limit::RequestIdBytes),
            may_lose_data: is_redundant.into(),
            may_remove_node: is_redundant.into(),
        }
    }

    /// Returns when all faults have ended.
    pub async fn run(self, episode: &[PlannedFault], rng: &mut Rng) -> Result<(), Failure> {
        let faults = episode.iter().map(|planned| self.run_fault(*planned, rng.fork()));
        try_join_all(faults).await.map(drop)
    }

    async fn run_fault(&self, planned: PlannedFault, mut rng: Rng) -> Result<(), Failure> {
        let PlannedFault { fault, after, duration } = planned;
        sleep(after).await;
        let target = self.choose_target(&mut rng).await;
        self.cluster.trace(format_args!("fault begins: {fault:?}, {target}, {duration:?}"));
        let was_possible = self.inject(fault, Injection { target, duration, rng }).await?;
        self.cluster.trace(format_args!("fault ends: {fault:?}, possible: {was_possible}"));
        self.counts.add(&fault.counter(), was_possible.into());
        Ok(())
    }

    /// Usually the leader of a tenant's shard.
    async fn choose_target(&self, rng: &mut Rng) -> Host {
        let mut leader = None;
        if chance(rng, 65)
            && let Ok(Ok(status)) = timeout(LEADER_TIMEOUT, admin::status()).await
        {
            leader = rng.choice(&status.tenants).and_then(|tenant| status.leader_of(&tenant.id));
        }
        let nodes = self.machines.nodes();
        let leader = leader.map(Host::Node).filter(|leader| nodes.contains(leader));
        leader.unwrap_or_else(|| pick(rng, &nodes))
    }

    /// Returns false if the other faults or the size of the cluster have prevented this one.
    async fn inject(&self, fault: Fault, injection: Injection) -> Result<bool, Failure> {
        match fault {
            Fault::Kill => return Ok(self.crash(injection, Cluster::kill).await),
            Fault::PowerCut => return Ok(self.crash(injection, Cluster::power_off).await),
            Fault::PowerCutOfAll => return Ok(self.cut_power_of_all(injection).await),
            Fault::LostMajority => return self.lose_majority(injection).await,
            Fault::Restart => return self.restart(injection).await,
            Fault::Absence => return Ok(self.stay_away(injection).await),
            Fault::Pause => return Ok(self.pause(injection).await),
            Fault::KillRouter => return Ok(self.kill_router(injection).await),
            Fault::LostDisk => return Ok(self.lose_disk(injection).await),
            Fault::Deaths => self.let_nodes_die(injection).await?,
            Fault::Upgrade => self.upgrade(injection).await?,
            Fault::Partition => self.cut_off(injection, &self.machines.nodes()).await,
            Fault::LonePartition => return self.cut_off_alone(injection).await,
            Fault::Isolation => self.cut_off(injection, &self.machines.servers()).await,
            Fault::SplitBrain => self.split_brain(injection).await,
            Fault::RandomCuts => self.cut_at_random(injection).await,
            Fault::LostReplies => self.lose_replies(injection).await,
            Fault::BrokenReplies => self.break_replies(injection).await,
            Fault::SlowWatcher => self.slow_watcher(injection).await,
            Fault::SlowLinks => self.slow_links(injection).await,
            Fault::LateRequests => self.delay_requests(injection).await,
            Fault::StalledConnections => self.stall_connections(injection).await,
            Fault::Backlogs => self.build_backlogs(injection).await,
            Fault::BlackHole => self.drop_large_packets(injection).await,
            Fault::RouterHang => return Ok(self.hang_router(injection).await),
            Fault::ClientHang => return Ok(self.hang_users(injection).await),
            Fault::LostResponses => self.lose_responses(injection).await,
            Fault::LateCalls => self.delay_calls(injection).await,
            Fault::ClientBlackHole => self.drop_large_calls(injection).await,
            Fault::Split => return Ok(self.split(injection).await),
            Fault::SlowReturn => return self.return_slowly(injection).await,
            Fault::Resets => self.disturb_links(injection, Cluster::reset_connections).await,
            // Only an attacker on a link without TLS can repeat a rejected write without its
            // router's knowledge, because TCP delivers no bytes to another connection.
            Fault::Duplicates if self.are_copies_harmful => return Ok(false),
            Fault::Duplicates => self.disturb_links(injection, Cluster::duplicate).await,
            Fault::SlowFsync => self.slow_fsync(injection).await,
            Fault::StalledFsync => self.stall_fsync(injection).await,
            Fault::SlowApply => self.slow_apply(injection).await,
            Fault::FullDisk => self.fill_disks(injection).await,
            Fault::ClockJump => self.jump_clock(injection).await,
            Fault::LeadershipTransfers => return Ok(members::transfer_leaderships(injection).await),
            Fault::TenantMoves => return Ok(self.move_tenants(injection).await),
            Fault::AddShard => return Ok(members::add_shard().await),
            Fault::Join => return Ok(self.join()),
            Fault::Leave => return self.leave(injection).await,
            Fault::Replace => return self.replace(injection).await,
        }
        Ok(true)
    }

    /// The target alone, or all nodes.
    fn target_or_all(&self, injection: &mut Injection) -> Vec<Host> {
        if injection.rng.bool() { vec![injection.target] } else { self.machines.nodes() }
    }

    async fn slow_fsync(&self, mut injection: Injection) {
        let nodes = self.target_or_all(&mut injection);
        let longest = milliseconds(&mut injection.rng, 20..=600);
        for node in &nodes {
            self.cluster.set_fsync_time(*node, longest / 4..=longest);
        }
        sleep(injection.duration).await;
        for node in nodes {
            self.cluster.set_fsync_time(node, Duration::ZERO..=FSYNC_MAX);
        }
    }

    /// Often for longer than the deadline, so that writes have unknown outcomes.
    async fn stall_fsync(&self, Injection { target, mut duration, mut rng }: Injection) {
        let spared = rng.bool().then_some(target);
        if rng.bool() {
            duration += self.plan.request_deadline();
        }
        for node in self.machines.nodes().into_iter().filter(|node| Some(*node) != spared) {
            self.cluster.stall_fsync(node, duration);
        }
        sleep(duration).await;
    }

    async fn slow_apply(&self, mut injection: Injection) {
        let nodes = self.target_or_all(&mut injection);
        for node in &nodes {
            self.cluster.set_apply_delay(*node, milliseconds(&mut injection.rng, 20..=2_000));
        }
        sleep(injection.duration).await;
        for node in nodes {
            self.cluster.set_apply_delay(node, Duration::ZERO);
        }
    }

    async fn fill_disks(&self, mut injection: Injection) {
        let nodes = self.target_or_all(&mut injection);
        let free_bytes = pick(&mut injection.rng, &FREE_BYTES);
        for node in &nodes {
            self.cluster.set_free_bytes(*node, Some(free_bytes));
        }
        sleep(injection.duration).await;
        for node in nodes {
            self.cluster.set_free_bytes(node, None);
        }
    }

    async fn jump_clock(&self, Injection { target, duration, mut rng }: Injection) {
        let host = if chance(&mut rng, 80) { target } else { Host::Router(1) };
        self.cluster.set_clock_offset(host, pick(&mut rng, &CLOCK_OFFSETS_MS));
        sleep(duration).await;
        self.cluster.set_clock_offset(host, 0);
    }
}

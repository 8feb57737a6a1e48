//! Generates histories on nearly full disks, and checks what their users expect (R8, R14, R15).
//!
//! Tenants flood the disks and work on folders, while another program takes space and nodes fail.
//! The simulation and real processes run the same histories, as two kinds of [`Machines`].
//! `chaos/README.md` lists the expectations.

mod plan;
mod real;
mod tenant;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use fastrand::Rng;
use tokio::time::sleep;

use crate::client::Client;
use crate::cluster::Cluster;
use crate::error::HarnessError;
use crate::nemesis::is_healthy;
use crate::states::{Comparison, States, differs};
pub use plan::Plan;
use plan::{Action, Step, TENANTS};
pub use real::RealMachines;
use tenant::Tenant;

const MIB: u64 = 1 << 20;
/// Size of each disk, in MiB. XFS needs 300. The other program takes most of it.
pub const DISK_MIB: u64 = 320;
/// `[storage] disk_reserve_mb`.
pub const RESERVE_MIB: u64 = 16;
/// `[storage] flush_interval_ms`.
pub const FLUSH_INTERVAL_MS: u64 = 1_000;
/// `[placement] replace_dead_after_s`.
pub const REPLACE_DEAD_AFTER_S: u64 = 10;
/// Free bytes below which a disk counts as exhausted.
const EXHAUSTED_BYTES: u64 = MIB / 2;
/// Size from which an erasure must show in the free space, in bytes. Smaller ones may wait.
const NOTICEABLE_BYTES: u64 = 12 * MIB;
/// Bytes of logs and garbage that a node may keep after all data was erased.
const LEFTOVER_BYTES: u64 = 20 * MIB;
/// R8: the time in which service recovers.
const RECOVERY: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(250);

/// The machines of a cluster whose nodes have ids from 1, and a stand-alone router.
pub trait Machines {
    fn router(&self) -> SocketAddr;

    fn admin_key(&self) -> &str;

    /// The factor for all time limits.
    fn slack(&self) -> u32;

    /// Whether the servers may be of a release that cannot delete and erase in one request.
    fn may_be_old(&self) -> bool;

    fn start(&self, node: u32) -> Result<(), HarnessError>;

    fn kill(&self, node: u32) -> Result<(), HarnessError>;

    fn is_running(&self, node: u32) -> bool;

    /// Removes the data of a stopped node. The other program's bytes stay.
    fn wipe(&self, node: u32) -> Result<(), HarnessError>;

    fn data_dir(&self, node: u32) -> PathBuf;

    /// The free bytes that `df` shows.
    fn free_bytes(&self, node: u32) -> u64;

    /// The bytes that the other program has on a node's disk.
    fn foreign_bytes(&self, node: u32) -> u64;

    /// Lets the other program shrink to this size, or grow towards it while there is space.
    fn set_foreign_bytes(&self, node: u32, bytes: u64) -> Result<(), HarnessError>;

    /// Records a line of the history.
    fn note(&self, line: &str);
}

/// Why a history has failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The text begins with the promise.
    #[error("{0}")]
    Broken(String),
    #[error(transparent)]
    Harness(#[from] HarnessError),
}

/// The result of a history.
#[derive(Debug)]
pub struct Report {
    pub failure: Option<Failure>,
    /// How often each event has happened.
    pub counts: BTreeMap<String, u64>,
    /// The longest time without a write of the tiny tenant, while only tenants took space.
    pub longest_refusal: Duration,
}

/// Runs a history on machines whose processes have just started with empty disks.
pub async fn run(plan: &Plan, machines: &dyn Machines) -> Report {
    let history = History {
        plan,
        machines,
        counts: RefCell::default(),
        longest_refusal: Cell::default(),
        before_pressure: RefCell::default(),
        is_restarting: Cell::new(false),
        absent: Cell::new(None),
    };
    machines.note(&format!("{plan:?}"));
    let failure = tokio::select! {
        biased;
        Err(failure) = history.supervise() => Some(failure),
        result = Box::pin(history.run()) => result.err(),
    };
    let (counts, longest_refusal) = (history.counts.take(), history.longest_refusal.get());
    Report { failure, counts, longest_refusal }
}

struct History<'a> {
    plan: &'a Plan,
    machines: &'a dyn Machines,
    counts: RefCell<BTreeMap<String, u64>>,
    longest_refusal: Cell<Duration>,
    /// The disks of whose reserve the other program has taken a part, with its earlier size.
    before_pressure: RefCell<BTreeMap<u32, u64>>,
    is_restarting: Cell<bool>,
    /// The node that is switched off.
    absent: Cell<Option<u32>>,
}

impl History<'_> {
    async fn run(&self) -> Result<(), Failure> {
        self.wait_for("R10: the cluster does not form", 6, async || self.lag().await).await?;
        let (mut rng, mut tenants) = (Rng::with_seed(self.plan.seed), Vec::new());
        for (name, keeps_history) in TENANTS.into_iter().take(self.plan.tenants) {
            tenants.push(Tenant::add(self, name, keeps_history, rng.fork()).await?);
        }
        let tiny = match self.plan.tenants {
            1 => None,
            _ => Some(Tenant::add(self, "tiny", true, rng.fork()).await?),
        };
        let empty: Vec<_> = self.nodes().map(|node| self.room(node)).collect();
        let steps = async {
            for step in &self.plan.steps {
                self.perform(*step, &mut tenants).await?;
            }
            self.perform(Step::Release, &mut tenants).await?;
            self.perform(Step::Return, &mut tenants).await
        };
        tokio::select! {
            biased;
            Err(failure) = self.keep_writing(tiny) => return Err(failure),
            result = Box::pin(steps) => result?,
        }
        self.make_space(&mut tenants, &empty).await?;
        self.wait_for("R10: a replica stays behind", 6, async || self.lag().await).await?;
        for tenant in &mut tenants {
            tenant.write_again().await?;
            tenant.check().await?;
        }
        self.compare_replicas().await
    }

    async fn perform(&self, step: Step, tenants: &mut [Tenant<'_>]) -> Result<(), Failure> {
        self.machines.note(&format!("{step:?}; {}", self.disks()));
        match step {
            Step::Work(actions) => self.work(actions, tenants).await?,
            Step::Squeeze { room_mib } => self.squeeze(room_mib).await?,
            Step::Press { node, left_mib } => self.press(node, left_mib).await?,
            Step::Release => {
                for (node, bytes) in self.before_pressure.take() {
                    self.machines.set_foreign_bytes(node, bytes)?;
                }
            }
            Step::Restart { node } => self.restart(node).await?,
            Step::Fail { node, loses_data } => self.fail(node, loses_data).await?,
            Step::Return => {
                if let Some(node) = self.absent.take() {
                    self.machines.start(node)?;
                    self.wait_until_started().await?;
                }
            }
        }
        if matches!(step, Step::Squeeze { .. } | Step::Release | Step::Return) {
            return Ok(());
        }
        for tenant in tenants {
            tenant.check().await?;
        }
        Ok(())
    }

    /// Lets the tenants act concurrently.
    async fn work(
        &self,
        actions: [Option<Action>; 3],
        tenants: &mut [Tenant<'_>],
    ) -> Result<(), Failure> {
        let room = || self.nodes().map(|node| self.room(node)).sum::<u64>();
        let is_only_change = actions.iter().flatten().count() == 1
            && self.absent.get().is_none()
            && self.status().await.is_ok_and(|it| is_healthy(&it) && it.moves.is_none());
        let before = room();
        let mut all = tenants.iter_mut().zip(actions);
        let (first, second, third) = (all.next(), all.next(), all.next());
        let erased = tokio::try_join!(act(first), act(second), act(third))?;
        let erased = erased.0 + erased.1 + erased.2;
        if !is_only_change || erased < NOTICEABLE_BYTES {
            // The next flush shows what the work has taken.
            sleep(Duration::from_millis(FLUSH_INTERVAL_MS) + POLL).await;
            return Ok(());
        }
        self.count("an erasure must free space");
        let expected = before + erased / 3 * u64::from(self.plan.replicas());
        let what = format!("R8: erasing {} MiB frees no space", erased / MIB);
        self.wait_for(&what, 3, async || (room() < expected).then(String::new)).await
    }

    /// The other program takes all space except for the reserve and some room.
    async fn squeeze(&self, room_mib: u64) -> Result<(), Failure> {
        // A node answers the first round by shrinking its log.
        for _ in 0..2 {
            for node in self.nodes() {
                self.leave(node, (RESERVE_MIB + room_mib) * MIB)?;
            }
            sleep(2 * Duration::from_millis(FLUSH_INTERVAL_MS)).await;
        }
        Ok(())
    }

    /// The other program takes a part of the reserve, on one disk or on all.
    async fn press(&self, only: Option<u32>, left_mib: u64) -> Result<(), Failure> {
        self.count(&format!("another program leaves {left_mib} MiB"));
        // It gets the space of the reserve file only when the node has removed that.
        for _ in 0..3 {
            for node in self.nodes().filter(|node| only.is_none_or(|only| only == *node)) {
                let before = self.machines.foreign_bytes(node);
                self.before_pressure.borrow_mut().entry(node).or_insert(before);
                self.leave(node, left_mib * MIB)?;
            }
            sleep(POLL).await;
        }
        Ok(())
    }

    fn leave(&self, node: u32, free_bytes: u64) -> Result<(), HarnessError> {
        let excess = self.free_bytes(node).saturating_sub(free_bytes);
        self.machines.set_foreign_bytes(node, self.machines.foreign_bytes(node) + excess)
    }

    async fn restart(&self, only: Option<u32>) -> Result<(), Failure> {
        self.count(if self.is_pressed() { "a restart on a full disk" } else { "a restart" });
        self.is_restarting.set(true);
        for node in self.present_nodes().filter(|node| only.is_none_or(|only| only == *node)) {
            if self.machines.is_running(node) {
                self.machines.kill(node)?;
            }
            self.machines.start(node)?;
        }
        self.wait_until_started().await?;
        self.is_restarting.set(false);
        Ok(())
    }

    /// Takes a node away if the cluster can spare it. It returns without data, or in a later step.
    async fn fail(&self, node: u32, loses_data: bool) -> Result<(), Failure> {
        let has_all_voters = |it: &Cluster| it.has_meta_voters(self.plan.nodes as usize);
        let can_spare = |it: Cluster| is_healthy(&it) && it.moves.is_none() && has_all_voters(&it);
        if !(self.status().await.is_ok_and(can_spare) && self.machines.is_running(node)) {
            return Ok(());
        }
        self.machines.kill(node)?;
        if loses_data {
            self.count("a node loses its data");
            self.machines.wipe(node)?;
            self.machines.start(node)?;
            return self.wait_until_started().await;
        }
        self.count("a node is absent");
        self.absent.set(Some(node));
        if self.plan.nodes > self.plan.replicas() {
            sleep(Duration::from_secs(REPLACE_DEAD_AFTER_S + 1)).await;
        }
        Ok(())
    }

    /// Either the other program leaves, or the tenants erase all they have. `empty` has each
    /// node's [room](Self::room) before the first step.
    async fn make_space(&self, tenants: &mut [Tenant<'_>], empty: &[u64]) -> Result<(), Failure> {
        if !self.plan.ends_with_erasure {
            self.machines.note("the other program leaves");
            return Ok(self
                .nodes()
                .try_for_each(|node| self.machines.set_foreign_bytes(node, 0))?);
        }
        for tenant in tenants {
            tenant.perform(Action::EraseEverything).await?;
        }
        let is_freed = |(node, empty): (u32, &u64)| self.room(node) + LEFTOVER_BYTES >= *empty;
        let obstacle = async || (!self.nodes().zip(empty).all(is_freed)).then(String::new);
        self.wait_for("R8: erasing everything frees no space", 6, obstacle).await
    }

    /// R14: returns only if the tiny tenant cannot write although only tenants take space.
    async fn keep_writing(&self, tiny: Option<Tenant<'_>>) -> Result<(), Failure> {
        let Some(mut tiny) = tiny else { return Ok(()) };
        let mut since = Instant::now();
        loop {
            let was_excused = self.is_pressed() || self.is_restarting.get();
            let refusal = tiny.write_briefly().await.err();
            match refusal.filter(|_| !(was_excused || self.is_pressed())) {
                Some(refusal) if !self.is_restarting.get() => {
                    self.machines.note(&format!("tiny: {refusal}; {}", self.disks()));
                    self.longest_refusal.set(self.longest_refusal.get().max(since.elapsed()));
                    if since.elapsed() > self.limit(1) {
                        return Err(self.broken("R14: a tiny tenant cannot write", &refusal));
                    }
                }
                _ => since = Instant::now(),
            }
            sleep(3 * POLL).await;
        }
    }

    /// Returns only if a node ends or exhausts its disk without the other program's help.
    async fn supervise(&self) -> Result<(), Failure> {
        let mut had_space = BTreeMap::new();
        loop {
            sleep(POLL).await;
            for node in self.nodes() {
                let is_pressed = self.before_pressure.borrow().contains_key(&node);
                if self.absent.get() != Some(node) && !self.machines.is_running(node) {
                    if !is_pressed {
                        return Err(self.broken("R8: a node has ended", &format!("node {node}")));
                    }
                    self.count("a node ends on a full disk");
                    self.machines.start(node)?;
                }
                let since = had_space.entry(node).or_insert_with(Instant::now);
                if is_pressed || self.free_bytes(node) >= EXHAUSTED_BYTES {
                    *since = Instant::now();
                } else if since.elapsed() >= 2 * POLL {
                    let what = "R8: Ranch's own work has taken the last byte";
                    return Err(self.broken(what, &format!("node {node}")));
                }
            }
        }
    }

    async fn wait_until_started(&self) -> Result<(), Failure> {
        let obstacle = async || match self.status().await {
            Ok(status) => {
                let is_up = |id: u32| status.nodes.iter().any(|it| it.id == id && it.state == "up");
                self.present_nodes().find(|id| !is_up(*id)).map(|id| format!("node {id}"))
            }
            Err(error) => Some(error.to_string()),
        };
        self.wait_for("R8: a node does not start", 3, obstacle).await
    }

    /// What keeps the cluster from having all its replicas up to date, if anything.
    async fn lag(&self) -> Option<String> {
        let status = match self.status().await {
            Ok(status) => status,
            Err(error) => return Some(error.to_string()),
        };
        let (nodes, replicas) = (self.nodes().collect::<Vec<_>>(), self.plan.replicas() as usize);
        let is_complete = status.shards.len() == self.plan.shards as usize
            && status.is_redundant_on(&nodes, replicas)
            && (status.has_returning_node() || status.has_meta_voters(nodes.len()));
        (!(is_complete && status.is_healthy() && is_healthy(&status)))
            .then(|| format!("{:?} {:?} {:?}", status.problems, status.meta, status.shards))
    }

    async fn compare_replicas(&self) -> Result<(), Failure> {
        let mut has_differed = false;
        let obstacle = async || match Comparison::ask(&mut self.admin()).await {
            Ok(comparison) => {
                // A repair must not hide a difference.
                has_differed |= comparison.groups().any(differs);
                let faults = States::judge(&comparison).faults;
                (has_differed || !faults.is_empty()).then(|| faults.join("; "))
            }
            Err(error) => Some(error.to_string()),
        };
        if self.plan.nodes == 1 {
            return Ok(());
        }
        self.wait_for("R9: the replicas are not identical", 6, obstacle).await
    }

    /// Waits while `obstacle` describes one, for at most a [limit](Self::limit).
    async fn wait_for(
        &self,
        what: &str,
        recoveries: u32,
        mut obstacle: impl AsyncFnMut() -> Option<String>,
    ) -> Result<(), Failure> {
        let deadline = Instant::now() + self.limit(recoveries);
        while let Some(state) = obstacle().await {
            if Instant::now() >= deadline {
                return Err(self.broken(what, &state));
            }
            sleep(POLL).await;
        }
        Ok(())
    }

    /// A multiple of the time in which service must recover.
    fn limit(&self, recoveries: u32) -> Duration {
        RECOVERY * recoveries * self.machines.slack()
    }

    fn admin(&self) -> Client {
        Client::new(self.machines.router(), Some(self.machines.admin_key()))
    }

    async fn status(&self) -> Result<Cluster, HarnessError> {
        Cluster::ask(&mut self.admin()).await
    }

    fn nodes(&self) -> std::ops::RangeInclusive<u32> {
        1..=self.plan.nodes
    }

    fn present_nodes(&self) -> impl Iterator<Item = u32> {
        let absent = self.absent.get();
        self.nodes().filter(move |node| absent != Some(*node))
    }

    fn is_pressed(&self) -> bool {
        !self.before_pressure.borrow().is_empty()
    }

    /// The free bytes, including the file in which a node keeps a part of its reserve.
    fn free_bytes(&self, node: u32) -> u64 {
        self.machines.free_bytes(node) + self.file_bytes(node, "reserve")
    }

    /// The bytes that no data of the node takes.
    fn room(&self, node: u32) -> u64 {
        self.free_bytes(node) + self.file_bytes(node, "ballast") + self.machines.foreign_bytes(node)
    }

    fn file_bytes(&self, node: u32, name: &str) -> u64 {
        let file = std::fs::metadata(self.machines.data_dir(node).join(name));
        file.map_or(0, |file| file.blocks() * 512)
    }

    fn disks(&self) -> String {
        let free = self.nodes().map(|node| self.free_bytes(node) as f64 / MIB as f64);
        format!("free MiB: {:.1?}", free.collect::<Vec<_>>())
    }

    fn broken(&self, what: &str, details: &str) -> Failure {
        Failure::Broken(format!("{what}: {details} ({})", self.disks()))
    }

    fn count(&self, event: &str) {
        *self.counts.borrow_mut().entry(event.to_owned()).or_default() += 1;
    }
}

/// Returns the bytes that the action has erased.
async fn act(task: Option<(&mut Tenant<'_>, Option<Action>)>) -> Result<u64, Failure> {
    match task {
        Some((tenant, Some(action))) => Box::pin(tenant.perform(action)).await,
        _ => Ok(0),
    }
}

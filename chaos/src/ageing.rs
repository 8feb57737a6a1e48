//! Ages a cluster on small disks, and checks that its maintenance stays cheap (R22).
//!
//! In each *season*, the [tenants] fill the disks, delete half of their files, and erase a secret.
//! Then one node is absent for a while, and another joins again with an empty disk. Finally the
//! archive moves to another shard. The [meter] judges the nodes by their files and counters.

mod meter;
mod tenants;

use std::time::{Duration, Instant};

use fastrand::Rng;
use serde::Deserialize;

use self::meter::{Meter, Written};
use self::tenants::{ARCHIVE, Tenants};
use crate::cluster::Cluster;
use crate::error::HarnessError;
use crate::layout::Layout;
use crate::ranch::Ranch;
use crate::run::{Outcome, Plan};
use crate::wait::until;
use crate::world::World;

const MIB: u64 = 1 << 20;
/// Time within which writes resume, files shrink, a node catches up, and erased bytes are gone.
const LIMIT: Duration = Duration::from_secs(30);
/// A copy of all data may take this many times as long.
const COPY_LIMITS: u32 = 3;
/// Time for which writes must be rejected until the disks count as full. Nodes first trim logs.
const FULL_FOR: Duration = Duration::from_secs(3);
/// Maximum size of a settled state: a percentage of the live data and the history, plus some bytes.
const STATE_MAX: (u64, u64) = (135, 16 * MIB);
/// Maximum files of a settled state: one for each of these bytes, plus a fixed number.
const FILES_MAX: (u64, u64) = (4 * MIB, 60);
/// Maximum bytes that a node writes to erase one photo, or to erase one note and purge another.
const ERASURE_BYTES_MAX: u64 = 100 * MIB;
/// Maximum bytes that a node writes for each byte that clients store.
const AMPLIFICATION_MAX: u64 = 8;
const MEMORY_BYTES_MAX: u64 = 512 * MIB;

/// The settings of an ageing run, in a cluster of three nodes.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Ageing {
    /// Share of the disk for files that are stored first and never change.
    pub archive_percent: u64,
}

/// Runs seasons until the time is used up; at least one.
pub(crate) async fn run(
    ageing: &Ageing,
    plan: &Plan,
    layout: Layout,
    say: impl Fn(String),
) -> Result<Outcome, HarnessError> {
    if plan.world != Some(World::Root) {
        let reason = "only root can mount its small disks".to_owned();
        return Err(HarnessError::Scenario { name: plan.scenario.name.clone(), reason });
    }
    let mut ranch = Ranch::prepare(&plan.binary, &layout)?;
    for id in ranch.node_ids() {
        ranch.node(id)?.set_env("RANCH_STORAGE_ERASE_WITHIN_S", Some("4"));
        ranch.node(id)?.set_env("RANCH_STORAGE_VERIFY_RATE_MB_S", Some("1000"));
    }
    ranch.start_all()?;
    ranch.wait_ready().await?;
    let (mut rng, limit) = (Rng::with_seed(plan.seed), LIMIT.mul_f64(plan.slack));
    let tenants = Tenants::add(&ranch, rng.fork(), limit).await?;
    let (meter, disk_bytes) = (Meter::new(&ranch)?, layout.disk_mib * MIB);
    let mut year = Year { ranch, tenants, meter, rng, limit, disk_bytes };
    let story = year.live(ageing, plan.duration, say).await;
    Outcome::of_story(plan, &mut year.ranch, story).await
}

/// Returns the `finding`, as an error unless it `is_good`.
fn judge(is_good: bool, finding: String) -> Result<String, HarnessError> {
    if is_good {
        return Ok(finding);
    }
    Err(HarnessError::Tool { tool: "the checker".to_owned(), reason: finding })
}

struct Year {
    ranch: Ranch,
    tenants: Tenants,
    meter: Meter,
    rng: Rng,
    limit: Duration,
    disk_bytes: u64,
}

impl Year {
    async fn live(
        &mut self,
        ageing: &Ageing,
        duration: Duration,
        say: impl Fn(String),
    ) -> Result<String, HarnessError> {
        let began = Instant::now();
        let say = |line: String| say(format!("{:>7.1} s  {line}", began.elapsed().as_secs_f64()));
        self.ranch.wait_cluster("all voters", self.limit, |it| it.has_meta_voters(3)).await?;
        self.tenants.store_archive(self.disk_bytes * ageing.archive_percent / 100).await?;
        loop {
            let secret = self.tenants.store_secret(&self.ranch).await?;
            say(self.fill().await?);
            say(self.free().await?);
            say(self.settle().await?);
            say(self.erase(&secret).await?);
            say(self.miss_some_days().await?);
            say(self.join_again().await?);
            say(self.erase_photo().await?);
            say(self.move_archive().await?);
            say(self.erase_photo().await?);
            self.tenants.check_contents().await?;
            let costs = self.costs()?;
            if began.elapsed() >= duration {
                return Ok(costs);
            }
        }
    }

    async fn fill(&mut self) -> Result<String, HarnessError> {
        let mut accepted_at = Instant::now();
        while accepted_at.elapsed() < FULL_FOR {
            if self.tenants.live_a_day().await? {
                accepted_at = Instant::now();
            } else {
                tokio::time::sleep(FULL_FOR / 6).await;
            }
        }
        let live = self.tenants.live_bytes().await?;
        judge(live > self.disk_bytes / 2, format!("the disks are full with {} MiB", live / MIB))
    }

    /// Deletes half of the files. The nodes may then crash, and so forget what they meant to free.
    async fn free(&mut self) -> Result<String, HarnessError> {
        let half = self.tenants.delete_half().await?;
        let (began, crashes) = (Instant::now(), self.rng.bool());
        if crashes {
            self.meter.sample(&mut self.ranch)?;
            self.ranch.kill_all_nodes()?;
            for id in self.ranch.node_ids() {
                self.ranch.node(id)?.start()?;
            }
        }
        self.tenants.wait_until_writable().await?;
        let (seconds, crash) =
            (began.elapsed().as_secs_f64(), if crashes { " and a crash" } else { "" });
        Ok(format!("writes resume {seconds:.1} s after the deletion of {half}{crash}"))
    }

    async fn settle(&mut self) -> Result<String, HarnessError> {
        self.ranch.wait_cluster("all replicas", self.limit, Cluster::is_healthy).await?;
        self.tenants.wait_for_expiry().await?;
        let mut finding = String::new();
        let settled = until("the files to shrink", self.limit, async || {
            let (live, (bytes, files)) =
                (self.tenants.live_bytes().await.ok()?, self.meter.state());
            finding = format!("{} MiB take {} MiB in {files} files", live / MIB, bytes / MIB);
            let is_small = bytes <= live * STATE_MAX.0 / 100 + STATE_MAX.1;
            (is_small && files <= bytes / FILES_MAX.0 + FILES_MAX.1).then_some(())
        });
        judge(settled.await.is_ok(), finding)
    }

    async fn erase(&mut self, secret: &str) -> Result<String, HarnessError> {
        let before = self.begin_erasure(secret).await?;
        self.tenants.erase_secret().await?;
        self.end_erasure(secret, &before).await
    }

    /// Erases a photo of the archive, which a snapshot or a tenant move has copied.
    async fn erase_photo(&mut self) -> Result<String, HarnessError> {
        let Some((photo, secret)) = self.tenants.old_photo() else {
            return Ok("the archive is empty".to_owned());
        };
        let before = self.begin_erasure(&secret).await?;
        self.tenants.erase_photo(photo).await?;
        self.end_erasure(&secret, &before).await
    }

    async fn begin_erasure(&mut self, secret: &str) -> Result<Written, HarnessError> {
        let is_stored = self.meter.finds(secret, None)?;
        judge(is_stored, "the secret is in no file before its erasure".to_owned())?;
        self.meter.wait_for_rest(&mut self.ranch, self.limit).await
    }

    async fn end_erasure(
        &mut self,
        secret: &str,
        before: &Written,
    ) -> Result<String, HarnessError> {
        self.wait_until_erased(secret, None).await?;
        let after = self.meter.sample(&mut self.ranch)?;
        let bytes = meter::largest_growth(before, &after);
        judge(bytes <= ERASURE_BYTES_MAX, format!("an erasure writes {} MiB", bytes / MIB))
    }

    async fn wait_until_erased(
        &self,
        secret: &str,
        absent: Option<u32>,
    ) -> Result<(), HarnessError> {
        until("the secret to leave all files", self.limit, async || {
            // A search reads all files.
            tokio::time::sleep(Duration::from_secs(2)).await;
            (!self.meter.finds(secret, absent).ok()?).then_some(())
        })
        .await
    }

    /// A node misses writes, deletions and an erasure.
    async fn miss_some_days(&mut self) -> Result<String, HarnessError> {
        let secret = self.tenants.store_secret(&self.ranch).await?;
        self.ranch.wait_cluster("all replicas", self.limit, Cluster::is_healthy).await?;
        let (before, id) = (self.meter.sample(&mut self.ranch)?, self.rng.u32(1..=3));
        self.ranch.node(id)?.kill()?;
        for _ in 0..self.rng.u32(10..20) {
            self.tenants.live_a_day().await?;
            self.tenants.delete_one().await?;
        }
        self.tenants.erase_secret().await?;
        // The others erase first, which purges the log that the node needs.
        self.wait_until_erased(&secret, Some(id)).await?;
        self.ranch.node(id)?.start()?;
        self.ranch.wait_cluster("the absent node", self.limit, Cluster::is_healthy).await?;
        self.wait_until_erased(&secret, None).await?;
        let bytes = self.meter.sample(&mut self.ranch)?[&id] - before[&id];
        Ok(format!("node {id} has caught up by writing {} MiB", bytes / MIB))
    }

    /// A node loses its data, and receives all of it as snapshots.
    async fn join_again(&mut self) -> Result<String, HarnessError> {
        let (before, id) = (self.meter.sample(&mut self.ranch)?, self.rng.u32(1..=3));
        let old = self.ranch.cluster().await?.shards.first().map(|shard| shard.voters.clone());
        let old = old.unwrap_or_default().into_iter().find(|it| it.starts_with(&format!("{id}.")));
        self.ranch.node(id)?.kill()?;
        let dir = &self.ranch.node_config(id)?.data_dir;
        std::fs::remove_dir_all(dir).map_err(HarnessError::io("losing a disk"))?;
        self.ranch.node(id)?.start()?;
        let has_joined = |cluster: &Cluster| {
            let mut voters = cluster.shards.iter().chain(&cluster.meta).map(|it| &it.voters);
            voters.all(|all| all.len() == 3 && all.iter().all(|it| Some(it) != old.as_ref()))
                && cluster.is_healthy()
        };
        self.ranch.wait_cluster("the empty node", self.limit * COPY_LIMITS, has_joined).await?;
        let bytes = self.meter.sample(&mut self.ranch)?[&id] - before[&id];
        self.tenants.stored_bytes += self.tenants.live_bytes().await?;
        Ok(format!("node {id} has joined again by writing {} MiB", bytes / MIB))
    }

    async fn move_archive(&mut self) -> Result<String, HarnessError> {
        let cluster = self.ranch.cluster().await?;
        let from = cluster.shard_of(ARCHIVE).map_or(0, |shard| shard.id);
        let to = from % cluster.shards.len() as u32 + 1;
        self.tenants.move_archive(to).await?;
        let has_moved = |cluster: &Cluster| {
            cluster.is_grown() && cluster.shard_of(ARCHIVE).is_some_and(|shard| shard.id == to)
        };
        self.ranch.wait_cluster("the moved archive", self.limit * COPY_LIMITS, has_moved).await?;
        Ok(format!("the archive has moved to shard {to}; {}", self.settle().await?))
    }

    fn costs(&mut self) -> Result<String, HarnessError> {
        let written = self.meter.sample(&mut self.ranch)?.into_values().max().unwrap_or(0);
        let (stored, memory) = (self.tenants.stored_bytes, self.meter.memory_bytes);
        let is_cheap = written <= stored * AMPLIFICATION_MAX && memory <= MEMORY_BYTES_MAX;
        let [written, stored, memory] = [written, stored, memory].map(|bytes| bytes / MIB);
        judge(is_cheap, format!("{written} MiB written for {stored} MiB; {memory} MiB of memory"))
    }
}

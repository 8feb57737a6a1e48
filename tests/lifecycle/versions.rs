//! Binaries of two versions in one cluster, and the cluster version, which the older one
//! determines. This binary imitates the older one: it announces and supports only the formats and
//! protocols of that version.

use std::fs;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use fastrand::Rng;
use ranch_chaos::wait::until;
use ranch_chaos::workload::RunningWorkload;
use ranch_chaos::{Layout, Ranch};
use ranch_proto::versions::{FORMATS, PROTOCOLS};

use crate::lifecycle::join::last_error;
use crate::lifecycle::status::{has_caught_up, wait, wait_until_settled};
use crate::lifecycle::{LIMIT, TENANT, load, one_node, start};
use crate::support::{
    BINARY, cli, judge_without_failures, metric_values, ranch_with, refusal, stdout, wait_until,
};

/// Formats and protocols of the previous release.
pub const OLD: &str = "9-10/4-4";
/// Newest format of that release.
pub const OLD_FORMAT: u32 = 10;
/// Environment variable that sets them, only in test builds.
pub const VERSIONS: &str = "RANCH_TEST_VERSIONS";
const NODES: u32 = 3;
/// Duration of a pause: longer than the other nodes wait.
const PAUSED_FOR: Duration = Duration::from_millis(1_500);

/// What happens to a random node while a restarted one catches up.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    Pause,
}

/// A cluster with old and new binaries, and their expected effects.
struct MixedVersions {
    ranch: Ranch,
    running: RunningWorkload,
    old: [bool; NODES as usize],
    rng: Rng,
}

impl MixedVersions {
    /// Starts a ranch of old binaries under load.
    async fn launch(seed: u64) -> Self {
        let mut ranch = Ranch::prepare(BINARY, &Layout::default()).unwrap();
        for id in 1..=NODES {
            ranch.node(id).unwrap().set_env(VERSIONS, Some(OLD));
        }
        let key = start(&mut ranch).await;
        let running = load(&ranch, &key, seed).await;
        let old = [true; NODES as usize];
        Self { ranch, running, old, rng: Rng::with_seed(seed) }
    }

    /// Restarts a node with the old or the new binary, optionally with a fault before it has caught
    /// up, and waits until the ranch is healthy.
    async fn restart(&mut self, id: u32, old: bool, fault: Option<Fault>) {
        let node = self.ranch.node(id).unwrap();
        let stopped = node.stop(LIMIT).await.unwrap();
        assert!(stopped.success(), "{stopped}");
        node.set_env(VERSIONS, old.then_some(OLD));
        node.start().unwrap();
        self.old[id as usize - 1] = old;
        if let Some(fault) = fault {
            self.inject(fault).await;
        }
        self.wait_until_healthy(id).await;
    }

    async fn wait_until_healthy(&self, id: u32) {
        let newest = if self.old[id as usize - 1] { OLD_FORMAT } else { FORMATS.max };
        let status =
            wait(&self.ranch, &format!("node {id} to be healthy with format {newest}"), |status| {
                has_caught_up(status) && status.nodes[id as usize - 1].formats.max == newest
            })
            .await;
        if self.old.iter().any(|old| *old) {
            assert_eq!(status.cluster_version, OLD_FORMAT, "{status:#?}");
        }
        self.running.progress(20, LIMIT).await.expect("requests succeed");
    }

    /// Kills or pauses a random node after a moment, and then restores it.
    async fn inject(&mut self, fault: Fault) {
        tokio::time::sleep(Duration::from_millis(self.rng.u64(0..1_000))).await;
        let id = self.rng.u32(1..=NODES);
        let node = self.ranch.node(id).unwrap();
        match fault {
            Fault::Kill => {
                node.kill().unwrap();
                node.start().unwrap();
            }
            Fault::Pause => {
                node.pause().unwrap();
                tokio::time::sleep(PAUSED_FOR).await;
                node.resume().unwrap();
            }
        }
        println!("{fault:?} of node {id}");
        self.wait_until_healthy(id).await;
    }

    fn shuffled(&mut self) -> Vec<u32> {
        let mut ids: Vec<u32> = (1..=NODES).collect();
        self.rng.shuffle(&mut ids);
        ids
    }
}

/// R1, R2, R3, R7: upgrades nodes, rolls some back before the last one is upgraded, and upgrades
/// all, in random order under load, with a kill and a pause.
#[tokio::test]
async fn versions_are_mixed_and_reverted_without_a_failed_request() {
    let mut mixed = MixedVersions::launch(seed(62)).await;
    let mut faults = vec![Some(Fault::Kill), Some(Fault::Pause), None];
    mixed.rng.shuffle(&mut faults);
    let last = mixed.rng.u32(1..=NODES);
    let upgraded_first: Vec<u32> = mixed.shuffled().into_iter().filter(|id| *id != last).collect();
    let downgraded: Vec<u32> =
        upgraded_first.iter().rev().copied().take(mixed.rng.usize(1..=2)).collect();
    let upgrades = upgraded_first.iter().map(|id| (*id, false));
    let second = downgraded.iter().map(|id| (*id, true));
    for (id, old) in upgrades.chain(second) {
        mixed.restart(id, old, faults.pop().flatten()).await;
    }
    for id in
        mixed.shuffled().into_iter().filter(|id| *id != last).chain([last]).collect::<Vec<_>>()
    {
        if mixed.old[id as usize - 1] {
            mixed.restart(id, false, None).await;
        }
    }
    mixed.ranch.raise_version().await.unwrap();
    mixed.running.progress(50, LIMIT).await.expect("requests succeed");
    let MixedVersions { mut ranch, running, .. } = mixed;
    assert_eq!(running.failed(), 0, "no request failed");

    // A downgrade is impossible from now on.
    let node = ranch.node(last).unwrap();
    node.stop(LIMIT).await.unwrap();
    node.set_env(VERSIONS, Some(OLD));
    node.start().unwrap();
    let ended = node.wait_exit(LIMIT).await.expect("an old binary ends by itself");
    assert!(!ended.success());
    let message = last_error(node);
    assert!(message.contains(&format!("cluster version {}", FORMATS.max)), "{message}");
    assert!(message.contains(&format!("supports 1 to {OLD_FORMAT}")), "{message}");
    assert!(message.contains("run the version of the other nodes"), "{message}");
    node.set_env(VERSIONS, None);
    node.start().unwrap();
    wait_until_settled(&ranch, &[1, 2, 3], 3).await;
    judge_without_failures(&ranch, running).await;
}

/// The seed of the environment, or the default.
fn seed(default: u64) -> u64 {
    let given = std::env::var("RANCH_TEST_SEED").ok().and_then(|text| text.parse().ok());
    let seed = given.unwrap_or(default);
    println!("seed {seed}");
    seed
}

/// With `hold_version`, only `ranch upgrade --finish` raises the cluster version.
#[tokio::test]
async fn a_held_version_rises_only_on_request() {
    assert_held(|ranch| ranch.node(1).unwrap().set_env("RANCH_CLUSTER_HOLD_VERSION", Some("true")))
        .await;
}

#[tokio::test]
async fn the_file_of_an_upgrade_holds_the_version() {
    assert_held(|ranch| {
        let file = ranch.dir().join("node1").join(ranch_node::HOLD_FILE);
        std::fs::write(file, format!("{OLD_FORMAT}\n")).unwrap();
    })
    .await;
}

/// No command takes part, as with Helm or a package.
#[tokio::test]
async fn an_upgrade_holds_the_version_for_a_day() {
    let mut ranch = Ranch::prepare(BINARY, &one_node()).unwrap();
    ranch.node(1).unwrap().set_env(VERSIONS, Some(OLD));
    start(&mut ranch).await;
    let file = ranch.dir().join("node1").join(ranch_node::GRACE_FILE);
    let now_ms = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    let node = ranch.node(1).unwrap();
    node.stop(LIMIT).await.unwrap();
    // The day of an earlier upgrade, which was rolled back, does not count.
    fs::write(&file, "1").unwrap();
    node.set_env(VERSIONS, None);
    let tomorrow_ms = now_ms() + 24 * 3_600_000;
    node.start().unwrap();
    let stored_ms = || fs::read_to_string(&file).ok()?.parse::<u128>().ok();
    let is_tomorrow = |ms: u128| ms.abs_diff(tomorrow_ms) < 600_000;
    wait_until("the day to begin", async || stored_ms().is_some_and(is_tomorrow)).await;

    // The day continues after a restart.
    node.stop(LIMIT).await.unwrap();
    let end_ms = now_ms() + 15_000;
    fs::write(&file, end_ms.to_string()).unwrap();
    node.start().unwrap();
    wait(&ranch, "the newest version", |now| now.cluster_version == FORMATS.max).await;
    assert!(now_ms() > end_ms, "the version has risen too early");
}

#[tokio::test]
async fn an_archive_at_the_old_version_protects_later_writes_from_a_purge() {
    let mut ranch = Ranch::prepare(BINARY, &one_node()).unwrap();
    ranch.node(1).unwrap().set_env(VERSIONS, Some(OLD));
    let key = start(&mut ranch).await;
    let file = ranch.dir().join("saved.tar");
    let archive = ["tenant", "archive", TENANT, file.to_str().unwrap()];
    let purge = ["tenant", "purge", TENANT, "--yes"];
    stdout(&cli(&ranch, &key, archive).await);
    stdout(&cli(&ranch, &key, ["write", "late", "oats"]).await);
    assert!(refusal(&cli(&ranch, &key, purge).await).contains("since its last archive"));

    let node = ranch.node(1).unwrap();
    node.stop(LIMIT).await.unwrap();
    node.set_env(VERSIONS, None);
    node.start().unwrap();
    ranch.raise_version().await.unwrap();
    assert!(refusal(&cli(&ranch, &key, purge).await).contains("since its last archive"));
    stdout(&cli(&ranch, &key, archive).await);
    assert!(std::fs::read_to_string(&file).unwrap().contains("oats"));
    stdout(&cli(&ranch, &key, purge).await);
}

async fn assert_held(hold: fn(&mut Ranch)) {
    let mut ranch = Ranch::prepare(BINARY, &one_node()).unwrap();
    ranch.node(1).unwrap().set_env(VERSIONS, Some(OLD));
    let key = start(&mut ranch).await;
    let node = ranch.node(1).unwrap();
    node.stop(LIMIT).await.unwrap();
    node.set_env(VERSIONS, None);
    hold(&mut ranch);
    ranch.node(1).unwrap().start().unwrap();
    wait(&ranch, "the upgrade", |status| status.next_version == Some(FORMATS.max)).await;
    // The day has passed, so only `hold` keeps the version.
    let file = ranch.dir().join("node1").join(ranch_node::GRACE_FILE);
    let node = ranch.node(1).unwrap();
    node.stop(LIMIT).await.unwrap();
    fs::write(file, "1").unwrap();
    node.start().unwrap();
    let status = wait(&ranch, "the new binary to serve", |status| {
        status.next_version == Some(FORMATS.max)
            && status.shards.iter().all(|shard| shard.leader.is_some())
    })
    .await;
    assert!(status.notes.concat().contains("--finish"), "{status:#?}");
    // Longer than raising the version takes if nothing delays it.
    let uptime_s = async || metric_values(&ranch, "ranch_uptime_seconds{").await[0];
    wait_until("8 s to pass", async || uptime_s().await > 8.0).await;
    assert_eq!(ranch.cluster().await.unwrap().cluster_version, OLD_FORMAT);

    let finished = stdout(&cli(&ranch, &key, ["upgrade", "--finish"]).await);
    let newest = FORMATS.max;
    assert_eq!(finished, format!("raised the cluster version from {OLD_FORMAT} to {newest}\n"));
    let again = cli(&ranch, &key, ["upgrade", "--finish"]).await;
    assert!(stdout(&again).contains(&format!("already at cluster version {newest}")));
    wait(&ranch, "the newest version", |now| now.cluster_version == newest).await;
}

/// While a machine is down or runs an older version, an upgrade is not finished, and the reason is
/// reported.
#[tokio::test]
async fn an_upgrade_is_not_finished_while_a_machine_cannot_follow() {
    let mut ranch = Ranch::prepare(BINARY, &Layout::default()).unwrap();
    for id in 1..=NODES {
        let node = ranch.node(id).unwrap();
        node.set_env("RANCH_CLUSTER_HOLD_VERSION", Some("true"));
        node.set_env(VERSIONS, (id == 3).then_some(OLD));
    }
    let key = start(&mut ranch).await;
    let note = format!("until node3 supports {}", FORMATS.max);
    let before = wait(&ranch, &note, |status| status.notes.concat().contains(&note)).await;
    assert_eq!((before.cluster_version, before.next_version), (OLD_FORMAT, None));
    ranch.node(3).unwrap().stop(LIMIT).await.unwrap();
    ranch.node(3).unwrap().set_env(VERSIONS, None);
    ranch.node(3).unwrap().start().unwrap();
    wait(&ranch, "all nodes to support it", |status| status.next_version == Some(FORMATS.max))
        .await;
    ranch.node(2).unwrap().kill().unwrap();
    wait(&ranch, "node 2 to be down", |status| status.nodes[1].state == "down").await;
    let message = async || {
        let refused = cli(&ranch, &key, ["upgrade", "--finish"]).await;
        let message = String::from_utf8_lossy(&refused.stderr).into_owned();
        message.contains("node 2 (node2) does not answer").then_some(message)
    };
    let message = until("the refusal", LIMIT, message).await.unwrap();
    assert!(message.contains("start it, or remove it"), "{message}");
    assert_eq!(ranch.cluster().await.unwrap().cluster_version, OLD_FORMAT);
    ranch.node(2).unwrap().start().unwrap();
    let finished = async || {
        let finished = cli(&ranch, &key, ["upgrade", "--finish"]).await;
        finished.status.success().then_some(())
    };
    until("the upgrade to be finished", LIMIT, finished).await.unwrap();
}

/// A binary without a common protocol exits with an explanation, with and without data.
#[tokio::test]
async fn a_node_without_a_common_protocol_exits_with_an_explanation() {
    let (mut ranch, key) = ranch_with(TENANT).await;
    for with_data in [true, false] {
        let data = ranch.node_config(3).unwrap().data_dir.clone();
        let node = ranch.node(3).unwrap();
        node.stop(LIMIT).await.unwrap();
        if !with_data {
            fs::rename(&data, data.with_extension("aside")).unwrap();
        }
        node.set_env(VERSIONS, Some(&format!("1-{}/7-8", FORMATS.max)));
        node.start().unwrap();
        node.wait_exit(LIMIT).await.expect("it exits");
        let message = last_error(node);
        let protocols = format!("speaks protocol {PROTOCOLS} and this one 7 to 8");
        assert!(message.contains(&protocols), "{message}");
        assert!(message.contains("upgrade the older one"), "{message}");
        if !with_data {
            fs::remove_dir_all(&data).unwrap();
            fs::rename(data.with_extension("aside"), &data).unwrap();
        }
        let node = ranch.node(3).unwrap();
        node.set_env(VERSIONS, None);
        node.start().unwrap();
        wait_until_settled(&ranch, &[1, 2, 3], 3).await;
    }
    let mut client = ranch.client(Some(&key)).with_limit(Duration::from_secs(10));
    assert_eq!(client.write("p", "1.1.1/1.1.1/1.1.1", TENANT).await.unwrap().status, 200);
}

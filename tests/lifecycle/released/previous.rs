//! R7, R12, R13: this version runs together with the real binary of the previous release. An
//! imitation cannot show a format change that nobody has gated.

use std::net::SocketAddr;
use std::path::Path;
use std::pin::pin;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use http::Method;
use ranch_chaos::layout::free_ports;
use ranch_chaos::process::Process;
use ranch_chaos::ranch::ADMIN_KEY;
use ranch_chaos::wait::until;
use ranch_chaos::workload::{Mix, RunningWorkload};
use ranch_chaos::{Client, Cluster, Layout, Ranch, Workload};
use serde_json::json;
use tokio::process::Command;

use super::command_kinds::{self, Log};
use super::{
    NODES, Release, assert_remembered, assert_unchanged, has_caught_up, last_release, layout,
    previous_binary, succeeded, unpack, vault, version_10,
};
use crate::lifecycle::LIMIT;
use crate::lifecycle::versions::OLD_FORMAT;
use crate::support::embedding_model::Model;
use crate::support::{
    self, BINARY, admin, assert_contains, assert_refused, extra_router, judge_without_failures,
    kill, start_and_wait, stdout, text, wait_for_status, wait_until_formed,
};

const EVERY_COMMAND: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/lifecycle/released/every-command");
/// Requests per second through each router.
const LOAD_RATE_PER_S: f64 = 25.0;
/// More entries than a log keeps for an absent node.
const MISSED_ENTRIES: usize = 400;
/// The usual time in which nodes flush their state and purge their logs.
const PURGE_TIME: Duration = Duration::from_secs(3);

/// A command with only the admin key, in the ranch's directory.
fn command(ranch: &Ranch, program: &Path) -> Command {
    let mut command = Command::new(program);
    command.env_clear().env("PATH", std::env::var_os("PATH").unwrap());
    command.env("RANCH_CONFIG_DIR", "/dev/null/no-contexts");
    command.env("RANCH_URL", ranch.url()).env("RANCH_ADMIN_KEY", ADMIN_KEY);
    command.current_dir(ranch.dir()).kill_on_drop(true);
    command
}

async fn run(ranch: &Ranch, binary: &Path, line: &str) -> String {
    stdout(&command(ranch, binary).args(line.split(' ')).output().await.unwrap())
}

async fn restart(process: &mut Process, binary: &Path) {
    assert!(process.stop(LIMIT).await.unwrap().success(), "{}", process.log());
    process.set_program(binary);
    process.start().unwrap();
}

/// Asserts that all three replicas of each group have the same rows.
async fn compare_replicas(ranch: &Ranch) {
    let cluster = ranch.wait_cluster("all replicas", LIMIT, has_caught_up).await.unwrap();
    let output = command(ranch, Path::new(BINARY)).arg("verify-state").output().await.unwrap();
    let report = text(&output.stdout) + &text(&output.stderr);
    assert!(output.status.success(), "the replicas of two releases differ:\n{report}");
    assert_eq!(report.matches("3/3").count(), cluster.shards.len() + 1, "{report}");
    assert_eq!(ranch.restarted_empty(""), 0, "a node has discarded its data");
}

async fn start_load(ranch: &Ranch, router: SocketAddr, tenant: &str) -> RunningWorkload {
    let workload = Workload::new(router, tenant, &ranch.add_tenant(tenant).await.unwrap());
    let (mix, rate_per_s) = (Mix::default(), Some(LOAD_RATE_PER_S));
    support::start_workload(Workload { mix, keyed_percent: 30, rate_per_s, ..workload }).await
}

/// A cluster whose nodes and router change their binaries under load.
struct Upgrade {
    ranch: Ranch,
    /// The load through that router, which pauses while the router restarts.
    load: Option<RunningWorkload>,
    /// The load through a second router. That one runs the previous release, and so holds the
    /// cluster version.
    steady_load: RunningWorkload,
    began: Instant,
}

impl Upgrade {
    /// Ends a step, during which no request may have failed.
    fn passed(&self, step: &str) {
        println!("{:4} s  {step}", self.began.elapsed().as_secs());
        for load in self.load.iter().chain([&self.steady_load]) {
            assert_eq!(load.failed(), 0, "requests have failed: {step}");
        }
    }

    async fn wait(&self, what: &str, condition: impl Fn(&Cluster) -> bool) -> Cluster {
        self.ranch.wait_cluster(what, LIMIT, condition).await.unwrap()
    }

    async fn replace_router(&mut self, binary: &Path) {
        if let Some(load) = self.load.take() {
            judge_without_failures(&self.ranch, load).await;
        }
        restart(self.ranch.router(), binary).await;
        self.ranch.wait_ready().await.unwrap();
        let tenant = format!("load{}", self.ranch.router().starts());
        self.load = Some(start_load(&self.ranch, self.ranch.addr(), &tenant).await);
        self.passed(&format!("the router runs {}", binary.display()));
    }

    /// Runs `ranch upgrade` of the binary `by` for one node, and acts as its service manager.
    async fn replace_node(&mut self, id: u32, binary: &Path, by: &Path) {
        self.wait("all replicas", has_caught_up).await;
        let others: Vec<_> = (1..=3).filter(|it| *it != id).map(|it| format!("node{it}")).collect();
        let mut upgrade = command(&self.ranch, by);
        let node = self.ranch.node(id).unwrap();
        upgrade.args(["upgrade", "--skip", &others.join(","), "--binary"]).arg(binary);
        upgrade.args(["--restart", &format!("kill {} # {{}}", node.pid().unwrap())]);
        let mut upgrade = pin!(upgrade.output());
        tokio::select! {
            output = &mut upgrade => panic!("node {id} was not stopped: {output:?}"),
            status = node.wait_exit(LIMIT) => assert!(status.unwrap().success()),
        }
        node.set_program(binary);
        node.start().unwrap();
        stdout(&upgrade.await.unwrap());
        self.steady_load.progress(10, LIMIT).await.expect("requests succeed");
        self.passed(&format!("node {id} runs {}", binary.display()));
    }

    /// Drains the node whose version differs from the other two, so that these lead all groups.
    async fn drain(&self, follower: u32) {
        run(&self.ranch, Path::new(BINARY), &format!("node drain node{follower}")).await;
        let only_follows = |cluster: &Cluster| {
            let mut groups = cluster.shards.iter().chain(&cluster.meta);
            groups.all(|group| group.leader.is_some_and(|leader| leader != follower))
        };
        self.wait("leaders of one version", only_follows).await;
    }

    async fn undrain(&self, follower: u32) {
        run(&self.ranch, Path::new(BINARY), &format!("node undrain node{follower}")).await;
    }

    /// Runs the script `every-command`, which creates this tenant.
    async fn run_commands(&mut self, tenant: &str) {
        let mut script = command(&self.ranch, Path::new(EVERY_COMMAND));
        script.arg(tenant).env("PREVIOUS", previous_binary()).env("NEW", BINARY);
        script.env("ROUTER", self.ranch.router().program()).env("CONFIG", self.ranch.config());
        script.env("FREE_ADDR", free_ports(1).unwrap()[0].to_string());
        stdout(&script.output().await.unwrap());
        compare_replicas(&self.ranch).await;
        self.passed(&format!("the commands of {tenant} have run"));
    }

    /// A fourth node joins, takes replicas, is lost, and is removed.
    async fn add_and_lose(&mut self, id: u32, binary: &Path) {
        self.ranch.node(id).unwrap().set_program(binary);
        self.ranch.join(id).unwrap();
        let has_joined = |now: &Cluster| {
            now.is_complete_on(&[1, 2, 3, id], 3) && now.replicas_on(id) > 0 && has_caught_up(now)
        };
        self.wait("the new node's replicas", has_joined).await;
        assert!(self.ranch.node(id).unwrap().stop(LIMIT).await.unwrap().success());
        self.wait("the lost node's replicas to move", |now| now.replicas_on(id) == 0).await;
        // With its own CA, a cluster has no machine keys, so the replicas apply a refusal.
        let readmit = format!("cluster/nodes/{id}/readmit");
        let (status, refusal) = admin(&self.ranch, Method::POST, &readmit, json!(null)).await;
        assert!(status == 409 && refusal.to_string().contains("machine key"), "{refusal}");
        self.ranch.remove(id).await.unwrap();
        self.wait("three nodes", |now| now.is_complete_on(&[1, 2, 3], 3) && has_caught_up(now))
            .await;
        self.passed(&format!("node {id} has joined and left"));
    }

    /// Asserts that the other version's leaders have sent the follower every kind of command.
    async fn assert_has_every_kind(&mut self, follower: u32, since: SystemTime) {
        let since_ms = since.duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
        let dir = self.ranch.node_config(follower).unwrap().data_dir.clone();
        let (mut missing, deadline) = (command_kinds::expected(), Instant::now() + LIMIT);
        // Timers cause some kinds, and only a stopped node shows its log.
        while !missing.is_empty() {
            assert!(Instant::now() < deadline, "{}: {missing:?}", command_kinds::ADVICE);
            assert!(self.ranch.node(follower).unwrap().stop(LIMIT).await.unwrap().success());
            let log = Log::read(&dir).await;
            self.ranch.node(follower).unwrap().start().unwrap();
            missing = &missing - &log.received(follower, since_ms).kinds();
            self.wait("the follower", has_caught_up).await;
            self.passed(&format!("node {follower} lacks the kinds {missing:?}"));
        }
    }

    /// Makes the follower install snapshots of the meta group and of a tenant's shard.
    async fn send_snapshots(&mut self, follower: u32, tenant: &str) {
        let shard = self.wait("the tenant", has_caught_up).await.shard_of(tenant).unwrap().id;
        let lines = [0, shard].map(|group| format!("installing a snapshot group={group} "));
        let logged_before = self.ranch.node(follower).unwrap().log().len();
        let deadline = Instant::now() + LIMIT;
        loop {
            let node = self.ranch.node(follower).unwrap();
            if lines.iter().all(|line| node.log()[logged_before..].contains(line)) {
                break;
            }
            assert!(Instant::now() < deadline, "node {follower} has installed no snapshots");
            assert!(node.stop(LIMIT).await.unwrap().success());
            fill_logs(&self.ranch, tenant).await;
            // Nothing reports a purge. If it was late, the follower stops again.
            tokio::time::sleep(PURGE_TIME).await;
            self.ranch.node(follower).unwrap().start().unwrap();
            self.wait("the follower", has_caught_up).await;
        }
        compare_replicas(&self.ranch).await;
        self.passed(&format!("node {follower} has installed snapshots"));
    }

    /// Tests all that leaders send to a follower of the other version. The node `spare` must be in
    /// another zone than the follower, so that it takes none of the follower's replicas.
    async fn exercise(&mut self, follower: u32, spare: u32, tenant: &str) {
        self.drain(follower).await;
        let node = self.ranch.node(follower).unwrap();
        let binary = node.program().to_owned();
        node.set_env("RANCH_STORAGE_LOG_KEEP_ENTRIES", Some("1000000"));
        restart(node, &binary).await;
        self.wait("the follower", has_caught_up).await;

        let since = SystemTime::now();
        // The first drain may have had the follower as its leader.
        self.drain(follower).await;
        self.run_commands(tenant).await;
        self.add_and_lose(spare, &binary).await;
        self.assert_has_every_kind(follower, since).await;
        self.ranch.node(follower).unwrap().set_env("RANCH_STORAGE_LOG_KEEP_ENTRIES", None);
        self.send_snapshots(follower, tenant).await;
        self.undrain(follower).await;
    }
}

/// Appends entries to the logs of the meta group and of a tenant's shard.
async fn fill_logs(ranch: &Ranch, tenant: &str) {
    let meta = async {
        for number in 0..MISSED_ENTRIES {
            let change = json!({"weight": number % 2 + 1});
            let changed = admin(ranch, Method::PATCH, &format!("tenants/{tenant}"), change).await;
            assert_eq!(changed.0, 200, "{}", changed.1);
        }
    };
    let shard = async {
        let key = run(ranch, Path::new(BINARY), &format!("tenant key add {tenant}")).await;
        let mut client = ranch.client(Some(key.trim())).with_limit(LIMIT);
        for number in 0..MISSED_ENTRIES {
            succeeded(client.write("filler", &format!("notes/n{number}"), "hay").await.unwrap());
        }
    };
    tokio::join!(meta, shard);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the previous release's binary; run by `make test-previous-release`"]
async fn a_cluster_is_upgraded_rolled_back_and_upgraded_again() {
    let previous = previous_binary();
    let (previous, new) = (previous.as_path(), Path::new(BINARY));
    let ((data, contents), model) = (last_release(), Model::start());
    let layout = Layout {
        spare: 2,
        zones: 3,
        tls: true,
        replace_dead_after_s: 10,
        // A busy machine must cause neither elections nor timeouts. Clients wait for 20 s.
        election_ms: Some([1_500, 3_000]),
        limits: "request_deadline_ms = 18000".to_owned(),
        ..layout()
    };
    let mut ranch = Ranch::prepare(previous, &layout).unwrap();
    vault::configure(&mut ranch, model.addr);
    unpack(&data, NODES, ranch.dir());
    start_and_wait(&mut ranch).await;
    let (mut old_router, addr) = extra_router(&ranch, &[]);
    old_router.set_program(previous);
    old_router.start().unwrap();
    wait_for_status(Client::new(addr, None), "/health/ready", 200, LIMIT).await;
    ranch.wait_cluster("all replicas", LIMIT, has_caught_up).await.unwrap();
    let steady_load = start_load(&ranch, addr, "steady").await;
    let mut upgrade = Upgrade { ranch, load: None, steady_load, began: Instant::now() };

    // What an operator does with the new command line before anything is upgraded.
    for line in ["backup backups", "verify backups", "status", "verify-state"] {
        run(&upgrade.ranch, new, line).await;
    }
    upgrade.replace_node(1, new, new).await;
    upgrade.replace_router(new).await;
    upgrade.exercise(1, 5, "old-leaders").await;
    upgrade.replace_node(2, new, new).await;
    upgrade.exercise(3, 4, "new-leaders").await;
    upgrade.replace_node(3, new, new).await;

    let names_router = |now: &Cluster| now.notes.concat().contains("until the router at 127.0.0.1");
    upgrade.wait("a note about the old router", names_router).await;
    let finish = command(&upgrade.ranch, new).args(["upgrade", "--finish"]).output().await;
    assert_refused(&finish.unwrap(), &["the router at 127.0.0.1 runs version"]);

    upgrade.replace_node(2, previous, new).await;
    upgrade.replace_router(previous).await;
    upgrade.drain(2).await;
    upgrade.run_commands("old-router").await;
    upgrade.undrain(2).await;
    for id in [3, 1] {
        upgrade.replace_node(id, previous, previous).await;
    }
    assert_unchanged(&upgrade.ranch, &contents).await;
    compare_replicas(&upgrade.ranch).await;

    upgrade.replace_router(new).await;
    for id in [3, 2, 1] {
        upgrade.replace_node(id, new, new).await;
    }
    let Upgrade { ranch, load, steady_load, .. } = upgrade;
    assert_eq!(ranch.cluster().await.unwrap().cluster_version, OLD_FORMAT);
    judge_without_failures(&ranch, steady_load).await;
    assert!(old_router.stop(LIMIT).await.unwrap().success(), "{}", old_router.log());
    ranch.raise_version().await.unwrap();
    assert_remembered(&ranch, &contents).await;
    assert_unchanged(&ranch, &contents).await;
    assert_contains(&run(&ranch, previous, "tenant list").await, &["old-leaders", "new-leaders"]);
    judge_without_failures(&ranch, load.unwrap()).await;
    compare_replicas(&ranch).await;
}

/// The commands of a recovery, which cannot run under a load that must not fail.
#[tokio::test]
#[ignore = "needs the previous release's binary; run by `make test-previous-release`"]
async fn a_shard_is_recovered_by_the_other_version() {
    let previous = previous_binary();
    let (previous, new) = (previous.as_path(), Path::new(BINARY));
    for (survivor_binary, binary) in [(new, previous), (previous, new)] {
        let layout = Layout { nodes: 5, shards: 1, hold_version: true, ..Layout::default() };
        let mut ranch = Ranch::launch(previous, &layout).await.unwrap();
        wait_until_formed(&ranch, 5).await;
        let key = ranch.add_tenant("farm").await.unwrap();
        let mut client = ranch.client(Some(&key)).with_limit(LIMIT);
        succeeded(client.write("barn", "bales/first", "hay").await.unwrap());
        let cluster = ranch.wait_cluster("all replicas", LIMIT, Cluster::is_healthy).await.unwrap();
        let [survivor, one, other] = cluster.shards[0].replicas[..] else { panic!("{cluster:?}") };
        kill(&mut ranch, &[one, other]);
        for id in (1..=5).filter(|id| ![one, other].contains(id)) {
            let binary = if id == survivor { survivor_binary } else { binary };
            restart(ranch.node(id).unwrap(), binary).await;
        }
        restart(ranch.router(), binary).await;

        let mut recover = command(&ranch, binary);
        recover.args(["recover", "--yes", "--lost", &format!("{one},{other}")]);
        let is_recovered = async || recover.output().await.ok()?.status.success().then_some(());
        until("the recovery", LIMIT, is_recovered).await.unwrap();
        let is_whole = |now: &Cluster| now.shards[0].voters.len() == 3 && now.is_healthy();
        ranch.wait_cluster("three replicas", LIMIT, is_whole).await.unwrap();
        run(&ranch, binary, "tenant accept-loss farm").await;
        let mut client = ranch.client(Some(&key)).with_limit(LIMIT);
        assert_eq!(client.read("barn", "bales/first").await.unwrap().text(), "hay");
        compare_replicas(&ranch).await;

        ranch.node(survivor).unwrap().stop(LIMIT).await.unwrap();
        let kinds = Log::read(&ranch.node_config(survivor).unwrap().data_dir).await.kinds();
        let missing = &command_kinds::of_recovery() - &kinds;
        assert!(missing.is_empty(), "the recovery has not sent {missing:?}");
    }
}

/// Each version admits a readmitted node of the other one.
#[tokio::test]
#[ignore = "needs the previous release's binary; run by `make test-previous-release`"]
async fn a_node_is_readmitted_by_the_other_version() {
    let ((data, contents), release) = (last_release(), Release::Binary(previous_binary()));
    let (listed, previous) = (contents.listed.unwrap(), Some(&release));
    listed.assert_continues(&data, [previous, None, previous]).await;
    listed.assert_continues(&data, [None, previous, None]).await;
}

/// R20: the versions take turns with one folder, and neither uploads a file that the other one has
/// skipped.
#[tokio::test]
#[ignore = "needs the previous release's binary; run by `make test-previous-release`"]
async fn both_versions_sync_a_folder_through_the_previous_router() {
    let previous = previous_binary();
    let layout = Layout { nodes: 1, shards: 1, ..Layout::default() };
    let ranch = Ranch::launch(&previous, &layout).await.unwrap();
    let key = ranch.add_tenant("farm").await.unwrap();
    let run =
        async |binary: &Path, line: &str| run(&ranch, binary, &format!("{line} --key {key}")).await;
    let folder = ranch.dir().join("notes");
    let rename =
        |from: &str, to: &str| std::fs::rename(folder.join(from), folder.join(to)).unwrap();
    for name in ["a0.md", "b0.md"] {
        support::save(&folder, name, name);
    }
    version_10::ignore_logs(&folder);
    let (previous, new) = (previous.as_path(), Path::new(BINARY));
    version_10::sync_until_packed(&folder, async || run(new, "sync notes /").await).await;
    for (turn, binary) in [previous, new].into_iter().enumerate() {
        let next = turn + 1;
        rename(&format!("a{turn}.md"), &format!("a{next}.md"));
        rename(&format!("b{turn}.md"), &format!("b{next}.md"));
        rename(&format!("logs/{turn}.csv"), &format!("{turn}.csv"));
        run(binary, "sync notes").await;
        assert_eq!(run(binary, "list").await, format!("a{next}.md\nb{next}.md\n"));
    }
}

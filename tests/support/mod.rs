//! Helpers of all test suites: the binary, a running ranch, and its command line.

pub mod document;
pub mod embedding_model;
pub mod programs;
pub mod s3_server;
pub mod up;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Output, Stdio};
use std::sync::Arc;
use std::time::Duration;

use http::Method;
use ranch_chaos::history::{self, Operation};
use ranch_chaos::layout::free_ports;
use ranch_chaos::process::{Process, Recipe};
use ranch_chaos::ranch::{ADMIN_KEY, START_LIMIT};
use ranch_chaos::reaper::Reaper;
use ranch_chaos::relay::{Distance, Relay};
use ranch_chaos::verdict::latency;
use ranch_chaos::wait::until;
use ranch_chaos::workload::RunningWorkload;
use ranch_chaos::{Client, Cluster, Layout, Ranch, Response, Workload, check};
use rustix::process::Pid;
use serde_json::Value;
use tokio::process::Command;

/// Path of the tested binary.
pub const BINARY: &str = env!("CARGO_BIN_EXE_ranch");

/// Deadline for anything that a test waits for. It detects hangs and says nothing about speed.
pub const LIMIT: Duration = Duration::from_mins(2);

/// Requests per second of the usual load. It leaves most of two cores to the tests that run at the
/// same time.
pub const LOAD_RATE_PER_S: f64 = 100.0;

/// A running program, which is killed when dropped.
pub struct KillOnDrop(pub Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Prepares a process of `ranch` that writes its output to `log`.
pub fn server_process(args: &[&str], log: PathBuf) -> Process {
    let recipe = Recipe {
        name: args[0].to_owned(),
        wrapper: Vec::new(),
        program: BINARY.into(),
        args: args.iter().map(Into::into).collect(),
        env: Vec::new(),
        log,
    };
    Process::new(recipe, Arc::new(Reaper::start().unwrap()))
}

/// Prepares another stand-alone router with more arguments. Returns it and its address.
pub fn extra_router(ranch: &Ranch, more: &[&str]) -> (Process, SocketAddr) {
    let addr = free_ports(1).unwrap()[0];
    let args = ["router", "--listen", &addr.to_string(), "--config", path(ranch.config())];
    (server_process(&[&args[..], more].concat(), ranch.dir().join("extra-router.log")), addr)
}

/// The id of a running process.
pub fn pid_of(process: &tokio::process::Child) -> Pid {
    Pid::from_raw(process.id().expect("it is running").cast_signed()).unwrap()
}

/// Starts a ranch of the default layout with one tenant. Returns it and the tenant's key.
pub async fn ranch_with(tenant: &str) -> (Ranch, String) {
    launch(&Layout::default(), tenant).await
}

/// As [`ranch_with`], with one node and one shard.
pub async fn small_ranch(tenant: &str) -> (Ranch, String) {
    launch(&Layout { nodes: 1, shards: 1, replicas: 1, ..Layout::default() }, tenant).await
}

/// Starts a ranch of `layout` with one tenant. Returns it and the tenant's key.
pub async fn launch(layout: &Layout, tenant: &str) -> (Ranch, String) {
    let ranch = Ranch::launch(BINARY, layout).await.expect("a ranch starts");
    wait_until_formed(&ranch, layout.nodes).await;
    let key = ranch.add_tenant(tenant).await.expect("a tenant can be added");
    if layout.embedded {
        wait_until_applied(&ranch, 0).await;
    }
    (ranch, key)
}

/// Starts a ranch without tenants.
pub async fn empty(nodes: u32, shards: u32) -> Ranch {
    let layout = Layout { nodes, shards, replicas: nodes.min(3), ..Layout::default() };
    let ranch = Ranch::launch(BINARY, &layout).await.expect("a ranch starts");
    wait_until_formed(&ranch, nodes).await;
    ranch
}

/// Waits until all nodes of a new ranch take part in all their groups. A ranch is ready as soon as
/// a majority does.
pub async fn wait_until_formed(ranch: &Ranch, nodes: u32) {
    let is_formed = |cluster: &Cluster| {
        cluster.is_healthy()
            && cluster.has_meta_voters(nodes as usize)
            && cluster.nodes.iter().all(|node| node.state == "up")
    };
    ranch.wait_cluster("all nodes to take part", START_LIMIT, is_formed).await.unwrap();
}

/// Starts all stopped processes and waits until every shard has a leader.
pub async fn start_and_wait(ranch: &mut Ranch) {
    ranch.start_all().expect("the processes start");
    ranch.wait_ready().await.expect("every shard has a leader");
}

/// Starts these nodes, without waiting for them.
pub fn start_nodes(ranch: &mut Ranch, nodes: &[u32]) {
    ranch.start_nodes(nodes).unwrap();
}

/// Kills these nodes one after the other.
pub fn kill(ranch: &mut Ranch, nodes: &[u32]) {
    ranch.kill_nodes(nodes).unwrap();
}

/// The addresses of the embedded routers, followed by the stand-alone router's.
pub fn routers(ranch: &Ranch) -> Vec<SocketAddr> {
    let embedded = ranch.node_ids().into_iter().map(|id| ranch.node_config(id).unwrap().listen);
    embedded.flatten().chain([ranch.addr()]).collect()
}

/// Sends a request to an endpoint of the admin API.
pub async fn admin(ranch: &Ranch, method: Method, below: &str, body: Value) -> (u16, Value) {
    let mut client = ranch.client(Some(ADMIN_KEY)).with_limit(LIMIT);
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let json = [("content-type", "application/json"), ("accept", "application/json")];
    let target = format!("/api/v2/admin/{below}");
    let answer = client.send(method, &target, &json, body).await.expect("an answer");
    (answer.status, serde_json::from_slice(&answer.body).unwrap_or(Value::Null))
}

/// The response to a GET request to the admin API.
pub async fn admin_get(ranch: &Ranch, below: &str) -> Value {
    admin(ranch, Method::GET, below, Value::Null).await.1
}

/// The values of the stand-alone router's metrics whose lines begin with `prefix`.
pub async fn metric_values(ranch: &Ranch, prefix: &str) -> Vec<f64> {
    let metrics = ranch.client(Some(ADMIN_KEY)).get("/api/v2/metrics").await.unwrap().text();
    let lines = metrics.lines().filter(|line| line.starts_with(prefix));
    lines.map(|line| line.rsplit(' ').next().unwrap().parse().unwrap()).collect()
}

/// Waits for at most [`LIMIT`] until `condition` holds.
pub async fn wait_until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    until(what, LIMIT, async || condition().await.then_some(())).await.unwrap();
}

/// Waits until a GET request for `target` gets `status`.
pub async fn wait_for_status(mut client: Client, target: &str, status: u16, limit: Duration) {
    let has_status = async || (client.get(target).await.ok()?.status == status).then_some(());
    until(&format!("{status} from {target}"), limit, has_status).await.unwrap();
}

/// Waits until one of the nodes `ids` has logged `what`.
pub async fn wait_for_log(ranch: &mut Ranch, ids: &[u32], what: &str) {
    let probe = async || {
        let mut logs = ids.iter().map(|id| ranch.node(*id).unwrap().log());
        logs.any(|log| log.contains(what)).then_some(())
    };
    let found = until(&format!("one of nodes {ids:?} to log {what:?}"), LIMIT, probe).await;
    found.unwrap_or_else(|error| panic!("{error}"));
}

/// Puts a relay with this round trip and rate in front of each node. The nodes must not run yet.
pub fn move_apart(ranch: &Ranch, round_trip: Duration, bytes_per_s: Option<u64>) -> Vec<Relay> {
    let distance = Distance { round_trip, jitter: Duration::ZERO, bytes_per_s };
    let (mut config, mut relays) = (fs::read_to_string(ranch.config()).unwrap(), Vec::new());
    for node in ranch.node_ids() {
        let addr = ranch.node_config(node).unwrap().addr;
        let relay = Relay::start_distant(addr, distance).unwrap();
        let both = format!("addr = \"{}\"\nbind = \"{addr}\"", relay.addr());
        config = config.replace(&format!("addr = \"{addr}\""), &both);
        relays.push(relay);
    }
    fs::write(ranch.config(), config).unwrap();
    relays
}

/// Waits until all nodes have applied the whole log of a group of which each has a replica.
pub async fn wait_until_applied(ranch: &Ranch, group: u32) {
    let mut admin = ranch.client(Some(ADMIN_KEY));
    let label = format!("group=\"{group}\"");
    let names = ["ranch_raft_applied_index{", "ranch_raft_last_index{"];
    let applied = until("all replicas to apply their log", START_LIMIT, async || {
        let metrics = admin.get("/api/v2/metrics").await.ok()?.text();
        let lines = metrics.lines().filter(|line| line.contains(&label));
        let lines = lines.filter(|line| names.iter().any(|name| line.starts_with(name)));
        let indexes: Vec<_> = lines.filter_map(|line| line.rsplit(' ').next()).collect();
        (indexes == vec![*indexes.first()?; names.len() * ranch.node_ids().len()]).then_some(())
    });
    applied.await.expect("the replicas catch up");
}

/// Waits until there is no problem and no leadership is left to transfer.
pub async fn wait_until_balanced(ranch: &Ranch) {
    let is_balanced = |cluster: &Cluster| {
        cluster.is_healthy()
            && cluster.problems.is_empty()
            && cluster.shards.iter().all(|shard| shard.leader == shard.replicas.first().copied())
    };
    let waited = ranch.wait_cluster("the preferred leaders", START_LIMIT, is_balanced).await;
    waited.expect("leaders are balanced");
}

/// Starts load on a tenant and waits until requests succeed.
pub async fn load(ranch: &Ranch, tenant: &str, key: &str, seed: u64) -> RunningWorkload {
    let workload = Workload::new(ranch.addr(), tenant, key);
    start_workload(Workload { seed, rate_per_s: Some(LOAD_RATE_PER_S), ..workload }).await
}

/// As [`load`], but clients do not pause, so that a fault always interrupts requests. This uses the
/// whole machine: add the test to the group `heavy` in `.config/nextest.toml`.
pub async fn full_load(ranch: &Ranch, tenant: &str, key: &str, seed: u64) -> RunningWorkload {
    start_workload(Workload { seed, ..Workload::new(ranch.addr(), tenant, key) }).await
}

/// Starts `workload` and waits until requests succeed.
pub async fn start_workload(workload: Workload) -> RunningWorkload {
    let running = workload.start();
    running.progress(50, LIMIT).await.expect("requests succeed");
    running
}

/// Stops the load and checks all responses. The history is stored in the ranch's directory, so that
/// `ranch-chaos check` can check it again.
pub async fn judge(ranch: &Ranch, running: RunningWorkload) -> Vec<Operation> {
    let history = running.finish().await.expect("every scroll can be read in the end");
    let file = ranch.dir().join("history.jsonl");
    history::save(&file, &history).expect("the history can be kept");
    match check(&history) {
        Ok(summary) => {
            let gap = history::longest_write_gap(&history);
            println!("{summary}; gap {gap:?}; p99.9 {:?}", p999(&history));
        }
        Err(violations) => {
            let lines: Vec<_> = violations.iter().map(ToString::to_string).collect();
            panic!("{} violations:\n{}", lines.len(), lines.join("\n"));
        }
    }
    history
}

/// As [`judge`], for a load that must still succeed, and of which no request may have failed.
pub async fn judge_without_failures(ranch: &Ranch, running: RunningWorkload) {
    running.progress(50, LIMIT).await.expect("requests succeed");
    assert_eq!(running.failed(), 0, "no request failed");
    judge(ranch, running).await;
}

/// The 99.9th percentile of response times. Tests only print it, because other work may slow down
/// the machine.
pub fn p999(history: &[Operation]) -> Duration {
    latency(history, 0.999)
}

/// A command of `ranch` that cannot read or change the contexts of the user who runs the tests.
pub fn binary() -> std::process::Command {
    let mut command = std::process::Command::new(BINARY);
    command.env("RANCH_CONFIG_DIR", "/dev/null/no-contexts").env_remove("RANCH_CONTEXT");
    command
}

/// A command of `ranch` for this ranch, with only the admin key.
pub fn command(ranch: &Ranch, args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Command {
    let mut command = Command::from(binary());
    command.args(args).kill_on_drop(true);
    command.env("RANCH_URL", ranch.url()).env("RANCH_ADMIN_KEY", ADMIN_KEY).env_remove("RANCH_KEY");
    command
}

/// Runs `ranch` with only the admin key.
pub async fn as_admin(ranch: &Ranch, args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Output {
    command(ranch, args).output().await.expect("the binary runs")
}

/// Runs `ranch` with a tenant's key.
pub async fn cli(
    ranch: &Ranch,
    key: &str,
    args: impl IntoIterator<Item = impl AsRef<OsStr>>,
) -> Output {
    command(ranch, args).env("RANCH_KEY", key).output().await.expect("the binary runs")
}

/// Runs a server until its output contains `what`, and returns the output, which it keeps in `log`.
pub async fn run_until_logged(mut command: Command, log: &Path, what: &str) -> String {
    let file = fs::File::create(log).unwrap();
    command.stdin(Stdio::null()).stdout(file.try_clone().unwrap()).stderr(file);
    let mut process = command.kill_on_drop(true).spawn().unwrap();
    let output = || fs::read_to_string(log).unwrap();
    let is_logged = async || output().contains(what).then_some(());
    let found = until(&format!("a server to log {what:?}"), LIMIT, is_logged).await;
    found.unwrap_or_else(|error| panic!("{error}: {}", output()));
    process.kill().await.unwrap();
    output()
}

/// Standard output of a run that must have succeeded.
pub fn stdout(output: &Output) -> String {
    let (out, error) = (text(&output.stdout), text(&output.stderr));
    assert!(output.status.success(), "exit {}\n{out}\n{error}", output.status);
    out
}

/// Standard error of a run that must have failed.
pub fn refusal(output: &Output) -> String {
    let (out, error) = (text(&output.stdout), text(&output.stderr));
    assert!(!output.status.success(), "it succeeded\n{out}\n{error}");
    error
}

/// Asserts that `text` contains each of `parts`.
#[track_caller]
pub fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is missing in: {text}");
    }
}

/// Asserts that a run has failed with an error that contains each of `parts`.
#[track_caller]
pub fn assert_refused(output: &Output, parts: &[&str]) {
    assert_contains(&refusal(output), parts);
}

/// Parses output that must be JSON.
pub fn parse_json(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// Output of a process as text.
pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// A path as a command argument.
pub fn path(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Writes a file below `dir`, and creates its folders.
pub fn save(dir: &Path, file: &str, contents: impl AsRef<[u8]>) {
    let file = dir.join(file);
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(file, contents).unwrap();
}

/// The contents of all files below a directory.
pub fn files_below(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files_below(&path));
        } else {
            found.insert(path.clone(), fs::read(path).unwrap());
        }
    }
    found
}

/// Incompressible bytes.
pub fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    fastrand::Rng::with_seed(seed).fill(&mut bytes);
    bytes
}

/// Asserts the status and the complete body of a response.
#[track_caller]
pub fn assert_answer(answer: &Response, status: u16, body: &str) {
    assert_eq!((answer.status, answer.text().as_str()), (status, body));
}

/// The arguments with which this binary runs only the calling test.
pub fn this_test_args() -> [String; 4] {
    let thread = std::thread::current();
    let name = thread.name().filter(|name| name.contains("::")).expect("the thread of a test");
    [name, "--exact", "--nocapture", "--include-ignored"].map(str::to_owned)
}

//! A noisy neighbour (R14): a loud tenant runs beside the quiet tenant of the workload. The run
//! consists of turns. In the first turn, the quiet tenant is alone. In each further turn, a new
//! loud tenant runs one load, so that no load depends on the data of another.
//!
//! The loud tenant's clients have their own thread, so that they do not delay the quiet ones.

mod apply_times;
mod folders;
mod loads;
mod patterns;
mod tenant;
mod tenant_move;
mod traffic;

use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use serde::Deserialize;
use tokio::sync::oneshot;

use crate::client::endpoint;
use crate::error::HarnessError;
use crate::footprint;
use crate::ranch::Ranch;
use crate::workload::RunningWorkload;
use apply_times::ApplyTimes;
pub use loads::LoudLoad;
use tenant::LoudTenant;
pub use traffic::Achieved;

/// Pause after a load. Work for clients that have left must end within a second.
const COOL_DOWN: Duration = Duration::from_millis(1_500);
/// Pause between two requests on new connections.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// Files that the harness opens besides the connections of both tenants.
const OWN_FILES: u64 = 100;

/// The section `[neighbour]` of a scenario.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Neighbour {
    /// The loads, in the order of their turns.
    pub loads: Vec<LoudLoad>,
    /// Number of scrolls of 200 bytes that are imported, downloaded, moved or expire. The smaller
    /// folders have a tenth of this number.
    pub notes: u32,
    /// Number of scrolls of 900 KB that are appended to.
    pub large_scrolls: u32,
    /// Number of watches that each have a key with a scope.
    pub scoped_watches: u32,
    /// Size of the tenant that moves, in MiB.
    pub moved_mib: u32,
    /// `[limits] memory_mb` of each node.
    pub node_memory_mb: u64,
    /// `[limits] memory_mb` of the router.
    pub router_memory_mb: u64,
    /// A control group in which the kernel enforces these limits.
    pub cgroup: Option<PathBuf>,
    /// The hard limit of open files of each node and of the router; by default that of the harness.
    pub open_files: Option<u64>,
}

/// What happened in one turn. Times are on the clock of the history.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Turn {
    /// The load and its result; `None` while the quiet tenant is alone.
    pub load: Option<(LoudLoad, Achieved)>,
    /// The whole turn, with the preparation of the load and the pause after it.
    pub whole_us: Range<u64>,
    /// The part in which the load ran.
    pub measured_us: Range<u64>,
    /// The errors of requests on new connections.
    pub failed_probes: Vec<String>,
    /// The highest resident memory of any node; `None` if a node has ended.
    pub node_peak_mib: Option<u64>,
    /// The highest resident memory of the router; `None` if it has ended.
    pub router_peak_mib: Option<u64>,
    /// An upper bound of the processor time of any entry while the load ran and in the pause after
    /// it, in milliseconds; `None` if the nodes do not report it.
    pub apply_ms_max: Option<f64>,
}

impl Neighbour {
    /// Length of a run, in turns.
    pub fn turns(&self) -> u32 {
        1 + self.loads.len() as u32
    }

    /// Sets the limits of a ranch that has not started yet. Those of memory are environment
    /// variables, which a binary without this setting ignores.
    pub(crate) fn configure(&self, ranch: &mut Ranch) -> Result<(), HarnessError> {
        const MEMORY: &str = "RANCH_LIMITS_MEMORY_MB";
        for id in ranch.node_ids() {
            let node = ranch.node(id)?;
            node.set_env(MEMORY, Some(&self.node_memory_mb.to_string()));
            // The replicas contain gigabytes when they are compared at the end.
            node.set_env("RANCH_STORAGE_VERIFY_RATE_MB_S", Some("1000"));
            if let Some(parent) = &self.cgroup {
                node.cap_memory(parent, self.node_memory_mb)?;
            }
            if let Some(files) = self.open_files {
                node.limit_open_files(files, files);
            }
        }
        if let Some(parent) = &self.cgroup {
            ranch.router().cap_memory(parent, self.router_memory_mb)?;
        }
        if let Some(files) = self.open_files {
            ranch.router().limit_open_files(files, files);
        }
        ranch.router().set_env(MEMORY, Some(&self.router_memory_mb.to_string()));
        Ok(())
    }
}

/// Raises this process's limit of open files as far as possible, and returns it.
pub fn raise_open_files() -> u64 {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    let maximum = getrlimit(Resource::Nofile).maximum;
    // After an error, the previous limit applies.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    ranch_config::open_files::soft_limit()
}

/// Runs all turns, or until a process has ended. `duration` does not include preparations.
pub(crate) async fn run(
    neighbour: &Neighbour,
    ranch: &mut Ranch,
    (quiet, quiet_id, quiet_key): (&RunningWorkload, &str, &str),
    quiet_clients: u64,
    duration: Duration,
    say: impl Fn(String),
) -> Result<Vec<Turn>, HarnessError> {
    let length = duration / neighbour.turns();
    // Both tenants run in this process, so the loud one must leave sockets for the quiet one.
    let sockets = raise_open_files().saturating_sub(quiet_clients + OWN_FILES);
    let nodes = ranch.node_pids();
    let router: Vec<u32> = ranch.router().pid().into_iter().collect();
    let mut turns = Vec::new();
    for load in std::iter::once(None).chain(neighbour.loads.iter().copied().map(Some)) {
        let began_us = quiet.elapsed_us();
        let name = load.map_or("alone", LoudLoad::name);
        say(format!("{:7.1} s  {name}", began_us as f64 / 1e6));
        nodes.iter().chain(&router).copied().for_each(footprint::reset_peak);
        let is_over = AtomicBool::new(false);
        let playing = async {
            let turn = match load {
                None => Ok(play_alone(ranch, quiet, length).await),
                Some(load) => {
                    play(load, neighbour, sockets, ranch, (quiet, quiet_id), length).await
                }
            };
            is_over.store(true, Relaxed);
            turn
        };
        let (turn, failed_probes) = tokio::join!(playing, probe(ranch, quiet_key, &is_over));
        let (node_peak_mib, router_peak_mib) = (peak_mib(&nodes), peak_mib(&router));
        let has_ended = node_peak_mib.is_none() || router_peak_mib.is_none();
        // If a process has ended, report that instead of the error that it has caused.
        let turn = if has_ended { turn.unwrap_or_default() } else { turn? };
        let whole_us = began_us..quiet.elapsed_us();
        turns.push(Turn { whole_us, failed_probes, node_peak_mib, router_peak_mib, ..turn });
        if has_ended {
            break;
        }
    }
    Ok(turns)
}

async fn play_alone(ranch: &Ranch, quiet: &RunningWorkload, length: Duration) -> Turn {
    let (before, began_us) = (ApplyTimes::ask(ranch).await, quiet.elapsed_us());
    tokio::time::sleep(length).await;
    let measured_us = began_us..quiet.elapsed_us();
    let apply_ms_max = ApplyTimes::ask(ranch).await.longest_ms_since(&before);
    Turn { measured_us, apply_ms_max, ..Turn::default() }
}

/// Prepares and runs a load that opens at most this many sockets.
async fn play(
    load: LoudLoad,
    neighbour: &Neighbour,
    sockets: u64,
    ranch: &Ranch,
    (quiet, quiet_id): (&RunningWorkload, &str),
    length: Duration,
) -> Result<Turn, HarnessError> {
    let tenant = LoudTenant::add(ranch, load, quiet_id).await?;
    let (preparing, sizes) = (tenant.clone(), neighbour.clone());
    let prepare = async move || load.prepare(&preparing, &sizes, sockets).await;
    let traffic = on_own_thread(prepare).await??;
    let (before, began_us) = (ApplyTimes::ask(ranch).await, quiet.elapsed_us());
    let achieved = on_own_thread(async move || traffic.run(&tenant, length).await).await?;
    let measured_us = began_us..quiet.elapsed_us();
    tokio::time::sleep(COOL_DOWN).await;
    let apply_ms_max = ApplyTimes::ask(ranch).await.longest_ms_since(&before);
    Ok(Turn { load: Some((load, achieved)), measured_us, apply_ms_max, ..Turn::default() })
}

/// Makes requests of the quiet tenant and health checks on new connections, and returns their
/// errors. The clients of the workload keep their connections, so they would not notice if new ones
/// were refused.
async fn probe(ranch: &Ranch, quiet_key: &str, is_over: &AtomicBool) -> Vec<String> {
    let read = endpoint("select", "probe", "1.1.1/1.1.1/1.1.1");
    let mut errors = Vec::new();
    while !is_over.load(Relaxed) {
        for (what, key, target) in
            [("a read", Some(quiet_key), read.as_str()), ("a health check", None, "/health/live")]
        {
            match ranch.client(key).get(target).await {
                Ok(response) if response.status == 200 => {}
                Ok(response) => errors.push(format!("{what} got {}", response.status)),
                Err(error) => errors.push(format!("{what}: {error}")),
            }
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
    errors
}

/// The highest peak among these processes; `None` if one has ended.
fn peak_mib(pids: &[u32]) -> Option<u64> {
    let peaks: Option<Vec<u64>> = pids.iter().copied().map(footprint::peak_kib).collect();
    peaks?.into_iter().max().map(|kib| kib.div_ceil(1024))
}

/// Runs `work` in a runtime of its own. All its connections are closed when it returns.
async fn on_own_thread<T: Send + 'static>(
    work: impl AsyncFnOnce() -> T + Send + 'static,
) -> Result<T, HarnessError> {
    const DOING: &str = "running the loud tenant";
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(HarnessError::io(DOING))?;
    let (mut sender, receiver) = oneshot::channel();
    std::thread::spawn(move || {
        let result = runtime.block_on(async {
            tokio::select! {
                result = work() => Some(result),
                () = sender.closed() => None,
            }
        });
        drop(runtime);
        if let Some(result) = result {
            // Fails only if the run was interrupted.
            let _ = sender.send(result);
        }
    });
    receiver.await.map_err(|error| HarnessError::io(DOING)(std::io::Error::other(error)))
}

//! A noisy neighbour (R14): a loud tenant runs beside the quiet tenant of the workload. The run
//! consists of turns. In the first turn, the quiet tenant is alone. In each further turn, the loud
//! tenant runs one load.
//!
//! The loud tenant's clients have their own thread, so that they do not delay the quiet ones.

mod loads;
mod traffic;

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use serde::Deserialize;
use tokio::sync::oneshot;

use crate::client::endpoint;
use crate::error::HarnessError;
use crate::footprint;
use crate::ranch::Ranch;
use crate::workload::RunningWorkload;
pub use loads::LoudLoad;
use loads::LoudTenant;
pub use traffic::Achieved;

/// Length of the first turn, as a multiple of the others. All other latencies are compared with
/// those of this turn.
const ALONE_TURNS: u32 = 2;
/// Pause after a load. Work for clients that have left must end within a second.
const COOL_DOWN: Duration = Duration::from_millis(1_500);
/// Pause between two requests on new connections.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// Quota of the loud tenant, which no load reaches.
const QUOTA_MB: f64 = 4_096.0;

/// The section `[neighbour]` of a scenario.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Neighbour {
    /// The loads, in the order of their turns.
    pub loads: Vec<LoudLoad>,
    /// Number of scrolls of 200 bytes in the phext that is imported and downloaded.
    pub notes: u32,
    /// Number of scrolls of 900 KB that are appended to.
    pub large_scrolls: u32,
    /// `[limits] memory_mb` of each node.
    pub node_memory_mb: u64,
    /// `[limits] memory_mb` of the router.
    pub router_memory_mb: u64,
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
}

impl Neighbour {
    /// Length of a run, in turns.
    #[must_use]
    pub fn turns(&self) -> u32 {
        ALONE_TURNS + self.loads.len() as u32
    }

    /// Sets the memory limits of a ranch that has not started yet. They are environment variables,
    /// which a binary without this setting ignores.
    pub(crate) fn configure(&self, ranch: &mut Ranch) -> Result<(), HarnessError> {
        const MEMORY: &str = "RANCH_LIMITS_MEMORY_MB";
        for id in ranch.node_ids() {
            let node = ranch.node(id)?;
            node.set_env(MEMORY, Some(&self.node_memory_mb.to_string()));
            // The replicas contain gigabytes when they are compared at the end.
            node.set_env("RANCH_STORAGE_VERIFY_RATE_MB_S", Some("1000"));
        }
        ranch.router().set_env(MEMORY, Some(&self.router_memory_mb.to_string()));
        Ok(())
    }
}

/// Runs all turns, or until a process has ended. `duration` does not include preparations.
pub(crate) async fn run(
    neighbour: &Neighbour,
    ranch: &mut Ranch,
    (quiet, quiet_key): (&RunningWorkload, &str),
    duration: Duration,
    say: impl Fn(String),
) -> Result<Vec<Turn>, HarnessError> {
    let key = ranch.add_tenant_with(loads::TENANT, QUOTA_MB, None).await?;
    let tenant = LoudTenant::new(ranch, key, neighbour);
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
            let turn = play(load, &tenant, quiet, duration / neighbour.turns()).await;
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

/// Prepares and runs a load.
async fn play(
    load: Option<LoudLoad>,
    tenant: &LoudTenant,
    quiet: &RunningWorkload,
    length: Duration,
) -> Result<Turn, HarnessError> {
    let Some(load) = load else {
        let began_us = quiet.elapsed_us();
        tokio::time::sleep(length * ALONE_TURNS).await;
        return Ok(Turn { measured_us: began_us..quiet.elapsed_us(), ..Turn::default() });
    };
    let (preparing, running) = (tenant.clone(), tenant.clone());
    let traffic = on_own_thread(async move || preparing.prepare(load).await).await??;
    let began_us = quiet.elapsed_us();
    let achieved = on_own_thread(async move || traffic.run(&running, length).await).await?;
    let measured_us = began_us..quiet.elapsed_us();
    tokio::time::sleep(COOL_DOWN).await;
    Ok(Turn { load: Some((load, achieved)), measured_us, ..Turn::default() })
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

//! The system's limits on open files and threads of a node or router. A server raises its soft
//! limits to the hard ones, as the runtime of Go does, and then stays within them. Its memory limit
//! also bounds its threads and connections.

use std::num::NonZero;

use ranch_config::open_files::{self, FileBudget, Role};
use ranch_config::{Config, LimitsConfig, memory};
use ranch_connection::local::LocalConfig;
use ranch_connection::options::LocalArgs;
use ranch_platform::cgroup;
use ranch_platform::plural::counted;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// How to raise the limit of open files.
pub const MORE_FILES: &str =
    "set LimitNOFILE=65536 in the unit, or raise the hard limit (`ulimit -Hn`) before the start";

/// Threads outside the runtime: for the databases, the log, snapshots and comparisons of replicas.
const OWN_THREADS: u64 = 32;
/// Threads for each processor in use: a worker of the runtime, and those of searches.
const THREADS_PER_PROCESSOR: u64 = 3;
/// Maximum threads for blocking work if the limit is high enough, which is the default of tokio.
const BLOCKING_THREADS: u64 = 512;
/// Threads for blocking work, however low the limit is.
const BLOCKING_THREADS_MIN: u64 = 8;
/// The part of the memory limit that allows one worker, one blocking thread and one connection, in
/// bytes. Each has its own stack or buffers, which no budget counts.
const WORKER_BYTES: u64 = 32 << 20;
const BLOCKING_THREAD_BYTES: u64 = 2 << 20;
const CONNECTION_BYTES: u64 = 128 << 10;
/// A stand-alone router with less memory than this, in bytes, allows half as many connections.
const ROUTER_FULL_BYTES: u64 = 384 << 20;

/// The threads of a server's runtime.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Threads {
    workers: u64,
    blocking: u64,
}

impl Threads {
    /// Processors get at most half of what the process's own threads leave.
    fn within(limit: u64, processors: u64) -> Self {
        let available = limit.saturating_sub(OWN_THREADS);
        let workers = (available / 2 / THREADS_PER_PROCESSOR).clamp(1, processors);
        let rest = available.saturating_sub(workers * THREADS_PER_PROCESSOR);
        Self { workers, blocking: rest.clamp(BLOCKING_THREADS_MIN, BLOCKING_THREADS) }
    }

    fn total(self) -> u64 {
        OWN_THREADS + self.workers * THREADS_PER_PROCESSOR + self.blocking
    }
}

/// The limits that a server will load, for the time before its runtime starts. The server itself
/// reports an invalid file. A pipe can be read only once, so it is left to the server, too.
pub fn configured(local: &LocalArgs) -> LimitsConfig {
    let is_file = local.config.as_ref().is_none_or(|path| path.is_file());
    let loaded = is_file.then(|| LocalConfig::load(local).ok()).flatten();
    loaded.map_or_default(|local| local.config.limits)
}

/// Raises the soft limits of this process, and fits its threads to them and to its memory.
pub fn prepare(runtime: &mut tokio::runtime::Builder, memory_bytes: u64) {
    for resource in [Resource::Nofile, Resource::Nproc] {
        let maximum = getrlimit(resource).maximum;
        // After an error, the previous limit applies, and the process stays within that.
        let _ = setrlimit(resource, Rlimit { current: maximum, maximum });
    }
    let asked = std::env::var("TOKIO_WORKER_THREADS").ok().and_then(|it| it.parse().ok());
    let workers = asked.map_or_else(processors, NonZero::get).min(memory_bytes / WORKER_BYTES);
    let threads = Threads::within(thread_limit(), workers.max(1));
    runtime.worker_threads(threads.workers as usize);
    runtime
        .max_blocking_threads(threads.blocking.min(memory_bytes / BLOCKING_THREAD_BYTES) as usize);
}

/// Logs the limits that keep this process from doing what its configuration asks for.
pub fn warn_if_low(config: &Config, role: Role) {
    let (wanted, allowed) = (config.limits.max_connections, connections_in_memory(config, role));
    let is_raised = wanted > LimitsConfig::default().max_connections;
    if role != Role::Node && is_raised && allowed < u64::from(wanted) {
        tracing::warn!("the memory limit lowers max_connections to {allowed}: raise memory_mb");
    }
    if let Some(effect) = effect_of_file_limit(config, role, open_files::soft_limit()) {
        tracing::warn!("this process {effect}: {MORE_FILES}");
    }
    let (limit, processors) = (thread_limit(), processors());
    let threads = Threads::within(limit, processors);
    if threads.workers < processors || threads.total() > limit {
        tracing::warn!(
            "this process may run only {limit} threads, so it uses {} of {processors} processors, \
             and searches may fail: raise TasksMax in the unit, the container's limit of \
             processes, or `ulimit -Hu`",
            threads.workers
        );
    }
}

/// The most connections that a router's open files and memory allow.
pub fn connections_max(config: &Config, role: Role) -> u32 {
    let of_files = FileBudget::of_this_process(config, role).connections;
    of_files.min(connections_in_memory(config, role)) as u32
}

fn connections_in_memory(config: &Config, role: Role) -> u64 {
    let bytes = memory::router_bytes(&config.limits, role == Role::NodeWithRouter);
    // The program itself takes a large part of a small limit, unless a node accounts for it.
    let is_small = role == Role::Router && bytes < ROUTER_FULL_BYTES;
    bytes / CONNECTION_BYTES / if is_small { 2 } else { 1 }
}

/// Describes what a process gives up under a limit of open files, if anything.
pub fn effect_of_file_limit(config: &Config, role: Role, limit: u64) -> Option<String> {
    let wanted = FileBudget::wanted(config, role);
    let budget = wanted.within(limit);
    let effect = if budget.total() > limit {
        "it may fail under load".to_owned()
    } else if budget.connections < wanted.connections {
        format!("it accepts {} connections instead of {}", budget.connections, wanted.connections)
    } else if budget != wanted {
        "reads and searches of much data are slower".to_owned()
    } else {
        return None;
    };
    Some(format!("may open {}, but needs {}, so {effect}", counted(limit, "file"), wanted.total()))
}

/// The lower of the limits of the user and of the control group.
fn thread_limit() -> u64 {
    let limits = [getrlimit(Resource::Nproc).current, cgroup::thread_limit(std::process::id())];
    limits.into_iter().flatten().min().unwrap_or(u64::MAX)
}

fn processors() -> u64 {
    std::thread::available_parallelism().map_or(1, NonZero::get) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_fit_into_the_limit_on_any_machine() {
        for processors in [1, 2, 16, 256] {
            for limit in 48..3_000 {
                assert!(Threads::within(limit, processors).total() <= limit, "{limit}");
            }
            let unlimited = Threads { workers: processors, blocking: BLOCKING_THREADS };
            assert_eq!(Threads::within(u64::MAX, processors), unlimited);
        }
        assert_eq!(Threads::within(100, 128), Threads { workers: 11, blocking: 35 });
    }
}

//! Simulates one seed in this process. Crashed servers are never cleaned up, and libraries have
//! process-wide state, so a process can do this only once.

use std::io;
use std::path::Path;
use std::time::Duration;

use rand::SeedableRng as _;
use rustix::time::{ClockId, Timespec, clock_gettime};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::task::LocalSet;
use tracing_subscriber::filter::Targets;

use crate::cluster::{Cluster, Host};
use crate::run::Outcome;
use crate::trace::{Logger, Trace};
use crate::world::World;

/// The log messages that are counted, and that a trace has by default.
pub const DEFAULT_LOG: &str = "ranch=info";

/// Maximum simulated time of a run, in milliseconds.
const SIMULATED_MS_MAX: u64 = 4 * 3_600_000;
/// Maximum real time in which the simulated time stands still, in seconds.
const STUCK_SECONDS_MAX: u32 = 60;
const SECOND: Timespec = Timespec { tv_sec: 1, tv_nsec: 0 };

/// What the process of a seed prints.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) outcome: Outcome,
    pub(crate) simulated: Duration,
    pub(crate) processor_time: Duration,
}

/// Simulates the plan of a seed, and prints a report.
pub fn run(seed: u64, small_disks: bool, trace: Option<&Path>, log: Targets) -> io::Result<()> {
    let report = simulate(seed, trace, log, async move |cluster| {
        if small_disks {
            Box::pin(crate::small_disks::run(seed, cluster)).await
        } else {
            crate::run::run(seed, cluster).await
        }
    })?;
    println!("{}", serde_json::to_string(&report)?);
    Ok(())
}

/// Simulates until `clients` returns, with the data in the working directory.
pub(crate) fn simulate(
    seed: u64,
    trace: Option<&Path>,
    log: Targets,
    clients: impl AsyncFnOnce(Cluster) -> Outcome + 'static,
) -> io::Result<Report> {
    // Linking this crate replaces `getrandom` and `clock_gettime` of the C library.
    mad_turmoil::rand::set_rng(rand::rngs::StdRng::seed_from_u64(seed));
    let _clocks = mad_turmoil::time::SimClocksGuard::init();
    fastrand::seed(seed);
    let world = World::new(Trace::create(trace)?);
    tracing::subscriber::set_global_default(Logger { world, filter: log })
        .map_err(io::Error::other)?;
    let print_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print_panic(panic);
        abort(world, "a panic");
    }));
    std::thread::Builder::new().name("watchdog".into()).spawn(move || watch(world))?;

    // All simulated processes share these two origins, so they must precede all of their clocks.
    let _ = ranch_net::link::clock_us(std::time::Instant::now());
    world.start(Host::Clients)?;
    let main = LocalSet::new();
    let (done, mut result) = oneshot::channel();
    main.spawn_local(async move {
        drop(ranch_platform::ticker(Duration::from_secs(1)));
        world.note(&format_args!("seed {seed}"));
        let _ = done.send(clients(Cluster::new(world)).await);
    });
    let outcome = loop {
        world.step(&main);
        if let Ok(outcome) = result.try_recv() {
            break outcome;
        }
        if world.now_ms() > SIMULATED_MS_MAX {
            break Outcome { failure: Some("the run does not end".into()), ..Outcome::default() };
        }
    };
    world.note(&outcome.failure.as_deref().unwrap_or("passed"));
    // Its tasks could run their destructors only in their runtime.
    std::mem::forget(main);
    world.trace.flush()?;
    let simulated = Duration::from_millis(world.now_ms());
    let processor_time = real_time(ClockId::ProcessCPUTime);
    Ok(Report { outcome, simulated, processor_time })
}

/// Reads a clock of the kernel. Those of `std` are simulated in this binary.
pub(crate) fn real_time(clock: ClockId) -> Duration {
    clock_gettime(clock).try_into().unwrap_or_default()
}

/// Ends the process if a task never yields, or if a thread blocks outside of the simulation.
fn watch(world: &World) {
    loop {
        let before = world.now_ms();
        // With many short sleeps, the time for which the process is suspended does not count.
        for _ in 0..STUCK_SECONDS_MAX {
            let _ = rustix::thread::nanosleep(&SECOND);
        }
        if world.now_ms() == before {
            abort(world, "a deadlock or an endless loop");
        }
    }
}

fn abort(world: &World, cause: &str) -> ! {
    eprintln!("{cause} after {} ms of simulated time", world.now_ms());
    let _ = world.trace.flush();
    std::process::abort()
}

//! `ranch-chaos`: injects faults into a ranch and checks the answers that clients got.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use ranch_chaos::bugs::{self, Bug, Build, CatchOutcome};
use ranch_chaos::check::search::{Sampling, search};
use ranch_chaos::drill::{self, DrillArgs};
use ranch_chaos::relay::{Distance, Relay};
use ranch_chaos::run::Plan;
use ranch_chaos::scenario::Topology;
use ranch_chaos::world::hold_alive_fifo;
use ranch_chaos::{HarnessError, Scenario, World, history, report, run};
use tokio::io::{AsyncBufReadExt, BufReader};

/// Inject faults into a ranch and check the answers that clients got.
#[derive(Debug, Parser)]
#[command(
    version,
    after_help = "Exit code 0: every promise of the scenario was tested and held. \
                  1: at least one was not. 2: the scenario could not be run."
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a scenario against real processes.
    Run(RunArgs),
    /// Test failover on a deployed cluster.
    Drill(Box<DrillArgs>),
    /// List the scenarios.
    List,
    /// Build a copy with all seeded bugs, and check that each is caught.
    Bugs(BugsArgs),
    /// Check a saved history.
    Check {
        /// History file, one JSON object per line.
        history: PathBuf,
    },
    /// Relay HTTP with faults. Prints its URL, and reads one rule per line from standard input.
    Relay {
        /// Address of the server, such as 127.0.0.1:1337.
        server: SocketAddr,
    },
    /// Relay TCP with a delay. Prints the relay's address for each server, and runs until standard
    /// input ends.
    Delay(DelayArgs),
}

#[derive(Debug, Args)]
struct DelayArgs {
    /// Addresses of the servers, such as 127.0.0.1:7101.
    #[arg(required = true)]
    servers: Vec<SocketAddr>,
    /// Shortest round trip.
    #[arg(long, value_name = "MS")]
    round_trip_ms: u32,
    /// Maximum random time that is added to a round trip.
    #[arg(long, value_name = "MS", default_value_t = 0)]
    jitter_ms: u32,
    /// Limit for each direction of each server; none if omitted.
    #[arg(long, value_name = "BYTES_PER_S", value_parser = clap::value_parser!(u64).range(1..))]
    rate: Option<u64>,
}

#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command")]
struct BugsArgs {
    /// Numbers or names of bugs; all if omitted.
    bugs: Vec<String>,
    /// Checkout with the bank of bugs.
    #[arg(long, value_name = "DIR", default_value = ".")]
    checkout: PathBuf,
    /// Directory for the logs, the copy and its build; below TMPDIR if omitted.
    #[arg(long, value_name = "DIR")]
    scratch: Option<PathBuf>,
    /// Number of tests that run concurrently.
    #[arg(long, value_name = "COUNT", default_value = "4")]
    jobs: NonZero<usize>,
    /// Skip the check that each test passes without a bug.
    #[arg(long)]
    no_control: bool,
    /// Run only the simulation, with the bugs that it catches.
    #[arg(long)]
    simulation: bool,
    /// Run only the comparison with the model, with the bugs that it catches.
    #[arg(long, conflicts_with = "simulation")]
    model: bool,
    /// List the bugs without running them.
    #[arg(long)]
    list: bool,
}

#[derive(Debug, Args)]
struct RunArgs {
    /// Name of a scenario, or a scenario file (*.toml).
    scenario: String,
    /// Seed of all random choices; a new one if omitted.
    #[arg(long)]
    seed: Option<u64>,
    /// Duration of the faults; that of the scenario if omitted.
    #[arg(long)]
    minutes: Option<f64>,
    /// Use only these kinds of faults, or loads of the loud tenant: `kill`, `import,watches`.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    only: Vec<String>,
    /// `ranch` binary to test; the one beside this program if omitted.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Second `ranch` binary for rolling upgrades; a copy of the first if omitted.
    #[arg(long, value_name = "FILE")]
    other_binary: Option<PathBuf>,
    /// Control group in which each process beside a loud tenant gets a group with its memory limit.
    #[arg(long, value_name = "DIR")]
    cgroup: Option<PathBuf>,
    /// Directory for the report.
    #[arg(long, value_name = "DIR", default_value = "chaos-report")]
    report: PathBuf,
    /// Factor for promised times, for slow machines and debug builds.
    #[arg(long, value_name = "FACTOR", default_value_t = 1.0)]
    slack: f64,
    /// Set by this program when it runs itself in a world of its own.
    #[arg(long, hide = true)]
    world: Option<World>,
}

fn main() -> ExitCode {
    let outcome = match Cli::parse().command {
        Command::Run(args) => run_scenario(args),
        Command::Drill(args) => return run_drill(*args),
        Command::List => list().map(code),
        Command::Bugs(args) => catch_bugs(args).map(code),
        Command::Check { history } => check(&history).map(code),
        Command::Relay { server } => relay(server).map(|()| ExitCode::SUCCESS),
        Command::Delay(args) => delay(&args).map(|()| ExitCode::SUCCESS),
    };
    outcome.unwrap_or_else(not_run)
}

fn not_run(error: impl std::error::Error) -> ExitCode {
    eprintln!("ranch-chaos: {error}");
    ExitCode::from(2)
}

#[tokio::main]
async fn run_drill(args: DrillArgs) -> ExitCode {
    Box::pin(drill::run(args)).await.map_or_else(not_run, code)
}

fn code(good: bool) -> ExitCode {
    if good { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run_scenario(args: RunArgs) -> Result<ExitCode, HarnessError> {
    let mut scenario = Scenario::find(&args.scenario)?.restrict(args.only)?;
    if let Some(cgroup) = args.cgroup {
        let reason = "--cgroup needs the memory limits of a section [neighbour]".to_owned();
        let no_limits = HarnessError::Scenario { name: args.scenario, reason };
        scenario.neighbour.as_mut().ok_or(no_limits)?.cgroup = Some(cgroup);
    }
    if scenario.ranch.topology == Topology::Namespaces && args.world.is_none() {
        return World::enter();
    }
    let _alive = args.world.map(|_| hold_alive_fifo()).transpose()?;
    let minutes = args.minutes.unwrap_or(scenario.minutes);
    let plan = Plan {
        duration: Duration::try_from_secs_f64(minutes * 60.0).unwrap_or_default(),
        seed: args.seed.unwrap_or_else(|| fastrand::u64(..1_000_000)),
        binary: args.binary.map_or_else(beside_this_program, Ok)?,
        other_binary: args.other_binary,
        slack: args.slack,
        world: args.world,
        scenario,
    };
    eprintln!("{}", report::command(&plan));
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.map_err(HarnessError::io("starting"))?;
    let outcome = runtime.block_on(async {
        tokio::select! {
            // The handler must exist before the run starts anything, because the first process of a
            // world ignores a signal without one.
            biased;
            // Dropping the run ends all its processes.
            _ = tokio::signal::ctrl_c() => Err(HarnessError::Interrupted),
            outcome = run::run(&plan, |line| eprintln!("{line}")) => outcome,
        }
    })?;
    report::save(&args.report, &plan, &outcome)?;
    print!("{}", report::text(&plan, &outcome));
    println!("  history, faults and latency.svg are in {}", args.report.display());
    Ok(code(outcome.is_good()))
}

fn beside_this_program() -> Result<PathBuf, HarnessError> {
    let this = std::env::current_exe().map_err(HarnessError::io("finding this program"))?;
    Ok(this.with_file_name("ranch"))
}

fn list() -> Result<bool, HarnessError> {
    for scenario in Scenario::all()? {
        let promises: Vec<_> = scenario.promises.iter().map(|one| format!("{one:?}")).collect();
        println!("{:<16} {}", scenario.name, scenario.why);
        println!("{:<16} {} in {} min", "", promises.join(" "), scenario.minutes);
    }
    Ok(true)
}

fn catch_bugs(args: BugsArgs) -> Result<bool, HarnessError> {
    let bank = bugs::bank(&args.checkout)?;
    if let Some(name) = args.bugs.iter().find(|name| !bank.iter().any(|bug| bug.is(name))) {
        return Err(HarnessError::Bugs { reason: format!("there is no bug {name}; see --list") });
    }
    let asked = |bug: &&Bug| args.bugs.is_empty() || args.bugs.iter().any(|name| bug.is(name));
    let only = [(args.simulation, "simulation"), (args.model, "model")].into_iter().find(|it| it.0);
    let layers = |bug: &Bug| {
        let mut layers = bug.in_each_layer();
        layers.retain(|bug| only.is_none_or(|(_, layer)| layer == bug.manifest.catcher.layer()));
        layers
    };
    let is_possible = |bug: &&Bug| !layers(bug).is_empty();
    let chosen: Vec<_> = bank.iter().filter(asked).filter(is_possible).collect();
    if args.list {
        for bug @ Bug { name, manifest, .. } in &chosen {
            let names: Vec<_> = layers(bug).iter().map(|it| it.manifest.catcher.layer()).collect();
            println!(
                "{name:<36} {:<4} {:<24} {}",
                manifest.promise,
                names.join(", "),
                manifest.what
            );
        }
        return Ok(true);
    }
    let scratch = args.scratch.unwrap_or_else(|| std::env::temp_dir().join("ranch-bugs"));
    let trials: Vec<_> = chosen.iter().copied().flat_map(layers).collect();
    eprintln!("building; see {}", scratch.join("build.log").display());
    let build = Build::make(&args.checkout, &scratch, &bank, &trials)?;
    let (sender, receiver) = std::sync::mpsc::sync_channel(trials.len());
    bugs::catch_all(&build, &trials, args.jobs.get(), !args.no_control, &|bug, outcome| {
        println!("{:<42} {:<10} {outcome}", bug.name, bug.manifest.catcher.layer());
        if !matches!(outcome, CatchOutcome::Caught(_) | CatchOutcome::Unsupported) {
            // The receiver outlives this call.
            let _ = sender.send(bug.name.clone());
        }
    })?;
    let missed = receiver.try_iter().collect::<BTreeSet<_>>().len();
    println!("{} bugs, {missed} not caught", chosen.len());
    Ok(!chosen.is_empty() && missed == 0)
}

fn check(path: &Path) -> Result<bool, HarnessError> {
    let operations = history::load(path)?;
    let (checked, searched) =
        (ranch_chaos::check(&operations), search(&operations, Sampling::default()));
    let broken = checked.as_ref().err().into_iter().chain(searched.as_ref().err()).flatten();
    let mut violations = 0;
    for violation in broken {
        println!("{violation}");
        violations += 1;
    }
    if let (Ok(summary), Ok(sample)) = (checked, searched) {
        println!("{summary}; longest gap {:?}", history::longest_write_gap(&operations));
        println!("{sample}");
        return Ok(true);
    }
    eprintln!("ranch-chaos: {violations} violations");
    Ok(false)
}

/// Confirms each rule with the number of times that the previous one was applied.
#[tokio::main(flavor = "current_thread")]
async fn relay(server: SocketAddr) -> Result<(), HarnessError> {
    let relay = Relay::start(server)?;
    println!("{}", relay.url());
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await.map_err(HarnessError::io("reading a rule"))? {
        let hits = relay.hits();
        relay.set(line.parse()?).await?;
        println!("{hits}");
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn delay(args: &DelayArgs) -> Result<(), HarnessError> {
    let distance = Distance {
        round_trip: Duration::from_millis(args.round_trip_ms.into()),
        jitter: Duration::from_millis(args.jitter_ms.into()),
        bytes_per_s: args.rate,
    };
    let relays = args.servers.iter().map(|server| Relay::start_distant(*server, distance));
    let relays = relays.collect::<Result<Vec<_>, _>>()?;
    for relay in &relays {
        println!("{}", relay.addr());
    }
    let ended = tokio::io::copy(&mut tokio::io::stdin(), &mut tokio::io::sink()).await;
    ended.map(drop).map_err(HarnessError::io("reading standard input"))
}

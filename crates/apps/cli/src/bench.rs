//! `ranch bench` puts load on a ranch, or on etcd or NATS for comparison, and measures throughput
//! and latency.
//!
//! Closed loop: each client sends its next request after the response to the last one. Open loop
//! (`--rate`): requests are scheduled at fixed times, and latency includes the delay of requests
//! that start late. All systems are measured by the same loop, so that the results can be
//! compared.

mod comparison;
mod etcd;
mod load;
mod nats;
mod ranch;
mod report;
mod run;
mod seats;
mod steal_time;
mod values;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use ranch_connection::access::{Request, Role};
use ranch_connection::options::{AdminArgs, parse_secret};
use ranch_http_client::api::temporary_tenants::TemporaryTenants;
use ranch_platform::plural::counted;
use ranch_proto::api_key::Secret;
use ranch_terminal::signals::StopSignals;
use ranch_terminal::{duration, notice};
use serde::Serialize;

use crate::error::{CliError, CommandError};
use crate::output;
use comparison::Comparison;
use load::{Measurements, Plan, Target};
use report::Report;
use run::Interval;

/// Arguments of `ranch bench`.
#[derive(Debug, Parser)]
#[command(after_help = "Examples:
  ranch bench --mode write --clients 64 --size 1024
  ranch bench --mode read --rate 5000 --json
  ranch bench --rate 500 --seconds 3600 --interval 10
  ranch bench --target etcd --etcd-url http://127.0.0.1:2379
  ranch bench --target ranch,etcd,nats --rounds 3

The exit status is 1 if a measured request has failed.")]
pub struct BenchArgs {
    /// Systems to benchmark, separated by commas. They take turns, and the first is compared with
    /// the others.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "ranch")]
    target: Vec<TargetKind>,
    /// Number of runs per system; the median and range are printed.
    #[arg(long, default_value_t = 1, conflicts_with = "interval",
          value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Request type.
    #[arg(long, value_enum, default_value_t = Mode::Mixed)]
    mode: Mode,
    /// Percentage of reads in a mixed workload.
    #[arg(long, value_name = "PERCENT", default_value_t = 50,
          value_parser = clap::value_parser!(u8).range(0..=100))]
    read_percent: u8,
    /// Number of concurrent clients; each has its own connection to a ranch.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    clients: u32,
    /// Measurement duration in seconds; Ctrl-C ends it early.
    #[arg(long, default_value_t = 10, value_parser = duration::seconds(1..=u64::MAX))]
    seconds: u64,
    /// Also print results at this interval in seconds. With --json, print one line for each
    /// interval and no summary.
    #[arg(long, value_name = "SECONDS", value_parser = duration::seconds(1..=u64::MAX))]
    interval: Option<u64>,
    /// Warm-up duration in seconds.
    #[arg(long, default_value_t = 1, value_parser = duration::seconds(0..=u64::MAX))]
    warmup_seconds: u64,
    /// Size of each scroll in bytes.
    #[arg(long, default_value_t = 1024, value_parser = clap::value_parser!(u32).range(1..))]
    size: u32,
    /// Write consecutive slices of this file, which is read into memory. Ranch stores them as files
    /// unless the content is plain ASCII text. Needs the admin key [default: 32 values of random
    /// letters and digits].
    #[arg(long, value_name = "FILE", conflicts_with = "key")]
    values: Option<PathBuf>,
    /// Number of scrolls, divided among the tenants; requests choose one at random. All are written
    /// before reads begin.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    keys: u32,
    /// Total requests per second, started on schedule (open loop) [default: as fast as requests are
    /// answered].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// Number of temporary tenants to spread the clients over. Needs the admin key.
    #[arg(long, value_name = "N", conflicts_with = "key",
          value_parser = clap::value_parser!(u32).range(1..))]
    tenants: Option<u32>,
    /// Keep the temporary tenants and their scrolls.
    #[arg(long, conflicts_with = "key")]
    keep_tenants: bool,
    /// API key of a tenant that has no other data [default: create a temporary tenant with the
    /// admin key].
    #[arg(long, env = "RANCH_KEY", hide_env_values = true, value_parser = parse_secret)]
    key: Option<Secret>,
    /// Comma-separated router addresses to spread the clients over [default: same as --url].
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    ranch_url: Vec<String>,
    /// Connect all clients of a tenant to the same address [default: spread them evenly over the
    /// addresses].
    #[arg(long, requires = "tenants")]
    pin_tenants: bool,
    /// Choose a tenant at random for each request, like a service that acts for many users
    /// [default: each client stays with one tenant].
    #[arg(long, requires = "tenants", conflicts_with_all = ["pin_tenants", "key"])]
    switch_tenants: bool,
    /// Comma-separated etcd addresses for `--target etcd`.
    #[arg(
        long,
        value_name = "URL",
        value_delimiter = ',',
        default_value = "http://127.0.0.1:2379"
    )]
    etcd_url: Vec<String>,
    /// Number of connections to etcd, shared by the clients; at least one for each address.
    #[arg(long, value_name = "N", default_value_t = 8,
          value_parser = clap::value_parser!(u32).range(1..=1024))]
    etcd_connections: u32,
    /// Comma-separated NATS addresses for `--target nats`. The buckets `ranch-bench-N` get one
    /// replica for each address, at most three.
    #[arg(
        long,
        value_name = "URL",
        value_delimiter = ',',
        default_value = "nats://127.0.0.1:4222"
    )]
    nats_url: Vec<String>,
    #[command(flatten)]
    admin: AdminArgs,
}

impl BenchArgs {
    /// The addresses to which the clients of a ranch connect.
    fn ranch_urls(&self) -> Vec<&str> {
        if self.ranch_url.is_empty() {
            return ranch_http_client::split_urls(self.admin.url.url());
        }
        self.ranch_url.iter().map(String::as_str).collect()
    }

    /// Scrolls of each tenant.
    fn keys_per_tenant(&self) -> u32 {
        self.keys.div_ceil(self.tenants.unwrap_or(1))
    }
}

/// The system to benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum TargetKind {
    /// A ranch, over HTTP/1.1.
    Ranch,
    /// etcd 3, over gRPC, with linearizable reads.
    Etcd,
    /// The NATS key-value store, with reads from the leader.
    Nats,
}

/// The kind of requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Mode {
    /// Reads only.
    Read,
    /// Writes only.
    Write,
    /// Reads and writes, see `--read-percent`.
    Mixed,
}

/// Errors of a benchmark.
#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    #[error("cannot benchmark {target}: {reason}")]
    Unusable { target: String, reason: String },
    #[error("each tenant needs a client: raise --clients from {clients} to at least {tenants}")]
    TooManyTenants { tenants: u32, clients: u32 },
    #[error(
        "the benchmark would fill the quota and evict the history of this tenant, which has other \
         data, such as {example}: use an empty tenant, or a temporary one without --key and \
         RANCH_KEY"
    )]
    TenantInUse { example: String },
    #[error("{} is shorter than one value: use a larger file, or lower --size", path.display())]
    ShortFile { path: PathBuf },
    #[error("every request failed, most often with: {reason}")]
    NothingSucceeded { reason: String },
    #[error("{} failed; the results give the reasons", counted(*failed, "request"))]
    SomeFailed { failed: u64 },
    #[error("interrupted before anything was measured")]
    Interrupted,
}

impl CommandError for BenchError {}

/// Measures, and prints the results.
pub async fn run(mut args: BenchArgs) -> Result<(), CliError> {
    if args.target.contains(&TargetKind::Ranch) {
        if let Some(first) = args.ranch_url.first() {
            args.admin.url = args.admin.url.or_url(first);
        }
        let AdminArgs { url, key, local } = &args.admin;
        let (role, key) =
            (Role::of_key(args.key.is_none()), args.key.as_ref().or(key.admin_key.as_ref()));
        args.admin.url = Request { args: url, key, role, local }.resolve()?.router;
    }
    let plan = Arc::new(Plan::new(&args)?);
    let mut stop = StopSignals::new().map_err(|source| CliError::Signals { source })?;
    let count = args.tenants.unwrap_or(1);
    if count > args.clients && !args.switch_tenants && args.target != [TargetKind::Etcd] {
        return Err(BenchError::TooManyTenants { tenants: count, clients: args.clients }.into());
    }
    if args.key.is_some() || !args.target.contains(&TargetKind::Ranch) {
        return run_rounds(&args, &plan, args.key.as_slice(), &mut stop).await;
    }
    let mut tenants = TemporaryTenants::new(args.admin.http()?.0, "bench");
    let measured = async {
        let mut keys = Vec::new();
        for _ in 0..count {
            if stop.is_signalled().await {
                return Err(BenchError::Interrupted.into());
            }
            keys.push(tenants.add().await?.1);
        }
        run_rounds(&args, &plan, &keys, &mut stop).await
    };
    let measured = measured.await;
    if args.keep_tenants {
        return measured;
    }
    match (measured, tenants.purge(stop.next()).await) {
        (Ok(()), purged) => Ok(purged?),
        (Err(error), Ok(())) => Err(error),
        (Err(error), Err(left)) => {
            notice(&left.to_string());
            Err(error)
        }
    }
}

/// Measures the targets in turn, and prints the results. `keys` are those of the ranch's tenants.
async fn run_rounds(
    args: &BenchArgs,
    plan: &Arc<Plan>,
    keys: &[Secret],
    stop: &mut StopSignals,
) -> Result<(), CliError> {
    let mut rounds = Vec::new();
    'rounds: for _ in 0..args.rounds {
        let mut round = Vec::new();
        for &target in &args.target {
            let (report, is_complete) = match target {
                TargetKind::Ranch => {
                    measure(args, target, plan, ranch::clients(args, keys, plan).await?, stop)
                        .await?
                }
                TargetKind::Etcd => {
                    measure(args, target, plan, etcd::clients(args).await?, stop).await?
                }
                TargetKind::Nats => {
                    measure(args, target, plan, nats::clients(args).await?, stop).await?
                }
            };
            let is_comparison = args.rounds > 1 || args.target.len() > 1;
            if is_comparison && !is_complete {
                break 'rounds;
            }
            if report.succeeded() == 0 {
                let reason = report.most_frequent_failure();
                return Err(BenchError::NothingSucceeded { reason }.into());
            }
            if !is_comparison {
                return finish(args, &report, &report.text(), report.failed());
            }
            round.push(report);
        }
        rounds.push(round);
    }
    if rounds.is_empty() {
        return Err(BenchError::Interrupted.into());
    }
    let failed = rounds.iter().flatten().map(Report::failed).sum();
    let comparison = Comparison::new(rounds);
    finish(args, &comparison, &comparison.text(), failed)
}

/// Prints the results, unless they were printed in intervals as JSON. Fails if a request has.
fn finish(
    args: &BenchArgs,
    json: &impl Serialize,
    text: &str,
    failed: u64,
) -> Result<(), CliError> {
    let is_printed = output::is_json() && args.interval.is_some();
    let printed = if is_printed { Ok(()) } else { output::report(json, text) };
    if failed > 0 { Err(BenchError::SomeFailed { failed }.into()) } else { printed }
}

/// Measures one target. Also returns whether the measurement ran to its end.
async fn measure<T: Target>(
    args: &BenchArgs,
    target: TargetKind,
    plan: &Arc<Plan>,
    clients: Vec<T>,
    stop: &mut StopSignals,
) -> Result<(Report, bool), CliError> {
    let spinner = output::spinner(format!("writing {}", counted(args.keys, "scroll")));
    let clients = tokio::select! {
        filled = load::fill(plan, clients, args.tenants.unwrap_or(1)) => filled?,
        () = stop.next() => return Err(BenchError::Interrupted.into()),
    };
    spinner.set_message(format!("measuring for {} s", args.seconds));
    let (mut sum, mut took) = (Measurements::new(), Duration::ZERO);
    let on_interval = |interval: Interval| {
        sum.add(&interval.measurements);
        took += interval.took;
        if args.interval.is_none() {
            return Ok(());
        }
        spinner.suspend(|| print_interval(args, target, &interval))
    };
    run::run(plan, clients, stop.next(), on_interval).await?;
    spinner.finish_and_clear();
    Ok((Report::new(args, target, took, &sum), took >= plan.measured))
}

fn print_interval(
    args: &BenchArgs,
    target: TargetKind,
    interval: &Interval,
) -> Result<(), CliError> {
    let report = Report::new(args, target, interval.took, &interval.measurements);
    let report = report.at(interval.from);
    let heading = if interval.from.is_zero() { report::ROW_HEADING } else { "" };
    output::event(&report, &format!("{heading}{}", report.rows()))
}

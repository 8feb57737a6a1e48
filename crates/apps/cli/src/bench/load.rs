//! The workload and its measurements, which are the same for every target.

use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hdrhistogram::Histogram;
use tokio::task::JoinSet;

use super::values::Values;
use super::{BenchArgs, BenchError, Mode};
use crate::error::CliError;

/// Maximum latency that is recorded, in microseconds; longer latencies are clamped to it.
const LONGEST_US: u64 = 120_000_000;

/// One client's connection to the system under test.
pub trait Target: Send + 'static {
    /// Name of the system in messages.
    fn name(&self) -> String;

    /// Sends the following requests as the tenant with this index.
    fn set_tenant(&mut self, tenant: usize);

    /// Reads the whole scroll with this number.
    fn read(&mut self, key: u32) -> impl Future<Output = Result<(), String>> + Send;

    /// Replaces the scroll with this number.
    fn write(&mut self, key: u32, text: Bytes) -> impl Future<Output = Result<(), String>> + Send;
}

/// The workload of all clients.
pub struct Plan {
    pub(super) mode: Mode,
    pub(super) read_percent: u8,
    /// Scrolls of each tenant.
    pub(super) keys: u32,
    /// Number of tenants from which each request chooses; `None` if clients keep their tenant.
    pub(super) switched_tenants: Option<u32>,
    pub(super) values: Values,
    pub(super) warmup: Duration,
    pub(super) measured: Duration,
    /// Length of an interval that is reported separately.
    pub(super) interval: Duration,
    /// Requests per second of all clients; `None` for a closed loop.
    pub(super) rate: Option<u32>,
}

impl Plan {
    pub fn new(args: &BenchArgs) -> Result<Self, CliError> {
        let size = args.size as usize;
        let values = match &args.values {
            None => Values::generated(size),
            Some(path) => {
                let content = std::fs::read(path).map_err(CliError::file("read", path))?;
                Values::slices(content.into(), size)
                    .ok_or_else(|| BenchError::ShortFile { path: path.clone() })?
            }
        };
        Ok(Self {
            mode: args.mode,
            read_percent: args.read_percent,
            keys: args.keys_per_tenant(),
            switched_tenants: args.tenants.filter(|_| args.switch_tenants),
            values,
            warmup: Duration::from_secs(args.warmup_seconds),
            measured: Duration::from_secs(args.seconds),
            interval: Duration::from_secs(args.interval.unwrap_or(args.seconds)),
            rate: args.rate,
        })
    }
}

/// Latencies and failures of requests.
#[derive(Clone)]
pub struct Measurements {
    /// Latencies of successful reads, in microseconds.
    pub reads: Histogram<u64>,
    /// Latencies of successful writes, in microseconds.
    pub writes: Histogram<u64>,
    /// Number of failures by message.
    pub failures: BTreeMap<String, u64>,
    /// Steal time of this machine, see [`steal_time`](super::steal_time).
    pub stolen: Duration,
}

impl Measurements {
    pub fn new() -> Self {
        let (reads, writes) = (histogram(), histogram());
        Self { reads, writes, failures: BTreeMap::new(), stolen: Duration::ZERO }
    }

    pub fn add(&mut self, other: &Self) {
        // This cannot fail, because both have the same bounds.
        let _ = self.reads.add(&other.reads);
        let _ = self.writes.add(&other.writes);
        for (failure, count) in &other.failures {
            *self.failures.entry(failure.clone()).or_default() += count;
        }
        self.stolen += other.stolen;
    }
}

fn histogram() -> Histogram<u64> {
    #[expect(clippy::expect_used, reason = "fails only for bounds that are none")]
    Histogram::new_with_bounds(1, LONGEST_US, 3).expect("1 is less than the longest time")
}

/// Writes every scroll once, if any will be read. Clients are distributed over `tenants` tenants,
/// and those of one tenant share its scrolls. If there are fewer clients, each fills several.
pub async fn fill<T: Target>(
    plan: &Arc<Plan>,
    clients: Vec<T>,
    tenants: u32,
) -> Result<Vec<T>, CliError> {
    if plan.mode == Mode::Write {
        return Ok(clients);
    }
    let count = clients.len() as u32;
    // Dropping the set aborts its tasks, so that no write follows an interrupt.
    let mut fills = JoinSet::new();
    for (mut client, index) in clients.into_iter().zip(0_u32..) {
        let plan = Arc::clone(plan);
        let (rank, sharers) = (index / tenants, (count - index % tenants).div_ceil(tenants));
        fills.spawn(async move {
            for tenant in (index % tenants..tenants).step_by(count as usize) {
                client.set_tenant(tenant as usize);
                for key in (rank..plan.keys).step_by(sharers as usize) {
                    if let Err(reason) = client.write(key, plan.values.take()).await {
                        return Err(BenchError::Unusable { target: client.name(), reason });
                    }
                }
            }
            Ok(client)
        });
    }
    let mut filled = Vec::with_capacity(fills.len());
    while let Some(client) = fills.join_next().await {
        filled.push(client.unwrap_or_else(|panic| resume_unwind(panic.into_panic()))?);
    }
    Ok(filled)
}

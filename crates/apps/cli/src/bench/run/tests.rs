//! Benchmarks of a target in memory.

use std::collections::BTreeMap;
use std::future::pending;

use bytes::Bytes;

use super::super::load::fill;
use super::super::values::Values;
use super::*;

/// Records which scrolls were written; reads of others fail.
#[derive(Clone, Default)]
struct Memory {
    written: Arc<Mutex<BTreeMap<(usize, u32), u32>>>,
    tenant: usize,
}

impl Target for Memory {
    fn name(&self) -> String {
        "memory".to_owned()
    }

    fn set_tenant(&mut self, tenant: usize) {
        self.tenant = tenant;
    }

    async fn read(&mut self, key: u32) -> Result<(), String> {
        tokio::task::yield_now().await;
        let known = self.written.lock().contains_key(&(self.tenant, key));
        known.then_some(()).ok_or_else(|| "missing".to_owned())
    }

    async fn write(&mut self, key: u32, _: Bytes) -> Result<(), String> {
        tokio::task::yield_now().await;
        *self.written.lock().entry((self.tenant, key)).or_default() += 1;
        Ok(())
    }
}

fn plan(mode: Mode, rate: Option<u32>) -> Arc<Plan> {
    Arc::new(Plan {
        mode,
        read_percent: 80,
        keys: 10,
        switched_tenants: None,
        values: Values::generated(1),
        warmup: Duration::ZERO,
        measured: Duration::from_secs(1),
        interval: Duration::from_secs(1),
        rate,
    })
}

async fn intervals_of(plan: &Arc<Plan>, clients: Vec<Memory>) -> Vec<Interval> {
    let mut intervals = Vec::new();
    let on_interval = |interval| {
        intervals.push(interval);
        Ok(())
    };
    run(plan, clients, pending(), on_interval).await.unwrap();
    intervals
}

async fn measurements_of(plan: &Arc<Plan>, clients: Vec<Memory>) -> Measurements {
    let mut intervals = intervals_of(plan, clients).await;
    assert_eq!(intervals.len(), 1);
    intervals.remove(0).measurements
}

#[tokio::test]
async fn every_scroll_is_written_once_in_each_space_before_reads() {
    for (clients, tenants) in [(1, 1), (3, 1), (5, 2), (4, 4), (20, 1), (1, 3), (2, 5)] {
        let memory = Memory::default();
        fill(&plan(Mode::Read, None), vec![memory.clone(); clients], tenants).await.unwrap();
        let written = memory.written.lock();
        assert_eq!(written.len(), 10 * tenants as usize, "{clients} clients, {tenants} tenants");
        assert!(written.values().all(|&times| times == 1));
    }
}

#[tokio::test]
async fn a_client_that_switches_writes_to_all_tenants() {
    let mut plan = Arc::into_inner(plan(Mode::Write, Some(1_000))).unwrap();
    plan.switched_tenants = Some(3);
    let memory = Memory::default();
    measurements_of(&Arc::new(plan), vec![memory.clone()]).await;
    assert_eq!(memory.written.lock().len(), 30);
}

#[tokio::test]
async fn a_closed_loop_counts_what_succeeds_and_what_fails() {
    let empty = measurements_of(&plan(Mode::Read, None), vec![Memory::default()]).await;
    assert_eq!(empty.reads.len(), 0);
    assert!(empty.failures["missing"] > 0);
    let memory = Memory::default();
    let mixed = measurements_of(&plan(Mode::Write, None), vec![memory.clone(), memory]).await;
    assert!(!mixed.writes.is_empty() && mixed.reads.is_empty());
    assert!(mixed.failures.is_empty());
}

#[tokio::test]
async fn a_mixed_load_keeps_its_share_of_reads() {
    let memory = Memory::default();
    let clients = fill(&plan(Mode::Mixed, None), vec![memory], 1).await.unwrap();
    let measurements = measurements_of(&plan(Mode::Mixed, Some(1_000)), clients).await;
    let share = measurements.reads.len() as f64
        / (measurements.reads.len() + measurements.writes.len()) as f64;
    assert!((0.7..0.9).contains(&share), "{share} of the requests read");
}

#[tokio::test]
async fn an_open_loop_keeps_its_rate() {
    let clients = vec![Memory::default(); 4];
    let measurements = measurements_of(&plan(Mode::Write, Some(100)), clients).await;
    assert_eq!(measurements.writes.len(), 100, "100 a second");
}

#[tokio::test]
async fn intervals_add_up_to_the_whole_run() {
    let mut plan = Arc::into_inner(plan(Mode::Write, Some(20))).unwrap();
    // The last interval must outlast any stall, which would merge it with the one before.
    (plan.measured, plan.interval) = (Duration::from_secs(5), Duration::from_secs(2));
    let intervals = intervals_of(&Arc::new(plan), vec![Memory::default(); 4]).await;
    let at: Vec<_> = intervals
        .iter()
        .map(|interval| (interval.from.as_millis(), interval.took.as_millis()))
        .collect();
    assert_eq!(at, [(0, 2_000), (2_000, 2_000), (4_000, 1_000)]);
    assert_eq!(
        intervals.iter().map(|interval| interval.measurements.writes.len()).sum::<u64>(),
        100
    );
}

#[tokio::test]
async fn a_stopped_run_reports_what_it_measured() {
    let mut plan = Arc::into_inner(plan(Mode::Write, None)).unwrap();
    plan.measured = Duration::from_hours(1);
    // The sleep begins when the future is first polled.
    let stop = async { tokio::time::sleep(Duration::from_millis(50)).await };
    let mut reported = None;
    let on_interval = |interval| {
        reported = Some(interval);
        Ok(())
    };
    run(&Arc::new(plan), vec![Memory::default()], stop, on_interval).await.unwrap();
    let interval = reported.unwrap();
    assert!(!interval.measurements.writes.is_empty());
    assert!((50..60_000).contains(&interval.took.as_millis()), "{:?}", interval.took);
}

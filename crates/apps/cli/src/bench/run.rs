//! The loop that sends requests, measures their latency and reports intervals.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use parking_lot::Mutex;

use super::Mode;
use super::load::{Measurements, Plan, Target};
use super::steal_time;
use crate::error::CliError;

/// Pause after a failure, so that a target that is down is not flooded with requests.
const FAILURE_PAUSE: Duration = Duration::from_millis(20);

/// Measurements of one interval.
pub struct Interval {
    /// Start of the interval, counted from the end of the warm-up.
    pub from: Duration,
    pub took: Duration,
    /// Measurements of the requests that were answered in the interval.
    pub measurements: Measurements,
}

/// Runs all clients until the end of the plan or until `stop`. Calls `on_interval` after each
/// interval, and for the last one when every request is answered.
///
/// # Errors
/// The first error of `on_interval`, which ends the run.
pub async fn run<T: Target>(
    plan: &Arc<Plan>,
    clients: Vec<T>,
    stop: impl Future<Output = ()>,
    mut on_interval: impl FnMut(Interval) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let (start, count) = (Instant::now(), clients.len() as u32);
    let counted_from = start + plan.warmup;
    let end = counted_from + plan.measured;
    let (over, measurements) = (AtomicBool::new(false), Mutex::new(Measurements::new()));
    let run = Arc::new(Run { plan: Arc::clone(plan), counted_from, end, over, measurements });
    let mut tasks = Vec::new();
    for (target, index) in clients.into_iter().zip(0..) {
        let schedule = plan.rate.map(|rate| Schedule::new(start, rate, count, index));
        tasks.push(tokio::spawn(Arc::clone(&run).client(target, schedule)));
    }
    let mut stop = pin!(stop);
    let (mut from, mut reported) = (counted_from, Ok(()));
    let warm = tokio::select! {
        () = tokio::time::sleep_until(counted_from.into()) => true,
        () = &mut stop => false,
    };
    let mut stolen = steal_time::total();
    // Takes the measurements since the last call.
    let mut take_interval = |from: Instant, until: Instant| {
        let mut sum = std::mem::replace(&mut *run.measurements.lock(), Measurements::new());
        let before = std::mem::replace(&mut stolen, steal_time::total());
        sum.stolen = stolen.zip(before).map_or_default(|(now, then)| now.saturating_sub(then));
        let took = until.saturating_duration_since(from);
        Interval { from: from.saturating_duration_since(counted_from), took, measurements: sum }
    };
    while warm && reported.is_ok() {
        let until = end.min(from + plan.interval);
        tokio::select! {
            () = tokio::time::sleep_until(until.into()), if until < end => {}
            () = tokio::time::sleep_until(end.into()) => break,
            () = &mut stop => break,
        }
        reported = on_interval(take_interval(from, until));
        from = until;
    }
    let until = end.min(Instant::now());
    run.over.store(until < end, Ordering::Relaxed);
    // Clients end by themselves, after their last responses.
    join_all(tasks).await;
    reported?;
    on_interval(take_interval(from, until))
}

/// What all clients share.
struct Run {
    plan: Arc<Plan>,
    /// The end of the warm-up.
    counted_from: Instant,
    end: Instant,
    /// Set to end the run early.
    over: AtomicBool,
    /// Shared because histograms are large, and one thread runs the clients.
    measurements: Mutex<Measurements>,
}

/// Schedule of one client in an open loop. All clients take turns.
struct Schedule {
    next: Instant,
    interval: Duration,
}

impl Schedule {
    fn new(start: Instant, rate: u32, clients: u32, index: u32) -> Self {
        let turn = Duration::from_secs(1) / rate;
        Self { next: start + turn * index, interval: turn * clients }
    }

    /// Waits for the next scheduled time and returns it. The time is in the past if the client or
    /// the timer is late; both delays count as latency.
    async fn wait(&mut self) -> Instant {
        let intended = self.next;
        self.next += self.interval;
        if intended > Instant::now() {
            tokio::time::sleep_until(intended.into()).await;
        }
        intended
    }
}

impl Run {
    async fn client(self: Arc<Self>, mut target: impl Target, mut schedule: Option<Schedule>) {
        loop {
            let begun = match &mut schedule {
                Some(schedule) if schedule.next >= self.end => break,
                Some(schedule) => schedule.wait().await,
                None => Instant::now(),
            };
            if begun >= self.end || self.over.load(Ordering::Relaxed) {
                break;
            }
            self.request(&mut target, begun, begun >= self.counted_from).await;
        }
    }

    async fn request(&self, target: &mut impl Target, begun: Instant, counted: bool) {
        if let Some(tenants) = self.plan.switched_tenants {
            target.set_tenant(fastrand::usize(..tenants as usize));
        }
        let key = fastrand::u32(..self.plan.keys);
        let is_read = match self.plan.mode {
            Mode::Read => true,
            Mode::Write => false,
            Mode::Mixed => fastrand::u8(..100) < self.plan.read_percent,
        };
        let result = if is_read {
            target.read(key).await
        } else {
            target.write(key, self.plan.values.take()).await
        };
        match result {
            Ok(()) if counted => {
                let took = begun.elapsed().as_micros() as u64;
                let mut measurements = self.measurements.lock();
                let times =
                    if is_read { &mut measurements.reads } else { &mut measurements.writes };
                times.saturating_record(took);
            }
            Ok(()) => {}
            Err(failure) => {
                if counted {
                    *self.measurements.lock().failures.entry(failure).or_default() += 1;
                }
                tokio::time::sleep(FAILURE_PAUSE).await;
            }
        }
    }
}

#[cfg(test)]
mod tests;

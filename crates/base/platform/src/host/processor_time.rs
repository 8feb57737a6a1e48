//! Measures the processor time of work on the current thread, for metrics only.
//!
//! Reading the processor clock of a thread is a system call, which can take as long as writing a
//! row. So a thread reads it at most once a millisecond, and the results are upper bounds.

use std::cell::Cell;
use std::time::{Duration, Instant};

/// Maximum amount by which a result exceeds the real processor time.
const ERROR_MAX: Duration = Duration::from_millis(1);

thread_local! {
    /// When this thread last read its processor clock, and what the clock showed.
    static READING: Cell<Option<(Instant, Duration)>> = const { Cell::new(None) };
}

/// Runs `work`, and returns its processor time, which may be up to a millisecond too long. In a
/// simulation the time is zero, because a seed could not repeat it.
pub fn processor_time<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    if super::simulator().is_some() {
        return (work(), Duration::ZERO);
    }
    let began = Instant::now();
    let recent = READING.get().filter(|(at, _)| began - *at < ERROR_MAX);
    let before = recent.map_or_else(|| read_clock(began), |(_, used)| Some(used));
    let result = work();
    let ended = Instant::now();
    let mut took = ended - began;
    if took > ERROR_MAX
        && let Some((before, after)) = before.zip(read_clock(ended))
    {
        took = took.min(after.saturating_sub(before));
    }
    (result, took)
}

fn read_clock(now: Instant) -> Option<Duration> {
    #[cfg(target_os = "linux")]
    let used = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime).try_into().ok();
    #[cfg(not(target_os = "linux"))]
    let used = None;
    READING.set(used.map(|used| (now, used)));
    used
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn computing_counts_and_waiting_does_not() {
        const TIME: Duration = Duration::from_millis(20);
        let used = || read_clock(Instant::now()).unwrap();
        let ((), computed) = processor_time(|| {
            let end = used() + TIME;
            while used() < end {}
        });
        let ((), waited) = processor_time(|| crate::host::sleep(TIME));
        assert!(computed >= TIME && waited < TIME / 2, "{computed:?}, {waited:?}");
    }
}

//! Counts the calls of one tenant that are not in the shard's log yet, and enforces its limits.

use ranch_platform::agreed_time::TOLERANCE_MS;
use ranch_proto::ShardError;
use ranch_proto::calls::{DAY_MS, METHODS, day_of};
use ranch_proto::schema::{CallMethod, MethodCalls, Usage};

use super::CallLimits;
use super::rate_window::RateWindow;

/// Minimum time for which an idle counter of a tenant with limits is kept.
const KEEP_MS: u64 = 60_000;

/// The calls of one tenant.
#[derive(Debug, Default)]
pub(super) struct TenantCounter {
    pending: [u64; METHODS],
    /// Today's calls, including those in the log. Only for tenants with a daily limit.
    today: Option<Today>,
    /// The latest calls. Only for tenants with a rate limit.
    window: Option<Box<RateWindow>>,
    last_call_ms: u64,
}

#[derive(Clone, Copy, Debug)]
struct Today {
    day: u64,
    calls: u64,
}

impl TenantCounter {
    /// Counts a call if the limits allow it.
    pub(super) fn record(
        &mut self,
        method: CallMethod,
        limits: CallLimits,
        now_ms: u64,
        written_today: impl FnOnce() -> u64,
    ) -> Result<(), ShardError> {
        // After a clock that was ahead is corrected, the day and the window would stand still.
        if self.last_call_ms.saturating_sub(now_ms) > TOLERANCE_MS {
            *self = Self { pending: self.pending, ..Self::default() };
        }
        self.last_call_ms = self.last_call_ms.max(now_ms);
        match limits.calls_per_day {
            Some(max) => self.check_day(max, written_today)?,
            None => self.today = None,
        }
        match limits.rate_per_s {
            Some(rate) => self.check_rate(rate, now_ms)?,
            None => self.window = None,
        }
        self.add(method, 1);
        Ok(())
    }

    fn check_day(
        &mut self,
        max: u64,
        written_today: impl FnOnce() -> u64,
    ) -> Result<(), ShardError> {
        let day = day_of(self.last_call_ms);
        let today = match self.today {
            Some(today) if today.day == day => today,
            // A new day starts from 0. A new counter starts from the count in the log.
            Some(_) => Today { day, calls: 0 },
            None => Today { day, calls: written_today() + self.pending.iter().sum::<u64>() },
        };
        self.today = Some(today);
        if today.calls < max {
            return Ok(());
        }
        let left_ms = DAY_MS - self.last_call_ms % DAY_MS;
        Err(ShardError::CallsExhausted { retry_after_ms: left_ms as u32 })
    }

    fn check_rate(&mut self, rate: f64, now_ms: u64) -> Result<(), ShardError> {
        let window = match &mut self.window {
            Some(window) if window.is_for(rate) => window,
            other => other.insert(Box::new(RateWindow::new(rate))),
        };
        window.admit(now_ms).map_err(|retry_after_ms| ShardError::RateLimited { retry_after_ms })
    }

    pub(super) fn add(&mut self, method: CallMethod, count: u64) {
        let pending = &mut self.pending[method.index()];
        *pending = pending.saturating_add(count);
        if let Some(today) = &mut self.today {
            today.calls = today.calls.saturating_add(count);
        }
    }

    /// Takes back a call that was recorded.
    pub(super) fn undo(&mut self, method: CallMethod) {
        let pending = &mut self.pending[method.index()];
        *pending = pending.saturating_sub(1);
        if let Some(today) = &mut self.today {
            today.calls = today.calls.saturating_sub(1);
        }
    }

    /// Returns the pending calls and resets them.
    pub(super) fn take(&mut self) -> Vec<MethodCalls> {
        let calls = self.pending().collect();
        self.pending = [0; METHODS];
        calls
    }

    fn pending(&self) -> impl Iterator<Item = MethodCalls> {
        let counts = CallMethod::all().map(|method| (method, self.pending[method.index()]));
        let called = counts.filter(|(_, count)| *count > 0);
        called.map(|(method, count)| MethodCalls { method: method.into(), count })
    }

    pub(super) fn add_pending(&self, now_ms: u64, usage: &mut Usage) {
        for MethodCalls { method, count } in self.pending() {
            usage.calls_today += count;
            usage.last_active_ms = usage.last_active_ms.max(self.last_call_ms.min(now_ms));
            match usage.calls.iter_mut().find(|written| written.method == method) {
                Some(written) => written.count += count,
                None => usage.calls.push(MethodCalls { method, count }),
            }
        }
    }

    pub(super) fn is_needed(&self, now_ms: u64) -> bool {
        let limited = self.today.is_some() || self.window.is_some();
        let keep_ms = self.window.as_deref().map_or(0, RateWindow::length_ms).max(KEEP_MS);
        limited && now_ms.saturating_sub(self.last_call_ms) < keep_ms
    }

    pub(super) fn correct(&mut self, written_today: u64) {
        if let Some(today) = &mut self.today {
            today.calls = written_today + self.pending.iter().sum::<u64>();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON: u64 = 20_000 * DAY_MS + DAY_MS / 2;
    const INSERT: CallMethod = CallMethod::Insert;

    fn per_day(calls: u64) -> CallLimits {
        CallLimits { calls_per_day: Some(calls), ..CallLimits::default() }
    }

    fn admitted(counter: &mut TenantCounter, limits: CallLimits, now_ms: u64, written: u64) -> u64 {
        let recorded = |_: &u64| counter.record(INSERT, limits, now_ms, || written).is_ok();
        (0..1_000).take_while(recorded).count() as u64
    }

    #[test]
    fn the_daily_limit_includes_calls_in_the_log() {
        let mut counter = TenantCounter::default();
        assert_eq!(admitted(&mut counter, per_day(10), NOON, 4), 6);
        let refused = counter.record(INSERT, per_day(10), NOON, || 0);
        let retry_after_ms = (DAY_MS / 2) as u32;
        assert_eq!(refused, Err(ShardError::CallsExhausted { retry_after_ms }));
        assert_eq!(
            admitted(&mut counter, per_day(12), NOON, 0),
            2,
            "a raised limit applies at once"
        );
        assert_eq!(admitted(&mut counter, per_day(10), NOON + DAY_MS / 2, 4), 10, "the next day");
    }

    #[test]
    fn limits_follow_a_clock_that_is_set_back() {
        let limits = CallLimits { rate_per_s: Some(2.0), calls_per_day: Some(3) };
        let mut counter = TenantCounter::default();
        for now_ms in [NOON + 400 * DAY_MS, NOON, NOON + DAY_MS] {
            assert_eq!(admitted(&mut counter, limits, now_ms, 0), 2);
            assert_eq!(admitted(&mut counter, limits, now_ms - 500, 0), 0, "a small step");
            assert_eq!(admitted(&mut counter, limits, now_ms + 2_000, 0), 1);
            counter.take();
        }
    }

    #[test]
    fn the_row_corrects_the_daily_count() {
        let mut counter = TenantCounter::default();
        assert_eq!(admitted(&mut counter, per_day(3), NOON, 0), 3);
        assert_eq!(counter.take().len(), 1);
        counter.correct(2);
        assert_eq!(admitted(&mut counter, per_day(3), NOON, 0), 1);
    }

    #[test]
    fn an_undone_call_does_not_count() {
        let mut counter = TenantCounter::default();
        assert!(counter.record(INSERT, per_day(1), NOON, || 0).is_ok());
        counter.undo(INSERT);
        assert!(counter.take().is_empty());
        assert!(counter.record(INSERT, per_day(1), NOON, || 0).is_ok());
    }

    #[test]
    fn pending_calls_are_added_by_method() {
        let mut counter = TenantCounter::default();
        for method in [INSERT, INSERT, CallMethod::Read] {
            assert!(counter.record(method, CallLimits::default(), NOON, || 0).is_ok());
        }
        let written = MethodCalls { method: INSERT.into(), count: 5 };
        let mut usage = Usage { calls_today: 1, calls: vec![written], ..Usage::default() };
        counter.add_pending(NOON + 10, &mut usage);
        assert_eq!((usage.calls_today, usage.last_active_ms), (4, NOON));
        let counts: Vec<_> =
            usage.calls.iter().map(|calls| (calls.method(), calls.count)).collect();
        assert_eq!(counts, [(INSERT, 7), (CallMethod::Read, 1)]);
    }

    #[test]
    fn keeps_only_counters_of_tenants_with_limits() {
        let mut counter = TenantCounter::default();
        assert!(counter.record(INSERT, CallLimits::default(), NOON, || 0).is_ok());
        assert!(!counter.is_needed(NOON));
        assert!(counter.record(INSERT, per_day(5), NOON, || 0).is_ok());
        assert!(counter.is_needed(NOON) && !counter.is_needed(NOON + KEEP_MS));
        let slow = CallLimits { rate_per_s: Some(0.001), ..CallLimits::default() };
        assert!(counter.record(INSERT, slow, NOON, || 0).is_ok());
        assert!(counter.is_needed(NOON + 1_000_000) && !counter.is_needed(NOON + 1_100_000));
    }
}

//! Limits a group's bulk writes to a share of the time while one of its members recovers.
//!
//! Each flow runs into debt for the time that its bulk commands take, and its next command waits
//! until the debt is nearly paid. The flows in debt divide the share by weight, and a flow without
//! debt never waits. The time is measured, so the share is the same on fast and slow machines.
//!
//! The longer a command has waited, the more debt it may pass, so a flow's commands pass roughly in
//! order. A router resends a rejected command with the same deadline, which thus shows its age.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ranch_proto::ShardError;
use ranch_raft::group::Flow;
use rustc_hash::FxHashMap;

use super::TURN_TIMEOUT;

/// Debt up to which a flow does not wait.
const DEBT_FREE: Duration = Duration::from_millis(500);
/// Waiting time that lets a command pass one more unit of debt.
const AGE_FACTOR: u32 = 4;
/// Maximum debt. It is below the default request deadline, so that a request can outwait it.
const DEBT_MAX: Duration = Duration::from_secs(8);
/// Time before its deadline from which a command ages. This is the default request deadline.
const AGING_TIME: Duration = Duration::from_secs(10);
/// Time before its deadline from which a command has no priority. In a long queue, all commands
/// would otherwise pass at the last moment, and their outcomes would be unknown.
const LATE_TIME: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Brake(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// By flow: its weight, and when its debt is paid.
    debts: FxHashMap<u64, (u32, Instant)>,
    /// When the last command ended. Commands overlap, and each moment is charged only once.
    charged_until: Option<Instant>,
}

impl Brake {
    /// Waits until a flow may begin a command, and charges it for the estimated `work`. The command
    /// has this time `left` until its deadline.
    pub(crate) async fn pass(
        &self,
        flow: Flow,
        work: Duration,
        slowdown: u32,
        left: Duration,
    ) -> Result<(), ShardError> {
        let arrived = Instant::now();
        let age = || {
            let waited = arrived.elapsed();
            let is_late = left < waited + LATE_TIME;
            if is_late { Duration::ZERO } else { AGING_TIME.saturating_sub(left) + waited }
        };
        let passing = async {
            while let Some(wait) = self.try_pass(flow, work * slowdown, age()) {
                tokio::time::sleep(wait).await;
            }
        };
        let detail = || "large writes are slowed down while a replica catches up".to_owned();
        let passed = tokio::time::timeout(TURN_TIMEOUT, passing).await;
        passed.map_err(|_| ShardError::Overloaded { detail: detail() })
    }

    /// Charges a flow, or returns the time that a command of this `age` must wait first.
    fn try_pass(&self, flow: Flow, time: Duration, age: Duration) -> Option<Duration> {
        let (mut state, now) = (self.0.lock(), Instant::now());
        let debt = state.debts.get(&flow.id).map_or(Duration::ZERO, |(_, paid)| *paid - now);
        let excess = debt.saturating_sub(DEBT_FREE + age / AGE_FACTOR);
        if !excess.is_zero() {
            // The debt falls while the command ages.
            return Some((excess * AGE_FACTOR / (AGE_FACTOR + 1)).max(Duration::from_millis(1)));
        }
        state.charge(flow, time, now);
        None
    }

    /// Charges a flow for a command that `began` and has now ended, beyond the `paid` work.
    pub(crate) fn settle(&self, flow: Flow, began: Instant, paid: Duration, slowdown: u32) {
        let (mut state, now) = (self.0.lock(), Instant::now());
        let took = now - state.charged_until.replace(now).unwrap_or(began).max(began);
        state.charge(flow, took.saturating_sub(paid) * slowdown, now);
    }
}

impl State {
    fn charge(&mut self, flow: Flow, time: Duration, now: Instant) {
        self.debts.retain(|id, (_, paid)| *paid > now || *id == flow.id);
        let others = self.debts.iter().filter(|(id, _)| **id != flow.id);
        let weights = flow.weight + others.map(|(_, (weight, _))| weight).sum::<u32>();
        let (_, paid) = self.debts.entry(flow.id).or_insert((flow.weight, now));
        *paid = (now.max(*paid) + time * weights / flow.weight).min(now + DEBT_MAX);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_long_job_delays_only_its_tenant_and_for_less_than_a_request_deadline() {
        let (brake, loud, quiet) = (Brake::default(), Flow::new("loud", 1), Flow::new("quiet", 1));
        let zero = Duration::ZERO;
        assert_eq!(brake.try_pass(loud, Duration::from_mins(1), zero), None);
        assert!(brake.try_pass(loud, zero, zero).is_some_and(|wait| wait < DEBT_MAX));
        assert_eq!(brake.try_pass(quiet, zero, zero), None);
    }

    #[tokio::test]
    async fn a_resent_command_passes_before_a_new_one_unless_it_is_late() {
        let (flow, zero) = (Flow::new("loud", 1), Duration::ZERO);
        for (left_ms, passes) in [(10_000, false), (3_000, true), (900, false)] {
            let brake = Brake::default();
            assert_eq!(brake.try_pass(flow, Duration::from_secs(2), zero), None);
            let passed = brake.pass(flow, zero, 4, Duration::from_millis(left_ms)).now_or_never();
            assert_eq!(passed.is_some(), passes, "{left_ms} ms left");
        }
    }
}

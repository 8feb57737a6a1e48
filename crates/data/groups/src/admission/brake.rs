//! Limits a group's bulk writes to a share of the time while one of its members recovers.
//!
//! Each flow runs into debt for the time that its bulk commands take, and its next command waits
//! until the debt is nearly paid. The flows in debt divide the share by weight, and a flow without
//! debt never waits. The time is measured, so the share is the same on fast and slow machines.
//! A flow's patient commands pass in the order of their arrival, and so do its others.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ranch_proto::ShardError;
use ranch_raft::group::Flow;
use rustc_hash::FxHashMap;

use crate::requester::Requester;

/// Debt up to which a flow does not wait.
const DEBT_FREE: Duration = Duration::from_millis(500);
/// Maximum debt. It is below the default request deadline, so that a request can outwait it.
const DEBT_MAX: Duration = Duration::from_millis(6_500);
/// Interval at which a flow's next command checks whether the member still recovers.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(crate) struct Brake(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// By the id of their flow.
    debts: FxHashMap<u64, Debt>,
    /// When the last command ended. Commands overlap, and each moment is charged only once.
    charged_until: Option<Instant>,
}

#[derive(Debug)]
struct Debt {
    weight: u32,
    paid: Instant,
    /// The flow's next impatient and patient commands hold these fair locks while they wait.
    lines: [Arc<tokio::sync::Mutex<()>>; 2],
}

impl Brake {
    /// Waits until a flow may begin a command, and charges it for the estimated `work`. The wait
    /// also ends when there is no `slowdown` any more.
    pub(crate) async fn pass(
        &self,
        flow: Flow,
        work: Duration,
        slowdown: impl Fn() -> Option<u32>,
        requester: Requester<'_>,
    ) -> Result<(), ShardError> {
        let kind = usize::from(requester.is_patient());
        let line = self.0.lock().debts.get(&flow.id).map(|debt| Arc::clone(&debt.lines[kind]));
        let passing = async {
            let _first = line.unwrap_or_default().lock_owned().await;
            while let Some(wait) = slowdown().and_then(|it| self.try_pass(flow, work * it)) {
                tokio::time::sleep(wait.min(CHECK_INTERVAL)).await;
            }
        };
        let detail = || "large writes are slowed down while a replica catches up".to_owned();
        let passed = tokio::time::timeout(requester.patience(), passing).await;
        passed.map_err(|_| ShardError::Overloaded { detail: detail() })
    }

    /// Charges a flow, or returns the time that it must wait first.
    fn try_pass(&self, flow: Flow, time: Duration) -> Option<Duration> {
        let (mut state, now) = (self.0.lock(), Instant::now());
        let debt = state.debts.get(&flow.id).map_or(Duration::ZERO, |debt| debt.paid - now);
        let excess = debt.saturating_sub(DEBT_FREE);
        if !excess.is_zero() {
            return Some(excess.max(Duration::from_millis(1)));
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
        self.debts.retain(|id, debt| debt.paid > now || *id == flow.id);
        let others = self.debts.iter().filter(|(id, _)| **id != flow.id);
        let weights = flow.weight + others.map(|(_, debt)| debt.weight).sum::<u32>();
        let new = || Debt { weight: flow.weight, paid: now, lines: Default::default() };
        let Debt { paid, .. } = self.debts.entry(flow.id).or_insert_with(new);
        *paid = (now.max(*paid) + time * weights / flow.weight).min(now + DEBT_MAX);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_long_job_delays_only_its_tenant_and_for_less_than_a_request_deadline() {
        let (brake, loud, quiet) = (Brake::default(), Flow::new("loud", 1), Flow::new("quiet", 1));
        assert_eq!(brake.try_pass(loud, Duration::from_mins(1)), None);
        assert!(brake.try_pass(loud, Duration::ZERO).is_some_and(|wait| wait < DEBT_MAX));
        assert_eq!(brake.try_pass(quiet, Duration::ZERO), None);
    }

    #[tokio::test(start_paused = true)]
    async fn commands_pass_in_order_and_only_wait_while_a_member_recovers() {
        let (brake, flow, slowdown) = (Brake::default(), Flow::new("loud", 1), Cell::new(Some(4)));
        let pass = |requester| Box::pin(brake.pass(flow, DEBT_MAX, || slowdown.get(), requester));
        let (brief, patient) = (Requester::BACKGROUND, Requester::BACKGROUND.patient(None));
        pass(brief).await.expect("the flow has no debt yet");
        assert!(matches!(pass(brief).await, Err(ShardError::Overloaded { .. })));
        let (mut first, mut second) = (pass(patient), pass(patient));
        assert!((&mut first).now_or_never().is_none());
        slowdown.set(None);
        assert!((&mut second).now_or_never().is_none(), "a command has overtaken an earlier one");
        assert!(pass(brief).now_or_never().is_some(), "it would time out behind patient commands");
        first.await.expect("the member has recovered");
        second.await.unwrap();
    }
}

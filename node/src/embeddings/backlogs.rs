//! What the tenants of the led shards lack, and when the model gets their next passages.
//!
//! All of this is in memory. A new leader counts again, and begins with the shortest pauses.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ranch_platform::backoff::{Backoff, doubled};
use ranch_proto::schema::MetricFamily;
use ranch_store::{VectorLag, VectorPass};

use super::endpoint::EmbeddingError;
use super::passages::Pace;

/// The first and the longest pause between two rounds in which rejected passages are sent again.
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_hours(1);
/// The longest such pause after the model has rejected a further passage.
const NEW_RETRY_PAUSE_MAX: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Backlogs {
    tenants: Mutex<BTreeMap<String, Backlog>>,
    /// No passage of any tenant is sent before this time.
    paused_until: Mutex<Option<Instant>>,
}

#[derive(Default)]
struct Backlog {
    lag: VectorLag,
    /// The number of rejected passages.
    rejected: u64,
    /// Present while there are any.
    retry: Option<Retry>,
    /// Present if the last step has failed.
    failure: Option<Failure>,
    pace: Pace,
}

/// The next step that sends rejected passages again.
struct Retry {
    pass: VectorPass,
    due: Instant,
    /// The pause before the current round.
    pause: Duration,
}

struct Failure {
    message: String,
    backoff: Backoff,
    retry_at: Instant,
}

impl Backlogs {
    /// Records the lag of a tenant. `count_rejected` is called if its vectors have changed.
    pub(super) fn record(
        &self,
        tenant: &str,
        lag: VectorLag,
        count_rejected: impl FnOnce() -> u64,
    ) {
        let (before, known) = self.with(tenant, |backlog| (backlog.lag, backlog.rejected));
        let rejected = if before.sequence == lag.sequence { known } else { count_rejected() };
        self.with(tenant, |backlog| backlog.update(lag, rejected, Instant::now()));
    }

    /// Forgets all other tenants.
    pub(super) fn retain(&self, tenants: &BTreeSet<&str>) {
        self.tenants.lock().retain(|tenant, _| tenants.contains(tenant.as_str()));
    }

    /// The passes of a tenant that have work for the model.
    pub(super) fn passes(&self, tenant: &str, lag: VectorLag) -> Vec<VectorPass> {
        let retry = self.with(tenant, |backlog| {
            backlog.retry.as_ref().filter(|it| it.due <= Instant::now()).map(|it| it.pass.clone())
        });
        let changes = lag.needs_embedding.then_some(VectorPass::Changes);
        let review = lag.needs_review.then_some(VectorPass::Review);
        [retry, changes, review].into_iter().flatten().collect()
    }

    /// Whether the passages of a tenant may be sent now.
    pub(super) fn is_ready(&self, tenant: &str) -> bool {
        let retry_at = self.with(tenant, |backlog| backlog.failure.as_ref().map(|it| it.retry_at));
        retry_at.max(*self.paused_until.lock()).is_none_or(|time| time <= Instant::now())
    }

    pub(super) fn pace(&self, tenant: &str) -> Pace {
        self.with(tenant, |backlog| backlog.pace)
    }

    pub(super) fn record_batch(&self, tenant: &str, pace: Pace, has_results: bool) {
        self.with(tenant, |backlog| {
            backlog.pace = pace;
            // The pause grows only while nothing succeeds.
            if let Some(failure) = backlog.failure.as_mut().filter(|_| has_results) {
                failure.backoff.reset();
            }
        });
    }

    /// `next` is the rest of the pass.
    pub(super) fn record_success(&self, tenant: &str, pass: &VectorPass, next: Option<VectorPass>) {
        self.with(tenant, |backlog| {
            if backlog.failure.take().is_some() {
                tracing::info!(tenant, "embedding passages again");
            }
            if let (VectorPass::Retry { .. }, Some(retry)) = (pass, &mut backlog.retry) {
                retry.advance(next, Instant::now());
            }
        });
    }

    pub(super) fn record_failure(&self, tenant: &str, error: &EmbeddingError) {
        let message = error.to_string();
        let retry_at = self.with(tenant, |backlog| {
            let before = backlog.failure.take();
            if before.as_ref().is_none_or(|before| before.message != message) {
                tracing::warn!(tenant, "cannot embed passages: {message}");
            }
            let mut backoff = before.map_or_default(|before| before.backoff);
            let retry_at = Instant::now() + backoff.next_pause().max(error.retry_after());
            backlog.failure = Some(Failure { message, backoff, retry_at });
            retry_at
        });
        if error.concerns_all_tenants() {
            let mut paused_until = self.paused_until.lock();
            *paused_until = paused_until.max(Some(retry_at));
        }
    }

    /// Why the last step of a tenant has failed.
    pub(super) fn failure(&self, tenant: &str) -> Option<String> {
        Some(self.tenants.lock().get(tenant)?.failure.as_ref()?.message.clone())
    }

    /// As [`super::Embeddings::problem`].
    pub(super) fn problem(&self) -> String {
        let tenants = self.tenants.lock();
        let mut affected: Vec<_> =
            tenants.iter().filter(|(_, it)| it.failure.is_some() || it.rejected > 0).collect();
        affected.sort_by_key(|(_, backlog)| backlog.failure.is_none());
        let Some(((id, first), others)) = affected.split_first() else { return String::new() };
        let more =
            if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
        let cause = first.failure.as_ref().map_or(
            "the model rejects some passages, and searches of the tenant name their scrolls",
            |failure| &failure.message,
        );
        let (pending, rejected) = totals(affected.iter().map(|(_, backlog)| *backlog));
        format!(
            "tenant {id}{more}: {cause} (pending scrolls: {pending}, rejected passages: {rejected})"
        )
    }

    pub(super) fn metrics(&self) -> [MetricFamily; 2] {
        let (pending, rejected) = totals(self.tenants.lock().values());
        let gauge =
            |name, help, count: u64| MetricFamily::gauge(name, help).with(&[], count as f64);
        [
            gauge(
                "ranch_embedding_pending_scrolls",
                "Scrolls of the led shards that wait for their vectors, at most.",
                pending,
            ),
            gauge(
                "ranch_embedding_rejected_passages",
                "Passages of the led shards that the model has rejected, and will get again.",
                rejected,
            ),
        ]
    }

    fn with<T>(&self, tenant: &str, change: impl FnOnce(&mut Backlog) -> T) -> T {
        change(self.tenants.lock().entry(tenant.to_owned()).or_default())
    }
}

/// The pending scrolls and the rejected passages.
fn totals<'a>(backlogs: impl Iterator<Item = &'a Backlog>) -> (u64, u64) {
    backlogs.fold((0, 0), |sums, it| (sums.0 + it.lag.pending, sums.1 + it.rejected))
}

impl Backlog {
    fn update(&mut self, lag: VectorLag, rejected: u64, now: Instant) {
        match &mut self.retry {
            _ if rejected == 0 => self.retry = None,
            None => self.retry = Some(Retry::after(RETRY_PAUSE_MIN, now)),
            Some(retry) if rejected > self.rejected => {
                retry.pause = retry.pause.min(NEW_RETRY_PAUSE_MAX);
                retry.due = retry.due.min(now + retry.pause);
            }
            Some(_) => {}
        }
        if !lag.needs_embedding && !lag.needs_review && rejected == 0 {
            self.failure = None;
        }
        (self.lag, self.rejected) = (lag, rejected);
    }
}

impl Retry {
    /// A round that begins after a pause.
    fn after(pause: Duration, now: Instant) -> Self {
        Self { pass: VectorPass::Retry { start: Vec::new() }, due: now + pause, pause }
    }

    fn advance(&mut self, next: Option<VectorPass>, now: Instant) {
        match next {
            Some(pass) => self.pass = pass,
            None => *self = Self::after(doubled(self.pause, 1, RETRY_PAUSE_MAX), now),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_until_a_further_passage_is_rejected() {
        let (mut backlog, now) = (Backlog::default(), Instant::now());
        let mut pause_with = |rejected| {
            backlog.update(VectorLag::default(), rejected, now);
            let retry = backlog.retry.as_mut()?;
            let pause = retry.due - now;
            retry.advance(None, now);
            Some(pause.as_secs())
        };
        let pauses: Vec<_> = (0..14).filter_map(|_| pause_with(1)).collect();
        assert_eq!((&pauses[..3], &pauses[12..]), (&[1, 2, 4][..], &[3_600, 3_600][..]));
        assert_eq!([2, 2, 0, 1].map(pause_with), [Some(10), Some(20), None, Some(1)]);
    }
}

//! Judges from the history and the faults of a run which promises were kept. No I/O.
//!
//! A promise that the run did not test counts as not shown. A run that does not show every promise
//! of its scenario fails.

mod disks;
pub mod isolation;
mod outage;
mod write_requests;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use self::write_requests::WriteRequests;
use crate::check::{QUOTA_EXCEEDED, Violation};
use crate::fault::{FaultKind, Target};
use crate::history::{Action, Operation, Outcome};
use crate::neighbour::Turn;
use crate::scenario::{Promise, Scenario};
use crate::states::States;

/// Maximum time until all shards agree again after the faults are healed (R10).
const RECOVERY_MAX: Duration = Duration::from_secs(30);
/// Maximum time until a write succeeds after the faults are healed (R10).
pub const SERVES_MAX: Duration = Duration::from_secs(5);
/// Share of a quota that counts as close to the limit (R5).
const NEAR_THE_EDGE: f64 = 0.9;
/// Maximum time for an answer (R11).
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(19);
/// Maximum number of violations in a report; the saved history has them all.
const SHOWN_MAX: usize = 5;
/// Maximum p99.9 latency during a rolling restart (R7).
const ROLLING_P999_MAX: Duration = Duration::from_millis(500);

/// A fault of a run, with times on the clock of the history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultRecord {
    pub kind: FaultKind,
    pub target: Target,
    /// The affected nodes.
    pub nodes: Vec<u32>,
    /// When it began, in microseconds.
    pub began_us: u64,
    /// When it was healed, in microseconds.
    pub healed_us: u64,
    /// When it and all simultaneous faults were healed, in microseconds.
    pub calm_us: u64,
    /// Its episode. Only faults of the same episode overlap.
    pub episode: usize,
    /// Number of its effects, such as dropped packets; absent for kinds that always take effect.
    #[serde(rename = "bites")]
    pub effects: Option<u64>,
    /// Whether `/health/ready` returned 200 at its end, although a majority had been down for long.
    #[serde(default, rename = "said_ready")]
    pub reported_ready: bool,
    /// When all nodes were up and all replicas had caught up, in microseconds; absent if that never
    /// happened.
    #[serde(rename = "whole_us")]
    pub recovered_us: Option<u64>,
}

impl FaultRecord {
    /// The time from its beginning until the cluster had recovered.
    pub fn outage(&self) -> Range<Duration> {
        let end = self.recovered_us.map_or(Duration::MAX, Duration::from_micros);
        Duration::from_micros(self.began_us)..end
    }

    /// Whether it had no effect.
    pub fn is_ineffective(&self) -> bool {
        self.effects == Some(0)
    }
}

/// The verdict on a promise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It was tested and held; with the figures.
    Kept(String),
    /// It did not hold.
    Broken(Vec<String>),
    /// The run did not test it.
    NotShown(String),
}

impl Verdict {
    /// The verdict on a promise that the checker decides, given the violations that concern it.
    pub(crate) fn of_violations(mut broken: Vec<String>, history: &[Operation]) -> Self {
        let more = broken.len().saturating_sub(SHOWN_MAX);
        broken.truncate(SHOWN_MAX);
        broken.extend((more > 0).then(|| format!("and {more} more")));
        let acked = count(history, |outcome| matches!(outcome, Outcome::Acked { .. }));
        match (broken.is_empty(), acked) {
            (false, _) => Self::Broken(broken),
            (true, 0) => Self::NotShown("nothing was acknowledged".to_owned()),
            (true, _) => {
                let is_watched = |one: &&Operation| one.action == Action::Event;
                let watched = history.iter().filter(is_watched).count();
                let read = |one: &&Operation| matches!(one.outcome, Outcome::Seen { .. });
                let reads = history.iter().filter(|one| read(one) && !is_watched(one)).count();
                let watched = (watched > 0).then(|| format!(", {watched} changes watched"));
                Self::Kept(format!(
                    "{acked} acknowledged writes, {reads} reads{}",
                    watched.unwrap_or_default()
                ))
            }
        }
    }

    /// Combines two verdicts on the same promise. The worse one decides.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Broken(one), Self::Broken(other)) => Self::Broken([one, other].concat()),
            (Self::Kept(one), Self::Kept(other)) => Self::Kept(format!("{one}; {other}")),
            (worse @ Self::Broken(_), _) | (_, worse @ (Self::Broken(_) | Self::NotShown(_))) => {
                worse
            }
            (not_shown, Self::Kept(_)) => not_shown,
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kept(figure) => write!(f, "kept: {figure}"),
            Self::Broken(how) => write!(f, "BROKEN: {}", how.join("; ")),
            Self::NotShown(why) => write!(f, "NOT SHOWN: {why}"),
        }
    }
}

/// The data by which a run is judged.
pub struct Evidence<'a> {
    pub scenario: &'a Scenario,
    /// The operations of all clients.
    pub history: &'a [Operation],
    /// The violations that the checker found.
    pub violations: &'a [Violation],
    pub faults: &'a [FaultRecord],
    /// The turns of a loud tenant.
    pub turns: &'a [Turn],
    /// How often nodes detected an old backup, set it aside and started empty.
    pub backups_detected: usize,
    /// The result of comparing all replicas at the end.
    pub states: &'a States,
    /// Factor by which the promised times are multiplied, for slow builds and machines.
    pub slack: f64,
}

impl Evidence<'_> {
    /// Judges each promise of the scenario.
    pub fn verdicts(&self) -> Vec<(Promise, Verdict)> {
        let promises = self.scenario.promises.iter();
        promises.map(|&promise| (promise, self.verdict(promise))).collect()
    }

    fn verdict(&self, promise: Promise) -> Verdict {
        if self.faults.is_empty() && self.turns.is_empty() {
            return Verdict::NotShown("there was no fault".to_owned());
        }
        match promise {
            Promise::R1 | Promise::R2 | Promise::R3 | Promise::R4 => self.judge_history(promise),
            Promise::R5 => self.judge_quotas(),
            Promise::R6 => self.judge_recovery(),
            Promise::R7 => self.judge_rolling_restarts(),
            Promise::R8 => self.judge_full_disks(),
            Promise::R9 => self.judge_damaged_data(),
            Promise::R10 => self.judge_convergence(),
            Promise::R11 => self.judge_bad_input(),
            // The clients of locks have a history of their own.
            Promise::R17 => Verdict::NotShown("no client used locks".to_owned()),
            Promise::R22 => Verdict::NotShown("only ageing tests it".to_owned()),
            Promise::R23 => Verdict::NotShown("no client lost its router".to_owned()),
            Promise::R19 => Verdict::NotShown("only a bad day tests it".to_owned()),
            Promise::R14 => match &self.scenario.neighbour {
                Some(neighbour) => isolation::judge(neighbour, self.turns, self.history),
                None => Verdict::NotShown("there was no loud tenant".to_owned()),
            },
        }
    }

    fn judge_history(&self, promise: Promise) -> Verdict {
        let found = self.violations.iter().filter(|violation| violation.concerns(promise));
        let mut broken: Vec<_> = found.map(ToString::to_string).collect();
        if promise == Promise::R3 {
            broken.extend(self.late_writes());
        }
        Verdict::of_violations(broken, self.history)
    }

    /// R5: tenants came close to their quotas, writes were refused, and no rule about quotas was
    /// broken.
    fn judge_quotas(&self) -> Verdict {
        let refused =
            count(self.history, |outcome| *outcome == Outcome::Refused { status: QUOTA_EXCEEDED });
        let measured = self.history.iter().filter_map(|operation| match operation.outcome {
            Outcome::Measured { used_bytes, quota_bytes } => Some((used_bytes, quota_bytes?)),
            _ => None,
        });
        let fullest = measured.map(|(used, quota)| used as f64 / quota.max(1) as f64);
        let fullest = fullest.fold(0.0, f64::max);
        match self.judge_history(Promise::R5) {
            Verdict::Kept(_) if refused == 0 || fullest < NEAR_THE_EDGE => {
                Verdict::NotShown("no tenant was near its quota".to_owned())
            }
            Verdict::Kept(figure) => Verdict::Kept(format!(
                "{figure}, {refused} refused for a quota, {:.1} % full at most",
                fullest * 100.0
            )),
            other => other,
        }
    }

    /// R11: malformed requests were refused, and every request was answered in time.
    fn judge_bad_input(&self) -> Verdict {
        let malformed = |operation: &&Operation| matches!(operation.action, Action::Malformed(_));
        let refused = |operation: &&Operation| {
            matches!(operation.outcome, Outcome::Refused { status: 400..500 })
        };
        let wrong = self.history.iter().filter(malformed).filter(refused).count();
        let overloaded = count(self.history, |outcome| {
            matches!(outcome, Outcome::Refused { status: 429 | 503 })
        });
        let hung = hung(self.history);
        match self.judge_history(Promise::R11) {
            Verdict::Kept(_) if hung > 0 => Verdict::Broken(vec![format!(
                "{hung} requests had no answer in {RESPONSE_TIME_MAX:?}"
            )]),
            Verdict::Kept(_) if wrong == 0 => {
                Verdict::NotShown("no malformed request was refused".to_owned())
            }
            Verdict::Kept(_) => Verdict::Kept(format!(
                "{wrong} malformed requests refused, {overloaded} others refused for overload, all \
                 requests answered"
            )),
            other => other,
        }
    }

    fn judge_recovery(&self) -> Verdict {
        let mut kept = Vec::new();
        let mut broken = Vec::new();
        for (kind, times) in self.recovery_times() {
            let Some((kind, limit)) = kind.and_then(|kind| Some((kind, kind.outage_max()?))) else {
                continue;
            };
            let limit = limit.mul_f64(self.slack);
            let figure = format!("{kind:?} {times} (promised {limit:?})");
            if times.p99 <= limit { kept.push(figure) } else { broken.push(figure) }
        }
        match (broken.is_empty(), kept.is_empty()) {
            (false, _) => Verdict::Broken(broken),
            (true, true) => {
                Verdict::NotShown("there was no fault with a promised recovery time".to_owned())
            }
            (true, false) => Verdict::Kept(kept.join(", ")),
        }
    }

    /// How long writes failed after each kind of fault; the kind is `None` for overlapping faults.
    pub fn recovery_times(&self) -> BTreeMap<Option<FaultKind>, Times> {
        let acks = acks_by_tenant(self.history);
        let mut by_kind = BTreeMap::<Option<FaultKind>, Vec<Duration>>::new();
        let episodes: Vec<_> = self.faults.chunk_by(|a, b| a.episode == b.episode).collect();
        for (at, episode) in episodes.iter().enumerate() {
            let next = episodes.get(at + 1).map_or(u64::MAX, |next| next[0].began_us);
            let gaps = acks.values().filter_map(|acks| gap(acks, episode[0].began_us, next));
            let alone = (episode.len() == 1).then_some(episode[0].kind);
            if let Some(longest) = gaps.max() {
                by_kind.entry(alone).or_default().push(longest);
            }
        }
        by_kind.into_iter().map(|(kind, gaps)| (kind, Times::of(gaps))).collect()
    }

    /// Kinds of faults that had no effect in more than one of ten cases, as text. Single cases are
    /// expected: the kernel may sync by itself, or a process may make no call that could fail.
    pub fn ineffective(&self) -> Vec<String> {
        let mut by_kind = BTreeMap::<FaultKind, (usize, usize)>::new();
        for fault in self.faults {
            let (idle, all) = by_kind.entry(fault.kind).or_default();
            *idle += usize::from(fault.is_ineffective());
            *all += 1;
        }
        let ineffective = by_kind.into_iter().filter(|(_, (idle, all))| idle * 10 > *all);
        ineffective.map(|(kind, (idle, all))| format!("{kind:?}, {idle} of {all}")).collect()
    }

    fn judge_rolling_restarts(&self) -> Verdict {
        let failed = self.history.iter().filter(|operation| operation.has_failed()).count();
        let p999 = latency(self.history, 0.999);
        let limit = ROLLING_P999_MAX.mul_f64(self.slack);
        let figure = format!("{failed} failed requests, p99.9 {p999:?} (promised {limit:?})");
        if failed == 0 && p999 <= limit {
            Verdict::Kept(figure)
        } else {
            Verdict::Broken(vec![figure])
        }
    }

    fn judge_convergence(&self) -> Verdict {
        let acks = acks_by_tenant(self.history);
        let asked = WriteRequests::by_tenant(self.history);
        let mut broken = self.states.faults.clone();
        let mut slowest = Duration::ZERO;
        for fault in self.faults {
            let name = format!("{:?} of {:?}", fault.kind, fault.nodes);
            if fault.reported_ready {
                broken.push(format!("{name}: /health/ready was 200 all the time"));
            }
            let recovery = fault.recovered_us.map(|at| between(fault.calm_us, at));
            match recovery {
                Some(time) if time <= RECOVERY_MAX.mul_f64(self.slack) => {
                    slowest = slowest.max(time);
                }
                Some(time) => broken.push(format!("{name}: recovered only after {time:?}")),
                None => broken.push(format!("{name}: never recovered")),
            }
            for (tenant, acks) in &acks {
                let since = asked.get(tenant).and_then(|asked| asked.since(fault.calm_us));
                let served = acks.get(acks.partition_point(|at| *at < fault.calm_us));
                let time = since.zip(served).map(|(since, at)| between(since, *at));
                if time.is_none_or(|time| time > SERVES_MAX.mul_f64(self.slack)) {
                    broken.push(format!("{name}: no write of {tenant} in {SERVES_MAX:?}"));
                }
            }
        }
        if broken.is_empty() {
            Verdict::Kept(format!("{} faults, recovered within {slowest:?}", self.faults.len()))
        } else {
            Verdict::Broken(broken)
        }
    }
}

/// Statistics of several durations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Times {
    pub count: usize,
    pub p50: Duration,
    pub p99: Duration,
    pub max: Duration,
}

impl Times {
    fn of(mut all: Vec<Duration>) -> Self {
        all.sort_unstable();
        Self { count: all.len(), p50: rank(&all, 0.5), p99: rank(&all, 0.99), max: rank(&all, 1.0) }
    }
}

impl fmt::Display for Times {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = |time: Duration| time.as_secs_f64();
        let (p50, p99, max) = (seconds(self.p50), seconds(self.p99), seconds(self.max));
        write!(f, "{} times, p50 {p50:.3} s, p99 {p99:.3} s, max {max:.3} s", self.count)
    }
}

/// The value at or below which this share of the sorted values lies (nearest rank).
fn rank(sorted: &[Duration], share: f64) -> Duration {
    #[allow(clippy::cast_sign_loss)] // a share of a length
    let at = (sorted.len() as f64 * share).ceil() as usize;
    sorted.get(at.saturating_sub(1)).copied().unwrap_or_default()
}

pub(crate) fn acks_by_tenant(history: &[Operation]) -> BTreeMap<&str, Vec<u64>> {
    let mut acks = BTreeMap::<&str, Vec<u64>>::new();
    for operation in history {
        if let (Outcome::Acked { .. }, Some(at)) = (&operation.outcome, operation.returned_us) {
            acks.entry(&operation.tenant).or_default().push(at);
        }
    }
    for acks in acks.values_mut() {
        acks.sort_unstable();
    }
    acks
}

/// The longest time without an acknowledged write between two instants. The first gap begins at
/// `from_us`.
pub(crate) fn gap(acks: &[u64], from_us: u64, to_us: u64) -> Option<Duration> {
    let within = &acks[acks.partition_point(|at| *at < from_us)..];
    let within = &within[..within.partition_point(|at| *at < to_us)];
    let starts = std::iter::once(&from_us).chain(within);
    starts.zip(within).map(|(start, end)| between(*start, *end)).max()
}

fn between(from_us: u64, to_us: u64) -> Duration {
    Duration::from_micros(to_us.saturating_sub(from_us))
}

fn count(history: &[Operation], is: impl Fn(&Outcome) -> bool) -> usize {
    history.iter().filter(|operation| is(&operation.outcome)).count()
}

/// Number of requests that got no answer until their client gave up. A client sends one request at
/// a time, so the time of its next request shows when it gave up.
fn hung(history: &[Operation]) -> usize {
    let mut by_client = BTreeMap::<u32, Vec<(u64, bool)>>::new();
    for operation in history {
        let asked = (operation.invoked_us, operation.returned_us.is_none());
        by_client.entry(operation.client).or_default().push(asked);
    }
    let hung = by_client.values_mut().map(|asked| {
        asked.sort_unstable();
        let late =
            |pair: &&[(u64, bool)]| pair[0].1 && between(pair[0].0, pair[1].0) > RESPONSE_TIME_MAX;
        asked.windows(2).filter(late).count()
    });
    hung.sum()
}

/// The latency at or below which this share of the answered requests lies. Watchers do not count.
pub fn latency(history: &[Operation], share: f64) -> Duration {
    let requests = history.iter().filter(|operation| !operation.action.is_watching());
    let answered = requests.filter_map(|operation| {
        operation.returned_us.map(|returned| between(operation.invoked_us, returned))
    });
    let mut answered: Vec<_> = answered.collect();
    answered.sort_unstable();
    rank(&answered, share)
}

#[cfg(test)]
mod tests;

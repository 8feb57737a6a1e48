//! Checks from the records of clients that locks were exclusive, and expired in time. No I/O.
//!
//! 1. No lock ends before the time to live has passed since its last renewal was sent.
//! 2. The next holder has a higher token, and gets the lock only after the previous tenure has
//!    ended.
//! 3. The log that a lock protects has the acknowledged writes, in the order of their tokens.
//! 4. Without a fault, a lock is gone within a second of its deadline.

use std::collections::HashMap;
use std::ops::Range;
use std::time::Duration;

use crate::verdict::Verdict;

/// Maximum time by which a scroll outlives its deadline.
const LATE_MAX: Duration = Duration::from_secs(1);
/// Maximum number of violations in a verdict.
const SHOWN_MAX: usize = 5;

/// All times count from the beginning of the load.
#[derive(Clone, Debug, Default)]
pub struct LockHistory {
    pub tenures: Vec<Tenure>,
    pub sightings: Vec<Sighting>,
    /// For each lock, the tokens in the log that it protects.
    pub logs: Vec<Vec<u64>>,
}

/// The time for which one client held a lock.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tenure {
    pub lock: usize,
    pub token: u64,
    /// When the request for the lock was sent.
    pub requested: Duration,
    /// When its response arrived.
    pub acquired: Duration,
    /// The earliest time at which the lock may expire.
    pub safe_until: Duration,
    /// The latest deadline that the lock can have.
    pub due_by: Duration,
    /// When the request to release it was sent.
    pub released: Option<Duration>,
    /// When the client first learned that the lock was gone.
    pub lost: Option<Duration>,
    /// The numbers of writes to the log that were acknowledged, that had another outcome, and that
    /// were rejected because of their token.
    pub written: usize,
    pub maybe_written: usize,
    pub fenced_off: usize,
}

/// A read that found a lock held.
#[derive(Clone, Copy, Debug)]
pub struct Sighting {
    pub token: u64,
    pub sent: Duration,
}

impl LockHistory {
    /// Judges the history. `slack` multiplies the promised times.
    pub fn judge(&self, outages: &[Range<Duration>], slack: f64) -> Verdict {
        let mut broken = Vec::new();
        for (lock, log) in self.logs.iter().enumerate() {
            let mut tenures: Vec<_> = self.tenures.iter().filter(|one| one.lock == lock).collect();
            tenures.sort_by_key(|tenure| tenure.token);
            broken.extend(tenures.iter().filter_map(|tenure| early_loss(tenure)));
            broken.extend(tenures.windows(2).filter_map(|pair| overlap(pair[0], pair[1])));
            broken.extend(wrong_log(&tenures, log));
        }
        let latest = self.latest_sighting(outages);
        if let Some((late, token)) = latest.filter(|(late, _)| *late > LATE_MAX.mul_f64(slack)) {
            broken.push(format!("token {token} was still held {late:?} after its deadline"));
        }
        let expired = self.tenures.iter().filter(|tenure| tenure.released.is_none()).count();
        let fenced_off: usize = self.tenures.iter().map(|tenure| tenure.fenced_off).sum();
        if !broken.is_empty() {
            broken.truncate(SHOWN_MAX);
            return Verdict::Broken(broken);
        }
        if expired == 0 {
            return Verdict::NotShown("no lock expired".to_owned());
        }
        let (count, late) = (self.tenures.len(), latest.unwrap_or_default().0);
        Verdict::Kept(format!(
            "{count} locks held, {expired} left to expire, {fenced_off} late writes fenced off; \
             seen at most {late:?} after a deadline without a fault"
        ))
    }

    /// The longest time for which a lock was overdue while there was no fault, with its token.
    fn latest_sighting(&self, outages: &[Range<Duration>]) -> Option<(Duration, u64)> {
        let due: HashMap<_, _> = self.tenures.iter().map(|one| (one.token, one.due_by)).collect();
        let overdue = self.sightings.iter().filter_map(|&Sighting { token, sent }| {
            let begun = outages.iter().filter(|outage| outage.start <= sent);
            let calm_since = begun.map(|outage| outage.end).max();
            let since = calm_since.unwrap_or_default().max(*due.get(&token)?);
            Some((sent.checked_sub(since)?, token))
        });
        overdue.max()
    }
}

fn early_loss(tenure: &Tenure) -> Option<String> {
    let early = tenure.safe_until.checked_sub(tenure.lost?)?;
    Some(format!("token {} was lost at least {early:?} early", tenure.token))
}

fn overlap(earlier: &Tenure, later: &Tenure) -> Option<String> {
    let tokens = format!("tokens {} and {}", earlier.token, later.token);
    if earlier.token == later.token || later.acquired < earlier.requested {
        return Some(format!("{tokens} were not given out in this order"));
    }
    let held_until = earlier.released.unwrap_or(Duration::MAX).min(earlier.safe_until);
    let both = held_until.checked_sub(later.acquired)?;
    Some(format!("{tokens} were both valid for {both:?}"))
}

fn wrong_log(tenures: &[&Tenure], log: &[u64]) -> Option<String> {
    if let Some([first, second]) = log.windows(2).find(|pair| pair[0] > pair[1]) {
        return Some(format!("token {second} has written after token {first}"));
    }
    tenures.iter().find_map(|&&Tenure { token, written, maybe_written, .. }| {
        let found = log.partition_point(|it| *it <= token) - log.partition_point(|it| *it < token);
        let is_right = (written..=written + maybe_written).contains(&found);
        (!is_right).then(|| format!("the log has {found} of the {written} writes of token {token}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    /// The first holder stalls, and loses the lock to the second.
    fn history() -> LockHistory {
        let tenure = |token, at| Tenure {
            token,
            requested: ms(at),
            acquired: ms(at + 10),
            safe_until: ms(at + 2_000),
            due_by: ms(at + 2_010),
            written: 1,
            ..Tenure::default()
        };
        let first = Tenure { lost: Some(ms(3_000)), fenced_off: 1, ..tenure(5, 0) };
        let second = Tenure { released: Some(ms(2_500)), ..tenure(9, 2_200) };
        LockHistory {
            tenures: vec![first, second, tenure(12, 2_510)],
            sightings: vec![Sighting { token: 5, sent: ms(2_100) }],
            logs: vec![vec![5, 9, 12]],
        }
    }

    #[test]
    fn each_violation_is_found() {
        assert!(matches!(history().judge(&[], 1.0), Verdict::Kept(_)));
        let finds = |expected: &str, spoil: fn(&mut LockHistory)| {
            let mut history = history();
            spoil(&mut history);
            let verdict = history.judge(&[], 1.0).to_string();
            assert!(verdict.contains(expected), "{verdict}");
        };
        finds("5 was lost at least 1s early", |it| it.tenures[0].lost = Some(ms(1_000)));
        finds("5 and 9 were both valid for 90ms", |it| it.tenures[0].safe_until = ms(2_300));
        finds("9 and 12 were both valid", |it| it.tenures[1].released = None);
        finds("not given out in this order", |it| it.tenures[2].token = 7);
        finds("token 5 has written after token 9", |it| it.logs[0] = vec![9, 5, 12]);
        finds("0 of the 1 writes of token 9", |it| it.logs[0] = vec![5, 12]);
        finds("still held 1.5s after", |it| it.sightings[0].sent = ms(3_510));
    }
}

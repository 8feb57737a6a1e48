//! Decides which backups of a cluster are kept. No I/O.
//!
//! Each rule applies twice: to all backups, and to the whole ones alone. So partial and damaged
//! backups never displace whole ones, and their own number is limited too.
//!
//! No rule counts the extra backups that changes of access cause, so they displace only each other.
//!
//! Whatever the rules say, pruning keeps the newest intact backup, every pinned one, and the last
//! complete copy of a tenant that is missing or marked.

use std::collections::{BTreeMap, BTreeSet};

use chrono::NaiveDateTime;
use serde::{Deserialize, Serialize};

use crate::catalog::is_extra;

/// Lengths of the prefixes of a backup's name that identify its hour, day and month in UTC.
const HOUR: usize = "0000-00-00T00".len();
const DAY: usize = "0000-00-00".len();
const MONTH: usize = "0000-00".len();

/// A backup is kept if any rule keeps it. Hours, days and months without backups do not count.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
pub struct Retention {
    pub last: Option<u32>,
    pub hourly: Option<u32>,
    pub daily: Option<u32>,
    pub monthly: Option<u32>,
    /// The schedule's interval. `last` then counts intervals, so a repeated run displaces nothing.
    #[serde(skip)]
    pub interval_s: Option<u32>,
}

/// A backup with a name that `ranch backup` chose.
pub struct Candidate<'a> {
    pub name: &'a str,
    /// Whether none of its chunks is known to be damaged.
    pub is_intact: bool,
    /// Whether an unfinished restore needs it.
    pub is_pinned: bool,
    /// Tenants that it lacks because their shard was unavailable, and the marked ones.
    pub incomplete: &'a [String],
    /// Sorted tenants whose copies have the mark of a loss.
    pub marked: &'a [String],
}

impl Candidate<'_> {
    /// Whether it is intact, and has a copy of every tenant.
    fn is_whole(&self) -> bool {
        self.is_intact && without_any_copy(self).is_empty()
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// Oldest first.
    pub remove: Vec<String>,
    /// Kept only because no newer backup is intact.
    pub spared: Option<String>,
    /// Kept only because they have the last copies of tenants that are incomplete in a newer
    /// backup that is kept.
    pub last_copies: Vec<String>,
}

impl Retention {
    /// The rules of a schedule that has no others. `ranch-backup.service` has the same.
    pub const SCHEDULED: Self = Self {
        last: Some(60),
        hourly: Some(24),
        daily: Some(30),
        monthly: Some(12),
        interval_s: None,
    };

    /// Whether there is no rule, so that all backups are kept.
    pub(crate) fn keeps_all(self) -> bool {
        self == Self { interval_s: self.interval_s, ..Self::default() }
    }

    /// The number of backups to keep, if that is the only rule.
    pub(crate) fn only_last(self) -> Option<u32> {
        self.last.filter(|_| Self { last: None, ..self }.keeps_all())
    }

    /// Decides about backups, which are sorted newest first. The newest one always stays.
    pub(crate) fn decide(self, backups: &[Candidate<'_>]) -> Decision {
        let regular = (0..backups.len()).filter(|at| !is_extra(backups[*at].name));
        let mut kept: BTreeSet<usize> = regular.take(self.last.unwrap_or(1) as usize).collect();
        kept.extend(backups.first().map(|_| 0));
        kept.extend(self.select(backups, |_| true));
        kept.extend((0..backups.len()).filter(|at| backups[*at].is_pinned));
        let name = |at: usize| backups[at].name.to_owned();
        let spared = backups.iter().position(|backup| backup.is_intact);
        let spared = spared.filter(|at| kept.insert(*at)).map(name);
        let all_kept = &kept | &self.select(backups, Candidate::is_whole);
        let mut copies = BTreeSet::new();
        for only_intact in [false, true] {
            copies.extend(last_copies(backups, &all_kept, only_intact, without_complete_copy));
            copies.extend(last_copies(backups, &all_kept, only_intact, without_any_copy));
        }
        let last_copies = copies.into_iter().filter(|at| kept.insert(*at)).map(name).collect();
        kept.extend(all_kept);
        let remove = (0..backups.len()).rev().filter(|at| !kept.contains(at)).map(name).collect();
        Decision { remove, spared, last_copies }
    }

    /// The positions that the rules choose among the eligible backups.
    fn select<'a>(
        self,
        backups: &[Candidate<'a>],
        is_eligible: fn(&Candidate<'a>) -> bool,
    ) -> BTreeSet<usize> {
        // Without an interval, each backup is its own period.
        let interval = |name| self.interval_of(name).ok_or(name);
        let mut chosen = best_of_periods(backups, is_eligible, self.last, interval);
        for (count, length) in [(self.hourly, HOUR), (self.daily, DAY), (self.monthly, MONTH)] {
            let period = |name: &'a str| name.get(..length).unwrap_or(name);
            chosen.extend(best_of_periods(backups, is_eligible, count, period));
        }
        chosen
    }

    /// The number of the schedule's interval in which a backup began.
    fn interval_of(self, name: &str) -> Option<i64> {
        let interval_s = i64::from(self.interval_s?);
        let (time, _) = NaiveDateTime::parse_and_remainder(name, "%Y-%m-%dT%H-%M-%S").ok()?;
        time.and_utc().timestamp().checked_div(interval_s)
    }
}

/// For each tenant that a kept backup lacks, the position of the next older backup that has it.
fn last_copies<'a>(
    backups: &[Candidate<'a>],
    kept: &BTreeSet<usize>,
    only_intact: bool,
    lacks: fn(&Candidate<'a>) -> BTreeSet<&'a String>,
) -> Vec<usize> {
    let (mut found, mut wanted) = (Vec::new(), BTreeSet::new());
    for (at, backup) in backups.iter().enumerate() {
        let lacking = lacks(backup);
        if (backup.is_intact || !only_intact) && !wanted.is_subset(&lacking) {
            wanted.retain(|tenant| lacking.contains(tenant));
            found.push(at);
        }
        if kept.contains(&at) {
            wanted.extend(lacking);
        }
    }
    found
}

fn without_complete_copy<'a>(backup: &Candidate<'a>) -> BTreeSet<&'a String> {
    backup.incomplete.iter().collect()
}

/// A marked copy is worth keeping, too: only it has what was written after the loss.
fn without_any_copy<'a>(backup: &Candidate<'a>) -> BTreeSet<&'a String> {
    backup.incomplete.iter().filter(|id| backup.marked.binary_search(id).is_err()).collect()
}

/// The position of one backup in each of the newest `count` periods: the newest that is intact and
/// complete, or else the newest.
fn best_of_periods<'a, P: Ord>(
    backups: &[Candidate<'a>],
    is_eligible: fn(&Candidate<'a>) -> bool,
    count: Option<u32>,
    period_of: impl Fn(&'a str) -> P,
) -> BTreeSet<usize> {
    let is_good = |backup: &Candidate<'_>| backup.is_intact && backup.incomplete.is_empty();
    let mut best: BTreeMap<P, usize> = BTreeMap::new();
    for (at, backup) in
        backups.iter().enumerate().filter(|(_, it)| is_eligible(it) && !is_extra(it.name))
    {
        let period = period_of(backup.name);
        let is_better = match best.get(&period) {
            Some(&chosen) => is_good(backup) && !is_good(&backups[chosen]),
            None => best.len() < count.unwrap_or(0) as usize,
        };
        if is_better {
            best.insert(period, at);
        }
    }
    best.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn complete(name: &str) -> Candidate<'_> {
        Candidate { name, is_intact: true, is_pinned: false, incomplete: &[], marked: &[] }
    }

    fn last(count: u32) -> Retention {
        Retention { last: Some(count), ..Retention::default() }
    }

    #[test]
    fn a_backup_every_twenty_minutes_is_thinned_out() {
        let retention = Retention {
            last: Some(2),
            hourly: Some(3),
            daily: Some(2),
            monthly: Some(3),
            interval_s: None,
        };
        let mut names: Vec<String> = Vec::new();
        for (month, day) in [(1, 9), (2, 9), (4, 8), (4, 9), (5, 1), (5, 2), (5, 4)] {
            for minutes in (0..24 * 60).step_by(20) {
                let (hour, minute) = (minutes / 60, minutes % 60);
                names.insert(0, format!("2026-{month:02}-{day:02}T{hour:02}-{minute:02}-00Z"));
                let backups: Vec<_> = names.iter().map(|name| complete(name)).collect();
                let remove = retention.decide(&backups).remove;
                names.retain(|name| !remove.contains(name));
            }
        }
        let kept: Vec<_> = names.iter().map(|name| &name[5..16]).collect();
        let newest = ["05-04T23-40", "05-04T23-20", "05-04T22-40", "05-04T21-40"];
        assert_eq!(kept, [&newest[..], &["05-02T23-40", "04-09T23-40", "02-09T23-40"]].concat());
    }

    #[test]
    fn a_period_keeps_its_newest_complete_backup() {
        let missing = ["ann".to_owned()];
        let backups = [
            complete("2026-01-02T00-00-00Z"),
            Candidate { incomplete: &missing, ..complete("2026-01-01T03-00-00Z") },
            Candidate { is_intact: false, ..complete("2026-01-01T02-00-00Z") },
            complete("2026-01-01T01-00-00Z"),
            complete("2026-01-01T00-00-00Z"),
        ];
        let daily = Retention { daily: Some(2), ..Retention::default() };
        assert_eq!(daily.decide(&backups).remove, [4, 2, 1].map(|at| backups[at].name));
        assert_eq!((daily.only_last(), last(2).only_last()), (None, Some(2)));
    }

    #[test]
    fn the_newest_intact_backup_is_never_removed() {
        let damaged = |name| Candidate { is_intact: false, ..complete(name) };
        let decision = last(1).decide(&[damaged("d"), damaged("c"), complete("b"), complete("a")]);
        assert_eq!(decision.remove, ["a", "c"]);
        assert_eq!(decision.spared.as_deref(), Some("b"));
        let decision = last(2).decide(&[complete("e"), damaged("d"), complete("b")]);
        assert_eq!(decision, Decision::default(), "a damaged backup displaces no whole one");
    }

    #[test]
    fn a_pinned_backup_stays_with_the_older_copies_that_its_restore_uses() {
        let ann = ["ann".to_owned()];
        let pinned = Candidate { is_pinned: true, incomplete: &ann, ..complete("c") };
        let backups = [complete("e"), complete("d"), pinned, complete("b"), complete("a")];
        assert_eq!(last(1).decide(&backups).remove, ["a", "d"]);
    }

    #[test]
    fn the_last_copy_of_each_missing_tenant_is_kept() {
        let both = ["ann", "will"].map(str::to_owned);
        let backups = [
            Candidate { incomplete: &both, ..complete("g") },
            Candidate { incomplete: &both, ..complete("f") },
            Candidate { incomplete: &both[..1], ..complete("e") },
            Candidate { incomplete: &both[..1], ..complete("d") },
            Candidate { is_intact: false, ..complete("c") },
            complete("b"),
            complete("a"),
        ];
        let decision = last(1).decide(&backups);
        assert_eq!(decision.last_copies, ["e", "c", "b"]);
        assert_eq!(decision.remove, ["a", "d", "f"]);
        assert_eq!(last(1).decide(&[complete("h"), complete("b")]).remove, ["b"]);
    }

    #[test]
    fn no_rule_removes_the_last_complete_copy_of_a_marked_tenant() {
        let ann = ["ann".to_owned()];
        let none = Retention::default();
        for retention in [
            last(2),
            Retention { hourly: Some(2), ..none },
            Retention { daily: Some(2), ..none },
            Retention { monthly: Some(2), ..none },
        ] {
            let names: Vec<_> = (1..=9).map(|month| format!("2026-0{month}-01T00")).collect();
            let mut backups = Vec::new();
            for (at, name) in names.iter().enumerate() {
                // The tenant is marked from March to July.
                let marked = if (2..7).contains(&at) { &ann[..] } else { &[] };
                backups.insert(0, Candidate { incomplete: marked, marked, ..complete(name) });
                let remove = retention.decide(&backups).remove;
                backups.retain(|backup| !remove.iter().any(|name| name == backup.name));
                let has_february = backups.iter().any(|backup| backup.name == names[1]);
                assert_eq!(has_february, (1..8).contains(&at), "{retention:?} in {name}");
                assert!(backups.len() <= 3);
            }
        }
    }

    #[test]
    fn a_missing_tenant_keeps_its_last_marked_and_its_last_complete_copy() {
        let ann = ["ann".to_owned()];
        let marked = |name| Candidate { incomplete: &ann, marked: &ann, ..complete(name) };
        let missing = Candidate { incomplete: &ann, ..complete("e") };
        let backups = [missing, marked("d"), marked("c"), complete("b"), complete("a")];
        assert_eq!(last(1).decide(&backups).last_copies, ["d", "b"]);
    }
}

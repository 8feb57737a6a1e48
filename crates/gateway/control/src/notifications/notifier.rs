//! Decides what a router sends, and when. It does no I/O, and reads no clock.
//!
//! - Each problem has an [`Alarm`], which says when a message is due.
//! - An all-clear is due after the hold time without the problem. Each relapse doubles that time.
//! - A router claims each message in the stored [`Ledger`], so that only one router sends it.
//! - Without a majority, nobody can claim. The first of the connected routers then sends alarms.
//!   All-clears wait, because a minority cannot see most problems. The first router may be unable
//!   to send, so the others report a lost majority too, but later.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ranch_api::admin::Check;
use ranch_platform::backoff::doubled;
use serde::Serialize;

use super::alarm::{Alarm, Sight, hides};
use super::ledger::{Attempt, Entry, Key, Ledger};

/// Time after which another router's claim lapses. Sending and recording a message take less.
const CLAIM_TIME: Duration = Duration::from_secs(30);
/// Bounds of the pause after a failed attempt. It doubles up to the hold time.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_mins(5);
/// An alarm that returns within this many hold times counts as a relapse.
const RELAPSE_HOLDS: u64 = 64;
/// Hold times after which every router reports a lost majority.
const FALLBACK_HOLDS: u32 = 3;
/// The checks that fail during normal maintenance, and their minimum hold time before an alarm.
const MAINTENANCE: [&str; 3] =
    [Check::NODE_DRAINED.code, Check::UPGRADE_UNFINISHED.code, Check::FIXES_WAITING.code];
const MAINTENANCE_HOLD: Duration = Duration::from_hours(1);
/// Maximum doublings of the time before an all-clear.
const RELAPSES_MAX: u32 = 5;
/// Open alarms at which problems with a subject wait for their turn. It bounds the ledger's size.
const ALARMS_MAX: usize = 64;

/// The cluster as one router sees it.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// Milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// Monotonic time since the previous view.
    pub elapsed: Duration,
    /// The problems with their messages.
    pub problems: BTreeMap<Key, String>,
    /// All that the status reports. A warning can hide a problem, even if it is not sent.
    pub findings: BTreeSet<Key>,
    /// The subjects whose problems may be invisible, such as nodes that do not answer.
    pub silent: BTreeSet<String>,
    /// Whether the meta group has a leader.
    pub has_majority: bool,
    /// The routers that are connected to the nodes that answer.
    pub routers: BTreeSet<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Event {
    Alarm,
    AllClear,
    Test,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    pub event: Event,
    pub problems: Vec<(Key, String)>,
    /// Number of open alarms before this message.
    pub open: usize,
}

impl Message {
    pub const TEST: Self = Self { event: Event::Test, problems: Vec::new(), open: 0 };

    /// For an all-clear, the number of alarms that stay open.
    pub fn remaining(&self) -> Option<usize> {
        (self.event == Event::AllClear).then(|| self.open.saturating_sub(self.problems.len()))
    }
}

pub struct Notifier {
    id: u64,
    hold: Duration,
    /// This router's records that the stored ledger may lack.
    pub unsaved: Ledger,
    /// Each problem's state since the message with this [`Entry::at_ms`].
    watches: BTreeMap<Key, (u64, Alarm)>,
    /// The stored ledger's revision, and for how long this router has known it.
    revision: (u64, Duration),
    /// The last pause after a failure, and what is left of it.
    pause: Duration,
    pause_left: Duration,
}

impl Notifier {
    pub fn new(id: u64, hold: Duration, unsaved: Ledger) -> Self {
        let (watches, revision) = (BTreeMap::new(), (0, Duration::ZERO));
        let (pause, pause_left) = (Duration::ZERO, Duration::ZERO);
        Self { id, hold, unsaved, watches, revision, pause, pause_left }
    }

    /// Whether this router acts for all that it sees, where one must be chosen without a claim.
    fn is_first(&self, view: &View) -> bool {
        view.routers.first().is_none_or(|first| self.id <= *first)
    }

    /// Takes in a view, and returns the message that this router should claim and send now.
    pub fn observe(&mut self, view: &View, stored: &Ledger, revision: u64) -> Option<Message> {
        let (known, age) = self.revision;
        let age = if known == revision { age + view.elapsed } else { Duration::ZERO };
        self.revision = (revision, age);
        self.pause_left = self.pause_left.saturating_sub(view.elapsed);
        let ledger = stored.clone().merged(&self.unsaved);
        self.update_watches(view, &ledger);
        let is_claimed = stored.claim.is_some_and(|id| id != self.id) && age < CLAIM_TIME;
        if view.has_majority && !is_claimed {
            self.adopt(view, &ledger);
        }
        let may_send = self.pause_left.is_zero() && !ledger.is_paused(view.now_ms);
        let message = self.due(view, &ledger).filter(|_| may_send);
        if view.has_majority {
            return message.filter(|_| !is_claimed);
        }
        message.filter(|message| self.goes_unclaimed(view, message))
    }

    /// Whether to send a message that cannot be claimed. A router that leaves this to another one
    /// forgets its evidence, or it would repeat the other's alarms when the majority returns.
    pub fn goes_unclaimed(&mut self, view: &View, message: &Message) -> bool {
        let is_first = self.is_first(view);
        if !is_first && view.has_majority {
            self.watches.clear();
        }
        (is_first || !view.has_majority) && message.event == Event::Alarm
    }

    /// Records an attempt to send a message.
    pub fn record(
        &mut self,
        message: &Message,
        failure: Option<String>,
        retry_after_ms: u64,
        stored: &Ledger,
        now_ms: u64,
    ) {
        let ledger = stored.clone().merged(&self.unsaved);
        let has_failed = failure.is_some();
        let at_ms = now_ms.max(ledger.attempt.as_ref().map_or(0, |it| it.at_ms + 1));
        self.unsaved.attempt = Some(Attempt { at_ms, router: self.id, failure, retry_after_ms });
        let longer = doubled(self.pause, 1, self.hold).clamp(PAUSE_MIN, PAUSE_MAX);
        self.pause = if has_failed { longer } else { Duration::ZERO };
        self.pause_left = self.pause;
        if has_failed {
            return;
        }
        for (key, text) in &message.problems {
            let last = ledger.entries.get(key);
            let alarm = (message.event == Event::Alarm).then(|| text.clone());
            let relapses = match last {
                Some(last) if alarm.is_none() => last.relapses,
                Some(last) if self.is_recent(last, now_ms) => (last.relapses + 1).min(RELAPSES_MAX),
                _ => 0,
            };
            let at_ms = now_ms.max(last.map_or(0, |last| last.at_ms + 1));
            let entry = Entry { at_ms, alarm, owner: self.id, relapses };
            self.unsaved.entries.insert(key.clone(), entry);
        }
    }

    /// The ledger with which this router claims a message.
    pub fn claim(&self, stored: &Ledger) -> Ledger {
        Ledger { claim: Some(self.id), ..stored.clone().merged(&self.unsaved) }
    }

    /// The ledger that should replace the stored one, if any. Call [`Self::saved`] once it has.
    pub fn update(&self, stored: &Ledger, now_ms: u64) -> Option<Ledger> {
        if self.unsaved.is_empty() && stored.claim != Some(self.id) {
            return None;
        }
        let mut ledger = stored.clone().merged(&self.unsaved);
        ledger.claim.take_if(|id| *id == self.id);
        let has_room = ledger.entries.len() <= 2 * ALARMS_MAX;
        ledger.entries.retain(|_, it| it.alarm.is_some() || has_room && self.is_recent(it, now_ms));
        Some(ledger)
    }

    pub fn saved(&mut self) {
        self.unsaved = Ledger::new(self.unsaved.destination);
    }

    fn is_recent(&self, entry: &Entry, now_ms: u64) -> bool {
        now_ms.saturating_sub(entry.at_ms) < RELAPSE_HOLDS * self.hold.as_millis() as u64
    }

    fn is_other_router(&self, view: &View, id: u64) -> bool {
        id != self.id && view.routers.contains(&id)
    }

    fn update_watches(&mut self, view: &View, ledger: &Ledger) {
        let is_fallback = !view.has_majority && !self.is_first(view);
        let hold = if is_fallback { self.hold * FALLBACK_HOLDS } else { self.hold };
        let mut old = std::mem::take(&mut self.watches);
        for key in view.problems.keys().chain(ledger.alarms().map(|(key, _)| key)) {
            old.entry(key.clone()).or_insert((0, Alarm::IDLE));
        }
        old.retain(|key, _| !is_fallback || key.code() == Check::MAJORITY_LOST.code);
        for (key, (since_ms, alarm)) in old {
            let entry = ledger.entries.get(&key);
            let open = entry.filter(|entry| entry.alarm.is_some());
            let at_ms = entry.map_or(since_ms, |entry| entry.at_ms);
            // Any router's message begins the next phase.
            let alarm = match (open.is_some(), matches!(alarm, Alarm::Open { .. })) {
                (is_open, was_open) if is_open == was_open && at_ms == since_ms => alarm,
                (true, _) => Alarm::Open { quiet: None },
                (false, _) => Alarm::IDLE,
            };
            let sight = Sight {
                text: view.problems.get(&key),
                is_gone: open.is_some_and(|entry| self.sees_end(view, ledger, &key, entry)),
                has_majority: view.has_majority,
                elapsed: view.elapsed,
            };
            let is_maintenance = MAINTENANCE.contains(&key.code());
            let alarm =
                alarm.next(&sight, if is_maintenance { hold.max(MAINTENANCE_HOLD) } else { hold });
            if !alarm.is_idle() {
                self.watches.insert(key, (at_ms, alarm));
            }
        }
    }

    /// Whether a view shows that the problem of an open alarm is absent.
    fn sees_end(&self, view: &View, ledger: &Ledger, key: &Key, entry: &Entry) -> bool {
        // A node that is down reports nothing about its disk or its certificates.
        let is_hidden = || {
            view.silent.contains(key.subject())
                || view.findings.iter().any(|present| hides(present, key, entry.owner == self.id))
        };
        let is_left_to_owner =
            self.is_other_router(view, entry.owner) && ledger.failed_router() != Some(entry.owner);
        view.has_majority && !view.findings.contains(key) && !is_hidden() && !is_left_to_owner
    }

    /// Takes over the alarms whose owner is gone, if this router sees their problems.
    fn adopt(&mut self, view: &View, ledger: &Ledger) {
        for (key, entry) in &ledger.entries {
            let is_orphan = entry.owner != self.id && !view.routers.contains(&entry.owner);
            if is_orphan && entry.alarm.is_some() && view.problems.contains_key(key) {
                // The least possible step, so that an all-clear in another ledger still wins.
                let adopted = Entry { at_ms: entry.at_ms + 1, owner: self.id, ..entry.clone() };
                self.unsaved.entries.insert(key.clone(), adopted);
            }
        }
    }

    fn due(&self, view: &View, ledger: &Ledger) -> Option<Message> {
        let mut alarms: Vec<(Key, String)> = Vec::new();
        let open = ledger.alarms().count();
        for (key, (_, alarm)) in &self.watches {
            let has_room = key.subject().is_empty() || open + alarms.len() < ALARMS_MAX;
            if has_room && let Alarm::Due { text, .. } = alarm {
                alarms.push((key.clone(), text.clone()));
            }
        }
        if !alarms.is_empty() {
            // A long message is cut, so the problems of the whole cluster come first.
            alarms.sort_by_key(|(key, _)| !key.subject().is_empty());
            return Some(Message { event: Event::Alarm, problems: alarms, open });
        }
        let ended = ledger.entries.iter().filter_map(|(key, entry)| {
            let needed = self.hold * (1_u32 << entry.relapses.min(RELAPSES_MAX));
            let text = entry.alarm.as_ref()?;
            let (_, Alarm::Open { quiet }) = self.watches.get(key)? else { return None };
            (*quiet >= Some(needed)).then(|| (key.clone(), text.clone()))
        });
        let ended: Vec<_> = ended.collect();
        if !ended.is_empty() {
            return Some(Message { event: Event::AllClear, problems: ended, open });
        }
        // The failed message was lost in a restart. Only a delivery can end the status problem.
        let failed = ledger.failed_router().filter(|id| !self.is_other_router(view, *id));
        failed.map(|_| Message::TEST)
    }
}

#[cfg(test)]
mod tests;

//! The record of what the operator has been told. The cluster metadata stores it as JSON.
//!
//! Ledgers merge entry by entry, and the later entry wins. So a router can record messages that it
//! has sent without a majority, and add them afterwards.

use std::collections::BTreeMap;

use ranch_api::admin::{Check, NotifiedProblem};
use serde::{Deserialize, Serialize};

/// Identifies a problem: its check's code, a blank, and its subject. Messages would not do, because
/// their figures change.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Key(String);

impl Key {
    pub fn new(code: &str, subject: &str) -> Self {
        Self(format!("{code} {subject}"))
    }

    pub fn code(&self) -> &str {
        self.0.split_once(' ').map_or("", |(code, _)| code)
    }

    pub fn subject(&self) -> &str {
        self.0.split_once(' ').map_or("", |(_, subject)| subject)
    }

    pub fn describe(&self, message: &str) -> NotifiedProblem {
        let check = Check::ALL.iter().find(|check| check.code == self.code());
        NotifiedProblem {
            code: self.code().to_owned(),
            subject: self.subject().to_owned(),
            message: message.to_owned(),
            remedy: check.map_or("run `ranch status`", |check| check.remedy).to_owned(),
        }
    }
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(default)]
pub struct Ledger {
    /// Identifies the webhook to which this ledger belongs.
    pub destination: u64,
    pub entries: BTreeMap<Key, Entry>,
    /// The last attempt to send a message.
    pub attempt: Option<Attempt>,
    /// The router that is sending a message.
    pub claim: Option<u64>,
}

/// The last message about a problem.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(default)]
pub struct Entry {
    /// Milliseconds since the Unix epoch. It grows with each change, even if clocks differ.
    pub at_ms: u64,
    /// The alarm's text; `None` after the all-clear.
    pub alarm: Option<String>,
    /// The router that decides when the problem has ended. Other routers may not see it at all.
    pub owner: u64,
    /// How often the problem has returned soon after an all-clear.
    pub relapses: u32,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(default)]
pub struct Attempt {
    /// As in [`Entry`].
    pub at_ms: u64,
    pub router: u64,
    pub failure: Option<String>,
    /// The pause that the webhook has requested. It applies to every router.
    pub retry_after_ms: u64,
}

impl Ledger {
    pub fn new(destination: u64) -> Self {
        Self { destination, ..Self::default() }
    }

    /// Another webhook's ledger counts as empty, so that a new webhook hears of all problems.
    pub fn parse(json: &[u8], destination: u64) -> Self {
        let parsed = serde_json::from_slice::<Self>(json).ok();
        parsed.filter(|it| it.destination == destination).unwrap_or_else(|| Self::new(destination))
    }

    pub fn to_json(&self) -> Vec<u8> {
        // Only a map whose keys are not strings has no JSON.
        serde_json::to_vec(self).unwrap_or_default()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.attempt.is_none()
    }

    pub fn merged(mut self, other: &Self) -> Self {
        for (key, entry) in &other.entries {
            if self.entries.get(key).is_none_or(|known| known.at_ms < entry.at_ms) {
                self.entries.insert(key.clone(), entry.clone());
            }
        }
        let time = |ledger: &Self| ledger.attempt.as_ref().map(|attempt| attempt.at_ms);
        if time(&self) < time(other) {
            self.attempt.clone_from(&other.attempt);
        }
        self
    }

    /// The open alarms with their texts.
    pub fn alarms(&self) -> impl Iterator<Item = (&Key, &String)> {
        self.entries.iter().filter_map(|(key, entry)| Some((key, entry.alarm.as_ref()?)))
    }

    /// Whether the webhook's `Retry-After` still applies. Times are compared by their distance, so
    /// a wrong clock at most doubles the pause.
    pub fn is_paused(&self, now_ms: u64) -> bool {
        self.attempt.as_ref().is_some_and(|it| now_ms.abs_diff(it.at_ms) < it.retry_after_ms)
    }

    /// Why the last attempt has failed.
    pub fn failure(&self) -> Option<&String> {
        self.attempt.as_ref()?.failure.as_ref()
    }

    /// The router that made the last attempt, if that has failed.
    pub fn failed_router(&self) -> Option<u64> {
        self.attempt.as_ref().filter(|it| it.failure.is_some()).map(|it| it.router)
    }
}

//! One problem's state machine, as one router sees it. It does no I/O, and reads no clock.
//!
//! - An alarm is due once the problem's episodes add up to the hold time. It stays due until some
//!   router delivers it, even if the problem ends.
//! - An all-clear needs a time in which the problem is absent, and nothing could be hiding it.

use std::time::Duration;

use ranch_api::admin::Check;

use super::ledger::Key;

/// How many times slower a problem's absence removes evidence than its presence adds it.
const DECAY_RATIO: u32 = 16;

/// Problems that replace milder ones with the same subject.
const REPLACES: [(Check, &[Check]); 5] = [
    (Check::BACKUP_FAILED, &[Check::BACKUP_STALLED]),
    (Check::NODE_DRAINED, &[Check::ROUTER_DOWN]),
    (Check::DISK_FULL, &[Check::DISK_LOW]),
    (Check::LINK_BLOCKED, &[Check::LINK_SLOW]),
    (Check::REPLICA_STUCK, &[Check::REPLICA_BEHIND, Check::REPLICA_LATE]),
];
/// Problems that a router finds in itself, so that they vanish while it is down.
const ROUTER_PROBLEMS: &[Check] = &[Check::CERTIFICATE, Check::CLOCK_WRONG, Check::TENANTS_FILE];
/// Problems during which other checks may find nothing, whatever their subjects.
const BLINDS: [(Check, &[Check]); 7] = [
    (
        Check::NODE_DOWN,
        &[
            Check::LINK_BLOCKED,
            Check::LINK_SLOW,
            Check::ROUTER_DOWN,
            Check::EMBEDDINGS,
            Check::SEARCH_INDEX_FULL,
            Check::REPLICAS_DIFFER,
            Check::UPGRADE_UNFINISHED,
        ],
    ),
    (Check::NODE_DOWN, ROUTER_PROBLEMS),
    (Check::CLOCK_WRONG, &[Check::CLOCK_WRONG]),
    (
        Check::NO_LEADER,
        &[Check::MAJORITY_LOST, Check::REPLICA_BEHIND, Check::REPLICA_STUCK, Check::TOLERANCE_LOST],
    ),
    (Check::REPLICAS_MISSING, &[Check::TOO_FEW_NODES, Check::SHARED_ZONE, Check::TWO_NODES]),
    (Check::BACKUP_FAILED, &[Check::BACKUP_MISSING, Check::BACKUP_OVERDUE]),
    (Check::BACKUP_STALLED, &[Check::BACKUP_MISSING, Check::BACKUP_OVERDUE]),
];
/// As [`BLINDS`], but not for the router that owns the alarm, which is evidently running.
const BLINDS_OTHERS: [(Check, &[Check]); 2] =
    [(Check::NODE_DRAINED, ROUTER_PROBLEMS), (Check::ROUTER_DOWN, ROUTER_PROBLEMS)];

/// Whether the `present` problem can keep the status from showing the `other` one.
pub fn hides(present: &Key, other: &Key, is_owner: bool) -> bool {
    let matches = |(worse, hidden): &(Check, &[Check])| {
        worse.code == present.code() && hidden.iter().any(|it| it.code == other.code())
    };
    BLINDS.iter().any(matches)
        || !is_owner && BLINDS_OTHERS.iter().any(matches)
        || present.subject() == other.subject() && REPLACES.iter().any(matches)
}

/// What one look at the status shows about a problem.
pub struct Sight<'a> {
    /// Its message, if it is present.
    pub text: Option<&'a String>,
    /// Whether it is certainly absent.
    pub is_gone: bool,
    pub has_majority: bool,
    /// Time since the previous look.
    pub elapsed: Duration,
}

pub enum Alarm {
    /// The operator has no open alarm. `episode` is for how long the problem has been present.
    /// `was_doubted` is set if the evidence includes a doubtful alarm that was never delivered.
    Pending { evidence: Duration, episode: Option<Duration>, was_doubted: bool },
    /// It is doubtful if it may only mean that this router was cut off once.
    Due { text: String, is_doubtful: bool },
    /// The operator has the alarm. `quiet` is for how long the problem has been gone.
    Open { quiet: Option<Duration> },
}

impl Alarm {
    pub const IDLE: Self =
        Self::Pending { evidence: Duration::ZERO, episode: None, was_doubted: false };

    pub fn next(self, sight: &Sight<'_>, hold: Duration) -> Self {
        let Sight { text, is_gone, has_majority, elapsed } = *sight;
        let longer = |time: Option<Duration>| time.map_or(Duration::ZERO, |time| time + elapsed);
        match (self, text) {
            (Self::Pending { evidence, episode, was_doubted }, Some(text)) => {
                let evidence = evidence + episode.map_or(Duration::ZERO, |_| elapsed);
                let episode = longer(episode);
                if evidence < hold {
                    Self::Pending { evidence, episode: Some(episode), was_doubted }
                } else if was_doubted || episode < hold / 2 {
                    Self::Due { text: format!("{text} (repeatedly)"), is_doubtful: false }
                } else {
                    Self::Due { text: text.clone(), is_doubtful: !has_majority }
                }
            }
            (Self::Pending { evidence, episode, was_doubted }, None) => {
                let evidence = match episode {
                    // An episode begins before its first look, and ends after its last one.
                    Some(_) => evidence + elapsed.min(hold / 4),
                    None => evidence.saturating_sub(elapsed / DECAY_RATIO),
                };
                Self::Pending { evidence, episode: None, was_doubted }
            }
            (Self::Due { is_doubtful: true, .. }, Some(text)) if has_majority => {
                Self::Due { text: text.clone(), is_doubtful: false }
            }
            (Self::Due { is_doubtful: true, .. }, None) if has_majority => {
                Self::Pending { evidence: hold, episode: None, was_doubted: true }
            }
            (due @ Self::Due { .. }, _) => due,
            (Self::Open { quiet }, _) => Self::Open { quiet: is_gone.then(|| longer(quiet)) },
        }
    }

    /// Whether there is nothing to remember.
    pub fn is_idle(&self) -> bool {
        matches!(self, Self::Pending { evidence: Duration::ZERO, episode: None, .. })
    }
}

//! The history of a workload: requests and answers, one JSON object per line.
//!
//! Instants are microseconds since the workload began, measured by the process that ran it. Every
//! write carries a unique token, so an answer shows which writes it reflects.

use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Write};
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::error::HarnessError;

/// Status of requests for changes or versions that the ranch has dropped.
pub const GONE: u16 = 410;

/// An operation on one scroll, as the client saw it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// The client; it sends one request at a time.
    pub client: u32,
    pub tenant: String,
    /// The scroll, unique within the tenant.
    pub scroll: String,
    pub action: Action,
    /// When it was sent, in microseconds.
    pub invoked_us: u64,
    /// When its answer was complete, in microseconds; absent without an answer.
    pub returned_us: Option<u64>,
    pub outcome: Outcome,
    /// The batch that contained it, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub batch: Option<Batch>,
}

impl Operation {
    /// An operation of client 1 on the scroll `s` of the tenant `t`.
    #[cfg(test)]
    pub(crate) fn example(
        at_us: u64,
        end_us: Option<u64>,
        action: Action,
        outcome: Outcome,
    ) -> Self {
        Self {
            client: 1,
            tenant: "t".to_owned(),
            scroll: "s".to_owned(),
            action,
            invoked_us: at_us,
            returned_us: end_us,
            outcome,
            batch: None,
        }
    }

    /// Whether a valid request failed. Refusals that follow from stored data or from limits
    /// are not failures.
    pub fn has_failed(&self) -> bool {
        match self.outcome {
            Outcome::Refused { status } => {
                let expected = match self.action {
                    Action::Malformed(_) => status >= 400,
                    Action::PastRead { .. } => status == GONE,
                    _ => false,
                };
                !(expected || matches!(status, 412 | 424 | 429 | 507))
            }
            Outcome::Unknown { .. } => true,
            _ => false,
        }
    }
}

/// A request with several operations. Each is an operation of the history, with the same instants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// Its id, unique within the history.
    pub id: u64,
    /// Whether it is applied completely or not at all, and its reads show one moment.
    pub atomic: bool,
    /// Whether it is large enough to run as a job, so that other requests can get revisions between
    /// its own.
    #[serde(default)]
    pub is_job: bool,
}

/// The kinds of requests. Each line of a scroll is generated from a token, see [`crate::token`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// Reads the scroll.
    Read,
    /// Replaces the scroll by one line.
    Write(String),
    /// Appends a line.
    Append(String),
    /// Deletes the scroll.
    Delete,
    /// Replaces the scroll by one line if it has this revision; 0 means that it does not exist.
    Swap {
        /// The line.
        token: String,
        /// The revision the scroll must have.
        expected: u64,
    },
    /// Reads the scroll from any replica, which may be behind.
    StaleRead,
    /// Reads the text without its revision, by `select` or as part of its phext.
    #[serde(rename = "glance")]
    TextRead,
    /// Repeats the write of this token under its Idempotency-Key.
    Again(String),
    /// A malformed request with this token, which must be refused.
    Malformed(String),
    /// An administrator requests the tenant's usage; this concerns no scroll.
    Measure,
    /// Reads the scroll as it was at a revision.
    PastRead {
        /// A revision of the tenant that the client knew.
        at: u64,
    },
    /// Searches the tenant's texts for a token; this concerns no scroll.
    Search(String),
    /// Requests the changes of the tenant; this concerns no scroll. The client is a watcher, which
    /// begins with revision 0 and sends no other requests.
    Watch,
    /// A change of the scroll that a watcher received. `invoked_us` is when the watcher sent the
    /// request that delivered it. The history has the changes of a watcher in the order in which
    /// they came.
    Event,
}

impl Action {
    /// The unique token that it carries.
    pub fn token(&self) -> Option<&str> {
        match self {
            Self::Write(token)
            | Self::Append(token)
            | Self::Swap { token, .. }
            | Self::Malformed(token) => Some(token),
            _ => None,
        }
    }

    /// Whether it changes the scroll.
    pub fn is_write(&self) -> bool {
        matches!(self, Self::Write(_) | Self::Append(_) | Self::Swap { .. } | Self::Delete)
    }

    /// Whether it removes the previous content.
    pub fn replaces(&self) -> bool {
        matches!(self, Self::Write(_) | Self::Swap { .. } | Self::Delete)
    }

    /// Whether it concerns a scroll that can exist.
    pub fn is_about_a_scroll(&self) -> bool {
        !matches!(self, Self::Malformed(_) | Self::Measure | Self::Search(_) | Self::Watch)
    }

    /// Whether it belongs to a watcher. Such operations take as long as the watcher wants to wait.
    pub fn is_watching(&self) -> bool {
        matches!(self, Self::Watch | Self::Event)
    }

    /// Whether its answer may show an earlier state of the scroll.
    pub fn may_show_the_past(&self) -> bool {
        matches!(self, Self::StaleRead | Self::PastRead { .. } | Self::Event)
    }
}

/// The result of an operation, as far as the client knows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// A write was acknowledged with this revision.
    Acked {
        /// The revision of the write within its tenant.
        revision: u64,
    },
    /// A read was answered, a delete found nothing, or a watcher received a text.
    Seen {
        /// The scroll's revision; absent if there was no scroll, and in reads of a whole phext.
        revision: Option<u64>,
        /// The lines of the scroll.
        tokens: Vec<String>,
        /// The log position of the replica, if the answer is marked as stale.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        applied: Option<u64>,
    },
    /// The usage of a tenant.
    Measured {
        /// Bytes stored.
        used_bytes: u64,
        /// Bytes allowed; absent without a limit.
        quota_bytes: Option<u64>,
    },
    /// A watcher received a change without its text.
    Changed {
        /// The revision of the change.
        revision: u64,
        /// Whether the scroll was deleted.
        deleted: bool,
    },
    /// A watcher has everything up to a revision.
    Complete { revision: u64 },
    /// The results of a search.
    Found { scrolls: Vec<FoundScroll>, complete: bool },
    /// The ranch answered that it did nothing.
    Refused { status: u16 },
    /// No answer came, or the answer says that the outcome is unknown.
    Unknown {
        /// The HTTP status, if there was an answer.
        status: Option<u16>,
    },
}

/// A result of a search.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundScroll {
    pub scroll: String,
    pub revision: u64,
    /// The tokens in the excerpt of its text.
    pub tokens: Vec<String>,
}

/// Writes a history, one operation per line.
pub fn save(path: &Path, history: &[Operation]) -> Result<(), HarnessError> {
    let write = || -> std::io::Result<()> {
        let mut file = BufWriter::new(File::create(path)?);
        for operation in history {
            serde_json::to_writer(&mut file, operation)?;
            file.write_all(b"\n")?;
        }
        file.flush()
    };
    write().map_err(HarnessError::io(format!("writing {}", path.display())))
}

/// Reads a history written by [`save`].
///
/// # Errors
/// When the file cannot be read or a line is invalid; the message names the line.
pub fn load(path: &Path) -> Result<Vec<Operation>, HarnessError> {
    let reading = || format!("reading {}", path.display());
    let file = File::open(path).map_err(HarnessError::io(reading()))?;
    let lines = BufReader::new(file).lines().enumerate();
    lines
        .map(|(index, line)| {
            let at = || format!("{}, line {}", reading(), index + 1);
            let line = line.map_err(HarnessError::io(at()))?;
            serde_json::from_str(&line).map_err(|error| HarnessError::io(at())(error.into()))
        })
        .collect()
}

/// The longest time between two consecutive acknowledged writes of all clients, which is how long
/// service was interrupted.
pub fn longest_write_gap(history: &[Operation]) -> Duration {
    let mut instants: Vec<u64> = history
        .iter()
        .filter(|operation| matches!(operation.outcome, Outcome::Acked { .. }))
        .filter_map(|operation| operation.returned_us)
        .collect();
    instants.sort_unstable();
    let gap = instants.windows(2).map(|pair| pair[1] - pair[0]).max();
    Duration::from_micros(gap.unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acked(invoked_us: u64, returned_us: u64, revision: u64) -> Operation {
        let (action, outcome) =
            (Action::Append(format!("t{revision}")), Outcome::Acked { revision });
        let example = Operation::example(invoked_us, Some(returned_us), action, outcome);
        Operation { tenant: "a".to_owned(), ..example }
    }

    #[test]
    fn a_saved_history_is_read_back_the_same() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("history.jsonl");
        let mut history = vec![acked(0, 5, 1), acked(7, 20, 2)];
        history.push(Operation {
            action: Action::Read,
            outcome: Outcome::Seen {
                revision: Some(2),
                tokens: vec!["t1".into(), "t2".into()],
                applied: Some(9),
            },
            ..acked(30, 40, 0)
        });
        history.push(Operation {
            action: Action::Swap { token: "t4".into(), expected: 2 },
            batch: Some(Batch { id: 7, atomic: true, is_job: true }),
            ..acked(41, 45, 4)
        });
        history.push(Operation {
            action: Action::Delete,
            returned_us: None,
            outcome: Outcome::Unknown { status: None },
            ..acked(50, 0, 0)
        });
        history.push(Operation {
            action: Action::PastRead { at: 3 },
            outcome: Outcome::Refused { status: GONE },
            ..acked(51, 55, 0)
        });
        history.push(Operation {
            action: Action::Event,
            outcome: Outcome::Changed { revision: 5, deleted: true },
            ..acked(56, 60, 0)
        });
        let found = FoundScroll { scroll: "s".into(), revision: 4, tokens: vec!["t4".into()] };
        history.push(Operation {
            action: Action::Search("t4".into()),
            outcome: Outcome::Found { scrolls: vec![found], complete: true },
            ..acked(61, 65, 0)
        });
        save(&path, &history).unwrap();
        assert_eq!(load(&path).unwrap(), history);
        std::fs::write(&path, "{}\n").unwrap();
        assert!(load(&path).unwrap_err().to_string().contains("line 1"));
    }

    #[test]
    fn a_history_of_an_older_harness_is_read() {
        let line = r#"{"client":1,"tenant":"a","scroll":"s","action":"read","invoked_us":1,
            "returned_us":2,"outcome":{"seen":{"revision":null,"tokens":[]}}}"#;
        let read: Operation = serde_json::from_str(line).unwrap();
        let outcome = Outcome::Seen { revision: None, tokens: vec![], applied: None };
        assert_eq!((read.action, read.outcome, read.batch), (Action::Read, outcome, None));
    }

    #[test]
    fn refusals_for_good_reason_are_no_failures() {
        let failed = |action, status| {
            let outcome = Outcome::Refused { status };
            Operation { action, outcome, ..acked(0, 5, 0) }.has_failed()
        };
        let past = || Action::PastRead { at: 1 };
        assert!(!failed(past(), GONE) && failed(past(), 503));
        // A watcher that keeps up must always be able to continue, so 410 is a failure.
        assert!(failed(Action::Watch, GONE));
        assert!(failed(Action::Read, 501) && !failed(Action::Read, 429));
    }

    #[test]
    fn the_gap_is_between_answers_in_order_of_time() {
        let history = [acked(0, 900, 2), acked(0, 100, 1), acked(0, 950, 3)];
        assert_eq!(longest_write_gap(&history), Duration::from_micros(800));
        assert_eq!(longest_write_gap(&history[..1]), Duration::ZERO);
    }
}

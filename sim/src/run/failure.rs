//! The ways in which a run fails.

use std::collections::BTreeMap;
use std::time::Duration;

use ranch_chaos::HarnessError;

use crate::cluster::Host;

/// Parts of log messages that no injected fault may cause. Nodes repair these faults by themselves,
/// so clients might not notice them.
const ALARMS: [&str; 3] = [" differ at entry ", "comes back empty", "is damaged"];

#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error("{}", violations.join("; "))]
    Violations { violations: Vec<String> },
    #[error("R9: replicas differ: {groups}")]
    Divergent { groups: String },
    #[error("R9: a node logged: {message}")]
    Alarm { message: String },
    #[error("R6: /health/ready returned 200 after {after:?} without a majority")]
    ReadyWithoutMajority { after: Duration },
    #[error("R6: the term of shard {shard} rose, although only a follower was cut off")]
    NeedlessElection { shard: u32 },
    #[error("R10: not recovered after {timeout:?} without faults: {state}")]
    NotRecovered { timeout: Duration, state: String },
    #[error("R10: {host} ended by itself: {error}")]
    Exited { host: Host, error: String },
    #[error("R10: {host} did not stop within {timeout:?}")]
    NotStopped { host: Host, timeout: Duration },
    #[error(transparent)]
    Harness(#[from] HarnessError),
}

/// Finds an alarm among the messages that the servers have logged.
pub fn alarm(logged: &BTreeMap<String, u64>) -> Option<Failure> {
    let message = logged.keys().find(|message| ALARMS.iter().any(|part| message.contains(part)))?;
    Some(Failure::Alarm { message: message.clone() })
}

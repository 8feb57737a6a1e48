//! The ways in which a run fails.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use ranch_chaos::HarnessError;

use super::operator::Operation;
use crate::cluster::Host;

/// Parts of log messages that no injected fault may cause, and that clients might not notice. In
/// each comparison of replicas, every replica computes the counts of its parts again.
const ALARMS: [&str; 4] =
    [" differ at entry ", "comes back empty", "is damaged", "the counts of parts are wrong"];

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
    #[error("R6: a replica stood for election, although there was no fault")]
    ElectionWithoutFault,
    #[error("R6: a shard with a well-connected majority committed nothing for {pause:?}")]
    NoCommit { pause: Duration },
    #[error("R10: not recovered after {timeout:?} without faults: {state}")]
    NotRecovered { timeout: Duration, state: String },
    #[error("R28: a group lacks its redundancy after {timeout:?}: {state}")]
    NotHealed { timeout: Duration, state: String },
    #[error("R10: {host} ended by itself: {error}")]
    Exited { host: Host, error: String },
    #[error("R10: {host} did not stop within {timeout:?}")]
    NotStopped { host: Host, timeout: Duration },
    #[error("{name} is {value}, more than {max}")]
    TooCostly { name: String, value: u64, max: u64 },
    #[error("{host} has a row of a tenant that is purged or on another shard: {row}")]
    StrayRow { host: Host, row: String },
    #[error("{host} has not freed the bytes of deleted and erased files: {row}")]
    NotFreed { host: Host, row: String },
    #[error("{} still has a text that was purged or erased", file.display())]
    NotErased { file: PathBuf },
    #[error("the operation {operation:?}: {source}")]
    Operation { operation: Operation, source: Box<Failure> },
    #[error("Ranch disagrees with the model: {}; the trace has the requests", .0.problem)]
    Model(#[from] Box<ranch_model::Failure>),
    #[error(transparent)]
    Client(#[from] ranch_http_client::ClientError),
    #[error(transparent)]
    Backup(#[from] ranch_backup::BackupError),
    #[error(transparent)]
    Recovery(#[from] ranch_node::RecoveryError),
    #[error(transparent)]
    Data(#[from] ranch_node::NodeError),
    #[error(transparent)]
    File(#[from] std::io::Error),
    #[error(transparent)]
    Harness(#[from] HarnessError),
}

impl Failure {
    pub fn violation(problem: String) -> Self {
        Self::Violations { violations: vec![problem] }
    }
}

pub fn ensure(holds: bool, problem: impl FnOnce() -> String) -> Result<(), Failure> {
    if holds { Ok(()) } else { Err(Failure::violation(problem())) }
}

/// Finds an alarm among the messages that the servers have logged.
pub fn alarm(logged: &BTreeMap<String, u64>) -> Option<Failure> {
    let message = logged.keys().find(|message| ALARMS.iter().any(|part| message.contains(part)))?;
    Some(Failure::Alarm { message: message.clone() })
}

//! Counts the faults and the rare paths of a run. A campaign that never reaches one of them has not
//! tested it, and says so in its summary.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use ranch_chaos::check::QUOTA_EXCEEDED;
use ranch_chaos::folders::check::{FolderHistory, Request};
use ranch_chaos::history::{Action, GONE, Operation, Outcome};
use ranch_chaos::locks::check::LockHistory;

use super::fault::Fault;
use super::{files, model, operator, team, users};

/// Paths in the servers and the real client: parts of log messages, or the names that they pass to
/// [`ranch_platform::host::reached`].
const IN_SERVERS: [&str; 51] = [
    "a known request id gets its first result",
    "a command is older than the window of request ids",
    "a command is postponed to a later entry",
    "a job takes several steps",
    "a request waits for a job",
    "a job is checked again",
    "a job has other changes in between",
    "a leader continues an operation",
    "an operation waits for a conflicting one",
    "an export waits for a job",
    "a command meets the fence of a move",
    "a retry gets its first result after its tenant has moved",
    "a page of changes has a replaced write",
    "a request is relayed to the leader",
    "a message is compressed",
    "a snapshot page is compressed",
    "a read needs no round",
    "a read is repeated without its confirmation",
    "rounds of reads overlap",
    "the votes do not confirm a leader",
    "a command is sent in parts",
    "a nearby replica continues a read",
    "a part is stored already",
    "own rows are lent to contents",
    "a lent row outlives its owner",
    "the history drops a version before older ones",
    "contents are freed in several entries",
    "an idle upload expires",
    "a command expires in the queue",
    CLOCK_UNKNOWN,
    "a log is truncated",
    "log batch lost in a crash",
    "log batch torn in a crash",
    "sending a snapshot",
    "installing a snapshot",
    "a page of a snapshot is staged",
    "a snapshot deletes a row",
    "a snapshot finds the stage of an earlier one",
    "changing members",
    "deleted a replica that has moved away",
    "transferred leadership to the preferred replica",
    "the tenant has moved",
    "an attempt to move the tenant ends",
    "free disk space is below the reserve",
    "the bytes of deleted data are erased",
    "a retry gets a text that has changed since",
    "a router notices its own pause",
    "a change is refused because its sender may have left",
    "a client leaves a router that does not serve its tenant",
    "a retry is dropped after a hang of its client",
    "a refusal stops another attempt of its request",
];

pub const CLOCK_UNKNOWN: &str = "a leader has no reading of the previous clock";
pub const VERSION_RAISED: &str = "the cluster version rises";
pub const DISTANT: &str = "distant sites serve without an election";
pub const PROBED: &str = "probes read right after writes";
pub const FORMER_LEADER_RETURNS: &str = "a former leader catches up behind a slow link";
pub const SHARD_ON_SMALLER_SIDE: &str = "the smaller side of a split has the majority of a shard";
pub const HEALED_BY_JOIN: &str = "healing needs a machine that joins later";
pub const REPLACED_NODE_RETURNS: &str = "a replaced node returns";
const UNKNOWN_APPLIED: &str = "a write of unknown outcome is applied";
const UNKNOWN_UNSEEN: &str = "a write of unknown outcome is never seen";
const KEY_REPEATED: &str = "an idempotency key gets its first result";
const OVER_QUOTA: &str = "a write exceeds the quota";
const PAST_GONE: &str = "a historical read gets 410";
const WATCH_GONE: &str = "a watcher gets 410";
const DELETION_WATCHED: &str = "a watcher receives a deletion";
const LOCK_EXPIRED: &str = "a holder loses its lock";
const FENCED_OFF: &str = "a write with an expired lock is rejected";
const FOLDER_RESTORED: &str = "a folder is restored";
/// Paths that the responses to clients show.
const IN_CLIENTS: [&str; 18] = [
    model::OPERATIONS,
    VERSION_RAISED,
    DISTANT,
    PROBED,
    FORMER_LEADER_RETURNS,
    SHARD_ON_SMALLER_SIDE,
    HEALED_BY_JOIN,
    REPLACED_NODE_RETURNS,
    UNKNOWN_APPLIED,
    UNKNOWN_UNSEEN,
    KEY_REPEATED,
    OVER_QUOTA,
    PAST_GONE,
    WATCH_GONE,
    DELETION_WATCHED,
    LOCK_EXPIRED,
    FENCED_OFF,
    FOLDER_RESTORED,
];

#[derive(Default)]
pub struct Counts {
    sums: Mutex<BTreeMap<String, u64>>,
    peaks: Mutex<BTreeMap<String, u64>>,
}

impl Counts {
    pub fn add(&self, name: &str, count: u64) {
        if count > 0 {
            *self.sums.lock().entry(name.to_owned()).or_default() += count;
        }
    }

    pub fn add_peak(&self, name: &str, value: u64) {
        let mut peaks = self.peaks.lock();
        let peak = peaks.entry(name.to_owned()).or_default();
        *peak = value.max(*peak);
    }

    pub fn add_logged(&self, logged: &BTreeMap<String, u64>) {
        for name in IN_SERVERS.into_iter().chain(users::RARE_PATHS) {
            let matching = logged.iter().filter(|(message, _)| message.contains(name));
            self.add(name, matching.map(|(_, count)| count).sum());
        }
    }

    pub fn add_history(&self, history: &[Operation]) {
        let seen = history.iter().flat_map(|operation| match &operation.outcome {
            Outcome::Seen { tokens, .. } => tokens.as_slice(),
            _ => &[],
        });
        let seen: BTreeSet<&str> = seen.map(String::as_str).collect();
        for Operation { action, outcome, .. } in history {
            let name = match (action, outcome) {
                (_, Outcome::Unknown { status: Some(_) }) if action.is_write() => {
                    let is_seen = action.token().is_some_and(|token| seen.contains(token));
                    if is_seen { UNKNOWN_APPLIED } else { UNKNOWN_UNSEEN }
                }
                (Action::Again(_), Outcome::Acked { .. }) => KEY_REPEATED,
                (_, Outcome::Refused { status: QUOTA_EXCEEDED }) => OVER_QUOTA,
                (Action::PastRead { .. }, Outcome::Refused { status: GONE }) => PAST_GONE,
                (Action::Watch, Outcome::Refused { status: GONE }) => WATCH_GONE,
                (_, Outcome::Changed { deleted: true, .. }) => DELETION_WATCHED,
                _ => continue,
            };
            self.add(name, 1);
        }
    }

    pub fn add_locks(&self, locks: &LockHistory) {
        for tenure in &locks.tenures {
            self.add(LOCK_EXPIRED, tenure.lost.is_some().into());
            self.add(FENCED_OFF, tenure.fenced_off as u64);
        }
    }

    pub fn add_folders(&self, folders: &[FolderHistory]) {
        for step in folders.iter().flat_map(|history| &history.steps) {
            let is_restore = matches!(step.request, Request::Restore { .. });
            self.add(FOLDER_RESTORED, (is_restore && step.scrolls > 0).into());
        }
    }

    pub fn into_outcome(self, failure: Option<String>) -> super::Outcome {
        let (counts, peaks) = (self.sums.into_inner(), self.peaks.into_inner());
        super::Outcome { failure, counts, peaks }
    }
}

/// The faults, operations and rare paths that are missing from the counts of a campaign.
#[must_use]
pub fn never_reached(total: &BTreeMap<String, u64>) -> Vec<String> {
    let in_clients = IN_CLIENTS.into_iter().chain(files::RARE_PATHS).chain(team::RARE_PATHS);
    let paths =
        IN_SERVERS.into_iter().chain(users::RARE_PATHS).chain(in_clients).map(str::to_owned);
    let faults = Fault::WEIGHTS.iter().map(|(fault, _)| fault.counter());
    let operations = operator::Operation::ALL.map(operator::Operation::counter);
    faults
        .chain(operations)
        .chain(paths)
        .filter(|name| total.get(name).is_none_or(|count| *count == 0))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_missing_until_it_is_counted() {
        let all = never_reached(&BTreeMap::new());
        assert!(all.contains(&"fault: LostDisk".to_owned()));
        let counts = Counts::default();
        for name in all.iter().filter(|name| !IN_SERVERS.contains(&name.as_str())) {
            counts.add(name, 1);
        }
        let logged = IN_SERVERS[1..].iter().map(|name| (format!("{name}: details"), 2));
        counts.add_logged(&logged.collect());
        assert_eq!(never_reached(&counts.into_outcome(None).counts), [IN_SERVERS[0]]);
    }
}

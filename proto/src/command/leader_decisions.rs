//! What a shard's leader adds to a tenant's command. Replicas may have different settings and
//! metadata, so everything from there that affects the result travels in the log entry.

use crate::schema::Command;

/// The leader's decisions about one command. They replace whatever its sender has set. The Raft
/// group itself adds `begins_job` and `may_disturb`, which depend on its running jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderDecisions {
    pub generation: u64,
    /// The tenant's tenure on this shard; 0 if it has never moved.
    pub arrived: u64,
    /// The tenant has moved since the command was sent, so only a retry gets a result.
    pub superseded: bool,
    /// The command may set revisions and times, as they are in a backup.
    pub restoring: bool,
    /// `None` means no limit.
    pub quota_bytes: Option<u64>,
    pub scroll_max_bytes: u64,
    /// How long earlier versions are kept; `None` means the default.
    pub history_ms: Option<u64>,
    /// The tenant has filled the disks, so a deletion also drops earlier versions.
    pub drop_history: bool,
}

impl LeaderDecisions {
    pub fn write_to(self, command: &mut Command) {
        command.generation.get_or_insert_default().number = self.generation;
        command.arrived = Some(self.arrived).filter(|arrived| *arrived > 0);
        command.superseded = self.superseded;
        command.restoring = self.restoring;
        command.quota_bytes = self.quota_bytes;
        command.scroll_max_bytes = Some(self.scroll_max_bytes);
        command.history_ms = self.history_ms;
        command.drop_history = self.drop_history;
    }
}

//! Dispatches the commands of entries with an [old format](Format::is_old).

use prost::Message;
use ranch_proto::Command;
use ranch_proto::CommandKind::{
    AddParts, Commit, ExpireHistory, JobStep, MoveStep, Ops, Range, Stage, Trial,
};
use ranch_proto::ids::{RequestId, is_tenant_id};
use ranch_proto::schema::{CommandResult, OpStatus, ShardEntry};
use ranch_proto::versions::Feature;

use super::copies;
use crate::db::read::view::View;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::format::Format;
use crate::shard::{EntryTime, ShardMachine, postponed, single_status};

/// The first field of a [`ShardEntry`].
#[derive(Message)]
struct EntryVersion {
    #[prost(uint32, tag = "1")]
    version: u32,
}

/// Whether an encoded entry may switch its shard to `Feature::TextRows`.
pub(crate) fn begins_text_rows(payload: &[u8]) -> bool {
    EntryVersion::decode(payload).is_ok_and(|entry| entry.version >= Feature::TextRows.since())
}

impl ShardMachine {
    /// The format of the next entry. Begins to use the kinds of rows that its version adds.
    pub(crate) fn begin_format(
        &mut self,
        entry: &ShardEntry,
        batch: &mut ApplyBatch,
    ) -> Result<Format, StateError> {
        let is_first = self.clock.is_new();
        let changes = self.changes_state.begin_entry(entry.version, is_first, batch)?;
        if changes && entry.version >= Feature::TextRows.since() {
            self.clock.start_history_clock(entry.stamp_ms);
        }
        Ok(Format::of_entry(entry.version, changes, self.clock.has_text_rows()))
    }

    /// Postpones a command that is too new for its entry, because a router may learn a cluster
    /// version before the leader does. Applies any other command as its version did.
    pub(crate) fn apply_old_command(
        &mut self,
        command: &Command,

        id: Option<RequestId>,
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<CommandResult, StateError> {
        let (format, tenant) = (self.executor.format(), command.tenant.as_str());
        let lacks = |feature| !format.has(feature);
        let is_early = match &command.kind {
            JobStep(step) => lacks(Feature::Jobs) && self.jobs.expecting(tenant, step).is_some(),
            _ if id.is_none() => false,
            Range(_) => lacks(Feature::TextRows),
            Commit(commit) => commit.write.is_some() && lacks(Feature::TextRows),
            Stage(part) => {
                (part.is_text && lacks(Feature::TextRows))
                    || (part.is_file && lacks(Feature::Files))
            }
            AddParts(_) => lacks(Feature::Parts),
            _ => false,
        };
        match (&command.kind, id) {
            _ if is_early => Ok(postponed()),
            _ if format.has(Feature::TextRows) => self.apply_command(command, id, time, batch),
            (ExpireHistory { .. }, _) | (Trial { .. }, Some(_)) => Ok(CommandResult::default()),
            (MoveStep(it), _) if it.step.is_some() && it.attempt > 0 && is_tenant_id(tenant) => {
                Ok(single_status(OpStatus::OpHeld))
            }
            // These run within their entry, even if the leader has asked for a job.
            (Commit(commit), Some(id)) => self.run_staged(command, id, commit, time, batch),
            (Ops(_), Some(id)) => self.run(command, id, time, batch),
            _ => self.apply_command(command, id, time, batch),
        }
    }

    /// Deletes the copies with these ids, or the abandoned ones if the command names none.
    pub(crate) fn drop_copies(
        &self,
        tenant: &str,
        ids: &[u64],
        now_ms: u64,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        let view = &View::latest(&self.store);
        if self.executor.format().has(Feature::Jobs) && !ids.is_empty() {
            return copies::delete(view, self.group, tenant, ids, batch);
        }
        copies::delete_if(view, self.group, tenant, |row| row.is_abandoned(now_ms), batch).map(drop)
    }
}

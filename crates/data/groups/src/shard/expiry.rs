//! How a leader proposes the deletion of expired scrolls.

use ranch_proto::command::Author;
use ranch_proto::schema::CommandResult;
use ranch_proto::{Command, CommandKind, RequestId, ShardError};

use super::ShardGroup;
use crate::requester::Requester;

impl ShardGroup {
    /// Deletes expired scrolls. The result may be a postponement: the next attempt leaves out
    /// the scrolls that a job holds, so that the others do not wait.
    pub(super) async fn expire(
        &self,
        mut command: Command,
        requester: Requester<'_>,
    ) -> Result<CommandResult, ShardError> {
        if let CommandKind::Ops(list) = &mut command.kind {
            list.ops.retain(|op| !self.0.jobs.awaits_renewal(&command.tenant, op));
        }
        if command.ops().is_empty() {
            return Ok(CommandResult::default());
        }
        if command.begins_job {
            return self.propose_between_jobs(&command, requester).await;
        }
        command.may_disturb = true;
        let result = self.0.proposer.propose(command, requester).await?;
        self.finish(result)
    }

    /// The command that deletes the expired lock which a command wants to take. Otherwise, its
    /// client would wait for all scrolls that have expired earlier.
    pub(super) fn expiry_before(&self, command: &Command) -> Option<Command> {
        let [op] = command.ops() else { return None };
        if op.if_revision != Some(0) || op.ttl_ms.is_none() || command.policy.restoring {
            return None;
        }
        let expire = self.0.reader.expiry().overdue(&command.tenant, op).ok()??;
        let deletion =
            command.with_kind(CommandKind::ops(vec![expire], true)).with_idempotency(None);
        Some(Command {
            request_id: RequestId::random_bytes(),
            author: Author::default(),
            ..deletion
        })
    }
}

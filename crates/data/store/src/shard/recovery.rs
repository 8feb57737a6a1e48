//! Lets a tenant continue after its shard has lost the end of its log.

use ranch_proto::Command;
use ranch_proto::ids::is_tenant_id;
use ranch_proto::schema::tenant_fence::State;

use super::ShardMachine;
use super::scroll_executor::generation_of;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;

impl ShardMachine {
    /// Skips the revisions that the lost entries may have used. The writes of an earlier tenant
    /// with the same id stay until the step `reopen`, which then skips the revisions.
    pub(super) fn skip_revisions(
        &mut self,
        command: &Command,
        stamp_ms: u64,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        // A tenant that is held for a move may resume here. So only a tenant without totals, which
        // has left or is still arriving, is omitted.
        let fence = self.fences.get(&command.tenant);
        let has_left = fence.target != 0 && generation_of(command) < fence.floor;
        if !is_tenant_id(&command.tenant) || has_left || fence.state() == State::Incoming {
            return Ok(());
        }
        if self.is_purged(command)? || self.has_earlier_writes(command)? {
            return Ok(());
        }
        // The first job of a tenant may be all that the shard has of it.
        let of_job =
            self.jobs.generation(&command.tenant).filter(|it| *it < generation_of(command));
        if let Some(number) = of_job.or(self.earlier_generation(command)?) {
            self.purge(&command.tenant, number, batch)?;
        }
        self.executor.tenants.skip_revisions(&command.tenant, generation_of(command), stamp_ms)
    }

    /// Whether the command's tenant is purged, and has no successor here. The survivor lists its
    /// tenants before it applies the end of its log, which may purge one.
    pub(super) fn is_purged(&mut self, command: &Command) -> Result<bool, StateError> {
        let has_later_job = self.jobs.generation(&command.tenant) > Some(generation_of(command));
        let usage = self.executor.tenants.usage(&command.tenant)?;
        let is_purged = usage.generation > generation_of(command) && usage.revision == 0;
        Ok(self.executor.format().recovery_skips_purged() && !has_later_job && is_purged)
    }

    /// Whether a predecessor of the command's tenant has writes here, which a recovery must set
    /// aside.
    pub(super) fn has_earlier_writes(&mut self, command: &Command) -> Result<bool, StateError> {
        Ok(self.executor.format().recovery_sets_aside()
            && self.executor.tenants.usage(&command.tenant)?.is_written()
            && self.earlier_generation(command)?.is_some())
    }

    /// The generation of the stored rows, if they belong to a predecessor of the command's tenant.
    fn earlier_generation(&mut self, command: &Command) -> Result<Option<u64>, StateError> {
        let usage = self.executor.tenants.usage(&command.tenant)?;
        // Generation 0 does not count as earlier, because rows from before generations existed also
        // have 0.
        let is_earlier = (1..generation_of(command)).contains(&usage.generation);
        Ok((is_earlier && usage.revision > 0).then_some(usage.generation))
    }
}

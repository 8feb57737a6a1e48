//! Runs a large command without its texts, and reverts it. A router asks for this before it sends
//! the parts, so a command that exceeds the quota or the size of a scroll writes nothing. A leader
//! checks the command of a job in the same way, outside of the state machine.

use std::sync::Arc;

use ranch_proto::ids::GroupId;
use ranch_proto::schema::{Command, OpResult, OpStatus, op::Kind};

use super::entry_load::PRELOADED_MAX;
use super::{Run, ScrollExecutor};
use crate::db::store::StateStore;
use crate::error::StateError;
use crate::format::Format;
use crate::scrolls::shard_timer::ShardTimer;

impl ScrollExecutor {
    /// An executor whose changes are never written. It keeps no history.
    pub(in crate::shard) fn for_checks(
        store: &Arc<StateStore>,
        group: GroupId,
        timer: ShardTimer,
    ) -> Self {
        let mut executor = Self::new(store, group, &Arc::default(), &Arc::default());
        executor.begin_entry(Format::FOR_CHECKS);
        executor.clocks.set_timer(timer, true);
        executor
    }

    /// The tenant's usage after a command, or the results of an atomic command that is refused.
    pub(in crate::shard) fn check(
        mut self,
        command: &Command,
        stamp_ms: u64,
    ) -> Result<Result<u64, Vec<OpResult>>, StateError> {
        let tenant = self.tenants.slot(&command.tenant)?;
        // The size of an append on a new line depends on the text before it.
        let omits_texts = !command.ops.iter().any(|op| op.new_line);
        self.scrolls.omits_texts = omits_texts;
        for ops in command.ops.chunks(PRELOADED_MAX) {
            let with_text = ops.iter().any(|op| !matches!(op.kind(), Kind::Write | Kind::Delete));
            self.preload(&command.tenant, ops.iter(), with_text)?;
        }
        let trial = omits_texts.then_some(&[][..]);
        let mut run = Run { undo: None, trial, ..Run::new(command, stamp_ms, tenant) };
        let results = self.run_all(&mut run)?;
        let is_refused =
            !command.independent && results.iter().any(|result| result.status() != OpStatus::OpOk);
        Ok(if is_refused { Err(results) } else { Ok(self.tenants.get(tenant).used_bytes()) })
    }

    /// The results of a command if all of its operations are refused, and none otherwise.
    /// `text_bytes` has the size of each operation's text.
    pub(in crate::shard) fn try_out(
        &mut self,
        command: &Command,
        text_bytes: &[u32],
        stamp_ms: u64,
    ) -> Result<Vec<OpResult>, StateError> {
        let tenant = self.tenants.slot(&command.tenant)?;
        let before = self.tenants.get(tenant);
        let mut run = Run {
            undo: Some(Vec::new()),
            trial: Some(text_bytes),
            ..Run::new(command, stamp_ms, tenant)
        };
        let results = self.run_all(&mut run)?;
        self.revert(&mut run, &before);
        let is_refused = results.iter().all(|result| result.status() != OpStatus::OpOk);
        Ok(if is_refused { results } else { Vec::new() })
    }
}

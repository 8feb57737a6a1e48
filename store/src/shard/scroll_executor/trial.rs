//! Runs a large command without its texts, and reverts it. A router asks for this before it sends
//! the parts, so a command that exceeds the quota or the size of a scroll writes nothing.

use ranch_proto::schema::{Command, OpResult, OpStatus};

use super::{Run, ScrollExecutor};
use crate::error::StateError;

impl ScrollExecutor {
    /// The results of a command if all of its operations are refused, and none otherwise.
    /// `text_bytes` has the size of each operation's text.
    pub(in crate::shard) fn try_out(
        &mut self,
        command: &Command,
        text_bytes: &[u32],
        stamp_ms: u64,
    ) -> Result<Vec<OpResult>, StateError> {
        let tenant = self.tenant(&command.tenant)?;
        let before = self.tenants.get(tenant);
        let mut run = Run {
            undo: Some(Vec::new()),
            trial: Some(text_bytes),
            ..Run::new(command, stamp_ms, tenant)
        };
        let results = self.run_all(&mut run)?;
        self.revert(&mut run, before);
        let is_refused = results.iter().all(|result| result.status() != OpStatus::OpOk);
        Ok(if is_refused { results } else { Vec::new() })
    }
}

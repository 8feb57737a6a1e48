//! Gives the reads of a repeated command their first texts.

use ranch_proto::schema::{Op, OpResult};
use ranch_proto::sizes::WHOLE_MAX;
use ranch_proto::versions::Feature;

use super::ScrollExecutor;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::shard::EntryTime;
use crate::shard::kept_reads::{self, KeptReads};

impl ScrollExecutor {
    pub(in crate::shard) fn kept_reads<'a>(&'a mut self, tenant: &'a str) -> KeptReads<'a> {
        let Self { pending, group, entry_bytes, .. } = self;
        KeptReads { rows: pending, group: *group, tenant, entry_bytes }
    }

    /// Keeps the texts among the results of a command that also writes.
    pub(in crate::shard) fn keep_reads(
        &mut self,
        tenant: &str,
        results: &[OpResult],
        time: EntryTime,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        if !self.format().has(Feature::KeptReads) {
            return Ok(());
        }
        self.kept_reads(tenant).keep(results, time.age_ms, batch)
    }

    pub(in crate::shard) fn erase_kept_reads(
        &mut self,
        tenant: &str,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        // A tenant move passes on even the deletion of a missing row, whose kind older nodes
        // reject.
        if !self.format().has(Feature::KeptReads) && self.kept_reads(tenant).is_empty()? {
            return Ok(());
        }
        kept_reads::erase(&self.store, self.group, tenant, batch)
    }

    /// The text that `op` has read at this revision, with its media type; `None` if it is gone.
    pub(in crate::shard) fn read_again(
        &mut self,
        tenant: &str,
        op: &Op,
        revision: u64,
    ) -> Result<Option<OpResult>, StateError> {
        if self.check_op(op).is_none() {
            return Ok(None);
        }
        let slot = self.locate(tenant, op, true)?.visible();
        let scroll = self.scrolls.meta(slot);
        if !scroll.is_some_and(|scroll| scroll.revision == revision && scroll.length <= WHOLE_MAX) {
            return self.kept_reads(tenant).find(revision);
        }
        let (text, media_type) = (self.read(slot)?, self.scrolls.scroll_type(slot).to_wire());
        Ok(text.is_some().then(|| OpResult { text, media_type, ..OpResult::default() }))
    }
}

//! Applies the steps of a job whose command is a list of operations.

use bytes::Bytes;
use prost::Message as _;
use ranch_proto::ids::RequestId;
use ranch_proto::schema::{BatchEnd, LongOp, Op, OpResult, Span};
use ranch_proto::{Command, CommandKind};

use super::{Applying, JobHandler, MALFORMED};
use crate::db::apply::request_ids::Answer as _;
use crate::db::read::view::View;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::scrolls::batch_scrolls::UploadedText;
use crate::shard::has_changed_something;
use crate::shard::idempotency_keys::{KeyRow, key_of};
use crate::shard::outcome::Outcome;

/// The results of a step's operations; `None` if the step must be postponed.
type Applied = Result<Option<Vec<OpResult>>, StateError>;

impl Applying<'_> {
    /// A command with some operations of the job.
    fn with_ops(&self, mut ops: Vec<Op>) -> Command {
        if !self.command.is_independent() {
            // The leader has checked the conditions, and a recovery may have changed the revisions.
            for op in &mut ops {
                op.if_revision = None;
            }
        }
        let mut command = self.command.clone();
        if let CommandKind::Ops(list) = &mut command.kind {
            (list.ops, list.independent) = (ops, true);
        }
        command
    }
}

impl JobHandler<'_> {
    pub(super) fn apply_ops(
        &mut self,
        step: &mut Applying<'_>,
        span: Span,
        batch: &mut ApplyBatch,
    ) -> Applied {
        let ops = Command::decode(self.load(step, span, batch)?).map_err(|_| MALFORMED)?.take_ops();
        let command = step.with_ops(ops);
        if !self.executor.prepare(&command, batch)? {
            return Ok(None);
        }
        self.run_ops(step, &command, None, batch)
    }

    pub(super) fn apply_long_op(
        &mut self,
        step: &mut Applying<'_>,
        long: &LongOp,
        batch: &mut ApplyBatch,
    ) -> Applied {
        let (op, text) = long.op.as_ref().zip(long.text).ok_or(MALFORMED)?;
        let (command, length) = (step.with_ops(vec![op.clone()]), (text.end - text.start) as u32);
        if !self.executor.prepare(&command, batch)? {
            return Ok(None);
        }
        let Some(piece) = long.piece else {
            // Without a number, the operation is refused as it was in its trial.
            let number = step.job.text_number.take().unwrap_or_default();
            let hash = u128::from_be_bytes(long.hash[..].try_into().map_err(|_| MALFORMED)?);
            let text = self.executor.long_text(&command.tenant, op, length, number, true)?;
            return self.run_ops(step, &command, Some(text.into_uploaded(&op.text, hash)), batch);
        };
        let (offset, context) = (piece.start - text.start, Some(&step.context));
        if offset == 0
            && self.executor.try_out(&command, &[length], context, step.time.stamp_ms)?.is_empty()
        {
            let offset = self.fences.get(&command.tenant).upload_offset;
            step.job.text_number = Some(self.staging.take_number(offset));
        }
        if let Some(number) = step.job.text_number {
            let text = self.executor.long_text(&command.tenant, op, length, number, offset == 0)?;
            text.store_piece(offset, self.load(step, piece, batch)?, batch);
        }
        Ok(Some(Vec::new()))
    }

    /// Reads bytes of the job's encoded command.
    fn load(
        &self,
        step: &Applying<'_>,
        span: Span,
        batch: &mut ApplyBatch,
    ) -> Result<Bytes, StateError> {
        let bytes = step.rows.command(&View::latest(self.store), span)?.ok_or(MALFORMED)?;
        batch.count_held_bytes(bytes.len());
        Ok(bytes)
    }

    fn run_ops(
        &mut self,
        step: &mut Applying<'_>,
        command: &Command,
        mut text: Option<UploadedText>,
        batch: &mut ApplyBatch,
    ) -> Applied {
        let context = Some(&mut step.context);
        let results = self.executor.run_ops(command, &mut text, context, step.time, batch)?;
        self.executor.kept_reads(&command.tenant).keep(&results, step.time.age_ms, batch)?;
        let texts = results.iter().filter_map(|result| result.text.as_ref());
        step.job.read_bytes += texts.map(|text| text.len() as u64).sum::<u64>();
        step.job.has_changed |= has_changed_something(command, &results, self.executor.format());
        step.rows.add_outcome(&Outcome::of(&results), batch);
        Ok(Some(results))
    }

    /// Remembers the results of a job for its retries. `last` has those of the current step.
    pub(super) fn end_batch_job(
        &mut self,
        step: &Applying<'_>,
        id: RequestId,
        end: &BatchEnd,
        last: &[OpResult],
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        if !end.is_remembered {
            return Ok(());
        }
        let outcome = if end.refusal.is_empty() {
            let mut results = step.rows.results(&View::latest(self.store))?;
            results.extend_from_slice(last);
            Outcome::of(&results)
        } else {
            Outcome::decode(&mut &end.refusal[..]).ok_or(MALFORMED)?
        };
        if let Some((key, content)) = key_of(step.command).filter(|_| step.job.has_changed) {
            let row = KeyRow::new(content, outcome.clone(), step.time.age_ms);
            self.idempotency_keys.replace(step.command, key, row, batch)?;
        }
        self.dedup.remember(id, outcome);
        Ok(())
    }
}

//! Large writes of which only the text was staged, as routers sent them up to release 0.5.0.
//!
//! The parts of a text are written to the rows that its scroll will use, so a commit only has to
//! refer to them. These rows are numbered by the log position at which the text began. A part
//! that is repeated after the commit therefore begins a new text, and cannot touch the scroll.

use ranch_proto::ids::RequestId;
use ranch_proto::schema::{CommandResult, Op, StageCommit, StagePart, op::Kind};
use ranch_proto::sizes::{SCROLL_MAX, UPLOADED_PIECE_BYTES, WHOLE_MAX};
use ranch_proto::{Command, CommandKind};

use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::scrolls::batch_scrolls::UploadedText;
use crate::shard::staging::Staging;
use crate::shard::{EntryTime, ShardMachine, answer_without_parts, is_postponed};
use crate::value::TextRows;

/// Runs the write that adopts a staged text.
pub(crate) fn commit(
    shard: &mut ShardMachine,
    command: &Command,
    id: RequestId,
    commit: &StageCommit,
    time: EntryTime,
    batch: &mut ApplyBatch,
) -> Result<CommandResult, StateError> {
    let text = text(&shard.staging, &command.tenant, commit)?;
    let Some((text, write)) = text.zip(commit.write.clone()) else {
        return answer_without_parts(&shard.dedup, command);
    };
    let op = Op { kind: Kind::Write.into(), text: text.start.clone(), restored: None, ..write };
    let whole = command.with_kind(CommandKind::ops(vec![op], false));
    shard.executor.staged_text = Some(text);
    let result = shard.run(&whole, id, time, batch)?;
    let keeps_parts = shard.executor.staged_text.take().is_none();
    if !is_postponed(&result) {
        shard.staging.remove(&command.tenant, commit, keeps_parts, batch);
    }
    Ok(result)
}

/// The text of a commit that has a write, if all of its parts have arrived. Reads only the
/// first part, so the hash is the one that the router has computed.
fn text(
    staging: &Staging,
    tenant: &str,
    commit: &StageCommit,
) -> Result<Option<UploadedText>, StateError> {
    let Some((id, known)) = staging.complete(tenant, commit) else { return Ok(None) };
    let (Some(number), Ok(hash)) = (known.text, commit.hash.as_ref().try_into()) else {
        return Ok(None);
    };
    let start = staging.read_part(&id, known, 0, UploadedText::start_of)?;
    // The cast is safe, because a length is at most SCROLL_MAX.
    let rows = TextRows::uploaded(number, commit.length as u32);
    Ok(Some(UploadedText { rows, hash: Some(u128::from_be_bytes(hash)), start }))
}

/// Whether a part of a staged text is valid. The text must be too long for read operations, and
/// the part must have exactly the expected size. Unless it belongs to a file, the part must be
/// UTF-8, except for characters that are split between it and its neighbours.
pub(crate) fn is_part_of_text(part: &StagePart) -> bool {
    let part_bytes = UPLOADED_PIECE_BYTES as u64;
    let left = part.length.saturating_sub(u64::from(part.part) * part_bytes);
    let sizes = (WHOLE_MAX + 1..=SCROLL_MAX).contains(&part.length)
        && u64::from(part.parts) == part.length.div_ceil(part_bytes)
        && left > 0
        && part.bytes.len() as u64 == left.min(part_bytes);
    let continues = |byte: &&u8| part.part > 0 && **byte & 0xC0 == 0x80;
    let own = &part.bytes[part.bytes.iter().take(3).take_while(continues).count()..];
    let is_cut = |error: std::str::Utf8Error| error.error_len().is_none() && left > part_bytes;
    sizes && (part.is_file || str::from_utf8(own).err().is_none_or(is_cut))
}

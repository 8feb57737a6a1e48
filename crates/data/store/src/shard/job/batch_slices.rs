//! Divides the operations of a command into steps. A step names bytes of the encoded command, which
//! every replica has, so no text goes through the log twice.

use std::collections::VecDeque;

use bytes::Bytes;
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use ranch_proto::command::OPS_FIELD;
use ranch_proto::job::{change_work, step_text_bytes, step_work};
use ranch_proto::schema::step_plan::Action;
use ranch_proto::schema::{LongOp, Op, Span, op::Kind};
use ranch_proto::stage::TEXT_FIELD;
use xxhash_rust::xxh3::xxh3_128;

use crate::scrolls::batch_scrolls::UploadedText;

pub(super) struct Slice {
    pub(super) action: Action,
    /// The cursor after the step.
    pub(super) offset: u64,
    pub(super) work: u64,
}

/// The steps after the cursor `offset`. `None` if `ops` are not those of the encoded command.
///
/// The cursor is the end of an operation. Within a long operation, it is the operation's start plus
/// the bytes of its text that have been stored.
pub(super) fn divide(encoded: &[u8], ops: &[Op], offset: u64) -> Option<VecDeque<Slice>> {
    let spans = fields(encoded, Span { start: 0, end: encoded.len() as u64 }, OPS_FIELD)?;
    let mut slices = VecDeque::new();
    for (op, (span, value)) in ops.iter().zip(spans).filter(|(_, (span, _))| span.end > offset) {
        if span.start < offset || is_long(op) {
            let (_, text) = fields(encoded, value, TEXT_FIELD)?.pop()?;
            slices.extend(long_slices(op, span, text, offset.saturating_sub(span.start)));
            continue;
        }
        let added = change_work(op.phext.len() + op.coordinate.len(), op.text.len() as u64);
        match slices.back_mut() {
            Some(Slice { action: Action::Ops(ops), offset, work })
                if *work + added <= step_work() =>
            {
                (ops.end, *offset, *work) = (span.end, span.end, *work + added);
            }
            _ => {
                slices.push_back(Slice {
                    action: Action::Ops(span),
                    offset: span.end,
                    work: added,
                });
            }
        }
    }
    Some(slices)
}

/// A text that is not valid stays with its operation, which is then refused.
fn is_long(op: &Op) -> bool {
    op.text.len() as u64 > step_text_bytes()
        && matches!(op.kind(), Kind::Write | Kind::Append)
        && (op.is_file() || str::from_utf8(&op.text).is_ok())
}

/// The steps of the long operation at `span`, of whose `text` the first bytes are `stored`.
fn long_slices(op: &Op, span: Span, text: Span, stored: u64) -> Vec<Slice> {
    let long = LongOp {
        op: Some(detached(&Op { text: UploadedText::start_of(&op.text), ..op.clone() })),
        text: Some(text),
        hash: Bytes::copy_from_slice(&xxh3_128(&op.text).to_be_bytes()),
        piece: None,
    };
    let slice = |piece: Option<Span>| Slice {
        action: Action::LongOp(Box::new(LongOp { piece, ..long.clone() })),
        offset: piece.map_or(span.end, |piece| span.start + piece.end - text.start),
        work: change_work(0, piece.map_or(0, |piece| piece.end - piece.start)),
    };
    let starts = (text.start + stored..text.end).step_by(step_text_bytes() as usize);
    let pieces = starts.map(|start| Span { start, end: text.end.min(start + step_text_bytes()) });
    pieces.map(Some).chain([None]).map(slice).collect()
}

/// The length-delimited fields with this number in a message, each with and without its header.
fn fields(encoded: &[u8], message: Span, number: u32) -> Option<Vec<(Span, Span)>> {
    let mut rest = encoded.get(message.start as usize..message.end as usize)?;
    let position = |rest: &[u8]| message.end - rest.len() as u64;
    let mut found = Vec::new();
    while !rest.is_empty() {
        let start = position(rest);
        let (tag, wire_type) = decode_key(&mut rest).ok()?;
        let value = rest;
        skip_field(wire_type, tag, &mut rest, DecodeContext::default()).ok()?;
        if tag == number {
            let (end, length) = (position(rest), prost::decode_length_delimiter(value).ok()?);
            found.push((Span { start, end }, Span { start: end - length as u64, end }));
        }
    }
    Some(found)
}

/// A copy of a small message that does not keep the whole encoded command in memory.
pub(super) fn detached<M: Message + Default + Clone>(message: &M) -> M {
    M::decode(&message.encode_to_vec()[..]).unwrap_or_else(|_| message.clone())
}

//! Staging of commands that are too large for one log entry.
//!
//! The router splits the encoded command into parts and sends each as a small command of its own. A
//! commit, which contains the hash of all parts, then executes the staged command. Parts can be
//! repeated and arrive in any order. The commit has the request id of the original command, so
//! retries return the first result.

use std::mem::take;

use bytes::Bytes;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use xxhash_rust::xxh3::Xxh3;

use crate::command::{OPS_FIELD, Tenure};
use crate::schema::{HeldSpans, Op, StageCommit, StagePart};
use crate::spans::Spans;
use crate::{Command, CommandKind};

/// Maximum size of a command that is not staged, in bytes. A log entry with two such commands does
/// not exceed 1 MiB.
pub const COMMAND_BYTES_MAX: usize = 512 << 10;
/// Size of all parts except the last one, in bytes. Leaves room for the other fields of the
/// command.
pub const STAGE_PIECE_BYTES: usize = COMMAND_BYTES_MAX - 1024;
/// Maximum size of a staged command, in bytes. Has room for the largest scroll and for the largest
/// batch.
pub const STAGED_BYTES_MAX: u64 = 80 << 20;
/// Maximum number of parts of a staged command.
pub const STAGE_PARTS_MAX: u32 = STAGED_BYTES_MAX.div_ceil(STAGE_PIECE_BYTES as u64) as u32;
/// The number of the field `Op.text`.
pub const TEXT_FIELD: u32 = 4;

/// A command that is split into parts.
#[derive(Clone, Debug)]
pub struct CommandParts {
    request_id: Bytes,
    tenant: String,
    tenure: Tenure,
    /// The encoded command, in which large texts are segments of their own.
    segments: Vec<Bytes>,
    length: usize,
    hash: Bytes,
    operations: u32,
    spans: HeldSpans,
}

impl CommandParts {
    /// Encodes a command without copying its large texts.
    #[must_use]
    pub fn new(command: Command) -> Self {
        let (request_id, tenant) = (command.request_id.clone(), command.tenant.clone());
        let tenure = Tenure { generation: command.tenure.generation, ..Tenure::default() };
        let operations = command.ops().len() as u32;
        let spans = Spans::of_ops(command.ops()).to_wire();
        let segments = encode(command);
        let mut hasher = Xxh3::new();
        for segment in &segments {
            hasher.update(segment);
        }
        let hash = Bytes::copy_from_slice(&hasher.digest128().to_be_bytes());
        let length = segments.iter().map(Bytes::len).sum();
        Self { request_id, tenant, tenure, segments, length, hash, operations, spans }
    }

    /// The number of parts.
    #[must_use]
    pub fn parts(&self) -> u32 {
        // Fits, because 2^32 parts would be 2 PiB.
        self.length.div_ceil(STAGE_PIECE_BYTES) as u32
    }

    /// The size of the encoded command, in bytes.
    #[must_use]
    pub fn length(&self) -> u64 {
        self.length as u64
    }

    /// The command that stages a part, under a request id of its own.
    #[must_use]
    pub fn part(&self, part: u32) -> Command {
        let stage = StagePart {
            upload: self.request_id.clone(),
            part,
            parts: self.parts(),
            length: self.length(),
            bytes: self.bytes_of(part),
            ..StagePart::default()
        };
        let kind = CommandKind::Stage(Box::new(stage));
        Command { tenure: self.tenure, ..Command::request(&self.tenant, kind) }
    }

    fn bytes_of(&self, part: u32) -> Bytes {
        let (mut skip, mut bytes) = (part as usize * STAGE_PIECE_BYTES, Vec::new());
        for segment in &self.segments {
            let rest = segment.get(skip..).unwrap_or_default();
            if bytes.is_empty() && rest.len() >= STAGE_PIECE_BYTES {
                return segment.slice(skip..skip + STAGE_PIECE_BYTES);
            }
            skip = skip.saturating_sub(segment.len());
            bytes.extend_from_slice(&rest[..rest.len().min(STAGE_PIECE_BYTES - bytes.len())]);
        }
        bytes.into()
    }

    /// The command that executes the staged command.
    #[must_use]
    pub fn commit(&self) -> Command {
        let commit = StageCommit {
            upload: self.request_id.clone(),
            parts: self.parts(),
            length: self.length(),
            hash: self.hash.clone(),
            write: None,
            operations: self.operations,
            spans: Some(self.spans.clone()),
        };
        Command {
            request_id: self.request_id.clone(),
            tenant: self.tenant.clone(),
            tenure: self.tenure,
            kind: CommandKind::Commit(Box::new(commit)),
            ..Command::default()
        }
    }
}

/// The bytes of `command.encode_to_vec()`, in segments. Fields are encoded in the order of their
/// numbers, so a message can be encoded in three steps: before, at and after one field.
fn encode(mut command: Command) -> Vec<Bytes> {
    let begin_field = |field, length: usize, out: &mut Vec<u8>| {
        encode_key(field, WireType::LengthDelimited, out);
        encode_varint(length as u64, out);
    };
    let (request_id, tenant) = (take(&mut command.request_id), take(&mut command.tenant));
    let mut out = Command { request_id, tenant, ..Command::default() }.encode_to_vec();
    let mut segments = Vec::new();
    for mut op in command.take_ops() {
        begin_field(OPS_FIELD, op.encoded_len(), &mut out);
        if op.text.len() >= STAGE_PIECE_BYTES {
            let (phext, coordinate) = (take(&mut op.phext), take(&mut op.coordinate));
            let address = Op { kind: take(&mut op.kind), phext, coordinate, ..Op::default() };
            out.extend(address.encode_to_vec());
            begin_field(TEXT_FIELD, op.text.len(), &mut out);
            segments.extend([take(&mut out).into(), take(&mut op.text)]);
        }
        out.extend(op.encode_to_vec());
    }
    out.extend(command.encode_to_vec());
    segments.push(out.into());
    segments
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh3::xxh3_128;

    use super::*;

    fn command(bytes: usize) -> Command {
        let text = vec![b'x'; bytes].into();
        let op = Op { kind: 2, phext: "p".into(), text, if_revision: Some(0), ..Op::default() };
        let request_id = Bytes::from_static(&[7; 16]);
        Command { request_id, ..Command::independent("t".repeat(63), vec![op]) }
    }

    #[test]
    fn parts_fit_into_an_entry_and_add_up_to_the_command() {
        for bytes in [0, STAGE_PIECE_BYTES - 100, STAGE_PIECE_BYTES, 3 * STAGE_PIECE_BYTES + 1] {
            let cut = CommandParts::new(command(bytes));
            let mut whole = Vec::new();
            for part in 0..cut.parts() {
                let staged = cut.part(part);
                assert!(staged.encoded_len() <= COMMAND_BYTES_MAX);
                let CommandKind::Stage(stage) = staged.kind else { panic!("not a part") };
                assert_eq!((stage.part, stage.parts), (part, cut.parts()));
                whole.extend_from_slice(&stage.bytes);
            }
            assert_eq!(whole, command(bytes).encode_to_vec());
            let CommandKind::Commit(commit) = cut.commit().kind else { panic!("not a commit") };
            assert_eq!(commit.length, whole.len() as u64);
            assert_eq!(commit.hash, xxh3_128(&whole).to_be_bytes().to_vec());
        }
    }

    #[test]
    fn a_command_with_the_largest_scroll_can_be_staged() {
        let cut = CommandParts::new(command(crate::sizes::SCROLL_MAX as usize));
        assert!(cut.length() < STAGED_BYTES_MAX && cut.parts() < STAGE_PARTS_MAX);
    }
}

//! The remembered answer to a command: everything except the texts that it read.
//!
//! ```text
//! outcome = count u32, then per op: status u8 revision u64 bytes u32      big-endian
//! ```
//! 0x80 is added to the status of a deletion that cannot be undone.

use ranch_proto::schema::OpResult;

use crate::db::apply::request_ids::{Answer, Size};

/// The answer to one operation, without its text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OpOutcome {
    status: u8,
    revision: u64,
    bytes: u32,
}

/// The answers to a command's operations. Most commands have one, which then needs no allocation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    One(OpOutcome),
    Many(Box<[OpOutcome]>),
}

/// What a request id and the outcome of a single operation count towards the window, in bytes.
const COMMAND_BYTES: usize = 96;
const OP_BYTES: usize = 13;
const IS_FINAL: u8 = 0x80;

impl OpOutcome {
    fn of(result: &OpResult) -> Self {
        // Statuses are small numbers, and an operation changes one scroll, which is below 4 GiB.
        let status = u8::try_from(result.status).unwrap_or_default();
        let status = if result.is_final { status | IS_FINAL } else { status };
        Self { status, revision: result.revision, bytes: result.bytes as u32 }
    }

    /// The answer as it was first given, without its text.
    pub(super) fn result(self) -> OpResult {
        OpResult {
            status: (self.status & !IS_FINAL).into(),
            is_final: self.status & IS_FINAL != 0,
            revision: self.revision,
            bytes: self.bytes.into(),
            ..OpResult::default()
        }
    }
}

impl Outcome {
    pub(crate) fn of(results: &[OpResult]) -> Self {
        match results {
            [only] => Self::One(OpOutcome::of(only)),
            many => Self::Many(many.iter().map(OpOutcome::of).collect()),
        }
    }

    pub(super) fn ops(&self) -> &[OpOutcome] {
        match self {
            Self::One(only) => std::slice::from_ref(only),
            Self::Many(many) => many,
        }
    }
}

impl Answer for Outcome {
    const HAS_STAMP: bool = true;

    fn size(&self) -> Size {
        let heap_bytes = match self {
            Self::One(_) => 0,
            Self::Many(many) => size_of_val(&**many),
        };
        Size { ops: self.ops().len(), bytes: COMMAND_BYTES + heap_bytes }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        let ops = self.ops();
        // The cast is safe, because a command has at most 10,000 operations.
        out.extend_from_slice(&(ops.len() as u32).to_be_bytes());
        for op in ops {
            out.push(op.status);
            out.extend_from_slice(&op.revision.to_be_bytes());
            out.extend_from_slice(&op.bytes.to_be_bytes());
        }
    }

    fn decode(row: &mut &[u8]) -> Option<Self> {
        let (count, rest) = row.split_first_chunk()?;
        let count = u32::from_be_bytes(*count) as usize;
        let (ops, rest) = rest.split_at_checked(count.checked_mul(OP_BYTES)?)?;
        *row = rest;
        let mut ops = ops.as_chunks::<OP_BYTES>().0.iter().map(decode_op);
        if count == 1 {
            return ops.next().map(Self::One);
        }
        Some(Self::Many(ops.collect()))
    }
}

fn decode_op(bytes: &[u8; OP_BYTES]) -> OpOutcome {
    let (status, numbers) = (bytes[0], &bytes[1..]);
    let number = |bytes: &[u8]| bytes.iter().fold(0, |high, &low| high << 8 | u64::from(low));
    let (revision, bytes) = (number(&numbers[..8]), number(&numbers[8..]) as u32);
    OpOutcome { status, revision, bytes }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outcomes_match_the_golden_bytes() {
        let result = OpResult { status: 1, revision: 0x0102, bytes: 3, ..OpResult::default() };
        let bytes = [0, 0, 0, 1, 1, 0, 0, 0, 0, 0, 0, 1, 2, 0, 0, 0, 3];
        let outcome = Outcome::of(std::slice::from_ref(&result));
        let mut row = Vec::new();
        outcome.encode(&mut row);
        assert_eq!(row, bytes);
        let mut rest = row.as_slice();
        assert_eq!(Outcome::decode(&mut rest), Some(outcome.clone()));
        assert!(rest.is_empty());
        assert_eq!(outcome.ops()[0].result(), result);
        assert_eq!(Outcome::decode(&mut &row[..16]), None);
    }

    #[test]
    fn outcomes_of_any_number_of_operations_are_decoded() {
        for count in [0, 2, 50] {
            let results: Vec<_> = (0..count)
                .map(|revision| OpResult { status: 2, revision, bytes: 9, ..OpResult::default() })
                .collect();
            let mut row = Vec::new();
            Outcome::of(&results).encode(&mut row);
            let outcome = Outcome::decode(&mut row.as_slice()).unwrap();
            assert_eq!(outcome.ops().iter().map(|op| op.result()).collect::<Vec<_>>(), results);
        }
    }
}

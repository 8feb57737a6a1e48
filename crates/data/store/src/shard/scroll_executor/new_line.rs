//! The line break with which an append begins a new line.

use ranch_proto::schema::{Op, op::Kind};
use ranch_proto::sizes::{CHUNK_BYTES, INLINE_MAX};

use super::ScrollExecutor;
use crate::error::StateError;

impl ScrollExecutor {
    /// What an operation must put between the text of a scroll and its own. The text's last line
    /// break decides between LF and CRLF, if it is within the last [`INLINE_MAX`] bytes.
    pub(super) fn line_break(&mut self, op: &Op, slot: usize) -> Result<&'static [u8], StateError> {
        let is_wanted = op.new_line && op.kind() == Kind::Append;
        if !is_wanted || self.scrolls.meta(slot).is_none_or(|scroll| scroll.is_file) {
            return Ok(b"");
        }
        if self.scrolls.is_in_rows(slot) {
            self.entry_bytes += CHUNK_BYTES as u64;
        }
        if matches!(self.scrolls.end_of_text(&self.pending, slot, 1)?[..], [] | [b'\n']) {
            return Ok(b"");
        }
        let end = self.scrolls.end_of_text(&self.pending, slot, INLINE_MAX)?;
        let last_break = end.iter().rposition(|byte| *byte == b'\n');
        Ok(if last_break.is_some_and(|at| end[..at].ends_with(b"\r")) { b"\r\n" } else { b"\n" })
    }
}

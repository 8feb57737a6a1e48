//! A file that is too large for the memory of a router, as an entry of its own in an archive. The
//! entry is one line of JSON, whose length is known before its bytes are read.

use std::ops::Range;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::{Bytes, BytesMut};
use ranch_proto::schema::Scroll;
use ranch_proto::sizes::parts_of;

use super::line_start;
use crate::forwarding::ForwardError;
use crate::notes::source::Source;

const LINE_END: &str = "\"}\n";

pub(super) struct LargeFile {
    source: Source,
    phext: String,
    scroll: Scroll,
    /// The line up to the bytes of the file, until it is sent.
    start: Option<String>,
    /// The parts that have not been read.
    parts: Range<u32>,
    /// Bytes that are read, but do not fill a group of Base64.
    rest: BytesMut,
    line_bytes: u64,
}

impl LargeFile {
    /// `scroll` comes from a scan, so it has no bytes.
    pub(super) fn new(source: Source, phext: &str, scroll: Scroll) -> Result<Self, ForwardError> {
        let start = line_start(phext, &scroll)? + "\"";
        let line_bytes = (start.len() + LINE_END.len()) as u64 + scroll.length.div_ceil(3) * 4;
        let (phext, parts, rest) = (phext.to_owned(), 0..parts_of(scroll.length), BytesMut::new());
        Ok(Self { source, phext, scroll, start: Some(start), parts, rest, line_bytes })
    }

    pub(super) fn line_bytes(&self) -> u64 {
        self.line_bytes
    }

    /// The next piece of the line, and whether it is the last one.
    pub(super) async fn next(&mut self) -> Result<(Bytes, bool), ForwardError> {
        let mut piece = self.start.take().unwrap_or_default();
        let Some(part) = self.parts.next() else {
            BASE64_STANDARD.encode_string(&self.rest, &mut piece);
            return Ok(((piece + LINE_END).into(), true));
        };
        let bytes = self.source.part(&self.phext, &self.scroll, part).await?;
        self.rest.extend_from_slice(&bytes.ok_or(ForwardError::HistoryDropped)?);
        BASE64_STANDARD.encode_string(self.rest.split_to(self.rest.len() / 3 * 3), &mut piece);
        Ok((piece.into(), false))
    }
}

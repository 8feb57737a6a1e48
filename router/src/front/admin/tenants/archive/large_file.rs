//! A file that is too large for the memory of a router, as an entry of its own in an archive. The
//! entry is one line of JSON, whose length is known before its bytes are read.

use std::ops::Range;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::{Bytes, BytesMut};
use ranch_proto::schema::{GetScroll, Scroll};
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
    /// The current version of a file; `None` if it has been deleted. Fails if it has become a text,
    /// so that the client downloads the archive again.
    pub(super) async fn open(source: Source, get: GetScroll) -> Result<Option<Self>, ForwardError> {
        let GetScroll { phext, coordinate } = get.clone();
        let Some(scroll) = source.scroll(get).await?.0 else { return Ok(None) };
        if !scroll.is_file() {
            return Err(ForwardError::Unavailable);
        }
        let mut scroll = Scroll { coordinate, ..scroll };
        let start = line_start(&phext, &scroll)? + "\"";
        let line_bytes = (start.len() + LINE_END.len()) as u64 + scroll.length.div_ceil(3) * 4;
        // The reply has the first part.
        let parts = u32::from(scroll.text.is_some())..parts_of(scroll.length);
        let rest = scroll.text.take().map_or_default(BytesMut::from);
        Ok(Some(Self { source, phext, scroll, start: Some(start), parts, rest, line_bytes }))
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

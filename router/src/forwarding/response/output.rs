//! A piece of a response that refers to large texts instead of copying them. Such texts are sent,
//! and escaped for JSON, piece by piece, because escaping can make a text six times as long.

use std::collections::VecDeque;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures_util::{Stream, TryStreamExt, stream};
use http::HeaderValue;
use serde::Serialize;

use crate::forwarding::ForwardError;
use crate::http::response::{self, BodyError, Pieces, Response};

/// Size up to which texts are copied into an output at once, in bytes.
const COPIED_BYTES_MAX: usize = 256 << 10;
/// Bytes of a text that are escaped at a time.
const PIECE_BYTES: usize = 64 << 10;
/// Bytes that are encoded in Base64 at a time. A multiple of 3 needs no padding.
const ENCODED_BYTES: usize = PIECE_BYTES / 4 * 3;

/// Iterates over the pieces to send.
#[derive(Clone, Debug, Default)]
pub struct Output {
    segments: VecDeque<Segment>,
    /// The bytes after the last segment.
    tail: Vec<u8>,
    /// Bytes in `segments` before they are escaped.
    segment_bytes: usize,
}

#[derive(Clone, Debug)]
enum Segment {
    Plain(Bytes),
    /// The contents of a JSON string, not escaped yet.
    Unescaped(Bytes),
    /// Bytes that are not encoded in Base64 yet.
    Unencoded(Bytes),
}

impl Output {
    /// Bytes that have been added.
    pub fn size(&self) -> usize {
        self.segment_bytes + self.tail.len()
    }

    pub fn push(&mut self, byte: u8) {
        self.tail.push(byte);
    }

    pub fn extend_from_slice(&mut self, bytes: &[u8]) {
        self.tail.extend_from_slice(bytes);
    }

    /// Adds a small value as JSON.
    pub fn json(&mut self, value: &impl Serialize) -> Result<(), ForwardError> {
        serde_json::to_writer(&mut self.tail, value).map_err(|_| ForwardError::InvalidReply)
    }

    /// Adds a text as it is, without a copy.
    pub fn text(&mut self, text: Bytes) {
        self.add(text, Segment::Plain);
    }

    /// Adds a text as a JSON string.
    ///
    /// # Errors
    /// [`ForwardError::InvalidReply`] if it is not UTF-8; for a large text, when it is sent.
    pub fn json_string(&mut self, text: Option<&Bytes>) -> Result<(), ForwardError> {
        self.push(b'"');
        match text {
            Some(text) if self.size() + text.len() > COPIED_BYTES_MAX => {
                self.add(text.clone(), Segment::Unescaped);
            }
            Some(text) => escape(text, &mut self.tail)?,
            None => {}
        }
        self.push(b'"');
        Ok(())
    }

    /// Adds bytes as a JSON string in Base64.
    pub fn json_base64(&mut self, bytes: Bytes) {
        self.push(b'"');
        if self.size() + bytes.len() > COPIED_BYTES_MAX {
            self.add(bytes, Segment::Unencoded);
        } else {
            self.extend_from_slice(BASE64_STANDARD.encode(bytes).as_bytes());
        }
        self.push(b'"');
    }

    /// A 200 with this output as its whole body. A streamed one also has the output as an
    /// extension, from which its [hash](crate::forwarding::request::body_hash) can be computed.
    pub fn into_response(self, content_type: HeaderValue) -> Response {
        if self.segments.is_empty() {
            return response::of(content_type, Bytes::from(self.tail));
        }
        let mut response =
            response::pieces(content_type, self.clone().followed_by(stream::empty()));
        response.extensions_mut().insert(self);
        response
    }

    /// Streams the pieces of this output and then of the outputs in `rest`. Each output is
    /// requested only after the previous one has been dropped.
    pub fn followed_by(
        self,
        rest: impl Stream<Item = Result<Self, ForwardError>> + Send + 'static,
    ) -> Pieces {
        let outputs = futures_util::StreamExt::chain(stream::iter([Ok(self)]), rest);
        Box::pin(outputs.map_ok(stream::iter).try_flatten().map_err(BodyError::from))
    }

    fn add(&mut self, text: Bytes, segment: fn(Bytes) -> Segment) {
        self.segment_bytes += self.tail.len() + text.len();
        self.segments.push_back(Segment::Plain(std::mem::take(&mut self.tail).into()));
        self.segments.push_back(segment(text));
    }
}

impl Iterator for Output {
    type Item = Result<Bytes, ForwardError>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut piece = Vec::new();
        while piece.len() < PIECE_BYTES {
            let is_finished = match self.segments.front_mut() {
                None => {
                    piece.append(&mut self.tail);
                    break;
                }
                Some(Segment::Plain(text)) => {
                    piece.extend_from_slice(&text.split_to(piece_end(text)));
                    text.is_empty()
                }
                Some(Segment::Unescaped(text)) => {
                    if let Err(error) = escape(&text.split_to(piece_end(text)), &mut piece) {
                        return Some(Err(error));
                    }
                    text.is_empty()
                }
                Some(Segment::Unencoded(bytes)) => {
                    let next = bytes.split_to(bytes.len().min(ENCODED_BYTES));
                    piece.extend_from_slice(BASE64_STANDARD.encode(next).as_bytes());
                    bytes.is_empty()
                }
            };
            if is_finished {
                self.segments.pop_front();
            }
        }
        (!piece.is_empty()).then(|| Ok(piece.into()))
    }
}

/// The length of the next piece of a text, which ends between characters.
fn piece_end(text: &[u8]) -> usize {
    let begins_character = |at: &usize| text.get(*at).is_none_or(|byte| byte & 0xC0 != 0x80);
    let end = (PIECE_BYTES..PIECE_BYTES + 4).find(begins_character);
    end.unwrap_or(PIECE_BYTES).min(text.len())
}

/// Appends the contents of a JSON string.
fn escape(text: &[u8], out: &mut Vec<u8>) -> Result<(), ForwardError> {
    let text = std::str::from_utf8(text).map_err(|_| ForwardError::InvalidReply)?;
    let opening_quote = out.len();
    serde_json::to_writer(&mut *out, text).map_err(|_| ForwardError::InvalidReply)?;
    out.pop();
    out.remove(opening_quote);
    Ok(())
}

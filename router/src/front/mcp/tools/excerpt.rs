//! Splits texts into parts that fit into a response. Only the rows that contain a part are read.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use ranch_proto::Coordinate;
use ranch_proto::schema::{Change, GetScroll, Scroll, get_version::At};
use ranch_proto::sizes::PIECE_BYTES;
use rmcp::model::ContentBlock;
use serde::Serialize;

use super::super::RESULT_BYTES_MAX;
use super::ToolError;
use crate::forwarding::{ApiError, Call, Caller, ForwardError};
use crate::http::date;
use crate::notes::history::{self, Part};
use crate::notes::scrolls::ScrollAddress;
use crate::notes::source::Source;
use crate::notes::{expiry, pages};

/// Maximum attempts to read a part of a text that keeps changing.
const ATTEMPTS: u32 = 8;
/// Maximum size of a file in a response, in bytes. Encoded, it stays below 5 MB, the largest
/// picture that common models accept.
const FILE_BYTES_MAX: u64 = 3_700_000;
const NOT_SHOWN: &str = "(This is a file, not a text. read_scroll shows only pictures in PNG, \
    JPEG, GIF or WebP of up to 3.7 MB.)";

/// A part of a scroll's text, with the properties of the scroll. A file has only properties.
pub struct Excerpt {
    pub text: String,
    properties: Properties,
}

#[derive(Serialize)]
struct Properties {
    phext: String,
    coordinate: String,
    revision: u64,
    modified: String,
    bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    media_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl_s: Option<u64>,
    next: Option<String>,
}

/// A position in the text of one revision, printed as `REVISION:OFFSET`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Position {
    revision: u64,
    offset: u64,
}

impl Position {
    fn parse(text: &str) -> Option<Self> {
        let (revision, offset) = text.split_once(':')?;
        Some(Self { revision: revision.parse().ok()?, offset: offset.parse().ok()? })
    }
}

impl Excerpt {
    /// Reads the first part of a text, or the one at `after`. `None` if there is no scroll.
    pub async fn read(
        call: &Call<'_>,
        caller: &Caller,
        address: &ScrollAddress,
        after: Option<&str>,
    ) -> Result<Option<Self>, ToolError> {
        let source = Source::new(call, caller)?.with_files();
        let after = after.map(|after| Position::parse(after).ok_or(ToolError::After));
        let after = after.transpose()?;
        for _ in 0..ATTEMPTS {
            let get = GetScroll { phext: address.phext.clone(), coordinate: address.key() };
            let Some(scroll) = source.scroll(get).await?.0 else { return Ok(None) };
            if after.is_some_and(|after| after.revision != scroll.revision) {
                return Err(ToolError::ChangedBetweenParts);
            }
            if scroll.is_file() {
                return Self::new(&address.phext, &scroll, scroll.length, &[]).map(Some);
            }
            let from = after.map_or(0, |after| after.offset);
            if from > scroll.length {
                return Err(ToolError::After);
            }
            if let Some(bytes) = bytes_at(&source, &address.phext, &scroll, from).await? {
                return Self::new(&address.phext, &scroll, from, &bytes).map(Some);
            }
        }
        Err(ForwardError::Unavailable.into())
    }

    /// Reads the first part of the text that a scroll had at a revision, or the one at `after`.
    pub async fn read_version(
        call: &Call<'_>,
        caller: &Caller,
        address: &ScrollAddress,
        revision: u64,
        after: Option<&str>,
    ) -> Result<Self, ToolError> {
        let first = Position { revision, offset: 0 };
        let from = after.map_or(Some(first), Position::parse).ok_or(ToolError::After)?;
        let mut bytes = Vec::new();
        loop {
            let at = from.offset + bytes.len() as u64;
            let number = u32::try_from(at / PIECE_BYTES as u64).map_err(|_| ToolError::After)?;
            let moment = At::Revision(from.revision);
            let part = history::part(call, caller, address, moment, number).await?;
            let media_type = part.version.media_type().unwrap_or_default().to_owned();
            let Part { version: Change { revision, modified_ms, length, .. }, text, .. } = part;
            let coordinate = address.coordinate.to_key().into();
            let scroll = Scroll {
                coordinate,
                revision,
                modified_ms,
                length,
                media_type,
                ..Scroll::default()
            };
            if scroll.is_file() {
                return Self::new(&address.phext, &scroll, length, &[]);
            }
            let left = length.checked_sub(from.offset).ok_or(ToolError::After)?;
            let missing = left.min(RESULT_BYTES_MAX as u64) as usize - bytes.len();
            let found = text.get(at as usize % PIECE_BYTES..).unwrap_or_default();
            if found.is_empty() && missing > 0 {
                return Err(ForwardError::InvalidReply.into());
            }
            bytes.extend_from_slice(&found[..found.len().min(missing)]);
            if found.len() >= missing {
                return Self::new(&address.phext, &scroll, from.offset, &bytes);
            }
        }
    }

    fn new(phext: &str, scroll: &Scroll, from: u64, bytes: &[u8]) -> Result<Self, ToolError> {
        // The last character may be incomplete.
        let text = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        let until = from + text.len() as u64;
        if text.is_empty() && until < scroll.length {
            return Err(ToolError::After);
        }
        let coordinate: Coordinate = pages::coordinate(scroll)?;
        let next = (until < scroll.length).then(|| format!("{}:{until}", scroll.revision));
        let properties = Properties {
            phext: phext.to_owned(),
            coordinate: coordinate.to_string(),
            revision: scroll.revision,
            modified: date::rfc3339(scroll.modified_ms),
            bytes: scroll.length,
            media_type: scroll.is_file().then(|| scroll.media_type.clone()),
            ttl_s: expiry::ttl_s(scroll.ttl_ms),
            next,
        };
        Ok(Self { text: text.to_owned(), properties })
    }

    /// The `after` with which the text continues.
    pub fn next(&self) -> Option<&str> {
        self.properties.next.as_deref()
    }

    /// The media type, if the scroll is a file.
    pub fn media_type(&self) -> Option<&str> {
        self.properties.media_type.as_deref()
    }

    /// Reads a file, and encodes it in Base64; `None` if it is too large for a response.
    pub async fn base64(
        &self,
        call: &Call<'_>,
        caller: &Caller,
        address: &ScrollAddress,
    ) -> Result<Option<String>, ApiError> {
        let Properties { revision, bytes: length, .. } = self.properties;
        if length > FILE_BYTES_MAX {
            return Ok(None);
        }
        // The bytes are in memory three times: as they are, encoded, and in the response.
        let _share = call.app.budget.text(caller.owner(), 4 * length).await?;
        let first = history::part(call, caller, address, At::Revision(revision), 0).await?;
        let bytes = history::complete(call, caller, first).await?.text;
        let encode = move || BASE64_STANDARD.encode(bytes);
        Ok(Some(call.app.budget.compute(caller.owner(), length as usize, encode).await?))
    }

    /// The properties as JSON, and the text as it is, so that agents can copy passages from it.
    pub fn into_content(self) -> Vec<ContentBlock> {
        // Serializing fails only for maps with non-string keys, and there are none.
        let properties = serde_json::to_string(&self.properties).unwrap_or_default();
        let text = match self.properties {
            Properties { media_type: None, .. } => self.text,
            Properties { bytes: 0, .. } => "(The file is empty.)".to_owned(),
            _ => NOT_SHOWN.to_owned(),
        };
        vec![ContentBlock::text(properties), ContentBlock::text(text)]
    }
}

/// Bytes of a text from an offset on, at most [`RESULT_BYTES_MAX`]; `None` if the scroll has
/// another revision by now.
async fn bytes_at(
    source: &Source,
    phext: &str,
    scroll: &Scroll,
    from: u64,
) -> Result<Option<Vec<u8>>, ForwardError> {
    let length = (scroll.length - from).min(RESULT_BYTES_MAX as u64) as usize;
    let mut bytes = Vec::with_capacity(length);
    while bytes.len() < length {
        let at = from as usize + bytes.len();
        let (part, start) = match &scroll.text {
            Some(first) if at < first.len() => (first.clone(), at),
            _ => {
                let part = source.part(phext, scroll, (at / PIECE_BYTES) as u32).await?;
                let Some(part) = part else { return Ok(None) };
                (part, at % PIECE_BYTES)
            }
        };
        let missing = length - bytes.len();
        let found = part.get(start..).filter(|rest| !rest.is_empty());
        let found = found.ok_or(ForwardError::InvalidReply)?;
        bytes.extend_from_slice(&found[..found.len().min(missing)]);
    }
    Ok(Some(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_are_a_revision_and_an_offset() {
        assert_eq!(Position::parse("17:40000"), Some(Position { revision: 17, offset: 40_000 }));
        for bad in ["", "17", "17:", ":1", "a:1", "17:-1"] {
            assert_eq!(Position::parse(bad), None, "{bad}");
        }
    }
}

//! Files: scrolls with a media type, which may be empty or hold any bytes.
//!
//! A shard sends the bytes of a file only if the request asks for files, as those of
//! [`Source::with_files`] do. So code that knows only texts never receives other bytes.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use http::header::{HeaderName, HeaderValue};
use ranch_proto::schema::get_version::At;
use ranch_proto::schema::{self, GetScroll, ListParts, Scroll, read_reply, read_request};
use ranch_proto::sizes::PIECE_BYTES;
use ranch_proto::{Coordinate, ScrollType, media_type};
use xxhash_rust::xxh3::xxh3_128;

use crate::forwarding::{ApiError, Call, Caller, ForwardError};
use crate::http::SMALL_BYTES;
use crate::http::response::Response;
use crate::notes::error::FileError;
use crate::notes::followed::FollowedVersion;
use crate::notes::history::{self, Part};
use crate::notes::scrolls::ScrollAddress;
use crate::notes::source::Source;
use crate::notes::version_info;

/// The media type of a file. Responses about texts lack it.
const MEDIA_TYPE: HeaderName = HeaderName::from_static("x-ranch-media-type");
/// Parts in flight for which a download always has memory.
const IN_FLIGHT: usize = 2;
/// Parts in flight from a nearby replica if there is spare memory. With fewer, the replica idles
/// while the router writes to the client.
const NEARBY_MAX: usize = 4;

/// Parses the media type in a parameter or header.
pub fn parse_type(field: &'static str, given: &str) -> Result<String, ApiError> {
    let expected = "a media type like image/png, of at most 255 characters and without a comma";
    media_type::parse(given).ok_or(ApiError::BadParameter { field, expected })
}

/// The media type of a new file: the given one, or that of its extension.
///
/// # Errors
/// If the coordinate is numeric. These scrolls make up the text of their phext.
pub fn type_at(coordinate: &Coordinate, given: Option<String>) -> Result<String, ApiError> {
    if coordinate.is_numeric() {
        return Err(FileError::FileAtCoordinate.into());
    }
    let of_path = || media_type::of_path(&coordinate.name()).unwrap_or(media_type::UNKNOWN);
    Ok(given.unwrap_or_else(|| of_path().to_owned()))
}

/// Checks the size of a new file.
pub fn check_size(length: u64, limit: u64) -> Result<(), ApiError> {
    if length > limit { Err(ApiError::ScrollTooLarge { limit }) } else { Ok(()) }
}

/// Adds the media type to a response about one scroll, if that is a file.
pub fn add_header(response: &mut Response, scroll_type: ScrollType<'_>) {
    if let Some(Ok(value)) = scroll_type.media_type().map(HeaderValue::from_str) {
        response.headers_mut().insert(MEDIA_TYPE, value);
    }
}

/// One version of a text or a file, of which at most the first part has been read.
#[derive(Clone)]
pub struct Download {
    source: Source,
    /// Differs from the requested phext for a version from before a move.
    pub phext: String,
    pub scroll: Scroll,
    /// Applied index of a stale read.
    pub applied: Option<u64>,
}

impl Download {
    /// Finds the current version, or the one at a revision or time.
    pub async fn open(
        call: &Call<'_>,
        caller: &Caller,
        address: &ScrollAddress,
        at: Option<At>,
    ) -> Result<Self, ApiError> {
        let source = Source::new(call, caller)?.with_files();
        if let Some(at) = at {
            return Ok(Self::of_version(
                source,
                history::part(call, caller, address, at, 0).await?,
            ));
        }
        let phext = address.phext.clone();
        let get = GetScroll { phext: phext.clone(), coordinate: address.key() };
        let (scroll, applied) = source.scroll(get).await?;
        let none = || ApiError::NoScroll { coordinate: address.coordinate.to_string(), applied };
        Ok(Self { source, phext, scroll: scroll.ok_or_else(none)?, applied })
    }

    /// The version of which `first` is the first part.
    pub fn of_version(source: Source, first: Part) -> Self {
        let Part { address, version, text, parts } = first;
        let mut scroll = Scroll {
            coordinate: address.key(),
            revision: version.revision,
            modified_ms: version.modified_ms,
            length: version.length,
            media_type: version.media_type().unwrap_or_default().to_owned(),
            attributes: Some(version_info::attributes(&version)),
            hash: version.hash,
            ..Scroll::default()
        };
        if scroll.hash.is_empty() && parts <= 1 {
            scroll.hash = Bytes::copy_from_slice(&xxh3_128(&text).to_be_bytes());
        }
        scroll.text = Some(text);
        Self { source, phext: address.phext, scroll, applied: None }
    }

    /// Some consecutive stored parts without their bytes, and the position of the first one, which
    /// contains `offset`. There are none if that byte is in no part, such as an appended one.
    pub async fn stored_parts(
        &self,
        offset: u64,
    ) -> Result<(u64, Vec<schema::Part>), ForwardError> {
        let (phext, coordinate) = (self.phext.clone(), self.scroll.coordinate.clone());
        let list = ListParts { phext, coordinate, revision: self.scroll.revision, offset };
        let leader = self.source.clone().pinned(self.scroll.revision);
        let Some(read_reply::Kind::Parts(page)) =
            leader.ask(read_request::Kind::Parts(list)).await?.0
        else {
            return Err(ForwardError::InvalidReply);
        };
        let first =
            page.parts.first().map(|part| page.offset..page.offset + u64::from(part.length));
        if first.is_some_and(|first| !first.contains(&offset)) {
            return Err(ForwardError::InvalidReply);
        }
        Ok((page.offset, page.parts))
    }

    /// All bytes, if they are too few to count towards the tenant's share of the memory.
    pub fn small(&self) -> Option<Bytes> {
        let length = self.scroll.length;
        self.scroll.text.clone().filter(|all| all.len() as u64 == length && length <= SMALL_BYTES)
    }

    /// Streams a range that lies within the scroll. Only the parts that overlap it are read, and
    /// the memory does not depend on its length. The stream continues if the scroll is moved. It
    /// fails if the version is replaced meanwhile and the history has no room for it.
    pub async fn read(
        self,
        range: Range<u64>,
    ) -> Result<BoxStream<'static, Result<Bytes, ForwardError>>, ForwardError> {
        let Self { source, phext, mut scroll, .. } = self;
        let part_bytes = PIECE_BYTES as u64;
        // One more part is being sent.
        let memory = scroll.length.min((IN_FLIGHT as u64 + 1) * part_bytes);
        let mut first = scroll.text.take().filter(|_| range.start < part_bytes);
        let version = Arc::new(FollowedVersion::new(source.clone(), phext, &scroll));
        // Its other fields would keep the buffer of the first part alive.
        drop(scroll);
        let share = if let Some(share) = source.budget().try_text(source.owner(), memory) {
            share
        } else {
            first = None;
            source.budget().text(source.owner(), memory).await?
        };
        let Range { start, end } = range;
        let within_range = move |number: u64, part: &Bytes| {
            let offset = number * part_bytes;
            let wanted =
                start.saturating_sub(offset) as usize..(end - offset).min(part_bytes) as usize;
            (wanted.end <= part.len()).then(|| part.slice(wanted)).ok_or(ForwardError::InvalidReply)
        };
        let mut numbers = start / part_bytes..end.div_ceil(part_bytes);
        let first = first.and_then(|part| Some(within_range(numbers.next()?, &part)));
        let reads = stream::iter(numbers).map(move |number| {
            let _held = &share;
            let version = Arc::clone(&version);
            async move { within_range(number, &version.part(number as u32).await?) }
        });
        let reserve = source.budget().spare(source.owner(), PIECE_BYTES);
        let window = Source::window(IN_FLIGHT).with_nearby_max(NEARBY_MAX);
        let rest = window.run_reserving(reserve, reads);
        Ok(stream::iter(first).chain(rest).boxed())
    }
}

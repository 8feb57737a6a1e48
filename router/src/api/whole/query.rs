//! `query`: the scrolls in a range of coordinates and at a set of coordinates, as JSON, in order.
//! The response contains every coordinate of the set, with an empty text if there is no scroll.
//!
//! The error messages are SQ's. Unlike in SQ, coordinates can be named, and written in any form.

use std::iter::Peekable;

use bytes::Bytes;
use futures_util::future::try_join_all;
use futures_util::stream;
use ranch_proto::coordinate::CoordinateError;
use ranch_proto::schema::{GetScroll, ScanScrolls, Scroll};
use ranch_proto::{Coordinate, Shards};

use crate::api::pages::{self, Pages};
use crate::api::source::Source;
use crate::api::whole::listing;
use crate::api::whole::text::PIECE_BYTES;
use crate::api::{Call, scrolls};
use crate::auth::Caller;
use crate::error::ApiError;
use crate::forward::ForwardError;
use crate::http::body::Incoming;
use crate::http::params::Query;
use crate::http::response::{self, JSON, Response};
use crate::large::Share;

/// Maximum bytes of a set.
const SET_BYTES_MAX: u64 = 16 << 20;
/// Bytes of a range that are read at once. Its end is found only by reading past it.
const PAGE_BYTES: u32 = 256 << 10;
/// Scrolls of a set that are read at once.
const SCROLLS_AT_ONCE: usize = 16;
/// Maximum characters of a request that an error quotes.
const QUOTED_MAX: usize = 80;

/// The set is `set`, or the body if that is absent.
pub async fn respond<S: Shards>(
    call: &Call<'_, S>,
    caller: &Caller,
    phext: String,
    body: Incoming,
) -> Result<Response, ApiError> {
    let body = listing::text(call, body, SET_BYTES_MAX).await?;
    let wanted = QueryParameters::parse(call.query, &body, scrolls::has_exact_paths(call))?;
    let source = Source::new(call, caller)?;
    let mut results = Results {
        source,
        applied: None,
        phext,
        set: wanted.set.into_iter().peekable(),
        range: wanted.range.map(|(from, to)| RangeScan { from, to, pages: None }),
        left: wanted.limit,
        stage: Stage::Begin,
        share: None,
    };
    // The first chunk is made before the status is decided.
    let first = results.next().await?;
    let applied = results.applied;
    let pieces = stream::try_unfold((first, results), |(first, mut results)| async move {
        let piece = if first.is_some() { first } else { results.next().await? };
        Ok(piece.map(|piece| (piece, (None, results))))
    });
    let mut response = response::pieces(JSON, Box::pin(pieces));
    scrolls::mark_stale(&mut response, applied);
    Ok(response)
}

/// The parameters of a query.
#[derive(Debug, PartialEq, Eq)]
struct QueryParameters {
    range: Option<(Coordinate, Coordinate)>,
    /// Sorted and without duplicates.
    set: Vec<Coordinate>,
    limit: Option<u64>,
}

impl QueryParameters {
    fn parse(query: &Query<'_>, body: &str, exact_paths: bool) -> Result<Self, ApiError> {
        let given = |name| query.get(name).map(str::trim).filter(|value| !value.is_empty());
        let range = match (given("from"), given("to")) {
            (Some(from), Some(to)) => Some(range(from, to, exact_paths)?),
            (None, None) => None,
            _ => return Err(bad("a range needs both 'from' and 'to'".to_owned())),
        };
        let set = set(given("set").unwrap_or(body), exact_paths)?;
        if range.is_none() && set.is_empty() {
            let reason = "query needs a range (from + to) or a set of coordinates";
            return Err(bad(reason.to_owned()));
        }
        let limit = given("limit")
            .map(|text| text.parse().map_err(|_| bad(format!("invalid limit: {}", quoted(text)))));
        Ok(Self { range, set, limit: limit.transpose()? })
    }
}

/// Parses the coordinate under which a scroll is stored.
fn stored(text: &str, exact_paths: bool) -> Result<Coordinate, CoordinateError> {
    scrolls::stored(Coordinate::parse(text)?, exact_paths)
}

fn range(from: &str, to: &str, exact_paths: bool) -> Result<(Coordinate, Coordinate), ApiError> {
    let end = |name, text| {
        let reason = || bad(format!("invalid '{name}' coordinate: {}", quoted(text)));
        stored(text, exact_paths).map_err(|_| reason())
    };
    let (first, last) = (end("from", from)?, end("to", to)?);
    if first > last {
        let (from, to) = (quoted(from), quoted(to));
        return Err(bad(format!("'from' ({from}) is after 'to' ({to})")));
    }
    Ok((first, last))
}

/// Parses a set: coordinates separated by commas, line breaks or semicolons.
fn set(text: &str, exact_paths: bool) -> Result<Vec<Coordinate>, ApiError> {
    let mut set = Vec::new();
    for item in text.split([',', '\n']).map(str::trim).filter(|item| !item.is_empty()) {
        // A semicolon separates coordinates, as in SQ, or the arms of one coordinate.
        if let Ok(whole @ (Coordinate::Numeric(_) | Coordinate::Named(_))) = Coordinate::parse(item)
        {
            set.push(whole);
            continue;
        }
        let parts = item.split(';').map(str::trim).filter(|part| !part.is_empty());
        let parts: Result<Vec<_>, _> =
            parts.map(|part| stored(part, exact_paths).map_err(|_| part)).collect();
        match (parts, stored(item, exact_paths)) {
            (Ok(parts), _) => set.extend(parts),
            (Err(_), Ok(whole)) => set.push(whole),
            (Err(part), Err(_)) => {
                return Err(bad(format!("invalid coordinate in set: {}", quoted(part))));
            }
        }
    }
    set.sort_unstable();
    set.dedup();
    Ok(set)
}

fn bad(reason: String) -> ApiError {
    ApiError::BadQuery { reason }
}

/// Quotes client input, truncated and on one line.
fn quoted(text: &str) -> String {
    let mut quoted = String::new();
    for (index, character) in text.chars().enumerate() {
        match character {
            _ if index == QUOTED_MAX => return quoted + "…",
            control if control.is_control() => quoted.extend(control.escape_default()),
            other => quoted.push(other),
        }
    }
    quoted
}

/// A range that is being read.
struct RangeScan<S> {
    from: Coordinate,
    to: Coordinate,
    /// `None` before the first scroll.
    pages: Option<Pages<S>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Begin,
    First,
    Others,
    Ended,
}

/// A response that is being sent.
struct Results<S> {
    source: Source<S>,
    /// Applied index of the first of several stale reads.
    applied: Option<u64>,
    phext: String,
    /// The rest of the set.
    set: Peekable<std::vec::IntoIter<Coordinate>>,
    /// The range, until its end.
    range: Option<RangeScan<S>>,
    /// Maximum results still to be returned; `None` for no limit.
    left: Option<u64>,
    stage: Stage,
    /// Memory for a large text of the previous chunk, which has been sent when the next is
    /// requested.
    share: Option<Share>,
}

impl<S: Shards> Results<S> {
    /// The next chunk; `None` at the end.
    async fn next(&mut self) -> Result<Option<Bytes>, ForwardError> {
        self.share = None;
        let mut out = Vec::new();
        if self.stage == Stage::Begin {
            out.push(b'[');
            self.stage = Stage::First;
        }
        while out.len() < PIECE_BYTES && self.stage != Stage::Ended {
            let before = self.before_range();
            if self.left == Some(0) || (before.is_empty() && self.range.is_none()) {
                out.push(b']');
                self.stage = Stage::Ended;
            } else if before.is_empty() {
                self.write_range(&mut out).await?;
            } else {
                self.write_coordinates(before, &mut out).await?;
            }
        }
        Ok((!out.is_empty()).then(|| out.into()))
    }

    /// Some coordinates of the set that precede the rest of the range.
    fn before_range(&mut self) -> Vec<Coordinate> {
        let most = self.left.unwrap_or(u64::MAX).min(SCROLLS_AT_ONCE as u64) as usize;
        let from = self
            .range
            .as_ref()
            .filter(|range_scan| range_scan.pages.is_none())
            .map(|range_scan| &range_scan.from);
        if self.range.is_some() && from.is_none() {
            return Vec::new();
        }
        let mut before = Vec::new();
        while before.len() < most
            && let Some(next) = self.set.next_if(|next| from.is_none_or(|from| next < from))
        {
            before.push(next);
        }
        before
    }

    /// Writes results for some coordinates of the set.
    async fn write_coordinates(
        &mut self,
        coordinates: Vec<Coordinate>,
        out: &mut Vec<u8>,
    ) -> Result<(), ForwardError> {
        let scrolls = self.scrolls(&coordinates).await?;
        let mut left = coordinates.into_iter().zip(scrolls);
        while let Some((coordinate, scroll)) = left.next() {
            let large = scroll.as_ref().is_some_and(|scroll| scroll.parts > 0);
            let scroll = self.whole(scroll).await?;
            self.write_result(&coordinate, scroll.as_ref(), out)?;
            if large {
                // One large text is enough for a chunk. The others are read again later.
                let others = left.map(|(coordinate, _)| coordinate);
                let set = std::mem::replace(&mut self.set, Vec::new().into_iter().peekable());
                self.set = others.chain(set).collect::<Vec<_>>().into_iter().peekable();
                return Ok(());
            }
        }
        Ok(())
    }

    /// Reads the rest of a large scroll, whose memory is held until the next chunk.
    async fn whole(&mut self, scroll: Option<Scroll>) -> Result<Option<Scroll>, ForwardError> {
        match scroll {
            Some(scroll) if scroll.parts > 0 => {
                let whole = self.source.whole(&self.phext, scroll).await?;
                Ok(whole.map(|whole| {
                    self.share = whole.share;
                    whole.scroll
                }))
            }
            small => Ok(small),
        }
    }

    /// Reads the scrolls at some coordinates concurrently.
    async fn scrolls(
        &mut self,
        coordinates: &[Coordinate],
    ) -> Result<Vec<Option<Scroll>>, ForwardError> {
        let mut reads = Vec::with_capacity(coordinates.len());
        for coordinate in coordinates {
            let phext = self.phext.clone();
            let get = GetScroll { phext, coordinate: coordinate.to_key().into() };
            let source = self.source.clone();
            reads.push(async move { source.scroll(get).await });
        }
        let mut scrolls = Vec::with_capacity(coordinates.len());
        for (scroll, applied) in try_join_all(reads).await? {
            self.applied = self.applied.or(applied);
            scrolls.push(scroll);
        }
        Ok(scrolls)
    }

    /// Writes a part of the range, and the coordinates of the set in it.
    async fn write_range(&mut self, out: &mut Vec<u8>) -> Result<(), ForwardError> {
        let Some(mut range_scan) = self.range.take() else { return Ok(()) };
        let (scrolls, mut ended) = if let Some(pages) = &mut range_scan.pages {
            let page = pages.next().await?;
            (page.scrolls, page.last)
        } else {
            range_scan.pages = Some(self.pages(&range_scan));
            let first = self.scrolls(std::slice::from_ref(&range_scan.from)).await?;
            let first = self.whole(first.into_iter().flatten().next()).await?;
            (first.into_iter().collect(), range_scan.from == range_scan.to)
        };
        for scroll in scrolls {
            let coordinate = pages::coordinate(&scroll)?;
            if coordinate > range_scan.to {
                ended = true;
                break;
            }
            self.write_missing(|listed| *listed < coordinate, out)?;
            self.set.next_if_eq(&coordinate);
            self.write_result(&coordinate, Some(&scroll), out)?;
        }
        if ended {
            self.write_missing(|listed| *listed <= range_scan.to, out)?;
        } else {
            self.range = Some(range_scan);
        }
        Ok(())
    }

    /// The scrolls after the first one of a range, and few beyond its end.
    fn pages(&self, range_scan: &RangeScan<S>) -> Pages<S> {
        let scan = ScanScrolls {
            phext: self.phext.clone(),
            after: range_scan.from.to_key().into(),
            pattern: common(&range_scan.from, &range_scan.to),
            numeric_only: range_scan.to.is_numeric(),
            max_bytes: PAGE_BYTES,
            texts: true,
            ..ScanScrolls::default()
        };
        self.source.pages(scan, self.left)
    }

    /// Writes results for coordinates of the set without a scroll.
    fn write_missing(
        &mut self,
        wanted: impl Fn(&Coordinate) -> bool,
        out: &mut Vec<u8>,
    ) -> Result<(), ForwardError> {
        while let Some(coordinate) = self.set.next_if(&wanted) {
            self.write_result(&coordinate, None, out)?;
        }
        Ok(())
    }

    /// Writes one result, unless the limit is reached.
    fn write_result(
        &mut self,
        coordinate: &Coordinate,
        scroll: Option<&Scroll>,
        out: &mut Vec<u8>,
    ) -> Result<(), ForwardError> {
        match &mut self.left {
            Some(0) => return Ok(()),
            Some(left) => *left -= 1,
            None => {}
        }
        if self.stage == Stage::Others {
            out.push(b',');
        }
        self.stage = Stage::Others;
        let text = scroll.and_then(|scroll| scroll.text.as_deref()).unwrap_or_default();
        let text = std::str::from_utf8(text).map_err(|_| ForwardError::InvalidReply)?;
        let coordinate = serde_json::Value::from(coordinate.to_string());
        out.extend_from_slice(format!("{{\"coordinate\":{coordinate},\"scroll\":").as_bytes());
        serde_json::to_writer(&mut *out, text).map_err(|_| ForwardError::InvalidReply)?;
        out.push(b'}');
        Ok(())
    }
}

/// The pattern of the leading components that both ends of a range share; empty if there are none.
fn common(from: &Coordinate, to: &Coordinate) -> String {
    let (Some(from), Some(to)) = (from.numeric(), to.numeric()) else { return String::new() };
    let same = from.iter().zip(to).take_while(|(from, to)| *from == to).map(|(from, _)| from);
    let mut pattern = String::new();
    for (index, component) in same.enumerate() {
        match index {
            0 => {}
            3 | 6 => pattern.push('/'),
            _ => pattern.push('.'),
        }
        pattern.push_str(&component.to_string());
    }
    pattern
}

#[cfg(test)]
mod tests;

//! `query`: the scrolls in a range of coordinates and at a set of coordinates, as JSON, in order.
//! The response contains every coordinate of the set, with an empty text if there is no scroll.
//! It omits files.
//!
//! The error messages are SQ's. Unlike in SQ, coordinates can be named, and written in any form.

use std::collections::VecDeque;

use futures_util::stream;
use ranch_proto::Coordinate;
use ranch_proto::schema::{GetScroll, ScanScrolls, Scroll};

use crate::forwarding::request::body::BodyLimit;
use crate::forwarding::request::params::Query;
use crate::forwarding::response::output::Output;
use crate::forwarding::{ApiError, Call, Caller, ForwardError};
use crate::front::sq::whole::fetch::{BYTES_AT_ONCE, SCROLLS_AT_ONCE};
use crate::front::sq::whole::listing;
use crate::http::body::Incoming;
use crate::http::response::{self, JSON, Response};
use crate::notes::pages::{self, Pages};
use crate::notes::phext_text::PIECE_BYTES;
use crate::notes::source::Source;

/// Maximum coordinates in a set, and maximum named ones among them.
const SET_MAX: usize = 1_000_000;
const NAMED_MAX: usize = 100_000;
/// Parsed, a short name takes up to 128 times its length in memory.
const LIMIT: BodyLimit =
    BodyLimit { bytes: 16 << 20, memory: |length| 2 * length + (128 * length).min(112 << 20) };
/// Maximum characters of a request that an error quotes.
const QUOTED_MAX: usize = 80;

/// The set is `set`, or the body if that is absent.
pub async fn respond(
    call: &Call<'_>,
    caller: &Caller,
    phext: String,
    body: Incoming,
) -> Result<Response, ApiError> {
    let parse = |text: &str| Ok(set(text));
    let (set, share) =
        listing::read(call, caller, body, given(call.query, "set"), LIMIT, parse).await?;
    let wanted = QueryParameters::parse(call.query, set)?;
    let source = Source::new(call, caller)?.in_series();
    let mut results = Results {
        source,
        applied: None,
        phext,
        set: wanted.set.into(),
        range: wanted.range.map(|(from, to)| RangeScan { from, to, pages: None }),
        left: wanted.limit,
        stage: Stage::Begin,
    };
    // The first chunk is made before the status is decided.
    let first = results.next().await?.unwrap_or_default();
    let applied = results.applied;
    let rest = stream::try_unfold(results, |mut results| async move {
        Ok(results.next().await?.map(|output| (output, results)))
    });
    let mut response = response::pieces(JSON, first.followed_by(rest));
    response.body_mut().hold(share);
    response::mark_stale(&mut response, applied);
    Ok(response)
}

fn given<'a>(query: &'a Query<'_>, name: &str) -> Option<&'a str> {
    query.get(name).map(str::trim).filter(|value| !value.is_empty())
}

#[derive(Debug, PartialEq, Eq)]
struct QueryParameters {
    range: Option<(Coordinate, Coordinate)>,
    /// Sorted and without duplicates.
    set: Vec<Coordinate>,
    limit: Option<u64>,
}

impl QueryParameters {
    fn parse(query: &Query<'_>, set: Result<Vec<Coordinate>, ApiError>) -> Result<Self, ApiError> {
        let given = |name| given(query, name);
        let range = match (given("from"), given("to")) {
            (Some(from), Some(to)) => Some(range(from, to)?),
            (None, None) => None,
            _ => return Err(bad("a range needs both 'from' and 'to'".to_owned())),
        };
        let set = set?;
        if range.is_none() && set.is_empty() {
            let reason = "query needs a range (from + to) or a set of coordinates";
            return Err(bad(reason.to_owned()));
        }
        let limit = given("limit")
            .map(|text| text.parse().map_err(|_| bad(format!("invalid limit: {}", quoted(text)))));
        Ok(Self { range, set, limit: limit.transpose()? })
    }
}

fn range(from: &str, to: &str) -> Result<(Coordinate, Coordinate), ApiError> {
    let end = |name, text| {
        let reason = || bad(format!("invalid '{name}' coordinate: {}", quoted(text)));
        Coordinate::parse(text).map_err(|_| reason())
    };
    let (first, last) = (end("from", from)?, end("to", to)?);
    if first > last {
        let (from, to) = (quoted(from), quoted(to));
        return Err(bad(format!("'from' ({from}) is after 'to' ({to})")));
    }
    Ok((first, last))
}

/// Parses a set: coordinates separated by commas, line breaks or semicolons.
fn set(text: &str) -> Result<Vec<Coordinate>, ApiError> {
    let (mut set, mut named) = (Vec::new(), 0);
    let mut add = |coordinate: Coordinate| {
        named += usize::from(!coordinate.is_numeric());
        if named > NAMED_MAX || set.len() == SET_MAX {
            let limit = if named > NAMED_MAX { NAMED_MAX } else { SET_MAX };
            return Err(ApiError::ListTooLong { limit });
        }
        set.push(coordinate);
        Ok(())
    };
    for item in text.split([',', '\n']).map(str::trim).filter(|item| !item.is_empty()) {
        // A semicolon separates coordinates, as in SQ, or the arms of one coordinate.
        if let Ok(whole @ (Coordinate::Numeric(_) | Coordinate::Named(_))) = Coordinate::parse(item)
        {
            add(whole)?;
            continue;
        }
        let parts = item.split(';').map(str::trim).filter(|part| !part.is_empty());
        let invalid = parts.clone().find(|part| Coordinate::parse(part).is_err());
        match (invalid, Coordinate::parse(item)) {
            (None, _) => parts.flat_map(Coordinate::parse).try_for_each(&mut add)?,
            (Some(_), Ok(whole)) => add(whole)?,
            (Some(part), Err(_)) => {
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
struct RangeScan {
    from: Coordinate,
    to: Coordinate,
    /// `None` before the first scroll.
    pages: Option<Pages>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Begin,
    First,
    Others,
    Ended,
}

/// A response that is being sent.
struct Results {
    source: Source,
    /// Applied index of the first of several stale reads.
    applied: Option<u64>,
    phext: String,
    /// The rest of the set.
    set: VecDeque<Coordinate>,
    /// The range, until its end.
    range: Option<RangeScan>,
    /// Maximum results still to be returned; `None` for no limit.
    left: Option<u64>,
    stage: Stage,
}

impl Results {
    /// The next chunk; `None` at the end.
    async fn next(&mut self) -> Result<Option<Output>, ForwardError> {
        let mut out = Output::default();
        if self.stage == Stage::Begin {
            out.push(b'[');
            self.stage = Stage::First;
        }
        while out.size() < PIECE_BYTES && self.stage != Stage::Ended {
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
        Ok((out.size() > 0).then_some(out))
    }

    /// Takes the next coordinates of the set that precede the rest of the range.
    fn before_range(&mut self) -> Vec<Coordinate> {
        let maximum = self.left.unwrap_or(u64::MAX).min(SCROLLS_AT_ONCE as u64) as usize;
        let from = self
            .range
            .as_ref()
            .filter(|range_scan| range_scan.pages.is_none())
            .map(|range_scan| &range_scan.from);
        if self.range.is_some() && from.is_none() {
            return Vec::new();
        }
        let mut before = Vec::new();
        while before.len() < maximum
            && let Some(next) = self.set.pop_front_if(|next| from.is_none_or(|from| *next < *from))
        {
            before.push(next);
        }
        before
    }

    /// Writes results for some coordinates of the set.
    async fn write_coordinates(
        &mut self,
        coordinates: Vec<Coordinate>,
        out: &mut Output,
    ) -> Result<(), ForwardError> {
        let scrolls = self.scrolls(&coordinates).await?;
        let mut left = coordinates.into_iter().zip(scrolls);
        while let Some((coordinate, scroll)) = left.next() {
            let large = scroll.as_ref().is_some_and(|scroll| scroll.parts > 0);
            let scroll = self.whole(scroll).await?;
            self.write_result(&coordinate, scroll.as_ref(), out)?;
            if large {
                // One large text is enough for a chunk. The others are read again later.
                left.rev().for_each(|(coordinate, _)| self.set.push_front(coordinate));
                return Ok(());
            }
        }
        Ok(())
    }

    /// Reads the rest of a large scroll.
    async fn whole(&self, scroll: Option<Scroll>) -> Result<Option<Scroll>, ForwardError> {
        match scroll {
            Some(scroll) if scroll.parts > 0 && !scroll.is_file() => {
                self.source.whole(&self.phext, scroll).await
            }
            small => Ok(small),
        }
    }

    /// Reads the scrolls at some coordinates.
    async fn scrolls(
        &mut self,
        coordinates: &[Coordinate],
    ) -> Result<Vec<Option<Scroll>>, ForwardError> {
        let address = |coordinate: &Coordinate| GetScroll {
            phext: self.phext.clone(),
            coordinate: coordinate.to_key().into(),
        };
        let addresses: Vec<_> = coordinates.iter().map(address).collect();
        let source = self.source.clone().with_files();
        let (scrolls, applied) = source.many(&addresses, BYTES_AT_ONCE).await?;
        self.applied = self.applied.or(applied);
        Ok(scrolls)
    }

    /// Writes a part of the range, and the coordinates of the set in it.
    async fn write_range(&mut self, out: &mut Output) -> Result<(), ForwardError> {
        let Some(mut range_scan) = self.range.take() else { return Ok(()) };
        let (scrolls, mut ended) = if let Some(pages) = &mut range_scan.pages {
            let page = pages.next().await?;
            (page.scrolls, page.last)
        } else {
            range_scan.pages = Some(self.pages(&range_scan));
            let first = match self.scrolls(std::slice::from_ref(&range_scan.from)).await {
                // A range may begin outside the scope of the key.
                Err(ForwardError::OutOfScope) => Vec::new(),
                first => first?,
            };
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
            self.set.pop_front_if(|listed| *listed == coordinate);
            self.write_result(&coordinate, Some(&scroll), out)?;
        }
        if ended {
            self.write_missing(|listed| *listed <= range_scan.to, out)?;
        } else {
            self.range = Some(range_scan);
        }
        Ok(())
    }

    /// The scrolls of a range, except the one at its start. The scan may include a few scrolls
    /// beyond its end.
    fn pages(&self, range_scan: &RangeScan) -> Pages {
        let scan = ScanScrolls {
            phext: self.phext.clone(),
            after: range_scan.from.to_key().into(),
            pattern: common(&range_scan.from, &range_scan.to),
            numeric_only: range_scan.to.is_numeric(),
            texts: true,
            ..ScanScrolls::default()
        };
        self.source.pages(scan, self.left)
    }

    /// Writes results for coordinates of the set without a scroll.
    fn write_missing(
        &mut self,
        wanted: impl Fn(&Coordinate) -> bool,
        out: &mut Output,
    ) -> Result<(), ForwardError> {
        while let Some(coordinate) = self.set.pop_front_if(|listed| wanted(listed)) {
            self.write_result(&coordinate, None, out)?;
        }
        Ok(())
    }

    /// Writes one result, unless the limit is reached.
    fn write_result(
        &mut self,
        coordinate: &Coordinate,
        scroll: Option<&Scroll>,
        out: &mut Output,
    ) -> Result<(), ForwardError> {
        match &mut self.left {
            _ if scroll.is_some_and(Scroll::is_file) => return Ok(()),
            Some(0) => return Ok(()),
            Some(left) => *left -= 1,
            None => {}
        }
        if self.stage == Stage::Others {
            out.push(b',');
        }
        self.stage = Stage::Others;
        let coordinate = serde_json::Value::from(coordinate.to_string());
        out.extend_from_slice(format!("{{\"coordinate\":{coordinate},\"scroll\":").as_bytes());
        out.json_string(scroll.and_then(|scroll| scroll.text.as_ref()))?;
        out.push(b'}');
        Ok(())
    }
}

/// The pattern of the leading components that both ends of a range share; empty if there are none.
fn common(from: &Coordinate, to: &Coordinate) -> String {
    let (Some(from), Some(to)) = (from.numeric(), to.numeric()) else { return String::new() };
    let same = from.iter().zip(to).take_while(|(from, to)| *from == to).map(|(from, _)| from);
    super::pattern_of(same)
}

#[cfg(test)]
mod tests;

//! `query`: the scrolls in a range of coordinates and at a set of coordinates, as JSON, in order.
//! The response contains every coordinate of the set, with an empty text if there is no scroll.
//! It omits files.
//!
//! The error messages are SQ's. Unlike in SQ, coordinates can be named, and written in any form.

use std::collections::VecDeque;

use ranch_proto::Coordinate;
use ranch_proto::schema::{ScanScrolls, Scroll};

use crate::forwarding::request::body::BodyLimit;
use crate::forwarding::request::params::Query;
use crate::forwarding::response::streamed::{self, Streamed};
use crate::forwarding::{ApiError, Call, Caller, ForwardError};
use crate::front::sq::error::SqError;
use crate::front::sq::whole::fetch::{BYTES_AT_ONCE, SCROLLS_AT_ONCE, address};
use crate::front::sq::whole::listing;
use crate::http::body::Incoming;
use crate::http::response::{JSON, Response};
use crate::notes::pages;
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
    let QueryParameters { range, set, limit } = QueryParameters::parse(call.query, set)?;
    let source = Source::new(call, caller)?.in_series();
    let mut response = streamed::respond(JSON, |body| async move {
        let mut results = Results { source, phext, set: set.into(), left: limit, body };
        results.body.write("[");
        if let Some((from, to)) = &range {
            results.write_set(Some(from)).await?;
            results.write_range(from, to).await?;
        }
        results.write_set(None).await?;
        results.body.write("]");
        results.body.send().await;
        Ok(())
    })
    .await?;
    response.body_mut().hold(share);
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
            return Err(SqError::ListTooLong { limit });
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
    SqError::BadQuery { reason }.into()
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

/// A response that is being sent.
struct Results {
    source: Source,
    phext: String,
    /// The rest of the set.
    set: VecDeque<Coordinate>,
    /// Maximum results still to be returned; `None` for no limit.
    left: Option<u64>,
    body: Streamed,
}

impl Results {
    /// Writes the coordinates of the set that precede `end`, or all that are left.
    async fn write_set(&mut self, end: Option<&Coordinate>) -> Result<(), ForwardError> {
        loop {
            let wanted = self.set.partition_point(|listed| end.is_none_or(|end| listed < end));
            let room = self.left.unwrap_or(u64::MAX).min(SCROLLS_AT_ONCE as u64) as usize;
            let coordinates: Vec<_> = self.set.drain(..wanted.min(room)).collect();
            if coordinates.is_empty() {
                return Ok(());
            }
            for (coordinate, scroll) in coordinates.iter().zip(self.read(&coordinates).await?) {
                let scroll = self.whole(scroll).await?;
                self.write(coordinate, scroll.as_ref())?;
                drop(scroll);
                self.body.send_if_full().await;
            }
        }
    }

    /// Writes the scrolls of a range, and the coordinates of the set in it.
    async fn write_range(
        &mut self,
        from: &Coordinate,
        to: &Coordinate,
    ) -> Result<(), ForwardError> {
        if self.left == Some(0) {
            return Ok(());
        }
        // The scan lacks the scroll at the start, and may include a few beyond the end.
        let scan = ScanScrolls {
            phext: self.phext.clone(),
            after: from.to_key().into(),
            pattern: common(from, to),
            numeric_only: to.is_numeric(),
            texts: true,
            ..ScanScrolls::default()
        };
        let mut pages = self.source.pages(scan, if from == to { Some(0) } else { self.left });
        let first = match self.read(std::slice::from_ref(from)).await {
            // A range may begin outside the scope of the key.
            Err(ForwardError::OutOfScope) => None,
            first => first?.pop().flatten(),
        };
        let mut scrolls = Vec::from_iter(self.whole(first).await?);
        'range: loop {
            for scroll in scrolls {
                let coordinate = pages::coordinate(&scroll)?;
                if coordinate > *to {
                    break 'range;
                }
                self.write_missing(|listed| *listed < coordinate)?;
                self.set.pop_front_if(|listed| *listed == coordinate);
                self.write(&coordinate, Some(&scroll))?;
            }
            self.body.send_if_full().await;
            let page = if self.left == Some(0) { None } else { pages.try_next().await? };
            let Some(page) = page else { break };
            scrolls = page.scrolls;
        }
        self.write_missing(|listed| listed <= to)
    }

    async fn read(
        &mut self,
        coordinates: &[Coordinate],
    ) -> Result<Vec<Option<Scroll>>, ForwardError> {
        let addresses: Vec<_> = coordinates.iter().map(|at| address(&self.phext, at)).collect();
        let source = self.source.clone().with_files();
        let (scrolls, applied) = source.many(&addresses, BYTES_AT_ONCE).await?;
        self.body.applied = self.body.applied.or(applied);
        Ok(scrolls)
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

    /// Writes results for coordinates of the set without a scroll.
    fn write_missing(&mut self, wanted: impl Fn(&Coordinate) -> bool) -> Result<(), ForwardError> {
        while let Some(coordinate) = self.set.pop_front_if(|listed| wanted(listed)) {
            self.write(&coordinate, None)?;
        }
        Ok(())
    }

    /// Writes one result, unless the limit is reached.
    fn write(&mut self, at: &Coordinate, scroll: Option<&Scroll>) -> Result<(), ForwardError> {
        match &mut self.left {
            _ if scroll.is_some_and(Scroll::is_file) => return Ok(()),
            Some(0) => return Ok(()),
            Some(left) => *left -= 1,
            None => {}
        }
        super::write_text("coordinate", &at.to_string(), scroll, self.body.element())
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

//! `delta`: the scrolls that differ from a client's list, as phext text, with a marker for each
//! listed scroll that does not exist.
//!
//! The headers of all scrolls are read, page by page, but texts are read only if they are sent, in
//! runs of adjacent scrolls. The headers are read twice: first to determine the size of the
//! response before its first byte, then to create it. So memory holds one page of headers, and
//! texts up to a limit.

use std::collections::VecDeque;
use std::ops::Range;

use async_fn_stream::try_fn_stream;
use bytes::Bytes;
use futures_util::stream::FuturesOrdered;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _};
use ranch_proto::Coordinate;
use ranch_proto::schema::{ScanScrolls, Scroll};

use crate::forwarding::{ApiError, Call, Caller, ForwardError};
use crate::front::sq::whole::listing::{self, Comparison, Listing};
use crate::front::sq::whole::text::{self, Size, Text};
use crate::http::body::Incoming;
use crate::http::response::Response;
use crate::notes::pages::{Page, Pages};
use crate::notes::phext_text::{encode, numeric};
use crate::notes::source::Source;

/// The marker for a listed scroll that does not exist.
const MISSING: Bytes = Bytes::from_static(b"---sq:Scroll-Missing---");
/// Maximum scrolls and bytes of a run, whose texts are read together.
const RUN_SCROLLS: u64 = 256;
const RUN_BYTES: u64 = 512 << 10;
/// Maximum runs in flight, and maximum bytes of several runs in flight.
const RUNS_AT_ONCE: usize = 16;
const BYTES_AT_ONCE: u64 = 2 << 20;

/// Without a list everything differs, so the response is that of `get`.
pub async fn respond(
    call: &Call<'_>,
    caller: &Caller,
    phext: String,
    body: Incoming,
) -> Result<Response, ApiError> {
    let (listing, mut share) =
        listing::read(call, caller, body, None, listing::LIMIT, Listing::parse).await?;
    share.shrink_to(listing.memory_bytes());
    if listing.is_empty() {
        return super::get(call, caller).await;
    }
    let source = Source::new(call, caller)?;
    let all = text::count_all(&source, &phext).await?;
    let scan =
        ScanScrolls { phext, numeric_only: true, hashes: Some(true), ..ScanScrolls::default() };
    let mut headers = source.pages(scan.clone(), None);
    let first = headers.next().await?;

    let mut size = Size::new(call.app.options.export_max_bytes);
    let mut comparison = Comparison::new(listing.clone());
    let add_missing = |size: &mut Size, mut entries: Range<usize>| {
        entries.try_for_each(|entry| size.add(listing.coordinate(entry), MISSING.len() as u64))
    };
    let add = |scroll: &Scroll| {
        let coordinate = numeric(scroll)?;
        let (missing, differs) = comparison.pass(coordinate, checksum(scroll)?);
        add_missing(&mut size, missing)?;
        if differs { size.add(coordinate, scroll.length) } else { Ok(()) }
    };
    let omitted = all.saturating_sub(text::visit_headers(&source, &scan, &first, add).await?);
    add_missing(&mut size, comparison.rest())?;

    let applied = first.applied;
    let pieces = encode(differences(source, scan, listing, first, headers)).boxed();
    let mut response = Text { pieces, omitted, applied }.into_response();
    response.body_mut().hold(share);
    Ok(response)
}

fn checksum(scroll: &Scroll) -> Result<u128, ForwardError> {
    let bytes = <[u8; 16]>::try_from(&scroll.hash[..]).map_err(|_| ForwardError::InvalidReply)?;
    Ok(u128::from_be_bytes(bytes))
}

/// Entries of the list without a scroll, and then neighbouring scrolls whose texts are sent.
#[derive(Default)]
struct Run {
    missing: Range<usize>,
    /// Encoded coordinate after which the scrolls begin.
    after: Bytes,
    /// Encoded coordinate of the last scroll.
    last: Bytes,
    scrolls: u64,
    bytes: u64,
}

/// The second pass: the coordinates and texts to send, in order.
fn differences(
    source: Source,
    scan: ScanScrolls,
    listing: Listing,
    first: Page,
    mut headers: Pages,
) -> impl Stream<Item = Result<([u32; 9], Bytes), ForwardError>> {
    try_fn_stream(|scrolls| async move {
        let mut comparison = Comparison::new(listing.clone());
        let (mut next, mut past) = (Some(first), Bytes::new());
        while let Some(page) = next {
            next = headers.try_next().await?;
            let mut runs = plan(page, &listing, &mut comparison, &mut past)?;
            let (mut reads, mut bytes) = (FuturesOrdered::new(), 0);
            loop {
                while let Some(run) = runs.pop_front_if(|run| {
                    reads.is_empty()
                        || (reads.len() < RUNS_AT_ONCE && bytes + run.bytes <= BYTES_AT_ONCE)
                }) {
                    bytes += run.bytes;
                    reads.push_back(texts(source.clone(), scan.clone(), run));
                }
                let Some((run, found)) = reads.try_next().await? else { break };
                bytes -= run.bytes;
                for entry in run.missing {
                    scrolls.emit((listing.coordinate(entry), MISSING)).await;
                }
                for scroll in found {
                    scrolls.emit((numeric(&scroll)?, scroll.text.unwrap_or_default())).await;
                }
            }
        }
        Ok(())
    })
}

/// The runs for a page of headers. `past` is the encoded coordinate up to which all is planned.
fn plan(
    page: Page,
    listing: &Listing,
    comparison: &mut Comparison,
    past: &mut Bytes,
) -> Result<VecDeque<Run>, ForwardError> {
    // `is_open` is whether the next scroll can extend the last run.
    let (mut runs, mut is_open) = (VecDeque::<Run>::new(), false);
    for scroll in page.scrolls {
        let (missing, differs) = comparison.pass(numeric(&scroll)?, checksum(&scroll)?);
        if let Some(last) = missing.clone().last() {
            // If a scroll is written at this coordinate from now on, it must not be sent after its
            // marker.
            *past = Coordinate::Numeric(listing.coordinate(last)).to_key().into();
        }
        let has_room =
            |run: &Run| run.scrolls < RUN_SCROLLS && run.bytes + scroll.length <= RUN_BYTES;
        if !missing.is_empty() || (differs && !(is_open && runs.back().is_some_and(has_room))) {
            runs.push_back(Run { missing, after: past.clone(), ..Run::default() });
        }
        if let Some(run) = runs.back_mut().filter(|_| differs) {
            run.last = scroll.coordinate.clone();
            run.scrolls += 1;
            run.bytes += scroll.length;
        }
        (is_open, *past) = (differs, scroll.coordinate);
    }
    if page.last {
        runs.push_back(Run { missing: comparison.rest(), ..Run::default() });
    }
    Ok(runs)
}

/// Reads the scrolls of a run with their current texts.
async fn texts(
    source: Source,
    scan: ScanScrolls,
    run: Run,
) -> Result<(Run, Vec<Scroll>), ForwardError> {
    let scan = ScanScrolls { after: run.after.clone(), texts: true, hashes: None, ..scan };
    let (mut pages, mut found) = (source.pages(scan, Some(run.scrolls)), Vec::new());
    while let Some(page) = pages.try_next().await? {
        found.extend(page.scrolls.into_iter().filter(|scroll| scroll.coordinate <= run.last));
    }
    Ok((run, found))
}

//! `delta`: the scrolls that differ from a client's list, as phext text, with a marker for each
//! listed scroll that does not exist.
//!
//! The headers of all scrolls are read, page by page, but texts are read only if they are sent, in
//! runs of adjacent scrolls. The headers are read twice: first to determine the size of the
//! response before its first byte, then to create it. So memory holds one page of headers, and
//! texts up to a limit.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, FuturesOrdered, StreamExt};
use ranch_proto::Coordinate;
use ranch_proto::schema::{ScanScrolls, Scroll};

use crate::forwarding::{ApiError, Call, Caller, ForwardError};
use crate::front::sq::whole::listing::{self, Comparison, Listing};
use crate::front::sq::whole::text::{self, Size};
use crate::http::body::Incoming;
use crate::http::response::{self, Response, TEXT};
use crate::notes::pages::{Page, Pages};
use crate::notes::phext_text::{Writer, numeric};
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
    let mut measure = Measure {
        size: Size::new(call.app.options.export_max_bytes),
        comparison: Comparison::new(listing.clone()),
        listing: listing.clone(),
        scrolls: 0,
    };
    if first.last {
        measure.add(&first)?;
    } else {
        let mut headers = source.pages(scan.clone(), None);
        loop {
            let page = headers.next().await?;
            measure.add(&page)?;
            if page.last {
                break;
            }
        }
    }
    let applied = first.applied;
    let delta = Delta {
        source,
        scan,
        headers,
        page: Some(first),
        plan: Plan::new(listing),
        on_their_way: FuturesOrdered::new(),
        bytes: VecDeque::new(),
        current: NOTHING,
        writer: Writer::new(),
    };
    let pieces = stream::try_unfold(delta, |mut delta| async move {
        Ok(delta.next().await?.map(|piece| (piece, delta)))
    });
    let mut response = response::pieces(TEXT, Box::pin(pieces));
    response.body_mut().hold(share);
    text::mark_omitted(&mut response, all.saturating_sub(measure.scrolls));
    response::mark_stale(&mut response, applied);
    Ok(response)
}

/// The first pass: determines the length of the response.
struct Measure {
    size: Size,
    comparison: Comparison,
    listing: Listing,
    scrolls: u64,
}

impl Measure {
    fn add(&mut self, page: &Page) -> Result<(), ApiError> {
        self.scrolls += page.scrolls.len() as u64;
        for scroll in &page.scrolls {
            let coordinate = numeric(scroll)?;
            let (missing, differs) = self.comparison.pass(coordinate, checksum(scroll)?);
            self.add_missing(missing)?;
            if differs {
                self.size.add(coordinate, scroll.length)?;
            }
        }
        if page.last {
            let rest = self.comparison.rest();
            self.add_missing(rest)?;
        }
        Ok(())
    }

    fn add_missing(&mut self, entries: Range<usize>) -> Result<(), ApiError> {
        let length = MISSING.len() as u64;
        entries.into_iter().try_for_each(|entry| {
            let coordinate = self.listing.coordinate(entry);
            self.size.add(coordinate, length)
        })
    }
}

fn checksum(scroll: &Scroll) -> Result<u128, ForwardError> {
    let bytes = <[u8; 16]>::try_from(&scroll.hash[..]).map_err(|_| ForwardError::InvalidReply)?;
    Ok(u128::from_be_bytes(bytes))
}

/// A part of the response before its texts are read.
enum Segment {
    /// Entries of the list without a scroll.
    Missing(Range<usize>),
    Run(Run),
}

/// Neighbouring scrolls whose texts are sent.
#[derive(Debug, Default, PartialEq, Eq)]
struct Run {
    /// Encoded coordinate after which the run begins.
    after: Bytes,
    /// Encoded coordinate of the last scroll.
    last: Bytes,
    scrolls: u64,
    bytes: u64,
}

/// The second pass: what to send, in order.
struct Plan {
    listing: Listing,
    comparison: Comparison,
    segments: VecDeque<Segment>,
    /// Encoded coordinate up to which everything is planned.
    past: Bytes,
    /// Whether the next scroll can extend the last segment.
    open: bool,
}

impl Plan {
    fn new(listing: Listing) -> Self {
        Self {
            comparison: Comparison::new(listing.clone()),
            listing,
            segments: VecDeque::new(),
            past: Bytes::new(),
            open: false,
        }
    }

    fn add(&mut self, page: Page) -> Result<(), ForwardError> {
        self.open = false;
        for scroll in page.scrolls {
            let checksum = checksum(&scroll)?;
            let (missing, differs) = self.comparison.pass(numeric(&scroll)?, checksum);
            self.add_missing(missing);
            if differs {
                self.add_scroll(&scroll);
            }
            self.open = differs;
            self.past = scroll.coordinate;
        }
        if page.last {
            let rest = self.comparison.rest();
            self.add_missing(rest);
        }
        Ok(())
    }

    fn add_missing(&mut self, entries: Range<usize>) {
        if let Some(last) = entries.clone().last() {
            // If a scroll is written at this coordinate from now on, it must not be sent after its
            // marker.
            self.past = Coordinate::Numeric(self.listing.coordinate(last)).to_key().into();
            self.open = false;
            self.segments.push_back(Segment::Missing(entries));
        }
    }

    fn add_scroll(&mut self, scroll: &Scroll) {
        match self.segments.back_mut() {
            Some(Segment::Run(run))
                if self.open
                    && run.scrolls < RUN_SCROLLS
                    && run.bytes + scroll.length <= RUN_BYTES =>
            {
                run.last = scroll.coordinate.clone();
                run.scrolls += 1;
                run.bytes += scroll.length;
            }
            _ => self.segments.push_back(Segment::Run(Run {
                after: self.past.clone(),
                last: scroll.coordinate.clone(),
                scrolls: 1,
                bytes: scroll.length,
            })),
        }
    }
}

/// A segment with its texts.
enum Part {
    Missing(Range<usize>),
    Scrolls(std::vec::IntoIter<Scroll>),
}

const NOTHING: Part = Part::Missing(0..0);

/// A response that is being sent.
struct Delta {
    source: Source,
    scan: ScanScrolls,
    headers: Pages,
    /// The page of headers to plan next; `None` after the last.
    page: Option<Page>,
    plan: Plan,
    on_their_way: FuturesOrdered<BoxFuture<'static, Result<Part, ForwardError>>>,
    /// The size of each segment in `on_their_way`, in bytes.
    bytes: VecDeque<u64>,
    current: Part,
    writer: Writer,
}

impl Delta {
    /// The next chunk; `None` at the end.
    ///
    /// # Errors
    /// If something cannot be read. The response is incomplete then, and must be aborted.
    async fn next(&mut self) -> Result<Option<Bytes>, ForwardError> {
        let mut out = Vec::new();
        loop {
            if self.writer.advance(&mut out) {
                return Ok(Some(out.into()));
            }
            if let Some((coordinate, text)) = self.current_scroll()? {
                self.writer.put(coordinate, text)?;
            } else if !self.fetch().await? {
                return Ok((!out.is_empty()).then(|| out.into()));
            }
        }
    }

    fn current_scroll(&mut self) -> Result<Option<([u32; 9], Bytes)>, ForwardError> {
        Ok(match &mut self.current {
            Part::Missing(entries) => {
                entries.next().map(|entry| (self.plan.listing.coordinate(entry), MISSING))
            }
            Part::Scrolls(scrolls) => match scrolls.next() {
                Some(scroll) => Some((numeric(&scroll)?, scroll.text.unwrap_or_default())),
                None => None,
            },
        })
    }

    /// Makes the next segment the current one; false if there is none.
    async fn fetch(&mut self) -> Result<bool, ForwardError> {
        // The previous segment is written. The next one may need its memory.
        self.current = NOTHING;
        loop {
            self.prefetch();
            if let Some(part) = self.on_their_way.next().await {
                self.bytes.pop_front();
                self.current = part?;
                return Ok(true);
            }
            let Some(page) = self.page.take() else { return Ok(false) };
            if !page.last {
                self.page = Some(self.headers.next().await?);
            }
            self.plan.add(page)?;
        }
    }

    /// Requests planned segments, as many as may be in flight.
    fn prefetch(&mut self) {
        while let Some(segment) = self.plan.segments.front() {
            let bytes = match segment {
                Segment::Missing(_) => 0,
                Segment::Run(run) => run.bytes,
            };
            let all = self.bytes.iter().sum::<u64>() + bytes;
            let waiting = self.on_their_way.len();
            if waiting > 0 && (waiting >= RUNS_AT_ONCE || all > BYTES_AT_ONCE) {
                return;
            }
            self.bytes.push_back(bytes);
            match self.plan.segments.pop_front() {
                Some(Segment::Run(run)) => {
                    let (source, scan) = (self.source.clone(), self.scan.clone());
                    self.on_their_way.push_back(Box::pin(texts(source, scan, run)));
                }
                Some(Segment::Missing(entries)) => {
                    let part = Ok(Part::Missing(entries));
                    self.on_their_way.push_back(Box::pin(std::future::ready(part)));
                }
                None => {}
            }
        }
    }
}

/// Reads the scrolls of a run with their current texts.
async fn texts(source: Source, scan: ScanScrolls, run: Run) -> Result<Part, ForwardError> {
    let scan = ScanScrolls { after: run.after, texts: true, hashes: None, ..scan };
    let mut pages = source.pages(scan, Some(run.scrolls));
    let mut found = Vec::new();
    loop {
        let page = pages.next().await?;
        found.extend(page.scrolls.into_iter().filter(|scroll| scroll.coordinate <= run.last));
        if page.last {
            return Ok(Part::Scrolls(found.into_iter()));
        }
    }
}

//! Phext text as a stream. Delimiters are counted before anything is sent, because one distant
//! coordinate can need gigabytes of them. They are generated in small runs while sending.
//!
//! Phext text cannot represent named coordinates and paths. A response says how many it omits.

use async_fn_stream::try_fn_stream;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, TryStreamExt as _};
use http::header::{HeaderName, HeaderValue};
use ranch_proto::phext::delimiters_between;
use ranch_proto::schema::{CountScrolls, ListPhexts, ScanScrolls, Scroll};

use crate::forwarding::{ApiError, Call, Caller, ForwardError};
use crate::front::sq::error::SqError;
use crate::http::response::{self, BodyError, Response, TEXT};
use crate::notes::pages::Page;
use crate::notes::phext_text::{encode, numeric};
use crate::notes::scroll_counts;
use crate::notes::source::Source;

/// Phext text whose size has been checked.
pub struct Text {
    /// After an error, the text is incomplete, and must be aborted.
    pub pieces: BoxStream<'static, Result<Bytes, ForwardError>>,
    /// Number of scrolls that the text cannot represent.
    pub omitted: u64,
    /// Applied index of a stale read.
    pub applied: Option<u64>,
}

impl Text {
    pub fn into_response(self) -> Response {
        let mut response = response::pieces(TEXT, self.pieces.map_err(BodyError::from).boxed());
        mark_omitted(&mut response, self.omitted);
        response::mark_stale(&mut response, self.applied);
        response
    }
}

/// Number of scrolls that the response omits.
const OMITTED: HeaderName = HeaderName::from_static("x-ranch-omitted");

/// Number of scrolls in a phext, including those that phext text cannot represent.
pub(super) async fn count_all(source: &Source, phext: &str) -> Result<u64, ForwardError> {
    if source.is_scoped() || source.at().is_some() {
        // Shards keep no totals of scopes or of earlier revisions.
        let request = CountScrolls { phext: phext.to_owned(), ..CountScrolls::default() };
        let counts = scroll_counts::count(source, request, 1).await?;
        return Ok(counts.list.first().map_or(0, |count| count.scrolls));
    }
    let list = ListPhexts { name: phext.to_owned(), limit: 1, ..ListPhexts::default() };
    Ok(source.phexts(list).await?.0.phexts.first().map_or(0, |info| info.scrolls))
}

pub(super) fn mark_omitted(response: &mut Response, omitted: u64) {
    if omitted > 0 {
        response.headers_mut().insert(OMITTED, HeaderValue::from(omitted));
    }
}

/// Checks the size of a phext's text and opens it.
///
/// # Errors
/// [`SqError::ExportTooLarge`] above the limit.
pub async fn open(call: &Call<'_>, caller: &Caller, phext: String) -> Result<Text, ApiError> {
    let source = Source::as_of(call, caller).await?;
    // Counted first, so that scrolls written meanwhile do not count as omitted.
    let all = count_all(&source, &phext).await?;
    let scan = ScanScrolls { phext, numeric_only: true, texts: true, ..ScanScrolls::default() };
    let mut pages = source.pages(scan.clone(), None);
    let first = pages.next().await?;
    let mut size = Size::new(call.app.options.export_max_bytes);
    let add = |scroll: &Scroll| size.add(numeric(scroll)?, scroll.length);
    let omitted = all.saturating_sub(visit_headers(&source, &scan, &first, add).await?);
    let applied = first.applied;
    let scrolls = try_fn_stream(|scrolls| async move {
        let mut next = Some(first);
        while let Some(page) = next {
            for scroll in page.scrolls {
                scrolls.emit((numeric(&scroll)?, scroll.text.unwrap_or_default())).await;
            }
            next = pages.try_next().await?;
        }
        Ok(())
    });
    Ok(Text { pieces: encode(scrolls).boxed(), omitted, applied })
}

/// Visits all scrolls of a scan, and returns their number. Unless they are all on the scan's
/// `first` page, it reads their headers again.
pub(super) async fn visit_headers(
    source: &Source,
    scan: &ScanScrolls,
    first: &Page,
    mut visit: impl FnMut(&Scroll) -> Result<(), ApiError>,
) -> Result<u64, ApiError> {
    if first.last {
        return first.scrolls.iter().try_for_each(visit).map(|()| first.scrolls.len() as u64);
    }
    let mut headers = source.pages(ScanScrolls { texts: false, ..scan.clone() }, None);
    let mut count = 0;
    while let Some(page) = headers.try_next().await? {
        page.scrolls.iter().try_for_each(&mut visit)?;
        count += page.scrolls.len() as u64;
    }
    Ok(count)
}

/// The size of a text so far.
pub(super) struct Size {
    limit: u64,
    bytes: u64,
    at: [u32; 9],
}

impl Size {
    /// The size of an empty text, which may grow to `limit` bytes.
    pub fn new(limit: u64) -> Self {
        Self { limit, bytes: 0, at: [1; 9] }
    }

    /// Adds a scroll of `length` bytes that comes after the previous ones.
    pub fn add(&mut self, coordinate: [u32; 9], length: u64) -> Result<(), ApiError> {
        self.bytes += delimiters_between(self.at, coordinate) + length;
        self.at = coordinate;
        if self.bytes > self.limit {
            return Err(SqError::ExportTooLarge { limit: self.limit }.into());
        }
        Ok(())
    }
}

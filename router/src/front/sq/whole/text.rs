//! Phext text as a stream. Delimiters are counted before anything is sent, because one distant
//! coordinate can need gigabytes of them. They are generated in small runs while sending.
//!
//! Phext text cannot represent named coordinates and paths. A response says how many it omits.

use bytes::Bytes;
use http::header::{HeaderName, HeaderValue};
use ranch_proto::phext::delimiters_between;
use ranch_proto::schema::{CountScrolls, ListPhexts, ScanScrolls, Scroll};

use crate::forwarding::{ApiError, Call, Caller, ForwardError};
use crate::http::response::Response;
use crate::notes::pages::{Page, Pages};
use crate::notes::phext_text::{Writer, numeric};
use crate::notes::scroll_counts;
use crate::notes::source::Source;

/// The text of a phext that is being sent.
pub struct Text {
    pages: Pages,
    scrolls: std::vec::IntoIter<Scroll>,
    last: bool,
    writer: Writer,
    /// Number of scrolls that the text cannot represent.
    pub omitted: u64,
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

/// Checks the size of a phext's text and opens it. The second value is the applied index of a stale
/// read.
///
/// A phext that fits into one page is measured on that page. For a larger one, the headers are read
/// first.
///
/// # Errors
/// [`ApiError::ExportTooLarge`] above the limit.
pub async fn open(
    call: &Call<'_>,
    caller: &Caller,
    phext: String,
) -> Result<(Text, Option<u64>), ApiError> {
    let source = Source::as_of(call, caller).await?;
    // Counted first, so that scrolls written meanwhile do not count as omitted.
    let all = count_all(&source, &phext).await?;
    let scan = ScanScrolls { phext, numeric_only: true, texts: true, ..ScanScrolls::default() };
    let headers = ScanScrolls { texts: false, ..scan.clone() };
    let mut pages = source.pages(scan, None);
    let first = pages.next().await?;
    let limit = call.app.options.export_max_bytes;
    let mut size = Size::new(limit);
    if first.last {
        size.add_page(&first)?;
    } else {
        let mut headers = source.pages(headers, None);
        loop {
            let page = headers.next().await?;
            size.add_page(&page)?;
            if page.last {
                break;
            }
        }
    }
    let Page { scrolls, applied, last, .. } = first;
    let omitted = all.saturating_sub(size.scrolls);
    let text = Text { pages, scrolls: scrolls.into_iter(), last, writer: Writer::new(), omitted };
    Ok((text, applied))
}

/// The size of a text so far.
pub(super) struct Size {
    limit: u64,
    bytes: u64,
    at: [u32; 9],
    /// Scrolls on the pages so far.
    scrolls: u64,
}

impl Size {
    /// The size of an empty text, which may grow to `limit` bytes.
    pub fn new(limit: u64) -> Self {
        Self { limit, bytes: 0, at: [1; 9], scrolls: 0 }
    }

    /// Adds a scroll of `length` bytes that comes after the previous ones.
    pub fn add(&mut self, coordinate: [u32; 9], length: u64) -> Result<(), ApiError> {
        self.bytes += delimiters_between(self.at, coordinate) + length;
        self.at = coordinate;
        if self.bytes > self.limit {
            return Err(ApiError::ExportTooLarge { limit: self.limit });
        }
        Ok(())
    }

    fn add_page(&mut self, page: &Page) -> Result<(), ApiError> {
        self.scrolls += page.scrolls.len() as u64;
        page.scrolls.iter().try_for_each(|scroll| self.add(numeric(scroll)?, scroll.length))
    }
}

impl Text {
    /// The next chunk; `None` at the end.
    ///
    /// # Errors
    /// If a page cannot be read. The text is incomplete then, and must be aborted.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ForwardError> {
        let mut out = Vec::new();
        loop {
            if self.writer.advance(&mut out) {
                return Ok(Some(out.into()));
            }
            if let Some(scroll) = self.scrolls.next() {
                self.writer.put(numeric(&scroll)?, scroll.text.unwrap_or_default())?;
            } else if self.last {
                return Ok((!out.is_empty()).then(|| out.into()));
            } else {
                let page = self.pages.next().await?;
                self.scrolls = page.scrolls.into_iter();
                self.last = page.last;
            }
        }
    }
}

//! Reads the scrolls of a phext page by page, and streams responses made of them. Only the current
//! page is in memory, and a large scroll is a page of its own.
//!
//! Pages are read one after the other. So a listing may include some of the writes made meanwhile
//! and not others, but each scroll is consistent and the order is always right.

use http::header::HeaderValue;
use ranch_proto::Coordinate;
use ranch_proto::schema::{ScanScrolls, Scroll, read_reply, read_request};
use ranch_proto::sizes::{SCROLL_MAX, parts_of};

use crate::forwarding::response::output::Output;
use crate::forwarding::response::streamed;
use crate::forwarding::{ApiError, Call, Caller, ForwardError};
use crate::http::response::{JSON, Response};
use crate::notes::source::Source;

/// Page size in bytes, unless the scan has its own limit. Decoded and rendered, a page is several
/// times as large.
const PAGE_BYTES: u32 = 256 << 10;

/// Reads the scrolls of a scan page by page.
pub struct Pages {
    source: Source,
    scan: ScanScrolls,
    /// Maximum scrolls still to be returned; `None` for no limit.
    left: Option<u64>,
    /// Scrolls whose time is not later than this are left out.
    after_ms: Option<u64>,
    /// Scrolls of the shard's last page that have not been returned yet.
    rest: std::vec::IntoIter<Scroll>,
    applied: Option<u64>,
    ended: bool,
    cut: bool,
}

impl Source {
    /// The scrolls that `scan` selects, at most `limit`.
    pub fn pages(&self, scan: ScanScrolls, limit: Option<u64>) -> Pages {
        Pages {
            source: self.clone().in_series(),
            scan,
            left: limit,
            after_ms: None,
            rest: Vec::new().into_iter(),
            applied: None,
            ended: limit == Some(0),
            cut: false,
        }
    }
}

impl Pages {
    /// The scrolls that `scan` selects, at most `limit`.
    pub fn new(
        call: &Call<'_>,
        caller: &Caller,
        scan: ScanScrolls,
        limit: Option<u64>,
    ) -> Result<Self, ApiError> {
        Ok(Source::new(call, caller)?.pages(scan, limit))
    }

    /// Leaves out the scrolls whose time is not later than this.
    #[must_use]
    pub fn after_time(self, after_ms: Option<u64>) -> Self {
        Self { after_ms, ..self }
    }

    /// The next page, which may be empty. After the end, every page is empty and marked as the
    /// last.
    pub async fn next(&mut self) -> Result<Page, ForwardError> {
        if self.rest.as_slice().is_empty() && !self.ended {
            self.fetch().await?;
        }
        let scrolls = match self.rest.as_slice().iter().position(|scroll| self.is_partial(scroll)) {
            None => std::mem::take(&mut self.rest).collect(),
            Some(0) => self.rest_of_first().await?,
            Some(small) => self.rest.by_ref().take(small).collect(),
        };
        let last = self.ended && self.rest.as_slice().is_empty();
        Ok(Page { scrolls, applied: self.applied, last, cut: last && self.cut })
    }

    /// As [`Pages::next`], but `None` after the end.
    pub async fn try_next(&mut self) -> Result<Option<Page>, ForwardError> {
        if self.ended && self.rest.as_slice().is_empty() {
            return Ok(None);
        }
        self.next().await.map(Some)
    }

    /// Reads a page from the shard.
    async fn fetch(&mut self) -> Result<(), ForwardError> {
        let mut scan = self.scan.clone();
        scan.hashes.get_or_insert(false);
        if scan.max_bytes == 0 {
            scan.max_bytes = PAGE_BYTES;
        }
        // A page of the shard can end at scrolls outside the scope of the key. For such a key, only
        // one more scroll proves that the list continues.
        let extra = u64::from(self.source.is_scoped());
        let wanted = self.left.map(|left| left.saturating_add(extra));
        scan.limit = wanted.map_or(0, |wanted| u32::try_from(wanted).unwrap_or(u32::MAX));
        let (Some(read_reply::Kind::Scan(mut page)), applied) =
            self.source.ask(read_request::Kind::Scan(scan)).await?
        else {
            return Err(ForwardError::InvalidReply);
        };
        page.scrolls.retain(|scroll| self.after_ms.is_none_or(|ms| scroll.modified_ms > ms));
        let done = wanted.is_some_and(|wanted| page.scrolls.len() as u64 >= wanted);
        if let Some(left) = &mut self.left {
            page.scrolls.truncate(usize::try_from(*left).unwrap_or(usize::MAX));
            *left -= page.scrolls.len() as u64;
        }
        self.ended = !page.more || done;
        self.cut = done && (page.more || extra > 0);
        // A page that makes no progress would cause an endless loop.
        if page.more && page.next_after <= self.scan.after {
            return Err(ForwardError::InvalidReply);
        }
        self.scan.after = page.next_after;
        self.applied = applied;
        self.rest = page.scrolls.into_iter();
        Ok(())
    }

    /// Whether the shard has returned only a part of the requested data of a scroll. A file that is
    /// too large for memory stays without its bytes.
    fn is_partial(&self, scroll: &Scroll) -> bool {
        scroll.line_cut || (self.scan.texts && scroll.text.is_none() && scroll.length <= SCROLL_MAX)
    }

    /// Reads the rest of the first scroll. The result is empty if the scroll has been deleted. A
    /// long first line is returned in `text`, so that it is not copied.
    async fn rest_of_first(&mut self) -> Result<Vec<Scroll>, ForwardError> {
        let Some(scroll) = self.rest.next() else { return Ok(Vec::new()) };
        // A scroll with a truncated first line does not report its number of parts, so calculate
        // that from the length.
        let parts = scroll.parts.max(parts_of(scroll.length)).max(1);
        let scroll = Scroll { parts, ..scroll };
        let Some(mut scroll) = self.source.whole(&self.scan.phext, scroll).await? else {
            return Ok(Vec::new());
        };
        if !self.scan.texts {
            let text = scroll.text.take().unwrap_or_default();
            let length = text.iter().position(|&byte| byte == b'\n').unwrap_or(text.len());
            scroll.more_lines = length < text.len();
            scroll.text = Some(text.slice(..length));
        }
        Ok(vec![scroll])
    }
}

#[derive(Debug, Default)]
pub struct Page {
    pub scrolls: Vec<Scroll>,
    /// Applied index of a stale read.
    pub applied: Option<u64>,
    /// No page follows.
    pub last: bool,
    /// Whether the limit has cut off further scrolls.
    pub cut: bool,
}

/// Responds with `head`, the rendered scrolls, and the text of `tail`. In JSON, commas separate the
/// scrolls. The first page is read before the status is decided.
///
/// `tail` gets the number of scrolls for which anything was written, and the last one's coordinate
/// if the limit has cut off further scrolls.
pub async fn respond(
    mut pages: Pages,
    content_type: HeaderValue,
    head: String,
    render: impl Fn(&Scroll, String, &mut Output) -> Result<(), ForwardError> + Send + 'static,
    tail: impl FnOnce(u64, Option<String>) -> String + Send + 'static,
) -> Result<Response, ApiError> {
    let is_json = content_type == JSON;
    streamed::respond(content_type, move |mut body| async move {
        body.write(&head);
        let (mut count, mut last) = (0, None);
        loop {
            let page = pages.next().await?;
            body.applied = page.applied;
            for scroll in page.scrolls {
                let out = if is_json { body.element() } else { &mut body.out };
                let (before, at) = (out.size(), coordinate(&scroll)?);
                render(&scroll, at.to_string(), out)?;
                count += u64::from(out.size() > before);
                last = Some(at);
            }
            if page.last {
                body.write(&tail(count, last.filter(|_| page.cut).map(|at| at.to_string())));
                body.finish().await;
                return Ok(());
            }
            body.send().await;
        }
    })
    .await
}

/// Decodes the coordinate of a scroll.
pub fn coordinate(scroll: &Scroll) -> Result<Coordinate, ForwardError> {
    decode(&scroll.coordinate)
}

/// Decodes a coordinate in a shard's reply.
pub fn decode(key: &[u8]) -> Result<Coordinate, ForwardError> {
    Coordinate::from_key(key).map_err(|error| {
        tracing::error!(%error, "a shard returned a malformed coordinate");
        ForwardError::InvalidReply
    })
}

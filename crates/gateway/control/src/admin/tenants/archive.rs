//! All data of a tenant as a tar: its settings, a file for each phext, and a JSON Lines file for
//! the scrolls that phext text cannot represent.
//!
//! ```text
//! will/tenant.json            id, quota, limits, profile
//! will/NAME.phext             the numeric scrolls of a phext
//! will/named-scrolls.jsonl    {"p":…,"c":…,"text":…} a line; "media_type" and "base64" for a file
//! will/file-1.named-scrolls.jsonl   the same for one file over 64 MiB, or for an overflow
//! will/NOT-A-SNAPSHOT.txt     only if a page was read from the present
//! ```
//!
//! The scrolls are those of one revision, so a concurrent move loses none. A page whose versions
//! leave the history meanwhile is read from the present. The archive keeps its first revision,
//! which the tenant has passed by then, so a purge refuses.
//!
//! In a tar, the size of a file precedes its contents. So each file is measured by one scan, and
//! sent during another. Nothing is stored in between, and memory does not grow with the tenant.
//! The two scans differ only if one has read the present, or a scroll has gained or lost a TTL. A
//! file that has shrunk is then filled up, and scrolls that no longer fit overflow into others.

mod line;
mod tar;
mod writer;

use std::collections::{BTreeSet, VecDeque};
use std::pin::pin;

use async_fn_stream::try_fn_stream;
use futures_util::TryStreamExt as _;
use http::header::{CONTENT_DISPOSITION, HeaderValue};
use http::{Method, StatusCode};
use ranch_api::admin::UNSAVED_REVISION;
use ranch_proto::Coordinate;
use ranch_proto::phext::{DELIMITERS, delimiters_between};
use ranch_proto::schema::get_version::At;
use ranch_proto::schema::{PhextInfo, ScanScrolls, Scroll};
use ranch_proto::sizes::SCROLL_MAX;
use ranch_router::toolkit::describe::{BINARY, Description, NUMBER, json, query, reply};
use ranch_router::toolkit::pages::{self, Pages};
use ranch_router::toolkit::response::{self, BodyError, Response};
use ranch_router::toolkit::{
    ApiError, Call, ForwardError, PhextPages, REVISION, Source, phext_text,
};

use super::{State, TENANT_ID, purge, show, status};
use line::Line;
use writer::Writer;

/// Bytes of overflowing lines that are collected for one file.
const OVERFLOW_BYTES: u64 = 1 << 20;
/// Maximum entries in each set of [`Named`]. Further such scrolls overflow.
const REMEMBERED_MAX: usize = 10_000;
const TAR: HeaderValue = HeaderValue::from_static("application/x-tar");
/// The file of scrolls that phext text cannot represent.
const NAMED: &str = "named-scrolls.jsonl";
/// The contents of the file that marks an archive of several revisions.
const WARNING: &str = "The history could not keep up with the changes, so this archive may lack \
                       scrolls that were changed meanwhile. Archive the tenant again.\n";

/// Streams all data of a tenant, even if it is disabled.
pub async fn archive(call: &Call<'_>, id: &str) -> Result<Response, ApiError> {
    let tenant = call.app.tenant(id)?;
    if call.method != Method::HEAD {
        Box::pin(purge::record_attempt(call.app, &tenant)).await;
    }
    let source = Source::of_tenant(call.app, &tenant);
    let revision = source.resolve(At::Revision(u64::MAX)).await?.unwrap_or(0);
    let source = source.snapshot(revision);
    let mut phext_pages = PhextPages::new(source.clone().with_files(), String::new(), None);
    let mut phexts = phext_pages.next().await?;
    super::audit(call, "archive tenant", id);
    let about = {
        let keys = call.app.directory().read().keys_of(id).count();
        serde_json::to_vec_pretty(&show::tenant_info(&tenant, keys)).unwrap_or_default()
    };
    let text_max_bytes = call.app.options.export_max_bytes;
    let pieces = try_fn_stream(move |pieces| async move {
        let mut archive = Archive::new(source, Writer::new(pieces, &tenant));
        archive.out.file("tenant.json", &about).await?;
        loop {
            for PhextInfo { name, .. } in phexts {
                Box::pin(archive.send_phext(&name, text_max_bytes)).await?;
            }
            if phext_pages.has_ended() {
                break;
            }
            phexts = phext_pages.next().await?;
        }
        Box::pin(archive.send_named()).await?;
        archive.finish().await
    });
    let mut response = response::pieces(TAR, Box::pin(pieces.map_err(BodyError::from)));
    // A tenant id has no character that needs quoting.
    if let Ok(value) = HeaderValue::from_str(&format!("attachment; filename=\"{id}.tar\"")) {
        response.headers_mut().insert(CONTENT_DISPOSITION, value);
    }
    response.headers_mut().insert(REVISION, HeaderValue::from(revision));
    Ok(response)
}

/// Records that the client has saved the archive of a revision, or that it has failed to.
pub async fn confirm(call: &Call<'_>, id: &str) -> Result<Response, ApiError> {
    let expected = "the archive's X-Ranch-Revision";
    let missing = ApiError::BadParameter { field: "revision", expected };
    let revision = call.query.number("revision")?.ok_or(missing)?;
    let tenant = call.app.tenant(id)?;
    Box::pin(purge::store_revision(call.app, &tenant, revision)).await?;
    let what = if revision == UNSAVED_REVISION { "fail archive" } else { "confirm archive" };
    super::audit(call, what, id);
    Ok(response::json(StatusCode::OK, &State { tenant_id: id, status: status(&tenant) }))
}

/// An archive that is being sent.
struct Archive {
    /// It reads no files.
    source: Source,
    out: Writer,
    named: Named,
    /// Lines that fit into no announced file, and their size.
    overflow: Vec<Line>,
    overflow_bytes: u64,
    /// The files of lines that have been sent beside [`NAMED`].
    further_files: u64,
}

impl Archive {
    fn new(source: Source, out: Writer) -> Self {
        let (named, overflow) = (Named::default(), Vec::new());
        Self { source, out, named, overflow, overflow_bytes: 0, further_files: 0 }
    }

    /// Sends a phext's large files and its text, and measures its lines in [`NAMED`].
    async fn send_phext(&mut self, phext: &str, text_max_bytes: u64) -> Result<(), ForwardError> {
        let text_bytes = self.scan_headers(phext).await?;
        let mut texts = Scrolls::of(&self.source, phext, true);
        if text_bytes > text_max_bytes {
            if self.named.sparse.len() < REMEMBERED_MAX {
                self.named.sparse.insert(phext.to_owned());
            }
        } else if text_bytes > 0 {
            self.out.begin(&format!("{phext}.phext"), text_bytes)?;
            self.send_text(phext, &mut texts).await?;
        }
        while let Some(scroll) = texts.next().await? {
            if !self.named.add(phext, &scroll).await? {
                self.add_overflow(Line::of(phext, &scroll).await?).await?;
            }
        }
        Ok(())
    }

    /// Sends a phext's large files, and measures the others. Returns the size of its text.
    async fn scan_headers(&mut self, phext: &str) -> Result<u64, ForwardError> {
        let (mut text_bytes, mut at) = (0, [1; 9]);
        let mut headers = Scrolls::of(&self.source.clone().with_files(), phext, false);
        while let Some(scroll) = headers.next().await? {
            if scroll.length > SCROLL_MAX {
                self.begin_further_file(line::file_bytes(phext, &scroll)?)?;
                line::send_large_file(&self.source, phext, &scroll, &mut self.out).await?;
                self.out.end().await?;
            } else if scroll.is_file() {
                self.named.bytes += line::file_bytes(phext, &scroll)?;
            } else if let Some(coordinate) = place_in_text(&scroll)?.filter(|_| scroll.ttl_ms == 0)
            {
                text_bytes += delimiters_between(at, coordinate) + scroll.length;
                at = coordinate;
            }
        }
        Ok(text_bytes)
    }

    /// Fills the open file with phext text, and measures the other scrolls. Those that do not fit
    /// stay in `texts`.
    async fn send_text(&mut self, phext: &str, texts: &mut Scrolls) -> Result<(), ForwardError> {
        let (mut left, named) = (self.out.left(), &mut self.named);
        let fitting = try_fn_stream(|fitting| async move {
            let mut at = [1; 9];
            while let Some(scroll) = texts.next().await? {
                if named.add(phext, &scroll).await? {
                    continue;
                }
                let coordinate = phext_text::numeric(&scroll)?;
                let bytes = delimiters_between(at, coordinate) + scroll.length;
                if bytes > left || scroll.ttl_ms > 0 {
                    texts.page.push_front(scroll);
                    break;
                }
                (left, at) = (left - bytes, coordinate);
                fitting.emit((coordinate, scroll.text.unwrap_or_default())).await;
            }
            Ok(())
        });
        let mut pieces = pin!(phext_text::encode(fitting));
        while let Some(piece) = pieces.try_next().await? {
            self.out.write(&piece).await?;
        }
        self.out.fill(DELIMITERS[8]).await
    }

    /// Sends [`NAMED`], after all phexts have been measured.
    async fn send_named(&mut self) -> Result<(), ForwardError> {
        self.out.begin(NAMED, self.named.bytes)?;
        let source = self.source.clone().with_files();
        let mut phext_pages = PhextPages::new(source.clone(), String::new(), None);
        while self.named.bytes > 0 && !phext_pages.has_ended() {
            for PhextInfo { name, .. } in phext_pages.next().await? {
                let mut scrolls = Scrolls::of(&source, &name, true);
                while let Some(scroll) = scrolls.next().await? {
                    if scroll.length <= SCROLL_MAX && self.named.contains(&name, &scroll)? {
                        let line = Line::of(&name, &scroll).await?;
                        self.send_line(line).await?;
                    }
                }
            }
        }
        self.out.fill(b'\n').await
    }

    async fn send_line(&mut self, line: Line) -> Result<(), ForwardError> {
        if line.bytes <= self.out.left() {
            return line.send(&mut self.out).await;
        }
        self.out.fill(b'\n').await?;
        self.add_overflow(line).await
    }

    async fn finish(mut self) -> Result<(), ForwardError> {
        self.send_overflow().await?;
        if self.source.has_left_snapshot() {
            self.out.file("NOT-A-SNAPSHOT.txt", WARNING.as_bytes()).await?;
        }
        self.out.finish().await;
        Ok(())
    }

    /// No file may be open.
    async fn add_overflow(&mut self, line: Line) -> Result<(), ForwardError> {
        self.overflow_bytes += line.bytes;
        self.overflow.push(line);
        if self.overflow_bytes < OVERFLOW_BYTES { Ok(()) } else { self.send_overflow().await }
    }

    async fn send_overflow(&mut self) -> Result<(), ForwardError> {
        let bytes = std::mem::take(&mut self.overflow_bytes);
        if bytes > 0 {
            self.begin_further_file(bytes)?;
        }
        for line in std::mem::take(&mut self.overflow) {
            line.send(&mut self.out).await?;
        }
        self.out.end().await
    }

    fn begin_further_file(&mut self, bytes: u64) -> Result<(), ForwardError> {
        self.further_files += 1;
        self.out.begin(&format!("file-{}.{NAMED}", self.further_files), bytes)
    }
}

/// What goes to [`NAMED`], as far as the phexts have been measured.
#[derive(Default)]
struct Named {
    bytes: u64,
    /// The phexts whose delimiters would exceed the export limit, so that they have no text.
    sparse: BTreeSet<String>,
    /// The scrolls that only their TTL has kept out of a text. It can end without a new revision.
    expiring: BTreeSet<(String, [u32; 9])>,
}

impl Named {
    /// Measures a text if it goes to [`NAMED`], and returns whether it does.
    async fn add(&mut self, phext: &str, scroll: &Scroll) -> Result<bool, ForwardError> {
        if let Some(coordinate) = place_in_text(scroll)?
            && scroll.ttl_ms > 0
            && self.expiring.len() < REMEMBERED_MAX
        {
            self.expiring.insert((phext.to_owned(), coordinate));
        }
        let is_named = self.contains(phext, scroll)?;
        if is_named {
            self.bytes += Line::of(phext, scroll).await?.bytes;
        }
        Ok(is_named)
    }

    fn contains(&self, phext: &str, scroll: &Scroll) -> Result<bool, ForwardError> {
        let is_expiring = |coordinate| self.expiring.contains(&(phext.to_owned(), coordinate));
        Ok(self.sparse.contains(phext) || place_in_text(scroll)?.is_none_or(is_expiring))
    }
}

/// The scrolls of a phext, one by one.
struct Scrolls {
    pages: Pages,
    page: VecDeque<Scroll>,
}

impl Scrolls {
    fn of(source: &Source, phext: &str, texts: bool) -> Self {
        let phext = phext.to_owned();
        let scan = ScanScrolls { phext, texts, with_details: true, ..ScanScrolls::default() };
        Self { pages: source.pages(scan, None), page: VecDeque::new() }
    }

    async fn next(&mut self) -> Result<Option<Scroll>, ForwardError> {
        while self.page.is_empty() {
            let Some(page) = Box::pin(self.pages.try_next()).await? else { break };
            self.page = page.scrolls.into();
        }
        Ok(self.page.pop_front())
    }
}

/// The coordinate of a scroll, if phext text can represent all of it but its TTL.
fn place_in_text(scroll: &Scroll) -> Result<Option<[u32; 9]>, ForwardError> {
    let is_plain = !scroll.is_file() && scroll.attributes.is_none();
    Ok(match pages::coordinate(scroll)? {
        Coordinate::Numeric(coordinate) if is_plain => Some(coordinate),
        _ => None,
    })
}

pub const DOWNLOAD: Description = Description::new(
    "Download all data of a tenant",
    &[TENANT_ID],
    &[reply(200, &[("application/x-tar", BINARY)], "All data, as a tar.")],
);

pub const CONFIRM: Description = Description::new(
    "Confirm that an archive is saved, so that a purge can rely on it",
    &[TENANT_ID, query("revision", NUMBER, "The download's `X-Ranch-Revision`. Required.")],
    &[json::<State<'_>>(200, "Recorded.")],
);

//! All data of a tenant as a tar: its settings, a file for each phext, and a JSON Lines file for
//! the scrolls that phext text cannot represent.
//!
//! ```text
//! will/tenant.json            id, quota, limits, profile
//! will/NAME.phext             the numeric scrolls of a phext
//! will/named-scrolls.jsonl    {"p":…,"c":…,"text":…} a line; "media_type" and "base64" for a file
//! will/file-1.named-scrolls.jsonl   the same for one file over 64 MiB
//! will/NOT-A-SNAPSHOT.txt     only if a page was read from the present
//! ```
//!
//! The scrolls are those of one revision, so a concurrent move loses none. A page whose versions
//! leave the history meanwhile is read from the present. The archive keeps its first revision,
//! which the tenant has passed by then, so a purge refuses.
//!
//! In a tar, the size of a file precedes its contents. So each file is assembled before it is sent:
//! in memory if it is small, otherwise in a temporary file.
//! Memory is limited to about [`IN_MEMORY`].

mod large_file;
mod tar;

use std::fmt::Write as _;
use std::pin::pin;

use async_fn_stream::{TryStreamEmitter, try_fn_stream};
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use http::StatusCode;
use http::header::{CONTENT_DISPOSITION, HeaderValue};
use ranch_proto::Coordinate;
use ranch_proto::phext::delimiters_between;
use ranch_proto::schema::get_version::At;
use ranch_proto::schema::{PhextInfo, ScanScrolls, Scroll, TenantRecord};
use ranch_proto::sizes::SCROLL_MAX;
use serde_json::Value;

use super::{State, TENANT_ID, purge, show, status};
use crate::describe::{BINARY, Description, NUMBER, json, query, reply};
use crate::forwarding::request::spool::Spool;
use crate::forwarding::response::output::Output;
use crate::forwarding::{ApiError, App, Call, ForwardError};
use crate::http::response::{self, BodyError, Response};
use crate::notes::expiry;
use crate::notes::pages::{self, Pages};
use crate::notes::phext_text;
use crate::notes::phexts::PhextPages;
use crate::notes::scrolls::REVISION;
use crate::notes::source::Source;

/// Maximum bytes of a file that is assembled in memory. A larger one goes through a temporary file.
const IN_MEMORY: usize = 4 << 20;
const TAR: HeaderValue = HeaderValue::from_static("application/x-tar");
/// The file of scrolls that phext text cannot represent.
const NAMED: &str = "named-scrolls.jsonl";
/// The contents of the file that marks an archive of several revisions.
const WARNING: &str = "The history could not keep up with the changes, so this archive may lack \
                       scrolls that were moved meanwhile. Archive the tenant again.\n";

/// Streams all data of a tenant, even if it is disabled.
pub async fn archive(call: &Call<'_>, id: &str) -> Result<Response, ApiError> {
    let tenant = call.app.tenant(id)?;
    let source = Source::of_tenant(call.app, &tenant).with_files();
    let revision = source.resolve(At::Revision(u64::MAX)).await?.unwrap_or(0);
    let mut phext_pages = PhextPages::new(source.snapshot(revision), String::new(), None);
    let phexts = phext_pages.next().await?;
    super::audit(call, "archive tenant", id);
    let about = {
        let keys = call.app.directory().read().keys_of(id).count();
        serde_json::to_vec_pretty(&show::tenant_info(&tenant, keys)).unwrap_or_default()
    };
    let app = call.app.clone();
    let pieces = try_fn_stream(move |pieces| async move {
        let (source, named) = (phext_pages.source.clone(), Spool::new(IN_MEMORY));
        let mut archive = Archive { app, tenant, source, pieces, named, large_files: 0 };
        archive.send_head("tenant.json", about.len() as u64).await?;
        archive.send([&about[..], tar::padding(about.len() as u64)].concat()).await;
        archive.send_phexts(phexts).await?;
        while !phext_pages.has_ended() {
            archive.send_phexts(phext_pages.next().await?).await?;
        }
        archive.finish(revision).await
    });
    let mut response = response::pieces(TAR, Box::pin(pieces.map_err(BodyError::from)));
    // A tenant id has no character that needs quoting.
    if let Ok(value) = HeaderValue::from_str(&format!("attachment; filename=\"{id}.tar\"")) {
        response.headers_mut().insert(CONTENT_DISPOSITION, value);
    }
    response.headers_mut().insert(REVISION, HeaderValue::from(revision));
    Ok(response)
}

/// Records that the client has saved the archive of a revision.
pub async fn confirm(call: &Call<'_>, id: &str) -> Result<Response, ApiError> {
    let expected = "the archive's X-Ranch-Revision";
    let missing = ApiError::BadParameter { field: "revision", expected };
    let revision = call.query.number("revision")?.ok_or(missing)?;
    let tenant = call.app.tenant(id)?;
    Box::pin(purge::store_revision(call.app, &tenant, revision)).await?;
    super::audit(call, "confirm archive", id);
    Ok(response::json(StatusCode::OK, &State { tenant_id: id, status: status(&tenant) }))
}

/// An archive that is being sent.
struct Archive {
    app: App,
    tenant: TenantRecord,
    source: Source,
    pieces: TryStreamEmitter<Bytes, ForwardError>,
    /// Lines of [`NAMED`] so far.
    named: Spool,
    /// Large files that have been sent.
    large_files: u64,
}

impl Archive {
    async fn send_phexts(&mut self, phexts: Vec<PhextInfo>) -> Result<(), ForwardError> {
        for PhextInfo { name: phext, .. } in phexts {
            let mut large_files = Vec::new();
            let text = Box::pin(self.gather(&phext, &mut large_files)).await?;
            if text.len() > 0 {
                self.send_file(&format!("{phext}.phext"), text).await?;
            }
            for scroll in large_files.iter().rev() {
                self.large_files += 1;
                let name = format!("file-{}.{NAMED}", self.large_files);
                self.send_large_file(&name, &phext, scroll).await?;
            }
        }
        Ok(())
    }

    async fn finish(mut self, revision: u64) -> Result<(), ForwardError> {
        let named = std::mem::replace(&mut self.named, Spool::new(0));
        self.send_file(NAMED, named).await?;
        let recorded = Box::pin(purge::record_download(&self.app, &self.tenant, revision)).await;
        if self.source.has_left_snapshot() {
            // Without a record, a purge would delete what this archive lacks.
            recorded?;
            let bytes = WARNING.len() as u64;
            self.send_head("NOT-A-SNAPSHOT.txt", bytes).await?;
            self.send([WARNING.as_bytes(), tar::padding(bytes)].concat()).await;
        } else if let Err(error) = recorded {
            tracing::warn!(tenant = self.tenant.id, %error, "cannot record an archive for a purge");
        }
        self.send(tar::END).await;
        Ok(())
    }

    /// Assembles the text of a phext, and adds its named scrolls to [`NAMED`]. If its delimiters
    /// would exceed the export limit, all its scrolls go there.
    async fn gather(
        &mut self,
        phext: &str,
        large_files: &mut Vec<Scroll>,
    ) -> Result<Spool, ForwardError> {
        let as_text = self.text_size(phext).await? <= self.app.options.export_max_bytes;
        let mut pages = self.pages(phext, true);
        let texts = try_fn_stream(|texts| async move {
            while let Some(page) = pages.try_next().await? {
                for scroll in page.scrolls {
                    let is_plain = scroll.attributes.is_none() && scroll.ttl_ms == 0;
                    match pages::coordinate(&scroll)? {
                        _ if scroll.length > SCROLL_MAX => large_files.push(scroll),
                        Coordinate::Numeric(coordinate) if as_text && is_plain => {
                            texts.emit((coordinate, scroll.text.unwrap_or_default())).await;
                        }
                        _ => self.note(phext, &scroll).await?,
                    }
                }
            }
            Ok(())
        });
        let (mut pieces, mut spool) = (pin!(phext_text::encode(texts)), Spool::new(IN_MEMORY));
        while let Some(piece) = pieces.try_next().await? {
            spool.write(piece.into()).await?;
        }
        Ok(spool)
    }

    /// Size of a phext's text, in bytes.
    async fn text_size(&self, phext: &str) -> Result<u64, ForwardError> {
        let (mut bytes, mut at) = (0, [1; 9]);
        let mut pages = self.pages(phext, false);
        while let Some(page) = pages.try_next().await? {
            for scroll in &page.scrolls {
                if let Coordinate::Numeric(coordinate) = pages::coordinate(scroll)? {
                    bytes += delimiters_between(at, coordinate) + scroll.length;
                    at = coordinate;
                }
            }
        }
        Ok(bytes)
    }

    fn pages(&self, phext: &str, texts: bool) -> Pages {
        let phext = phext.to_owned();
        let scan = ScanScrolls { phext, texts, with_details: true, ..ScanScrolls::default() };
        self.source.pages(scan, None)
    }

    /// Adds a line to [`NAMED`], with the fields of a write in `batch`.
    async fn note(&mut self, phext: &str, scroll: &Scroll) -> Result<(), ForwardError> {
        let mut line = Output::default();
        line.extend_from_slice(line_start(phext, scroll)?.as_bytes());
        if scroll.is_file() {
            line.json_base64(scroll.text.clone().unwrap_or_default());
        } else {
            line.json_string(scroll.text.as_ref())?;
        }
        line.extend_from_slice(b"}\n");
        for piece in line {
            self.named.write(piece?.into()).await?;
        }
        Ok(())
    }

    async fn send_file(&self, name: &str, contents: Spool) -> Result<(), ForwardError> {
        let bytes = contents.len();
        self.send_head(name, bytes).await?;
        let mut reader = contents.into_reader().await?;
        while let Some(piece) = reader.next().await? {
            self.send(piece).await;
        }
        self.send(tar::padding(bytes)).await;
        Ok(())
    }

    async fn send_head(&self, name: &str, bytes: u64) -> Result<(), ForwardError> {
        let path = format!("{}/{name}", self.tenant.id);
        let head = tar::head(&path, bytes, self.tenant.created_ms / 1000).map_err(|error| {
            tracing::error!(%error, "cannot write the header of an archived file");
            ForwardError::InvalidReply
        })?;
        self.send(head).await;
        Ok(())
    }

    async fn send(&self, piece: impl Into<Bytes>) {
        let piece = piece.into();
        if !piece.is_empty() {
            self.pieces.emit(piece).await;
        }
    }
}

/// The line of a scroll up to the value of its last member, which has the contents.
fn line_start(phext: &str, scroll: &Scroll) -> Result<String, ForwardError> {
    let (p, c) = (Value::from(phext), Value::from(pages::coordinate(scroll)?.to_string()));
    let mut line = format!(r#"{{"p":{p},"c":{c},"#);
    let attributes = scroll.attributes.unwrap_or_default();
    // Writing to a `String` cannot fail.
    if let Some(mtime_ms) = attributes.mtime_ms {
        let _ = write!(line, r#""mtime_ms":{mtime_ms},"#);
    }
    if let Some(ttl_s) = expiry::ttl_s(scroll.ttl_ms) {
        let _ = write!(line, r#""ttl_s":{ttl_s},"#);
    }
    if attributes.executable() {
        line.push_str(r#""executable":true,"#);
    }
    let _ = match scroll.scroll_type().media_type() {
        Some(given) => write!(line, r#""media_type":{},"base64":"#, Value::from(given)),
        None => write!(line, r#""text":"#),
    };
    Ok(line)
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

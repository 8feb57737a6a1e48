//! All data of a tenant as a tar: its settings, a file for each phext, and a JSON Lines file for
//! the scrolls that phext text cannot represent.
//!
//! ```text
//! will/tenant.json            id, quota, limits, profile
//! will/NAME.phext             the numeric scrolls of a phext
//! will/named-scrolls.jsonl    {"p":…,"c":…,"text":…} a line; "media_type" and "base64" for a file
//! will/file-1.named-scrolls.jsonl   the same for one file over 64 MiB
//! ```
//!
//! The scrolls are those of one revision, so a concurrent move loses none. A page whose versions
//! leave the history meanwhile is read from the present.
//!
//! In a tar, the size of a file precedes its contents. So each file is assembled before it is sent:
//! in memory if it is small, otherwise in a temporary file.
//! Memory is limited to about [`IN_MEMORY`].

mod large_file;
mod tar;

use std::fmt::Write as _;

use bytes::Bytes;
use futures_util::stream;
use http::header::{CONTENT_DISPOSITION, HeaderValue};
use ranch_proto::Coordinate;
use ranch_proto::phext::delimiters_between;
use ranch_proto::schema::get_version::At;
use ranch_proto::schema::{PhextInfo, ScanScrolls, Scroll, TenantRecord};
use ranch_proto::sizes::SCROLL_MAX;
use serde_json::Value;

use super::{TENANT_ID, purge, show};
use crate::describe::{BINARY, Description, reply};
use crate::forwarding::request::spool::{Spool, SpoolReader};
use crate::forwarding::response::output::Output;
use crate::forwarding::{ApiError, App, Call, ForwardError};
use crate::http::response::{self, Response};
use crate::notes::expiry;
use crate::notes::pages::{self, Pages};
use crate::notes::phext_text::Writer;
use crate::notes::phexts::PhextPages;
use crate::notes::source::Source;
use large_file::LargeFile;

/// Maximum bytes of a file that is assembled in memory. A larger one goes through a temporary file.
const IN_MEMORY: usize = 4 << 20;
const TAR: HeaderValue = HeaderValue::from_static("application/x-tar");
/// The file of scrolls that phext text cannot represent.
const NAMED: &str = "named-scrolls.jsonl";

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
    let archive = Archive {
        app: call.app.clone(),
        tenant,
        revision,
        phext_pages,
        phexts: phexts.into_iter(),
        named: Spool::new(IN_MEMORY),
        large_files: Vec::new(),
        large_files_sent: 0,
        step: Step::About(about.into()),
    };
    let pieces = stream::try_unfold(archive, |mut archive| async move {
        Ok(archive.next().await?.map(|piece| (piece, archive)))
    });
    let mut response = response::pieces(TAR, Box::pin(pieces));
    // A tenant id has no character that needs quoting.
    if let Ok(value) = HeaderValue::from_str(&format!("attachment; filename=\"{id}.tar\"")) {
        response.headers_mut().insert(CONTENT_DISPOSITION, value);
    }
    Ok(response)
}

/// An archive that is being sent.
struct Archive {
    app: App,
    tenant: TenantRecord,
    revision: u64,
    phext_pages: PhextPages,
    /// Phexts of the last page that have not been sent yet.
    phexts: std::vec::IntoIter<PhextInfo>,
    /// Lines of [`NAMED`] so far.
    named: Spool,
    /// Files of the last phext that get entries of their own, and have not been sent yet.
    large_files: Vec<LargeFile>,
    large_files_sent: u64,
    step: Step,
}

enum Step {
    About(Bytes),
    /// The next phext, or the named scrolls after the last.
    File,
    /// The rest of a file whose header has been sent.
    Contents(SpoolReader, NextPart),
    /// The rest of a large file whose header has been sent.
    LargeFile(Box<LargeFile>),
    End,
    Done,
}

#[derive(Clone, Copy)]
enum NextPart {
    File,
    End,
}

impl Archive {
    /// The next chunk; `None` at the end.
    async fn next(&mut self) -> Result<Option<Bytes>, ForwardError> {
        loop {
            match std::mem::replace(&mut self.step, Step::Done) {
                Step::About(about) => {
                    let mut piece = self.head("tenant.json", about.len() as u64)?;
                    piece.extend_from_slice(&about);
                    piece.extend_from_slice(tar::padding(about.len() as u64));
                    self.step = Step::File;
                    return Ok(Some(piece.into()));
                }
                Step::File => {
                    if let Some(head) = self.begin_large_file()? {
                        return Ok(Some(head.into()));
                    }
                    let Some((name, spool, then)) = self.file().await? else {
                        self.step = Step::File;
                        continue;
                    };
                    let head = self.head(&name, spool.len())?;
                    self.step = Step::Contents(spool.into_reader().await?, then);
                    return Ok(Some(head.into()));
                }
                Step::Contents(mut reader, then) => {
                    if let Some(piece) = reader.next().await? {
                        self.step = Step::Contents(reader, then);
                        return Ok(Some(piece));
                    }
                    self.step = match then {
                        NextPart::File => Step::File,
                        NextPart::End => Step::End,
                    };
                    let padding = tar::padding(reader.len());
                    if !padding.is_empty() {
                        return Ok(Some(Bytes::from_static(padding)));
                    }
                }
                Step::LargeFile(mut file) => {
                    let (piece, is_last) = file.next().await?;
                    if is_last {
                        self.step = Step::File;
                        return Ok(Some(
                            [&piece[..], tar::padding(file.line_bytes())].concat().into(),
                        ));
                    }
                    self.step = Step::LargeFile(file);
                    return Ok(Some(piece));
                }
                Step::End => {
                    Box::pin(purge::record_archive(&self.app, &self.tenant, self.revision)).await;
                    return Ok(Some(Bytes::from_static(tar::END)));
                }
                Step::Done => return Ok(None),
            }
        }
    }

    /// The header of the next large file, if any is left.
    fn begin_large_file(&mut self) -> Result<Option<Vec<u8>>, ForwardError> {
        let Some(file) = self.large_files.pop() else { return Ok(None) };
        self.large_files_sent += 1;
        let name = format!("file-{}.{NAMED}", self.large_files_sent);
        let head = self.head(&name, file.line_bytes())?;
        self.step = Step::LargeFile(Box::new(file));
        Ok(Some(head))
    }

    /// The next file; `None` if a phext has no file of its own.
    async fn file(&mut self) -> Result<Option<(String, Spool, NextPart)>, ForwardError> {
        if self.phexts.as_slice().is_empty() {
            self.phexts = self.phext_pages.next().await?.into_iter();
        }
        let Some(PhextInfo { name: phext, .. }) = self.phexts.next() else {
            let named = std::mem::replace(&mut self.named, Spool::new(0));
            return Ok(Some((NAMED.to_owned(), named, NextPart::End)));
        };
        let text = self.gather(&phext).await?;
        Ok(text.map(|spool| (format!("{phext}.phext"), spool, NextPart::File)))
    }

    /// Assembles the text of a phext, and adds its named scrolls to [`NAMED`]. If its delimiters
    /// would exceed the export limit, all its scrolls go there. `None` if there is no text.
    async fn gather(&mut self, phext: &str) -> Result<Option<Spool>, ForwardError> {
        let as_text = self.text_size(phext).await? <= self.app.options.export_max_bytes;
        let mut spool = Spool::new(IN_MEMORY);
        let mut writer = Writer::new();
        let mut out = Vec::new();
        let mut pages = self.pages(phext, true);
        loop {
            let page = pages.next().await?;
            for scroll in page.scrolls {
                let is_plain = scroll.attributes.is_none() && scroll.ttl_ms == 0;
                match pages::coordinate(&scroll)? {
                    _ if scroll.length > SCROLL_MAX => {
                        let source = self.phext_pages.source.clone();
                        self.large_files.push(LargeFile::new(source, phext, scroll)?);
                    }
                    Coordinate::Numeric(coordinate) if as_text && is_plain => {
                        writer.put(coordinate, scroll.text.unwrap_or_default())?;
                        while writer.advance(&mut out) {
                            spool.write(std::mem::take(&mut out)).await?;
                        }
                    }
                    _ => self.note(phext, &scroll).await?,
                }
            }
            if page.last {
                break;
            }
        }
        spool.write(out).await?;
        Ok((spool.len() > 0).then_some(spool))
    }

    /// Size of a phext's text, in bytes.
    async fn text_size(&self, phext: &str) -> Result<u64, ForwardError> {
        let (mut bytes, mut at) = (0, [1; 9]);
        let mut pages = self.pages(phext, false);
        loop {
            let page = pages.next().await?;
            for scroll in &page.scrolls {
                if let Coordinate::Numeric(coordinate) = pages::coordinate(scroll)? {
                    bytes += delimiters_between(at, coordinate) + scroll.length;
                    at = coordinate;
                }
            }
            if page.last {
                return Ok(bytes);
            }
        }
    }

    fn pages(&self, phext: &str, texts: bool) -> Pages {
        let phext = phext.to_owned();
        let scan = ScanScrolls { phext, texts, with_details: true, ..ScanScrolls::default() };
        self.phext_pages.source.pages(scan, None)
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

    fn head(&self, name: &str, bytes: u64) -> Result<Vec<u8>, ForwardError> {
        let path = format!("{}/{name}", self.tenant.id);
        tar::head(&path, bytes, self.tenant.created_ms / 1000).map_err(|error| {
            tracing::error!(%error, "cannot write the header of an archived file");
            ForwardError::InvalidReply
        })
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

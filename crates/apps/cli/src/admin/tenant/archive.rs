//! `ranch tenant archive` downloads all data of a tenant.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};

use clap::Args;
use ranch_api::admin::UNSAVED_REVISION;
use ranch_connection::options::{AdminArgs, local_path};
use ranch_http_client::{Attempts, Call, Http};
use ranch_platform::plural::counted;
use ranch_terminal::notice;
use serde_json::json;

use super::parse_tenant_id;
use crate::error::{CliError, CommandError};
use crate::output;
use crate::transfer::download::Destination;
use crate::transfer::file_name;

/// Arguments of `ranch tenant archive`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch tenant archive will                   write will.tar
  ranch tenant archive will - | zstd > will.tar.zst
  ranch import will.tar                       create the tenant again, in any ranch")]
pub struct ArchiveArgs {
    /// Tenant id; the tenant may be disabled.
    #[arg(value_parser = parse_tenant_id)]
    id: String,
    /// Output file, or `-` for standard output [default: ID.tar]. Pipes, devices and symlinks are
    /// written through.
    #[arg(value_parser = local_path())]
    file: Option<PathBuf>,
    /// Replace an archive that has scrolls even if the tenant has none.
    #[arg(long)]
    allow_empty: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Why an archive is not complete.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    #[error(
        "the archive of tenant {id} was cut off after {}: check proxies between this machine and \
         the ranch, then try again",
        counted(*bytes, "byte")
    )]
    Cut { id: String, bytes: u64 },
    #[error(
        "tenant {id} has no scrolls, so the earlier archive {} was kept: choose another file, or \
         add --allow-empty",
        path.display()
    )]
    Empty { id: String, path: PathBuf },
    #[error(
        "an archive is a plain tar, not a .{extension} file, so {} was not written: name it *.tar, \
         or compress it as in `ranch tenant archive {id} - | gzip > {id}.tar.gz`",
        path.display()
    )]
    Extension { id: String, path: PathBuf, extension: String },
}

impl CommandError for ArchiveError {}

/// Downloads the archive. An existing file is replaced once the archive is complete.
pub async fn run(args: ArchiveArgs) -> Result<(), CliError> {
    let (http, _) = args.admin.http()?;
    let file = args.file.unwrap_or_else(|| PathBuf::from(format!("{}.tar", args.id)));
    let mut to = match open(&args.id, &file) {
        Ok(to) => to,
        Err(error) => {
            // The cluster has seen no download, but must refuse a purge that follows. The first
            // error matters more than one of this call.
            let _ = http.ask_once(&confirmation(&args.id, UNSAVED_REVISION)).await;
            return Err(error);
        }
    };
    let (end, revision) = download_with_retries(&http, &args.id, &file, &mut to).await?;
    if !end.has_scrolls && !args.allow_empty && to.is_file() && file_has_scrolls(&file) {
        return Err(ArchiveError::Empty { id: args.id, path: file }.into());
    }
    let (bytes, is_file) = (to.bytes(), to.is_file());
    to.finish()?;
    // The reader of a pipe or device may still lose the bytes.
    if let Some(revision) = revision.filter(|_| is_file) {
        confirm(&http, &args.id, revision).await;
    }
    if file != Path::new("-") {
        let (id, file) = (&args.id, file.display());
        let text = format!("archived tenant {id} to {file} ({})", output::human_bytes(bytes));
        output::summary(
            &json!({"tenant_id": id, "file": file.to_string(), "bytes": bytes}),
            &text,
        )?;
    }
    Ok(())
}

fn archive_path(id: &str) -> String {
    format!("/api/v2/admin/tenants/{id}/archive")
}

fn open(id: &str, file: &Path) -> Result<Destination, CliError> {
    let to = Destination::open(file)?;
    match file_name::other_format(file, &["tar"]).filter(|_| to.is_file()) {
        Some(extension) => {
            Err(ArchiveError::Extension { id: id.into(), path: file.into(), extension }.into())
        }
        None => Ok(to),
    }
}

fn confirmation(id: &str, revision: u64) -> Call {
    Call::post(archive_path(id), format!("confirming the archive of tenant {id}"))
        .with("revision", revision)
}

/// Tells the cluster that the archive is saved. A failure does not spoil the archive.
async fn confirm(http: &Http, id: &str, revision: u64) {
    if let Err(error) = http.ask_bytes(&confirmation(id, revision)).await {
        notice(&format!("the archive is saved, but a purge may not know it: {error}"));
    }
}

/// Stores a tenant's archive in a file.
pub async fn save(http: &Http, id: &str, file: &Path) -> Result<(), CliError> {
    let mut to = Destination::open(file)?;
    download_with_retries(http, id, file, &mut to).await?;
    to.finish()
}

/// Returns what the tar has shown, and its revision if the router names it. `to` is the opened
/// `file`.
async fn download_with_retries(
    http: &Http,
    id: &str,
    file: &Path,
    to: &mut Destination,
) -> Result<(TarEnd, Option<u64>), CliError> {
    let call = Call::get(archive_path(id), format!("archiving tenant {id}"));
    let mut attempts = Attempts::new(http, &call);
    loop {
        match download(http, &call, id, to).await {
            // Bytes that went into a pipe cannot be taken back.
            Err(CliError::Client(error)) if to.is_file() || to.bytes() == 0 => {
                attempts.retry(error).await?;
            }
            downloaded => return downloaded,
        }
        if to.is_file() {
            *to = Destination::open(file)?;
        }
    }
}

async fn download(
    http: &Http,
    call: &Call,
    id: &str,
    to: &mut Destination,
) -> Result<(TarEnd, Option<u64>), CliError> {
    let (head, mut body) = http.ask_once(call).await?.into_parts();
    let revision: Option<u64> =
        head.headers.get("x-ranch-revision").and_then(|it| it.to_str().ok()?.parse().ok());
    let mut end = TarEnd::default();
    while let Some(piece) = http.piece(&mut body, "reading the archive").await? {
        end.read(&piece);
        to.write(&piece)?;
    }
    let bytes = to.bytes();
    if end.is_reached() {
        if end.is_mixed {
            notice(&format!(
                "the history cannot keep up with the changes, so this archive is no snapshot, and \
                 may lack scrolls that were changed meanwhile: disable tenant {id}, and archive \
                 it again"
            ));
        }
        Ok((end, revision))
    } else {
        Err(ArchiveError::Cut { id: id.into(), bytes }.into())
    }
}

/// Whether a file is an archive with scrolls.
fn file_has_scrolls(path: &Path) -> bool {
    let Ok(mut file) = File::open(path).map(BufReader::new) else { return path.exists() };
    let mut end = TarEnd::default();
    while let Ok(piece @ [_, ..]) = file.fill_buf()
        && !end.has_scrolls
    {
        let length = piece.len();
        end.read(piece);
        file.consume(length);
    }
    end.has_scrolls
}

/// Detects the end of a tar while it is received, by following its headers.
///
/// The length of an archive is not known in advance. If a proxy uses HTTP/1.0 to the router, a
/// truncated response looks complete.
#[derive(Default)]
struct TarEnd {
    /// The part of the current block that has arrived.
    block: Vec<u8>,
    /// Bytes until the next header.
    contents: u64,
    /// Number of zero blocks since the last file; two of them end a tar.
    zeros: u8,
    /// Whether a file of scrolls was not empty.
    has_scrolls: bool,
    /// Whether the router has marked the archive as one of several revisions.
    is_mixed: bool,
}

impl TarEnd {
    const BLOCK: usize = 512;

    fn read(&mut self, mut piece: &[u8]) {
        while !piece.is_empty() && !self.is_reached() {
            let passed = self.contents.min(piece.len() as u64);
            self.contents -= passed;
            piece = &piece[passed as usize..];
            let missing = (Self::BLOCK - self.block.len()).min(piece.len());
            let (header, rest) = piece.split_at(missing);
            self.block.extend_from_slice(header);
            piece = rest;
            if self.block.len() == Self::BLOCK {
                self.parse_header();
            }
        }
    }

    fn parse_header(&mut self) {
        if self.block.iter().all(|&byte| byte == 0) {
            self.zeros += 1;
        } else {
            // A header with an invalid size is damaged, so the end is never reached.
            let header = tar::Header::from_byte_slice(&self.block);
            let size = header.entry_size();
            let is_settings = header.path_bytes().ends_with(b"/tenant.json");
            let is_mark = header.path_bytes().ends_with(b"/NOT-A-SNAPSHOT.txt");
            self.is_mixed |= is_mark;
            self.has_scrolls |=
                !is_settings && !is_mark && size.as_ref().is_ok_and(|size| *size > 0);
            let size = size.ok().and_then(|size| size.checked_next_multiple_of(Self::BLOCK as u64));
            self.contents = size.unwrap_or(u64::MAX);
            self.zeros = 0;
        }
        self.block.clear();
    }

    fn is_reached(&self) -> bool {
        self.zeros == 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_archive_has_an_end() {
        let mut builder = tar::Builder::new(Vec::new());
        // Contents that look like the end of a tar.
        for (name, bytes) in [("a/tenant.json", 1), ("a/p.phext", 2_000), ("a/empty.phext", 0)] {
            let mut header = tar::Header::new_ustar();
            header.set_size(bytes);
            let contents = vec![0; bytes as usize];
            builder.append_data(&mut header, name, &contents[..]).unwrap();
        }
        let whole = builder.into_inner().unwrap();
        for size in [1, 7, 512, 1_000, whole.len()] {
            let mut end = TarEnd::default();
            whole.chunks(size).for_each(|piece| end.read(piece));
            assert!(end.is_reached(), "in pieces of {size} bytes");
        }
        for length in (0..whole.len()).step_by(64) {
            let mut end = TarEnd::default();
            end.read(&whole[..length]);
            assert!(!end.is_reached(), "the first {length} bytes");
        }
    }
}

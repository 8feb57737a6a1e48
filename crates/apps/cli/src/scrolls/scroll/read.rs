//! `ranch read` prints a scroll, or saves it in a file.

use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};

use clap::Args;
use ranch_connection::options::{ClientArgs, local_path};
use ranch_http_client::api::{Contents, Metadata, PhextClient, Reader, SMALL_BYTES, Transfers};
use ranch_platform::atomic_file;
use ranch_proto::Coordinate;
use ranch_proto::phext::SCROLL_BYTES_MAX;
use serde_json::json;

use super::{no_scroll, phext_client};
use crate::error::CliError;
use crate::transfer::download::{self, Destination, ResumableDownload};
use crate::{output, time};

/// Arguments of `ranch read`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch read notes/todo --phext journal
  ranch read pictures/horse.png > horse.png
  ranch read videos/ride.mp4 --output ride.mp4
  ranch read notes/todo --at '2026-01-02 15:30'      in the local time zone
  ranch read notes/todo --at 2026-01-02T03:04:05Z")]
pub struct ReadArgs {
    /// Path or coordinate of the scroll.
    #[arg(value_name = "PATH", value_parser = crate::scrolls::address::parse_scroll)]
    at: Coordinate,
    /// Print the content as of this revision, time or age, such as `10m` [default: the current
    /// content].
    #[arg(long = "at", visible_alias = "as-of", value_name = "REVISION|TIME|AGE")]
    #[arg(value_parser = time::past_moment())]
    moment: Option<String>,
    /// Replace this file instead of printing. Only missing parts are downloaded, and repeating the
    /// command resumes an interrupted download.
    #[arg(long, short, value_name = "FILE", value_parser = local_path())]
    output: Option<PathBuf>,
    #[command(flatten)]
    client: ClientArgs,
}

pub async fn run(args: ReadArgs) -> Result<(), CliError> {
    let client = phext_client(args.client)?;
    let request = Request { client: &client, at: &args.at, moment: args.moment.as_deref() };
    match args.output.filter(|file| file != Path::new("-")) {
        Some(file) => Box::pin(request.save(&file)).await,
        None if output::is_json() => Box::pin(request.print_json()).await,
        None => Box::pin(request.print()).await,
    }
}

struct Request<'a> {
    client: &'a PhextClient,
    at: &'a Coordinate,
    moment: Option<&'a str>,
}

impl Request<'_> {
    async fn open(&self) -> Result<(Option<Metadata>, Reader), CliError> {
        match self.client.open(&self.at.to_string(), self.moment).await {
            Err(error) if error.is_not_found() && self.moment.is_none() => {
                Err(no_scroll(self.client, self.at.clone()))
            }
            opened => Ok(opened?),
        }
    }

    async fn print(&self) -> Result<(), CliError> {
        let (metadata, mut reader) = self.open().await?;
        if io::stdout().is_terminal() {
            check_size(metadata.as_ref())?;
            return output::scroll(&reader.read_to_end().await?);
        }
        while let Some(piece) = reader.piece().await? {
            output::raw(&piece)?;
        }
        Ok(())
    }

    async fn print_json(&self) -> Result<(), CliError> {
        let (metadata, reader) = self.open().await?;
        check_size(metadata.as_ref())?;
        let (contents, revision, ttl_s) = if let Some(found) = metadata {
            let contents =
                Contents { bytes: reader.read_to_end().await?, media_type: found.media_type };
            (contents, found.revision, found.ttl_s)
        } else {
            let scroll = self.client.read_scroll(self.at, self.moment).await?;
            (scroll.contents, scroll.revision, scroll.ttl_s)
        };
        let mut scroll = json!(contents);
        scroll["coordinate"] = self.at.to_string().into();
        scroll["revision"] = revision.into();
        scroll["ttl_s"] = ttl_s.into();
        output::json(&scroll)
    }

    async fn save(&self, file: &Path) -> Result<(), CliError> {
        let at = self.at.to_string();
        let is_regular = file.symlink_metadata().map_or(true, |found| found.is_file());
        let found = self.client.metadata_at(&at, self.moment).await;
        // The request for the bytes reports an error with its reason.
        let found =
            found.or_else(|error| if error.is_transient() { Err(error) } else { Ok(None) })?;
        let saved = match found.filter(|found| is_regular && found.size > SMALL_BYTES) {
            Some(large) => Box::pin(self.save_resumably(file, large)).await?,
            None => Box::pin(self.save_stream(file)).await?,
        };
        let (path, bytes) = (file.display().to_string(), output::human_bytes(saved.size));
        let result = json!({
            "coordinate": at, "revision": saved.revision, "bytes": saved.size, "path": path,
        });
        output::summary(&result, &format!("saved {at} in {path} ({bytes})"))
    }

    async fn save_resumably(&self, file: &Path, version: Metadata) -> Result<Metadata, CliError> {
        let download = ResumableDownload {
            at: &self.at.to_string(),
            version: version.clone(),
            folder: atomic_file::parent(file),
            key: &file.file_name().unwrap_or_default().to_string_lossy(),
            base: file.is_file().then_some(file),
        };
        let transfers = Transfers::new(self.client).await?;
        let bar = output::progress_bytes(version.size, "reading");
        let (payload, complete) = download.run(&transfers, |bytes| bar.set_position(bytes)).await?;
        bar.finish_and_clear();
        download::store(file, &payload, Some(&complete))?;
        Ok(version)
    }

    async fn save_stream(&self, file: &Path) -> Result<Metadata, CliError> {
        let (metadata, mut reader) = self.open().await?;
        let mut destination = Destination::open(file)?;
        while let Some(piece) = reader.piece().await? {
            destination.write(&piece)?;
        }
        let saved = Metadata { size: destination.bytes(), ..metadata.unwrap_or_default() };
        destination.finish_with(saved.attributes)?;
        Ok(saved)
    }
}

/// Refuses to hold a file in memory that is larger than any text.
fn check_size(metadata: Option<&Metadata>) -> Result<(), CliError> {
    match metadata.filter(|it| it.size > SCROLL_BYTES_MAX as u64) {
        Some(large) => Err(CliError::LargeOutput { bytes: large.size }),
        None => Ok(()),
    }
}

//! Uses the files that an exported folder already has, so that only their differences are
//! downloaded.

use std::collections::HashMap;
use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::OnceLock;

use ranch_http_client::api::{Entry, Metadata, SMALL_BYTES, Source, Transfers};
use ranch_proto::Coordinate;

use super::{Exported, Place};
use crate::error::CliError;
use crate::transfer::download::ResumableDownload;
use crate::transfer::fingerprint::Fingerprint;
use crate::transfer::payload::{IN_MEMORY_BYTES_MAX, Payload};
use crate::transfer::text_folder::{self, Scope};

pub struct LocalFiles {
    folder: PathBuf,
    pub scope: Scope,
    /// A file for each size. It is the base for a new scroll, which may be a renamed one.
    by_size: OnceLock<HashMap<u64, PathBuf>>,
}

impl LocalFiles {
    pub fn new(folder: PathBuf, scope: Scope) -> Self {
        Self { folder, scope, by_size: OnceLock::new() }
    }

    /// The regular file of a scroll and its size, if there is one.
    fn file_of(&self, entry: &Entry) -> Option<(PathBuf, u64)> {
        let name = self.scope.file_of(&Coordinate::parse(&entry.coordinate).ok()?)?;
        let path = self.folder.join(Some(name).filter(|name| !text_folder::is_hidden(name))?);
        let size = fs::metadata(&path).ok().filter(fs::Metadata::is_file)?.len();
        Some((path, size))
    }

    /// The scroll, if its file has the hash that the ranch lists.
    pub(super) fn unchanged(&self, at: &Coordinate, entry: &Entry) -> Option<Exported> {
        let hash = entry.hash.as_ref()?;
        let (path, _) = self.file_of(entry).filter(|(_, size)| *size == entry.size)?;
        let mut source = File::open(path).and_then(Source::file).ok()?;
        let fingerprint = Fingerprint::of(&source).ok().filter(|it| it.hash() == *hash)?;
        if let Fingerprint::Small(bytes) = &fingerprint {
            // Thousands of these wait together, so they must not keep their files open.
            source = bytes.clone().into();
        }
        let Metadata { media_type, attributes, .. } = entry.into();
        let payload = Payload { source, media_type, attributes, ttl_s: None };
        Some(Exported { at: at.clone(), payload, place: Place::InFolder(fingerprint) })
    }

    /// Whether a scroll is worth a download of its own. Only ranches that list a hash or a media
    /// type can read a range of a revision.
    pub fn is_downloaded_alone(&self, entry: &Entry) -> bool {
        let has_base = || entry.size > SMALL_BYTES && self.file_of(entry).is_some();
        (entry.hash.is_some() || entry.media_type.is_some())
            && (entry.size > IN_MEMORY_BYTES_MAX || has_base())
    }

    pub(super) async fn download(
        &self,
        transfers: &Transfers,
        at: &Coordinate,
        entry: &Entry,
    ) -> Result<Exported, CliError> {
        ranch_platform::atomic_file::create_private_dir(&self.folder)
            .map_err(CliError::file("create", &self.folder))?;
        let similar = || self.by_size.get_or_init(|| self.sizes()).get(&entry.size).cloned();
        let base = self.file_of(entry).map(|(path, _)| path).or_else(similar);
        let download = ResumableDownload {
            at: &entry.coordinate,
            version: entry.into(),
            folder: &self.folder,
            // The hash stays the same if the scroll is renamed before the next export.
            key: entry.hash.as_ref().unwrap_or(&entry.coordinate),
            base: base.as_deref(),
        };
        let (payload, path) = download.run(transfers, |_| ()).await?;
        Ok(Exported { at: at.clone(), payload, place: Place::Downloaded(path) })
    }

    fn sizes(&self) -> HashMap<u64, PathBuf> {
        let entries = text_folder::list(&self.folder).unwrap_or_default().into_iter();
        let is_visible = |name: &str| !text_folder::is_hidden(name);
        let files = entries.filter(|it| it.is_file && it.name.as_deref().is_some_and(is_visible));
        files.filter_map(|file| Some((fs::metadata(&file.path).ok()?.len(), file.path))).collect()
    }
}

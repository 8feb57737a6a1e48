//! The record of what an export has written to a folder. It takes the place of the synced tree of a
//! sync: later exports and imports plan each file with the same [`Step`] rule.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::{fs, io};

use ranch_api::identity::TenantIdentity;
use ranch_http_client::ClientError;
use ranch_http_client::api::{self, Metadata, PhextClient};
use ranch_platform::atomic_file;
use ranch_proto::coordinate::PATH_MARK;
use ranch_proto::phext::DEFAULT_PHEXT;
use ranch_proto::{Coordinate, backup, hex};
use ranch_sync::names::normalized;
use ranch_sync::plan::Step;

use super::fingerprint::Fingerprint;
use super::text_folder::Scope;
use crate::compat;
use crate::error::CliError;

pub const RECORD_FILE: &str = ".ranch-export";
/// The entry that says which scrolls were exported. No file has this name.
const SOURCE: &str = "/source";
/// Begins the entry with the media type of a file, if an import would choose another one.
const MEDIA_TYPE: &str = "/media-type/";
/// Begins the digest of a large file, which is derived from the hash that the ranch lists.
pub const OF_HASH: &str = "xxh3:";

/// The contents of [`RECORD_FILE`]: the digest of each file by its name. The name has [`PATH_MARK`]
/// if the address of the scroll has it.
pub type Digests = BTreeMap<String, String>;

pub struct Record {
    pub path: PathBuf,
    pub scope: Scope,
    phext: String,
    digests: Digests,
    /// The names of files whose accents are not in the form NFC, by that form.
    spellings: HashMap<String, String>,
}

/// The contents of a file or scroll, as far as a plan depends on them.
#[derive(Clone, Copy, PartialEq)]
enum Version<'a> {
    Exported,
    Other(&'a Fingerprint),
}

impl Record {
    /// Reads the record of a folder. If it is missing or damaged, it is empty.
    pub fn read(folder: &Path, phext: Option<&str>, scope: Scope) -> Self {
        let path = folder.join(RECORD_FILE);
        let digests: Digests =
            serde_json::from_slice(&fs::read(&path).unwrap_or_default()).unwrap_or_default();
        let spellings = spellings(digests.keys().map(|key| without_mark(key)));
        let phext = phext.unwrap_or(DEFAULT_PHEXT).to_owned();
        Self { path, scope: scope.with_exported(&digests), phext, digests, spellings }
    }

    /// Spells names as the files of the folder do, unless a file has the usual spelling, too.
    pub fn use_spellings<'a>(&mut self, folder: &Path, files: impl Iterator<Item = &'a str>) {
        self.spellings = spellings(files);
        self.spellings.retain(|usual, _| !folder.join(usual).exists());
    }

    pub fn store(&self) -> Result<(), CliError> {
        let stored = serde_json::to_vec(&self.digests).map_err(io::Error::from).and_then(|json| {
            let is_stored = fs::read(&self.path).map_or(self.is_empty(), |old| old == json);
            if is_stored {
                Ok(())
            } else {
                atomic_file::write(&self.path, &json, atomic_file::PRIVATE)
            }
        });
        stored.map_err(CliError::file("write", &self.path))
    }

    pub fn is_empty(&self) -> bool {
        self.digests.is_empty()
    }

    /// The file of a scroll; `None` if the scroll does not belong to the folder.
    pub fn file_of(&self, at: &Coordinate) -> Option<String> {
        let name = self.scope.file_of(at)?;
        Some(self.spellings.get(&name).cloned().unwrap_or(name))
    }

    fn key(&self, at: &Coordinate) -> Option<String> {
        let mark = if at.to_string().starts_with(PATH_MARK) { PATH_MARK } else { "" };
        Some(format!("{mark}{}", self.file_of(at)?))
    }

    /// The digest that was recorded for a scroll.
    pub fn get(&self, at: &Coordinate) -> Option<&str> {
        self.digests.get(&self.key(at)?).map(String::as_str)
    }

    /// Records that a file and its scroll both have this digest, or with `None` are both gone.
    pub fn set(&mut self, at: &Coordinate, digest: Option<String>) {
        let Some(key) = self.key(at) else { return };
        match digest {
            Some(digest) => self.digests.insert(key, digest),
            None => self.digests.remove(&key),
        };
    }

    /// Forgets the files for whose names `keeps` returns false, and the source.
    pub fn retain(&mut self, keeps: impl Fn(&str) -> bool) {
        self.digests.retain(|key, _| {
            key != SOURCE && keeps(key.strip_prefix(MEDIA_TYPE).unwrap_or(without_mark(key)))
        });
    }

    /// What [`source`] returned for the last export.
    pub fn source(&self) -> Option<&String> {
        self.digests.get(SOURCE)
    }

    pub fn set_source(&mut self, source: String) {
        self.digests.insert(SOURCE.to_owned(), source);
    }

    /// The media type that the writer of a file's scroll has chosen.
    pub fn media_type(&self, file: &str) -> Option<&String> {
        self.digests.get(&format!("{MEDIA_TYPE}{file}"))
    }

    pub fn set_media_type(&mut self, file: &str, chosen: Option<String>) {
        let key = format!("{MEDIA_TYPE}{file}");
        match chosen {
            Some(chosen) => self.digests.insert(key, chosen),
            None => self.digests.remove(&key),
        };
    }

    /// What the record keeps of contents.
    pub fn digest(&self, at: &Coordinate, contents: &Fingerprint) -> String {
        match contents {
            Fingerprint::Small(bytes) => self.seal(at, &hex::encode(&backup::digest(bytes))),
            Fingerprint::Large { hash, .. } => format!("{OF_HASH}{}", self.seal(at, hash)),
        }
    }

    /// Includes the scroll's address, so that an export of another phext does not replace the file.
    pub fn seal(&self, at: &Coordinate, contents: &str) -> String {
        hex::encode(&backup::digest(format!("{}\n{at}\n{contents}", self.phext).as_bytes()))
    }

    /// The fingerprint of a stored version, with all that a comparison with the record needs.
    pub async fn fingerprint(
        &self,
        client: &PhextClient,
        at: &Coordinate,
        version: &Metadata,
    ) -> Result<Fingerprint, ClientError> {
        let suffices = self.get(at).is_none_or(|recorded| recorded.starts_with(OF_HASH));
        let hash = version.hash.clone().filter(|_| suffices);
        Fingerprint::of_stored(client, &at.to_string(), &Metadata { hash, ..version.clone() }).await
    }

    /// Whether a file or scroll has the contents that were exported.
    pub fn is_unchanged(&self, at: &Coordinate, contents: &Fingerprint) -> bool {
        let Some(recorded) = self.get(at) else { return false };
        recorded == self.digest(at, contents) || compat::has_old_digest(self, at, contents)
    }

    /// Compares a scroll and its file, if it has one, with what was exported.
    pub fn step(&self, at: &Coordinate, file: Option<&Fingerprint>, scroll: &Fingerprint) -> Step {
        let exported = self.get(at).map(|_| Version::Exported);
        let version = |contents| {
            if self.is_unchanged(at, contents) {
                Version::Exported
            } else {
                Version::Other(contents)
            }
        };
        Step::of(exported, file.map(version), Some(version(scroll)))
    }
}

fn without_mark(key: &str) -> &str {
    key.strip_prefix(PATH_MARK).unwrap_or(key)
}

fn spellings<'a>(names: impl Iterator<Item = &'a str>) -> HashMap<String, String> {
    let unusual = names.map(|name| (normalized(name), name)).filter(|(usual, name)| usual != name);
    unusual.map(|(usual, name)| (usual.into_owned(), name.to_owned())).collect()
}

/// Identifies the scrolls below a path.
pub async fn source(scrolls: &PhextClient, below: &str) -> Result<String, ClientError> {
    let TenantIdentity { tenant_id, created, .. } = api::identity(&scrolls.http).await?;
    let phext = scrolls.phext.as_deref().unwrap_or(DEFAULT_PHEXT);
    Ok(format!("{tenant_id} {created} {phext}:{below}"))
}

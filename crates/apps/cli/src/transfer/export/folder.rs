//! Exports the scrolls of a phext to a folder, each as a file at its path, byte for byte.
//! `ranch import` reads the folder back.
//!
//! A file with a different text is replaced only if nobody has edited it, that is, if it matches an
//! earlier export or an earlier version of its scroll. The folder has a hidden file with the
//! digests of the exported texts, because the history may be too short.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{self, Path};

use ranch_api::history::VersionOp;
use ranch_http_client::api::{Attributes, Metadata, PhextClient, Source};
use ranch_platform::atomic_file;
use ranch_platform::plural::counted;
use ranch_proto::{Coordinate, media_type};
use ranch_sync::names::folders_of;
use ranch_sync::plan::Step;
use ranch_terminal::notice;
use serde_json::json;

use super::file_names::FileNames;
use super::unnamed::UnnamedFile;
use super::{ExportError, Exported, Place};
use crate::error::CliError;
use crate::process::platform;
use crate::scrolls::scroll::phext_clause;
use crate::transfer::export_record::Record;
use crate::transfer::fingerprint::Fingerprint;
use crate::transfer::payload::{self, Payload, temporary_file_error};
use crate::transfer::text_folder::{self, FolderEntry, Scope, is_hidden};
use crate::transfer::{download, jsonl};
use crate::{compat, output};

/// Maximum versions of a scroll that are listed, and maximum versions that are read, to recognize a
/// file.
const LISTED_VERSIONS_MAX: u64 = 1_000;
const READ_VERSIONS_MAX: usize = 16;

pub struct FolderExport<'a> {
    folder: &'a Path,
    scrolls: &'a PhextClient,
    record: Record,
    names: FileNames,
    /// Whether edited files are replaced, too.
    overwrite: bool,
    /// Whether the folder had no record before this export.
    is_first: bool,
    /// Files that were written, or already had the right text, and their scrolls.
    files: BTreeMap<String, Coordinate>,
    bytes: u64,
    /// Scrolls that cannot be represented as files.
    left_out: Vec<Coordinate>,
    /// Files that were not replaced.
    kept: BTreeMap<String, KeptFile>,
    /// Files that cannot be replaced, because other programs have them open.
    in_use: BTreeSet<String>,
}

struct KeptFile {
    at: Coordinate,
    /// Whether the scroll may have changed since the last export, so that the file may be an
    /// earlier version of it.
    may_be_outdated: bool,
    /// The digest of the scroll.
    digest: String,
}

/// What is at the path of a file.
enum Local {
    NoFile,
    File(Fingerprint),
    Unreadable,
}

/// Whether an argument names a folder. It need not exist if the argument ends with a separator.
pub fn is_folder(path: &Path) -> bool {
    path.to_string_lossy().ends_with(path::is_separator) || path.is_dir()
}

impl<'a> FolderExport<'a> {
    /// Prepares to export the scrolls below the path `below` to `folder`.
    ///
    /// # Errors
    /// When the folder cannot be read.
    pub fn new(
        folder: &'a Path,
        scrolls: &'a PhextClient,
        below: &str,
        overwrite: bool,
    ) -> Result<Self, CliError> {
        // If the digests are missing, the export is only more careful: more files count as edited.
        let mut record = Record::read(folder, scrolls.phext.as_deref(), Scope::new(below, true));
        let entries = if folder.exists() { list(folder)? } else { Vec::new() };
        let files = entries.iter().filter(|entry| entry.is_file);
        record.use_spellings(folder, files.filter_map(|entry| entry.name.as_deref()));
        Ok(Self {
            folder,
            scrolls,
            is_first: record.is_empty(),
            record,
            names: FileNames::new(folder, &entries),
            overwrite,
            files: BTreeMap::new(),
            bytes: 0,
            left_out: Vec::new(),
            kept: BTreeMap::new(),
            in_use: BTreeSet::new(),
        })
    }

    /// Writes the files of the scrolls that belong to the folder.
    ///
    /// # Errors
    /// When the disk is full, or a file may not be written.
    pub(super) fn scrolls(&mut self, scrolls: &[Exported]) -> Result<(), CliError> {
        for group in scrolls.chunks(UnnamedFile::count_max()) {
            let targets = group.iter().filter_map(|scroll| {
                let name = self.record.file_of(&scroll.at)?;
                let may_be_new = matches!(scroll.place, Place::Elsewhere) && self.is_free(&name);
                let path = may_be_new.then(|| self.folder.join(&name));
                Some((scroll, name, path))
            });
            let targets: Vec<_> = targets.collect();
            let files =
                targets.iter().filter_map(|(it, _, path)| Some((path.as_deref()?, &it.payload)));
            let mut unnamed = UnnamedFile::write_all(&files.collect::<Vec<_>>()).into_iter();
            for (scroll, name, path) in targets {
                self.scroll(scroll, name, path.and_then(|_| unnamed.next()?))?;
            }
        }
        Ok(())
    }

    /// Whether a scroll may get this file.
    fn is_free(&self, name: &str) -> bool {
        self.names.is_allowed(name) && !self.files.contains_key(name)
    }

    /// Writes the file of a scroll. `unnamed` has its text, and is used if there is no file yet.
    fn scroll(
        &mut self,
        scroll: &Exported,
        name: String,
        unnamed: Option<UnnamedFile>,
    ) -> Result<(), CliError> {
        let (at, path) = (&scroll.at, self.folder.join(&name));
        if !self.is_free(&name) || !self.names.claim(&name) {
            self.left_out.push(at.clone());
            return Ok(());
        }
        let (text, local) = match &scroll.place {
            Place::InFolder(same) => (same.clone(), Some(Local::File(same.clone()))),
            _ => (Fingerprint::of(&scroll.payload.source).map_err(temporary_file_error)?, None),
        };
        let digest = self.record.digest(at, &text);
        if unnamed.is_some_and(|file| file.link(&path)) {
            self.add(scroll, name, digest);
            return Ok(());
        }
        let step = match local.unwrap_or_else(|| read(&path)) {
            Local::File(local) if local == text => {
                update_attributes(&path, scroll.payload.attributes);
                self.add(scroll, name, digest);
                return Ok(());
            }
            Local::NoFile => {
                self.make_room(&name)?;
                Step::Download
            }
            _ if platform::is_open_elsewhere(&path) => {
                self.in_use.insert(name);
                return Ok(());
            }
            Local::Unreadable => Step::Merge,
            // An old export may have doubled the byte order mark. Such a file must equal its
            // record, or an import would take it for an edit.
            Local::File(local) => match self.record.step(at, Some(&compat::decoded(&local)), &text)
            {
                Step::Nothing | Step::Download => Step::Download,
                _ => self.record.step(at, Some(&local), &text),
            },
        };
        if matches!(step, Step::Upload | Step::Merge) && !self.overwrite {
            let may_be_outdated = step == Step::Merge;
            self.kept.insert(name, KeptFile { at: at.clone(), may_be_outdated, digest });
        } else if write(&path, scroll)? {
            self.add(scroll, name, digest);
        } else {
            self.left_out.push(at.clone());
        }
        Ok(())
    }

    /// Records that a file has the contents of its scroll.
    fn add(&mut self, Exported { at, payload, .. }: &Exported, name: String, digest: String) {
        self.bytes += payload.size();
        self.record.set(at, Some(digest));
        self.record.set_media_type(&name, chosen_type(&name, payload));
        self.files.insert(name, at.clone());
    }

    /// Removes an exported file that has the name of a folder on the way to a file, unless somebody
    /// has edited it. So a note is left out, and not the whole folder beside it.
    fn make_room(&mut self, file: &str) -> Result<(), CliError> {
        for name in folders_of(file) {
            let path = self.folder.join(name);
            let (Ok(at), Local::File(local)) = (self.record.scope.coordinate(name), read(&path))
            else {
                continue;
            };
            if self.record.is_unchanged(&at, &local) {
                fs::remove_file(&path).map_err(CliError::file("remove", &path))?;
                self.record.set(&at, None);
                if let Some(at) = self.files.remove(name) {
                    self.bytes -= local.size();
                    self.left_out.push(at);
                }
            }
        }
        Ok(())
    }

    /// Whether no scroll belongs to the folder.
    pub fn is_empty(&self) -> bool {
        self.files.len() + self.kept.len() + self.in_use.len() + self.left_out.len() == 0
    }

    /// Replaces the kept files that are earlier versions of their scrolls.
    ///
    /// # Errors
    /// When a scroll cannot be read or written.
    pub async fn update_outdated(&mut self) -> Result<(), CliError> {
        let outdated = self.kept.iter().filter(|(_, file)| file.may_be_outdated);
        let outdated: Vec<_> =
            outdated.map(|(name, file)| (name.clone(), file.at.clone())).collect();
        for (name, at) in outdated {
            if let Local::File(local) = read(&self.folder.join(&name))
                && is_in_history(self.scrolls, &at, &local).await
                && let Some(current) = Box::pin(read_current(self.scrolls, &at)).await?
            {
                self.kept.remove(&name);
                self.record.set(&at, Some(self.record.digest(&at, &local)));
                self.scroll(&Exported::new(at, current), name, None)?;
            }
        }
        Ok(())
    }

    /// Stores the record with its source, and reports the result and the files that have no
    /// scroll.
    ///
    /// # Errors
    /// [`ExportError::Edited`] if files were kept, [`ExportError::NoFile`] if scrolls were left
    /// out.
    pub fn finish(mut self, source: String) -> Result<(), CliError> {
        atomic_file::create_private_dir(self.folder)
            .map_err(CliError::file("create", self.folder))?;
        download::remove_unfinished(self.folder);
        let present = list(self.folder)?.into_iter().filter(|entry| entry.is_file);
        let present: BTreeSet<_> = present.filter_map(|entry| entry.name).collect();
        self.record.retain(|name| present.contains(name) || self.files.contains_key(name));
        // The user is told below that these files differ, so an import may replace their scrolls.
        // After an earlier export, a file without a digest and its scroll are both new.
        for KeptFile { at, digest, .. } in self.kept.values().filter(|_| self.is_first) {
            self.record.set(at, Some(digest.clone()));
        }
        if !self.record.is_empty() {
            self.record.set_source(source);
        }
        self.record.store()?;
        self.print_summary(&present)?;
        if let Some(first) = self.left_out.first() {
            let (count, first) = (self.left_out.len(), first.clone());
            return Err(ExportError::NoFile { count, first }.into());
        }
        match self.kept.len() {
            0 if self.in_use.is_empty() => Ok(()),
            0 => Err(ExportError::InUse.into()),
            count => Err(ExportError::Edited { count }.into()),
        }
    }

    /// `present` has the names of all files in the folder.
    fn print_summary(&self, present: &BTreeSet<String>) -> Result<(), CliError> {
        let (folder, of_phext) = (self.folder.display(), phext_clause("of", self.scrolls));
        let is_other = |name: &&String| {
            let is_kept = self.kept.contains_key(*name) || self.in_use.contains(*name);
            !is_hidden(name) && !is_kept && !self.files.contains_key(*name)
        };
        let others: Vec<_> = present.iter().filter(is_other).collect();
        let kept: Vec<_> = self.kept.keys().chain(&self.in_use).collect();
        let result = json!({
            "path": folder.to_string(), "scrolls": self.files.len(), "bytes": self.bytes,
            "left_out": self.left_out.len(), "kept_files": kept, "other_files": others,
        });
        let (scrolls, bytes) =
            (counted(self.files.len(), "scroll"), output::human_bytes(self.bytes));
        let is_misleading = |name: &String| jsonl::is_phext(Path::new(name));
        let hint =
            if self.files.keys().any(is_misleading) { "; import it with --texts" } else { "" };
        let text = format!("exported {scrolls}{of_phext} to {folder} ({bytes}){hint}");
        output::summary(&result, &text)?;
        if let Some(first) = others.first() {
            notice(&format!(
                "{folder} has {} without a scroll{of_phext}, such as {}; delete the files whose \
                 scrolls were deleted",
                counted(others.len(), "other file"),
                self.folder.join(first).display()
            ));
        }
        for (name, KeptFile { at, .. }) in &self.kept {
            let path = self.folder.join(name);
            notice(&format!("kept: {} differs from the scroll {at}", path.display()));
        }
        for name in &self.in_use {
            let path = self.folder.join(name);
            notice(&format!("kept: another program has {} open", path.display()));
        }
        Ok(())
    }
}

fn list(folder: &Path) -> Result<Vec<FolderEntry>, CliError> {
    text_folder::list(folder).map_err(CliError::file("read", folder))
}

/// The media type of a file, unless an import of the file would get the same one.
fn chosen_type(name: &str, payload: &Payload) -> Option<String> {
    let usual = || media_type::of_path(name).unwrap_or(media_type::UNKNOWN);
    let is_text = || payload::is_text(&payload.source).unwrap_or(false);
    payload.media_type.clone().filter(|stored| stored != usual() || is_text())
}

/// Gives a file that has the right contents the attributes of its scroll.
fn update_attributes(path: &Path, wanted: Attributes) {
    let differs = |found: Attributes| {
        wanted.mtime_ms.is_some_and(|it| found.mtime_ms != Some(it))
            || wanted.executable.zip(found.executable).is_some_and(|(one, other)| one != other)
    };
    if fs::metadata(path).is_ok_and(|found| differs(Attributes::of_file(&found)))
        && let Ok(file) = File::options().read(true).write(cfg!(windows)).open(path)
    {
        download::set_attributes(&file, wanted);
    }
}

async fn read_current(scrolls: &PhextClient, at: &Coordinate) -> Result<Option<Payload>, CliError> {
    match scrolls.open(&at.to_string(), None).await {
        Err(error) if error.is_not_found() => Ok(None),
        opened => {
            let (metadata, reader) = opened?;
            Payload::receive(metadata.unwrap_or_default(), reader).await.map(Some)
        }
    }
}

/// Whether the history is known to have this text as a version of a scroll.
async fn is_in_history(scrolls: &PhextClient, at: &Coordinate, text: &Fingerprint) -> bool {
    let Ok(page) = scrolls.history(at, LISTED_VERSIONS_MAX, None).await else { return false };
    let texts = [text.clone(), compat::decoded(text)];
    let has_length = |bytes: u64| texts.iter().any(|text| text.size() == bytes);
    // A deletion has no bytes, like an empty file.
    let versions = page.results.iter().filter(|version| version.op != VersionOp::Delete);
    let candidates = versions.filter(|version| has_length(version.bytes));
    for version in candidates.take(READ_VERSIONS_MAX) {
        let (revision, size) = (version.revision, version.bytes);
        let version = Metadata { revision, size, ..Metadata::default() };
        let found = Fingerprint::of_stored(scrolls, &at.to_string(), &version).await;
        if found.is_ok_and(|found| texts.contains(&found)) {
            return true;
        }
    }
    false
}

fn read(path: &Path) -> Local {
    match fs::metadata(path) {
        Ok(found) if found.is_file() => {
            let source = File::open(path).and_then(Source::file);
            source.and_then(|it| Fingerprint::of(&it)).map_or(Local::Unreadable, Local::File)
        }
        Ok(found) if !found.is_dir() => Local::Unreadable,
        // If something is in the way, the write fails and names the cause.
        _ => Local::NoFile,
    }
}

/// Writes a file. Returns false if there cannot be such a file, for example because another scroll
/// needs a folder of its name.
fn write(path: &Path, scroll: &Exported) -> Result<bool, CliError> {
    let parent = atomic_file::parent(path);
    let complete = if let Place::Downloaded(file) = &scroll.place { Some(&**file) } else { None };
    let written = atomic_file::create_private_dir(parent).map_err(CliError::file("create", parent));
    let written = written.and_then(|()| download::store(path, &scroll.payload, complete));
    match written {
        Ok(()) => Ok(true),
        Err(CliError::File { source, .. }) if is_about_name(&source) => Ok(false),
        Err(error) => Err(error),
    }
}

fn is_about_name(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::AlreadyExists
            | ErrorKind::NotADirectory
            | ErrorKind::IsADirectory
            | ErrorKind::InvalidFilename
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use ranch_http_client::test_server;

    /// Exports scrolls below `notes/` from a ranch that has no history.
    async fn export(folder: &Path, phext: &str, texts: &[(&str, &str)]) -> Result<(), String> {
        let http = test_server::start(Vec::new()).await;
        let scrolls = PhextClient { http, phext: Some(phext.to_owned()), tenant: None };
        let mut export = FolderExport::new(folder, &scrolls, "notes/", false).unwrap();
        let scroll = |(at, text): &(&str, &str)| {
            Exported::new(at.parse().unwrap(), Payload::of_bytes((*text).to_owned()))
        };
        export.scrolls(&texts.iter().map(scroll).collect::<Vec<_>>()).unwrap();
        export.finish("demo".to_owned()).map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn every_scroll_below_a_path_becomes_a_file() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("out");
        let texts = [
            ("1.1.1/1.1.1/1.1.1", "elsewhere"),
            ("notes/todo", "hay"),
            ("notes/todo/later", "oats"),
            ("notes/2026/plan.md", "\u{feff}marked"),
            ("notes/.git/hooks/post-commit", "dangerous"),
        ];
        let error = export(&folder, "p", &texts).await.unwrap_err();
        assert!(error.contains("2 scrolls") && error.contains("notes/todo"), "{error}");
        assert_eq!(fs::read_to_string(folder.join("todo/later")).unwrap(), "oats");
        let marked = fs::read_to_string(folder.join("2026/plan.md")).unwrap();
        assert_eq!(marked, "\u{feff}marked");
        assert_eq!(text_folder::list(&folder).unwrap().len(), 2);
        assert!(!folder.join(".git").exists());
    }

    #[tokio::test]
    async fn only_unedited_files_of_the_same_phext_are_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let read = |name| fs::read_to_string(dir.path().join(name)).unwrap();
        export(dir.path(), "p", &[("notes/a", "one"), ("notes/b", "one")]).await.unwrap();
        fs::write(dir.path().join("b"), "edited").unwrap();
        let changed = export(dir.path(), "p", &[("notes/a", "two"), ("notes/b", "two")]).await;
        assert!(changed.unwrap_err().contains("1 file that"));
        export(dir.path(), "other", &[("notes/a", "three")]).await.unwrap_err();
        assert_eq!([read("a"), read("b")], ["two", "edited"]);
    }
}

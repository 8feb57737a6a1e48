//! Exports the scrolls of a phext to a folder, each as a file at its path. `ranch import` reads the
//! folder back.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use ranch_proto::Coordinate;

use super::super::download::Destination;
use super::super::error::CliError;
use super::super::output;
use super::super::text_folder::{self, Scope, is_document, is_hidden};
use super::ExportError;

/// Begins a text with the byte order mark, which editors use to mark UTF-8.
const MARK: char = '\u{feff}';

/// An export to a folder.
pub struct FolderExport<'a> {
    folder: &'a Path,
    scope: Scope,
    /// Files that were written, or already had the right text.
    files: BTreeSet<PathBuf>,
    bytes: u64,
    /// Scrolls for which there cannot be a file.
    left_out: Vec<Coordinate>,
    /// Whether some files have names that an import skips without `--texts`.
    has_other_names: bool,
}

/// Whether an argument names a folder. It need not exist if the argument ends with `/`.
pub fn is_folder(path: &Path) -> bool {
    path.as_os_str().as_encoded_bytes().ends_with(b"/") || path.is_dir()
}

impl<'a> FolderExport<'a> {
    /// Prepares to export the scrolls below the path `below` to `folder`, which is created.
    ///
    /// # Errors
    /// When the folder cannot be created.
    pub fn new(folder: &'a Path, below: &str) -> Result<Self, CliError> {
        fs::create_dir_all(folder).map_err(CliError::file("create", folder))?;
        Ok(Self {
            folder,
            scope: Scope::new(below, true),
            files: BTreeSet::new(),
            bytes: 0,
            left_out: Vec::new(),
            has_other_names: false,
        })
    }

    /// Writes the file of a scroll, if it belongs to the folder.
    ///
    /// # Errors
    /// When the disk is full or does not allow it.
    pub fn scroll(&mut self, at: &Coordinate, text: &str) -> Result<(), CliError> {
        let Some(name) = self.scope.file_of(at) else { return Ok(()) };
        let path = self.folder.join(&name);
        if is_hidden(&name) || !write(&path, text)? {
            self.left_out.push(at.clone());
            return Ok(());
        }
        self.bytes += text.len() as u64;
        self.has_other_names |= !is_document(&name);
        self.files.insert(path);
        Ok(())
    }

    /// Reports the result, and the files that no scroll has.
    ///
    /// # Errors
    /// [`ExportError::NoFile`] if scrolls were left out.
    pub fn finish(self, phext: &str) -> Result<(), CliError> {
        let folder = self.folder.display();
        let (count, bytes) = (self.files.len(), output::human_bytes(self.bytes));
        let hint = if self.has_other_names { "; import it with --texts" } else { "" };
        output::notice(&format!(
            "exported {count} scroll(s) of {phext} to {folder} ({bytes}){hint}"
        ));
        let entries =
            text_folder::list(self.folder).map_err(CliError::file("read", self.folder))?;
        let others = entries.iter().filter(|entry| {
            let is_hidden = entry.name.as_deref().is_none_or(is_hidden);
            entry.is_file && !is_hidden && !self.files.contains(&entry.path)
        });
        let others: Vec<_> = others.collect();
        if let Some(first) = others.first() {
            output::notice(&format!(
                "{} other file(s) in {folder} are not scrolls of {phext}, such as {}; delete them \
                 if their scrolls were deleted",
                others.len(),
                first.path.display()
            ));
        }
        match self.left_out.first() {
            None => Ok(()),
            Some(first) => {
                let (count, first) = (self.left_out.len(), first.clone());
                Err(ExportError::NoFile { count, first }.into())
            }
        }
    }
}

/// Writes a file, unless it has this text already. Returns false if there cannot be such a file,
/// for example because another scroll needs a folder of its name.
fn write(path: &Path, text: &str) -> Result<bool, CliError> {
    // An import removes one mark.
    let mark = if text.starts_with(MARK) { MARK.to_string() } else { String::new() };
    let text = [mark.as_bytes(), text.as_bytes()].concat();
    if fs::read(path).is_ok_and(|found| found == text) {
        return Ok(true);
    }
    let parent = path.parent().unwrap_or(path);
    let written = fs::create_dir_all(parent).map_err(CliError::file("create", parent));
    let written = written.and_then(|()| {
        let mut file = Destination::open(path)?;
        file.write(&text)?;
        file.finish()
    });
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

    #[test]
    fn every_scroll_below_a_path_becomes_a_file() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("out");
        let mut export = FolderExport::new(&folder, "notes/").unwrap();
        for (at, text) in [
            ("1.1.1/1.1.1/1.1.1", "elsewhere"),
            ("notes/todo", "hay"),
            ("notes/todo/later", "a file is in the way"),
            ("notes/2026/plan.md", "\u{feff}marked"),
            ("notes/.git/hooks/post-commit", "dangerous"),
        ] {
            export.scroll(&Coordinate::parse(at).unwrap(), text).unwrap();
        }
        let error = export.finish("phext p").unwrap_err().to_string();
        assert!(error.contains("2 scroll(s)") && error.contains("notes/todo/later"), "{error}");
        assert_eq!(fs::read_to_string(folder.join("todo")).unwrap(), "hay");
        let marked = fs::read_to_string(folder.join("2026/plan.md")).unwrap();
        assert_eq!(marked, "\u{feff}\u{feff}marked");
        assert_eq!(text_folder::list(&folder).unwrap().len(), 2);
        assert!(!folder.join(".git").exists());
    }
}

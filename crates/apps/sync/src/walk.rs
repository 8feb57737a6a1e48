//! Walks through a folder and the folders in it, without following links.

use std::fs::{self, DirEntry};
use std::io;
use std::path::Path;

pub struct Entry<'a> {
    pub entry: &'a DirEntry,
    /// The path within the walked folder, with `/`. Bytes that are not UTF-8 are replaced.
    pub path: &'a str,
    pub is_utf8: bool,
    /// False for a link to a folder.
    pub is_folder: bool,
}

/// Calls `visit` for each entry, and enters a folder if the call returns true. Returns the inner
/// folders that cannot be read.
pub fn walk(
    root: &Path,
    mut visit: impl FnMut(&Entry<'_>) -> bool,
) -> io::Result<Vec<(String, io::Error)>> {
    let (mut folders, mut unreadable) = (vec![(root.to_owned(), String::new(), true)], Vec::new());
    while let Some((folder, inner, is_folder_utf8)) = folders.pop() {
        let mut path = String::new();
        let listed = fs::read_dir(folder).and_then(|entries| {
            for entry in entries {
                let (entry, slash) = (entry?, if inner.is_empty() { "" } else { "/" });
                let name = entry.file_name();
                path.clear();
                path.extend([inner.as_str(), slash, &name.to_string_lossy()]);
                let is_utf8 = is_folder_utf8 && name.to_str().is_some();
                let is_folder = entry.file_type()?.is_dir();
                if visit(&Entry { entry: &entry, path: &path, is_utf8, is_folder }) && is_folder {
                    folders.push((entry.path(), path.clone(), is_utf8));
                }
            }
            Ok(())
        });
        match listed {
            Err(error) if inner.is_empty() => return Err(error),
            Err(error) => unreadable.push((inner, error)),
            Ok(()) => {}
        }
    }
    Ok(unreadable)
}

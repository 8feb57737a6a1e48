//! Reads the files of the repository.

use std::fs;
use std::path::{Path, PathBuf};

/// Directories without sources. `scripts/rocksdb` writes into `.cargo`.
const NOT_SOURCES: [&str; 4] = ["target", ".git", ".cargo", "node_modules"];
/// Where `make up` keeps its cluster.
const LOCAL_CLUSTER: &str = "data";

/// A file: its path from the root of the repository, and its text.
pub struct Source {
    pub path: String,
    pub text: String,
}

/// Root of the repository. It is determined at run time, because several checkouts may share a
/// target directory, and with it this binary.
pub fn root() -> PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it for tests");
    Path::new(&package).join("../..")
}

/// All files whose extension is one of `kinds`, or whose name is if they have no extension.
pub fn files(kinds: &[&str]) -> Vec<Source> {
    let mut found = Vec::new();
    walk(&root(), "", kinds, &mut found);
    found.sort_by(|a, b| a.path.cmp(&b.path));
    found
}

fn walk(dir: &Path, parent: &str, kinds: &[&str], found: &mut Vec<Source>) {
    for entry in fs::read_dir(dir).expect("the repository is readable") {
        let entry = entry.expect("the repository is readable");
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = if parent.is_empty() { name.clone() } else { format!("{parent}/{name}") };
        if entry.path().is_dir() {
            if !NOT_SOURCES.contains(&name.as_str()) && path != LOCAL_CLUSTER {
                walk(&entry.path(), &path, kinds, found);
            }
            continue;
        }
        let kind = name.rsplit('.').next().unwrap_or(&name);
        if kinds.contains(&kind)
            && let Ok(text) = fs::read_to_string(entry.path())
        {
            found.push(Source { path, text });
        }
    }
}

//! Extensions that promise a format that `ranch` does not write or read.

use std::path::Path;

/// Extensions of archives and compressed files.
const PACKED: [&str; 13] =
    ["7z", "br", "bz2", "gz", "lz4", "rar", "tar", "tbz2", "tgz", "txz", "xz", "zip", "zst"];
/// Extensions of other formats that people expect from an export.
const DOCUMENTS: [&str; 20] = [
    "csv", "db", "docx", "epub", "htm", "html", "json", "jsonl", "markdown", "md", "ndjson",
    "parquet", "pdf", "phext", "sql", "sqlite", "tsv", "xlsx", "xml", "yaml",
];

/// The extension of a file, if it names a format other than those in `written`.
pub fn other_format(file: &Path, written: &[&str]) -> Option<String> {
    let extension = file.extension()?.to_str()?.to_ascii_lowercase();
    let is_known = PACKED.iter().chain(&DOCUMENTS).any(|known| *known == extension);
    (is_known && !written.contains(&extension.as_str())).then_some(extension)
}

/// Whether a file is named like an archive or a compressed file.
pub fn is_packed(file: &Path) -> bool {
    other_format(file, &DOCUMENTS).is_some()
}

//! Commands that copy between scrolls and local files: import, export and sync.

pub mod download;
pub mod export;
pub mod export_record;
pub mod file_name;
pub mod fingerprint;
pub mod import;
pub mod jsonl;
pub mod parallel;
pub mod payload;
pub mod sync;
pub mod text_folder;

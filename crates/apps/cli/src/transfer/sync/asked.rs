//! The question that was last shown for a folder. `--allow-changes` and `--undo-changes` answer
//! only that one.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use ranch_platform::atomic_file;
use ranch_sync::names::STATE_FOLDER;
use ranch_sync::{Asked, SyncError};
use ranch_terminal::notice;

/// `None` if no question is open. A damaged record covers nothing, so the sync asks again.
pub fn read(folder: &Path) -> Option<Asked> {
    match fs::read(path_in(folder)) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        read => Some(read.ok().and_then(|it| serde_json::from_slice(&it).ok()).unwrap_or_default()),
    }
}

/// Records the mass changes that a command is about to show.
pub fn record(folder: &Path, questions: &[SyncError]) {
    let Some(asked) = Asked::of(questions) else { return };
    let (path, json) = (path_in(folder), serde_json::to_vec(&asked).map_err(io::Error::from));
    if let Err(error) = json.and_then(|it| atomic_file::write(&path, &it, atomic_file::PRIVATE)) {
        notice(&format!("warning: cannot write {}: {error}", path.display()));
    }
}

/// Call this after each complete run. Nobody may be reading the log of a watch, so its later
/// questions do not replace an open one.
pub fn update(folder: &Path, questions: &[SyncError]) {
    if questions.is_empty() {
        // A record that stays behind only makes the next answer cover less.
        let _ = fs::remove_file(path_in(folder));
    } else if !path_in(folder).exists() {
        record(folder, questions);
    }
}

fn path_in(folder: &Path) -> PathBuf {
    folder.join(STATE_FOLDER).join("asked.json")
}

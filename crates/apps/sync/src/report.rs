//! What a sync tells its user.

use std::collections::BTreeMap;

use ranch_api::secrets::Finding;
use ranch_platform::plural::counted;
use serde::Serialize;

use crate::error::SyncError;
use crate::names::{IGNORE_FILE, STATE_FOLDER};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Side {
    Local,
    Remote,
}

/// A change that a sync has made, or that a dry run would make. Scripts depend on its JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Event<'a> {
    #[serde(rename = "upload")]
    Uploaded { path: &'a str },
    #[serde(rename = "download")]
    Downloaded { path: &'a str },
    /// The file now has the changes of both sides. An upload follows.
    #[serde(rename = "merge")]
    Merged { path: &'a str },
    /// The file was renamed to `copy`, because it could not stay at its path. Or a file or folder
    /// was renamed to `copy` here, and to `path` in the ranch. Folders end with a slash.
    Conflict { path: &'a str, copy: &'a str },
    #[serde(rename = "delete")]
    Deleted { side: Side, path: &'a str },
    #[serde(rename = "move")]
    Moved { side: Side, from: &'a str, to: &'a str },
}

/// How many of the planned uploads and downloads have ended, and how many bytes have arrived.
#[derive(Clone, Copy, Debug, Default, Serialize)]
#[serde(tag = "event", rename = "progress")]
pub struct Progress {
    pub files: usize,
    pub total_files: usize,
    pub bytes: u64,
    pub total_bytes: u64,
}

/// The result of a run that was not stopped by an error.
#[derive(Debug, Default)]
pub struct Outcome {
    /// Number of files that are in step.
    pub files: usize,
    /// The paths that are not in step.
    pub problems: BTreeMap<String, Problem>,
    /// The git-ignored files that the run has uploaded or created, with the rules that list them.
    pub despite_git: BTreeMap<String, String>,
    /// Number of files that wait without an error: they have a secret, a change lacks consent,
    /// or no current rule names them, or a git rule has stopped them unexpectedly.
    pub withheld: usize,
    /// The mass changes that a watching sync holds.
    pub questions: Vec<SyncError>,
    /// Whether the last run has had the same paths that are [named once](Problem::is_named_once).
    pub repeats_last_run: bool,
    /// False if files or scrolls kept changing, so that another run has work to do.
    pub is_settled: bool,
}

impl Outcome {
    /// Number of paths that keep the folder from being in sync.
    pub fn held(&self) -> usize {
        self.errors() + self.withheld
    }

    /// Number of problems that leave the sync [incomplete](Problem::is_error).
    pub fn errors(&self) -> usize {
        self.problems.values().filter(|problem| problem.is_error()).count()
    }
}

/// Why a file is or is not synced. Rules have the form `FILE:LINE:PATTERN`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Explanation {
    /// An ignore file lists it. `is_stored` says whether the ranch has a scroll at its path.
    Ignored { rule: String, is_stored: bool },
    /// `rule` is the git rule behind the problem.
    Held { problem: Problem, rule: Option<String> },
    /// `consent` is a rule with `!` that matches. `despite` is a git rule that does not apply,
    /// because the path is in the ranch already.
    Synced { exists: bool, consent: Option<String>, despite: Option<String> },
}

/// Why one path is not synced.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    #[error("links are not synced")]
    Link,
    #[error("it is not a regular file")]
    Special,
    #[error("it is on another file system; sync it as a folder of its own")]
    OtherFileSystem,
    #[error("it has its own {STATE_FOLDER}; delete that to sync it as a part of this folder")]
    SyncedSeparately,
    #[error("the scroll is a lock, or expires soon")]
    ExpiresSoon,
    #[error("files of version control systems and of Ranch itself are never synced")]
    Reserved,
    #[error("it belongs to {what}")]
    OwnData { what: &'static str },
    #[error("it contains {0}")]
    Secret(Finding),
    #[error("it contains {finding}. To sync it anyway, add this line to {IGNORE_FILE}: {rule}")]
    PossibleSecret { finding: Finding, rule: String },
    #[error("{cause}. To sync it, add this line to {IGNORE_FILE}: {rule}")]
    Gitignored { cause: String, rule: String },
    #[error("{cause}. To sync it instead, add this line to {IGNORE_FILE}: {rule}")]
    Mistyped { cause: String, rule: String },
    #[error(
        "it was left out earlier, under this or another name. To sync it, add this line to \
         {IGNORE_FILE}: {rule}"
    )]
    Remembered { rule: String },
    #[error("it is ignored ({rule}), which deletes nothing")]
    Ignored { rule: String },
    #[error("it may hold secrets. To sync it, add this line to {IGNORE_FILE}: {rule}")]
    Private { rule: String },
    #[error(
        "a change from the ranch could start a program. To accept changes, add this line to \
         {IGNORE_FILE}: {rule}"
    )]
    Program { rule: String },
    #[error(
        "a change from the ranch could expose private files. To accept changes, add this line to \
         {IGNORE_FILE}: {rule}"
    )]
    Uncovers { rule: String },
    /// The file is left out, but the ranch has it already.
    #[error(transparent)]
    Exposed(Box<Self>),
    #[error("the scroll is outside the scope of the key; use another key, or ignore the file")]
    OutsideOfScope,
    #[error("its path leads out of the folder")]
    OutsideOfFolder,
    #[error("Windows does not allow this name; rename the scroll with `ranch mv`")]
    ForbiddenOnWindows,
    #[error("{other} differs only in case, which this disk ignores; rename one with `ranch mv`")]
    SameButForCase { other: String },
    #[error("two names differ only in the Unicode form of their accents; rename one")]
    TwoSpellings,
    #[error("a folder has the same name; rename the scroll with `ranch mv`")]
    FolderOfSameName,
    #[error("the scroll is not downloaded, because {skipped} is skipped")]
    BehindSkipped { skipped: String },
    #[error("its name is not UTF-8; rename it")]
    NotUtf8,
    #[error("no scroll can have this path: {reason}; rename it")]
    InvalidPath { reason: String },
    #[error("it is larger than the limit of {}; add it to {IGNORE_FILE}", counted(*limit, "byte"))]
    TooLarge { limit: u64 },
    #[error("the key is read-only, so this change stays in the folder")]
    ReadOnlyKey,
    #[error("the ranch refuses it: {reason}")]
    Refused { reason: String },
    #[error(
        "{from} has notes that are excluded from the search by meaning, and the model would get \
         them in {to}. Have an administrator exclude that folder too, or move the notes back"
    )]
    Excluded { from: String, to: String },
    #[error(
        "{from} is excluded from the search by meaning, and the model would get it as {to}. Have \
         an administrator exclude that path too, or move the note back and sync it with \
         `ranch_embed: true` or `false` in its front matter first"
    )]
    ExcludedNote { from: String, to: String },
    #[error("its transfer has stopped, and the next sync continues it: {reason}")]
    Interrupted { reason: String },
    #[error("the downloaded bytes differ from those in the ranch; check your proxy and your disk")]
    Corrupted,
    #[error("another program has it open; close it, and sync again")]
    InUse,
    #[error("another program has the database open; it is synced once that program closes it")]
    DatabaseInUse,
    #[error("the database has changes in a journal; open it with its program, and close it again")]
    UnfinishedDatabase,
    #[error("database journals are not synced")]
    Journal,
    #[error("it is part of a mass change, which waits for your decision")]
    Undecided,
    #[error("{reason}")]
    Disk { reason: String },
    #[error("it keeps changing; sync again")]
    KeepsChanging,
}

impl Problem {
    /// Whether the sync is incomplete. The other problems concern what a sync leaves out on
    /// purpose.
    pub fn is_error(&self) -> bool {
        use Problem::{ExpiresSoon, Journal, Link, OtherFileSystem, Reserved, Special};
        !matches!(self, Link | Special | OtherFileSystem | ExpiresSoon | Reserved | Journal)
            && *self != Self::SyncedSeparately
            && !self.is_protection()
    }

    /// Whether the sync leaves the path out to protect the owner of the folder.
    pub fn is_protection(&self) -> bool {
        self.lacks_consent()
            || matches!(self, Self::OwnData { .. } | Self::Secret(_) | Self::Exposed(_))
            || matches!(self, Self::PossibleSecret { .. } | Self::Ignored { .. })
    }

    /// Whether a rule in the ignore file would let the sync continue with the path.
    pub fn lacks_consent(&self) -> bool {
        matches!(self, Self::Private { .. } | Self::Program { .. } | Self::Uncovers { .. })
            || matches!(self, Self::Gitignored { .. } | Self::Remembered { .. })
            || matches!(self, Self::Mistyped { .. })
    }

    /// Whether a sync names the path only in the first run that has the problem.
    pub fn is_named_once(&self) -> bool {
        (self.lacks_consent() && !matches!(self, Self::Mistyped { .. }))
            || matches!(self, Self::Exposed(it) if matches!(**it, Self::Ignored { .. }))
    }

    /// Whether the path waits for another program to close a file.
    pub(crate) fn is_in_use(&self) -> bool {
        matches!(self, Self::InUse | Self::DatabaseInUse | Self::UnfinishedDatabase)
    }
}

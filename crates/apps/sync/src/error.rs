//! Errors that stop a whole sync. What concerns one path is a [`Problem`](crate::Problem).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fmt, io};

use ranch_http_client::ClientError;
use ranch_platform::plural::counted;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::damage::Damage;
use crate::names::{IGNORE_FILE, STATE_FOLDER};
use crate::report::Side;
use crate::state::Location;

/// The remedy if the stored state does not describe the other side.
const RECONNECT: &str = "add --reconnect, which deletes nothing and keeps both versions of files \
                         that differ";

#[derive(Debug, thiserror::Error)]
pub enum SyncError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("cannot {action} {}: {source}", path.display())]
    File { action: &'static str, path: PathBuf, source: io::Error },
    #[error("{} or its {STATE_FOLDER} has disappeared: is its disk mounted?", folder.display())]
    FolderGone { folder: PathBuf },
    #[error("another `ranch sync` is running in {}", folder.display())]
    Busy { folder: PathBuf },
    #[error("line {line} of {IGNORE_FILE} is invalid: {reason}")]
    IgnoreFile { line: usize, reason: String },
    #[error(
        "the state in {STATE_FOLDER} is damaged: name the prefix again, and {RECONNECT}. If its \
         spare copy is lost too, that can upload files that were left out earlier: try --dry-run"
    )]
    DamagedState,
    #[error("a newer version of Ranch has synced this folder: use that version")]
    NewerState,
    #[error("the folder is synced with {synced}, not with {given}. To change that, {RECONNECT}")]
    OtherLocation { synced: Location, given: Location },
    #[error(
        "the folder is synced with the tenant {synced}, but the key belongs to {}: check the key \
         and the address. To sync with this tenant from now on, {RECONNECT}",
        if synced == found { "another tenant of that name" } else { found }
    )]
    OtherTenant { synced: String, found: String },
    #[error(
        "the tenant was restored or recovered, and may lack changes that the folder has. To upload \
         them again, {RECONNECT}"
    )]
    Restored,
    #[error(
        "{count} of {}, such as {example}, {} gone from {}, and nothing was deleted {}{}. Add \
         --allow-deletions to delete the files, or --undo-deletions to bring them back",
        counted(*total, "file"),
        if *count == 1 { "is" } else { "are" },
        if *side == Side::Local { "the ranch" } else { "the folder" },
        if *side == Side::Local { "in the folder" } else { "in the ranch" },
        if *recent > 0 { format!("; recent deletions: {recent}") } else { String::new() }
    )]
    ManyDeletions {
        /// The side on which the sync would delete.
        side: Side,
        count: usize,
        total: usize,
        /// Deletions that the sync has already repeated, and that count with these.
        recent: usize,
        example: String,
        asked: Asked,
    },
    #[error(
        "another key has reverted {count} of {} in the ranch, such as {example}. Add \
         --allow-changes to apply that revert in the folder, or --undo-changes to cancel it and \
         upload the folder's versions again",
        counted(*total, "file")
    )]
    ManyReverts { count: usize, total: usize, example: String, asked: Asked },
    #[error(
        "{0}. Add --allow-changes to repeat these changes, or --undo-changes to bring the files \
         back"
    )]
    ManyOverwrites(Overwrites),
    #[error(
        "the folder has files but no record of a sync, and the ranch has scrolls: name the prefix \
         after the folder{}",
        likely.as_ref().map_or(
            ", or / for the whole phext".to_owned(),
            |prefix| format!(". Most of the files that both sides have are in {prefix}"),
        )
    )]
    UnknownPrefix { likely: Option<String> },
}

/// A large share of the files that have lost their contents on one side.
#[derive(Debug)]
pub struct Overwrites {
    /// The side on which the sync would overwrite.
    pub side: Side,
    /// Includes the files that were deleted.
    pub count: usize,
    pub deleted: usize,
    pub total: usize,
    /// Losses that the sync has already repeated, and that count with these.
    pub recent: usize,
    pub example: String,
    pub damage: Damage,
    pub asked: Asked,
}

/// The changes that a question is about, as hashes of their sides and paths.
#[derive(Clone, Default, Deserialize, PartialEq, Eq, Serialize)]
pub struct Asked(BTreeSet<u64>);

impl Asked {
    pub(crate) fn new<'a>(side: Side, paths: impl Iterator<Item = &'a str>) -> Self {
        Self(paths.map(|path| Self::hash(side, path)).collect())
    }

    /// The changes of all these questions; `None` if there are none.
    pub fn of(questions: &[SyncError]) -> Option<Self> {
        let all = questions.iter().filter_map(|question| match question {
            SyncError::ManyDeletions { asked, .. }
            | SyncError::ManyReverts { asked, .. }
            | SyncError::ManyOverwrites(Overwrites { asked, .. }) => Some(&asked.0),
            _ => None,
        });
        Some(Self(all.flatten().copied().collect())).filter(|asked| !asked.0.is_empty())
    }

    pub(crate) fn contains(&self, side: Side, path: &str) -> bool {
        self.0.contains(&Self::hash(side, path))
    }

    fn hash(side: Side, path: &str) -> u64 {
        xxh3_64_with_seed(path.as_bytes(), u64::from(side == Side::Local))
    }
}

impl fmt::Debug for Asked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&counted(self.0.len(), "path"))
    }
}

impl fmt::Display for Overwrites {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { side, count, deleted, total, recent, example, damage, .. } = self;
        let (changed, kept) =
            if *side == Side::Local { ("ranch", "folder") } else { ("folder", "ranch") };
        write!(f, "{count} of {} would lose contents in the {kept}", counted(*total, "file"))?;
        if *recent > 0 {
            write!(f, ", after {}", counted(*recent, "other file"))?;
        }
        write!(f, ". For example, {example} {damage} in the {changed}")?;
        if *deleted > 0 {
            write!(f, ". The number includes {}", counted(*deleted, "deletion"))?;
        }
        Ok(())
    }
}

impl SyncError {
    /// For `map_err` of an operation on a file.
    pub(crate) fn file(
        action: &'static str,
        path: &Path,
    ) -> impl FnOnce(io::Error) -> Self + use<> {
        let path = path.to_owned();
        move |source| Self::File { action, path, source }
    }

    /// Whether a person must decide how to continue, so that a restart is useless.
    pub fn needs_decision(&self) -> bool {
        use SyncError::{DamagedState, NewerState, Restored};
        matches!(
            self,
            DamagedState
                | NewerState
                | Restored
                | Self::OtherLocation { .. }
                | Self::OtherTenant { .. }
                | Self::ManyDeletions { .. }
                | Self::ManyReverts { .. }
                | Self::ManyOverwrites(_)
                | Self::UnknownPrefix { .. }
        )
    }

    /// Whether nothing can be synced until a person reconnects the folder, although the command
    /// may be right.
    pub fn holds_folder(&self) -> bool {
        matches!(self, Self::DamagedState | Self::Restored | Self::OtherTenant { .. })
    }

    /// Whether a watching sync waits for the cause to go away.
    pub fn is_transient(&self) -> bool {
        match self {
            // The login page of a hotel's network has a wrong certificate or wrong responses.
            Self::Client(error) => match error.last() {
                ClientError::Untrusted { .. }
                | ClientError::Unexpected { .. }
                | ClientError::Foreign { .. } => true,
                error => error.is_transient(),
            },
            Self::File { .. } | Self::IgnoreFile { .. } => true,
            _ => false,
        }
    }
}

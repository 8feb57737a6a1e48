//! The logs of a stopped node, read without changing any file.

use std::path::{Path, PathBuf};

use ranch_proto::{GroupId, schema as wire};

use super::directory::ReadOnlyDirectory;
use super::error::LogError;
use super::keys;
use super::record::ChainDecoder;
use super::recovery::{Recovery, engine_error};
use crate::convert::{entry_to_apply, log_id_to_wire, vote_to_wire};
use crate::state_machine::Entry;

/// The logs of all groups of a node, which cannot start while this value exists.
pub struct StoppedLog {
    path: PathBuf,
    directory: ReadOnlyDirectory,
    groups: Vec<LogSummary>,
}

/// The log of one group without its entries.
#[derive(Clone, Copy, Debug)]
pub struct LogSummary {
    pub group: GroupId,
    pub vote: Option<wire::Vote>,
    pub purged: Option<wire::LogId>,
    /// The last entry that is stored as committed. Later ones may be committed, too.
    pub committed: Option<wire::LogId>,
    /// The last entry, even if it is purged.
    pub last: Option<wire::LogId>,
}

impl StoppedLog {
    /// Opens the log in the directory `path`. Blocks on the disk.
    ///
    /// # Errors
    /// [`LogError::InUse`] if the node runs, and when the log is damaged.
    pub fn open(path: &Path) -> Result<Self, LogError> {
        let opened = ReadOnlyDirectory::open(path);
        let directory = opened.map_err(|source| engine_error(path, "opening", source))?;
        let logs = Recovery { path, rows: &directory.rows }.groups()?;
        let groups = logs.into_iter().map(|(group, log)| LogSummary {
            group,
            vote: log.vote.as_ref().map(vote_to_wire),
            purged: log.purged.as_ref().map(log_id_to_wire),
            committed: log.committed.as_ref().map(log_id_to_wire),
            last: log.last.as_ref().map(log_id_to_wire),
        });
        Ok(Self { path: path.to_owned(), groups: groups.collect(), directory })
    }

    /// The groups that have a vote or a log, in order of their ids.
    #[must_use]
    pub fn groups(&self) -> &[LogSummary] {
        &self.groups
    }

    /// Calls `visit` with each entry of a group from an index on, until it returns false.
    pub fn visit_entries(
        &self,
        group: GroupId,
        first: u64,
        mut visit: impl FnMut(Entry) -> bool,
    ) -> Result<(), LogError> {
        let recovery = Recovery { path: &self.path, rows: &self.directory.rows };
        let (from, to) = keys::entry_bounds(group, first, u64::MAX);
        let mut chain = ChainDecoder::default();
        let mut continues = Ok(true);
        let scanned = recovery.rows.scan(&from, &to, &mut |key, record| {
            let index = recovery.index_of(key);
            let entry = index.and_then(|index| recovery.entry(group, index, record, &mut chain));
            continues = entry.map(|entry| visit(entry_to_apply(&entry)));
            matches!(continues, Ok(true))
        });
        scanned.map_err(|source| engine_error(&self.path, "reading", source))?;
        continues.map(drop)
    }
}

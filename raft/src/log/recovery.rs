//! Reads and checks the contents of a store when it is opened.

use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use prost::Message;
use ranch_proto::{GroupId, schema as wire};

use super::error::{DamagedRow, EngineError, LogError};
use super::keys::{self, LogTag};
use super::record::{self, ChainDecoder, RecordError, RecordHash};
use super::segments::rows::Rows;
use super::size_index::LogSizeIndex;
use super::tail::RecoveredLog;
use crate::convert::{log_id_from_wire, vote_from_wire};
use crate::types::{Entry, LogId};

/// Format of keys and rows that this version reads and writes.
pub(super) const FORMAT: u32 = 1;
/// Key of the format. It sorts after the keys of all groups, which begin with four zero bytes.
pub(super) const FORMAT_KEY: &[u8] = b"format";
/// Minimum number of a group's newest entries that are checked when a store is opened.
const CHECKED_ENTRIES_MIN: u64 = 4096;

/// Reads the rows of a log that is being opened.
pub(super) struct Recovery<'a> {
    /// The log directory, for messages.
    pub(super) path: &'a Path,
    pub(super) rows: &'a Rows,
}

impl Recovery<'_> {
    pub(super) fn check_format(&self) -> Result<(), LogError> {
        match self.format()?.unwrap_or(0) {
            FORMAT => Ok(()),
            found => {
                Err(LogError::UnknownFormat { path: self.path.to_owned(), found, known: FORMAT })
            }
        }
    }

    fn format(&self) -> Result<Option<u32>, LogError> {
        let Some(row) = self.get(FORMAT_KEY)? else { return Ok(None) };
        let bytes: Result<[u8; 4], _> = row.as_slice().try_into();
        let version = bytes.map_err(|_| self.damaged(DamagedRow::Format, RecordError::TooShort))?;
        Ok(Some(u32::from_be_bytes(version)))
    }

    /// The logs of all groups that have rows.
    pub(super) fn groups(&self) -> Result<Vec<(GroupId, RecoveredLog)>, LogError> {
        let mut groups = Vec::new();
        let mut from = keys::bounds(GroupId(0)).0;
        while let Some(group) = self.next_group(&from)? {
            groups.push((group, self.group(group)?));
            from = keys::bounds(group).1;
        }
        Ok(groups)
    }

    /// The group of the first key from `from` on.
    fn next_group(&self, from: &[u8]) -> Result<Option<GroupId>, LogError> {
        let mut found = None;
        let scanned = self.rows.scan(from, FORMAT_KEY, &mut |key, _| {
            found = Some(keys::decode(key).map(|(group, ..)| group));
            false
        });
        scanned.map_err(|source| self.read_error(source))?;
        let unknown = |_| self.damaged(DamagedRow::Key, RecordError::UnknownKey);
        found.transpose().map_err(unknown)
    }

    fn group(&self, group: GroupId) -> Result<RecoveredLog, LogError> {
        let vote: Option<wire::Vote> = self.row(&keys::vote(group), DamagedRow::Vote(group))?;
        let purged = self.log_id(&keys::purged(group), DamagedRow::Purged(group))?;
        let committed = self.log_id(&keys::committed(group), DamagedRow::Committed(group))?;
        let vote = vote.as_ref().map(vote_from_wire);
        let begin = purged.map_or(0, |purged| purged.index + 1);
        let empty = RecoveredLog {
            vote,
            purged,
            committed,
            entries: begin..begin,
            last: purged,
            last_hash: None,
            sizes: LogSizeIndex::default(),
        };
        let mut log = match self.bounds(group)? {
            None => empty,
            Some((first, last, hash)) => {
                if purged.is_some() && first != begin {
                    return Err(self.hole(group, begin, Some(first)));
                }
                let entries = first..last.log_id.index + 1;
                RecoveredLog { entries, last: Some(last.log_id), last_hash: Some(hash), ..empty }
            }
        };
        self.check_entries(group, &log)?;
        if let Some(committed) = log.committed.filter(|id| id.index >= log.entries.end) {
            let (path, last) = (self.path.to_owned(), log.last);
            return Err(LogError::CommittedMissing { path, group, committed, last });
        }
        let (from, to) = keys::entry_bounds(group, 0, u64::MAX);
        for (index, length) in log.entries.clone().zip(self.rows.lengths(&from, &to)) {
            log.sizes.append(index, length as usize);
        }
        Ok(log)
    }

    /// Log id of a group's entry at `index`, if the entry exists.
    pub(super) fn log_id_at(&self, group: GroupId, index: u64) -> Result<Option<LogId>, LogError> {
        let Some(record) = self.get(&keys::entry(group, index))? else { return Ok(None) };
        let entry = self.entry(group, index, &record, &mut ChainDecoder::default())?;
        Ok(Some(entry.log_id))
    }

    /// The first index and the last entry of a group, with the hash of the last entry's record.
    fn bounds(&self, group: GroupId) -> Result<Option<(u64, Entry, RecordHash)>, LogError> {
        let (from, to) = keys::entry_bounds(group, 0, u64::MAX);
        let mut first = None;
        let scanned = self.rows.scan(&from, &to, &mut |key, _| {
            first = Some(self.index_of(key));
            false
        });
        scanned.map_err(|source| self.read_error(source))?;
        let Some(first) = first.transpose()? else { return Ok(None) };
        let last = self.rows.last(&from, &to).map_err(|source| self.read_error(source))?;
        let Some((key, record)) = last else { return Err(self.hole(group, first, None)) };
        let index = self.index_of(&key)?;
        let last = self.entry(group, index, &record, &mut ChainDecoder::default())?;
        Ok(Some((first, last, RecordHash::of(&record))))
    }

    /// Index of the entry with this key.
    pub(super) fn index_of(&self, key: &[u8]) -> Result<u64, LogError> {
        match keys::decode(key) {
            Ok((_, LogTag::Entry, index)) => Ok(index),
            _ => Err(self.damaged(DamagedRow::Key, RecordError::UnknownKey)),
        }
    }

    /// Decodes an entry, which must continue the chain.
    pub(super) fn entry(
        &self,
        group: GroupId,
        index: u64,
        record: &[u8],
        chain: &mut ChainDecoder,
    ) -> Result<Entry, LogError> {
        let row = DamagedRow::Entry(group, index);
        let entry = chain.decode_next(&Bytes::copy_from_slice(record), index);
        entry.map_err(|fault| self.damaged(row, fault))
    }

    /// Checks the newest entries and all that are not known to be committed, because elections
    /// depend on them. Older entries are checked whenever they are read.
    fn check_entries(&self, group: GroupId, log: &RecoveredLog) -> Result<(), LogError> {
        let Range { start, end } = log.entries;
        let committed = log.committed.map_or(0, |committed| committed.index);
        let begin = end.saturating_sub(CHECKED_ENTRIES_MIN).min(committed).clamp(start, end);
        let (from, to) = keys::entry_bounds(group, begin, end);
        let mut expected = begin;
        let mut fault = None;
        let mut chain = ChainDecoder::default();
        let scanned = self.rows.scan(&from, &to, &mut |key, record| {
            let checked = self.index_of(key).and_then(|index| {
                if index != expected {
                    return Err(self.hole(group, expected, Some(index)));
                }
                expected += 1;
                self.entry(group, index, record, &mut chain)
            });
            fault = checked.err();
            fault.is_none()
        });
        scanned.map_err(|source| self.read_error(source))?;
        match fault {
            Some(fault) => Err(fault),
            None if expected != end => Err(self.hole(group, expected, None)),
            None => Ok(()),
        }
    }

    fn log_id(&self, key: &[u8], row: DamagedRow) -> Result<Option<LogId>, LogError> {
        Ok(self.row::<wire::LogId>(key, row)?.as_ref().map(log_id_from_wire))
    }

    fn row<M: Message + Default>(
        &self,
        key: &[u8],
        row: DamagedRow,
    ) -> Result<Option<M>, LogError> {
        let Some(value) = self.get(key)? else { return Ok(None) };
        let message = record::decode(&Bytes::from(value));
        Ok(Some(message.map_err(|fault| self.damaged(row, fault))?))
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, LogError> {
        self.rows.get(key).map_err(|source| self.read_error(source))
    }

    fn read_error(&self, source: EngineError) -> LogError {
        engine_error(self.path, "reading", source)
    }

    fn damaged(&self, row: DamagedRow, fault: RecordError) -> LogError {
        LogError::Damaged { path: self.path.to_owned(), row, fault }
    }

    fn hole(&self, group: GroupId, expected: u64, found: Option<u64>) -> LogError {
        LogError::Hole { path: self.path.to_owned(), group, expected, found }
    }
}

/// Converts an engine's error to one of the log in `path`.
pub(super) fn engine_error(path: &Path, action: &'static str, source: EngineError) -> LogError {
    let path = path.to_owned();
    match source {
        EngineError::Locked { .. } => LogError::InUse { path },
        EngineError::Corrupt { .. } => LogError::Corrupt { path, source },
        EngineError::NoSpace { .. } | EngineError::Failed { .. } => {
            LogError::Engine { path, action, source }
        }
    }
}

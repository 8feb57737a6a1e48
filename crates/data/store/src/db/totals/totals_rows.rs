//! Rows with the totals of tenants and phexts.
//!
//! ```text
//! usage = 0x01 storage_bytes u64 scrolls u64 phexts u64 revision u64 last_write_ms u64
//!       | 0x02 … the same, then generation u64; used if generation is not 0
//!       | 0x03 … as 0x02 with any generation, then paths_shared_until u64; used once that is set
//!       | 0x04 … as 0x03, with u64::MAX for no paths_shared_until, then changes since u64
//!              deletions u64 history_start u64 history_since_ms u64 history_bytes u64; used once
//!              changes are recorded
//!       | 0x05 … as 0x04, then names_after u64 name_bytes u64 peak_bytes u64
//!              previous_peak_bytes u64 period_start_ms u64 history_start_ms u64
//!              pinned_until_ms u64 copies u64; used from cluster version 4 on
//!       | 0x06 … as 0x05, then padded_until u64; used from cluster version 5 on
//!       | 0x07, the length and the message [`ContentsTotals`], then any of these forms; used
//!              once the tenant has contents
//! phext = 0x01 scrolls u64 storage_bytes u64
//!       | 0x02 … the same, then revision u64 modified_ms u64; used once these are recorded
//! ```
//! Numbers are big-endian; the first byte is the version.

use prost::Message as _;
use ranch_proto::history_retention::HISTORY_S_DEFAULT;
use ranch_proto::schema::{PhextInfo, Usage};
use ranch_proto::{Coordinate, Pattern};

use crate::db::totals::contents_totals::ContentsTotals;
use crate::error::StateError;

/// How long the history keeps a version after it was replaced, unless its tenant has a setting.
pub const HISTORY_MS: u64 = HISTORY_S_DEFAULT * 1_000;
/// How long the history is kept after a step of a restore, so that the next step can still read it.
const PINNED_MS: u64 = 5 * 60_000;

const VERSION: u8 = 1;
const VERSION_WITH_GENERATION: u8 = 2;
const VERSION_WITH_PATHS: u8 = 3;
const VERSION_WITH_CHANGES: u8 = 4;
const VERSION_WITH_SIZES: u8 = 5;
const VERSION_WITH_LITERAL_PATHS: u8 = 6;
const VERSION_WITH_CONTENTS: u8 = 7;
const VERSION_WITH_LAST_CHANGE: u8 = 2;

/// The totals of a tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct UsageRow {
    /// UTF-8 bytes of all scrolls plus `SCROLL_COST` for each.
    pub(crate) storage_bytes: u64,
    pub(crate) scrolls: u64,
    pub(crate) phexts: u64,
    /// The last revision. It stays when all scrolls are deleted, so that no revision is used twice.
    pub(crate) revision: u64,
    pub(crate) last_write_ms: u64,
    /// The generation of the tenant with this id. Commands for earlier generations are refused. All
    /// that remains of a purged tenant is a row with this number and
    /// [`UsageRow::changes_of_successor`].
    pub(crate) generation: u64,
    /// The last revision at which several paths could share a scroll. `None` until the first write
    /// with exact paths.
    pub(crate) paths_shared_until: Option<u64>,
    /// `None` until a change is recorded.
    pub(crate) changes: Option<ChangeTotals>,
    /// `None` until a change of cluster version 4.
    pub(crate) sizes: Option<SizeTotals>,
    pub(crate) contents: ContentsTotals,
}

/// The totals that cluster version 4 adds: the size of a tenant's long names, its largest recent
/// size, and the state needed to read and restore earlier revisions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SizeTotals {
    /// The names of scrolls with revisions after this one count against the quota. Earlier scrolls
    /// were stored without counting them, so their next change has nothing to subtract.
    pub(crate) names_after: u64,
    /// Sum of `name_cost` over the scrolls with revisions after `names_after`.
    pub(crate) name_bytes: u64,
    /// Peak usage in the current period. A period lasts as long as versions are kept.
    peak_bytes: u64,
    previous_peak_bytes: u64,
    period_start_ms: u64,
    /// Time of the change [`ChangeTotals::history_start`]; 0 if it is unknown.
    pub(crate) history_start_ms: u64,
    pub(crate) pinned_until_ms: u64,
    /// Number of long texts that moves, copies and restores have begun to copy.
    pub(crate) copies: u64,
    /// The last revision at which paths were stored with padding. `None` until the first write with
    /// `Feature::LiteralPaths`.
    pub(crate) padded_until: Option<u64>,
}

impl SizeTotals {
    /// The totals of a tenant that had this revision when its names were first counted.
    pub(crate) fn starting_after(revision: u64) -> Self {
        Self { names_after: revision, ..Self::default() }
    }

    fn decode(numbers: &[u8]) -> Result<Self, StateError> {
        let [names_after, name_bytes, peak_bytes, previous_peak_bytes, rest @ ..] =
            decode_numbers::<8>(numbers, "usage")?;
        let [period_start_ms, history_start_ms, pinned_until_ms, copies] = rest;
        let sizes = Self { names_after, name_bytes, peak_bytes, ..Self::default() };
        let sizes = Self { previous_peak_bytes, period_start_ms, ..sizes };
        Ok(Self { history_start_ms, pinned_until_ms, copies, ..sizes })
    }

    pub(crate) fn pin(&mut self, now_ms: u64) {
        self.pinned_until_ms = now_ms.saturating_add(PINNED_MS);
    }

    /// Whether a restore in progress needs the history. Setting the clock back does not extend the
    /// pin.
    pub(crate) fn is_pinned(&self, now_ms: u64) -> bool {
        (1..=2 * PINNED_MS).contains(&self.pinned_until_ms.saturating_sub(now_ms))
    }

    /// Records the tenant's size, and returns its peak size in this period and the previous one.
    /// The tenant keeps versions for `history_ms`.
    pub(crate) fn record_peak(&mut self, used_bytes: u64, now_ms: u64, history_ms: u64) -> u64 {
        if now_ms.abs_diff(self.period_start_ms) >= history_ms.max(HISTORY_MS) {
            self.previous_peak_bytes = std::mem::take(&mut self.peak_bytes);
            self.period_start_ms = now_ms;
        }
        self.peak_bytes = self.peak_bytes.max(used_bytes);
        self.peak_bytes.max(self.previous_peak_bytes)
    }
}

/// The recorded changes and earlier versions of a tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ChangeTotals {
    /// All changes after this revision have been recorded.
    pub(crate) since: u64,
    /// Number of deletions recorded so far.
    pub(crate) deletions: u64,
    /// The history has all versions that were replaced after this revision, and no others.
    pub(crate) history_start: u64,
    /// Time of the first change after `history_start`; 0 if there is none.
    pub(crate) history_since_ms: u64,
    /// Bytes of the versions in the history, with the cost of their rows and without contents.
    pub(crate) history_bytes: u64,
}

impl ChangeTotals {
    /// The totals of a tenant that had this revision when its changes were first recorded.
    pub(crate) fn starting_after(revision: u64) -> Self {
        Self { since: revision, history_start: revision, ..Self::default() }
    }

    /// The size of the history, including the contents that nothing else holds.
    pub(crate) fn bytes_with(&self, contents: &ContentsTotals) -> u64 {
        self.history_bytes.saturating_add_signed(contents.history_balance())
    }

    /// The journal has all changes after this revision. The revisions have a gap after a purge of
    /// the tenant's predecessor, and after a recovery.
    pub(crate) fn journal_start(&self) -> u64 {
        self.history_start
    }

    /// The first revision from which a client may follow the journal: after its last gap.
    pub(crate) fn feed_start(&self) -> u64 {
        self.history_start.max(self.since)
    }

    /// Whether changes of which nothing is known may precede this revision, such as those that the
    /// tenant made after the backup from which it was restored.
    pub(crate) fn may_be_lost(&self, revision: u64) -> bool {
        revision < self.since.min(self.history_start)
    }

    /// As [`ChangeTotals::may_be_lost`], for a time. A restore continues the revisions at the time
    /// of day in microseconds, so `since` says when it took place.
    pub(crate) fn may_be_lost_at(&self, time_ms: u64) -> bool {
        // The first change in the history sets a limit, in case the clock of the restore was ahead.
        let is_in_history = (1..=time_ms).contains(&self.history_since_ms);
        self.history_start >= self.since && time_ms < self.since / 1_000 && !is_in_history
    }
}

/// The totals of a phext, stored while it has scrolls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PhextRow {
    pub(crate) scrolls: u64,
    pub(crate) storage_bytes: u64,
    /// Revision and time of the last change; 0 until a change of cluster version 3.
    pub(crate) revision: u64,
    pub(crate) modified_ms: u64,
}

impl UsageRow {
    /// Whether the tenant has scrolls, or has had any.
    pub(crate) const fn is_written(&self) -> bool {
        self.scrolls > 0 || self.last_write_ms > 0
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let row = self.encode_numbers();
        if !self.contents.is_used() {
            return row;
        }
        [vec![VERSION_WITH_CONTENTS], self.contents.encode_length_delimited_to_vec(), row].concat()
    }

    pub(crate) fn decode(row: &[u8]) -> Result<Self, StateError> {
        let Some(mut rest) = row.strip_prefix(&[VERSION_WITH_CONTENTS]) else {
            return Self::decode_numbers(row);
        };
        let contents = ContentsTotals::decode_length_delimited(&mut rest)
            .map_err(|_| StateError::Row { what: "usage" })?;
        Ok(Self { contents, ..Self::decode_numbers(rest)? })
    }

    fn encode_numbers(&self) -> Vec<u8> {
        let numbers =
            [self.storage_bytes, self.scrolls, self.phexts, self.revision, self.last_write_ms];
        let mut row = encode(numbers);
        if let Some(changes) = self.changes {
            row[0] = VERSION_WITH_CHANGES;
            for number in [
                self.generation,
                self.paths_shared_until.unwrap_or(u64::MAX),
                changes.since,
                changes.deletions,
                changes.history_start,
                changes.history_since_ms,
                changes.history_bytes,
            ] {
                row.extend_from_slice(&number.to_be_bytes());
            }
            if let Some(sizes) = self.sizes {
                row[0] = VERSION_WITH_SIZES;
                for number in [
                    sizes.names_after,
                    sizes.name_bytes,
                    sizes.peak_bytes,
                    sizes.previous_peak_bytes,
                    sizes.period_start_ms,
                    sizes.history_start_ms,
                    sizes.pinned_until_ms,
                    sizes.copies,
                ] {
                    row.extend_from_slice(&number.to_be_bytes());
                }
                if let Some(revision) = sizes.padded_until {
                    row[0] = VERSION_WITH_LITERAL_PATHS;
                    row.extend_from_slice(&revision.to_be_bytes());
                }
            }
            return row;
        }
        if self.generation > 0 || self.paths_shared_until.is_some() {
            row[0] = VERSION_WITH_GENERATION;
            row.extend_from_slice(&self.generation.to_be_bytes());
        }
        if let Some(revision) = self.paths_shared_until {
            row[0] = VERSION_WITH_PATHS;
            row.extend_from_slice(&revision.to_be_bytes());
        }
        row
    }

    fn decode_numbers(row: &[u8]) -> Result<Self, StateError> {
        const WHAT: &str = "usage";
        let (mut changes, mut sizes) = (None, None);
        let (numbers, generation, paths_shared_until) = match row {
            [VERSION_WITH_GENERATION, numbers @ ..] => {
                let [numbers @ .., generation] = decode_numbers::<6>(numbers, WHAT)?;
                (numbers, generation, None)
            }
            [VERSION_WITH_PATHS, numbers @ ..] => {
                let [numbers @ .., generation, until] = decode_numbers::<7>(numbers, WHAT)?;
                (numbers, generation, Some(until))
            }
            [version @ VERSION_WITH_CHANGES..=VERSION_WITH_LITERAL_PATHS, numbers @ ..] => {
                let (numbers, rest) = numbers.split_at(numbers.len().min(12 * 8));
                if *version == VERSION_WITH_LITERAL_PATHS {
                    let (rest, until) =
                        rest.split_last_chunk().ok_or(StateError::Row { what: WHAT })?;
                    let padded_until = Some(u64::from_be_bytes(*until));
                    sizes = Some(SizeTotals { padded_until, ..SizeTotals::decode(rest)? });
                } else if *version == VERSION_WITH_SIZES {
                    sizes = Some(SizeTotals::decode(rest)?);
                } else if !rest.is_empty() {
                    return Err(StateError::Row { what: WHAT });
                }
                let [numbers @ .., generation, until, since, deletions, start, since_ms, bytes] =
                    decode_numbers::<12>(numbers, WHAT)?;
                changes = Some(ChangeTotals {
                    since,
                    deletions,
                    history_start: start,
                    history_since_ms: since_ms,
                    history_bytes: bytes,
                });
                (numbers, generation, Some(until).filter(|until| *until < u64::MAX))
            }
            _ => (decode(row, WHAT)?, 0, None),
        };
        let [storage_bytes, scrolls, phexts, revision, last_write_ms] = numbers;
        let totals =
            Self { storage_bytes, scrolls, phexts, revision, last_write_ms, ..Self::default() };
        Ok(Self { generation, paths_shared_until, changes, sizes, ..totals })
    }

    /// The totals of the changes, also before the first one is recorded.
    pub(crate) fn change_totals(&self) -> ChangeTotals {
        self.changes.unwrap_or(ChangeTotals::starting_after(self.revision))
    }

    /// Whether the history has all versions that were current at this time or later.
    pub(crate) fn history_covers(&self, time_ms: u64) -> bool {
        let ChangeTotals { history_start, history_since_ms, .. } = self.change_totals();
        let start_ms = match self.sizes.map_or(0, |sizes| sizes.history_start_ms) {
            // A history without changes can only answer for the time since the last write.
            _ if history_since_ms == 0 => self.last_write_ms,
            0 => history_since_ms,
            start_ms => start_ms,
        };
        history_start == 0 || (start_ms <= time_ms && !self.change_totals().may_be_lost_at(time_ms))
    }

    /// The revision of the next change.
    pub(crate) fn next_revision(&self) -> u64 {
        self.revision.max(self.change_totals().since) + 1
    }

    /// The initial change totals of the next tenant with this id. Its revisions continue after a
    /// gap, so the feed refuses every revision that a watcher of the purged tenant may hold.
    pub(crate) fn changes_of_successor(&self) -> Option<ChangeTotals> {
        let since = self.next_revision();
        (since > 1).then_some(ChangeTotals { since, ..ChangeTotals::default() })
    }

    /// Bytes that count against the quota.
    pub(crate) fn used_bytes(&self) -> u64 {
        self.storage_bytes + self.sizes.map_or(0, |sizes| sizes.name_bytes)
    }

    /// The highest [`UsageRow::used_bytes`] in this period and the previous one.
    pub(crate) fn peak_bytes(&self) -> u64 {
        let recorded = self.sizes.map_or(0, |it| it.peak_bytes.max(it.previous_peak_bytes));
        recorded.max(self.used_bytes())
    }

    /// Whether [`SizeTotals::name_bytes`] includes the address and the phext name of a scroll that
    /// was written at this revision.
    pub(crate) fn counts_names(&self, revision: u64) -> bool {
        self.sizes.is_some_and(|sizes| revision > sizes.names_after)
    }

    /// Bytes of earlier versions.
    pub(crate) fn history_bytes(&self) -> u64 {
        self.change_totals().bytes_with(&self.contents)
    }

    /// The first revision to which the history can restore all scrolls, unless some are erased.
    pub(crate) fn history_complete_from(&self) -> u64 {
        self.change_totals().history_start.max(self.contents.dropped_until)
    }

    /// Whether other paths may also lead to the scroll of this revision at an encoded coordinate.
    pub(crate) fn is_shared(&self, coordinate: &[u8], revision: u64) -> bool {
        self.shared_until(coordinate).is_none_or(|until| revision <= until)
    }

    /// The last revision at which several paths led to an encoded coordinate, if it is known.
    pub(crate) fn shared_until(&self, coordinate: &[u8]) -> Option<u64> {
        if Coordinate::is_padded_key(coordinate) {
            self.padded_until()
        } else {
            self.paths_shared_until
        }
    }

    pub(crate) fn may_have_shared_scrolls(&self) -> bool {
        self.paths_shared_until != Some(0) || self.padded_until() != Some(0)
    }

    pub(crate) fn padded_until(&self) -> Option<u64> {
        self.sizes?.padded_until
    }

    /// Whether a pattern matches a scroll of this revision, or one of the paths that share it.
    pub(crate) fn is_selected(&self, pattern: &Pattern, at: &Coordinate, revision: u64) -> bool {
        pattern.matches(at)
            || (pattern.matches_legacy(at) && self.is_shared(&at.to_key(), revision))
    }

    /// Copies the row into a report of the tenant's usage.
    pub(crate) fn fill(&self, usage: &mut Usage) {
        usage.storage_bytes = self.used_bytes();
        usage.name_bytes = self.used_bytes() - self.storage_bytes;
        usage.scrolls = self.scrolls;
        usage.phexts = self.phexts;
        usage.revision = self.revision;
        usage.last_write_ms = self.last_write_ms;
    }

    /// Adds what a backup does not contain to that report: the history and the uploads.
    pub(crate) fn fill_history(&self, usage: &mut Usage) {
        usage.history_bytes = self.history_bytes();
        usage.upload_bytes = self.contents.upload_bytes;
        usage.uploads = self.contents.uploads;
        usage.history_complete_from = self.history_complete_from();
        let totals = self.change_totals();
        if totals.history_start > 0 && totals.history_start == usage.history_complete_from {
            let start_ms = self.sizes.map_or(0, |sizes| sizes.history_start_ms);
            let is_empty = totals.history_since_ms == 0;
            usage.history_complete_from_ms = if is_empty { self.last_write_ms } else { start_ms };
        }
    }
}

impl PhextRow {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let totals = [self.scrolls, self.storage_bytes];
        if self.revision == 0 {
            return encode(totals);
        }
        let mut row = encode([self.scrolls, self.storage_bytes, self.revision, self.modified_ms]);
        row[0] = VERSION_WITH_LAST_CHANGE;
        row
    }

    pub(crate) fn decode(row: &[u8]) -> Result<Self, StateError> {
        const WHAT: &str = "phext";
        if let [VERSION_WITH_LAST_CHANGE, numbers @ ..] = row {
            let [scrolls, storage_bytes, revision, modified_ms] = decode_numbers(numbers, WHAT)?;
            return Ok(Self { scrolls, storage_bytes, revision, modified_ms });
        }
        let [scrolls, storage_bytes] = decode(row, WHAT)?;
        Ok(Self { scrolls, storage_bytes, ..Self::default() })
    }

    /// Converts the row to an entry of the tenant's list of phexts.
    pub(crate) fn info(self, name: &str) -> PhextInfo {
        let Self { scrolls, storage_bytes, revision, modified_ms } = self;
        PhextInfo { name: name.to_owned(), scrolls, storage_bytes, revision, modified_ms }
    }
}

fn encode<const N: usize>(numbers: [u64; N]) -> Vec<u8> {
    let mut row = Vec::with_capacity(1 + N * 8);
    row.push(VERSION);
    for number in numbers {
        row.extend_from_slice(&number.to_be_bytes());
    }
    row
}

fn decode<const N: usize>(row: &[u8], what: &'static str) -> Result<[u64; N], StateError> {
    let Some((&VERSION, numbers)) = row.split_first() else {
        return Err(StateError::Row { what });
    };
    decode_numbers(numbers, what)
}

fn decode_numbers<const N: usize>(
    numbers: &[u8],
    what: &'static str,
) -> Result<[u64; N], StateError> {
    let malformed = || StateError::Row { what };
    let (numbers, rest) = numbers.as_chunks::<8>();
    if !rest.is_empty() {
        return Err(malformed());
    }
    let numbers: &[[u8; 8]; N] = numbers.try_into().map_err(|_| malformed())?;
    Ok(numbers.map(u64::from_be_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_match_the_golden_bytes() {
        let usage = UsageRow {
            storage_bytes: 0x0102,
            scrolls: 3,
            phexts: 4,
            revision: 5,
            last_write_ms: 0x0600,
            generation: 0,
            paths_shared_until: None,
            changes: None,
            sizes: None,
            contents: ContentsTotals::default(),
        };
        let bytes = [
            &[1_u8][..],
            &[0, 0, 0, 0, 0, 0, 1, 2],
            &[0, 0, 0, 0, 0, 0, 0, 3],
            &[0, 0, 0, 0, 0, 0, 0, 4],
            &[0, 0, 0, 0, 0, 0, 0, 5],
            &[0, 0, 0, 0, 0, 0, 6, 0],
        ]
        .concat();
        assert_eq!(usage.encode(), bytes);
        assert_eq!(UsageRow::decode(&bytes).unwrap(), usage);
        let usage = UsageRow { generation: 0x0700, ..usage };
        let bytes = [&[2], &bytes[1..], &[0, 0, 0, 0, 0, 0, 7, 0]].concat();
        assert_eq!(usage.encode(), bytes);
        assert_eq!(UsageRow::decode(&bytes).unwrap(), usage);
        assert!(UsageRow::decode(&bytes[..41]).is_err());
        let usage = UsageRow { paths_shared_until: Some(0x0800), ..usage };
        let bytes = [&[3], &bytes[1..], &[0, 0, 0, 0, 0, 0, 8, 0]].concat();
        assert_eq!(usage.encode(), bytes);
        assert_eq!(UsageRow::decode(&bytes).unwrap(), usage);
        let changes = ChangeTotals {
            since: 9,
            deletions: 10,
            history_start: 11,
            history_since_ms: 12,
            history_bytes: 13,
        };
        let usage = UsageRow { changes: Some(changes), ..usage };
        let numbers = [9, 10, 11, 12, 13].map(u64::to_be_bytes).concat();
        let with_changes = [&[4], &bytes[1..], &numbers].concat();
        assert_eq!(usage.encode(), with_changes);
        assert_eq!(UsageRow::decode(&with_changes).unwrap(), usage);
        let sizes = SizeTotals {
            names_after: 14,
            name_bytes: 15,
            peak_bytes: 16,
            previous_peak_bytes: 17,
            period_start_ms: 18,
            history_start_ms: 19,
            pinned_until_ms: 20,
            copies: 21,
            padded_until: None,
        };
        let usage = UsageRow { sizes: Some(sizes), ..usage };
        let numbers = [14, 15, 16, 17, 18, 19, 20, 21].map(u64::to_be_bytes).concat();
        let with_sizes = [&[5], &with_changes[1..], &numbers].concat();
        assert_eq!(usage.encode(), with_sizes);
        assert_eq!(UsageRow::decode(&with_sizes).unwrap(), usage);
        let literal =
            UsageRow { sizes: Some(SizeTotals { padded_until: Some(22), ..sizes }), ..usage };
        let with_literal_paths = [&[6], &with_sizes[1..], &22_u64.to_be_bytes()].concat();
        assert_eq!(literal.encode(), with_literal_paths);
        assert_eq!(UsageRow::decode(&with_literal_paths).unwrap(), literal);
        let contents = ContentsTotals { last_number: 23, reserved_bytes: 24, ..usage.contents };
        let with_contents = [&[7, 4, 0x08, 23, 0x60, 24], &with_sizes[..]].concat();
        assert_eq!(UsageRow { contents, ..usage }.encode(), with_contents);
        assert_eq!(UsageRow::decode(&with_contents).unwrap(), UsageRow { contents, ..usage });
        let usage = UsageRow { paths_shared_until: None, generation: 0, ..usage };
        assert_eq!(UsageRow::decode(&usage.encode()).unwrap(), usage);
        let phext = PhextRow { scrolls: 1, storage_bytes: 66, ..PhextRow::default() };
        let bytes = [1, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 66];
        assert_eq!(phext.encode(), bytes);
        assert_eq!(PhextRow::decode(&bytes).unwrap(), phext);
        let phext = PhextRow { revision: 5, modified_ms: 0x0600, ..phext };
        let bytes = [&[2], &bytes[1..], &[0, 0, 0, 0, 0, 0, 0, 5], &[0, 0, 0, 0, 0, 0, 6, 0]];
        assert_eq!(phext.encode(), bytes.concat());
        assert_eq!(PhextRow::decode(&bytes.concat()).unwrap(), phext);
    }

    #[test]
    fn malformed_rows_are_refused() {
        let good = PhextRow::default().encode();
        for bad in [&[][..], &good[..16], &[&good[..], &[0]].concat(), &[&[2], &good[1..]].concat()]
        {
            assert!(PhextRow::decode(bad).is_err(), "{bad:?}");
        }
    }
}

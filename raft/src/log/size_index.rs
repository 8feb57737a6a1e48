//! Tracks the cumulative size of a log, to find how far it must be purged to shrink to a given
//! size.
//!
//! It stores one sample for each MiB.

use std::collections::VecDeque;

/// Minimum bytes of entries between two samples.
const SAMPLE_INTERVAL_BYTES: u64 = 1 << 20;

/// An entry, with the total size of all entries before it.
#[derive(Clone, Debug)]
struct Sample {
    index: u64,
    bytes_before: u64,
}

/// Sizes of the entries of a log.
#[derive(Clone, Debug, Default)]
pub(super) struct LogSizeIndex {
    /// Bytes of all entries appended so far, including purged ones.
    bytes: u64,
    /// `bytes_before` of the last purged sample.
    purged_bytes: u64,
    samples: VecDeque<Sample>,
}

impl LogSizeIndex {
    /// Adds the next entry.
    pub(super) fn append(&mut self, index: u64, bytes: usize) {
        let is_due = |last: &Sample| self.bytes - last.bytes_before >= SAMPLE_INTERVAL_BYTES;
        if self.samples.back().is_none_or(is_due) {
            self.samples.push_back(Sample { index, bytes_before: self.bytes });
        }
        self.bytes += bytes as u64;
    }

    /// Removes the entries from `end` on.
    pub(super) fn truncate(&mut self, end: u64) {
        while let Some(removed) = self.samples.pop_back_if(|sample| sample.index >= end) {
            self.bytes = removed.bytes_before;
        }
    }

    /// Removes the entries up to and including `upto`.
    pub(super) fn purge(&mut self, upto: u64) {
        while let Some(purged) = self.samples.pop_front_if(|sample| sample.index <= upto) {
            self.purged_bytes = purged.bytes_before;
        }
    }

    /// Size of the entries after `index`, too high by at most one sample interval.
    pub(super) fn bytes_after(&self, index: u64) -> u64 {
        let earlier = self.samples.partition_point(|sample| sample.index <= index + 1);
        let sample = earlier.checked_sub(1).map(|at| &self.samples[at]);
        self.bytes - sample.map_or(self.purged_bytes, |sample| sample.bytes_before)
    }

    /// Index of the last entry to purge so that at most `bytes` remain, accurate to one sample
    /// interval; `None` if the log is not larger.
    pub(super) fn purge_index_for_size(&self, bytes: u64) -> Option<u64> {
        let is_excess = |sample: &Sample| self.bytes - sample.bytes_before > bytes;
        let kept = self.samples.partition_point(is_excess);
        let first_kept =
            if kept == 0 { None } else { self.samples.get(kept).or(self.samples.back()) };
        first_kept.and_then(|sample| sample.index.checked_sub(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: usize = 1 << 10;
    const MIB: u64 = 1 << 20;

    /// A log with entries of 256 KiB each, from index 1 on.
    fn log_of(entries: u64) -> LogSizeIndex {
        let mut sizes = LogSizeIndex::default();
        (1..=entries).for_each(|index| sizes.append(index, 256 * KIB));
        sizes
    }

    #[test]
    fn finds_the_last_entry_above_a_size() {
        let sizes = log_of(40);
        assert_eq!(sizes.purge_index_for_size(10 * MIB), None);
        assert_eq!(sizes.purge_index_for_size(9 * MIB), Some(4));
        assert_eq!(sizes.purge_index_for_size(9 * MIB - 1), Some(8));
        assert_eq!(sizes.purge_index_for_size(MIB), Some(36));
        assert_eq!(sizes.purge_index_for_size(0), Some(36), "the last sample is kept");
        assert_eq!(LogSizeIndex::default().purge_index_for_size(0), None);
    }

    #[test]
    fn ignores_purged_and_truncated_entries() {
        let mut sizes = log_of(40);
        let at = |sizes: &LogSizeIndex, mib| sizes.purge_index_for_size(mib * MIB);
        sizes.purge(18);
        assert_eq!([0, 20, 38].map(|index| sizes.bytes_after(index) / MIB), [6, 5, 1]);
        assert_eq!((at(&sizes, 5), at(&sizes, 4)), (None, Some(24)));
        sizes.truncate(33);
        assert_eq!((at(&sizes, 3), at(&sizes, 2)), (None, Some(24)));
        sizes.append(33, 256 * KIB);
        assert_eq!(at(&sizes, 2), Some(28));
        sizes.truncate(1);
        assert_eq!(at(&sizes, 0), None);
        sizes.append(1, 2 << 20);
        sizes.append(2, KIB);
        assert_eq!(at(&sizes, 1), Some(1));
    }

    #[test]
    fn small_entries_share_a_sample() {
        let mut sizes = LogSizeIndex::default();
        (1..=10_000).for_each(|index| sizes.append(index, KIB));
        assert_eq!(sizes.samples.len(), 10);
        assert_eq!(sizes.purge_index_for_size(5 * MIB), Some(5 * 1024));
    }
}

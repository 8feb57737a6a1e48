//! Decides which blob files are worth rewriting, and how long deleted rows wait. No I/O.

use crate::db::disk::blob_files::BlobFile;

/// Number of small files that justify a round by themselves.
const SMALL_FILES: u64 = 16;

/// How much disk space is worth, compared with the writes that free it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    /// Clients write a lot. They need the disk, and will turn more live values into garbage.
    Busy,
    Idle,
    Scarce,
    /// The node rejects writes.
    Full,
}

impl Urgency {
    /// Bytes that a round must free, given the minimum of an idle database.
    pub(super) fn gain_min(self, idle_bytes: u64) -> u64 {
        match self {
            Self::Busy => idle_bytes * 8,
            Self::Idle | Self::Scarce => idle_bytes,
            Self::Full => idle_bytes / 8,
        }
    }

    /// Maximum bytes of tables to compact for each freed byte.
    pub(crate) fn cost_max(self) -> u64 {
        match self {
            Self::Busy => 4,
            Self::Idle | Self::Scarce => 10,
            Self::Full => 100,
        }
    }

    /// Ticks without deletions after which deleted rows are compacted.
    pub(crate) fn quiet_ticks_min(self) -> u32 {
        match self {
            Self::Busy => self.wait_ticks_max(),
            Self::Idle => 5,
            Self::Scarce => 3,
            Self::Full => 2,
        }
    }

    /// Ticks after which enough deleted rows are compacted even if the deletions do not pause.
    pub(crate) fn wait_ticks_max(self) -> u32 {
        match self {
            Self::Busy => 300,
            Self::Idle => 60,
            Self::Scarce => 10,
            Self::Full => 5,
        }
    }

    /// The tolerated share of garbage in one file, and in all files together.
    fn garbage_max(self) -> (f64, f64) {
        match self {
            Self::Busy => (0.9, 0.5),
            Self::Idle => (0.5, 0.1),
            Self::Scarce => (0.2, 0.1),
            Self::Full => (0.02, 0.02),
        }
    }
}

/// The files to free: those with the largest share of garbage, and then the small ones.
pub(super) fn choose(
    mut files: Vec<BlobFile>,
    urgency: Urgency,
    is_small: impl Fn(&BlobFile) -> bool,
) -> Vec<BlobFile> {
    let share = |file: &BlobFile| file.garbage_bytes as f64 / file.bytes.max(1) as f64;
    files.sort_by(|a, b| share(b).total_cmp(&share(a)));
    let (in_one, in_all) = urgency.garbage_max();
    let live: u64 = files.iter().map(|file| file.live_bytes()).sum();
    let mut garbage: u64 = files.iter().map(|file| file.garbage_bytes).sum();
    let wasteful = files.iter().take_while(|file| {
        let is_excess = garbage as f64 > (live + garbage) as f64 * in_all;
        garbage -= file.garbage_bytes;
        is_excess || share(file) > in_one
    });
    let wasteful = wasteful.count();

    let mut small = files.split_off(wasteful);
    small.retain(is_small);
    small.sort_by_key(|file| file.bytes);
    // A merge must at least double a file, so that each value is rewritten only a few times.
    let mut bytes: u64 = small.iter().map(|file| file.bytes).sum();
    while let Some(largest) = small.pop_if(|largest| largest.bytes * 2 > bytes) {
        bytes -= largest.bytes;
    }
    files.append(&mut small);
    files
}

/// What freeing the files is worth, in bytes. [`SMALL_FILES`] count as `idle_bytes`.
pub(super) fn gain(
    files: &[BlobFile],
    idle_bytes: u64,
    is_small: impl Fn(&BlobFile) -> bool,
) -> u64 {
    let small = files.iter().filter(|file| is_small(file)).count() as u64;
    files.iter().map(|file| file.garbage_bytes).sum::<u64>() + small * idle_bytes / SMALL_FILES
}

/// The first files whose live values fit into a round, and into half of `work_bytes`. A
/// single file may take all of them, and larger ones at the front are skipped.
pub(super) fn fitting(files: &[BlobFile], round_bytes: u64, work_bytes: u64) -> &[BlobFile] {
    let Some(first) = files.iter().position(|file| file.live_bytes() <= work_bytes) else {
        return &[];
    };
    let mut bytes = 0;
    let fitting = files[first..].iter().take_while(|file| {
        bytes += file.live_bytes();
        bytes <= round_bytes.min(work_bytes / 2)
    });
    &files[first..first + fitting.count().max(1)]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Files from their bytes and their garbage.
    fn files(sizes: &[(u64, u64)]) -> Vec<BlobFile> {
        let numbered = sizes.iter().zip(0..);
        numbered
            .map(|(&(bytes, garbage_bytes), number)| BlobFile { number, bytes, garbage_bytes })
            .collect()
    }

    fn numbers(files: &[BlobFile]) -> Vec<u64> {
        files.iter().map(|file| file.number).collect()
    }

    #[test]
    fn files_are_chosen_by_their_garbage_and_the_urgency() {
        let files = files(&[(100, 0), (100, 5), (100, 25), (100, 45), (100, 95)]);
        let chosen = |urgency| numbers(&choose(files.clone(), urgency, |_| false));
        assert_eq!(chosen(Urgency::Busy), [4]);
        assert_eq!(chosen(Urgency::Idle), [4, 3]);
        assert_eq!(chosen(Urgency::Scarce), [4, 3, 2]);
        assert_eq!(chosen(Urgency::Full), [4, 3, 2, 1]);
    }

    #[test]
    fn a_small_file_is_not_rewritten_for_much_smaller_ones() {
        let files = files(&[(90, 0), (10, 0), (2, 0), (2, 0), (3, 0)]);
        assert_eq!(numbers(&choose(files, Urgency::Idle, |_| true)), [2, 3, 4]);
    }

    #[test]
    fn a_round_fits_the_disk() {
        let files = files(&[(100, 50), (20, 10), (20, 10), (20, 10)]);
        let round = |round_bytes, work_bytes| numbers(fitting(&files, round_bytes, work_bytes));
        assert_eq!(round(70, 1_000), [0, 1, 2]);
        assert_eq!(round(70, 50), [0]);
        assert_eq!(round(70, 40), [1, 2]);
        assert!(round(70, 9).is_empty());
    }
}

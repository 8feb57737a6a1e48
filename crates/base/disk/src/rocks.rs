//! What the state database and a log in `RocksDB` share: options, metrics and signs of damage.

pub mod metrics;

use ranch_platform::host;
use rocksdb::{ErrorKind, LogLevel, Options};

/// Bytes of a table file after which `RocksDB` starts writing them back, so that an fsync of the
/// log does not wait for the whole file.
const BYTES_PER_SYNC: u64 = 1 << 20;

/// Refill period of the rate limiter, in microseconds. With `RocksDB`'s default, which is ten times
/// longer, the disk would receive the writes of a tenth of a second at once.
const RATE_PERIOD_US: i64 = 10_000;
/// Compactions go before flushes with a probability of one in this many (`RocksDB`'s default).
const RATE_FAIRNESS: i32 = 10;
/// Default rate limit for flushes and compactions of a database, in bytes per second. Without a
/// limit a compaction fills the disk's queue, and an fsync of the log takes tens of milliseconds
/// instead of one: see docs/decisions/017.
pub const WRITE_BYTES_PER_S: u64 = 128 << 20;

/// Makes a write buffer remember its last insertion for each group and kind of row, which are the
/// first five bytes of a key. The next row of that kind usually belongs next to it.
const INSERT_HINTS: &str = "memtable_insert_with_hint_prefix_extractor=rocksdb.CappedPrefix.5";

/// Keeps a compaction from allocating as much as its input, even if it drops all of that. On a
/// nearly full disk, it would take the last byte.
const NO_PREALLOCATION: &str = "allow_fallocate=false";

/// Common options: few background threads, a rate limit for flushes and compactions, and little
/// logging.
pub fn options(bytes_per_s: u64) -> Options {
    let mut defaults = Options::default();
    // The bindings have no setters for these options. A test checks that they are accepted.
    let named = format!("{INSERT_HINTS};{NO_PREALLOCATION}");
    let mut options = defaults.get_options_from_string(named.as_str()).unwrap_or(defaults);
    options.set_max_background_jobs(2);
    options.set_bytes_per_sync(BYTES_PER_SYNC);
    let bytes_per_s = i64::try_from(bytes_per_s).unwrap_or(i64::MAX);
    // A simulation has no rate limit, because its time does not pass on the threads of `RocksDB`.
    if host::simulator().is_none() {
        options.set_ratelimiter(bytes_per_s, RATE_PERIOD_US, RATE_FAIRNESS);
    }
    options.set_log_level(LogLevel::Warn);
    options.set_keep_log_file_num(4);
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    options
}

/// Whether a database could not read its own files, because they are corrupt, missing or
/// unreadable. Failed writes, a full disk and a lack of file handles do not count.
pub fn is_read_failure(error: &rocksdb::Error) -> bool {
    is_read_failure_text(&error.kind(), error.as_ref())
}

fn is_read_failure_text(kind: &ErrorKind, text: &str) -> bool {
    // Messages of RocksDB's `io_posix.cc` and `fs_posix.cc`; the file's name follows them.
    const READING: [&str; 5] = [
        "for random read",
        "sequentially reading",
        "reading file sequentially",
        "While pread",
        "io_uring read failed",
    ];
    let reading = || READING.iter().any(|message| text.contains(message));
    let lost = || text.contains("No such file") || text.contains("Input/output error");
    match kind {
        ErrorKind::Corruption => true,
        ErrorKind::IOError => reading() && lost(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_read_failures_count_as_damage() {
        let io = |text| is_read_failure_text(&ErrorKind::IOError, text);
        for text in [
            "IO error: While pread offset 4096 len 4101: d/000012.sst: Input/output error",
            "IO error: While reading file sequentially: d/MANIFEST-000004: Input/output error",
            "IO error: No such file or directory: While open a file for random read: d/000007.sst: \
             No such file or directory",
        ] {
            assert!(io(text), "{text}");
        }
        for text in [
            "IO error: While appending to file: d/000012.sst: Input/output error",
            "IO error: While fdatasync: d/000012.log: Input/output error",
            "IO error: No space left on device: While appending to file: d/1.sst: No space left",
            "IO error: While open a file for random read: d/000012.sst: Too many open files",
            "IO error: While lock file: d/LOCK: Resource temporarily unavailable",
        ] {
            assert!(!io(text), "{text}");
        }
        assert!(is_read_failure_text(
            &ErrorKind::Corruption,
            "Corruption: block checksum mismatch"
        ));
        assert!(!is_read_failure_text(
            &ErrorKind::Busy,
            "Resource busy: While pread: No such file"
        ));
    }

    #[test]
    fn rocksdb_accepts_the_named_options() {
        for option in [INSERT_HINTS, NO_PREALLOCATION] {
            assert_eq!(Options::default().get_options_from_string(option).err(), None);
        }
    }
}

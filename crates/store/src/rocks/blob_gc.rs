//! Blob files and their garbage collection.
//!
//! Large values are stored in blob files, apart from their keys, so that compactions do not rewrite
//! them. `RocksDB` collects garbage in blob files during compactions: it rewrites every live value
//! that a compaction finds in the oldest blob files, even if these files contain no garbage. If
//! this were always enabled, a database with only a few small writes would keep rewriting its
//! values. Therefore it is enabled only while there is enough garbage.
//!
//! When disk space is scarce, less garbage is enough, and a compaction relocates only as many
//! values as fit on the disk, because `RocksDB` removes old files after writing the new ones.

use parking_lot::Mutex;
use rocksdb::{DB, Options};

use crate::rocks::metrics::BLOB_GARBAGE;

/// Free space on the disk of a database.
#[derive(Clone, Copy, Debug)]
pub struct DiskSpace {
    /// Bytes that may still be written.
    pub free_bytes: u64,
    /// Whether space must be reclaimed as soon as possible.
    pub scarce: bool,
}

impl Default for DiskSpace {
    /// Unlimited space.
    fn default() -> Self {
        Self { free_bytes: u64::MAX, scarce: false }
    }
}

/// Maximum fraction of the blob files, the oldest ones, that one compaction relocates. This is
/// `RocksDB`'s default.
const RELOCATED_FRACTION_MAX: f64 = 0.25;
/// Maximum fraction of the free disk space that one compaction may fill with relocated values.
const FREE_SPACE_FRACTION: f64 = 0.25;
/// Fraction of garbage in blob files at which collection starts while disk space is scarce.
const SCARCE_GARBAGE_RATIO: f64 = 0.1;
/// Garbage collection needs at least one blob file's worth of garbage. While disk space is scarce,
/// that minimum is divided by this number.
const SCARCE_FILE_DIVISOR: u64 = 8;

/// Which values a database keeps in blob files, and when it collects their garbage.
#[derive(Clone, Copy, Debug)]
pub struct BlobOptions {
    /// Minimum size of a value in a blob file.
    pub min_bytes: u64,
    /// Size of one blob file. Garbage is not collected while there is less than this amount.
    pub file_bytes: u64,
    /// Fraction of garbage in blob files at which collection starts. It stops at half of that.
    pub garbage_ratio: f64,
}

impl BlobOptions {
    /// Adds blob files to the options of a database.
    pub fn set(self, options: &mut Options) {
        // By default RocksDB disables the kernel's read-ahead. Reading many rows would then wait
        // for the disk at every blob.
        options.set_advise_random_on_open(false);
        options.set_enable_blob_files(true);
        options.set_min_blob_size(self.min_bytes);
        options.set_blob_file_size(self.file_bytes);
        // `BlobGc::adjust` enables collection while the database is open. At this fraction of
        // garbage, RocksDB starts a compaction of the oldest files.
        options.set_enable_blob_gc(false);
        options.set_blob_gc_force_threshold(self.garbage_ratio);
    }
}

/// Enables and disables the garbage collection of a database.
#[derive(Debug)]
pub struct BlobGc {
    options: BlobOptions,
    settings: Mutex<GcSettings>,
}

/// `RocksDB`'s settings of garbage collection.
#[derive(Clone, Copy, Debug, PartialEq)]
struct GcSettings {
    enabled: bool,
    /// `blob_garbage_collection_age_cutoff`: fraction of the blob files, the oldest ones, whose
    /// values a compaction relocates.
    age_cutoff: f64,
    /// `blob_garbage_collection_force_threshold`: fraction of garbage in these files at which
    /// `RocksDB` starts a compaction to collect the garbage.
    force_threshold: f64,
}

/// Contents of the blob files.
#[derive(Clone, Copy, Debug)]
struct BlobUsage {
    files: u64,
    bytes: u64,
    /// Bytes of values that no key refers to, included in `bytes`.
    garbage: u64,
}

impl BlobGc {
    /// For a database that was just opened with these options.
    pub fn new(options: BlobOptions) -> Self {
        let settings = GcSettings {
            enabled: false,
            age_cutoff: RELOCATED_FRACTION_MAX,
            force_threshold: options.garbage_ratio,
        };
        Self { options, settings: Mutex::new(settings) }
    }

    /// Size of one blob file.
    pub fn file_bytes(&self) -> u64 {
        self.options.file_bytes
    }

    /// Enables or disables garbage collection, depending on the amount of garbage and the free disk
    /// space. Compactions do the work. Blocks on the disk if the settings change.
    ///
    /// # Errors
    /// When the database rejects the settings.
    pub fn adjust(&self, db: &DB, disk: DiskSpace) -> Result<(), rocksdb::Error> {
        let read = |name| db.property_int_value(name).ok().flatten().unwrap_or(0);
        let usage = BlobUsage {
            files: read("rocksdb.num-blob-files"),
            bytes: read("rocksdb.live-blob-file-size"),
            garbage: read(BLOB_GARBAGE),
        };
        // Do not wait for the lock, which `relocating` may hold for a long time.
        let Some(mut current) = self.settings.try_lock() else { return Ok(()) };
        let settings = self.options.gc_settings(usage, disk, *current);
        if settings == *current {
            return Ok(());
        }
        settings.apply(db)?;
        *current = settings;
        tracing::debug!(?settings, ?usage, path = ?db.path(), "changed blob garbage collection");
        Ok(())
    }

    /// Runs `compact` while compactions relocate the values of the `oldest` of all blob `files`.
    ///
    /// # Errors
    /// When the database rejects the settings.
    pub fn relocating(
        &self,
        db: &DB,
        (oldest, files): (usize, usize),
        compact: impl FnOnce(),
    ) -> Result<(), rocksdb::Error> {
        let mut current = self.settings.lock();
        let before = *current;
        // Add half a file, because RocksDB rounds the number of files down.
        let age_cutoff = ((oldest as f64 + 0.5) / files as f64).min(1.0);
        // If a change fails, `adjust` repeats it.
        *current = GcSettings { enabled: true, age_cutoff, ..before };
        current.apply(db)?;
        compact();
        before.apply(db)?;
        *current = before;
        Ok(())
    }
}

impl GcSettings {
    fn apply(self, db: &DB) -> Result<(), rocksdb::Error> {
        db.set_options(&[
            ("enable_blob_garbage_collection", &self.enabled.to_string()),
            ("blob_garbage_collection_age_cutoff", &self.age_cutoff.to_string()),
            ("blob_garbage_collection_force_threshold", &self.force_threshold.to_string()),
        ])
    }
}

impl BlobOptions {
    fn gc_settings(self, usage: BlobUsage, disk: DiskSpace, current: GcSettings) -> GcSettings {
        if !self.is_worth_collecting(usage, disk, current.enabled) {
            return GcSettings { enabled: false, ..current };
        }
        let force_threshold = if disk.scarce { SCARCE_GARBAGE_RATIO } else { self.garbage_ratio };
        // Keep a value that is close enough, or the option would change at every call.
        let cutoff_max = age_cutoff_max(usage, disk);
        let is_close = current.age_cutoff <= cutoff_max && current.age_cutoff * 2.0 > cutoff_max;
        let age_cutoff = if is_close { current.age_cutoff } else { cutoff_max };
        GcSettings { enabled: true, age_cutoff, force_threshold }
    }

    fn is_worth_collecting(self, usage: BlobUsage, disk: DiskSpace, is_enabled: bool) -> bool {
        let (ratio, bytes_min) = if disk.scarce {
            (SCARCE_GARBAGE_RATIO, self.file_bytes / SCARCE_FILE_DIVISOR)
        } else {
            (self.garbage_ratio, self.file_bytes)
        };
        let ratio = if is_enabled { ratio / 2.0 } else { ratio };
        usage.garbage > bytes_min && usage.garbage as f64 > usage.bytes as f64 * ratio
    }
}

/// Maximum fraction of the blob files that one compaction may relocate. While disk space is scarce
/// this is at least one file, because otherwise nothing would be collected.
fn age_cutoff_max(usage: BlobUsage, disk: DiskSpace) -> f64 {
    let files = usage.files.max(1) as f64;
    let fitting = disk.free_bytes as f64 * FREE_SPACE_FRACTION / usage.bytes.max(1) as f64;
    let cutoff = RELOCATED_FRACTION_MAX.min(fitting);
    // Use slightly more than one file, because RocksDB rounds the number of files down.
    if disk.scarce { cutoff.max(1.01 / files).min(1.0) } else { cutoff }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn collection_starts_at_the_garbage_ratio_and_stops_at_half_of_it() {
        let options = BlobOptions { min_bytes: 1, file_bytes: 64, garbage_ratio: 0.3 };
        let disk = DiskSpace { free_bytes: 1_000, scarce: false };
        let worth = |bytes, garbage, is_enabled| {
            options.is_worth_collecting(BlobUsage { files: 9, bytes, garbage }, disk, is_enabled)
        };
        assert!(!worth(1_000, 0, false) && !worth(1_000, 0, true));
        assert!(!worth(1_000, 300, false) && worth(1_000, 301, false));
        assert!(worth(1_000, 151, true) && !worth(1_000, 150, true));
        assert!(!worth(100, 64, true), "less garbage than one file");
    }

    #[test]
    fn scarce_disk_space_lowers_the_ratio_and_limits_the_relocated_files() {
        let options = BlobOptions { min_bytes: 1, file_bytes: 64, garbage_ratio: 0.5 };
        let off = BlobGc::new(options).settings.into_inner();
        let usage = BlobUsage { files: 20, bytes: 1_000, garbage: 200 };
        let disk = |free_bytes, scarce| DiskSpace { free_bytes, scarce };
        assert_eq!(options.gc_settings(usage, disk(9_999, false), off), off, "too little garbage");
        let on = options.gc_settings(usage, disk(400, true), off);
        assert_eq!(on, GcSettings { enabled: true, age_cutoff: 0.1, force_threshold: 0.1 });
        assert_eq!(options.gc_settings(usage, disk(500, true), on), on, "the cutoff is close");
        let tight = options.gc_settings(usage, disk(4, true), on);
        assert!((0.05..0.1).contains(&tight.age_cutoff), "at least one file: {tight:?}");
        let few = BlobUsage { files: 2, ..usage };
        assert!(options.gc_settings(few, disk(400, true), off).age_cutoff >= 0.5);
        assert!(!options.gc_settings(usage, disk(9_999, false), on).enabled, "space is available");
    }
}

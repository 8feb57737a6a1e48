//! Metrics of a database: memory, files and pending work.

use ranch_proto::schema::MetricFamily;
use rocksdb::DB;

/// Number of failed flushes and compactions. After a failure, a database may do neither until it is
/// reopened.
pub const BACKGROUND_ERRORS: &str = "rocksdb.background-errors";

pub const KEYS: &str = "rocksdb.estimate-num-keys";
pub const BLOB_BYTES: &str = "rocksdb.total-blob-file-size";
/// Bytes in blob files that no key refers to.
pub const BLOB_GARBAGE: &str = "rocksdb.live-blob-file-garbage-size";

/// `RocksDB` properties, each with the name and help text of its metric.
const PROPERTIES: [(&str, &str, &str); 13] = [
    (
        "rocksdb.cur-size-all-mem-tables",
        "ranch_rocksdb_memtable_bytes",
        "Memory of writes that are not in files yet.",
    ),
    (
        "rocksdb.block-cache-usage",
        "ranch_rocksdb_block_cache_bytes",
        "Memory of cached blocks, indexes and filters.",
    ),
    (
        "rocksdb.estimate-table-readers-mem",
        "ranch_rocksdb_table_readers_bytes",
        "Memory of open files outside the block cache.",
    ),
    ("rocksdb.total-sst-files-size", "ranch_rocksdb_sst_bytes", "Size of all table files."),
    (BLOB_BYTES, "ranch_rocksdb_blob_bytes", "Size of all blob files."),
    (
        BLOB_GARBAGE,
        "ranch_rocksdb_blob_garbage_bytes",
        "Bytes in blob files that nothing refers to any more.",
    ),
    (KEYS, "ranch_rocksdb_keys", "Rows, as estimated."),
    (
        "rocksdb.estimate-pending-compaction-bytes",
        "ranch_rocksdb_pending_compaction_bytes",
        "Estimated bytes that wait for compaction.",
    ),
    (
        "rocksdb.num-running-compactions",
        "ranch_rocksdb_running_compactions",
        "Running compactions.",
    ),
    ("rocksdb.num-running-flushes", "ranch_rocksdb_running_flushes", "Flushes that run now."),
    (
        "rocksdb.is-write-stopped",
        "ranch_rocksdb_writes_stopped",
        "1 while writes are stopped until compactions catch up.",
    ),
    (
        "rocksdb.actual-delayed-write-rate",
        "ranch_rocksdb_delayed_write_bytes_per_second",
        "Rate limit of throttled writes; 0 without throttling.",
    ),
    (BACKGROUND_ERRORS, "ranch_rocksdb_background_errors", "Failed flushes and compactions."),
];

/// Gauges of a database, with `label` as the value of their label `db`.
pub fn families(label: &str, db: &DB) -> Vec<MetricFamily> {
    families_of(label, |property| db.property_int_value(property).ok().flatten())
}

/// As [`families`], with the values that `value` returns for the names of the properties.
pub fn families_of(label: &str, value: impl Fn(&str) -> Option<u64>) -> Vec<MetricFamily> {
    let family = |(property, name, help): &(&str, &str, &str)| {
        let mut family = MetricFamily::gauge(name, help);
        if let Some(value) = value(property) {
            family.push(&[("db", label)], value as f64);
        }
        family
    };
    PROPERTIES.iter().map(family).collect()
}

//! Settings of the state database: bounded memory first, then few bytes written, then speed.

use ranch_disk::rocks;
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, BlockBasedTablePinningTier, Cache, DBCompressionType,
    LruCacheOptions, MergeOperands, Options,
};

use crate::db::disk::base_level::{BASE_FILE_BYTES, BASE_LEVEL_BYTES};
use crate::db::disk::range_compaction::COMPACTION_BYTES;

/// Settings of a node's state database.
#[derive(Clone, Copy, Debug)]
pub struct StateOptions {
    /// Size of the cache for blocks, filters and indexes, in bytes.
    pub block_cache_bytes: usize,
    /// Size of the cache for the rows of scrolls, in bytes.
    pub row_cache_bytes: usize,
    /// Size of a write buffer, in bytes. There are at most three.
    pub write_buffer_bytes: usize,
    /// Size to which write buffers grow under sustained load if disk space is ample, in bytes.
    pub busy_write_buffer_bytes: usize,
    /// Maximum memory of search indexes, in bytes.
    pub search_index_bytes: usize,
    /// Maximum files of search indexes.
    pub search_index_files_max: usize,
    /// Maximum large apply batches that all groups build at a time.
    pub large_batches_max: usize,
    /// Maximum files that the database keeps open.
    pub open_files_max: i32,
    /// Maximum size of a blob file, in bytes. Collection starts at a quarter of this in garbage.
    pub blob_file_bytes: u64,
    /// Maximum bytes per second that flushes and compactions write.
    pub compaction_bytes_per_s: u64,
    /// Whether files are compacted in the background. Turned off only by tools that copy the
    /// directory of an open store.
    pub auto_compaction: bool,
}

impl Default for StateOptions {
    /// At most about 100 MiB, which leaves a node of 300 MiB room for logs and connections.
    fn default() -> Self {
        Self {
            block_cache_bytes: 24 << 20,
            row_cache_bytes: 24 << 20,
            write_buffer_bytes: 16 << 20,
            busy_write_buffer_bytes: 0,
            search_index_bytes: 64 << 20,
            search_index_files_max: 256,
            large_batches_max: 4,
            open_files_max: 512,
            blob_file_bytes: 32 << 20,
            compaction_bytes_per_s: rocks::WRITE_BYTES_PER_S,
            auto_compaction: true,
        }
    }
}

/// Size from which texts are stored in blob files, so that compactions do not rewrite them.
const BLOB_MIN_BYTES: u64 = 8 << 10;
const BLOOM_BITS: f64 = 10.0;
/// Size of a table's blocks. Larger ones compress better, but each write decompresses a whole block
/// to read the version that it replaces.
pub(crate) const BLOCK_BYTES: usize = 8 << 10;
/// Minimum size of a shard of the cache. The cache does not keep a block that is larger than its
/// shard. Earlier versions wrote the filter of a table as one block of up to several MiB.
const CACHE_SHARD_BYTES: usize = 8 << 20;
/// Maximum files that a check or an inbox keeps open, including 10 that `RocksDB` reserves.
const CHECK_FILES_MAX: i32 = 26;

impl StateOptions {
    pub(crate) fn write_buffer_bytes_max(&self) -> usize {
        self.write_buffer_bytes.max(self.busy_write_buffer_bytes)
    }

    pub(crate) fn database(&self) -> Options {
        let cache = cache(self.block_cache_bytes);
        let mut options = tables(&cache, self.compaction_bytes_per_s);
        options.create_if_missing(true);
        options.set_write_buffer_size(self.write_buffer_bytes);
        options.set_max_write_buffer_number(3);
        options.set_db_write_buffer_size(self.write_buffer_bytes_max() * 3);
        options.set_max_bytes_for_level_base(BASE_LEVEL_BYTES);
        options.set_target_file_size_base(BASE_FILE_BYTES);
        options.set_target_file_size_multiplier(3);
        options.set_max_compaction_bytes(COMPACTION_BYTES);
        options.set_memtable_prefix_bloom_ratio(0.05);
        options.set_memtable_whole_key_filtering(true);
        options.set_max_open_files(self.open_files_max);
        options.set_disable_auto_compactions(!self.auto_compaction);
        // By default RocksDB disables the kernel's read-ahead. Reading many rows would then wait
        // for the disk at every blob.
        options.set_advise_random_on_open(false);
        options.set_enable_blob_files(true);
        options.set_min_blob_size(BLOB_MIN_BYTES);
        options.set_blob_file_size(self.blob_file_bytes);
        options.set_blob_compression_type(DBCompressionType::Lz4);
        set_merge_operator(&mut options);
        options.set_max_log_file_size(4 << 20);
        options
    }

    /// Options for the tables of an [inbox](super::inbox), and for the database that holds them.
    pub(crate) fn inbox() -> Options {
        let mut options = tables(&cache(1 << 20), rocks::WRITE_BYTES_PER_S);
        options.create_if_missing(true);
        options.set_disable_auto_compactions(true);
        options.set_level_compaction_dynamic_level_bytes(false);
        options.set_max_open_files(CHECK_FILES_MAX);
        options.set_table_cache_num_shard_bits(0);
        options.set_max_file_opening_threads(1);
        options
    }

    /// Options for the read-only database of a [check](crate::db::disk::file_check).
    pub(crate) fn file_check(has_direct_io: bool) -> Options {
        let mut blocks = BlockBasedOptions::default();
        blocks.set_block_cache(&cache(1 << 20));
        // An iterator needs no filters. With these settings, opening a table reads all of them.
        blocks.set_bloom_filter(BLOOM_BITS, false);
        blocks.set_partition_pinning_tier(BlockBasedTablePinningTier::All);
        let mut options = Options::default();
        options.set_block_based_table_factory(&blocks);
        options.set_use_direct_reads(has_direct_io);
        options.set_max_open_files(CHECK_FILES_MAX);
        options.set_table_cache_num_shard_bits(0);
        options.set_max_file_opening_threads(1);
        options.set_skip_stats_update_on_db_open(true);
        set_merge_operator(&mut options);
        options
    }
}

fn set_merge_operator(options: &mut Options) {
    options.set_merge_operator_associative("append", |_, row, added| Some(append(row, added)));
}

/// The result of merge operations, which append to a row.
fn append(row: Option<&[u8]>, added: &MergeOperands) -> Vec<u8> {
    row.into_iter().chain(added).collect::<Vec<_>>().concat()
}

fn cache(bytes: usize) -> Cache {
    let shards = (bytes / CACHE_SHARD_BYTES).clamp(1, 64);
    let mut options = LruCacheOptions::default();
    options.set_capacity(bytes);
    options.set_num_shard_bits(shards.ilog2().cast_signed());
    Cache::new_lru_cache_opts(&options)
}

fn tables(cache: &Cache, compaction_bytes_per_s: u64) -> Options {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(cache);
    blocks.set_block_size(BLOCK_BYTES);
    blocks.set_metadata_block_size(BLOCK_BYTES);
    blocks.set_bloom_filter(BLOOM_BITS, false);
    // Without this, filters and indexes of many files would exceed the cache.
    blocks.set_cache_index_and_filter_blocks(true);
    blocks.set_cache_index_and_filter_blocks_with_high_priority(true);
    // Partitions indexes and filters. Unpartitioned ones would fill the cache, and each read would
    // load them again.
    blocks.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    blocks.set_partition_filters(true);
    blocks.set_pin_l0_filter_and_index_blocks_in_cache(true);
    let mut options = rocks::options(compaction_bytes_per_s);
    options.set_block_based_table_factory(&blocks);
    // LZ4 is also used in the last level, which a small database rewrites after every few flushes.
    // With Zstd, that takes a tenth of the processor time under load. Files with Zstd can still be
    // read.
    options.set_compression_type(DBCompressionType::Lz4);
    options
}

#[cfg(test)]
mod tests {
    use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};
    use rocksdb::{BottommostLevelCompaction, CompactOptions, WriteBatch};

    use super::*;
    use crate::db::store::StateStore;

    const ROWS: u32 = 60_000;
    const READS: u32 = 1_000;

    #[test]
    fn a_read_loads_little_of_a_filter_that_exceeds_the_cache() {
        let dir = tempfile::tempdir().unwrap();
        let options = StateOptions { block_cache_bytes: 64 << 10, ..StateOptions::default() };
        let store = StateStore::open(dir.path(), options).unwrap();
        let mut batch = WriteBatch::default();
        for row in 0..ROWS {
            batch.put(row.to_be_bytes(), b"text");
        }
        store.write(batch).unwrap();
        store.flush().unwrap();
        // The filters of files in the first level stay in memory.
        let mut compaction = CompactOptions::default();
        compaction.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
        store.db().compact_range_opt(None::<&[u8]>, None::<&[u8]>, &compaction);
        set_perf_stats(PerfStatsLevel::EnableCount);
        let mut context = PerfContext::default();
        context.reset();
        for row in 0..READS {
            assert!(store.get(&row.to_be_bytes()).unwrap().is_some());
        }
        let bytes = context.metric(PerfMetric::BlockReadByte);
        // A filter has at least a byte for each row.
        assert!(bytes < u64::from(ROWS) * u64::from(READS) / 4, "{bytes} bytes");
    }
}

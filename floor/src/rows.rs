//! The rows of small scrolls in `RocksDB`, without the code that decides on them.
//!
//! Keys and values have about the sizes that `ranch-store` gives them. A write reads the old body,
//! and stores a header and a body. Each batch appends the old texts to a page of the journal, and
//! stores five rows of totals and progress.

use rocksdb::{BlockBasedOptions, DB, DBCompressionType, Options, WriteBatch, WriteOptions};
use tempfile::TempDir;

use crate::{Failure, random_text};

const TENANTS: u64 = 10;
/// Scrolls of each tenant.
const SCROLLS: u64 = 100;
const TEXTS: usize = 32;
const PAGE_REVISIONS: u64 = 16;
const SMALL_ROW: [u8; 64] = [1; 64];

#[derive(Clone, Copy)]
enum Kind {
    Header,
    Body,
    Journal,
    RequestIds,
    Totals,
}

fn key(tenant: u64, kind: Kind, number: u64) -> [u8; 40] {
    let mut key = [0; 40];
    (key[4], key[5]) = (tenant as u8, kind as u8);
    key[32..].copy_from_slice(&number.to_be_bytes());
    key
}

pub struct Database {
    db: DB,
    texts: Vec<Vec<u8>>,
    _dir: TempDir,
}

impl Database {
    pub fn open() -> Result<Self, Failure> {
        let (dir, mut options) = (TempDir::new()?, Options::default());
        let mut blocks = BlockBasedOptions::default();
        blocks.set_block_size(16 << 10);
        blocks.set_bloom_filter(10.0, false);
        options.set_block_based_table_factory(&blocks);
        options.create_if_missing(true);
        options.set_write_buffer_size(16 << 20);
        options.set_compression_type(DBCompressionType::Lz4);
        options.set_enable_blob_files(true);
        options.set_min_blob_size(8 << 10);
        options.set_blob_compression_type(DBCompressionType::Lz4);
        options.set_merge_operator_associative("append", |_, row, added| {
            Some(row.into_iter().chain(added).collect::<Vec<_>>().concat())
        });
        let texts = (0..TEXTS).map(|_| random_text()).collect();
        Ok(Self { db: DB::open(&options, dir.path())?, texts, _dir: dir })
    }

    /// Overwrites random scrolls. The writes of a batch belong to one tenant.
    pub fn write(&self, writes: u64, batch_writes: u64) -> Result<(), Failure> {
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        let mut old_texts = Vec::new();
        for number in 0..writes / batch_writes.max(1) {
            let (tenant, mut batch) = (number % TENANTS, WriteBatch::default());
            old_texts.clear();
            for _ in 0..batch_writes {
                let scroll = fastrand::u64(..SCROLLS);
                let body = key(tenant, Kind::Body, scroll);
                if let Some(old) = self.db.get_pinned(body)? {
                    old_texts.extend_from_slice(&old);
                }
                batch.put(key(tenant, Kind::Header, scroll), SMALL_ROW);
                batch.put(body, &self.texts[fastrand::usize(..TEXTS)]);
            }
            let page = number / TENANTS * batch_writes / PAGE_REVISIONS;
            batch.merge(key(tenant, Kind::Journal, page), &old_texts);
            batch.put(key(tenant, Kind::RequestIds, number), SMALL_ROW);
            (0..4).for_each(|row| batch.put(key(tenant, Kind::Totals, row), SMALL_ROW));
            self.db.write_opt(batch, &options)?;
        }
        Ok(self.db.flush()?)
    }

    /// Stores all scrolls, and reads random ones.
    pub fn read(&self, reads: u64) -> Result<(), Failure> {
        let body = |number| key(number % TENANTS, Kind::Body, number / TENANTS);
        for number in 0..TENANTS * SCROLLS {
            self.db.put(body(number), &self.texts[number as usize % TEXTS])?;
        }
        for _ in 0..reads {
            self.db.get(body(fastrand::u64(..TENANTS * SCROLLS)))?.ok_or("a scroll is missing")?;
        }
        Ok(())
    }
}

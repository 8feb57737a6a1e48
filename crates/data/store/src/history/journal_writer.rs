//! Appends changes to the journals of tenants, and removes the oldest ones.
//!
//! New records are collected until the batch ends, and then written with one operation for each
//! page.

use std::collections::HashMap;

use ranch_proto::ids::GroupId;

use crate::db::store::StateStore;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::history::journal_rows::{Record, begins_page, page_end, page_of, split_after};
use crate::keys;

/// Maximum pages that are deleted without reading them. A longer range may span a gap of revisions.
const DENSE_PAGES_MAX: u64 = 4_096;

/// Writes the journals of a shard.
pub(crate) struct JournalWriter {
    group: GroupId,
    /// Encoded records of the current batch, by tenant.
    pending: HashMap<String, Vec<u8>>,
    key: Vec<u8>,
}

impl JournalWriter {
    pub(crate) fn new(group: GroupId) -> Self {
        Self { group, pending: HashMap::new(), key: Vec::with_capacity(128) }
    }

    /// Adds the tenant's next change.
    pub(crate) fn append(&mut self, tenant: &str, record: Record<'_>) {
        match self.pending.get_mut(tenant) {
            Some(records) => record.encode(records),
            None => record.encode(self.pending.entry(tenant.to_owned()).or_default()),
        }
    }

    /// The encoded records of a tenant that are not in the database yet.
    pub(crate) fn pending(&self, tenant: &str) -> &[u8] {
        self.pending.get(tenant).map_or(&[], Vec::as_slice)
    }

    /// Removes the records up to revision `last` from a journal that begins after revision `start`.
    pub(crate) fn remove(
        &mut self,
        tenant: &str,
        start: u64,
        last: u64,
        store: &StateStore,
        batch: &mut ApplyBatch,
    ) -> Result<(), StateError> {
        if last <= start {
            return Ok(());
        }
        let pages = page_of(start + 1)..page_of(last);
        if pages.end - pages.start > DENSE_PAGES_MAX {
            let key = |page| keys::journal(self.group, tenant, page);
            store.for_each((key(pages.start), key(pages.end)), |key, _| {
                batch.delete(key);
                Ok(true)
            })?;
        } else {
            for page in pages {
                keys::journal_into(&mut self.key, self.group, tenant, page);
                batch.delete(&self.key);
            }
        }
        keys::journal_into(&mut self.key, self.group, tenant, page_of(last));
        let page = store.get(&self.key)?;
        match split_after(page.as_deref().unwrap_or_default(), last)? {
            (_, []) => batch.delete(&self.key),
            (_, kept) => batch.put(&self.key, kept),
        }
        if let Some(records) = self.pending.get_mut(tenant) {
            let removed = split_after(records, last)?.0.len();
            records.drain(..removed);
        }
        Ok(())
    }

    /// Forgets the records of a tenant whose rows the batch deletes.
    pub(crate) fn forget_tenant(&mut self, tenant: &str) {
        self.pending.remove(tenant);
    }

    /// Adds the collected records to the batch.
    pub(crate) fn finish_batch(&mut self, batch: &mut ApplyBatch) -> Result<(), StateError> {
        for (tenant, records) in self.pending.drain() {
            let mut rest = records.as_slice();
            while let Some(Record { revision, .. }) = Record::take(&mut { rest })? {
                let page;
                (page, rest) = split_after(rest, page_end(revision))?;
                keys::journal_into(&mut self.key, self.group, &tenant, page_of(revision));
                // Begin each page with a put, so that a flush can move the page to a blob file.
                if begins_page(revision) {
                    batch.put(&self.key, page);
                } else {
                    batch.append(&self.key, page);
                }
            }
        }
        Ok(())
    }
}

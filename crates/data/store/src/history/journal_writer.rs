//! Appends changes to the journals of tenants, and removes the oldest ones.
//!
//! New records are collected until the batch ends, and then written with one operation for each
//! page.

use std::collections::HashMap;

use ranch_proto::ids::GroupId;

use crate::db::store::StateStore;
use crate::db::write::batch::ApplyBatch;
use crate::error::StateError;
use crate::history::journal_rows::{Record, begins_page, page_of, split_after};
use crate::keys;

/// Maximum pages that are deleted without reading them. A longer range may span a gap of revisions.
const DENSE_PAGES_MAX: u64 = 4_096;

/// Writes the journals of a shard.
pub(crate) struct JournalWriter {
    group: GroupId,
    /// The records of the current batch, by tenant.
    pending: HashMap<String, Vec<PendingPage>>,
    key: Vec<u8>,
}

/// The encoded records that a batch adds to one page.
struct PendingPage {
    number: u64,
    records: Vec<u8>,
}

impl JournalWriter {
    pub(crate) fn new(group: GroupId) -> Self {
        Self { group, pending: HashMap::new(), key: Vec::with_capacity(128) }
    }

    /// Adds the tenant's next change.
    pub(crate) fn append(&mut self, tenant: &str, record: Record<'_>) {
        let pages = match self.pending.get_mut(tenant) {
            Some(pages) => pages,
            None => self.pending.entry(tenant.to_owned()).or_default(),
        };
        let number = page_of(record.revision);
        match pages.last_mut() {
            Some(page) if page.number == number => record.encode(&mut page.records),
            previous => {
                // Pages have similar sizes, so this one rarely has to be copied while it grows.
                let mut records = Vec::with_capacity(previous.map_or(0, |it| it.records.len()));
                record.encode(&mut records);
                pages.push(PendingPage { number, records });
            }
        }
    }

    /// The encoded records of a tenant that are not in the database yet, page by page.
    pub(crate) fn pending(&self, tenant: &str) -> impl Iterator<Item = &[u8]> {
        self.pending.get(tenant).into_iter().flatten().map(|page| &page.records[..])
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
        if let Some(pages) = self.pending.get_mut(tenant) {
            pages.drain(..pages.partition_point(|page| page.number < page_of(last)));
            if let Some(PendingPage { records, .. }) = pages.first_mut() {
                let removed = split_after(records, last)?.0.len();
                records.drain(..removed);
            }
        }
        Ok(())
    }

    /// Forgets the records of a tenant whose rows the batch deletes.
    pub(crate) fn forget_tenant(&mut self, tenant: &str) {
        self.pending.remove(tenant);
    }

    /// Adds the collected records to the batch.
    pub(crate) fn finish_batch(&mut self, batch: &mut ApplyBatch) -> Result<(), StateError> {
        for (tenant, pages) in self.pending.drain() {
            for PendingPage { number, records } in pages {
                let Some(Record { revision, .. }) = Record::take(&mut &records[..])? else {
                    continue;
                };
                keys::journal_into(&mut self.key, self.group, &tenant, number);
                // Begin each page with a put, so that a flush can move the page to a blob file.
                if begins_page(revision) {
                    batch.put(&self.key, records);
                } else {
                    batch.append(&self.key, records);
                }
            }
        }
        Ok(())
    }
}

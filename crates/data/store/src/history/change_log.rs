//! Reads the recorded changes of a tenant by revision.
//!
//! The changes that the history covers are in the pages of the journal. An earlier change has a row
//! of its own for as long as the version that it made is stored. All such rows precede the journal.
//! The change that has deleted a protected version has one too.
//! In data that was written without a journal, the changes in the history have such rows too.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ranch_proto::ids::GroupId;
use ranch_proto::schema::ChangeDetails;

use crate::db::read::view::View;
use crate::error::StateError;
use crate::history::change_rows::{ChangeKind, ChangeRow};
use crate::history::earlier_versions::EarlierVersion;
use crate::history::job_revisions::{JobRevisionRows, UnfinishedJob};
use crate::history::journal_rows::{Record, page_of, split_after};
use crate::history::lookup_cache::LookupCache;
use crate::keys;

/// Where a change is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stored {
    InOwnRow,
    InJournal,
}

/// Copies of [`Record::change`] and [`Record::length`].
type LoadedChange = (Vec<u8>, Option<u32>);

/// The changes of one tenant.
pub(crate) struct ChangeLog<'a> {
    view: &'a View<'a>,
    group: GroupId,
    tenant: &'a str,
    /// The page in which a change was last looked up, and its number.
    page: RefCell<Option<(u64, Arc<[u8]>)>>,
    /// The results of [`ChangeLog::job_at`].
    jobs: RefCell<BTreeMap<u64, Option<Arc<UnfinishedJob>>>>,
    cache: OnceCell<LookupCache>,
}

impl<'a> ChangeLog<'a> {
    pub(crate) fn new(view: &'a View<'a>, group: GroupId, tenant: &'a str) -> Self {
        let (page, jobs, cache) = <_>::default();
        Self { view, group, tenant, page, jobs, cache }
    }

    /// Keeps the rows of later lookups. Apply must not call this: see [`LookupCache`].
    pub(crate) fn cache_lookups(&self) {
        self.cache.get_or_init(LookupCache::default);
    }

    /// Calls `read` with the row that has this key, if there is one.
    pub(super) fn with_row<T>(
        &self,
        key: &[u8],
        read: impl FnOnce(&[u8]) -> Result<T, StateError>,
    ) -> Result<Option<T>, StateError> {
        match self.cache.get() {
            Some(cache) => cache.row(self.view, key)?.map(|row| read(&row)).transpose(),
            None => self.view.get(key)?.map(|row| read(&row)).transpose(),
        }
    }

    /// All versions of a scroll that have a row, oldest first, if the cache can hold them.
    pub(super) fn cached_versions(
        &self,
        scroll: &[u8],
    ) -> Result<Option<Arc<[EarlierVersion]>>, StateError> {
        self.cache.get().map_or(Ok(None), |cache| cache.versions(self.view, scroll))
    }

    pub(crate) fn view(&self) -> &'a View<'a> {
        self.view
    }

    /// The job that was unfinished at a revision, if it is open or has other changes in between.
    pub(crate) fn job_at(&self, revision: u64) -> Result<Option<Arc<UnfinishedJob>>, StateError> {
        if let Some(known) = self.jobs.borrow().get(&revision) {
            return Ok(known.clone());
        }
        let rows = JobRevisionRows { view: self.view, group: self.group, tenant: self.tenant };
        let job = rows.around(revision)?;
        self.jobs.borrow_mut().insert(revision, job.clone());
        Ok(job)
    }

    /// The earliest revision whose versions a read at this revision may return.
    pub(crate) fn start_of_job_at(&self, revision: u64) -> Result<u64, StateError> {
        Ok(self.job_at(revision)?.map_or(revision, |job| job.start))
    }

    /// The key of a header of the same tenant.
    pub(crate) fn header_key(&self, phext: &str, coordinate: &[u8]) -> Vec<u8> {
        keys::header(self.group, self.tenant, phext, coordinate)
    }

    /// Calls `visit` with each change after a revision, in order, until it returns false. Returns
    /// whether the walk reached the end. The journal begins after `journal_start` and ends with
    /// `last`.
    pub(crate) fn for_each(
        &self,
        mut after: u64,
        journal_start: u64,
        last: u64,
        mut visit: impl FnMut(Record<'_>, Stored) -> Result<bool, StateError>,
    ) -> Result<bool, StateError> {
        let mut continues = true;
        self.view.for_each(
            keys::changes_after(self.group, self.tenant, after),
            |key, change| {
                let record = own_record(key, change)?;
                (after, continues) = (record.revision, visit(record, Stored::InOwnRow)?);
                Ok(continues)
            },
        )?;
        let after = after.max(journal_start);
        if !continues || after >= last {
            return Ok(continues);
        }
        let mut number = page_of(after + 1);
        while number <= page_of(last) {
            let Some(page) = self.view.get(&keys::journal(self.group, self.tenant, number))? else {
                let Some(next) = self.first_page(number..page_of(last) + 1)? else { break };
                number = next;
                continue;
            };
            number += 1;
            let (_, mut records) = split_after(&page, after)?;
            while let Some(record) = Record::take(&mut records)? {
                if !visit(record, Stored::InJournal)? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// As [`ChangeLog::for_each`], but from the change with the revision `last` backwards.
    pub(crate) fn for_each_reverse(
        &self,
        after: u64,
        journal_start: u64,
        last: u64,
        mut visit: impl FnMut(Record<'_>, Stored) -> Result<bool, StateError>,
    ) -> Result<bool, StateError> {
        let (first, mut continues) = (after.max(journal_start) + 1, true);
        if first <= last {
            let key = |page| keys::journal(self.group, self.tenant, page);
            let pages = (key(page_of(first)), key(page_of(last) + 1));
            self.view.for_each_reverse(pages, |_, mut page| {
                let mut records = Vec::new();
                while let Some(record) = Record::take(&mut page)? {
                    records.extend((first..=last).contains(&record.revision).then_some(record));
                }
                while continues && let Some(record) = records.pop() {
                    continues = visit(record, Stored::InJournal)?;
                }
                Ok(continues)
            })?;
        }
        if continues && after < last {
            let key = |revision| keys::change(self.group, self.tenant, revision);
            self.view.for_each_reverse((key(after + 1), key(last + 1)), |key, change| {
                continues = visit(own_record(key, change)?, Stored::InOwnRow)?;
                Ok(continues)
            })?;
        }
        Ok(continues)
    }

    /// The first of these pages of the journal that is stored.
    fn first_page(&self, pages: Range<u64>) -> Result<Option<u64>, StateError> {
        let key = |page| keys::journal(self.group, self.tenant, page);
        let mut first = None;
        self.view.for_each((key(pages.start), key(pages.end)), |key, _| {
            let number = keys::last_number(key);
            first = Some(number.map_err(|source| StateError::Key { what: "journal", source })?);
            Ok(false)
        })?;
        Ok(first)
    }

    /// Kind and time of a change, if it is still stored.
    pub(crate) fn get(&self, revision: u64) -> Result<Option<(ChangeKind, u64)>, StateError> {
        self.with_change(revision, |it| {
            ChangeRow::decode(it.change).map(|row| (row.kind, row.stamp_ms))
        })
    }

    /// The details of a change, if it has any and is still stored.
    pub(crate) fn details(&self, revision: u64) -> Result<Option<ChangeDetails>, StateError> {
        Ok(self
            .with_change(revision, |it| ChangeRow::decode(it.change)?.details.decode())?
            .flatten())
    }

    /// A change, if it is still stored.
    pub(crate) fn load(&self, revision: u64) -> Result<Option<LoadedChange>, StateError> {
        self.with_change(revision, |it| Ok((it.change.to_vec(), it.length)))
    }

    /// Calls `read` with a change, from its own row or else from the journal.
    fn with_change<T>(
        &self,
        revision: u64,
        read: impl Fn(Record<'_>) -> Result<T, StateError>,
    ) -> Result<Option<T>, StateError> {
        let key = keys::change(self.group, self.tenant, revision);
        match self.with_row(&key, |change| read(own_record(&key, change)?))? {
            None => self.with_record(revision, read),
            own => Ok(own),
        }
    }

    /// The text that a change replaced, which must be in the journal.
    pub(crate) fn replaced_text(&self, revision: u64) -> Result<Bytes, StateError> {
        let text = self.with_record(revision, |record| Ok(Bytes::copy_from_slice(record.text)))?;
        text.ok_or(StateError::IncompleteScroll)
    }

    /// Calls `read` with the record of a change, if it is in the journal.
    pub(crate) fn with_record<T>(
        &self,
        revision: u64,
        read: impl FnOnce(Record<'_>) -> Result<T, StateError>,
    ) -> Result<Option<T>, StateError> {
        let number = page_of(revision);
        let mut page = self.page.borrow_mut();
        if page.as_ref().is_none_or(|(loaded, _)| *loaded != number) {
            let key = keys::journal(self.group, self.tenant, number);
            let records = match self.cache.get() {
                Some(cache) => cache.row(self.view, &key)?,
                None => self.view.get(&key)?.map(|records| records[..].into()),
            };
            *page = records.map(|records| (number, records));
        }
        let mut records = page.as_ref().map_or(&[][..], |(_, records)| records);
        while let Some(record) = Record::take(&mut records)? {
            if record.revision == revision {
                return read(record).map(Some);
            }
        }
        Ok(None)
    }
}

/// A change that has its own row.
fn own_record<'r>(key: &[u8], change: &'r [u8]) -> Result<Record<'r>, StateError> {
    let revision =
        keys::last_number(key).map_err(|source| StateError::Key { what: "change", source })?;
    Ok(Record { revision, change, ..Record::default() })
}

//! Computes every count of parts and contents again from the rows, because a wrong one loses data.
//!
//! Each reference adds a hash of its target to a sum, and each count subtracts that hash as often
//! as it says. So the audit reads the rows once, in key order, and needs little memory however many
//! parts a tenant has. It finds the tenant and the kind of a wrong count, but not its row.
//!
//! A large shard is read in slices, each from another snapshot. The slice with a tenant's totals
//! audits that tenant without reading its parts, and each slice matches its own parts with their
//! counts.

use std::collections::BTreeMap;
use std::num::Wrapping;

use ranch_proto::ids::GroupId;
use ranch_proto::schema::tenant_fence::State;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::db::read::view::{View, decode_body};
use crate::db::store::StateStore;
use crate::db::totals::contents_totals::{ContentsTotals, ProtectedTotals};
use crate::db::totals::totals_rows::UsageRow;
use crate::db::write::pending_rows::ReadRows;
use crate::error::StateError;
use crate::history::change_rows::{ChangeKind, ChangeRow};
use crate::history::journal_rows::Record;
use crate::history::protection::Protection;
use crate::history::version_index::{ACCOUNT_RANK, OPERATION_RANK, PROTECTED_RANK};
use crate::history::{kept_texts, undo_accounts, version_index};
use crate::keys::{self, Bounds, ContentsKeys, Kind};
use crate::scrolls::contents::rows::{
    ContentsRow, LIST_ROW_COST, ListedPart, MISCOUNTED, PartCount, UploadRow, decode_row,
};
use crate::scrolls::stored_text::StoredText;
use crate::shard::decode_fence;
use crate::value::BodyRow;

/// Maximum problems that an audit reports.
pub(super) const PROBLEMS_MAX: usize = 16;
const UNMATCHED_PARTS: &str = "parts lack their bytes or their counts";

/// The result of an [`audit`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Audit {
    /// Each names a tenant, and what is wrong.
    pub problems: Vec<String>,
    /// Parts of dropped contents that are still to be freed.
    pub unfreed_parts: u64,
    /// Number of open uploads.
    pub uploads: u64,
}

/// Checks the counts of all tenants of a shard, except those that are arriving from another one.
/// Reads all rows, and blocks on the disk.
pub fn audit(store: &StateStore, group: GroupId) -> Result<Audit, StateError> {
    let view = View::snapshot(store);
    let mut auditor = Auditor::new(&view, group);
    view.for_each_uncached(keys::shard_bounds(group), |key, row| {
        auditor.add(key, row);
        Ok(true)
    })?;
    Ok(auditor.finish())
}

/// Audits one tenant, except for the bytes of its hashed parts. Gives up without a finding when
/// `goes_on`, which gets the size of each row, returns false.
pub(super) fn audit_tenant(
    view: &View<'_>,
    group: GroupId,
    tenant: &str,
    mut goes_on: impl FnMut(usize) -> bool,
) -> Result<Vec<String>, StateError> {
    let (mut auditor, mut continues) = (Auditor::new(view, group), true);
    for (kind, bounds) in keys::tenant_ranges(group, tenant) {
        if matches!(
            kind,
            Kind::Header | Kind::BodyPart | Kind::AppendedChunk | Kind::Vector | Kind::Part
        ) {
            continue;
        }
        view.for_each_uncached(bounds, |key, row| {
            auditor.add(key, row);
            continues = goes_on(key.len() + row.len());
            Ok(continues)
        })?;
        if !continues {
            return Ok(Vec::new());
        }
    }
    auditor.tenants.values_mut().for_each(|tally| tally.hashed_parts = Wrapping(0));
    Ok(auditor.finish().problems)
}

/// Receives all rows of a view in key order, so a tenant's totals come before its other rows.
pub(super) struct Auditor<'a> {
    view: &'a View<'a>,
    group: GroupId,
    tenants: BTreeMap<String, Tally>,
}

/// What the rows of one tenant add up to. Each sum is 0 if the counts are right.
#[derive(Default)]
struct Tally {
    stored: UsageRow,
    found: ContentsTotals,
    history_bytes: u64,
    charged_bytes: u64,
    /// Versions of the history that the version index has.
    indexed_versions: u64,
    scrolls: Wrapping<u64>,
    versions: Wrapping<u64>,
    protected: ProtectedTotals,
    protected_versions: Wrapping<u64>,
    list_sizes: Wrapping<u64>,
    lists: Wrapping<u64>,
    own_parts: Wrapping<u64>,
    hashed_parts: Wrapping<u64>,
    owners: Wrapping<u64>,
    /// The first row that could not be checked.
    error: Option<String>,
}

fn hash(name: &[u8], length: u64) -> Wrapping<u64> {
    Wrapping(xxh3_64_with_seed(name, length))
}

fn hash_of_contents(number: u64, length: u64) -> Wrapping<u64> {
    hash(&number.to_be_bytes(), length)
}

impl<'a> Auditor<'a> {
    pub(super) fn new(view: &'a View<'a>, group: GroupId) -> Self {
        Self { view, group, tenants: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, key: &[u8], row: &[u8]) {
        let Some((kind, tenant)) = keys::tenant_of(key) else { return };
        let tenant = String::from_utf8_lossy(tenant);
        let tally = match self.tenants.get_mut(&*tenant) {
            Some(tally) => tally,
            None => self.tenants.entry(tenant.into_owned()).or_default(),
        };
        if let Err(error) = tally.add(self.view, kind, key, row) {
            tally.error.get_or_insert_with(|| error.to_string());
        }
    }

    fn is_arriving(&self, tenant: &str) -> bool {
        let fence = self.view.read_row(&keys::fence(self.group, tenant), decode_fence);
        matches!(fence, Ok(Some(fence)) if fence.state() == State::Incoming)
    }

    /// Ends an audit that has received only the hashed parts within `slice`.
    pub(super) fn finish_parts(mut self, slice: Bounds) -> Result<Vec<String>, StateError> {
        let (view, parts) = (self.view, keys::kind_bounds(self.group, Kind::Part));
        let (low, high) = (parts.0.max(slice.0), parts.1.min(slice.1));
        if low < high {
            view.for_each_uncached(
                (keys::count_bound(&low), keys::count_bound(&high)),
                |key, row| {
                    if keys::counted_part(key).is_some() {
                        self.add(key, row);
                    }
                    Ok(true)
                },
            )?;
        }
        let wrong = self.tenants.iter().filter(|(_, tally)| tally.hashed_parts.0 != 0);
        let wrong = wrong.map(|(tenant, _)| tenant).filter(|tenant| !self.is_arriving(tenant));
        Ok(wrong.map(|tenant| format!("tenant {tenant}: {UNMATCHED_PARTS}")).collect())
    }

    pub(super) fn finish(self) -> Audit {
        let mut audit = Audit::default();
        for (tenant, tally) in &self.tenants {
            if self.is_arriving(tenant) {
                continue;
            }
            let problems = tally.problems(self.view, ContentsKeys { group: self.group, tenant });
            audit.problems.extend(problems.iter().map(|it| format!("tenant {tenant}: {it}")));
            audit.unfreed_parts += tally.found.unfreed_parts;
            audit.uploads += tally.found.uploads;
        }
        audit.problems.truncate(PROBLEMS_MAX);
        audit
    }
}

impl Tally {
    fn add(
        &mut self,
        view: &View<'_>,
        kind: Kind,
        key: &[u8],
        row: &[u8],
    ) -> Result<(), StateError> {
        let split = || ContentsKeys::split(key).map_err(|_| MISCOUNTED);
        let number = || {
            let bytes = split()?.1.first_chunk().ok_or(MISCOUNTED)?;
            Ok::<_, StateError>(u64::from_be_bytes(*bytes))
        };
        match kind {
            Kind::Usage => self.stored = UsageRow::decode(row)?,
            Kind::Body => {
                if let BodyRow::InParts(header, rows) = decode_body(row)? {
                    self.scrolls += Wrapping(u64::from(rows.contents > 0))
                        * hash_of_contents(rows.contents, rows.written.into());
                    self.add_owner(view, StoredText::new(key, rows, header.length))?;
                }
            }
            Kind::Change => self.add_change(view, split()?.0, number()?, row)?,
            Kind::Journal => {
                let (keys, mut records) = (split()?.0, row);
                while let Some(record) = Record::take(&mut records)? {
                    self.add_change(view, keys, record.revision, record.change)?;
                }
            }
            Kind::Part => self.hashed_parts += hash(&keys::part_name(key), row.len() as u64),
            Kind::PartCount => self.add_count(view, split()?, decode_row(row)?)?,
            Kind::Contents => self.add_contents(number()?, &decode_row(row)?)?,
            Kind::ListedPart => {
                let part: ListedPart = decode_row(row)?;
                self.lists += hash(&part.name, part.length);
                self.list_sizes += list_size(number()?, part.length, 1);
                self.found.stored_bytes += LIST_ROW_COST;
            }
            Kind::LargeVersion => match split()?.1.first() {
                Some(&PROTECTED_RANK) => {
                    let (own_bytes, contents) = decode_row::<Protection>(row)?.holdings()?;
                    self.protected.count += 1;
                    self.protected.own_bytes += own_bytes;
                    self.protected_versions +=
                        Wrapping(u64::from(contents > 0)) * hash_of_contents(contents, 0);
                }
                Some(&(OPERATION_RANK | ACCOUNT_RANK)) => {}
                _ => self.found.indexed_versions += 1,
            },
            Kind::PartUpload => {
                let upload: UploadRow = decode_row(row)?;
                self.scrolls += hash_of_contents(upload.number, upload.received_bytes());
                self.found.uploads += 1;
                self.found.upload_bytes += upload.length;
                self.found.reserved_bytes += upload.reserved_bytes;
            }
            _ => {}
        }
        Ok(())
    }

    fn add_change(
        &mut self,
        view: &View<'_>,
        keys: ContentsKeys<'_>,
        revision: u64,
        change: &[u8],
    ) -> Result<(), StateError> {
        let mut change = ChangeRow::decode(change)?;
        if revision <= self.stored.change_totals().history_start
            && (change.kind != ChangeKind::Delete
                || Protection::find(view, keys, revision)?.is_none())
        {
            return Ok(());
        }
        if revision > self.stored.change_totals().history_start {
            self.charged_bytes += undo_accounts::charge_of(&change)?.1;
        }
        if let Some(rows) = change.rows {
            let scroll = &keys.header(change.scroll);
            let length = kept_texts::remaining_bytes(view, scroll, rows, change.kept_bytes)?;
            if rows.contents > 0 && length > 0 {
                self.versions += hash_of_contents(rows.contents, 0);
            }
            if let Some(entry) = version_index::find(view, keys, length, revision)? {
                self.indexed_versions += 1;
                entry.count(&mut self.found, 1)?;
            }
            self.add_owner(view, StoredText::new(scroll, rows, length))?;
            change.kept_bytes = length;
        }
        self.history_bytes += change.cost();
        Ok(())
    }

    /// Adds the own rows of a text that lists name.
    fn add_owner(&mut self, view: &View<'_>, text: StoredText<'_>) -> Result<(), StateError> {
        if self.stored.contents.last_number == 0 {
            return Ok(());
        }
        let (keys, _) = ContentsKeys::split(text.scroll).map_err(|_| MISCOUNTED)?;
        for name in text.keys().map(|key| keys::part_name(&key)) {
            if view.get(&keys.part_count(&name))?.is_some() {
                self.owners += hash(&name, 0);
            }
        }
        Ok(())
    }

    fn add_count(
        &mut self,
        view: &View<'_>,
        (keys, name): (ContentsKeys<'_>, &[u8]),
        count: PartCount,
    ) -> Result<(), StateError> {
        self.lists -= Wrapping(count.lists) * hash(name, count.length);
        if keys::hash_in_name(name).is_some() {
            self.hashed_parts -= hash(name, count.length);
        } else {
            self.own_parts -= hash(name, count.length);
            if let Some(row) = view.get(&keys.part(name))? {
                self.own_parts += hash(name, row.len() as u64);
            }
        }
        self.found.stored_bytes += count.length;
        if count.is_lent {
            self.owners -= hash(name, 0);
            self.found.lent_bytes += count.length;
        }
        if count.lists > 0 { Ok(()) } else { Err(MISCOUNTED) }
    }

    fn add_contents(&mut self, number: u64, row: &ContentsRow) -> Result<(), StateError> {
        self.scrolls -= Wrapping(row.scrolls) * hash_of_contents(number, row.bytes);
        self.versions -= Wrapping(row.versions) * hash_of_contents(number, 0);
        self.protected_versions -= Wrapping(row.protected) * hash_of_contents(number, 0);
        self.protected.contents_bytes += row.protected_bytes();
        self.list_sizes -= list_size(number, row.bytes, row.parts);
        self.found.exempt_bytes += row.exempt_bytes();
        self.found.unfreed_parts += row.unfreed_parts();
        let is_held = row.scrolls > 0 || (row.versions > 0 && !row.is_dropped);
        let is_valid = is_held != row.is_dropped && number <= self.stored.contents.last_number;
        if is_valid { Ok(()) } else { Err(MISCOUNTED) }
    }

    /// The parts of the contents that the stack leads to, until they exceed all unfreed parts.
    fn stacked_parts(&self, view: &View<'_>, keys: ContentsKeys<'_>) -> Result<u64, StateError> {
        let (mut number, mut parts) = (self.stored.contents.next_to_free, 0);
        while number > 0 && parts <= self.found.unfreed_parts {
            let row = ContentsRow::read(view, keys, number)?;
            parts += Some(row.unfreed_parts()).filter(|parts| *parts > 0).ok_or(MISCOUNTED)?;
            number = row.next_to_free;
        }
        Ok(parts)
    }

    fn problems(&self, view: &View<'_>, keys: ContentsKeys<'_>) -> Vec<String> {
        let stored = self.stored.contents;
        let found = ContentsTotals {
            last_number: stored.last_number,
            next_to_free: stored.next_to_free,
            is_erasing: stored.is_erasing,
            dropped_until: stored.dropped_until,
            erased_uploads_until: stored.erased_uploads_until,
            trim_budget: stored.trim_budget,
            small_replaced_from: stored.small_replaced_from,
            large_replaced_from: stored.large_replaced_from,
            large_deleted_from: stored.large_deleted_from,
            protected: stored.protected,
            undo: stored.undo,
            ..self.found
        };
        let sizes = |it: ProtectedTotals| (it.count, it.own_bytes, it.contents_bytes);
        let is_protected =
            self.protected_versions.0 == 0 && sizes(self.protected) == sizes(stored.protected());
        let is_stacked = self.stacked_parts(view, keys).is_ok_and(|it| it == found.unfreed_parts);
        let history_bytes = self.stored.change_totals().history_bytes;
        let checks = [
            (self.scrolls.0 == 0, "contents miscount their scrolls"),
            (self.versions.0 == 0, "contents miscount their versions"),
            (self.list_sizes.0 == 0, "contents do not match their lists"),
            (self.lists.0 == 0, "parts miscount their lists"),
            (self.own_parts.0 == 0 && self.hashed_parts.0 == 0, UNMATCHED_PARTS),
            (self.owners.0 == 0, "lent rows do not match their owners"),
            (self.indexed_versions == found.indexed_versions, "an indexed version has no change"),
            (is_protected, "its protected deletions are miscounted"),
            (is_stacked, "dropped contents are not on the stack"),
            (found == stored, "the totals of its parts are wrong"),
            (self.history_bytes == history_bytes, "the size of its history is wrong"),
            (self.charged_bytes == stored.undo().bytes, "the accounts of its keys are miscounted"),
        ];
        let failed = checks.into_iter().filter(|(is_right, _)| !is_right);
        failed.map(|(_, problem)| problem.to_owned()).chain(self.error.clone()).collect()
    }
}

/// A sum that is the same for a list and for all of its rows together.
fn list_size(number: u64, bytes: u64, parts: u64) -> Wrapping<u64> {
    Wrapping(bytes) * hash_of_contents(number, 1) + Wrapping(parts) * hash_of_contents(number, 2)
}

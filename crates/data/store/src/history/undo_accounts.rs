//! Keeps what keys without the right to erase have replaced or deleted. See decision 029.
//!
//! Each change of such a key names an account, and is charged to it until the change leaves the
//! journal. The history's budget grows by all charges, and a charged command drops only expired
//! versions. So these keys evict nothing. An account is limited instead:
//!
//! 1. Beyond a quarter of its share, a key's quick rewrites of its own texts are not kept.
//! 2. Beyond its share, no version that the key has made itself is kept.
//! 3. Beyond five quarters, the key is refused. A command that has begun is always finished.
//!
//! A charge follows from its change row alone. Parts that a version shares with its successor are
//! charged to the later change that replaces them.
//!
//! ```text
//! account = 0x01, then the message Account      in the version index, by its number
//! ```

use std::collections::HashMap;
use std::sync::Arc;

use prost::Message;
use ranch_platform::host;
use ranch_proto::Command;
use ranch_proto::ids::GroupId;
use ranch_proto::schema::{Cause, ChangeDetails, KeyAncestors};
use ranch_proto::sizes::CHUNK_BYTES;
use xxhash_rust::xxh3::xxh3_64;

use crate::db::read::view::View;
use crate::db::store::StateStore;
use crate::db::totals::contents_totals::UndoTotals;
use crate::db::totals::totals_rows::UsageRow;
use crate::db::write::pending_rows::ReadRows;
use crate::error::StateError;
use crate::history::budget::bytes_without_quota;
use crate::history::change_log::ChangeLog;
use crate::history::change_rows::{ChangeKind, ChangeRow, Details};
use crate::history::kept_texts::KeptTexts;
use crate::history::recorder::Change;
use crate::history::version_index::ACCOUNT_RANK;
use crate::keys::ContentsKeys;
use crate::scrolls::batch_scrolls::OldText;
use crate::scrolls::contents::rows::{MISCOUNTED, decode_row, encode_row};

/// Minimum share of an account whose tenant has a quota, in bytes.
const SHARE_BYTES_MIN: u64 = 1 << 20;
/// Of a key's rewrites of one scroll, the last one in each period of this length stays.
const REWRITE_PERIOD_MS: u64 = 3_600_000;
/// Size up to which rewrites stay, because dropping them gains little, in bytes.
const SMALL_REWRITE_BYTES: u64 = 1 << 10;
/// Maximum changes that are read to find out who has made a text. All but one are appends.
const CHANGES_READ_MAX: usize = 64;
/// Maximum bytes that a move copies from the end of a long text. It shares the others.
const MOVE_COPY_BYTES_MAX: u32 = 2 * CHUNK_BYTES as u32;
/// Without a quota, the overhead of versions is divided by this number. Thinning cannot drop it, so
/// it would otherwise stop a counter or a lock that changes once a second.
const OVERHEAD_DIVISOR: u64 = 16;

#[derive(Clone, Copy, PartialEq, Message)]
struct Account {
    #[prost(uint64, tag = "1")]
    bytes: u64,
    /// The part of `bytes` that is the overhead of versions.
    #[prost(uint64, tag = "2")]
    overhead: u64,
}

/// The share of an account while no other one is charged.
#[derive(Clone, Copy)]
pub(crate) struct WholeShare {
    bytes: u64,
    overhead_divisor: u64,
}

pub(crate) fn whole_share(command: &Command, usage: &UsageRow) -> WholeShare {
    let (bytes, overhead_divisor) = match command.policy.quota_bytes {
        Some(quota) => (quota.max(SHARE_BYTES_MIN), 1),
        None => (bytes_without_quota(usage.peak_bytes()), OVERHEAD_DIVISOR),
    };
    WholeShare { bytes, overhead_divisor }
}

/// Whether the key of a command may change nothing, because its account is full.
pub(crate) fn is_full(
    rows: &impl ReadRows,
    group: GroupId,
    command: &Command,
    usage: &UsageRow,
) -> Result<bool, StateError> {
    let (account, totals) = (command.undo_account(), usage.contents.undo());
    if account == 0 {
        return Ok(false);
    }
    let own = totals.charges_of(rows, ContentsKeys { group, tenant: &command.tenant }, account)?;
    let (bytes, share) = totals.use_and_share(whole_share(command, usage), own);
    Ok(bytes >= share.saturating_add(share / 4))
}

/// The account of a change, or 0, and the bytes that are charged to it.
pub(crate) fn charge_of(row: &ChangeRow<'_>) -> Result<(u64, u64), StateError> {
    let details = row.details.decode()?.unwrap_or_default();
    let account = details.ancestors.as_ref().map_or(0, |it| it.undo_account);
    Ok((account, if account == 0 { 0 } else { charged_bytes(row, &details) }))
}

fn charged_bytes(row: &ChangeRow<'_>, details: &ChangeDetails) -> u64 {
    let is_moved = row.kind == ChangeKind::Delete && details.cause() == Cause::Move;
    let bytes = match row.rows.filter(|_| is_moved) {
        Some(rows) if rows.contents > 0 && rows.written == row.kept_bytes => 0,
        Some(_) => row.kept_bytes.min(MOVE_COPY_BYTES_MAX),
        None => row.kept_bytes,
    };
    let bytes = u64::from(bytes).saturating_sub(details.shared_bytes) + details.unshared_bytes;
    if row.replaced > 0 { u64::from(row.overhead) + bytes } else { 0 }
}

impl Change {
    /// Bytes of the replaced text that the new one shares.
    fn take_shared_bytes(&self, texts: &mut KeptTexts<'_>) -> Result<u64, StateError> {
        let new = self.added.as_ref().map_or(0, |it| it.rows.contents).max(self.adopted);
        let is_rewrite = new > 0 && self.cause == Cause::Unspecified;
        let Some(old) = self.kept_rows().filter(|old| is_rewrite && old.contents > 0) else {
            return Ok(0);
        };
        Ok(texts.contents.take_reused_bytes(new)?.min(old.written.into()))
    }

    /// Protobuf merges a message that is appended to another one.
    fn add_details(&mut self, added: &ChangeDetails) {
        self.details.extend(added.encode_to_vec());
    }
}

impl UndoTotals {
    /// Notes that a command has shortened a scroll's life when the tenant had this revision.
    pub(crate) fn add_touch(&mut self, command: &Command, revision: u64) {
        let key = xxh3_64(command.author.key_id.as_bytes());
        if key != self.touching_key {
            (self.touching_key, self.earlier_touched_at) = (key, self.touched_at);
        }
        (self.toucher, self.touched_at) = (command.undo_account(), revision);
    }

    /// The tenant's revision at the last touch by any key but this one.
    fn touched_by_others_at(&self, key_id: &str) -> u64 {
        let is_last = xxh3_64(key_id.as_bytes()) == self.touching_key;
        if is_last { self.earlier_touched_at } else { self.touched_at }
    }

    fn charges_of(
        &self,
        rows: &impl ReadRows,
        keys: ContentsKeys<'_>,
        account: u64,
    ) -> Result<Account, StateError> {
        if account == self.account {
            return Ok(self.last_account());
        }
        let key = keys.large_version(ACCOUNT_RANK, account);
        let row: Option<Account> = rows.read_row(&key, decode_row)?;
        Ok(row.unwrap_or_default())
    }

    fn last_account(&self) -> Account {
        Account { bytes: self.account_bytes, overhead: self.account_overhead }
    }

    /// The bytes that an account has used, and its share. One full account leaves room for the
    /// next, and all together stop at about three whole shares.
    fn use_and_share(&self, whole: WholeShare, own: Account) -> (u64, u64) {
        let weigh = |bytes: u64, overhead: u64| {
            bytes.saturating_sub(overhead) + overhead / whole.overhead_divisor
        };
        let (used, all) = (weigh(own.bytes, own.overhead), weigh(self.bytes, self.overhead));
        (used, whole.bytes.saturating_sub(all.saturating_sub(used) / 3))
    }
}

impl KeptTexts<'_> {
    /// Adds the charge of a change to its account if `sign` is 1, and subtracts it if that is -1.
    pub(super) fn count_charge(
        &mut self,
        row: &ChangeRow<'_>,
        sign: i64,
    ) -> Result<(), StateError> {
        if self.contents.totals.undo().bytes == 0 && sign < 0 {
            return Ok(());
        }
        let (account, charge) = charge_of(row)?;
        if charge == 0 {
            return Ok(());
        }
        let contents = &mut self.contents;
        let (keys, totals) = (contents.keys, contents.totals.undo.get_or_insert_default());
        if account != totals.account {
            let own = totals.charges_of(&*contents.rows, keys, account)?;
            if own.bytes > 0 {
                contents.rows.delete(keys.large_version(ACCOUNT_RANK, account), contents.batch);
            }
            if totals.account_bytes > 0 {
                let key = keys.large_version(ACCOUNT_RANK, totals.account);
                let row = encode_row(&totals.last_account());
                contents.rows.put(key, row, contents.batch);
            }
            totals.account = account;
            (totals.account_bytes, totals.account_overhead) = (own.bytes, own.overhead);
        }
        let add = |total: u64| total.checked_add_signed(sign * charge.cast_signed());
        let sums = add(totals.bytes).zip(add(totals.account_bytes));
        (totals.bytes, totals.account_bytes) = sums.ok_or(MISCOUNTED)?;
        for total in [&mut totals.overhead, &mut totals.account_overhead] {
            *total = total.checked_add_signed(sign * i64::from(row.overhead)).ok_or(MISCOUNTED)?;
        }
        Ok(())
    }

    /// Drops the text that a change replaces. Returns the bytes of the deleted keys.
    fn thin_out(&mut self, change: &mut Change) -> Result<usize, StateError> {
        let mut deleted = Vec::new();
        let Some((old, text)) = &mut change.old else { return Ok(0) };
        match text {
            OldText::Whole(_) => {
                self.totals.history_bytes -= old.length;
                *text = OldText::Thinned;
            }
            OldText::InParts(None) => {
                deleted = self.shorten(old.text(&change.scroll), 0)?;
                *text = OldText::Dropped(0);
            }
            _ => return Ok(0),
        }
        host::reached("a key's own version is thinned out");
        self.contents.totals.dropped_until = change.revision;
        self.break_operation(change.protected.take().map_or(0, |deletion| deletion.operation))?;
        Ok(deleted.iter().map(Vec::len).sum())
    }
}

/// The change that has made a version, if it has an account.
struct Making {
    kind: ChangeKind,
    stamp_ms: u64,
    replaced: u64,
    account: u64,
    details: ChangeDetails,
}

/// The rows of the current batch's changes with accounts, by header key and revision. The journal
/// in the database does not have them yet.
#[derive(Default)]
pub(super) struct RecentChanges(HashMap<(Arc<[u8]>, u64), Vec<u8>>);

impl RecentChanges {
    pub(super) fn add(&mut self, change: &Change, row: &[u8]) {
        self.0.insert((Arc::clone(&change.scroll), change.revision), row.to_vec());
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    /// Gives an expiry its account, and drops the replaced text if the account has no room for it.
    /// Returns the bytes of the deleted keys.
    pub(super) fn prepare(
        &self,
        store: &StateStore,
        change: &mut Change,
        texts: &mut KeptTexts<'_>,
        whole_share: WholeShare,
    ) -> Result<usize, StateError> {
        let (keys, totals) = (texts.contents.keys, texts.contents.totals.undo);
        let is_expiry = change.cause == Cause::Expiry && totals.is_some();
        let old = change.old.as_ref().filter(|_| change.account > 0 || is_expiry);
        let Some(&(old, _)) = old else { return Ok(0) };
        let (totals, view) = (totals.unwrap_or_default(), View::latest(store));
        let journal = (&ChangeLog::new(&view, keys.group, keys.tenant), texts.totals.history_start);
        let mut maker = None;
        if is_expiry {
            // If another key may have set the deadline, its undo needs this version.
            maker = self
                .making(journal, &change.scroll, old.revision)?
                .filter(|it| old.revision > totals.touched_by_others_at(&it.details.key_id));
            let toucher = if old.revision <= totals.touched_at { totals.toucher } else { 0 };
            change.account = maker.as_ref().map_or(toucher, |it| it.account);
            if change.account == 0 {
                return Ok(0);
            }
            let account = KeyAncestors { key_ids: Vec::new(), undo_account: change.account };
            let added = ChangeDetails { ancestors: Some(Box::new(account)), ..Default::default() };
            change.add_details(&added);
        }
        let shared_bytes = change.take_shared_bytes(texts)?;
        let keep = |change: &mut Change| {
            if shared_bytes > 0 {
                change.add_details(&ChangeDetails { shared_bytes, ..Default::default() });
            }
            Ok(0)
        };
        let own = totals.charges_of(&*texts.contents.rows, keys, change.account)?;
        let (own_bytes, share) = totals.use_and_share(whole_share, own);
        let kept_bytes = u64::from(change.kept_bytes());
        let is_beyond = |bytes: u64| own_bytes + kept_bytes > bytes;
        let may_be_rewrite = change.kind != ChangeKind::Delete && kept_bytes > SMALL_REWRITE_BYTES;
        // The undo of a move or a restore needs the versions at all of its addresses.
        if kept_bytes == 0
            || matches!(change.cause, Cause::Move | Cause::Restore)
            || !is_beyond(if may_be_rewrite { share / 4 } else { share })
        {
            return keep(change);
        }
        let details = match maker {
            Some(maker) => maker.details,
            None => Details(&change.details).decode()?.unwrap_or_default(),
        };
        let period = |time_ms: u64| time_ms / REWRITE_PERIOD_MS;
        let is_quick =
            |it: &Making| it.replaced > 0 && period(it.stamp_ms) == period(change.stamp_ms);
        let text = (&change.scroll, old.revision, old.since);
        match self.own_write(journal, text, &details.key_id)? {
            Some(write) if is_beyond(share) || is_quick(&write) => {
                // Earlier versions may still need the parts that the new text lacks.
                let unpaid = write.details.shared_bytes;
                let unshared_bytes = unpaid.min(kept_bytes.saturating_sub(shared_bytes));
                let shared_bytes = unpaid - unshared_bytes;
                let added = ChangeDetails { shared_bytes, unshared_bytes, ..Default::default() };
                change.add_details(&added);
                texts.thin_out(change)
            }
            _ => keep(change),
        }
    }

    /// The write with which a version's text began, if this key has made it and all later appends.
    /// No version of anybody else then depends on the text, whose rows exist `since` a revision.
    fn own_write(
        &self,
        journal: (&ChangeLog<'_>, u64),
        (scroll, mut revision, since): (&Arc<[u8]>, u64, u64),
        key_id: &str,
    ) -> Result<Option<Making>, StateError> {
        // A moved or restored text may be somebody else's.
        let is_own = |it: &Making| {
            it.details.key_id == key_id
                && matches!(it.details.cause(), Cause::Unspecified | Cause::Copy)
        };
        for _ in 0..CHANGES_READ_MAX {
            match self.making(journal, scroll, revision)?.filter(is_own) {
                Some(append) if append.kind == ChangeKind::Append => revision = append.replaced,
                write => return Ok(write.filter(|_| !(1..revision).contains(&since))),
            }
        }
        Ok(None)
    }

    /// `None` also for a version from before the journal's `start`, which every undo needs.
    fn making(
        &self,
        (log, start): (&ChangeLog<'_>, u64),
        scroll: &Arc<[u8]>,
        revision: u64,
    ) -> Result<Option<Making>, StateError> {
        let read = |row: &[u8]| -> Result<Making, StateError> {
            let ChangeRow { kind, stamp_ms, replaced, details, .. } = ChangeRow::decode(row)?;
            let details = details.decode()?.unwrap_or_default();
            let account = details.ancestors.as_ref().map_or(0, |it| it.undo_account);
            Ok(Making { kind, stamp_ms, replaced, account, details })
        };
        let found = match self.0.get(&(Arc::clone(scroll), revision)) {
            _ if revision <= start => None,
            Some(row) => Some(read(row)?),
            None => log.with_record(revision, |record| read(record.change))?,
        };
        Ok(found.filter(|it| it.account > 0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_week_of_a_busy_counter_leaves_room_for_all_keys_without_a_quota() {
        let writes = 5 * 7 * 86_400;
        let counter = Account { bytes: writes * 158, overhead: writes * 150 };
        let totals =
            UndoTotals { bytes: counter.bytes, overhead: counter.overhead, ..Default::default() };
        let whole = whole_share(&Command::default(), &UsageRow::default());
        let (used, share) = totals.use_and_share(whole, counter);
        assert!(used < share, "{used} of {share}");
        assert!(totals.use_and_share(whole, Account::default()).1 > share / 2);
    }
}

//! The directory that this process shares, and the feed of its latest changes.
//!
//! A follower that is too far behind gets a new copy in pages. Each page is read from the current
//! directory, after the follower has received all changes. So the feed keeps no snapshot, and any
//! node can continue a [partial copy](ranch_proto::directory::WatchReceiver).

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use ranch_proto::directory::{Directory, Freshness, SharedDirectory};
use ranch_proto::limit::Limit;
use ranch_proto::schema::{CopyPage, LogId, Record, Suspension, WatchEvent, WatchRequest};
use ranch_proto::versions::ClusterVersion;
use tokio::sync::watch;

/// Maximum memory for the latest changes, in bytes: enough for about 15,000 new tenants.
const RECENT_BYTES_MAX: usize = 16 << 20;
/// Size at which an event ends, in bytes. It must arrive within seconds, even on a slow link.
const PAGE_BYTES: usize = 16 << 10;
/// Number of epochs that a recovery skips: more than the lost entries can have used.
const EPOCHS_SKIPPED: u64 = 1_000_000_000;

/// The directory and its changes. The meta group's state machine on this node writes it. On a node
/// without that state machine, the feed is empty.
#[derive(Debug)]
pub struct MetaFeed {
    directory: SharedDirectory,
    version: ClusterVersion,
    epoch: watch::Sender<u64>,
    recent: Mutex<Recent>,
}

/// The records of the latest changes. The last change has led to the directory's epoch.
#[derive(Debug, Default)]
struct Recent {
    changes: VecDeque<Vec<Record>>,
    bytes: usize,
}

impl Recent {
    fn push(&mut self, records: Vec<Record>) {
        let bytes_of = |records: &[Record]| {
            size_of_val(records) + records.iter().map(Record::encoded_len).sum::<usize>()
        };
        self.bytes += bytes_of(&records);
        self.changes.push_back(records);
        while (self.bytes > RECENT_BYTES_MAX
            || self.changes.len() > Limit::DirectoryChanges.of(usize::MAX))
            && let Some(oldest) = self.changes.pop_front()
        {
            self.bytes -= bytes_of(&oldest);
        }
    }

    /// The change that follows `epoch`, in a directory that is at the epoch `now`.
    fn after(&self, epoch: u64, now: u64) -> Option<&[Record]> {
        let missed = usize::try_from(now.checked_sub(epoch)?).ok()?;
        let change = self.changes.get(self.changes.len().checked_sub(missed)?);
        change.filter(|_| epoch > 0).map(Vec::as_slice)
    }
}

/// What a follower has received.
#[derive(Debug)]
pub struct FeedPosition {
    epoch: u64,
    /// Number of records that it has of the next change.
    records: usize,
    /// Present while it receives a copy.
    cursor: Option<Bytes>,
}

impl FeedPosition {
    pub const fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Takes the records of one event.
    fn fill(records: &mut impl Iterator<Item = Record>) -> Vec<Record> {
        let bytes_max = Limit::PageBytes.of(PAGE_BYTES);
        let (mut page, mut bytes) = (Vec::new(), 0);
        for record in records {
            bytes += record.encoded_len();
            page.push(record);
            if bytes >= bytes_max {
                break;
            }
        }
        page
    }

    fn send_change(&mut self, change: &[Record]) -> WatchEvent {
        let records = Self::fill(&mut change.iter().skip(self.records).cloned());
        self.records += records.len();
        let is_continued = self.records < change.len();
        if !is_continued {
            (self.epoch, self.records) = (self.epoch + 1, 0);
        }
        let page = self.cursor.clone().map(|cursor| CopyPage { cursor, ..CopyPage::default() });
        WatchEvent { epoch: self.epoch, records, page, is_continued, ..WatchEvent::default() }
    }

    /// Sends the page after `cursor`, or else begins a copy.
    fn send_page(&mut self, directory: &Directory, cursor: Option<Bytes>) -> WatchEvent {
        let (is_first, after) = (cursor.is_none(), cursor.unwrap_or_default());
        let mut rest = directory.records_after(&after);
        let records = Self::fill(&mut rest);
        let is_last = rest.next().is_none();
        let cursor = Bytes::from(records.last().map_or_default(Record::cursor));
        (self.epoch, self.records) = (directory.epoch, 0);
        self.cursor = (!is_last).then(|| cursor.clone());
        let page = Some(CopyPage { is_first, cursor, is_last });
        WatchEvent { epoch: self.epoch, records, page, ..<_>::default() }
    }
}

impl MetaFeed {
    /// A feed of `directory`, which only this feed may change from now on.
    pub fn new(directory: SharedDirectory) -> Arc<Self> {
        let epoch = watch::Sender::new(directory.read().epoch);
        let version = ClusterVersion::default();
        version.learn(directory.read().version());
        Arc::new(Self { directory, version, epoch, recent: Mutex::default() })
    }

    /// The directory as of the last applied command. Do not hold its lock across an await.
    pub fn directory(&self) -> &SharedDirectory {
        &self.directory
    }

    /// The current cluster version.
    pub fn version(&self) -> &ClusterVersion {
        &self.version
    }

    /// Notifies of every change of the directory with its new epoch.
    pub fn epochs(&self) -> watch::Receiver<u64> {
        self.epoch.subscribe()
    }

    /// Where a follower's stream begins. It continues a partial copy only if single changes cannot
    /// bring the follower's directory up to date.
    pub fn position(&self, request: &WatchRequest) -> FeedPosition {
        let recent = self.recent.lock();
        let now = self.directory.read().epoch;
        let needs_copy = request.epoch < now && recent.after(request.epoch, now).is_none();
        let resumed = request.resume.as_ref().filter(|copy| needs_copy && copy.epoch <= now);
        FeedPosition {
            epoch: resumed.map_or(request.epoch, |copy| copy.epoch),
            records: 0,
            cursor: resumed.map(|copy| copy.cursor.clone()),
        }
    }

    /// Whether a follower has all that this directory has.
    pub fn is_complete(&self, position: &FeedPosition) -> bool {
        position.cursor.is_none() && position.epoch >= self.directory.read().epoch
    }

    /// A follower's next event. It has no records if the position is complete.
    pub fn next_event(&self, position: &mut FeedPosition) -> WatchEvent {
        let recent = self.recent.lock();
        let directory = self.directory.read();
        if let Some(change) = recent.after(position.epoch, directory.epoch) {
            return position.send_change(change);
        }
        if position.cursor.is_none() && position.epoch >= directory.epoch {
            return WatchEvent { epoch: position.epoch, ..WatchEvent::default() };
        }
        let cursor = position.cursor.take().filter(|_| position.epoch == directory.epoch);
        position.send_page(&directory, cursor)
    }

    /// Sets or clears [`Directory::outdated`], and notifies subscribers.
    pub fn set_outdated(&self, reason: Option<String>) {
        self.directory.write().outdated = reason;
        self.epoch.send_modify(|_| ());
    }

    /// Sets the freshness of the directory. Subscribers are notified if it has changed.
    pub fn set_freshness(&self, freshness: Freshness) {
        let before = std::mem::replace(&mut self.directory.write().freshness, freshness);
        self.epoch.send_if_modified(|_| before != freshness);
    }

    /// Lifts the suspensions up to an entry that is applied, and adds others. Subscribers are
    /// notified of a change.
    pub fn update_suspensions(&self, applied: Option<LogId>, added: Vec<Suspension>) {
        let has_changed = self.directory.write().suspensions.update(applied, added);
        self.epoch.send_if_modified(|_| has_changed);
    }

    /// Replaces the directory: at the start, and after a snapshot is installed.
    pub(super) fn reset(&self, directory: Directory) {
        let mut recent = self.recent.lock();
        *recent = Recent::default();
        self.version.learn(directory.version());
        let _earlier = self.directory.write().replace(directory);
    }

    /// Raises the epoch beyond all epochs that lost entries may have used. Every follower then gets
    /// the whole directory, because the follower's copy may include such entries.
    pub(super) fn skip_epochs(&self) {
        let mut recent = self.recent.lock();
        *recent = Recent::default();
        self.directory.write().epoch += EPOCHS_SKIPPED - 1;
    }

    /// Applies records as one change, and returns its epoch. Subscribers are notified by
    /// [`MetaFeed::notify`].
    pub(super) fn apply(&self, records: Vec<Record>) -> u64 {
        let mut recent = self.recent.lock();
        let mut directory = self.directory.write();
        directory.epoch += 1;
        let epoch = directory.epoch;
        records.iter().cloned().for_each(|record| directory.apply(record));
        self.version.learn(directory.version());
        recent.push(records);
        epoch
    }

    /// Notifies followers if the epoch has changed.
    pub(super) fn notify(&self) {
        let epoch = self.directory.read().epoch;
        self.epoch.send_if_modified(|known| std::mem::replace(known, epoch) != epoch);
    }
}

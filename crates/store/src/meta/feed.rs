//! The directory that this process shares, and the feed of its latest changes.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use ranch_proto::directory::{Directory, Freshness, SharedDirectory};
use ranch_proto::limit::Limit;
use ranch_proto::schema::{LogId, Record, Suspension, WatchEvent};
use ranch_proto::versions::ClusterVersion;
use tokio::sync::watch;

/// Maximum changes to keep. A follower that is further behind gets the whole directory.
const RECENT_MAX: usize = 1_024;
/// Number of epochs that a recovery skips: more than the lost entries can have used.
const EPOCHS_SKIPPED: u64 = 1_000_000_000;

/// The directory and its changes. The meta group's state machine on this node writes it. On a node
/// without that state machine, the feed is empty.
#[derive(Debug)]
pub struct MetaFeed {
    directory: SharedDirectory,
    version: ClusterVersion,
    epoch: watch::Sender<u64>,
    recent: Mutex<VecDeque<WatchEvent>>,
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

    /// The events for a follower that has all changes up to `epoch` (0: none): either single
    /// changes, or the whole directory if the follower is too far behind.
    pub fn since(&self, epoch: u64) -> Vec<WatchEvent> {
        let recent = self.recent.lock();
        let directory = self.directory.read();
        if epoch >= directory.epoch {
            return Vec::new();
        }
        let follows = recent.front().is_some_and(|first| first.epoch <= epoch + 1);
        if epoch > 0 && follows {
            return recent.iter().filter(|event| event.epoch > epoch).cloned().collect();
        }
        let records = directory.records().collect();
        vec![WatchEvent { epoch: directory.epoch, full: true, records, ..WatchEvent::default() }]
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
    pub(super) fn reset(&self, mut directory: Directory) {
        self.recent.lock().clear();
        self.version.learn(directory.version());
        let mut shared = self.directory.write();
        directory.freshness = shared.freshness;
        directory.suspensions = std::mem::take(&mut shared.suspensions);
        *shared = directory;
    }

    /// Raises the epoch beyond all epochs that lost entries may have used. Every follower then gets
    /// the whole directory, because the follower's copy may include such entries.
    pub(super) fn skip_epochs(&self) {
        let mut recent = self.recent.lock();
        recent.clear();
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
        recent.push_back(WatchEvent { epoch, records, ..WatchEvent::default() });
        if recent.len() > Limit::DirectoryChanges.of(RECENT_MAX) {
            recent.pop_front();
        }
        epoch
    }

    /// Notifies followers if the epoch has changed.
    pub(super) fn notify(&self) {
        let epoch = self.directory.read().epoch;
        self.epoch.send_if_modified(|known| std::mem::replace(known, epoch) != epoch);
    }
}

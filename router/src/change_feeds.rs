//! Recent changes of the tenants that clients watch.
//!
//! One reader follows the changes of a tenant and adds them to a feed, which all watchers of the
//! tenant share. Watchers that want texts have a feed of their own. A watcher has no queue: it
//! takes the changes after the revision that it has reached, at its own pace. If the feed has
//! dropped some of them, it reads from the shard until it has caught up.

mod change;

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

pub use change::SharedChange;

/// Maximum changes of a feed.
const CHANGES_MAX: usize = 1_024;
/// Maximum size of a feed with several changes, in bytes.
const BYTES_MAX: usize = 1 << 20;
/// Maximum size of several changes that a watcher takes at once, in bytes.
const TAKE_BYTES_MAX: usize = 64 << 10;
/// Maximum readers that wait at a shard for the next change. A link to a node has room for four
/// times as many requests.
const WAITING_MAX: usize = 2_048;
/// Time after which the response to a write no longer yields to watchers.
const YIELD_MAX: Duration = Duration::from_millis(3);
/// Maximum number of watchers to which a response yields only once.
const FEW_WATCHERS: usize = 64;

/// The feeds of all watched tenants.
#[derive(Debug)]
pub struct ChangeFeeds {
    feeds: Mutex<HashMap<FeedKey, Weak<Feed>>>,
    waiting: Semaphore,
    closed: watch::Sender<bool>,
}

/// What a feed contains.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FeedKey {
    pub tenant: String,
    pub generation: u64,
    pub texts: bool,
}

/// Recent changes of one tenant. The reader stops when the last watcher leaves.
#[derive(Debug)]
pub struct Feed {
    window: Arc<Mutex<Window>>,
    /// The revision up to which the feed is complete.
    end: watch::Receiver<u64>,
    reader: JoinHandle<()>,
}

/// Adds changes to a feed.
#[derive(Debug)]
pub struct Publisher {
    window: Arc<Mutex<Window>>,
    end: watch::Sender<u64>,
}

/// Changes from a feed, in order.
#[derive(Debug)]
pub struct Recent {
    pub changes: Vec<Arc<SharedChange>>,
    /// The revision up to which they are complete.
    pub complete_to: u64,
}

impl Default for ChangeFeeds {
    fn default() -> Self {
        Self {
            feeds: Mutex::default(),
            waiting: Semaphore::new(WAITING_MAX),
            closed: watch::Sender::new(false),
        }
    }
}

impl ChangeFeeds {
    /// The feed of a tenant. If there is none, starts the reader that `start` returns. The new feed
    /// contains the changes after `revision`.
    pub fn join<F>(
        &self,
        key: FeedKey,
        revision: u64,
        start: impl FnOnce(Publisher) -> F,
    ) -> Arc<Feed>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let mut feeds = self.feeds.lock();
        let known = feeds.get(&key).and_then(Weak::upgrade);
        if let Some(feed) = known.filter(|feed| !feed.has_ended()) {
            return feed;
        }
        feeds.retain(|_, feed| feed.strong_count() > 0);
        let window = Arc::new(Mutex::new(Window::starting_after(revision)));
        let (sender, end) = watch::channel(revision);
        let reader = start(Publisher { window: Arc::clone(&window), end: sender });
        let feed = Arc::new(Feed { window, end, reader: tokio::spawn(reader) });
        feeds.insert(key, Arc::downgrade(&feed));
        feed
    }

    /// Lets the watchers of a tenant run before the response to its write is sent, so that they
    /// learn of a change about when its writer does. This waits for no client.
    pub async fn yield_to_watchers(&self, tenant: &str, generation: u64, revision: u64) {
        let feeds = self.feeds_of(tenant, generation);
        if feeds.is_empty() {
            return;
        }
        let began = Instant::now();
        loop {
            tokio::task::yield_now().await;
            let left: usize = feeds.iter().map(|feed| feed.watchers_before(revision)).sum();
            if left <= FEW_WATCHERS || began.elapsed() >= YIELD_MAX {
                return;
            }
        }
    }

    fn feeds_of(&self, tenant: &str, generation: u64) -> Vec<Arc<Feed>> {
        let feeds = self.feeds.lock();
        if feeds.is_empty() {
            return Vec::new();
        }
        let key = |texts| FeedKey { tenant: tenant.to_owned(), generation, texts };
        [false, true].into_iter().filter_map(|texts| feeds.get(&key(texts))?.upgrade()).collect()
    }

    /// Permits a reader to wait at a shard; `None` if too many do.
    pub fn permit_to_wait(&self) -> Option<SemaphorePermit<'_>> {
        self.waiting.try_acquire().ok()
    }

    /// Ends all watches, because the router stops. Their clients continue at another router.
    pub fn close(&self) {
        self.closed.send_replace(true);
    }

    /// Whether the router stops.
    pub fn is_closed(&self) -> bool {
        *self.closed.borrow()
    }

    /// Returns when the router stops.
    pub async fn closed(&self) {
        let mut closed = self.closed.subscribe();
        // Fails only without a sender, which `self` has.
        let _ = closed.wait_for(|closed| *closed).await;
    }
}

impl Feed {
    /// Changes after a revision; `None` if the feed does not have all of them.
    pub fn after(&self, revision: u64) -> Option<Recent> {
        self.window.lock().after(revision)
    }

    /// Waits for changes after a revision. Returns false if the reader has stopped.
    pub async fn wait(&self, revision: u64) -> bool {
        let _waiting = Arc::clone(&self.window.lock().waiting);
        let mut end = self.end.clone();
        end.wait_for(|end| *end > revision).await.is_ok()
    }

    /// Number of waiting watchers that have yet to run for a revision.
    fn watchers_before(&self, revision: u64) -> usize {
        let window = self.window.lock();
        let waiting =
            if window.end < revision { Arc::strong_count(&window.waiting) - 1 } else { 0 };
        waiting + window.woken.strong_count()
    }

    fn has_ended(&self) -> bool {
        self.end.has_changed().is_err()
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

impl Publisher {
    /// The revision up to which the feed is complete.
    pub fn end(&self) -> u64 {
        *self.end.borrow()
    }

    /// Adds the changes up to a revision, and wakes the watchers.
    pub fn publish(&self, changes: Vec<SharedChange>, complete_to: u64) {
        if complete_to > self.end() {
            self.window.lock().add(changes, complete_to);
            self.end.send_replace(complete_to);
        }
    }
}

/// The newest changes.
#[derive(Debug, Default)]
struct Window {
    /// All changes after this revision are in the window, up to `end`.
    start: u64,
    end: u64,
    changes: VecDeque<Arc<SharedChange>>,
    bytes: usize,
    /// Held by the watchers that wait for the next changes.
    waiting: Arc<()>,
    /// Held by the watchers that waited for the last changes, and have not run since.
    woken: Weak<()>,
}

impl Window {
    fn starting_after(revision: u64) -> Self {
        Self { start: revision, end: revision, ..Self::default() }
    }

    fn add(&mut self, changes: Vec<SharedChange>, complete_to: u64) {
        for change in changes {
            self.bytes += change.size();
            self.changes.push_back(Arc::new(change));
        }
        self.end = complete_to;
        self.woken = Arc::downgrade(&std::mem::take(&mut self.waiting));
        while self.changes.len() > 1
            && (self.changes.len() > CHANGES_MAX || self.bytes > BYTES_MAX)
            && let Some(oldest) = self.changes.pop_front()
        {
            self.bytes -= oldest.size();
            self.start = oldest.revision;
        }
    }

    fn after(&self, revision: u64) -> Option<Recent> {
        if revision < self.start {
            return None;
        }
        let first = self.changes.partition_point(|change| change.revision <= revision);
        let mut recent = Recent { changes: Vec::new(), complete_to: self.end.max(revision) };
        let mut bytes = 0;
        for change in self.changes.range(first..) {
            bytes += change.size();
            if bytes > TAKE_BYTES_MAX
                && let Some(last) = recent.changes.last()
            {
                recent.complete_to = last.revision;
                break;
            }
            recent.changes.push(Arc::clone(change));
        }
        Some(recent)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use ranch_proto::Coordinate;
    use ranch_proto::schema::{Change, ChangeKind};

    use super::*;

    fn change(revision: u64, bytes: usize) -> SharedChange {
        let change = Change {
            revision,
            kind: ChangeKind::ChangeWrite.into(),
            phext: "x".to_owned(),
            coordinate: Coordinate::ORIGIN.to_key().into(),
            length: bytes as u64,
            text: Some(vec![b'x'; bytes].into()),
            ..Change::default()
        };
        SharedChange::new(change).unwrap()
    }

    fn revisions(recent: &Recent) -> Vec<u64> {
        recent.changes.iter().map(|change| change.revision).collect()
    }

    #[test]
    fn a_window_has_everything_after_its_start() {
        let mut window = Window::starting_after(5);
        assert!(window.after(4).is_none());
        assert_eq!(window.after(5).unwrap().complete_to, 5);
        window.add(vec![change(6, 1), change(8, 1)], 9);
        let recent = window.after(5).unwrap();
        assert_eq!((revisions(&recent), recent.complete_to), (vec![6, 8], 9));
        assert_eq!(revisions(&window.after(6).unwrap()), [8]);
        // A watcher that has read from the shard may be ahead.
        assert_eq!(window.after(12).unwrap().complete_to, 12);
    }

    #[test]
    fn old_changes_make_room_for_new_ones() {
        let mut window = Window::starting_after(0);
        window.add((1..=2_000).map(|revision| change(revision, 1)).collect(), 2_000);
        assert!(window.after(975).is_none());
        assert_eq!(window.after(976).unwrap().changes[0].revision, 977);
        window.add(vec![change(2_001, BYTES_MAX)], 2_001);
        assert_eq!(revisions(&window.after(2_000).unwrap()), [2_001], "the newest one stays");
        assert!(window.after(1_999).is_none());
    }

    #[test]
    fn a_watcher_takes_large_changes_one_by_one() {
        let mut window = Window::starting_after(0);
        window.add(vec![change(1, TAKE_BYTES_MAX), change(3, TAKE_BYTES_MAX)], 4);
        let first = window.after(0).unwrap();
        assert_eq!((revisions(&first), first.complete_to), (vec![1], 1));
        let second = window.after(1).unwrap();
        assert_eq!((revisions(&second), second.complete_to), (vec![3], 4));
    }

    #[tokio::test]
    async fn watchers_share_a_reader_until_it_stops() {
        let feeds = ChangeFeeds::default();
        let key = || FeedKey { tenant: "will".to_owned(), generation: 1, texts: false };
        let (go_on, stop) = tokio::sync::oneshot::channel::<()>();
        let first = feeds.join(key(), 3, |publisher| async move {
            publisher.publish(vec![change(4, 1)], 4);
            let _ = stop.await;
        });
        let second = feeds.join(key(), 9, |_| async { panic!("there is a reader") });
        assert!(Arc::ptr_eq(&first, &second));
        assert!(second.wait(3).await);
        assert_eq!(revisions(&second.after(3).unwrap()), [4]);
        drop(go_on);
        assert!(!second.wait(4).await);
        let third = feeds.join(key(), 4, |publisher| async move { drop(publisher) });
        assert!(!Arc::ptr_eq(&first, &third));
        assert_eq!([1, 2].map(|generation| feeds.feeds_of("will", generation).len()), [1, 0]);
        drop(third);
        assert!(feeds.feeds_of("will", 1).is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_yields_to_many_watchers_for_a_limited_time() {
        let feeds = ChangeFeeds::default();
        let key = FeedKey { tenant: "will".to_owned(), generation: 1, texts: true };
        let feed = feeds.join(key, 3, |publisher| async move { publisher.publish(Vec::new(), 4) });
        let mut watchers: Vec<_> = (0..=FEW_WATCHERS).map(|_| Box::pin(feed.wait(3))).collect();
        assert!(watchers.iter_mut().all(|watcher| watcher.now_or_never().is_none()));
        let write = || Box::pin(feeds.yield_to_watchers("will", 1, 4));
        let mut first = write();
        assert!((0..9).all(|_| first.as_mut().now_or_never().is_none()));
        assert!(feed.wait(3).await);
        assert!(first.as_mut().now_or_never().is_none());
        tokio::time::advance(YIELD_MAX).await;
        assert!(first.now_or_never().is_some());
        let mut second = write();
        assert!(second.as_mut().now_or_never().is_none());
        assert!(watchers.remove(0).await);
        assert!(second.now_or_never().is_some());
    }
}

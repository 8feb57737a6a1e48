//! Recent changes of the tenants that clients watch.
//!
//! One reader follows the changes of a tenant and adds them to a feed, which all watchers of the
//! tenant share, whatever their scopes. Watchers that want texts have a feed of their own. The feed
//! finds the filters that select a change, and wakes only their watchers. A watcher has no queue:
//! it takes the changes after the revision that it has reached, at its own pace. If the feed has
//! dropped some of them, it reads from the shard until it has caught up.
//!
//! The watchers of a tenant take turns. So however many of them a change wakes, the other requests
//! of the router wait for only a few.
//!
//! Changes leave a feed only through a filter with the watcher's scope. At `ready`, at a bookmark
//! and after a long poll, the client's copy equals the tenant at that revision.

mod change;
mod delivery;
mod filter;
mod filter_index;
mod position;
mod window;

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use ranch_proto::limit::Limit;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::JoinHandle;

pub use change::SharedChange;
pub use delivery::Delivery;
pub use filter::{Filter, Prefix};
pub use position::Position;
pub use ranch_api::Cursor;
pub use window::{Recent, Subscription, Window};

pub use super::error::ChangesGone;

/// Maximum readers that wait at a shard for the next change.
const WAITING_MAX: usize = 2_048;

/// The feeds of all watched tenants.
#[derive(Debug)]
pub struct ChangeFeeds {
    feeds: Mutex<HashMap<FeedKey, Weak<Feed>>>,
    waiting: Semaphore,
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
    window: Window,
    /// One permit, which all feeds of the tenant share.
    turn: Arc<Semaphore>,
    reader: JoinHandle<()>,
}

impl Default for ChangeFeeds {
    fn default() -> Self {
        Self { feeds: Mutex::default(), waiting: Semaphore::new(WAITING_MAX) }
    }
}

impl ChangeFeeds {
    /// The feed of a tenant. If there is none, starts the reader that `start` returns. The new feed
    /// contains the changes after `revision`.
    pub fn join<F>(&self, key: FeedKey, revision: u64, start: impl FnOnce(Window) -> F) -> Arc<Feed>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let mut feeds = self.feeds.lock();
        let known = feeds.get(&key).and_then(Weak::upgrade);
        if let Some(feed) = known.filter(|feed| !feed.window.is_closed()) {
            return feed;
        }
        feeds.retain(|_, feed| feed.strong_count() > 0);
        let mut others = feeds.iter().filter(|(other, _)| other.tenant == key.tenant);
        let turn = others.find_map(|(_, feed)| Some(Arc::clone(&feed.upgrade()?.turn)));
        let turn = turn.unwrap_or_else(|| Arc::new(Semaphore::new(1)));
        let window = Window::new(revision, Limit::FeedChanges.of(window::CHANGES_MAX));
        let (reading, filled) = (start(window.clone()), window.clone());
        let reader = tokio::spawn(async move {
            reading.await;
            filled.close();
        });
        let feed = Arc::new(Feed { window, turn, reader });
        feeds.insert(key, Arc::downgrade(&feed));
        feed
    }

    /// Permits a reader to wait at a shard; `None` if too many do.
    pub fn permit_to_wait(&self) -> Option<SemaphorePermit<'_>> {
        self.waiting.try_acquire().ok()
    }
}

impl Feed {
    /// Lets one watcher of the tenant pass each time that all other ready tasks have run.
    pub async fn wait_for_turn(&self) {
        let turn = Arc::clone(&self.turn);
        // In its own task, because the response to a client that does not read is not polled, and
        // would keep the permit.
        let passed = tokio::spawn(async move {
            let _permit = turn.acquire().await;
            tokio::task::yield_now().await;
        });
        // Fails only if the runtime is stopping.
        let _ = passed.await;
    }

    /// Applies a filter to all further changes.
    pub fn subscribe(&self, filter: &Arc<Filter>) -> Subscription {
        self.window.subscribe(filter)
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use ranch_proto::Pattern;
    use ranch_proto::scope::Scope;

    use super::*;

    #[tokio::test]
    async fn only_the_watchers_of_one_tenant_wait_for_each_other() {
        let feeds = ChangeFeeds::default();
        let join = |tenant: &str, texts| {
            let key = FeedKey { tenant: tenant.to_owned(), generation: 1, texts };
            feeds.join(key, 0, |_| std::future::pending())
        };
        let (first, second, other) = (join("will", false), join("will", true), join("ann", false));
        let turn = first.turn.acquire().await;
        let mut waiting = Box::pin(second.wait_for_turn());
        assert!(waiting.as_mut().now_or_never().is_none());
        other.wait_for_turn().await;
        assert!(waiting.as_mut().now_or_never().is_none());
        // A watcher that is no longer polled does not block the others.
        drop(turn);
        first.wait_for_turn().await;
    }

    #[tokio::test]
    async fn watchers_share_a_reader_until_it_stops() {
        let feeds = ChangeFeeds::default();
        let key = || FeedKey { tenant: "will".to_owned(), generation: 1, texts: false };
        let (go_on, stop) = tokio::sync::oneshot::channel::<()>();
        let first = feeds.join(key(), 3, |_| async move {
            let _ = stop.await;
        });
        let second = feeds.join(key(), 9, |_| async { panic!("there is a reader") });
        assert!(Arc::ptr_eq(&first, &second));
        let filter = Arc::new(Filter::of_pattern("", Pattern::ALL, Scope::ALL));
        let subscription = second.subscribe(&filter);
        assert!(subscription.wait(2).await);
        assert_eq!(subscription.after(3).unwrap().complete_to, 3);
        drop(go_on);
        assert!(!subscription.wait(3).await && !second.subscribe(&filter).wait(3).await);
        let third = feeds.join(key(), 4, |_| async {});
        assert!(!Arc::ptr_eq(&first, &third));
    }
}

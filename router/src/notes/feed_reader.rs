//! Reads the changes of a tenant from its shard, for all watchers that share a feed.
//!
//! The reader has no key, so the node cannot check the watchers' access. So a page enters the feed
//! only if this router knows every revocation that the node knew. Otherwise, each watcher reads the
//! page with its own key. That needs no leader of the meta group.

use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use ranch_platform::shares::Share;
use ranch_proto::Directory;
use ranch_proto::schema::{ChangesReply, ListChanges};
use tokio::time::Instant;

use super::watcher::read_changes;
use crate::forwarding::accounting::budget::PAGE_MEMORY_BYTES;
use crate::forwarding::request::context::RequestContext;
use crate::forwarding::{App, Caller, ForwardError};
use crate::http::SMALL_BYTES;
use crate::notes::change_feeds::{ChangeFeeds, Delivery, Window};

/// Maximum time that a reader waits at a shard for the next change.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// Interval at which a waiting reader checks whether another node leads the shard.
const LEADER_CHECK: Duration = Duration::from_millis(250);
/// Pause of a reader after an error.
const ERROR_PAUSE: Duration = Duration::from_millis(100);
/// Pause between the reads of a reader that has no permit to wait at the shard.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum wait for the directory of a page's node.
const DIRECTORY_WAIT: Duration = Duration::from_millis(100);
/// Age from which a window drops a change, which leaves its memory to busier tenants.
const CHANGE_AGE: Duration = Duration::from_secs(2);
/// Maximum work of a delivery on an async worker, in about nanoseconds.
const INLINE_WORK_MAX: u64 = 200_000;
/// Work of a delivery after which other tenants get its thread, in about nanoseconds.
const SLICE_WORK: u64 = 2_000_000;

/// Adds the changes of a tenant to a window as they happen. Returns when they cannot be read any
/// more. The reader serves all keys of the tenant, so the filters of the window apply the scopes.
pub fn follow(
    app: &App,
    feeds: &Arc<ChangeFeeds>,
    caller: &Caller,
    texts: bool,
    window: Window,
) -> impl Future<Output = ()> + use<> {
    // The reader outlives the request that starts it, and must not send that request's key.
    let app = app.with_context(Arc::new(RequestContext::new(None)));
    app.context.open_account(&app.metrics.tenants, &caller.tenant);
    let mut caller = caller.clone();
    caller.shard.key = None;
    Reader { app, feeds: Arc::clone(feeds), caller, texts, window }.run()
}

struct Reader {
    app: App,
    feeds: Arc<ChangeFeeds>,
    caller: Caller,
    texts: bool,
    window: Window,
}

impl Reader {
    async fn run(self) {
        let Self { app, feeds, caller, texts, window } = &self;
        let (mut generation, mut reserved) = (0, None);
        let (mut old_end, mut old_since) = (window.end(), Instant::now());
        loop {
            if old_since.elapsed() >= CHANGE_AGE {
                window.drop_until(old_end);
                (old_end, old_since) = (window.end(), Instant::now());
            }
            let permit = feeds.permit_to_wait();
            let wait = match &permit {
                Some(_) => WAIT_MAX.min(app.options.request_deadline / 2),
                None => Duration::ZERO,
            };
            let wait_ms = wait.as_millis() as u32;
            let list = ListChanges { generation, wait_ms, ..window.request(*texts) };
            let read = self.read_from_leader(list).await;
            drop(permit);
            let memory = reserved.take();
            let reply = match read {
                Ok(None) => continue,
                Ok(Some(reply)) if !reply.too_old => reply,
                Ok(Some(_)) | Err(ForwardError::Invalid | ForwardError::InvalidReply) => return,
                Err(_) => {
                    tokio::time::sleep(ERROR_PAUSE).await;
                    continue;
                }
            };
            generation = reply.generation;
            let is_idle = reply.changes.is_empty();
            // Thousands of readers may wait, so none reserves memory before it has a large page.
            let Some(memory) = memory.or_else(|| self.memory_for(&reply)) else {
                drop(reply);
                reserved = app.budget.pages(caller.owner(), PAGE_MEMORY_BYTES).await.ok();
                continue;
            };
            let knows_access = |it: &Directory| it.epoch >= reply.access_epoch;
            let is_known = knows_access(&app.directory().read());
            let may_learn = reply.access_epoch != u64::MAX;
            if !(is_known
                || (may_learn && app.wait_for_directory(DIRECTORY_WAIT, knows_access).await))
            {
                window.skip_to(reply.complete_to);
            } else if self.deliver(reply, memory).await.is_err() {
                return;
            }
            if is_idle && wait.is_zero() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// The memory for a page; `None` if the tenant's share has no room now.
    fn memory_for(&self, reply: &ChangesReply) -> Option<Share> {
        let (budget, owner, bytes) = (&self.app.budget, self.caller.owner(), reply.encoded_len());
        if bytes as u64 <= SMALL_BYTES {
            return Some(budget.changes.empty(owner));
        }
        budget.try_pages(owner, 2 * bytes as u64)
    }

    /// Adds a page to the window. Anything but a little work takes turns on the router's threads.
    async fn deliver(&self, reply: ChangesReply, memory: Share) -> Result<(), ForwardError> {
        let (budget, owner) = (&self.app.budget, self.caller.owner());
        let delivery = Delivery::begin(&self.window, reply, budget.changes.clone(), owner);
        let Some(mut delivery) = delivery else { return Ok(()) };
        let began = Instant::now();
        let mut is_complete = delivery.run(INLINE_WORK_MAX, false)?;
        self.app.context.charge(began.elapsed(), Duration::ZERO);
        let mut page = (delivery, memory);
        while !is_complete {
            let slice = move || (page.0.run(SLICE_WORK, true), page);
            let (result, rest) = budget.on_thread(owner, slice).await?;
            (is_complete, page) = (result?, rest);
        }
        Ok(())
    }

    /// Reads changes. Returns `None` if another node has begun to lead the shard meanwhile, because
    /// a former leader that is cut off from the others would never see a change.
    async fn read_from_leader(
        &self,
        list: ListChanges,
    ) -> Result<Option<ChangesReply>, ForwardError> {
        let Self { app, caller, .. } = self;
        let leader = || {
            let shard = app.directory().read().tenants.get(&caller.tenant)?.shard;
            app.leaders().leader(ranch_proto::GroupId(shard))
        };
        let first = leader();
        let mut reading = std::pin::pin!(read_changes(app, caller, list));
        loop {
            if let Ok(reply) = tokio::time::timeout(LEADER_CHECK, reading.as_mut()).await {
                return reply.map(Some);
            }
            let now = leader();
            if first.is_some() && now.is_some() && now != first {
                return Ok(None);
            }
        }
    }
}

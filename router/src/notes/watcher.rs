//! Reads the changes of a tenant for one client, from the revision that the client has reached.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use ranch_platform::shares::Share;
use ranch_proto::Pattern;
use ranch_proto::schema::{ChangesReply, ListChanges, ReadRequest, op, read_reply, read_request};
use ranch_proto::scope::Scope;
use tokio::time::Instant;

use super::feed_reader::follow;
use crate::forwarding::accounting::budget::PAGE_MEMORY_BYTES;
use crate::forwarding::{ApiError, App, Call, Caller, ForwardError};
use crate::notes::Notes;
use crate::notes::change_feeds::{
    ChangeFeeds, Cursor, Feed, FeedKey, Filter, Position, Prefix, Recent, SharedChange,
    Subscription,
};

/// Maximum changes on a page that is read for one client. The page is in memory while it is sent.
const PAGE: u32 = 256;
/// Memory of a page and of its events, as a multiple of its encoded size.
const RENDERED_FACTOR: u64 = 8;
/// Maximum size of a piece of a response that the memory of its request covers, in bytes.
const SMALL_PIECE_BYTES: usize = 1 << 10;

/// Follows the changes of a tenant for one client.
pub struct Watcher {
    app: App,
    feeds: Arc<ChangeFeeds>,
    caller: Caller,
    position: Position,
    wanted: Wanted,
    filter: Arc<Filter>,
    /// The memory of the filter.
    memory: Share,
    /// The epoch of the directory from which the filter has its scope.
    epoch: u64,
    feed: Option<(Arc<Feed>, Subscription)>,
    /// The memory of the last page from the shard, until the client asks for more.
    page: Option<Share>,
    /// The tenant's revision on the last page, if that page did not reach it.
    backlog_end: Option<u64>,
}

/// The scrolls that a client asks for.
enum Wanted {
    /// Those of the filter's pattern in this phext, or in all phexts if the name is empty.
    Matches(String),
    Prefixes(BTreeSet<Prefix>),
}

/// Why a watcher has stopped waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waited {
    /// There may be changes for the client.
    Changes,
    Timeout,
    /// The watch ends here, and the client must continue with a new request.
    End,
}

impl Watcher {
    /// A watcher for the changes that `list` selects, starting at a cursor.
    ///
    /// # Errors
    /// If the tenant's share of the router has no room for the pattern and the scope.
    pub fn new(
        call: &Call<'_>,
        caller: &Caller,
        notes: &Notes,
        from: Cursor,
        list: ListChanges,
        pattern: Pattern,
    ) -> Result<Self, ApiError> {
        let epoch = call.app.directory().read().epoch;
        let filter = Filter::of_pattern(&list.phext, pattern, scope(call.app, caller)?);
        Ok(Self {
            app: call.app.clone(),
            feeds: Arc::clone(&notes.feeds),
            caller: caller.clone(),
            wanted: Wanted::Matches(list.phext.clone()),
            position: Position::new(from, ListChanges { limit: PAGE, ..list }),
            memory: call.app.budget.lasting(caller.owner(), filter.memory_bytes())?,
            filter: Arc::new(filter),
            epoch,
            feed: None,
            page: None,
            backlog_end: None,
        })
    }

    /// Lets only the changes with these prefixes end a wait. The client may still get others.
    pub fn wait_only_for(&mut self, prefixes: BTreeSet<Prefix>) -> Result<(), ApiError> {
        self.wanted = Wanted::Prefixes(prefixes);
        self.replace_filter(self.filter.scope().clone())
    }

    /// Moves to the last revision, so that only later changes follow.
    pub async fn skip_to_now(&mut self) -> Result<(), ApiError> {
        // With its selection, the request waits only for the jobs that concern the client.
        let ListChanges { phext, pattern, .. } = self.position.request();
        let list = ListChanges { phext, pattern, after: u64::MAX, ..ListChanges::default() };
        let reply = read_changes(&self.app, &self.caller, list).await?;
        self.position.skip_to_end(&reply);
        Ok(())
    }

    /// Moves to a revision, so that the changes after it follow.
    pub fn move_to(&mut self, revision: u64) {
        self.position.move_to(revision.into());
        (self.feed, self.backlog_end) = (None, None);
    }

    /// The revision that the client has reached.
    pub fn revision(&self) -> u64 {
        self.position.revision()
    }

    /// Whether the client has the tenant as it was at [`Self::revision`]. If not, further changes
    /// are available without waiting.
    pub fn is_consistent(&self) -> bool {
        self.position.is_consistent()
    }

    /// Returns the changes that are available now. The result is empty if none of them concerns the
    /// client.
    ///
    /// # Errors
    /// If changes may be missing, or if the shard does not reply.
    pub async fn next(&mut self) -> Result<Vec<Arc<SharedChange>>, ApiError> {
        self.page = None;
        if let Some((feed, _)) = &self.feed {
            feed.wait_for_turn().await;
        }
        if let Some(changes) = self.recent()?.and_then(|recent| self.position.take(recent)) {
            return Ok(changes);
        }
        let reply = self.read_page(self.position.request()).await?;
        self.position.accept(reply)
    }

    /// Waits for a change that concerns the client. If there is none, the watcher passes the
    /// changes of other scrolls, so that its revision stays recent.
    pub async fn wait_until(&mut self, deadline: Instant) -> Waited {
        self.page = None;
        let (joined, revision) = (self.feed.take().unwrap_or_else(|| self.join()), self.revision());
        let (_, subscription) = self.feed.insert(joined);
        let waited = tokio::select! {
            biased;
            () = self.app.stopped() => Waited::End,
            has_changes = subscription.wait(revision) => {
                return if has_changes { Waited::Changes } else { Waited::End };
            }
            () = tokio::time::sleep_until(deadline) => Waited::Timeout,
        };
        let Ok(recent) = self.recent() else { return Waited::End };
        if let Some(recent) = recent {
            self.position.skip(recent);
        }
        waited
    }

    /// Copies parts of the last changes into one piece of a response. The piece counts as memory of
    /// the tenant until it is sent.
    pub async fn concat(&mut self, parts: &[&[u8]]) -> Result<Bytes, ApiError> {
        let bytes: usize = parts.iter().map(|part| part.len()).sum();
        let share = match self.page.take() {
            Some(page) => page,
            None if bytes <= SMALL_PIECE_BYTES => return Ok(parts.concat().into()),
            None => self.app.budget.pages(self.caller.owner(), bytes as u64).await?,
        };
        Ok(share.attach(parts.concat().into()))
    }

    /// The next changes in the feed; `None` if the shard must be asked.
    fn recent(&mut self) -> Result<Option<Recent>, ApiError> {
        // A new cluster version can change what the rules of a scope select.
        if self.feed.is_some() && !self.filter.scope().is_all() {
            let epoch = self.app.directory().read().epoch;
            if epoch != self.epoch {
                let scope = scope(&self.app, &self.caller)?;
                if scope != *self.filter.scope() {
                    self.replace_filter(scope)?;
                }
                self.epoch = epoch;
            }
        }
        let recent = self.feed.as_ref().and_then(|(_, joined)| joined.after(self.revision()));
        // Afterwards, the directory is at least as new as when these changes entered the feed.
        self.caller.check_access(&self.app.directory().read())?;
        Ok(recent)
    }

    fn replace_filter(&mut self, scope: Scope) -> Result<(), ApiError> {
        let filter = match &self.wanted {
            Wanted::Matches(phext) => {
                Filter::of_pattern(phext, self.filter.pattern().clone(), scope)
            }
            Wanted::Prefixes(prefixes) => Filter::of_prefixes(prefixes.clone(), scope),
        };
        self.memory = self.app.budget.lasting(self.caller.owner(), filter.memory_bytes())?;
        (self.filter, self.feed) = (Arc::new(filter), None);
        Ok(())
    }

    /// Reads changes within the tenant's memory for pages.
    async fn read_page(&mut self, list: ListChanges) -> Result<ChangesReply, ForwardError> {
        let bytes = if list.texts { 2 * PAGE_MEMORY_BYTES } else { PAGE_MEMORY_BYTES / 2 };
        let mut share = self.app.budget.pages(self.caller.owner(), bytes).await?;
        let reply = match self.read_backlog(&list).await {
            Some(reply) => reply,
            None => read_changes(&self.app, &self.caller, list).await?,
        };
        self.backlog_end = Some(reply.revision).filter(|end| reply.complete_to < *end);
        share.shrink_to(RENDERED_FACTOR * reply.encoded_len() as u64);
        self.page = Some(share);
        Ok(reply)
    }

    /// Continues an incomplete page at a nearby replica, if that has all changes of the backlog.
    async fn read_backlog(&self, list: &ListChanges) -> Option<ChangesReply> {
        let end = self.backlog_end?;
        let request = request_of(&self.caller, list.clone());
        match self.app.forward.read_nearby(self.caller.shard, request).await?.kind? {
            read_reply::Kind::Changes(page) if page.revision >= end && !page.too_old => Some(page),
            _ => None,
        }
    }

    fn join(&self) -> (Arc<Feed>, Subscription) {
        let texts = self.position.wants_texts();
        let (tenant, generation) = (self.caller.tenant.clone(), self.caller.shard.generation);
        let start = |window| follow(&self.app, &self.feeds, &self.caller, texts, window);
        let key = FeedKey { tenant, generation, texts };
        let feed = self.feeds.join(key, self.revision(), start);
        let subscription = feed.subscribe(&self.filter);
        (feed, subscription)
    }
}

/// The scrolls that a caller may read.
fn scope(app: &App, caller: &Caller) -> Result<Scope, ForwardError> {
    let permissions = app.forward.permissions(caller.shard)?;
    Ok(permissions.map_or(Scope::ALL, |permissions| permissions.scope(op::Kind::Read).clone()))
}

/// Reads the last revision of a tenant. The reply has no changes.
pub async fn read_revision(app: &App, caller: &Caller) -> Result<ChangesReply, ForwardError> {
    // No tenant reaches this revision.
    let list = ListChanges { after: u64::MAX, ..ListChanges::default() };
    read_changes(app, caller, list).await
}

/// Reads a page of changes from the leader of the shard.
pub async fn read_changes(
    app: &App,
    caller: &Caller,
    list: ListChanges,
) -> Result<ChangesReply, ForwardError> {
    match app.forward.read(caller.shard, request_of(caller, list)).await?.kind {
        Some(read_reply::Kind::Changes(reply)) => Ok(reply),
        _ => Err(ForwardError::InvalidReply),
    }
}

fn request_of(caller: &Caller, list: ListChanges) -> ReadRequest {
    let kind = Some(read_request::Kind::Changes(list));
    ReadRequest { tenant: caller.tenant.clone(), kind, ..ReadRequest::default() }
}

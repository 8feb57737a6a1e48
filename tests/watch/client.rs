//! A client that keeps a mirror, and the router's position for its watch.

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::FutureExt as _;
use ranch_proto::schema::{ListChanges, ScopeRule};
use ranch_proto::scope::Scope;
use ranch_proto::{Coordinate, Pattern};
use ranch_router::change_feeds::{
    ChangesGone, Filter, Position, SharedChange, Subscription, Window,
};

use crate::tenant::{PHEXT, State, Tenant};

/// Deletions that a client may miss without the history, as `docs/reference/api.md` promises.
const DELETIONS_KEPT: usize = 4_096;

enum Event {
    Change(Arc<SharedChange>),
    /// `ready`, a bookmark or the end of a long poll, with the first revision that it may have.
    Mark {
        revision: u64,
        began_at: u64,
    },
}

struct Watch {
    position: Position,
    began_at: u64,
    is_resumed: bool,
    /// Present once it has been consistent.
    subscription: Option<Subscription>,
}

pub struct Client {
    every: bool,
    pattern: Pattern,
    rules: Vec<ScopeRule>,
    mirror: State,
    /// The id of the last event received.
    id: String,
    /// Generation and revision of the tenant when the client's listing began.
    listing: (u64, u64),
    watch: Option<Watch>,
    /// Events that the router has sent and the client has not received.
    in_transit: VecDeque<Event>,
    /// Numbers of marks received, and of answers with status 410.
    pub marks: usize,
    pub gone: usize,
}

impl Client {
    pub fn new(every: bool, pattern: &str, scope: &[&str]) -> Self {
        let rule = |text: &&str| ScopeRule { pattern: (*text).to_owned(), ..ScopeRule::default() };
        Self {
            every,
            pattern: Pattern::parse(pattern).unwrap(),
            rules: scope.iter().map(rule).collect(),
            mirror: State::new(),
            id: "0".to_owned(),
            listing: (0, 0),
            watch: None,
            in_transit: VecDeque::new(),
            marks: 0,
            gone: 0,
        }
    }

    /// Breaks the connection. The next watch continues after the last event received.
    pub fn disconnect(&mut self) {
        self.watch = None;
        self.in_transit.clear();
    }

    /// Begins again from 0.
    pub fn reset(&mut self) {
        self.disconnect();
        self.mirror.clear();
        "0".clone_into(&mut self.id);
    }

    /// The revision of a watch that is consistent.
    pub fn consistent_at(&self) -> Option<u64> {
        let position = &self.watch.as_ref()?.position;
        position.is_consistent().then(|| position.revision())
    }

    /// Lets the router send the next changes, from the feed or from a page with this limit.
    pub fn fetch(&mut self, tenant: &Tenant, limit: u32) {
        let mut watch = self.watch.take().unwrap_or_else(|| self.connect(tenant));
        let position = &mut watch.position;
        if position.revision() == 0 {
            self.listing = (tenant.generation, tenant.revision());
        }
        let recent = watch.subscription.as_ref().and_then(|feed| feed.after(position.revision()));
        let taken = recent.and_then(|recent| position.take(recent));
        if taken.is_some() {
            // The feed has replaced writes, after which the client needs every deletion.
            self.listing.1 = 0;
        }
        let list = ListChanges { limit, ..position.request() };
        let read = || position.accept(tenant.page_within(&self.rules, &list));
        match taken.map_or_else(read, Ok) {
            Ok(changes) => self.in_transit.extend(changes.into_iter().map(Event::Change)),
            Err(error) if error.part::<ChangesGone>().is_some() => {
                assert!(self.may_be_gone(tenant, &watch), "an unnecessary 410 after {}", self.id);
                self.gone += 1;
                return self.reset();
            }
            Err(error) => panic!("{error}"),
        }
        if watch.position.is_consistent() {
            let (revision, began_at) = (watch.position.revision(), watch.began_at);
            self.in_transit.push_back(Event::Mark { revision, began_at });
        }
        self.watch = Some(watch);
    }

    /// Lets the watch take further changes from a feed.
    pub fn join(&mut self, feed: &Window) {
        let filter = Arc::new(Filter::of_pattern("", self.pattern.clone(), self.scope()));
        if let Some(watch) = &mut self.watch {
            watch.subscription.get_or_insert_with(|| feed.subscribe(&filter));
        }
    }

    /// Sends a bookmark if the feed has not woken the watch.
    pub fn bookmark(&mut self) {
        let Some(Watch { position, began_at, subscription: Some(feed), .. }) = &mut self.watch
        else {
            return;
        };
        if !position.is_consistent() || feed.wait(position.revision()).now_or_never().is_some() {
            return;
        }
        let recent = feed.after(position.revision()).unwrap();
        assert!(recent.changes.is_empty(), "a change has not woken its watcher");
        position.skip(recent);
        assert!(position.is_consistent());
        self.listing.1 = 0;
        let (revision, began_at) = (position.revision(), *began_at);
        self.in_transit.push_back(Event::Mark { revision, began_at });
    }

    fn scope(&self) -> Scope {
        Scope::of_request(&self.rules).unwrap()
    }

    fn connect(&self, tenant: &Tenant) -> Watch {
        let (every, pattern) = (self.every, self.pattern.to_string());
        let list = ListChanges { every, pattern, texts: true, ..ListChanges::default() };
        let position = Position::new(self.id.parse().unwrap(), list);
        let is_resumed = position.revision() > 0;
        Watch { position, began_at: tenant.revision(), is_resumed, subscription: None }
    }

    /// The conditions for status 410 in `docs/reference/api.md`.
    fn may_be_gone(&self, tenant: &Tenant, watch: &Watch) -> bool {
        let (reached, (generation, listed)) = (watch.position.revision(), self.listing);
        let since_listing = if watch.is_resumed { DELETIONS_KEPT / 2 } else { DELETIONS_KEPT };
        let lacks_deletions = tenant.deletions_after(reached) >= DELETIONS_KEPT
            && (self.every || tenant.deletions_after(listed) >= since_listing)
            && !tenant.history_covers(reached);
        generation != tenant.generation || lacks_deletions
    }

    /// Receives up to this number of events, and checks the mirror at each mark.
    pub fn receive(&mut self, tenant: &Tenant, events: usize) {
        for _ in 0..events {
            match self.in_transit.pop_front() {
                Some(Event::Change(change)) => self.apply(&change),
                Some(Event::Mark { revision, began_at }) => {
                    assert!(revision >= began_at, "{revision} is older than the watch");
                    let mut expected = tenant.state_at(revision);
                    expected.retain(|path, _| {
                        let at = Coordinate::parse(path).unwrap();
                        self.pattern.matches(&at) && self.scope().contains(PHEXT, &at.to_key())
                    });
                    assert_eq!(self.mirror, expected, "the mirror differs at revision {revision}");
                    self.id = revision.to_string();
                    self.marks += 1;
                }
                None => return,
            }
        }
    }

    fn apply(&mut self, change: &SharedChange) {
        let before = self.id.split('-').next().unwrap().parse::<u64>().unwrap();
        assert!(change.revision > before, "{} after {before}", change.revision);
        let event = str::from_utf8(change.event()).unwrap();
        event.lines().find_map(|line| line.strip_prefix("id: ")).unwrap().clone_into(&mut self.id);
        let path = change.coordinate.to_string();
        if change.is_deletion {
            self.mirror.remove(&path);
        } else {
            let data: serde_json::Value = serde_json::from_slice(change.json()).unwrap();
            self.mirror.insert(path, (change.revision, data["text"].as_str().unwrap().to_owned()));
        }
    }
}

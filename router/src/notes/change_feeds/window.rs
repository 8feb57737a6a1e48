//! The newest changes that concern the watchers of a tenant, each with the filters that select it.
//!
//! Watchers with equal filters share one entry of the index. A watcher is woken only by a change
//! that its filter selects, and has not fallen behind while the window has all of these changes.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use ranch_proto::limit::Limit;
use ranch_proto::schema::{Change, ListChanges};
use tokio::sync::watch;

use super::SharedChange;
use super::filter::Filter;
use super::filter_index::{FilterId, FilterIndex};

/// Maximum size of a window with several changes, in bytes.
const BYTES_MAX: usize = 1 << 20;
/// Maximum size of several changes that a watcher takes at once, in bytes.
const TAKE_BYTES_MAX: usize = 64 << 10;
/// Maximum changes of a window.
pub(super) const CHANGES_MAX: usize = 1_024;

/// Consecutive changes that a filter selects, in order.
#[derive(Debug)]
pub struct Recent {
    pub changes: Vec<Arc<SharedChange>>,
    /// The revision up to which they are complete.
    pub complete_to: u64,
    /// A change is omitted only if another one up to this revision has replaced it. A command
    /// that `changes` have begun ends by then, too.
    pub as_of: u64,
}

/// Cheap to clone.
#[derive(Clone, Debug)]
pub struct Window(Arc<Mutex<State>>);

/// A filter that a window applies until this is dropped.
#[derive(Debug)]
pub struct Subscription {
    window: Window,
    id: FilterId,
    last: watch::Receiver<u64>,
}

/// The last page that has omitted replaced changes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Omission {
    pub(super) complete_to: u64,
    /// See [`Recent::as_of`].
    pub(super) as_of: u64,
}

#[derive(Debug, Default)]
struct State {
    /// Watchers see the changes up to this revision.
    end: u64,
    /// The end of the page that is being added, which a new filter has missed.
    next_end: u64,
    omission: Omission,
    entries: VecDeque<Entry>,
    entries_max: usize,
    bytes: usize,
    ids: HashMap<Arc<Filter>, FilterId>,
    groups: HashMap<FilterId, Group>,
    index: FilterIndex,
    last_id: FilterId,
    /// The filters that the page concerns which is being added.
    concerned: BTreeSet<FilterId>,
    is_closed: bool,
}

#[derive(Debug)]
struct Entry {
    change: Arc<SharedChange>,
    /// In order.
    filters: Box<[FilterId]>,
    /// The end of the change's page, which divides no command of these filters.
    page_end: u64,
}

/// The watchers that have one filter.
#[derive(Debug)]
struct Group {
    filter: Arc<Filter>,
    watchers: usize,
    /// The window has all selected changes after this revision.
    start: u64,
    /// No change after this revision concerns the filter.
    last: watch::Sender<u64>,
}

impl Window {
    /// An empty window for the changes after a revision.
    pub fn new(after: u64, entries_max: usize) -> Self {
        let state = State { end: after, next_end: after, entries_max, ..State::default() };
        Self(Arc::new(Mutex::new(state)))
    }

    /// The request for the changes that follow the window's end.
    pub fn request(&self, texts: bool) -> ListChanges {
        ListChanges {
            after: self.end(),
            // Ask for all deletions: a watcher may have received a scroll that was deleted before
            // this request. 1 is early enough, because no tenant begins with a deletion.
            deletions_after: 1,
            // Watchers can take one page while the next one is added.
            limit: Limit::FeedChanges.of(CHANGES_MAX).div_ceil(2) as u32,
            texts,
            every: true,
            // A job must not delay the watchers of other scrolls.
            marks_unfinished: true,
            ..ListChanges::default()
        }
    }

    /// The revision up to which the window is complete.
    pub fn end(&self) -> u64 {
        self.0.lock().end
    }

    /// Applies a filter to all further pages.
    pub fn subscribe(&self, filter: &Arc<Filter>) -> Subscription {
        let state = &mut *self.0.lock();
        if state.is_closed {
            return Subscription { window: self.clone(), id: 0, last: watch::channel(0).1 };
        }
        let id = *state.ids.entry(Arc::clone(filter)).or_insert_with(|| {
            state.last_id += 1;
            state.index.insert(state.last_id, filter);
            state.last_id
        });
        let start = state.next_end;
        let group = state.groups.entry(id).or_insert_with(|| Group {
            filter: Arc::clone(filter),
            watchers: 0,
            start,
            last: watch::Sender::new(start),
        });
        group.watchers += 1;
        Subscription { window: self.clone(), id, last: group.last.subscribe() }
    }

    /// Drops the changes up to a revision.
    pub fn drop_until(&self, revision: u64) {
        let mut state = self.0.lock();
        while state.entries.front().is_some_and(|entry| entry.change.revision <= revision) {
            state.drop_oldest();
        }
    }

    /// Makes all watchers read the changes up to a revision from the shard.
    pub fn skip_to(&self, revision: u64) {
        let mut state = self.0.lock();
        if revision > state.end {
            (state.end, state.next_end) = (revision, revision);
            for group in state.groups.values_mut() {
                group.start = revision;
                group.last.send_replace(revision);
            }
        }
    }

    /// Ends all subscriptions, because no further changes follow.
    pub(super) fn close(&self) {
        *self.0.lock() = State { is_closed: true, ..State::default() };
    }

    pub(super) fn is_closed(&self) -> bool {
        self.0.lock().is_closed
    }

    /// Begins a page. Watchers see none of its changes before [`Window::end_page`].
    pub(super) fn begin_page(&self, complete_to: u64) {
        self.0.lock().next_end = complete_to;
    }

    /// The filters that must be tested for a change, in order.
    pub(super) fn candidates(&self, change: &Change) -> Vec<(FilterId, Arc<Filter>)> {
        let state = self.0.lock();
        let filter_of = |id| Some((id, Arc::clone(&state.groups.get(&id)?.filter)));
        state.index.find(change).into_iter().filter_map(filter_of).collect()
    }

    /// Adds the next change, and drops the oldest ones beyond the limits.
    pub(super) fn add(&self, change: SharedChange, filters: Vec<FilterId>) {
        let mut state = self.0.lock();
        state.concerned.extend(&filters);
        let page_end = state.next_end;
        let entry = Entry { change: Arc::new(change), filters: filters.into(), page_end };
        state.bytes += entry.bytes();
        state.entries.push_back(entry);
        while state.entries.len() > 1
            && (state.entries.len() > state.entries_max || state.bytes > BYTES_MAX)
        {
            state.drop_oldest();
        }
    }

    /// Drops the oldest change. Returns false if there is none.
    pub(super) fn drop_oldest(&self) -> bool {
        self.0.lock().drop_oldest()
    }

    /// Makes the watchers of some filters read the changes up to a revision from the shard.
    pub(super) fn refer_to_shard(&self, revision: u64, filters: &[FilterId]) {
        let mut state = self.0.lock();
        state.concerned.extend(filters);
        state.raise_starts(revision, filters);
    }

    /// Shows the page to the watchers, and wakes those that it concerns.
    pub(super) fn end_page(&self, omission: Option<Omission>) {
        let mut state = self.0.lock();
        state.end = state.next_end;
        state.omission = omission.unwrap_or(state.omission);
        for id in std::mem::take(&mut state.concerned) {
            if let Some(group) = state.groups.get(&id) {
                group.last.send_replace(state.end);
            }
        }
    }
}

impl State {
    fn drop_oldest(&mut self) -> bool {
        let Some(oldest) = self.entries.pop_front() else { return false };
        self.bytes -= oldest.bytes();
        self.raise_starts(oldest.change.revision, &oldest.filters);
        true
    }

    fn raise_starts(&mut self, revision: u64, filters: &[FilterId]) {
        for id in filters {
            if let Some(group) = self.groups.get_mut(id) {
                group.start = group.start.max(revision);
            }
        }
    }
}

impl Entry {
    fn bytes(&self) -> usize {
        self.change.size() + size_of_val(&*self.filters)
    }
}

impl Subscription {
    /// The next selected changes after a revision; `None` if the window lacks some of them.
    pub fn after(&self, revision: u64) -> Option<Recent> {
        let state = self.window.0.lock();
        if revision < state.groups.get(&self.id)?.start {
            return None;
        }
        let as_of = if revision < state.omission.complete_to { state.omission.as_of } else { 0 };
        let complete_to = state.end.max(revision);
        let mut recent = Recent { changes: Vec::new(), complete_to, as_of };
        let first = state.entries.partition_point(|entry| entry.change.revision <= revision);
        let visible = state.entries.range(first..).take_while(|it| it.change.revision <= state.end);
        let (mut bytes, mut taken) = (0, Vec::<&Entry>::new());
        for entry in visible.filter(|entry| entry.filters.binary_search(&self.id).is_ok()) {
            bytes += entry.change.size();
            if bytes > TAKE_BYTES_MAX && !taken.is_empty() {
                // Prefer the end of a page, where a watcher that keeps lagging is consistent.
                if taken[0].page_end < entry.page_end {
                    taken.retain(|earlier| earlier.page_end < entry.page_end);
                }
                let last = taken.last()?;
                recent.complete_to = if last.page_end < entry.page_end {
                    last.page_end
                } else {
                    last.change.revision
                };
                recent.as_of = as_of.max(last.page_end);
                break;
            }
            taken.push(entry);
        }
        recent.changes = taken.iter().map(|entry| Arc::clone(&entry.change)).collect();
        Some(recent)
    }

    /// Waits until a change after a revision may concern the filter. Returns false if the window
    /// gets no further changes.
    pub async fn wait(&self, revision: u64) -> bool {
        let mut last = self.last.clone();
        last.wait_for(|last| *last > revision).await.is_ok()
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut state = self.window.0.lock();
        let Some(group) = state.groups.get_mut(&self.id) else { return };
        group.watchers -= 1;
        if group.watchers == 0
            && let Some(Group { filter, .. }) = state.groups.remove(&self.id)
        {
            state.index.remove(self.id, &filter);
            state.ids.remove(&filter);
        }
    }
}

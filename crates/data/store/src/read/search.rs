//! Searches the texts of a tenant, as of one moment.
//!
//! Header rows say which scrolls to search ([`Candidates`]), and have the whole text of the
//! shortest ones. Threads take batches of scrolls in key order and read the other texts. Whatever
//! matches, memory is bounded: texts over 1 MiB are read in pieces, and `ranch_search` keeps only
//! the best matches. If the tenant has an index, the index selects the scrolls to search
//! ([`indexed`]), and an earlier page does so for [`later_pages`]. A question can also be ranked by
//! its [`meaning`].
//!
//! The bytes of a file are never searched. Its name takes their place ([`file_name`]).
//!
//! Results are identified by the rest of their key after the tenant: `phext 0x00 coordinate`.

mod candidates;
mod changed;
mod indexed;
mod indexer;
mod later_pages;
pub(crate) mod link_keys;
mod meaning;
mod vector_copy;

use std::ops::{ControlFlow, Range};
use std::panic::resume_unwind;
use std::thread;

use bytes::Bytes;
use candidates::{Batch, Batches, Candidate, Candidates};
use indexer::Indexer;
pub(crate) use indexer::maintain_index;
use later_pages::Among;
pub(crate) use meaning::embedded_text;
pub use meaning::wrong_dimensions;
use parking_lot::Mutex;
use ranch_platform::host;
use ranch_proto::Coordinate;
use ranch_proto::ids::GroupId;
use ranch_proto::pattern::Pattern;
use ranch_proto::schema::{SearchHit, SearchOrder, SearchReply, SearchScrolls, search_scrolls};
use ranch_proto::scope::Scope;
use ranch_proto::sizes::WHOLE_MAX;
use ranch_search::{
    AnySearch, Case, Hit, Index, Language, Mode, Names, Order, Plan, Ranked, Request, Scan,
    Scanner, Search, Shortlist, cut, json_member,
};

use crate::db::read::view::{View, decode_body};
use crate::db::store::StateStore;
use crate::db::totals::totals_rows::UsageRow;
use crate::error::{ReadError, StateError};
use crate::keys::{self, Bounds, Kind, ScrollKey};
use crate::read::reader::usage_row;
use crate::scrolls::stored_text::StoredText;
use crate::value::BodyRow;

/// Stored bytes from which a second thread saves more time than it takes to start.
const HELP_BYTES_MIN: u64 = 4 << 20;

/// Searches as long as `may_continue` returns true, with up to `helpers` further threads. The
/// tenant and the phext are valid.
pub(crate) fn search(
    store: &StateStore,
    group: GroupId,
    tenant: &str,
    request: &SearchScrolls,
    scope: &Scope,
    helpers: usize,
    may_continue: &(dyn Fn() -> bool + Sync),
) -> Result<SearchReply, ReadError> {
    let query = query(request)?;
    let (cache, key) = (&store.search_indexes, &(group, tenant.to_owned()));
    // The index does not tell in which field a word is.
    let index = cache.get(key).filter(|_| request.field.is_empty());
    let view = View::snapshot(store);
    let usage = usage_row(&view, group, tenant)?;
    let helpers = if usage.storage_bytes >= HELP_BYTES_MIN { helpers } else { 0 };
    let bounds = keys::tenant_bounds(Kind::Body, group, tenant);
    let texts = Texts { view: &view, bounds, field: &request.field };
    let indexer = Indexer { cache, key, texts: &texts, usage };
    // Fall back to a scan after an error of the index. If the database is at fault, the scan
    // reports it.
    let index = index.and_then(|known| {
        indexer.catch_up(known, true).inspect_err(|error| cache.fail(key, error)).ok()?
    });
    let pattern = Some(Pattern::from_wire(&request.pattern)?).filter(|it| *it != Pattern::ALL);
    let searcher = Searcher {
        texts: &texts,
        indexer: &indexer,
        index: index.as_deref().map(|current| &current.index),
        group,
        tenant,
        usage,
        request,
        pattern: pattern.as_ref(),
        scope,
        helpers,
        may_continue,
    };
    let by_words = || searcher.by_words(&query);
    if request.meaning {
        meaning::search(&searcher, &cache.vectors, &query, by_words)
    } else {
        by_words()
    }
}

/// One search in one view of a tenant.
#[derive(Clone, Copy)]
struct Searcher<'a> {
    texts: &'a Texts<'a>,
    indexer: &'a Indexer<'a>,
    index: Option<&'a Index>,
    group: GroupId,
    tenant: &'a str,
    usage: UsageRow,
    request: &'a SearchScrolls,
    /// The request's pattern, unless it selects all scrolls.
    pattern: Option<&'a Pattern>,
    scope: &'a Scope,
    helpers: usize,
    may_continue: &'a (dyn Fn() -> bool + Sync),
}

impl<'a> Searcher<'a> {
    fn by_words(self, query: &Request<'_>) -> Result<SearchReply, ReadError> {
        let Self { texts, may_continue, .. } = self;
        let read = |key: &[u8], range| texts.read(key, range);
        let search_all = |search: &Search| Ok(self.scan(search)?.finish(read)?);
        let search_any =
            |search: &AnySearch| Ok(self.shortlist(search)?.page(read, may_continue)?);
        let plan = Plan::new(query)?.after(&self.request.after)?;
        let page = plan.run::<ReadError>(search_all, search_any)?;
        let hits = page.hits.into_iter().map(|hit| texts.hit(hit)).collect::<Result<_, _>>()?;
        let (next, complete, revision) = (page.next, page.is_complete, self.usage.revision);
        Ok(SearchReply { hits, next, complete, revision, meaning: None })
    }

    fn scan<'s>(self, search: &'s Search) -> Result<Scan<'s>, ReadError>
    where
        'a: 's,
    {
        let helpers = if search.allows_threads() { self.helpers } else { 0 };
        let begin = || search.scan(self.may_continue);
        let scan = |among: Among<'_>| {
            Ok(match among {
                Among::All => match self.indexed_scan(search, helpers) {
                    Some(scan) => scan,
                    None => self.texts.scan(begin, self.candidates(search.start())?, helpers)?,
                },
                Among::Changed(changed) => self.texts.scan(begin, changed, 0)?,
                Among::Ranked(results) => {
                    let mut page: Vec<_> = results.iter().map(Ranked::text).collect();
                    page.sort_unstable();
                    self.texts.scan_page(begin(), page)?
                }
            })
        };
        self.continue_search(search.later_page(), scan, Scan::take_ranking)
    }

    fn shortlist<'s>(self, search: &'s AnySearch) -> Result<Shortlist<'s>, ReadError>
    where
        'a: 's,
    {
        let Self { texts, helpers, may_continue, .. } = self;
        let begin = || search.scan(may_continue);
        let shortlist = |among: Among<'_>| {
            Ok(match among {
                Among::All => match self.indexed_shortlist(search) {
                    Some(shortlist) => shortlist,
                    None => texts.scan(begin, self.candidates(search.start())?, helpers)?.finish(),
                },
                Among::Changed(changed) => texts.scan(begin, changed, 0)?.finish(),
                Among::Ranked(results) => search.shortlist(results),
            })
        };
        self.continue_search(search.later_page(), shortlist, Shortlist::take_ranking)
    }

    fn selects_all(&self) -> bool {
        self.scope.is_all() && self.request.phext.is_empty() && self.pattern.is_none()
    }

    /// Whether the request and the scope of its key select a scroll with this revision.
    fn selects(&self, scroll: &[u8], revision: u64) -> bool {
        let Self { request, pattern, scope, usage, .. } = self;
        self.selects_all()
            || keys::split_scroll_part(scroll).is_ok_and(|(phext, coordinate)| {
                let matches = |pattern| {
                    Coordinate::from_key(coordinate)
                        .is_ok_and(|at| usage.is_selected(pattern, &at, revision))
                };
                (request.phext.is_empty() || phext == request.phext)
                    && scope.contains(phext, coordinate)
                    && pattern.is_none_or(matches)
            })
    }

    fn candidates(self, start: &[u8]) -> Result<Candidates<'a>, ReadError> {
        let Self { texts, group, tenant, usage, request, scope, .. } = self;
        Candidates::new(texts.view, group, tenant, &usage, request, scope, start)
    }
}

fn query(request: &SearchScrolls) -> Result<Request<'_>, ReadError> {
    let case = if request.match_case { Case::Match } else { Case::Ignore };
    let (text, mode) = match &request.query {
        Some(search_scrolls::Query::Words(text)) if request.titles => {
            (text, Mode::AllWithTitles(case))
        }
        Some(search_scrolls::Query::Words(text)) => (text, Mode::All(case)),
        Some(search_scrolls::Query::Regex(text)) => (text, Mode::Regex(case)),
        Some(search_scrolls::Query::Any(text)) => (text, Mode::Any),
        Some(search_scrolls::Query::Auto(text)) => (text, Mode::Auto),
        None => return Err(ReadError::UnknownRequest),
    };
    let language = match request.language.as_str() {
        "" => Language::default(),
        name => Language::parse(name).map_err(|_| ReadError::UnknownRequest)?,
    };
    let order = match request.order() {
        SearchOrder::Rank | SearchOrder::Similarity => Order::Rank,
        SearchOrder::Coordinate => Order::Coordinate,
        SearchOrder::Newest => Order::Newest,
    };
    let names: Names = if request.field.is_empty() { name } else { |_| String::new() };
    let (is_prefix, limit) = (request.prefix, request.limit as usize);
    Ok(Request { text, mode, language, is_prefix, order, limit, names })
}

/// The phext and the path of the scroll with this key. Numeric coordinates have no words.
fn name(key: &[u8]) -> String {
    let Ok((phext, coordinate)) = keys::split_scroll_part(key) else { return String::new() };
    match Coordinate::from_key(coordinate) {
        Ok(coordinate) if !coordinate.is_numeric() => format!("{phext}/{coordinate}"),
        _ => format!("{phext}/"),
    }
}

/// What is searched of the file with this key: the last part of its path.
fn file_name(key: &[u8]) -> Vec<u8> {
    name(key).rsplit('/').next().unwrap_or_default().into()
}

/// The texts of a tenant.
struct Texts<'a> {
    view: &'a View<'a>,
    /// The tenant's body rows.
    bounds: Bounds,
    /// The member of JSON objects that is searched instead of the whole text; empty for whole
    /// texts.
    field: &'a str,
}

impl Texts<'_> {
    /// Searches scrolls on this thread and up to `helpers` further ones.
    fn scan<S: Scanner>(
        &self,
        begin: impl Fn() -> S + Sync,
        candidates: impl Batches,
        helpers: usize,
    ) -> Result<S, StateError> {
        // A simulation uses no helpers, because it could not repeat how the threads divide the
        // scrolls.
        let helpers = if host::simulator().is_some() { 0 } else { helpers };
        let candidates = Mutex::new(candidates);
        let run = || self.search(begin(), &candidates);
        thread::scope(|scope| {
            let start =
                |_| thread::Builder::new().name("search".into()).spawn_scoped(scope, run).ok();
            let helpers: Vec<_> = (0..helpers).map_while(start).collect();
            let mut scan = run()?;
            for helper in helpers {
                scan.merge(helper.join().unwrap_or_else(|panic| resume_unwind(panic))?);
            }
            Ok(scan)
        })
    }

    fn search<S: Scanner>(
        &self,
        mut scan: S,
        candidates: &Mutex<impl Batches>,
    ) -> Result<S, StateError> {
        let mut rows = self.view.rows(self.bounds.clone());
        let mut batch = Batch::default();
        while candidates.lock().fill(&mut batch)? {
            // Whether the current row is that of the previous candidate.
            let mut is_at_previous = false;
            for Candidate { key, revision, text, is_next } in &batch.scrolls {
                let flow = if let Some(text) = text {
                    is_at_previous = false;
                    scan.text(key, *revision, self.searched(text))
                } else if !scan.needs(*revision) {
                    is_at_previous = false;
                    scan.skip(key, 1)
                } else {
                    if is_at_previous && *is_next {
                        rows.next();
                    } else {
                        rows.seek(self.body_key(key));
                    }
                    is_at_previous = true;
                    let row = rows.item().filter(|(found, _)| self.is_body(found, key));
                    let Some((_, row)) = row else {
                        rows.status().map_err(StateError::engine("read rows"))?;
                        return Err(StateError::IncompleteScroll);
                    };
                    self.search_text(&mut scan, key, *revision, decode_body(row)?)?
                };
                if flow.is_break() {
                    candidates.lock().stop();
                    return Ok(scan);
                }
            }
            if batch.passed_over > 0 && scan.skip(&batch.last, batch.passed_over).is_break() {
                candidates.lock().stop();
                return Ok(scan);
            }
        }
        Ok(scan)
    }

    /// Searches the text of a scroll, given its body row.
    fn search_text(
        &self,
        scan: &mut impl Scanner,
        key: &[u8],
        revision: u64,
        body: BodyRow<'_>,
    ) -> Result<ControlFlow<()>, StateError> {
        let (header, rows) = match body {
            BodyRow::Whole(header, _) | BodyRow::InParts(header, _) if header.is_file => {
                return Ok(scan.text(key, revision, self.searched(&file_name(key))));
            }
            BodyRow::Whole(_, text) => return Ok(scan.text(key, revision, self.searched(text))),
            BodyRow::InParts(header, rows) => (header, rows),
        };
        let body_key = self.body_key(key);
        let text = StoredText::new(&body_key, rows, header.length);
        if u64::from(header.length) <= WHOLE_MAX {
            return Ok(scan.text(key, revision, self.searched(&text.read_all(self.view)?)));
        }
        scan.large_text(key, revision, |range| text.read(self.view, range))
    }

    /// The part of a text of at most [`WHOLE_MAX`] bytes that is searched.
    fn searched<'t>(&self, text: &'t [u8]) -> &'t [u8] {
        if self.field.is_empty() { text } else { json_member(text, self.field) }
    }

    fn is_body(&self, found: &[u8], key: &[u8]) -> bool {
        found.get(self.bounds.0.len()..) == Some(key)
    }

    fn body_key(&self, key: &[u8]) -> Vec<u8> {
        [self.bounds.0.as_slice(), key].concat()
    }

    /// A range of a text, clamped to the text's length.
    fn read(&self, key: &[u8], range: Range<u64>) -> Result<Vec<u8>, StateError> {
        let (scroll, key) = (key, self.body_key(key));
        let row = self.view.get(&key)?.ok_or(StateError::IncompleteScroll)?;
        match decode_body(&row)? {
            BodyRow::Whole(header, _) | BodyRow::InParts(header, _) if header.is_file => {
                Ok(cut(self.searched(&file_name(scroll)), &range).to_vec())
            }
            BodyRow::Whole(_, text) => Ok(cut(self.searched(text), &range).to_vec()),
            BodyRow::InParts(header, rows) => {
                let text = StoredText::new(&key, rows, header.length);
                if self.field.is_empty() || u64::from(header.length) > WHOLE_MAX {
                    return text.read(self.view, range);
                }
                Ok(cut(self.searched(&text.read_all(self.view)?), &range).to_vec())
            }
        }
    }

    fn hit(&self, hit: Hit) -> Result<SearchHit, StateError> {
        let key = self.body_key(&hit.key);
        let ScrollKey { phext, coordinate, .. } =
            keys::read_scroll(&key).map_err(|source| StateError::Key { what: "scroll", source })?;
        let mut header_key = key.clone();
        keys::set_kind(&mut header_key, Kind::Header);
        let header = self.view.header(&header_key)?.ok_or(StateError::IncompleteScroll)?;
        Ok(SearchHit {
            modified_ms: Some(header.modified_ms),
            phext: phext.to_owned(),
            coordinate: Bytes::copy_from_slice(coordinate),
            revision: hit.revision,
            score: hit.score,
            offset: hit.offset,
            parts: hit.parts,
            partial: !hit.matches_all,
            media_type: self.view.media_type(&key, header.is_file)?,
            by_meaning: false,
            similarity: None,
            passage: None,
        })
    }
}

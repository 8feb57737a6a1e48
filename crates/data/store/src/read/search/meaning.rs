//! Searches by meaning: compares the vector of a query with those of all searched scrolls.
//!
//! Vectors follow their scrolls with a delay. So a vector counts only if its scroll exists, and
//! either has not changed since it was embedded or still has the passage.
//!
//! A vector also counts only for the model that made it.

use std::collections::BTreeSet;
use std::ops::Range;
use std::panic::resume_unwind;
use std::thread;

use ranch_platform::host;
use ranch_proto::schema::{
    self, ListChanges, MeaningStatus, QueryVector, SearchHit, SearchOrder, SearchReply, VectorState,
};
use ranch_search::{
    AnySearch, Closest, Corpus, CursorError, EMBEDDED_BYTES_MAX, MeaningHit, MeaningPage,
    MeaningSearch, Neighbour, Neighbours, Request, Shortlist, SimilaritySearch, Vector, passages,
};

use super::{Searcher, Texts, vector_copy};
use crate::db::caches::packed_rows::{PackedReader, Visit};
use crate::db::caches::search_index_cache::IndexingError;
use crate::db::caches::vector_copies::{VectorCopies, VectorCopy, VectorVersion};
use crate::error::{ReadError, StateError};
use crate::history::change_log::ChangeLog;
use crate::history::change_rows::ChangeRow;
use crate::keys::{self, Kind};
use crate::read::changes;
use crate::scrolls::vector_rows::{
    VectorRows, decode_vector, hash_of, passage_id, path_of, split_key,
};

/// Vectors from which a second thread and a packed copy are worth their cost.
const MANY_PASSAGES: u64 = 4_096;
/// Vectors between two checks of the time, which take up to a millisecond.
const ROWS_PER_CHECK: u32 = 2_048;
/// Number of scrolls without vectors up to which they are counted exactly.
const PENDING_MAX: u32 = 1_000;
/// Maximum rejected passages that a search looks at.
const REJECTED_MAX: u32 = 10_000;

/// The beginning of a scroll that is split into passages; empty for a file or no scroll.
pub(crate) fn embedded_text(rows: VectorRows<'_>, scroll: &[u8]) -> Result<Vec<u8>, StateError> {
    if rows.header(scroll)?.is_none_or(|header| header.is_file) {
        return Ok(Vec::new());
    }
    let bounds = keys::tenant_bounds(Kind::Body, rows.group, rows.tenant);
    Texts { view: rows.view, bounds, field: "" }.read(scroll, 0..EMBEDDED_BYTES_MAX)
}

/// Makes a page by meaning. Without a vector for the query, `by_words` makes it.
pub(super) fn search(
    searcher: &Searcher<'_>,
    copies: &VectorCopies,
    query: &Request<'_>,
    by_words: impl FnOnce() -> Result<SearchReply, ReadError>,
) -> Result<SearchReply, ReadError> {
    let Searcher { request, texts, group, tenant, .. } = *searcher;
    let rows = VectorRows { view: texts.view, group, tenant };
    let QueryVector { model, vector, rules } = request.query_vector.clone().unwrap_or_default();
    let mut state = rows.state()?;
    if state.model != model {
        (state.embedded, state.dimensions) = (0, 0);
    }
    if rules != 0 && rules != state.rules {
        state.reviewed = Some(0);
    }
    let is_by_similarity = request.order() == SearchOrder::Similarity;
    let continued = SimilaritySearch::is_cursor(&request.after);
    let continued =
        continued.then(|| SimilaritySearch::after(query, &request.after)).transpose()?;
    let vector = match continued.as_ref().map(SimilaritySearch::question) {
        Some((earlier, _)) if earlier != model => return Err(CursorError::OtherQuery.into()),
        Some((_, vector)) => vector.to_vec().into(),
        None => vector,
    };
    let (mut question, stored) = (Vector::decode(&vector), state.dimensions as usize);
    let unusable = question.take_if(|it| stored > 0 && it.dimensions() != stored);
    let scrolls = Scrolls { searcher: *searcher, copies, rows, model, question, state };
    let mut status = scrolls.status()?;
    if let Some(unusable) = unusable {
        status.error = wrong_dimensions(unusable.dimensions(), stored);
    }
    let page = match (continued, question) {
        _ if MeaningSearch::is_cursor(&request.after) => {
            Some(MeaningSearch::after(query, &request.after)?.later_page(&scrolls)?)
        }
        (Some(search), Some(question)) => Some(scrolls.by_similarity(search, question)?),
        (_, None) => None,
        _ if !request.after.is_empty() => None,
        (_, Some(question)) if is_by_similarity => {
            Some(scrolls.by_similarity(SimilaritySearch::new(query, model, &vector), question)?)
        }
        (_, Some(question)) => {
            MeaningSearch::new(query).map(|it| scrolls.first_page(it, question)).transpose()?
        }
    };
    status.used = page.is_some();
    let reply = page.map_or_else(by_words, |page| scrolls.reply(page))?;
    Ok(SearchReply { meaning: Some(status), ..reply })
}

/// Describes vectors that cannot be compared with the stored ones.
pub fn wrong_dimensions(found: usize, stored: usize) -> String {
    format!(
        "the model returns vectors with {found} dimensions instead of {stored}; another model \
         needs another name in [embeddings] model"
    )
}

/// The scrolls that a request selects, with their vectors.
struct Scrolls<'a> {
    searcher: Searcher<'a>,
    copies: &'a VectorCopies,
    rows: VectorRows<'a>,
    model: u64,
    /// `None` if the model has returned no usable vector.
    question: Option<Vector<'a>>,
    state: VectorState,
}

impl Scrolls<'_> {
    fn first_page(
        &self,
        search: MeaningSearch,
        query: Vector<'_>,
    ) -> Result<MeaningPage, ReadError> {
        let minimum = self.searcher.request.min_similarity;
        let scan = || self.neighbours(query, MeaningSearch::neighbours());
        let needs_help = self.state.passages >= MANY_PASSAGES && host::simulator().is_none();
        thread::scope(|scope| {
            let start =
                || thread::Builder::new().name("search".into()).spawn_scoped(scope, scan).ok();
            if let Some(helper) = (needs_help && self.searcher.helpers > 0).then(start).flatten() {
                let join = || helper.join().unwrap_or_else(|panic| resume_unwind(panic));
                return search.first_page(self, query, minimum, join);
            }
            // The search for words comes last, because a later page can continue it.
            let neighbours = scan();
            search.first_page(self, query, minimum, || neighbours)
        })
    }

    fn by_similarity(
        &self,
        search: SimilaritySearch,
        query: Vector<'_>,
    ) -> Result<MeaningPage, ReadError> {
        let found =
            self.neighbours(query, search.neighbours(self.searcher.request.min_similarity))?;
        search.page(self, found)
    }

    /// Compares all vectors, as long as there is time, and fills the collection `empty`.
    fn neighbours(&self, query: Vector<'_>, empty: Neighbours) -> Result<Neighbours, ReadError> {
        let VectorRows { view, group, tenant } = self.rows;
        let mut rows = view.rows(keys::tenant_bounds(Kind::Vector, group, tenant));
        let mut database = |start: &[u8], visit: Visit<'_>| -> Result<(), StateError> {
            rows.seek(start);
            while let Some((key, row)) = rows.item()
                && visit(key, row)?
            {
                rows.next();
            }
            rows.status().map_err(StateError::engine("read rows"))
        };
        let (generation, sequence) = (self.searcher.usage.generation, self.state.sequence);
        let key = &(group, tenant.to_owned());
        if self.state.passages >= MANY_PASSAGES
            && let Some(VectorCopy { rows: Some(packed), changed, .. }) =
                self.copies.get(key, VectorVersion { generation, sequence })
        {
            let mut copy = PackedReader::new(&packed);
            let found = self.compare::<IndexingError>(query, empty.clone(), |start, visit| {
                vector_copy::scan((&mut copy, &changed), &mut database, start, visit)
            });
            match found {
                Ok(found) => return Ok(found),
                Err(IndexingError::Read(error)) => return Err(error),
                Err(IndexingError::State(error)) => return Err(error.into()),
                Err(error) => self.copies.fail(key, &error),
            }
        }
        self.compare::<ReadError>(query, empty, |start, visit| Ok(database(start, visit)?))
    }

    /// `scan` visits the rows of vectors from a key on.
    fn compare<E: From<ReadError> + From<StateError>>(
        &self,
        query: Vector<'_>,
        mut found: Neighbours,
        mut scan: impl FnMut(&[u8], Visit<'_>) -> Result<(), E>,
    ) -> Result<Neighbours, E> {
        let scroll_at =
            keys::tenant_bounds(Kind::Vector, self.rows.group, self.rows.tenant).0.len();
        let (mut scroll, mut is_selected, mut similarities) = (Vec::new(), false, Vec::new());
        let mut visited = 0_u32;
        for (mut low, mut high) in self.searcher.candidates(&[])?.into_ranges() {
            keys::set_kind(&mut low, Kind::Vector);
            keys::set_kind(&mut high, Kind::Vector);
            scan(&low, &mut |key, row| {
                let (owner, id) = split_key(key)?;
                if owner >= high.as_slice() {
                    return Ok(false);
                }
                if owner[scroll_at..] != scroll {
                    self.offer(&scroll, &mut similarities, &mut found)?;
                    owner[scroll_at..].clone_into(&mut scroll);
                    is_selected = self.searcher.selects(&scroll, u64::MAX);
                }
                if is_selected
                    && let Some(hash) = hash_of(id, self.model)
                    && let Some(vector) = Vector::decode(decode_vector(row)?)
                    && let Some(similarity) = vector.similarity(query)
                {
                    similarities.push((similarity, hash));
                }
                visited += 1;
                found.is_partial = visited.is_multiple_of(ROWS_PER_CHECK) && !self.may_continue();
                Ok(!found.is_partial)
            })?;
            if found.is_partial {
                break;
            }
        }
        self.offer(&scroll, &mut similarities, &mut found)?;
        Ok(found)
    }

    /// Adds a scroll to the best ones if it belongs there. Empties `similarities`.
    fn offer(
        &self,
        scroll: &[u8],
        similarities: &mut Vec<(f32, u128)>,
        best: &mut Neighbours,
    ) -> Result<(), StateError> {
        if similarities.iter().any(|(similarity, _)| best.wants(*similarity))
            && let Some(found) = self.neighbour(scroll, similarities)?
        {
            best.add(found);
        }
        similarities.clear();
        Ok(())
    }

    /// A scroll with the closest of these passages that it still has.
    fn neighbour(
        &self,
        scroll: &[u8],
        similarities: &mut Vec<(f32, u128)>,
    ) -> Result<Option<Neighbour>, StateError> {
        let header = if similarities.is_empty() { None } else { self.rows.header(scroll)? };
        let Some(revision) = header.map(|header| header.revision) else { return Ok(None) };
        let mut has_choice = similarities.len() > 1;
        if revision > self.state.embedded {
            // An early vector would show that a scroll outside the scope has the same passage.
            if !self.searcher.scope.is_all() {
                return Ok(None);
            }
            // Reading many long texts must not take the search beyond its time.
            let text = if self.may_continue() { embedded_text(self.rows, scroll)? } else { vec![] };
            let (passages, path) = (passages(&text), path_of(scroll));
            // Vectors from before cluster version 6 have the hashes of their texts.
            let mut hashes: Vec<_> =
                passages.iter().flat_map(|it| [it.input_hash(&path), it.hash()]).collect();
            hashes.sort_unstable();
            similarities.retain(|(_, hash)| hashes.binary_search(hash).is_ok());
            has_choice = passages.len() > 1;
        }
        let closest = similarities.iter().max_by(|one, other| one.0.total_cmp(&other.0));
        Ok(closest.filter(|_| self.searcher.selects(scroll, revision)).map(
            |&(similarity, hash)| {
                let closest = Closest { similarity, hash, has_choice };
                Neighbour { key: scroll.to_vec(), revision, closest }
            },
        ))
    }

    /// Counts the selected scrolls that lack vectors.
    fn status(&self) -> Result<MeaningStatus, ReadError> {
        let (mut rejected, mut visited) = (BTreeSet::new(), 0);
        self.rows.for_each_rejected(self.model, &[], |_, scroll| {
            if self.searcher.selects(scroll, u64::MAX)
                && !rejected.contains(scroll)
                && self.rows.header(scroll)?.is_some_and(|it| it.revision <= self.state.embedded)
            {
                rejected.insert(scroll.to_vec());
            }
            visited += 1;
            Ok(visited < REJECTED_MAX && rejected.len() < PENDING_MAX as usize)
        })?;
        let describe = |scroll: &Vec<u8>| {
            format!("the model rejects a passage of {}; it is tried again later", path_of(scroll))
        };
        let error = rejected.first().map_or_default(describe);
        let (pending, rejected) = (self.pending()?, rejected.len() as u64);
        Ok(MeaningStatus { used: false, pending, error, rejected })
    }

    /// The number of selected scrolls that have changed since they were embedded, or that wait for
    /// their review.
    fn pending(&self) -> Result<u64, ReadError> {
        let Searcher { request, scope, usage, group, tenant, .. } = self.searcher;
        let after = self.state.embedded.min(self.state.reviewed.unwrap_or(u64::MAX));
        if after >= usage.revision {
            return Ok(0);
        }
        let list = ListChanges {
            after,
            deletions_after: usage.revision,
            limit: PENDING_MAX,
            phext: request.phext.clone(),
            pattern: request.pattern.clone(),
            ..ListChanges::default()
        };
        let page = match changes::page(self.rows.view, group, tenant, &list, false, scope) {
            Err(ReadError::NotPrepared) => schema::ChangesReply::default(),
            page => page?,
        };
        // Each further revision may be that of another scroll.
        let pending = page.changes.len() as u64 + (usage.revision - page.complete_to);
        Ok(if scope.is_all() { pending.min(usage.scrolls) } else { pending })
    }

    fn reply(&self, page: MeaningPage) -> Result<SearchReply, ReadError> {
        let hit = |MeaningHit { hit, by_meaning, similarity, passage }| {
            let hit = self.searcher.texts.hit(hit)?;
            let passage = passage.filter(|_| !hit.is_file()).map(|passage| schema::Passage {
                start: passage.range.start,
                end: passage.range.end,
                heading: passage.heading,
            });
            Ok(SearchHit { by_meaning, similarity, passage, ..hit })
        };
        let hits = page.hits.into_iter().map(hit).collect::<Result<_, StateError>>()?;
        let (next, complete, revision) =
            (page.next, page.is_complete, self.searcher.usage.revision);
        Ok(SearchReply { hits, next, complete, revision, meaning: None })
    }
}

impl Corpus for Scrolls<'_> {
    type Error = ReadError;

    fn shortlist<'s>(&'s self, search: &'s AnySearch) -> Result<Shortlist<'s>, ReadError> {
        self.searcher.shortlist(search)
    }

    fn read(&self, key: &[u8], range: Range<u64>) -> Result<Vec<u8>, ReadError> {
        Ok(self.searcher.texts.read(key, range)?)
    }

    fn key_of(&self, revision: u64) -> Result<Option<Vec<u8>>, ReadError> {
        let VectorRows { view, group, tenant } = self.rows;
        let Some((change, _)) = ChangeLog::new(view, group, tenant).load(revision)? else {
            return Ok(None);
        };
        let scroll = ChangeRow::decode(&change)?.scroll;
        let is_current = self.rows.header(scroll)?.is_some_and(|it| it.revision == revision);
        Ok((is_current && self.searcher.selects(scroll, revision)).then(|| scroll.to_vec()))
    }

    fn closest(&self, key: &[u8]) -> Result<Option<Closest>, ReadError> {
        let Some(question) = self.question else { return Ok(None) };
        let mut similarities = Vec::new();
        self.rows.for_each(key, |id, vector| {
            let similarity = Vector::decode(vector).and_then(|it| it.similarity(question));
            similarities.extend(similarity.zip(hash_of(id, self.model)));
        })?;
        Ok(self.neighbour(key, &mut similarities)?.map(|found| found.closest))
    }

    fn vector(&self, key: &[u8], closest: Closest) -> Result<Vec<u8>, ReadError> {
        Ok(self.rows.get(key, &passage_id(self.model, closest.hash))?.unwrap_or_default())
    }

    fn may_continue(&self) -> bool {
        (self.searcher.may_continue)()
    }
}

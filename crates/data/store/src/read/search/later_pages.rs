//! Makes later pages of a search from the [`Ranking`] that an earlier page has left.
//!
//! The texts that have changed meanwhile are searched again, so a ranking changes no result. A node
//! without the ranking, such as a new leader, searches all texts once more.

use prost::Message;
use ranch_proto::schema::SearchScrolls;
use ranch_search::{LaterPage, Ranked, Ranking, SelectedText};

use super::Searcher;
use super::indexed::SelectedBatches;
use crate::db::caches::rankings::RankingId;
use crate::error::ReadError;

/// The texts in which results are looked for.
pub(super) enum Among<'a> {
    /// All that the request selects.
    All,
    Changed(SelectedBatches<std::vec::IntoIter<SelectedText<'a>>>),
    /// Those that a ranking has for the page, in the order of the results.
    Ranked(&'a [Ranked]),
}

impl Searcher<'_> {
    /// Calls `search` for as few texts as possible, and returns what it finds for the page.
    pub(super) fn continue_search<T>(
        self,
        page: Option<LaterPage>,
        search: impl Fn(Among<'_>) -> Result<T, ReadError>,
        take_ranking: fn(&mut T) -> Option<Ranking>,
    ) -> Result<T, ReadError> {
        let Some(page) = page else { return search(Among::All) };
        let id = self.ranking_id(&page);
        let rank = |among: Among<'_>| take_ranking(&mut search(among).ok()?);
        let mut ranking = self.current_ranking(&id, rank);
        let results = ranking.as_ref().and_then(|it| it.page(&page));
        // After any error, search all texts. If the database is at fault, that search reports it.
        let found = if let Some(Ok(found)) = results.map(|it| search(Among::Ranked(it))) {
            found
        } else {
            drop(ranking);
            let mut found = search(Among::All)?;
            ranking = take_ranking(&mut found);
            found
        };
        if let Some(ranking) = ranking.filter(|it| it.continues(&page, self.request.limit as usize))
        {
            self.indexer.cache.keep_ranking(id, ranking, &self.usage);
        }
        Ok(found)
    }

    fn ranking_id(self, page: &LaterPage) -> RankingId {
        let (after, query_vector) = (String::new(), None);
        let request =
            SearchScrolls { limit: 0, time_ms: 0, after, query_vector, ..self.request.clone() };
        let search = [&request.encode_length_delimited_to_vec()[..], &page.series].concat();
        let (tenant, scope) = (self.indexer.key.clone(), self.scope.clone());
        RankingId { search: blake3::hash(&search), tenant, scope }
    }

    /// The kept ranking as of the view, unless that takes too long.
    fn current_ranking(
        self,
        id: &RankingId,
        rank: impl FnOnce(Among<'_>) -> Option<Ranking>,
    ) -> Option<Ranking> {
        let (ranking, usage) = self.indexer.cache.rankings.take(id)?;
        let changed =
            self.indexer.changed_since(&usage, self.indexer.search_changes_max()).ok()??;
        if changed.is_empty() {
            return Some(ranking);
        }
        let selected = changed.iter().filter(|it| self.selects(&it.key, it.revision));
        let written = selected.filter_map(|it| {
            Some(SelectedText { key: &it.key, revision: it.revision, bytes: it.bytes? })
        });
        let found =
            rank(Among::Changed(SelectedBatches(Some(Vec::from_iter(written).into_iter()))))?;
        let is_changed = |key: &[u8]| changed.binary_search_by(|it| it.key[..].cmp(key)).is_ok();
        Some(ranking.updated(is_changed, found))
    }
}

//! Finds out where synced scrolls have gone. The changes of a tenant show a move as a deletion and
//! a write, and a later write at the old path hides even that.
//!
//! A change of a file goes only to the scroll whose [history](super::lineage) leads to the synced
//! version. If the history no longer reaches that version and shows no move, the path decides.
//!
//! The search is bounded. If it ends before it has found a moved scroll, the edit is a conflict.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use super::Steps;
use super::folders::paths_of;
use super::lineage::{departures, read_history, stays};
use super::synced_folder::SyncedFolder;
use super::tenant::Tenant;
use crate::batches::batches;
use crate::error::SyncError;
use crate::local::Local;
use crate::plan::{Action, Origin, Traces};
use crate::remote::Remote;
use crate::trees::{Digest, Place, Row, Synced, Trees};
use crate::{names, own_data};

/// Maximum histories that one search reads without finding what it wants. Each is a request.
const MISSES_MAX: usize = 200;

/// Pairs the synced versions whose scrolls may have left their paths with changed scrolls.
#[derive(Default)]
struct Search<'a> {
    /// The rows that have no partner yet.
    gone: BTreeMap<&'a str, Row>,
    changed: BTreeMap<&'a str, Row>,
    /// Where the scrolls of the `gone` rows have been.
    places: BTreeMap<Place, &'a str>,
    /// The changed scrolls whose histories were read.
    examined: HashSet<&'a str>,
    /// The scrolls that have only been moved away and back.
    returned: Vec<(&'a str, Place)>,
    traces: Traces,
}

/// Traces the scrolls that the steps concern.
pub async fn trace(
    folder: &mut SyncedFolder<impl Local>,
    tenant: &mut Tenant<impl Remote>,
    steps: &Steps,
) -> Result<Traces, SyncError> {
    let mut search = Search::default();
    let sources = steps.iter().filter_map(|(action, _)| action.source());
    for path in steps.iter().map(|(_, path)| path.as_str()).chain(sources) {
        search.check(&mut tenant.remote, path, folder.row(path)).await?;
    }
    for &(path, place) in &search.returned {
        // A move is no write, so it does not beat a deletion.
        let moved = |it: Synced| Synced { revision: 0, before_move: Some(place), ..it };
        folder.state.trees.update(path, |row| row.synced = row.synced.map(moved));
    }
    if !search.gone.is_empty() {
        search.add_changed(&folder.state.trees, steps);
        // Changed files come first, so that a twin without a change does not take their scrolls.
        let missed = search.follow_moves(tenant, Row::has_local_change, |_| true).await?;
        search.follow_departures(&mut tenant.remote, missed).await?;
        match_contents(folder, tenant, &mut search).await?;
        search.follow_moves(tenant, |_| true, is_new).await?;
    }
    Ok(search.traces)
}

fn is_new(row: &Row) -> bool {
    row.local.is_none() && row.synced.is_none()
}

impl<'a> Search<'a> {
    /// Adds a row to the search if its scroll is gone, or if a change of its file is at stake and
    /// the scroll may be another one.
    async fn check(
        &mut self,
        remote: &mut impl Remote,
        path: &'a str,
        row: Row,
    ) -> Result<(), SyncError> {
        let synced = row.synced.filter(|it| !it.is_suspended && row.has_remote_change());
        let Some(synced) = synced else { return Ok(()) };
        let place = synced.place(path);
        if let Some(scroll) = row.remote {
            let Some(place) = place.filter(|_| row.has_local_change()) else { return Ok(()) };
            let history = read_history(remote, path, scroll.revision).await?;
            let stays = stays(&history, path, scroll.revision);
            if stays.iter().any(|stay| stay.is_unwritten_since(place)) {
                self.returned.push((path, place));
            }
            if stays.iter().any(|stay| stay.certain().contains(&place)) {
                return Ok(());
            }
            if !stays.iter().any(|stay| stay.possible().contains(&place)) {
                self.traces.replaced.insert(path.to_owned());
            }
        }
        if row.is_revert_own.is_some() && row.has_local_change() {
            // Only this history connects the paths of a move that a revert has taken back.
            let history = remote.history(path).await?.unwrap_or_default();
            let earlier = stays(&history, path, synced.revision).into_iter().skip(1);
            self.places.extend(earlier.map(|stay| (stay.end(), path)));
        }
        self.places.extend(place.map(|place| (place, path)));
        self.gone.insert(path, row);
        Ok(())
    }

    fn add_changed(&mut self, trees: &Trees, steps: &'a Steps) {
        // Another scroll may also have moved to the old path of a renamed file.
        let sources = steps.iter().filter_map(|(action, _)| action.source());
        let taken = sources.filter(|it| self.traces.replaced.contains(*it));
        // The contents of these files must be checked, even after a move.
        let paths = paths_of(steps, &Action::Download).chain(taken).filter(|path| {
            own_data::marker_named(names::file_name(path)).is_none()
                && names::gitignore_folder(path).is_none()
        });
        self.changed.extend(paths.map(|path| (path, trees.get(path))));
    }

    fn pair(&mut self, from: &str, to: &str, revision: u64, place: Option<Place>) {
        if self.gone.remove(from).is_some_and(|row| row.remote.is_some()) {
            self.traces.replaced.insert(from.to_owned());
        }
        self.changed.remove(to);
        self.traces.lost.remove(from);
        self.traces
            .origins
            .insert(to.to_owned(), Origin { path: from.to_owned(), revision, place });
    }

    /// Reads the histories of some changed scrolls, until the wanted rows have their partners.
    /// If it gives up, it returns the rows that still lack one.
    async fn follow_moves(
        &mut self,
        Tenant { remote, hints, .. }: &mut Tenant<impl Remote>,
        is_wanted: fn(&Row) -> bool,
        is_candidate: fn(&Row) -> bool,
    ) -> Result<BTreeSet<&'a str>, SyncError> {
        let wanted = self.gone.iter().filter(|(_, row)| is_wanted(row));
        let mut wanted: BTreeSet<_> = wanted.map(|(path, _)| *path).collect();
        let file_names: HashSet<_> = wanted.iter().map(|path| names::file_name(path)).collect();
        let candidates = self.changed.iter().filter(|(_, row)| is_candidate(row));
        let mut candidates: Vec<_> = candidates.map(|(path, row)| (*path, *row)).collect();
        candidates.sort_by_cached_key(|(to, row)| {
            let signs = [file_names.contains(names::file_name(to)), hints.is_target_of_move(to)];
            (!signs.contains(&true), !is_new(row), !signs[0])
        });
        let mut misses = 0;
        for (to, row) in candidates {
            if wanted.is_empty() || misses == MISSES_MAX {
                return Ok(wanted);
            }
            if self.examined.insert(to) {
                let from = self.find_source(remote, to, row.remote_revision()).await?;
                misses += usize::from(!from.is_some_and(|from| wanted.remove(from)));
            }
        }
        Ok(BTreeSet::new())
    }

    /// Asks the old paths' own histories where their scrolls have gone. That finds a scroll which
    /// is unchanged since its move. The others are lost, unless they were only deleted.
    async fn follow_departures(
        &mut self,
        remote: &mut impl Remote,
        paths: BTreeSet<&'a str>,
    ) -> Result<(), SyncError> {
        let by_revision: HashMap<_, _> =
            self.changed.iter().map(|(path, row)| (row.remote_revision(), *path)).collect();
        for from in paths {
            let Some(synced) = self.gone.get(from).and_then(|row| row.synced) else { continue };
            let history = remote.history(from).await?.unwrap_or_default();
            let departures: Vec<_> = departures(&history, from, synced.revision).collect();
            if departures.is_empty() || departures.iter().any(Option::is_some) {
                self.traces.lost.insert(from.to_owned());
            }
            for revision in departures.into_iter().flatten() {
                if let Some(&to) = by_revision.get(&revision)
                    && self.examined.insert(to)
                {
                    self.find_source(remote, to, revision).await?;
                }
            }
        }
        Ok(())
    }

    /// Pairs a scroll with the row from whose synced version it descends, and returns that path.
    async fn find_source(
        &mut self,
        remote: &mut impl Remote,
        to: &str,
        revision: u64,
    ) -> Result<Option<&'a str>, SyncError> {
        let history = read_history(remote, to, revision).await?;
        for stay in stays(&history, to, revision) {
            let mut known = self.places.range(stay.possible()).rev();
            let found = known.find(|(_, from)| **from != to && self.gone.contains_key(*from));
            if let Some((&place, &from)) = found {
                if !stay.certain().contains(&place) {
                    self.traces.doubtful.insert(to.to_owned());
                }
                let revision = if stay.is_unwritten_since(place) { revision } else { 0 };
                self.pair(from, to, revision, Some(place));
                return Ok(Some(from));
            }
        }
        Ok(None)
    }
}

/// For a file without an edit, equal contents are proof enough. They show in the hint of a new
/// scroll. Small scrolls without a hint are read, many in each request.
async fn match_contents<R: Remote>(
    folder: &mut SyncedFolder<impl Local>,
    tenant: &mut Tenant<R>,
    search: &mut Search<'_>,
) -> Result<(), SyncError> {
    let unedited = search.gone.iter().rev().filter(|(_, row)| !row.has_local_change());
    let files: Vec<_> = unedited.map(|(path, row)| (*path, *row)).collect();
    let size_of = |row: &Row| row.local.unwrap_or_default().size;
    let mut sizes: BTreeSet<_> = files.iter().map(|(_, row)| size_of(row)).collect();
    // All empty files look alike, so only the history shows where one has gone.
    sizes.remove(&0);
    let (mut hinted, mut unknown) = (Vec::new(), Vec::new());
    let new = search.changed.iter().filter(|(_, row)| is_new(row));
    let new = new.filter_map(|(path, row)| Some((*path, row.remote?)));
    for (path, scroll) in new.filter(|(_, scroll)| sizes.contains(&scroll.size)) {
        match tenant.hints.get(path, scroll) {
            Some(hint) => hinted.push((path, scroll, hint)),
            None if scroll.size <= R::SIZES.batched => unknown.push((path, scroll)),
            None => {}
        }
    }
    let hinted_sizes: BTreeSet<_> = hinted.iter().map(|(_, scroll, _)| scroll.size).collect();
    let (mut sources, mut digests) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::new());
    for (path, row) in &files {
        sources.entry(row.local.unwrap_or_default().digest).or_default().push((*path, row));
        if hinted_sizes.contains(&size_of(row))
            && let Ok((_, contents)) = folder.read_scanned(path)
        {
            digests.insert(contents.checksum, contents.digest);
        }
    }
    let mut pair = |to: &str, digest: Digest, revision: u64, is_executable: bool| {
        if let Some((from, row)) = sources.get_mut(&digest).and_then(Vec::pop) {
            // Without a revision, the next round compares the scroll and finds its new bit.
            let is_same = row.synced.is_some_and(|it| it.is_executable == is_executable);
            search.pair(from, to, if is_same { revision } else { 0 }, None);
        }
    };
    for (to, scroll, hint) in hinted {
        if let Some(digest) = digests.get(&hint.checksum) {
            pair(to, *digest, scroll.revision, hint.is_executable);
        }
    }
    for batch in batches(&unknown, |(_, scroll)| scroll.size) {
        for ((to, _), scroll) in batch.iter().zip(tenant.remote.read(batch).await?) {
            if let Some(scroll) = scroll.ok().filter(|scroll| scroll.ttl_s.is_none()) {
                let is_executable = scroll.attributes.executable == Some(true);
                pair(to, Digest::of(&scroll.contents), scroll.revision, is_executable);
            }
        }
    }
    Ok(())
}

//! Recognizes moved scrolls. The changes of a tenant show a move as a deletion and a write.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use super::Steps;
use super::folders::paths_of;
use super::synced_folder::SyncedFolder;
use super::tenant::Tenant;
use crate::batches::batches;
use crate::error::SyncError;
use crate::local::Local;
use crate::plan::{Action, Origin};
use crate::remote::{Remote, Version};
use crate::trees::{Digest, RemoteFile, Row, Trees};
use crate::{names, own_data};

/// Maximum histories that one round reads without finding a move. Each is a request.
const MISSES_MAX: usize = 200;

/// Pairs the files whose scrolls are gone with new scrolls.
struct Search<'a> {
    /// The files and scrolls that have no partner yet.
    gone: BTreeMap<&'a str, Row>,
    new: BTreeMap<&'a str, RemoteFile>,
    origins: BTreeMap<String, Origin>,
    misses: usize,
}

impl<'a> Search<'a> {
    fn new(trees: &Trees, steps: &'a Steps, is_gone: impl Fn(&str, &Row) -> bool) -> Self {
        let rows = || steps.iter().map(|(action, path)| (action, path.as_str(), trees.get(path)));
        let gone = rows().filter(|(_, path, row)| is_gone(path, row));
        let gone: BTreeMap<_, _> = gone.map(|(_, path, row)| (path, row)).collect();
        let new = rows().take_while(|_| !gone.is_empty()).filter(|(action, _, row)| {
            **action == Action::Download && row.local.is_none() && row.synced.is_none()
        });
        // The contents of these files must be checked, even after a move.
        let new = new.filter(|(_, path, _)| {
            own_data::marker_named(names::file_name(path)).is_none()
                && names::gitignore_folder(path).is_none()
        });
        let new = new.filter_map(|(_, path, row)| Some((path, row.remote?))).collect();
        Self { gone, new, origins: BTreeMap::new(), misses: 0 }
    }

    fn pair(&mut self, from: &str, to: &str, revision: u64) {
        self.gone.remove(from);
        self.new.remove(to);
        self.origins.insert(to.to_owned(), Origin { path: from.to_owned(), revision });
    }

    fn is_over(&self) -> bool {
        self.gone.is_empty() || self.new.is_empty() || self.misses == MISSES_MAX
    }

    /// Finds the edited files whose move a revert has taken back. Only the history of the deleted
    /// scroll connects the two paths.
    async fn follow_reverts(&mut self, remote: &mut impl Remote) -> Result<(), SyncError> {
        for (from, row) in self.gone.clone() {
            if self.is_over() || row.is_revert_own.is_none() || !row.has_local_change() {
                continue;
            }
            let history = remote.history(from).await?.unwrap_or_default();
            let mut paths = history.iter().filter_map(|version| version.path.as_deref());
            match paths.find(|path| self.new.contains_key(*path)) {
                Some(to) => self.pair(from, to, 0),
                None => self.misses += 1,
            }
        }
        Ok(())
    }

    async fn follow_moves(&mut self, remote: &mut impl Remote) -> Result<(), SyncError> {
        let file_names: HashSet<_> = self.gone.keys().map(|path| names::file_name(path)).collect();
        let mut new: Vec<_> = self.new.keys().copied().collect();
        new.sort_by_key(|path| !file_names.contains(names::file_name(path)));
        for to in new {
            if self.is_over() {
                break;
            }
            let history = remote.history(to).await?.unwrap_or_default();
            // A deletion at this path ends the history of the present scroll.
            let is_present =
                |version: &&Version| version.size.is_some() || version.path.as_deref() != Some(to);
            let mut versions = history.iter().take_while(is_present);
            match versions.find_map(|version| former_path(version, &self.gone)) {
                Some(from) => self.pair(from, to, 0),
                None => self.misses += 1,
            }
        }
        Ok(())
    }
}

/// The origins of the new scrolls among the steps.
pub async fn find(
    folder: &mut SyncedFolder<impl Local>,
    tenant: &mut Tenant<impl Remote>,
    steps: &Steps,
) -> Result<BTreeMap<String, Origin>, SyncError> {
    let mut search = Search::new(&folder.state.trees, steps, |_, row| row.has_lost_scroll());
    if !search.gone.is_empty() {
        disown_replaced(folder, &mut tenant.remote, steps, &search.gone).await?;
        match_contents(folder, tenant, &mut search).await?;
        search.follow_reverts(&mut tenant.remote).await?;
        search.follow_moves(&mut tenant.remote).await?;
    }
    Ok(search.origins)
}

/// As [`find`], for the scrolls that have left the old paths of renamed files.
pub async fn find_moved_scrolls(
    trees: &Trees,
    remote: &mut impl Remote,
    steps: &Steps,
    renamed: &BTreeMap<&str, &str>,
) -> Result<BTreeMap<String, Origin>, SyncError> {
    let mut search = Search::new(trees, steps, |it, _| renamed.contains_key(it));
    search.follow_moves(remote).await?;
    Ok(search.origins)
}

/// Forgets the merge base of each edited file whose scroll a move has replaced. A merge would
/// apply the file's deletions to the moved scroll, just as that scroll's own file is removed.
async fn disown_replaced(
    folder: &mut SyncedFolder<impl Local>,
    remote: &mut impl Remote,
    steps: &Steps,
    gone: &BTreeMap<&str, Row>,
) -> Result<(), SyncError> {
    let merges = paths_of(steps, &Action::Download).filter(|path| {
        let row = folder.row(path);
        row.local.is_some() && row.synced.is_some() && row.has_local_change()
    });
    for path in merges.take(MISSES_MAX).collect::<Vec<_>>() {
        let history = remote.history(path).await?.unwrap_or_default();
        if history.iter().any(|version| former_path(version, gone).is_some()) {
            folder.disown(&[path])?;
        }
    }
    Ok(())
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
    for (&path, &scroll) in search.new.iter().filter(|(_, scroll)| sizes.contains(&scroll.size)) {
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
            search.pair(from, to, if is_same { revision } else { 0 });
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

/// The path of a version or of its source, if it belongs to a file whose scroll is gone.
fn former_path<'a>(version: &'a Version, gone: &BTreeMap<&str, Row>) -> Option<&'a str> {
    let own = version.path.as_deref().map(|path| (path, version.revision));
    let source = version.moved_from.as_ref().map(|(path, revision)| (path.as_str(), *revision));
    let mut places = own.into_iter().chain(source);
    places.find_map(|(path, at)| (gone.get(path)?.synced?.revision <= at).then_some(path))
}

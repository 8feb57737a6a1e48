//! Reads from a history where its present scroll has been.
//!
//! A history lists the versions of all scrolls that a path has had, and those from before their
//! moves. A write continues the scroll at its path, a move continues its source, and a restore
//! continues the version that it brings back. Any other version after a deletion begins a new
//! scroll.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::ops::RangeInclusive;

use crate::error::SyncError;
use crate::remote::{ChangeCause, Remote, Version};
use crate::trees::Place;

/// A time that a scroll has spent at one path.
pub struct Stay<'a> {
    path: &'a str,
    /// The first revision that the history has.
    first: u64,
    last: u64,
    /// Whether the history shows that the scroll was not at the path before `first`.
    is_complete: bool,
    /// Whether the scroll has only been moved since `last`.
    is_only_moved: bool,
}

impl Stay<'_> {
    /// Where the scroll certainly was.
    pub fn certain(&self) -> RangeInclusive<Place> {
        Place::new(self.path, self.first)..=self.end()
    }

    /// Where it may have been, as far as the history reaches.
    pub fn possible(&self) -> RangeInclusive<Place> {
        Place::new(self.path, if self.is_complete { self.first } else { 0 })..=self.end()
    }

    pub fn end(&self) -> Place {
        Place::new(self.path, self.last)
    }

    /// Whether nobody has written the scroll since it was at a place.
    pub fn is_unwritten_since(&self, place: Place) -> bool {
        self.is_only_moved && place == self.end()
    }
}

/// Reads the history of the scroll that a path had at a revision. While a path has had another
/// scroll, its history hides the versions of other paths, so these must come from their own.
pub async fn read_history(
    remote: &mut impl Remote,
    path: &str,
    revision: u64,
) -> Result<Vec<Version>, SyncError> {
    let mut history = remote.history(path).await?.unwrap_or_default();
    let arrival = stays(&history, path, revision).first().map_or(0, |stay| stay.first);
    if !history.iter().any(|it| it.path.as_deref() == Some(path) && it.revision < arrival) {
        return Ok(history);
    }
    let mut complete = HashSet::from([path.to_owned()]);
    loop {
        let sources: Vec<_> =
            stays(&history, path, revision).iter().map(|it| it.path.to_owned()).collect();
        let Some(source) = sources.into_iter().find(|it| complete.insert(it.clone())) else {
            return Ok(history);
        };
        let own = remote.history(&source).await?.unwrap_or_default();
        history.extend(own.into_iter().filter(|it| it.path.as_ref() == Some(&source)));
        history.sort_by_cached_key(|it| (Reverse(it.revision), it.path.clone()));
        history.dedup_by(|one, other| one.revision == other.revision && one.path == other.path);
    }
}

/// The stays of the scroll that a path had at a revision, latest first.
pub fn stays<'a>(history: &'a [Version], path: &'a str, revision: u64) -> Vec<Stay<'a>> {
    let (mut stays, mut next) = (Vec::new(), Some((path, revision, true)));
    while let Some((path, last, is_only_moved)) = next.take() {
        let is_there = |it: &&Version| it.path.as_deref() == Some(path) && it.revision <= last;
        let versions: Vec<_> = history.iter().filter(is_there).collect();
        let mut stay = Stay { path, first: last, last, is_complete: false, is_only_moved };
        for (at, version) in versions.iter().enumerate() {
            if version.size.is_some() {
                stay.first = version.revision;
                if version.cause == Some(ChangeCause::Move) {
                    let source = version.moved_from.as_ref().filter(|it| it.1 < version.revision);
                    let is_only_moved = is_only_moved && version.revision == last;
                    next = source.map(|(from, revision)| (from.as_str(), *revision, is_only_moved));
                } else if let Some(end) = restored_stay_end(version, &versions[at + 1..]) {
                    next = Some((path, end, false));
                } else {
                    continue;
                }
            }
            stay.is_complete = true;
            break;
        }
        stays.push(stay);
    }
    stays
}

/// An entry for each scroll that has left a path after a revision, latest first: the revision that
/// a move has given it elsewhere, or `None` if it was deleted.
pub fn departures(
    history: &[Version],
    path: &str,
    after: u64,
) -> impl Iterator<Item = Option<u64>> {
    let later = history.iter().filter(move |it| it.revision > after);
    let deletions = later.filter(move |it| it.size.is_none() && it.path.as_deref() == Some(path));
    // A move writes its target directly before it deletes its source.
    deletions.map(|it| (it.cause == Some(ChangeCause::Move)).then(|| it.revision - 1))
}

/// If a version restores one from an earlier stay: the last revision of that stay. The history does
/// not name the restored version, so it is taken to be the latest of its size.
fn restored_stay_end(version: &Version, older: &[&Version]) -> Option<u64> {
    version.cause.filter(|cause| *cause == ChangeCause::Restore)?;
    let restored = older.iter().position(|it| it.size == version.size);
    let restored = restored.or_else(|| older.iter().position(|it| it.size.is_some()))?;
    let ends_stay = |it: &&&Version| {
        it.size.is_none() || matches!(it.cause, Some(ChangeCause::Move | ChangeCause::Restore))
    };
    Some(older[..restored].iter().rfind(ends_stay)?.revision - 1)
}

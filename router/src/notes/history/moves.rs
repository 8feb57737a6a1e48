//! Merges the versions of a scroll with those that it had at other addresses before it was moved.
//!
//! Each listed revision can be read at the scroll's address. So a version from elsewhere is left
//! out if the address had another text at that revision, as the target of `mv --overwrite` does.

use std::cmp::Reverse;

use ranch_proto::schema::{Cause, Change, ChangeKind, ListVersions, Origin, VersionsReply};

use super::list_at;
use crate::forwarding::{ApiError, Call, Caller};

/// Maximum earlier addresses that a page reads.
const ADDRESSES_MAX: usize = 64;

/// The versions that have been read for a page.
#[derive(Default)]
struct Merge {
    /// Those at the scroll's address, newest first.
    own: Vec<Change>,
    /// Where erased versions are missing in `own`; see `VersionsReply.erased`.
    erased: Vec<u64>,
    /// Those at earlier addresses.
    others: Vec<Change>,
    /// The earlier addresses that are still to be read.
    origins: Vec<Origin>,
    /// The lowest revision down to which all versions have been read; 0 if there are no further
    /// ones.
    complete_to: u64,
}

/// A page of versions, newest first. `list.limit` is not 0.
pub(super) async fn page(
    call: &Call<'_>,
    caller: &Caller,
    mut list: ListVersions,
) -> Result<VersionsReply, ApiError> {
    loop {
        let merge = Merge::read(call, caller, &list).await?;
        let newest_own = merge.own.first().map(|version| version.revision + 1);
        let page = merge.finish(&list);
        match newest_own {
            // The newest version at the address hides all that were read.
            Some(next) if page.versions.is_empty() && next != list.before => list.before = next,
            _ => return Ok(page),
        }
    }
}

impl Merge {
    async fn read(call: &Call<'_>, caller: &Caller, list: &ListVersions) -> Result<Self, ApiError> {
        let page = list_at(call, caller, list.clone()).await?;
        let mut merge = Self { erased: page.erased.clone(), ..Self::default() };
        merge.own = merge.add(page, u64::MAX);
        let mut visited = vec![(list.phext.clone(), list.coordinate.clone())];
        // The latest move from an address comes first, and covers the earlier ones.
        while let Some(Origin { phext, coordinate, revision }) = merge.origins.pop()
            && revision >= merge.complete_to
            && visited.len() <= ADDRESSES_MAX
        {
            let address = (phext.clone(), coordinate.clone());
            if visited.contains(&address) {
                continue;
            }
            let is_first = list.before == 0 || list.before > revision;
            let before = if is_first { revision + 1 } else { list.before };
            let (limit, moves_until) = (list.limit, Some(revision));
            let earlier = ListVersions { phext, coordinate, before, limit, moves_until };
            let page = list_at(call, caller, earlier).await?;
            // Otherwise the moved version has been dropped, and all older ones with it.
            if !is_first || !page.versions.is_empty() {
                let (phext, coordinate) = &address;
                let placed = |version| Change {
                    phext: phext.clone(),
                    coordinate: coordinate.clone(),
                    ..version
                };
                let versions = merge.add(page, revision);
                merge.others.extend(versions.into_iter().map(placed));
            }
            visited.push(address);
        }
        Ok(merge)
    }

    /// Notes where a page of the versions up to `until` leads, and returns its versions.
    fn add(&mut self, page: VersionsReply, until: u64) -> Vec<Change> {
        let origins = page.origins.into_iter().chain(page.origin);
        self.origins.extend(origins.filter(|origin| origin.revision < until));
        self.origins.sort_by_key(|origin| origin.revision);
        if let Some(last) = page.versions.last().filter(|_| page.more) {
            self.complete_to = self.complete_to.max(last.revision);
            self.others.retain(|version| version.revision >= self.complete_to);
        }
        page.versions
    }

    fn finish(self, list: &ListVersions) -> VersionsReply {
        let Self { own, erased, others: mut versions, complete_to, .. } = self;
        versions.retain(|version| {
            let then = own.get(own.partition_point(|own| own.revision > version.revision));
            let moved = version.details.as_ref().filter(|details| details.cause() == Cause::Move);
            let origin = moved.and_then(|details| details.origin.as_ref());
            // A move writes its target before it deletes its source.
            then.is_none_or(|then| {
                then.kind() == ChangeKind::ChangeDelete
                    || erased.iter().any(|it| (then.revision..version.revision).contains(it))
                    || origin.is_some_and(|origin| origin.revision == then.revision)
            })
        });
        versions.extend(own);
        versions.retain(|version| version.revision >= complete_to);
        versions.sort_by_key(|version| Reverse(version.revision));
        let more = complete_to > 0 || versions.len() > list.limit as usize;
        versions.truncate(list.limit as usize);
        VersionsReply { versions, more, ..VersionsReply::default() }
    }
}

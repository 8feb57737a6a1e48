//! Reads the parts of one version while its scroll may be moved.
//!
//! The history usually keeps the version at its old address. If the tenant keeps no history, the
//! recent changes show where the same contents are now.

use bytes::Bytes;
use parking_lot::Mutex;
use ranch_proto::schema::{ChangesReply, ListChanges, Scroll, read_reply, read_request};

use crate::forwarding::ForwardError;
use crate::notes::source::Source;

/// Number of the latest revisions in which a moved scroll is searched.
const RECENT_REVISIONS: u64 = 50_000;
/// Maximum addresses at which one part is requested.
const ATTEMPTS: u32 = 8;

pub(super) struct FollowedVersion {
    source: Source,
    /// The phext and the scroll that had the contents last.
    place: Mutex<(String, Scroll)>,
}

impl FollowedVersion {
    pub fn new(source: Source, phext: String, scroll: &Scroll) -> Self {
        let [coordinate, hash] = [&scroll.coordinate, &scroll.hash].map(|it| it.to_vec().into());
        let (revision, length) = (scroll.revision, scroll.length);
        let version = Scroll { coordinate, revision, length, hash, ..Scroll::default() };
        Self { source: source.pinned(revision), place: Mutex::new((phext, version)) }
    }

    pub async fn part(&self, number: u32) -> Result<Bytes, ForwardError> {
        for _ in 0..ATTEMPTS {
            let (phext, version) = self.place.lock().clone();
            if let Some(part) = self.source.part(&phext, &version, number).await? {
                return Ok(part);
            }
            let Some(place) = self.search(version).await? else { break };
            *self.place.lock() = place;
        }
        Err(ForwardError::HistoryDropped)
    }

    /// A current scroll with the contents of a version, which was written after it.
    async fn search(&self, version: Scroll) -> Result<Option<(String, Scroll)>, ForwardError> {
        if version.hash.is_empty() {
            return Ok(None);
        }
        // No tenant reaches this revision, so the reply has only the last one.
        let now = self.changes(u64::MAX, 0).await?.revision;
        let mut after = version.revision.max(now.saturating_sub(RECENT_REVISIONS));
        while after < now {
            let page = self.changes(after, now).await?;
            let mut changes = page.changes.into_iter();
            let same = changes.find(|it| it.length == version.length && it.hash == version.hash);
            if let Some(same) = same {
                let (coordinate, revision) = (same.coordinate, same.revision);
                return Ok(Some((same.phext, Scroll { coordinate, revision, ..version })));
            }
            if page.too_old || page.complete_to <= after {
                break;
            }
            after = page.complete_to;
        }
        Ok(None)
    }

    async fn changes(
        &self,
        after: u64,
        deletions_after: u64,
    ) -> Result<ChangesReply, ForwardError> {
        let list = ListChanges { after, deletions_after, ..ListChanges::default() };
        match self.source.ask(read_request::Kind::Changes(list)).await?.0 {
            Some(read_reply::Kind::Changes(page)) => Ok(page),
            _ => Err(ForwardError::InvalidReply),
        }
    }
}

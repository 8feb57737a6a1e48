//! Changes and earlier versions of the scrolls in memory, for tests only.

use bytes::Bytes;
use ranch_proto::schema::{
    Change, ChangeKind, ChangesReply, GetVersion, ListChanges, ListVersions, VersionReply,
    VersionsReply, get_version::At,
};
use ranch_proto::value::{PART_BYTES, WHOLE_MAX, parts_of};
use ranch_proto::{Coordinate, Pattern};

use super::{EPOCH_MS, PAGE, ScrollKey, State};

/// One change of a scroll.
pub struct LoggedChange {
    pub revision: u64,
    pub kind: ChangeKind,
    pub place: ScrollKey,
    /// The text after the change.
    pub text: Bytes,
}

impl LoggedChange {
    fn shown(&self, texts: bool) -> Change {
        let has_text = texts && !self.text.is_empty() && self.text.len() as u64 <= WHOLE_MAX;
        Change {
            revision: self.revision,
            kind: self.kind.into(),
            phext: self.place.1.clone(),
            coordinate: self.place.2.clone().into(),
            modified_ms: EPOCH_MS + self.revision,
            length: self.text.len() as u64,
            text: has_text.then(|| self.text.clone()),
            details: None,
        }
    }
}

impl State {
    pub(super) fn log(&mut self, revision: u64, kind: ChangeKind, place: ScrollKey, text: Bytes) {
        self.log.push(LoggedChange { revision, kind, place, text });
    }

    pub(super) fn changes(&self, tenant: &str, list: &ListChanges) -> ChangesReply {
        let revision = self.revision(tenant);
        let mut reply =
            ChangesReply { complete_to: revision, revision, generation: 1, ..Default::default() };
        reply.resumable_from = self.dropped_until;
        let deletions_after = list.after.max(list.deletions_after);
        let is_forgotten = deletions_after > 1 && deletions_after < self.dropped_until;
        if list.after > revision || is_forgotten {
            return ChangesReply { too_old: true, ..reply };
        }
        let pattern = Pattern::parse(&list.pattern).unwrap();
        let own = self.log.iter().filter(|change| change.place.0 == tenant);
        let later: Vec<_> = own.filter(|change| change.revision > list.after).collect();
        for (at, change) in later.iter().enumerate() {
            let is_latest = !later[at + 1..].iter().any(|later| later.place == change.place);
            let is_deletion = change.kind == ChangeKind::ChangeDelete;
            if !(is_latest || list.every)
                || (is_deletion && (deletions_after == 0 || change.revision <= deletions_after))
                || !(list.phext.is_empty() || list.phext == change.place.1)
                || !pattern.matches(&Coordinate::from_key(&change.place.2).unwrap())
            {
                continue;
            }
            if reply.changes.len() == PAGE {
                reply.complete_to = reply.changes[PAGE - 1].revision;
                break;
            }
            reply.changes.push(change.shown(list.texts));
        }
        reply
    }

    pub(super) fn versions(&self, tenant: &str, list: &ListVersions) -> VersionsReply {
        let place = (tenant.to_owned(), list.phext.clone(), list.coordinate.to_vec());
        let before = if list.before == 0 { u64::MAX } else { list.before };
        let all = self.log.iter().rev().filter(|change| change.place == place);
        let mut all = all.filter(|change| change.revision < before);
        let shown = |change: &LoggedChange| Change {
            phext: String::new(),
            coordinate: Bytes::new(),
            ..change.shown(false)
        };
        let limit = if list.limit == 0 { PAGE } else { list.limit as usize };
        let versions = all.by_ref().take(limit).map(shown).collect();
        VersionsReply { versions, more: all.next().is_some() }
    }

    pub(super) fn version(&self, tenant: &str, get: &GetVersion) -> VersionReply {
        let place = (tenant.to_owned(), get.phext.clone(), get.coordinate.to_vec());
        let until = match get.at.unwrap() {
            At::Revision(revision) => revision,
            At::TimeMs(ms) => ms.saturating_sub(EPOCH_MS),
        };
        if until < self.dropped_until {
            return VersionReply { dropped: true, ..VersionReply::default() };
        }
        let all = self.log.iter().rev().filter(|change| change.place == place);
        let Some(found) = all.into_iter().find(|change| change.revision <= until) else {
            return VersionReply::default();
        };
        if found.kind == ChangeKind::ChangeDelete {
            return VersionReply::default();
        }
        let from = get.part as usize * PART_BYTES;
        let text = found.text.slice(from..found.text.len().min(from + PART_BYTES));
        let parts = parts_of(found.text.len() as u64).max(1);
        VersionReply { version: Some(found.shown(false)), text, parts, dropped: false }
    }
}

//! The changes that a watch sends: "Changes" in `docs/reference/api.md`.

use std::collections::BTreeSet;

use super::{Answer, Call, Change};
use crate::op::{Revision, Selection};
use crate::shape::{Certainty, Order, Shape, fields};

/// Size up to which an event has its text, in bytes.
const TEXT_BYTES_MAX: u64 = 1 << 20;
/// Deletions after which a watch may fail to continue.
const DELETIONS_KEPT: u64 = 4_096;

impl Call<'_> {
    /// A long poll. The last change of each scroll is always sent, and with `every` all changes
    /// since the start of the history. A client that begins with nothing needs no deletions.
    pub(super) fn watch(
        &mut self,
        selection: &Selection,
        from: Revision,
        every: bool,
        texts: bool,
    ) -> Answer {
        let tenant = self.tenant;
        let places: BTreeSet<_> = self.select(selection)?.into_iter().collect();
        self.stop_if(from > tenant.revision(), 410)?;
        let changes = &tenant.changes[from as usize..];
        let is_covered = tenant.covers(from) == Certainty::Yes;
        let deletions = changes.iter().filter(|change| change.content.is_none()).count() as u64;
        let has_many = deletions >= tenant.limits.deletions.unwrap_or(DELETIONS_KEPT);
        self.may_refuse_if(has_many && !is_covered && (from > 0 || every), 410);

        let events = changes.iter().filter(|change| places.contains(&change.place)).map(|change| {
            let is_needed = from > 0 || change.content.is_some();
            let is_kept = every
                && tenant.covers(change.revision - 1).min(tenant.has_content(change))
                    == Certainty::Yes;
            let is_sent = is_needed && (is_kept || tenant.successor(change).is_none());
            (Certainty::yes_or(is_sent, Certainty::Maybe), self.event(change, texts))
        });
        let events = Shape::Set(events.collect(), Order::RisingRevisions);
        Ok(fields! { "changes": events, "revision": tenant.revision() })
    }

    fn event(&self, change: &Change, texts: bool) -> Shape {
        let text = change
            .content
            .as_ref()
            .filter(|it| texts && !it.is_file() && it.size() <= TEXT_BYTES_MAX);
        let folders = change.folders.as_ref();
        let folders = folders.filter(|it| self.key.covers(change.place.phext, *it, false));
        let folders =
            folders.map(|[from, to]| fields! { "from": from.as_str(), "to": to.as_str() });
        let fields = fields! {
            "revision": change.revision,
            "hash": change.hash(self.knows_hash(change)),
            "op": if change.content.is_some() { "write" } else { "delete" },
            "p": change.place.phext,
            "coordinate": &change.place.address,
            "bytes": change.size(),
            "media_type": change.media_type(),
            "cause": change.cause,
            "folder_move": Shape::from(folders).when(self.tenant.records_folders, Shape::null()),
            "key_id": self.tenant.key_id(change),
            "text": Shape::from(text).when(self.tenant.has_content(change), Shape::null()),
        };
        fields.and(change.attributes())
    }
}

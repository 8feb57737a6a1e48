//! Which texts have changed since an index or a ranking was made, according to the change feed.

use ranch_proto::schema::{ChangeKind, ListChanges};
use ranch_proto::scope::Scope;

use super::indexer::Indexer;
use crate::db::totals::totals_rows::UsageRow;
use crate::error::ReadError;
use crate::read::changes;

/// Bytes of texts that take as long to scan as one change takes to read.
const CHANGE_SCAN_BYTES: u64 = 4 << 10;
/// Maximum changes that a search reads. It limits the memory for their keys.
const SEARCH_CHANGES_MAX: u64 = 16_384;

/// The last change of a text.
pub(super) struct Changed {
    pub(super) key: Vec<u8>,
    pub(super) revision: u64,
    /// Length of the searched text; `None` after a deletion.
    pub(super) bytes: Option<u64>,
}

impl Indexer<'_> {
    /// The number of changes beyond which a search scans all texts instead.
    pub(super) fn search_changes_max(&self) -> u64 {
        (self.usage.storage_bytes / CHANGE_SCAN_BYTES).min(SEARCH_CHANGES_MAX)
    }

    /// The texts that have changed since the tenant had these totals, in the order of their keys.
    /// `None` if there are more than `count_max` changes, or the feed does not have all of them.
    pub(super) fn changed_since(
        &self,
        before: &UsageRow,
        count_max: u64,
    ) -> Result<Option<Vec<Changed>>, ReadError> {
        if !before.precedes(&self.usage) || self.usage.revision - before.revision > count_max {
            return Ok(None);
        }
        let mut list = ListChanges { after: before.revision, ..ListChanges::default() };
        let mut changed = Vec::new();
        while list.after < self.usage.revision {
            let page =
                changes::page(self.texts.view, self.key.0, &self.key.1, &list, false, &Scope::ALL)?;
            if page.too_old {
                return Ok(None);
            }
            changed.extend(page.changes.iter().map(|change| {
                Changed {
                    key: [change.phext.as_bytes(), &[0], &change.coordinate].concat(),
                    revision: change.revision,
                    bytes: (change.kind() != ChangeKind::ChangeDelete)
                        .then(|| if change.media_type().is_some() { 0 } else { change.length }),
                }
            }));
            list.after = page.complete_to;
        }
        changed.sort_unstable_by(|one, other| {
            one.key.cmp(&other.key).then(other.revision.cmp(&one.revision))
        });
        changed.dedup_by(|older, newer| older.key == newer.key);
        Ok(Some(changed))
    }
}

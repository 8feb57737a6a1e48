//! Drops a text that is too large for the history, except for the earlier versions that fit.
//!
//! The versions that appends have replaced share the rows of the text, each with its own length. A
//! marker says how many bytes of these rows remain.
//!
//! ```text
//! marker = [kept_bytes u32]      big-endian; empty if nothing remains
//! ```

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use crate::db::read::view::View;
use crate::db::store::StateStore;
use crate::error::StateError;
use crate::history::earlier_versions::{EarlierVersion, TextPlace};
use crate::keys;
use crate::scrolls::batch_scrolls::ScrollMeta;
use crate::scrolls::stored_text::StoredText;

/// Maximum number of versions that are examined to find one that fits. Each is a row to read.
const EXAMINED_MAX: u64 = 8_192;

/// The versions that appends of the current batch have replaced, oldest first, by the keys of their
/// headers. The database does not have their rows yet.
#[derive(Default)]
pub(super) struct SharedVersions(HashMap<Arc<[u8]>, Vec<EarlierVersion>>);

impl SharedVersions {
    pub(super) fn add(&mut self, scroll: &Arc<[u8]>, old: &ScrollMeta, until: u64) {
        let ScrollMeta { revision, modified_ms, length, is_file, .. } = *old;
        // The cast is safe, because a length is at most SCROLL_MAX.
        let (length, place) = (length as u32, TextPlace::Parts(old.rows()));
        let version = EarlierVersion { revision, modified_ms, length, until, place, is_file };
        self.0.entry(Arc::clone(scroll)).or_default().push(version);
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    /// The length of the longest version before `revision` that shares the rows of `text`, fits
    /// into `room`, and was replaced after `history_start`; 0 if the last [`EXAMINED_MAX`] versions
    /// include none. Also returns the number of the examined versions that share the rows.
    pub(super) fn longest(
        &self,
        store: &StateStore,
        (text, revision): (StoredText<'_>, u64),
        room: u64,
        history_start: u64,
    ) -> Result<(u32, u64), StateError> {
        let StoredText { scroll, rows, .. } = text;
        if room < rows.written.into() {
            return Ok((0, 0));
        }
        let mut examined = 0;
        let mut check = |version: &EarlierVersion| {
            // The database may still have rows that the current batch has dropped.
            let is_kept = version.place == TextPlace::Parts(rows) && version.until > history_start;
            if !is_kept || examined == EXAMINED_MAX {
                return ControlFlow::Break(0);
            }
            examined += 1;
            if u64::from(version.length) <= room {
                ControlFlow::Break(version.length)
            } else {
                ControlFlow::Continue(())
            }
        };
        let pending = self.0.get(scroll).into_iter().flatten().rev();
        let mut found = pending.filter(|it| it.revision < revision).try_for_each(&mut check);
        if found.is_continue() {
            let bounds = keys::version_bounds(scroll, 0, revision);
            View::latest(store).for_each_reverse(bounds, |key, row| {
                found = check(&EarlierVersion::from_row(key, row)?);
                Ok(found.is_continue())
            })?;
        }
        Ok((found.break_value().unwrap_or(0), examined))
    }
}

/// The marker of a text of which this many bytes remain.
pub(super) fn marker(kept_bytes: u32) -> Vec<u8> {
    if kept_bytes > 0 { kept_bytes.to_be_bytes().to_vec() } else { Vec::new() }
}

/// The bytes of a text that remain according to its marker.
pub(super) fn kept_bytes(marker: &[u8]) -> u32 {
    marker.try_into().map_or(0, u32::from_be_bytes)
}

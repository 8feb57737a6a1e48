//! Decides which phexts a key with a scope may list.
//!
//! Finding a scroll of the scope can take a scan of a whole phext, so a list can pause within one.

use bytes::Bytes;
use ranch_proto::pattern::Pattern;
use ranch_proto::schema::{ListPhexts, PhextCursor};

use crate::error::StateError;
use crate::history::past::{Past, Selection};

pub(crate) struct PhextFilter<'a> {
    past: &'a Past<'a>,
    list: &'a ListPhexts,
    /// Whether this page has examined a phext.
    has_advanced: bool,
    /// Set when the slice is used up. The page must then end.
    pub(crate) paused_at: Option<PhextCursor>,
}

impl<'a> PhextFilter<'a> {
    pub(crate) fn new(past: &'a Past<'a>, list: &'a ListPhexts) -> Self {
        Self { past, list, has_advanced: false, paused_at: None }
    }

    /// Whether a phext has a scroll in the scope, or with `with_deleted` has had one. Also returns
    /// false if the list pauses.
    pub(crate) fn includes(&mut self, phext: &str) -> Result<bool, StateError> {
        let (past, list) = (self.past, self.list);
        if past.scope.contains_phext(phext) {
            return Ok(true);
        }
        let must_pause = || list.resume.is_some() && past.view.meter().is_spent();
        if std::mem::replace(&mut self.has_advanced, true) && must_pause() {
            self.paused_at = Some(PhextCursor { phext: phext.to_owned(), after: Bytes::new() });
            return Ok(false);
        }
        let resume = list.resume.as_ref().filter(|cursor| cursor.phext == phext);
        let after = resume.map_or(&[][..], |cursor| &cursor.after[..]);
        let selection =
            Selection { phext, pattern: &Pattern::ALL, after, with_deleted: list.with_deleted };
        let mut found = false;
        past.walk(selection, |at| {
            found = past.is_in_scope(at.key)?;
            if !found && must_pause() {
                let after = Bytes::copy_from_slice(past.scroll_part(at.key));
                self.paused_at = Some(PhextCursor { phext: phext.to_owned(), after });
            }
            Ok(!found && self.paused_at.is_none())
        })?;
        Ok(found)
    }
}

/// The name of the phext at which a paused list continues; empty for a new list.
pub(crate) fn resumed_name(list: &ListPhexts) -> &str {
    list.resume.as_ref().map_or("", |cursor| cursor.phext.as_str())
}

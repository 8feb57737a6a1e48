//! The addresses of a recursive erasure: all that its pattern selects, with or without a scroll.
//!
//! They are all checked before the first version is erased, because an erasure has no undo. The
//! [walk](super::walk) then treats one address after the other as the named one.

use std::collections::VecDeque;

use bytes::Bytes;
use ranch_proto::job::step_work;
use ranch_proto::pattern::Pattern;
use ranch_proto::schema::RangeProgress;
use ranch_proto::schema::erasure::Visit;
use ranch_proto::schema::erasure::visit::Kind;
use ranch_proto::schema::range_progress::State;

use crate::error::StateError;
use crate::history::past::{Address, Selection};
use crate::shard::range::progress::Step;

/// The addresses that one step may reach.
pub(super) struct Folder<'a> {
    step: &'a Step<'a>,
    pattern: &'a Pattern,
    /// The position of the last address that was taken, as in [`RangeProgress::after`].
    pub(super) after: Bytes,
    /// Keys of headers.
    keys: VecDeque<Vec<u8>>,
    /// The position after these addresses, unless they are the last ones.
    end: Option<Bytes>,
}

impl<'a> Folder<'a> {
    pub(super) fn read(
        step: &'a Step<'a>,
        pattern: &'a Pattern,
        after: Bytes,
        keys_max: u32,
    ) -> Result<Self, StateError> {
        let mut folder = Self { step, pattern, after, keys: VecDeque::new(), end: None };
        let (past, mut keys, mut last) = (step.past, VecDeque::new(), Vec::new());
        let work_max = past.view.meter().work() + step_work();
        let has_ended =
            past.walk(Selection { after: &folder.after, ..folder.selection() }, |at| {
                if past.matches(pattern, &at)? {
                    keys.push_back(at.key.to_vec());
                }
                past.scroll_part(at.key).clone_into(&mut last);
                Ok(keys.len() < keys_max as usize && past.view.meter().work() < work_max)
            })?;
        (folder.keys, folder.end) = (keys, (!has_ended).then(|| last.into()));
        Ok(folder)
    }

    pub(super) fn selection(&self) -> Selection<'a> {
        let (phext, pattern) = (&self.step.op.phext, self.pattern);
        Selection { phext, pattern, after: &[], with_deleted: true }
    }

    /// Checks these addresses. The last ones end the check, with [`State::Changing`] or a refusal.
    pub(super) fn check(self, progress: &mut RangeProgress) -> Result<(), StateError> {
        let (past, began) = (self.step.past, progress.undo_at);
        // One search finds the copies of all versions. It begins at the oldest one.
        let pending = &mut progress.erasure.get_or_insert_default().pending;
        let mut search = pending.pop().unwrap_or_else(|| Visit {
            kind: Kind::Search.into(),
            revision: began,
            until: began + 1,
            ..Visit::default()
        });
        let mut is_writable = true;
        for key in &self.keys {
            let (phext, coordinate) = past.split(key)?;
            is_writable &= past.view.meter().is_in_scope(self.step.writable, phext, coordinate);
            let is_path = past.coordinate(key)?.path().is_some();
            progress.has_paths |= is_path;
            progress.has_coordinates |= !is_path;
            search.revision =
                search.revision.min(past.versions(key).first_from(0)?.unwrap_or(began));
        }
        pending.push(search);
        progress.set_state(match (progress.has_paths, progress.has_coordinates) {
            _ if !is_writable => State::OutOfScope,
            (true, true) if self.pattern.has_two_readings() => State::Ambiguous,
            _ if self.end.is_some() => State::Checking,
            (false, false) => State::NoSource,
            _ => State::Changing,
        });
        progress.after = self.end.unwrap_or_default();
        Ok(())
    }

    /// The header key of the next address, if this step has another one.
    pub(super) fn take(&mut self) -> Option<Vec<u8>> {
        let key = self.keys.pop_front();
        if let Some(key) = &key {
            self.after = Bytes::copy_from_slice(self.step.past.scroll_part(key));
        } else if let Some(end) = &self.end {
            self.after = end.clone();
        }
        key
    }

    pub(super) fn has_ended(&self) -> bool {
        self.keys.is_empty() && self.end.is_none()
    }

    /// Whether the pattern selects the address with this header key.
    pub(super) fn contains(&self, key: &[u8]) -> Result<bool, StateError> {
        let (past, at) = (self.step.past, Address { key, header: None, newest: None });
        Ok(past.split(key)?.0 == self.step.op.phext && past.matches(self.pattern, &at)?)
    }
}

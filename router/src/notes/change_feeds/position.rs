//! The position of one client in the changes of its tenant. No I/O: the caller fetches pages from
//! the shard or changes from a feed. `tests/watch` compares this logic with a model.
//!
//! Both sources omit changes that later ones have replaced. Until the client has these later
//! changes, its mirror shows a state that the tenant never had. So a position has a target: the
//! revision up to which every omitted change has been replaced.

use std::sync::Arc;

use ranch_proto::schema::{ChangesReply, ListChanges};

use super::{ChangesGone, Cursor, Recent, SharedChange};
use crate::forwarding::{ApiError, ForwardError};

#[derive(Debug)]
pub struct Position {
    /// The client's request. Its `after` is the revision that the client has reached, and its
    /// `as_of` is the target if the shard has chosen that.
    list: ListChanges,
    /// `None` until the shard has replied, because an earlier watch may have omitted changes.
    target: Option<u64>,
}

impl Position {
    /// The position of a client that continues at a cursor, and wants what `list` describes.
    pub fn new(cursor: Cursor, list: ListChanges) -> Self {
        let mut position = Self { list, target: None };
        position.move_to(cursor);
        position
    }

    pub fn move_to(&mut self, cursor: Cursor) {
        self.list.after = cursor.revision;
        self.list.deletions_after = cursor.listed().unwrap_or(0);
        (self.list.generation, self.list.as_of) = (0, 0);
        self.target = None;
    }

    /// Moves to the tenant's last revision according to a reply, so that only later changes follow.
    pub fn skip_to_end(&mut self, reply: &ChangesReply) {
        self.move_to(reply.revision.into());
        self.learn_generation(reply);
        self.target = Some(reply.revision);
    }

    /// The revision that the client has reached.
    pub fn revision(&self) -> u64 {
        self.list.after
    }

    pub fn wants_texts(&self) -> bool {
        self.list.texts
    }

    /// Whether the client has an exact copy of the tenant at [`Self::revision`], and this revision
    /// is not older than the start of the watch.
    pub fn is_consistent(&self) -> bool {
        self.target.is_some_and(|target| self.list.after >= target)
    }

    /// The request for the next page from the shard.
    pub fn request(&self) -> ListChanges {
        let as_of = if self.is_consistent() { 0 } else { self.list.as_of };
        ListChanges { as_of, ..self.list.clone() }
    }

    /// Advances the position over the reply to [`Self::request`], and returns the reply's changes.
    ///
    /// # Errors
    /// If changes may be missing, or the reply is malformed. The position is then unchanged.
    pub fn accept(&mut self, mut reply: ChangesReply) -> Result<Vec<Arc<SharedChange>>, ApiError> {
        if reply.too_old {
            return Err(ChangesGone { revision: reply.revision }.into());
        }
        let as_of = if reply.as_of == 0 { reply.revision } else { reply.as_of };
        // A reply that makes no progress would cause an endless loop.
        if reply.complete_to <= self.list.after && reply.complete_to < as_of {
            return Err(ForwardError::InvalidReply.into());
        }
        // A client that starts without scrolls needs no earlier deletions, until it receives a
        // write that a later change has replaced.
        let mut listed = if self.list.after == 0 { as_of } else { self.list.deletions_after };
        let mut changes = Vec::with_capacity(reply.changes.len());
        for change in std::mem::take(&mut reply.changes) {
            if change.revision == reply.first_replaced {
                listed = 0;
            }
            let in_cursor = if change.revision < reply.resumable_from { listed } else { 0 };
            changes.push(Arc::new(SharedChange::new(change, in_cursor)?));
        }
        (self.list.after, self.list.deletions_after) = (reply.complete_to, listed);
        self.learn_generation(&reply);
        (self.target, self.list.as_of) = (Some(as_of), as_of);
        Ok(changes)
    }

    /// Advances the position over the changes that a feed has after [`Self::revision`], and returns
    /// them. Returns `None` if the shard must be asked instead.
    pub fn take(&mut self, recent: Recent) -> Option<Vec<Arc<SharedChange>>> {
        let target = self.target?;
        if recent.complete_to == self.list.after && !self.is_consistent() {
            return None;
        }
        if recent.as_of > target {
            // The feed does not wait for jobs, so its target may lie in the middle of one.
            (self.target, self.list.as_of) = (Some(recent.as_of), 0);
        }
        // A feed includes writes that later changes have replaced.
        (self.list.after, self.list.deletions_after) = (recent.complete_to, 0);
        Some(recent.changes)
    }

    /// As [`Self::take`], but only if there is nothing to send, and the client stays consistent.
    pub fn skip(&mut self, recent: Recent) {
        if self.is_consistent() && recent.changes.is_empty() && recent.as_of <= recent.complete_to {
            self.take(recent);
        }
    }

    /// A shard knows a tenant's generation only from its first change on.
    fn learn_generation(&mut self, reply: &ChangesReply) {
        self.list.generation = if reply.revision == 0 { 0 } else { reply.generation };
    }
}

//! Gives a retry the result of its first copy, if that is still queued or in flight here.
//!
//! A caller gives up an attempt after a few seconds. If every retry joined the end of a longer
//! queue, commands would be applied, but no attempt would last long enough to get the result.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use tokio::sync::oneshot;

/// The retries that wait for each unfinished command, by its id.
pub(super) struct Retries<T>(HashMap<u128, Vec<oneshot::Sender<T>>>);

/// The caller of a command that must be proposed.
pub(super) struct Caller<T> {
    /// The id under which retries wait for this command.
    id: Option<u128>,
    reply: oneshot::Sender<T>,
}

impl<T: Clone> Retries<T> {
    pub(super) fn new() -> Self {
        Self(HashMap::new())
    }

    /// Adds a command. Returns `None` if it waits for an earlier copy, which `may_wait` must allow.
    pub(super) fn add(
        &mut self,
        id: Option<u128>,
        reply: oneshot::Sender<T>,
        may_wait: impl FnOnce() -> bool,
    ) -> Option<Caller<T>> {
        match id.map(|id| self.0.entry(id)) {
            Some(Entry::Vacant(entry)) => {
                entry.insert(Vec::new());
                Some(Caller { id, reply })
            }
            Some(Entry::Occupied(mut entry)) if may_wait() => {
                entry.get_mut().push(reply);
                None
            }
            _ => Some(Caller { id: None, reply }),
        }
    }

    /// Whether a caller and all its retries have been cancelled.
    pub(super) fn is_abandoned(&self, caller: &Caller<T>) -> bool {
        let retries = || caller.id.and_then(|id| self.0.get(&id)).into_iter().flatten();
        caller.reply.is_closed() && retries().all(oneshot::Sender::is_closed)
    }

    /// Sends a result to a caller and its retries, any of which may have been cancelled.
    pub(super) fn reply(&mut self, caller: Caller<T>, result: T) {
        for retry in caller.id.and_then(|id| self.0.remove(&id)).unwrap_or_default() {
            let _ = retry.send(result.clone());
        }
        let _ = caller.reply.send(result);
    }
}

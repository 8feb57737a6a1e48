//! The requests of a connection that wait for a reply, by id.

use parking_lot::Mutex;
use ranch_proto::refusal::ShardError;
use ranch_proto::schema::{Reply, reply};
use rustc_hash::FxHashMap;
use tokio::sync::oneshot;

type Waiter = oneshot::Sender<Result<Reply, ShardError>>;

/// After [`PendingRequests::close`], no request can be added, so each one gets a result.
#[derive(Default)]
pub(super) struct PendingRequests {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    last_id: u64,
    closed: bool,
    waiters: FxHashMap<u64, Waiter>,
}

impl PendingRequests {
    /// Adds a request and returns its id; `None` if the connection has ended.
    pub(super) fn add(&self, waiter: Waiter) -> Option<u64> {
        let mut state = self.state.lock();
        if state.closed {
            return None;
        }
        state.last_id += 1;
        let id = state.last_id;
        state.waiters.insert(id, waiter);
        Some(id)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.state.lock().waiters.is_empty()
    }

    /// Removes a request whose caller has stopped waiting. Returns whether it had no result yet.
    pub(super) fn forget(&self, id: u64) -> bool {
        self.state.lock().waiters.remove(&id).is_some()
    }

    /// Passes a reply to the caller that waits for it, if there still is one.
    pub(super) fn complete(&self, id: u64, reply: Reply) {
        let waiter = self.state.lock().waiters.remove(&id);
        let Some(waiter) = waiter else { return };
        let result = match reply.body {
            Some(reply::Body::Refusal(refusal)) => Err(refusal.into()),
            _ => Ok(reply),
        };
        // Fails if the caller has stopped waiting.
        let _ = waiter.send(result);
    }

    /// Ends all requests with [`ShardError::Unknown`], as any of them may have taken effect.
    pub(super) fn close(&self, reason: &str) {
        let waiters = {
            let mut state = self.state.lock();
            state.closed = true;
            std::mem::take(&mut state.waiters)
        };
        for (_, waiter) in waiters {
            let _ = waiter.send(Err(ShardError::Unknown { detail: reason.to_owned() }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_request_gets_one_result_and_closing_ends_the_rest() {
        let pending = PendingRequests::default();
        let (first, first_end) = oneshot::channel();
        let (second, second_end) = oneshot::channel();
        let id = pending.add(first).unwrap();
        assert_ne!(pending.add(second).unwrap(), id);
        let pong = Reply { body: Some(reply::Body::Pong(true)) };
        pending.complete(id, pong.clone());
        pending.complete(id, pong.clone());
        assert_eq!(first_end.await.unwrap().unwrap(), pong);
        pending.close("the link broke");
        assert!(matches!(second_end.await.unwrap(), Err(ShardError::Unknown { .. })));
        assert!(pending.add(oneshot::channel().0).is_none());
    }
}

//! The queue through which the writes of all groups reach the log writer, in order.

use std::future::poll_fn;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use openraft::storage::IOFlushed;
use parking_lot::Mutex;
use ranch_platform::host;
use tokio::sync::{Notify, oneshot};

use super::group_state::GroupState;
use crate::types::{LogId, TypeConfig, Vote};

/// Size of a write without its records, for the limits of queue and batch.
const WRITE_BYTES: usize = 64;

/// A task of the log writer.
pub(super) enum Write {
    /// Appends entries. `records` contains their records, each preceded by its length as a
    /// little-endian u32.
    Append {
        group: Arc<GroupState>,
        number: u64,
        indexes: Range<u64>,
        records: Bytes,
        done: IOFlushed<TypeConfig>,
    },
    Vote {
        group: Arc<GroupState>,
        vote: Vote,
        done: oneshot::Sender<()>,
    },
    Truncate {
        group: Arc<GroupState>,
        removed: Range<u64>,
    },
    Purge {
        group: Arc<GroupState>,
        removed: Range<u64>,
        upto: LogId,
    },
    /// Deletes all rows of the group.
    Remove {
        group: Arc<GroupState>,
        done: oneshot::Sender<()>,
    },
}

impl Write {
    /// Bytes that count against the limits of queue and batch.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Append { records, .. } => WRITE_BYTES + records.len(),
            _ => WRITE_BYTES,
        }
    }
}

/// The queue is closed, and the write was dropped.
#[derive(Debug)]
pub(super) struct QueueClosed;

/// A queue with many producers and the log writer as its only consumer.
pub(super) struct WriteQueue {
    state: Mutex<State>,
    /// Bytes of writes that are queued or being written.
    bytes: AtomicUsize,
    bytes_max: usize,
    /// Wakes appends that wait for capacity.
    capacity: Notify,
}

#[derive(Default)]
struct State {
    writes: Vec<Write>,
    is_closed: bool,
    /// Set while the log writer waits.
    writer: Option<Waker>,
}

/// Wakes at the moment when a task that yields now would continue; at once outside of a runtime.
fn wake_after_ready_tasks(waker: &Waker) {
    if pin!(tokio::task::yield_now()).poll(&mut Context::from_waker(waker)).is_ready() {
        waker.wake_by_ref();
    }
}

impl WriteQueue {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            state: Mutex::default(),
            bytes: AtomicUsize::new(0),
            bytes_max,
            capacity: Notify::new(),
        }
    }

    /// Waits until the queue is below its limit. Several groups may continue at once and exceed the
    /// limit, but only by one append each, since a group has only one writer.
    pub(super) async fn wait_for_capacity(&self) {
        while self.is_full() {
            let mut capacity = pin!(self.capacity.notified());
            // Registers before the second check, so that a release in between is not missed.
            capacity.as_mut().enable();
            if self.is_full() {
                capacity.await;
            }
        }
    }

    fn is_full(&self) -> bool {
        self.bytes.load(Relaxed) > self.bytes_max
    }

    /// Bytes of writes that are queued or being written.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    /// Queues a write. Never blocks on the disk.
    ///
    /// An append wakes the writer only after the other ready tasks have run. One message often has
    /// appends for several groups, which then share an fsync.
    pub(super) fn push(&self, write: Write) -> Result<(), QueueClosed> {
        let (bytes, is_append) = (write.bytes(), matches!(write, Write::Append { .. }));
        let mut state = self.state.lock();
        if state.is_closed {
            return Err(QueueClosed);
        }
        self.bytes.fetch_add(bytes, Relaxed);
        state.writes.push(write);
        let writer = state.writer.clone();
        drop(state);
        match writer {
            Some(writer) if is_append => wake_after_ready_tasks(&writer),
            Some(writer) => writer.wake(),
            None => {}
        }
        Ok(())
    }

    /// Waits for writes and moves all of them into `writes`, which must be empty. Returns `false`
    /// when the queue is closed and empty.
    pub(super) fn take_all(&self, writes: &mut Vec<Write>) -> bool {
        host::block_on(poll_fn(|cx| {
            let mut state = self.state.lock();
            if state.writes.is_empty() && !state.is_closed {
                state.writer = Some(cx.waker().clone());
                return Poll::Pending;
            }
            state.writer = None;
            std::mem::swap(&mut state.writes, writes);
            Poll::Ready(!writes.is_empty())
        }))
    }

    /// Frees the capacity of completed writes.
    pub(super) fn release(&self, bytes: usize) {
        let before = self.bytes.fetch_sub(bytes, Relaxed);
        if before > self.bytes_max && before - bytes <= self.bytes_max {
            self.capacity.notify_waiters();
        }
    }

    /// Rejects further writes. The log writer still receives those in the queue.
    pub(super) fn close(&self) {
        let mut state = self.state.lock();
        state.is_closed = true;
        if let Some(writer) = state.writer.take() {
            writer.wake();
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.state.lock().is_closed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A future that is dropped need not wake anybody, so this depends on how tokio yields.
    #[tokio::test(start_paused = true)]
    async fn a_deferred_wake_up_arrives_after_the_task_has_paused() {
        struct Counter(AtomicUsize);

        impl std::task::Wake for Counter {
            fn wake(self: Arc<Self>) {
                self.0.fetch_add(1, Relaxed);
            }
        }

        let wakes = Arc::new(Counter(AtomicUsize::new(0)));
        wake_after_ready_tasks(&Arc::clone(&wakes).into());
        assert_eq!(wakes.0.load(Relaxed), 0);
        tokio::time::sleep(std::time::Duration::from_millis(1)).await;
        assert_eq!(wakes.0.load(Relaxed), 1);
    }
}

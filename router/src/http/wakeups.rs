//! Keeps a request with a small body from waking its own connection.
//!
//! hyper passes an HTTP/1 body through a channel, and taking a piece wakes the connection to read
//! the next one. After the last piece, there is nothing to read. But tokio would poll the whole
//! task again, and wake another thread to do so.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

thread_local! {
    /// Wake-ups from other threads are never held, so none of them can be lost.
    static IS_HOLDING: Cell<bool> = const { Cell::new(false) };
    static HELD: Cell<Option<Waker>> = const { Cell::new(None) };
}

struct ConnectionWaker(Waker);

impl Wake for ConnectionWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if IS_HOLDING.get() {
            HELD.set(Some(self.0.clone()));
        } else {
            self.0.wake_by_ref();
        }
    }
}

/// Runs a connection whose wake-ups [`hold`] can intercept. It must stay in one task.
pub async fn drive<F: Future>(mut connection: Pin<&mut F>) -> F::Output {
    let task = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
    let waker = Waker::from(Arc::new(ConnectionWaker(task)));
    poll_fn(|_| connection.as_mut().poll(&mut Context::from_waker(&waker))).await
}

/// Calls `poll`. If that wakes a connection, returns its waker instead of waking it.
pub fn hold<T>(poll: impl FnOnce() -> T) -> (T, Option<Waker>) {
    IS_HOLDING.set(true);
    let polled = poll();
    IS_HOLDING.set(false);
    (polled, HELD.take())
}

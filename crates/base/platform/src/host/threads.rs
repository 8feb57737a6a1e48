//! Starting threads and blocking them. A simulation runs one thread at a time, so a thread that
//! waits for another in any other way would wait forever.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::simulator;

/// A running thread. Dropping this handle detaches it.
#[derive(Debug)]
pub struct Thread(Handle);

#[derive(Debug)]
enum Handle {
    Real(thread::JoinHandle<()>),
    /// The thread drops the receiver when it ends.
    Simulated(oneshot::Sender<()>),
}

impl Thread {
    /// Whether the thread has done its work.
    pub fn is_finished(&self) -> bool {
        match &self.0 {
            Handle::Real(thread) => thread.is_finished(),
            Handle::Simulated(running) => running.is_closed(),
        }
    }

    /// Blocks until the thread has ended, even if by a panic.
    pub fn join(self) {
        match self.0 {
            Handle::Real(thread) => drop(thread.join()),
            Handle::Simulated(mut running) => block_on(running.closed()),
        }
    }
}

/// Starts a thread.
pub fn spawn_thread(name: String, work: impl FnOnce() + Send + 'static) -> io::Result<Thread> {
    let Some(simulator) = simulator() else {
        return Ok(Thread(Handle::Real(thread::Builder::new().name(name).spawn(work)?)));
    };
    let (running, ended) = oneshot::channel();
    simulator.spawn(Box::new(move || {
        work();
        drop(ended);
    }));
    Ok(Thread(Handle::Simulated(running)))
}

/// Runs blocking work outside of the runtime's threads, as [`tokio::task::spawn_blocking`] does.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    let Some(simulator) = simulator() else { return tokio::task::spawn_blocking(work) };
    let (done, result) = oneshot::channel();
    simulator.spawn(Box::new(move || drop(done.send(work()))));
    tokio::spawn(async move {
        match result.await {
            Ok(result) => result,
            // The work has panicked, which ends the simulation.
            Err(_) => std::future::pending().await,
        }
    })
}

/// Blocks this thread for at most `time`.
#[expect(clippy::disallowed_methods, reason = "the replacement for threads outside of a runtime")]
pub fn sleep(time: Duration) {
    match simulator() {
        Some(simulator) => _ = simulator.park(Some(time)),
        // A relative sleep also ends if libfaketime shifts the monotonic clock.
        None => thread::sleep(time),
    }
}

/// Blocks this thread until a future is ready. The future must not need a runtime.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    loop {
        if let Some(output) = block_on_for(Duration::MAX, future.as_mut()) {
            return output;
        }
    }
}

/// As [`block_on`], but returns `None` after the timeout.
pub fn block_on_for<T>(timeout: Duration, future: impl Future<Output = T>) -> Option<T> {
    let simulator = simulator();
    let waker = match simulator {
        Some(simulator) => simulator.waker(),
        None => Waker::from(Arc::new(Unpark(thread::current()))),
    };
    // Inside a task whose budget is used up, tokio's channels would never be ready.
    let mut future = pin!(tokio::task::unconstrained(future));
    let deadline = Instant::now().checked_add(timeout);
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return Some(output);
        }
        let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        match (simulator, left) {
            (_, Some(Duration::ZERO)) => return None,
            (Some(simulator), _) => simulator.park(left).then_some(())?,
            (None, Some(left)) => thread::park_timeout(left),
            (None, None) => thread::park(),
        }
    }
}

struct Unpark(thread::Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blocked_thread_gets_the_result_or_times_out() {
        let (sender, mut receiver) = oneshot::channel();
        assert_eq!(block_on_for(Duration::from_millis(1), &mut receiver), None);
        let thread = spawn_thread("sender".into(), move || sender.send(7).unwrap()).unwrap();
        assert_eq!(block_on(receiver), Ok(7));
        thread.join();
    }
}

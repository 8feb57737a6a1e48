//! The threads of simulated processes: log writers, snapshot readers, blocking work.
//!
//! They are real threads, but only one runs at a time. The main thread, which runs all runtimes,
//! resumes one and blocks until that parks or ends. So the order of all events is reproducible.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::task::{Wake, Waker};
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::process::Process;
use crate::counters::Counter;

/// One in this many threads starts late, which varies the order of events.
const LATE_START_ODDS: u32 = 8;
/// Maximum delay of a late start, in milliseconds.
const LATE_START_MS_MAX: u64 = 20;

thread_local! {
    /// `None` on the main thread.
    static CURRENT: RefCell<Option<(Arc<Turn>, Arc<Signal>)>> = const { RefCell::new(None) };
}

/// Real threads without work. Starting a new one takes longer than most blocking work.
pub(super) struct Pool {
    main: thread::Thread,
    idle: Mutex<Vec<Worker>>,
}

#[derive(Clone)]
struct Worker {
    thread: thread::Thread,
    turn: Arc<Turn>,
}

/// What a worker and the main thread tell each other when they take turns.
#[derive(Default)]
struct Turn {
    is_workers: AtomicBool,
    job: Mutex<Option<Job>>,
    /// Set while the job is parked, with its deadline.
    parked: Mutex<Option<Parked>>,
}

struct Job {
    process: &'static Process,
    signal: Arc<Signal>,
    work: Box<dyn FnOnce() + Send>,
}

#[derive(Clone, Copy)]
struct Parked {
    until: Option<Instant>,
}

/// Wakes a parked thread.
#[derive(Default)]
struct Signal {
    is_woken: AtomicBool,
    scheduler: Arc<Notify>,
}

/// The threads of one process.
#[derive(Default)]
pub(super) struct Threads {
    all: Mutex<Vec<Thread>>,
    /// For code that blocks the runtime. All signals of the process share its `scheduler`.
    runtime: Arc<Signal>,
    is_runtime_blocked: AtomicBool,
}

#[derive(Clone)]
struct Thread {
    worker: Worker,
    signal: Arc<Signal>,
    waker: Waker,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, SeqCst);
        self.scheduler.notify_one();
    }
}

impl Pool {
    pub(super) fn new() -> Self {
        Self { main: thread::current(), idle: Mutex::default() }
    }

    fn take(&self) -> Worker {
        self.idle.lock().pop().unwrap_or_else(|| {
            let (turn, main) = (Arc::<Turn>::default(), self.main.clone());
            let (own_turn, seed) = (Arc::clone(&turn), fastrand::u64(..));
            let thread = thread::spawn(move || work(&own_turn, &main, seed));
            Worker { thread: thread.thread().clone(), turn }
        })
    }
}

/// The loop of a worker.
fn work(turn: &Arc<Turn>, main: &thread::Thread, seed: u64) {
    turn.wait_until(true);
    fastrand::seed(seed);
    loop {
        let job = turn.job.lock().take();
        if let Some(Job { process, signal, work }) = job {
            let _runtime = process.enter();
            CURRENT.set(Some((Arc::clone(turn), signal)));
            work();
        }
        turn.pass(false, main);
    }
}

impl Turn {
    /// Lets the other side run, and blocks until it passes the turn back.
    fn pass(&self, to_worker: bool, other: &thread::Thread) {
        self.is_workers.store(to_worker, SeqCst);
        other.unpark();
        self.wait_until(!to_worker);
    }

    fn wait_until(&self, is_workers: bool) {
        while self.is_workers.load(SeqCst) != is_workers {
            thread::park();
        }
    }
}

impl Thread {
    fn deadline(&self) -> Option<Instant> {
        self.worker.turn.parked.lock().and_then(|parked| parked.until)
    }

    fn is_ready(&self, now: Instant) -> bool {
        self.signal.is_woken.load(SeqCst) || self.deadline().is_some_and(|until| until <= now)
    }
}

impl Threads {
    pub(super) fn spawn(
        &self,
        process: &'static Process,
        work: Box<dyn FnOnce() + Send>,
        pool: &Pool,
    ) {
        let scheduler = Arc::clone(&self.runtime.scheduler);
        let signal = Arc::new(Signal { is_woken: AtomicBool::new(false), scheduler });
        let is_late = fastrand::u32(..LATE_START_ODDS) == 0;
        let delay_ms = if is_late { fastrand::u64(1..=LATE_START_MS_MAX) } else { 0 };
        let until = Some(Instant::now() + Duration::from_millis(delay_ms));
        let worker = pool.take();
        *worker.turn.job.lock() = Some(Job { process, signal: Arc::clone(&signal), work });
        *worker.turn.parked.lock() = Some(Parked { until });
        self.all.lock().push(Thread { worker, waker: Arc::clone(&signal).into(), signal });
        self.runtime.scheduler.notify_one();
    }

    /// The task that resumes the threads when they are woken or their time has come.
    pub(super) async fn schedule(&self, pool: &Pool) {
        loop {
            while self.run_next(pool) {}
            let deadline = self.all.lock().iter().filter_map(Thread::deadline).min();
            let woken = self.runtime.scheduler.notified();
            match deadline {
                Some(deadline) => _ = tokio::time::timeout_at(deadline, woken).await,
                None => woken.await,
            }
        }
    }

    /// Resumes a thread that is ready. Returns `false` if there is none.
    fn run_next(&self, pool: &Pool) -> bool {
        let now = Instant::now();
        let next = self.all.lock().iter().find(|thread| thread.is_ready(now)).cloned();
        next.map(|thread| self.resume(&thread, pool)).is_some()
    }

    /// Resumes the thread of a waker, although its process has ended.
    pub(super) fn run_only(&self, waker: &Waker, pool: &Pool) {
        let is_its = |thread: &&Thread| thread.waker.data() == waker.data();
        let thread = self.all.lock().iter().find(is_its).cloned();
        if let Some(thread) = thread {
            self.resume(&thread, pool);
        }
    }

    fn resume(&self, thread: &Thread, pool: &Pool) {
        let Worker { thread: real, turn } = &thread.worker;
        *turn.parked.lock() = None;
        Process::count(Counter::ThreadWakeUps, 1);
        turn.pass(true, real);
        if turn.parked.lock().is_none() {
            self.all.lock().retain(|other| !Arc::ptr_eq(&other.signal, &thread.signal));
            pool.idle.lock().push(thread.worker.clone());
        }
    }

    pub(super) fn waker(&self) -> Waker {
        let current = CURRENT.with_borrow(Clone::clone);
        current.map_or_else(|| Arc::clone(&self.runtime), |(_, signal)| signal).into()
    }

    pub(super) fn park(&self, timeout: Option<Duration>, pool: &Pool) -> bool {
        let Some((turn, signal)) = CURRENT.with_borrow(Clone::clone) else {
            self.is_runtime_blocked.store(true, SeqCst);
            let is_woken = self.block_runtime(timeout.is_some(), pool);
            self.is_runtime_blocked.store(false, SeqCst);
            self.runtime.scheduler.notify_one();
            return is_woken;
        };
        if !signal.is_woken.load(SeqCst) {
            *turn.parked.lock() = Some(Parked { until: timeout.map(|time| Instant::now() + time) });
            turn.pass(false, &pool.main);
        }
        signal.is_woken.swap(false, SeqCst)
    }

    /// Whether a task waits for a thread. No time can pass then.
    pub(super) fn is_runtime_blocked(&self) -> bool {
        self.is_runtime_blocked.load(SeqCst)
    }

    /// Runs threads until one wakes the blocked task. Those that sleep are resumed early.
    fn block_runtime(&self, has_timeout: bool, pool: &Pool) -> bool {
        while !self.runtime.is_woken.swap(false, SeqCst) {
            if self.run_next(pool) {
                continue;
            }
            if has_timeout {
                return false;
            }
            let mut sleeping = self.all.lock().clone();
            sleeping.retain(|thread| thread.deadline().is_some());
            assert!(!sleeping.is_empty(), "a task waits for threads that wait for tasks");
            for thread in &sleeping {
                self.resume(thread, pool);
            }
        }
        true
    }
}

//! A simulated process: its runtime, its threads, and its view of the machine.
//!
//! A process that has ended is never run again and never dropped. So no destructor writes
//! anything, as after a real crash.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::task::Waker;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use ranch_node::LocalShards;
use ranch_platform::agreed_time::AgreedTime;
use ranch_platform::boot_clock::BootClocks;
use ranch_platform::host::{self, Cost, Listener, Simulator, Socket};
use ranch_proto::NodeId;
use ranch_proto::limit::{Limit, SimulatedLimits};
use ranch_proto::schema::Request;
use ranch_proto::schema::request::Body;
use tokio::runtime::{EnterGuard, Runtime};
use tokio::sync::Notify;
use tokio::task::LocalSet;
use tokio::time::Instant;

use super::threads::Threads;
use super::{World, machine, socket};
use crate::cluster::{ELECTION, Host};
use crate::counters::{Counter, Counters};

/// The time of day at which every simulation begins: 2030-01-01, in milliseconds since 1970.
const START_OF_TIME_MS: u64 = 1_893_456_000_000;
/// Maximum difference between the monotonic clocks of two processes, in milliseconds.
const CLOCK_SPREAD_MS: u64 = 1_000_000;
/// Time from the boot of a machine until it can start a process, in milliseconds.
const BOOT_MS: u64 = 10_000;

thread_local! {
    static CURRENT: Cell<Option<&'static Process>> = const { Cell::new(None) };
}

/// How a process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    /// The connections of the process are closed, and its unsynced writes survive.
    Kill,
    /// The machine is silent, and may lose what is not synced.
    PowerOff,
}

pub(crate) struct Process {
    pub(crate) world: &'static World,
    pub(crate) host: Host,
    runtime: Runtime,
    /// What the monotonic clock of this process shows at time 0 of the world.
    origin: Instant,
    limits: BTreeMap<Limit, u64>,
    threads: Threads,
    agreed_time: AgreedTime,
    /// Asks for an orderly stop.
    pub(crate) stop: Notify,
    /// Ends a node as after a fault.
    pub(crate) abandon: Notify,
    /// Set when a node has opened its data.
    pub(crate) shards: OnceLock<Arc<LocalShards>>,
    pub(crate) counters: Counters,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The time of the world up to which the process has run.
    clock_ms: u64,
    is_paused: bool,
    ending: Option<Ending>,
    /// The result of the main task.
    result: Option<Result<(), String>>,
    /// The log writer, while it waits for the disk.
    log_writer: Option<Waker>,
    /// The ranges of the log that a power failure may tear.
    unsynced: Vec<(PathBuf, Range<u64>)>,
}

impl Process {
    pub(super) fn start(world: &'static World, host: Host) -> io::Result<&'static Self> {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_time().start_paused(true).build()?;
        // The new clock begins at the time of the caller, which is that of the clients.
        let zero = Self::current().map_or_else(Instant::now, |clients| clients.origin);
        let offset_ms = if host == Host::Clients { 0 } else { fastrand::u64(1..CLOCK_SPREAD_MS) };
        let process: &'static Self = Box::leak(Box::new(Self {
            world,
            host,
            runtime,
            origin: zero + Duration::from_millis(offset_ms),
            limits: world.limits.lock().clone(),
            threads: Threads::default(),
            agreed_time: AgreedTime::default(),
            stop: Notify::new(),
            abandon: Notify::new(),
            shards: OnceLock::new(),
            counters: Counters::default(),
            state: Mutex::new(State { clock_ms: world.now_ms(), ..State::default() }),
        }));
        process.spawn_task(process.threads.schedule(&world.pool));
        Ok(process)
    }

    /// Does nothing unless the power has failed.
    fn tear_unsynced(&self) {
        if self.ending() != Some(Ending::PowerOff) {
            return;
        }
        let unsynced = std::mem::take(&mut self.state.lock().unsynced);
        for (file, bytes) in unsynced {
            let torn = machine::tear(&file, bytes);
            assert!(torn.is_ok(), "cannot change {}: {torn:?}", file.display());
            self.reached("log batch torn in a crash");
        }
    }

    /// The process whose code runs on this thread.
    pub(super) fn current() -> Option<&'static Self> {
        CURRENT.get()
    }

    /// Adds to a count of the process whose code runs on this thread.
    pub(super) fn count(counter: Counter, count: u64) {
        if let Some(process) = Self::current() {
            process.counters.add(counter, count);
        }
    }

    fn make_current(process: Option<&'static Self>) {
        CURRENT.set(process);
        host::set_simulator(process.map(|process| process as &dyn Simulator));
    }

    /// Makes this thread one of the process.
    pub(super) fn enter(&'static self) -> EnterGuard<'static> {
        Self::make_current(Some(self));
        self.runtime.enter()
    }

    pub(crate) fn spawn_task(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(task);
    }

    /// Ends the process when its tasks next wait.
    pub(crate) fn exit(&self, result: Result<(), String>) {
        self.state.lock().result = Some(result);
    }

    pub(super) fn take_result(&self) -> Option<Result<(), String>> {
        self.state.lock().result.take()
    }

    /// The time of the world that the process has reached. Only its own code may call this.
    pub(crate) fn now_ms(&self) -> u64 {
        self.origin.elapsed().as_millis() as u64
    }

    /// The time up to which the process has run; `None` if it cannot run.
    pub(super) fn clock_ms(&self) -> Option<u64> {
        let state = self.state.lock();
        (!state.is_paused && state.ending.is_none()).then_some(state.clock_ms)
    }

    pub(super) fn run_until(&'static self, until_ms: u64, local: Option<&LocalSet>) {
        let from_ms = std::mem::replace(&mut self.state.lock().clock_ms, until_ms);
        let at = |ms| self.origin + Duration::from_millis(ms);
        Self::make_current(Some(self));
        let run = async {
            // At the start and after a pause, the clock jumps before any task runs.
            let missed = at(from_ms).saturating_duration_since(Instant::now());
            if !missed.is_zero() {
                tokio::time::advance(missed).await;
            }
            tokio::time::sleep_until(at(until_ms)).await;
        };
        self.counters.count_allocations(|| match local {
            Some(local) => local.block_on(&self.runtime, run),
            None => self.runtime.block_on(run),
        });
        Self::make_current(None);
    }

    pub(crate) fn set_paused(&self, is_paused: bool) {
        let mut state = self.state.lock();
        if std::mem::replace(&mut state.is_paused, is_paused) {
            state.clock_ms = state.clock_ms.max(self.world.now_ms());
        }
    }

    /// Makes a waiting log writer read the settings of its disk again.
    pub(crate) fn wake_log_writer(&self) {
        self.state.lock().log_writer.iter().for_each(Waker::wake_by_ref);
    }

    /// Ends the process. A batch that waits for the disk is either lost or written now.
    pub(super) fn end(&self, ending: Ending) {
        self.state.lock().ending = Some(ending);
        self.tear_unsynced();
        let Some(writer) = self.state.lock().log_writer.take() else { return };
        if fastrand::bool() {
            self.threads.run_only(&writer, &self.world.pool);
        } else {
            self.reached("log batch lost in a crash");
        }
    }

    fn ending(&self) -> Option<Ending> {
        self.state.lock().ending
    }

    fn halt(&self) -> ! {
        loop {
            self.threads.park(None, &self.world.pool);
        }
    }
}

impl SimulatedLimits for Process {
    fn limit(&self, limit: Limit) -> Option<u64> {
        self.limits.get(&limit).copied()
    }
}

impl Simulator for Process {
    fn spawn(&'static self, work: Box<dyn FnOnce() + Send>) {
        self.threads.spawn(self, work, &self.world.pool);
    }

    fn waker(&'static self) -> Waker {
        self.threads.waker()
    }

    fn park(&'static self, timeout: Option<Duration>) -> bool {
        self.threads.park(timeout, &self.world.pool)
    }

    fn listen(&'static self, addr: SocketAddr) -> io::Result<Box<dyn Listener>> {
        socket::listen(self, addr)
    }

    fn connect(&'static self, addr: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Socket>>> {
        Box::pin(socket::connect(self, addr))
    }

    fn loses(&self, to: NodeId, request: &Request) -> bool {
        if let Some(Body::Vote(vote)) = &request.body
            && !(vote.pre_vote || vote.leadership_transfer)
        {
            self.reached(ELECTION);
        }
        let network = self.world.network.lock();
        network.request_filter.as_ref().is_some_and(|loses| loses(self.host, to.into(), request))
    }

    fn wall_clock(&self) -> SystemTime {
        let offset_ms = self.world.machine(self.host).clock_offset_ms;
        let ms = (START_OF_TIME_MS + self.uptime_ms()).saturating_add_signed(offset_ms);
        UNIX_EPOCH + Duration::from_millis(ms)
    }

    fn uptime_ms(&self) -> u64 {
        self.now_ms() + self.world.skipped_ms()
    }

    fn agreed_time(&'static self) -> &'static AgreedTime {
        &self.agreed_time
    }

    fn boot_clocks(&'static self) -> BootClocks {
        let machine = self.world.machine(self.host);
        let booted_ms = machine.booted_ms;
        BootClocks::new(machine.boot_id, move || BOOT_MS + self.uptime_ms() - booted_ms)
    }

    fn disk_bytes(&self) -> (u64, u64) {
        self.world.machine(self.host).disk_bytes(self.world.now_ms())
    }

    fn has_small_disk(&self) -> bool {
        self.world.machine(self.host).small_disk_bytes.is_some()
    }

    fn is_disk_stalled(&self) -> bool {
        self.world.machine(self.host).stalled_until_ms > self.now_ms()
    }

    /// The whole time passes before the write, because the engine holds locks during its fsync.
    fn wait_for_log_disk(&'static self) {
        if self.ending().is_some() {
            self.halt();
        }
        let range = || {
            let time = self.world.machine(self.host).fsync_time.clone();
            time.start().as_millis() as u64..=time.end().as_millis() as u64
        };
        let (began_ms, drawn_ms) = (self.now_ms(), fastrand::u64(range()));
        while self.ending().is_none() && !self.threads.is_runtime_blocked() {
            let synced_ms = began_ms + drawn_ms.min(*range().end());
            let until_ms = synced_ms.max(self.world.machine(self.host).stalled_until_ms);
            let left = Duration::from_millis(until_ms.saturating_sub(self.now_ms()));
            if left.is_zero() {
                break;
            }
            self.state.lock().log_writer = Some(self.waker());
            self.park(Some(left));
        }
        self.state.lock().log_writer = None;
    }

    fn log_written(&'static self, file: &Path, bytes: Range<u64>) {
        self.state.lock().unsynced.push((file.to_owned(), bytes));
        if self.ending().is_some() {
            self.tear_unsynced();
            self.halt();
        }
    }

    fn sync_log(&self) {
        self.counters.add(Counter::LogSyncs, 1);
        self.state.lock().unsynced.clear();
    }

    fn apply_delay(&self) -> Duration {
        self.world.machine(self.host).apply_delay
    }

    fn record_cost(&self, cost: Cost, count: u64) {
        if cost == Cost::RowsRead {
            self.counters.add(Counter::RowsRead, count);
        } else if cost == Cost::BytesHeld {
            self.counters.add(Counter::StateWrites, 1);
            self.counters.add(Counter::StateBytes, count);
        }
        let mut costs = self.world.costs.lock();
        let peak = costs.entry(cost).or_default();
        *peak = count.max(*peak);
    }

    fn reached(&self, name: &'static str) {
        self.world.trace.count(name);
        self.world.note(&format_args!("reached: {name}"));
    }
}

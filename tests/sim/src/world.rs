//! The simulated machines and their network, and the loop that moves time forward.
//!
//! Each process has a tokio runtime of its own, whose clock is paused. A runtime does not reveal
//! its next timer, so processes lag behind the world: one catches up when a packet is due for it,
//! or after [`LAG_MS_MAX`]. Its timers still fire at their exact times. A packet that it sends
//! meanwhile is only delayed, so no effect precedes its cause.

pub(crate) mod distance;
pub(crate) mod machine;
pub(crate) mod network;
pub(crate) mod process;
mod socket;
mod threads;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use ranch_platform::host::Cost;
use ranch_proto::limit::Limit;
use tokio::task::LocalSet;

use self::machine::Machine;
use self::network::Network;
use self::process::{Ending, Process};
use self::threads::Pool;
use crate::cluster::Host;
use crate::trace::Trace;

/// Maximum time by which a process lags behind the world, in milliseconds.
const LAG_MS_MAX: u64 = 5;

/// Only one thread runs at a time, so nobody ever waits for the locks.
pub(crate) struct World {
    now_ms: AtomicU64,
    /// Time that the clocks of all machines have skipped.
    pub(crate) skipped_ms: AtomicU64,
    /// The highest costs of an entry.
    pub(crate) costs: Mutex<BTreeMap<Cost, u64>>,
    pub(crate) trace: Trace,
    pub(crate) network: Mutex<Network>,
    machines: Mutex<BTreeMap<Host, Machine>>,
    processes: Mutex<BTreeMap<Host, &'static Process>>,
    /// The limits of processes that start from now on.
    pub(crate) limits: Mutex<BTreeMap<Limit, u64>>,
    /// Processes that have ended by themselves, and their errors.
    pub(crate) exits: Mutex<Vec<(Host, String)>>,
    pool: Pool,
}

impl World {
    /// Call this on the thread that runs the simulation.
    pub(crate) fn new(trace: Trace) -> &'static Self {
        Box::leak(Box::new(Self {
            now_ms: AtomicU64::new(0),
            skipped_ms: AtomicU64::new(0),
            costs: Mutex::default(),
            trace,
            network: Mutex::default(),
            machines: Mutex::default(),
            processes: Mutex::default(),
            limits: Mutex::default(),
            exits: Mutex::default(),
            pool: Pool::new(),
        }))
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.now_ms.load(Relaxed)
    }

    pub(crate) fn skipped_ms(&self) -> u64 {
        self.skipped_ms.load(Relaxed)
    }

    /// Writes a line of the current process to the trace.
    pub(crate) fn note(&self, text: &dyn Display) {
        match Process::current() {
            Some(process) => self.trace.write(process.now_ms(), process.host, text),
            None => self.trace.write(self.now_ms(), Host::Clients, text),
        }
    }

    pub(crate) fn machine(&self, host: Host) -> MappedMutexGuard<'_, Machine> {
        let new = || Machine::new(host, self.now_ms() + self.skipped_ms());
        MutexGuard::map(self.machines.lock(), |machines| machines.entry(host).or_insert_with(new))
    }

    pub(crate) fn process(&self, host: Host) -> Option<&'static Process> {
        self.processes.lock().get(&host).copied()
    }

    /// Starts a process without tasks on a machine that has none.
    pub(crate) fn start(&'static self, host: Host) -> io::Result<&'static Process> {
        let process = Process::start(self, host)?;
        self.processes.lock().insert(host, process);
        self.network.lock().power_on(host);
        Ok(process)
    }

    /// Ends the process of a machine, if it has one.
    pub(crate) fn end(&self, host: Host, ending: Ending) {
        let process = self.processes.lock().remove(&host);
        if let Some(process) = process {
            process.end(ending);
        }
        self.network.lock().close_all(host);
        if ending == Ending::PowerOff {
            self.network.lock().power_off(host);
            self.machine(host).reboot(self.now_ms() + self.skipped_ms());
        }
    }

    /// Advances the time to the next packet or lagging process, and runs all that is due.
    /// `main` has the main task of the clients.
    pub(crate) fn step(&self, main: &LocalSet) {
        let processes: Vec<_> = self.processes.lock().values().copied().collect();
        let lagging = processes.iter().filter_map(|process| process.clock_ms());
        let due = lagging.map(|ms| ms + LAG_MS_MAX).chain(self.network.lock().next_arrival()).min();
        let now = due.unwrap_or(0).max(self.now_ms() + 1);
        self.now_ms.store(now, Relaxed);
        self.network.lock().set_time(now);
        let receivers = self.deliver(now, main);
        for process in processes {
            let Some(clock_ms) = process.clock_ms() else { continue };
            if clock_ms + LAG_MS_MAX <= now || receivers.contains(&process.host) {
                // A paused clock advances only when no task can run.
                self.run(process, now + 1, main);
            }
        }
    }

    /// Delivers the packets that are due, and returns their receivers.
    fn deliver(&self, now: u64, main: &LocalSet) -> Vec<Host> {
        let mut receivers = Vec::new();
        loop {
            let Some(host) = self.network.lock().next_receiver() else { return receivers };
            match self.process(host) {
                Some(process) if process.clock_ms().is_some_and(|ms| ms < now) => {
                    self.run(process, now, main);
                }
                _ => {
                    self.network.lock().deliver_next(&self.trace);
                    receivers.push(host);
                }
            }
        }
    }

    fn run(&self, process: &'static Process, until_ms: u64, main: &LocalSet) {
        process.run_until(until_ms, (process.host == Host::Clients).then_some(main));
        if let Some(result) = process.take_result() {
            let reason = result.as_ref().map_or_else(String::as_str, |()| "it was stopped");
            self.trace.write(until_ms, process.host, &format_args!("exits: {reason}"));
            self.exits.lock().extend(result.err().map(|error| (process.host, error)));
            self.end(process.host, Ending::Kill);
        }
    }
}

//! What a process takes from its machine: sockets, threads and the time of day.
//!
//! Nodes and routers reach them only through this module, so that `ranch-sim` can replace them. It
//! installs a [`Simulator`] on each of its threads. Without one, every function here does what its
//! counterpart in `std` or tokio does.

mod processor_time;
mod tcp;
mod threads;

use std::cell::Cell;
use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::Path;
use std::task::Waker;
use std::time::{Duration, SystemTime};

use futures_util::future::BoxFuture;
use ranch_proto::ids::NodeId;
use ranch_proto::limit::{self, SimulatedLimits};
use ranch_proto::schema::Request;

pub use self::processor_time::processor_time;
pub use self::tcp::{Listener, Socket, TcpListener, TcpStream};
pub use self::threads::{Thread, block_on, block_on_for, sleep, spawn_blocking, spawn_thread};
use crate::agreed_time::{self, AgreedTime};
use crate::boot_clock::{self, BootClocks};

thread_local! {
    static SIMULATOR: Cell<Option<&'static dyn Simulator>> = const { Cell::new(None) };
}

/// What applying one log entry takes. Unlike a time, it is the same whenever a seed is repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cost {
    /// Rows that are read from the database, and lookups that find none.
    RowsRead,
    /// The keys and values of these rows.
    BytesRead,
    /// Memory of the write batch that has the entry's rows.
    BytesHeld,
}

impl Cost {
    /// The maximum that tests accept from cluster version 5 on, in which large commands are jobs.
    #[must_use]
    pub const fn limit(self) -> u64 {
        match self {
            // An entry has up to 800 operations before its last command, which has up to 384. Each
            // takes eight rows. The trims of the history have the work of 8,192 rows.
            Self::RowsRead => (800 + 384) * 8 + 8_192,
            // An entry loads 8 MiB before its last command, which reads up to 4 MiB. It also
            // looks for their kept copies.
            Self::BytesRead => (8 + 4 + 4) << 20,
            // A batch holds 4 MiB before its last entry, which has 1 MiB and what it loads. A
            // kept read is also in memory twice as a row.
            Self::BytesHeld => (4 + 1 + 8 + 4 + 12) << 20,
        }
    }
}

/// The machine of one simulated process.
pub trait Simulator: SimulatedLimits + Send + Sync {
    /// Starts a thread that runs only while no other thread of the simulation does.
    fn spawn(&'static self, work: Box<dyn FnOnce() + Send>);

    /// The waker that ends a [`Simulator::park`] of this thread.
    fn waker(&'static self) -> Waker;

    /// Lets other threads run until this one is woken. Returns `false` after a timeout.
    fn park(&'static self, timeout: Option<Duration>) -> bool;

    /// Listens on an address of this machine.
    fn listen(&'static self, addr: SocketAddr) -> io::Result<Box<dyn Listener>>;

    /// Connects to another simulated process.
    fn connect(&'static self, addr: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Socket>>>;

    /// Whether the network loses a request on a link to a node.
    fn loses(&self, to: NodeId, request: &Request) -> bool;

    /// The time of day.
    fn wall_clock(&self) -> SystemTime;

    /// See [`uptime_ms`].
    fn uptime_ms(&self) -> u64;

    /// What this process knows about the time.
    fn agreed_time(&'static self) -> &'static AgreedTime;

    /// The clock that counts from the boot of this machine.
    fn boot_clocks(&'static self) -> BootClocks;

    /// Size and free space of the disk, in bytes.
    fn disk_bytes(&self) -> (u64, u64);

    /// Whether the free space follows the sizes of the process's files.
    fn has_small_disk(&self) -> bool;

    /// Blocks the log writer for the time that the disk needs for its batch.
    fn wait_for_log_disk(&'static self);

    /// Whether the disk finishes no write at present.
    fn is_disk_stalled(&self) -> bool;

    /// Reports bytes of the log that are written but not synced. A power failure may tear them.
    fn log_written(&'static self, file: &Path, bytes: Range<u64>);

    /// Makes all written bytes of the log durable.
    fn sync_log(&self);

    /// Additional time that applying a batch of entries takes.
    fn apply_delay(&self) -> Duration;

    /// Records a cost of an entry.
    fn record_cost(&self, cost: Cost, count: u64);

    /// Counts a rare path; see [`reached`].
    fn reached(&self, name: &'static str);
}

/// Makes the code on this thread part of a simulated process.
pub fn set_simulator(simulator: Option<&'static dyn Simulator>) {
    SIMULATOR.set(simulator);
    limit::simulate_on_this_thread(simulator.map(|simulator| simulator as _));
}

/// The machine of this thread's process, if that is simulated.
#[inline]
pub fn simulator() -> Option<&'static dyn Simulator> {
    SIMULATOR.get()
}

/// Whether this process's files reduce the free space that it measures.
pub fn files_take_space() -> bool {
    simulator().is_none_or(Simulator::has_small_disk)
}

/// Syncs the data of a file of the log.
pub fn sync_log(file: &File) -> io::Result<()> {
    let Some(simulator) = simulator() else { return file.sync_data() };
    simulator.sync_log();
    Ok(())
}

/// The time of day on this machine.
pub(crate) fn wall_clock() -> SystemTime {
    simulator().map_or_else(SystemTime::now, Simulator::wall_clock)
}

/// Milliseconds on a clock that never jumps, and also counts while the machine is suspended.
pub fn uptime_ms() -> u64 {
    simulator().map_or_else(boot_clock::read_ms, Simulator::uptime_ms)
}

/// The time since 1970: in a server the [agreed time](agreed_time), and else this machine's.
pub fn unix_time() -> Duration {
    agreed_time::now()
}

/// Marks a rare path. A simulation counts how often it gets there.
#[inline]
pub fn reached(name: &'static str) {
    if let Some(simulator) = simulator() {
        simulator.reached(name);
    }
}

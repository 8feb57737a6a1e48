//! Delays packets with a TUN device that this process reads.
//!
//! Machines with a slow link get a route to each other through the address of the bridge. The
//! kernel hands their packets to this process, which returns them later, sometimes reordered or
//! duplicated, as its seed decides. Packets of other links do not come here.
//!
//! The relay has a thread of its own. If it waited for busy clients, all links would stall at once.

mod links;

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use rustix::process::setpriority_process;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Notify;
use tokio_tun::Tun;

pub use links::{Links, Slowness};

use crate::error::HarnessError;
use crate::tool;
use crate::world::network::BRIDGE;

const DEVICE: &str = "detour0";
/// The routing table for packets to the device.
const TABLE: &str = "77";
/// Maximum packet size, above the 1500 bytes that a link carries.
const PACKET_MAX: usize = 4096;
/// Nice value of the relay's thread, so that a busy machine does not stall the links either.
const PRIORITY: i32 = -10;
/// Kernel settings: forward packets, accept asymmetric routes, and send no redirects.
const SETTINGS: [(&str, &str); 7] = [
    ("ipv4/ip_forward", "1"),
    ("ipv4/conf/all/rp_filter", "0"),
    ("ipv4/conf/br0/rp_filter", "0"),
    ("ipv4/conf/detour0/rp_filter", "0"),
    ("ipv4/conf/all/send_redirects", "0"),
    ("ipv4/conf/br0/send_redirects", "0"),
    ("ipv4/conf/default/rp_filter", "0"),
];

/// The relay, until it is dropped.
#[derive(Debug)]
pub struct Relay {
    shared: Arc<Shared>,
    _thread: OwnThread,
}

/// A runtime that may be dropped within another one.
#[derive(Debug)]
struct OwnThread(Option<Runtime>);

#[derive(Debug)]
struct Shared {
    links: Mutex<Links>,
    changed: Notify,
}

impl Relay {
    /// Whether this machine supports it.
    pub fn is_possible() -> bool {
        let device = std::fs::OpenOptions::new().read(true).write(true).open("/dev/net/tun");
        device.is_ok()
    }

    /// Creates the device and routes packets to it.
    pub fn start(seed: u64) -> Result<Self, HarnessError> {
        let failed = |error| HarnessError::io("making a detour for packets")(error);
        // Only root may raise a priority. The relay also works without.
        let hurry = || _ = setpriority_process(None, PRIORITY);
        let mut builder = Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).on_thread_start(hurry).enable_all().build();
        let runtime = runtime.map_err(failed)?;
        let (handle, thread) = (runtime.handle().clone(), OwnThread(Some(runtime)));
        let _entered = handle.enter();
        let built = Tun::builder().name(DEVICE).up().build();
        let mut devices =
            built.map_err(|error| failed(std::io::Error::other(error.to_string())))?;
        let missing = || failed(std::io::Error::other("no device"));
        let device = devices.pop().ok_or_else(missing)?;
        for (name, value) in SETTINGS {
            let path = format!("/proc/sys/net/{name}");
            std::fs::write(&path, value).map_err(HarnessError::io(format!("setting {name}")))?;
        }
        tool::run("ip", &["route", "add", "default", "dev", DEVICE, "table", TABLE])?;
        tool::run("ip", &["rule", "add", "iif", BRIDGE, "lookup", TABLE])?;
        let shared = Shared { links: Mutex::new(Links::new(seed)), changed: Notify::new() };
        let shared = Arc::new(shared);
        handle.spawn(relay(device, Arc::clone(&shared)));
        Ok(Self { shared, _thread: thread })
    }

    /// Slows links in both directions, as part of the fault with this number.
    pub fn slow(&self, fault: usize, pairs: &[(Ipv4Addr, Ipv4Addr)], slowness: Slowness) {
        self.shared.links.lock().slow(fault, pairs, slowness);
    }

    /// Limits the rate at which a machine sends on all its slow links together.
    pub fn limit_uplink(&self, machine: Ipv4Addr, bytes_per_s: u64) {
        self.shared.links.lock().limit_uplink(machine, bytes_per_s);
    }

    /// The bytes that the limited uplink of a machine has carried.
    pub fn sent_bytes(&self, machine: Ipv4Addr) -> u64 {
        self.shared.links.lock().sent_bytes(machine)
    }

    /// Ends a fault. Returns the number of packets that it delayed.
    pub fn heal(&self, fault: usize) -> u64 {
        let delayed = self.shared.links.lock().heal(fault);
        self.shared.changed.notify_one();
        delayed
    }
}

impl Drop for OwnThread {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Receives packets and sends them again when they are due, forever.
async fn relay(device: Tun, shared: Arc<Shared>) {
    let mut packet = [0; PACKET_MAX];
    loop {
        let next = shared.links.lock().next_due();
        let due = async {
            match next {
                Some(at) => tokio::time::sleep_until(at.into()).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            read = device.recv(&mut packet) => {
                let Ok(length) = read else { return };
                shared.links.lock().admit(Instant::now(), &packet[..length]);
            }
            () = due => {}
            () = shared.changed.notified() => {}
        }
        loop {
            let Some(ready) = shared.links.lock().pop_due(Instant::now()) else { break };
            // A packet that cannot be delivered is lost, as in any network.
            let _ = device.send(&ready).await;
        }
    }
}

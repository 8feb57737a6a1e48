//! How a run controls the simulated cluster: its processes, network, disks and clocks.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::{Range, RangeInclusive};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ranch_config::{Config, NodeConfig};
use ranch_net::link::LinkOptions;
use ranch_net::tls::Security;
use ranch_node::{LocalShards, NodeOptions};
use ranch_platform::host::Cost;
use ranch_proto::NodeId;
use ranch_proto::api_key::Secret;
use ranch_proto::limit::Limit;
use ranch_proto::schema::Request;

use crate::counters::Counter;
use crate::servers;
use crate::world::World;
use crate::world::distance::Line;
pub use crate::world::distance::Path;
use crate::world::process::Ending;

/// The admin key of every simulated cluster.
pub const ADMIN_KEY: &str = "pmb-v1-0123456789abcdef0123456789abcdef";

/// The name of power cuts in [`Cluster::log_counts`].
pub const POWER_OFF: &str = "a machine loses power";
/// The name of cuts of the network in [`Cluster::log_counts`].
pub const CUT: &str = "a link is cut";

/// The name of [`Cluster::elections`] in [`Cluster::log_counts`].
pub(crate) const ELECTION: &str = "a candidate asks for a vote";

const VERSION: &str = "simulated";
const NODE_PORT: u16 = 7_100;
const HTTP_PORT: u16 = 1_337;

/// A simulated machine. Numbers are below 256.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Host {
    /// The machine of a node.
    Node(u32),
    /// The machine of a stand-alone router.
    Router(u32),
    /// The machine of the run itself and of most clients. It never hangs.
    Clients,
    /// A machine for clients that may hang; see [`Cluster::start_laptop`].
    Laptop,
}

impl Host {
    /// The address of its router.
    pub fn http_addr(self) -> SocketAddr {
        SocketAddr::new(self.ip(), HTTP_PORT)
    }

    pub(crate) fn ip(self) -> IpAddr {
        match self {
            Self::Node(number) => [127, 0, 1, number as u8].into(),
            Self::Router(number) => [127, 0, 2, number as u8].into(),
            Self::Clients => [127, 0, 3, 1].into(),
            Self::Laptop => [127, 0, 3, 2].into(),
        }
    }

    /// The server with this address.
    pub(crate) fn at(ip: IpAddr) -> Option<Self> {
        let IpAddr::V4(ip) = ip else { return None };
        match ip.octets() {
            [127, 0, 1, number] => Some(Self::Node(number.into())),
            [127, 0, 2, number] => Some(Self::Router(number.into())),
            _ => None,
        }
    }
}

impl From<NodeId> for Host {
    fn from(node: NodeId) -> Self {
        Self::Node(node.0)
    }
}

impl Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(number) => write!(f, "node{number}"),
            Self::Router(number) => write!(f, "router{number}"),
            Self::Clients => f.write_str("clients"),
            Self::Laptop => f.write_str("laptop"),
        }
    }
}

/// The `[[node]]` of a simulated node. Its data directory is chosen at each start.
pub fn node_config(id: u32, with_router: bool) -> NodeConfig {
    NodeConfig {
        addr: SocketAddr::new(Host::Node(id).ip(), NODE_PORT).to_string(),
        listen: with_router.then(|| Host::Node(id).http_addr().to_string()),
        ..NodeConfig::local(id)
    }
}

/// The identity of a new router on its links.
pub fn router_link_options() -> LinkOptions {
    let (version, boot) = (VERSION.to_owned(), fastrand::u64(1..));
    LinkOptions {
        node: 0,
        version,
        boot,
        http_port: 0,
        settings: BTreeMap::new(),
        cluster_id: Arc::default(),
        generations: Arc::default(),
        security: Security::Plain,
    }
}

/// A configuration without nodes, in which nothing depends on the real machine.
pub fn base_config() -> Config {
    let mut config = Config::default();
    config.nodes.clear();
    config.limits.memory_mb = 1_024;
    config.router.log_requests = false;
    config.storage.block_cache_mb = Some(8);
    config.storage.disk_reserve_mb = 16;
    config
}

/// Controls the simulation. Only tasks of the clients may change it.
#[derive(Clone)]
pub struct Cluster {
    world: &'static World,
}

impl Cluster {
    pub(crate) fn new(world: &'static World) -> Self {
        Self { world }
    }

    /// Starts a node or a stand-alone router, unless it runs.
    pub fn start(&self, host: Host, config: Arc<Config>) {
        if self.is_running(host) {
            return;
        }
        self.trace(format_args!("start {host}"));
        match self.world.start(host) {
            Ok(process) => process.spawn_task(async move {
                let result = match host {
                    Host::Node(id) => servers::node(process, id, &config).await,
                    _ => servers::router(process, &config).await,
                };
                process.exit(result.map_err(|error| error.to_string()));
            }),
            Err(error) => self.world.exits.lock().push((host, error.to_string())),
        }
    }

    /// Starts a process without tasks on [`Host::Laptop`]. [`Cluster::run_on`] adds them.
    pub fn start_laptop(&self) -> io::Result<()> {
        self.world.start(Host::Laptop).map(drop)
    }

    /// The options with which the next process opens the data of a stopped node.
    pub fn node_options(&self, id: NodeId, config: &Config) -> io::Result<NodeOptions> {
        let mut config = config.clone();
        let own = config.nodes.iter_mut().find(|node| node.id == id.0);
        let own = own.ok_or_else(|| io::Error::other("the configuration lacks this node"))?;
        own.data_dir = self.world.machine(id.into()).next_data_dir()?;
        Ok(NodeOptions {
            join_secret: None,
            config_file: None,
            node: own.clone(),
            record: ranch_node::MembershipRecord::default(),
            config: Arc::new(config),
            admin_key: Some(Secret::new(ADMIN_KEY)),
            version: VERSION.to_owned(),
            security: Security::Plain,
        })
    }

    /// The data directory of a node. It changes with each start.
    pub fn data_dir(&self, host: Host) -> PathBuf {
        self.world.machine(host).data_dir()
    }

    /// The ranch as a running node sees it. Requests need [`Cluster::run_on`].
    pub fn shards(&self, node: NodeId) -> Option<Arc<LocalShards>> {
        self.world.process(node.into())?.shards.get().cloned()
    }

    /// Runs a task in a process, with that clock. Never returns if the process ends first.
    pub async fn run_on<T: Send + 'static>(
        &self,
        host: Host,
        task: impl Future<Output = T> + Send + 'static,
    ) -> T {
        let (done, result) = tokio::sync::oneshot::channel();
        if let Some(process) = self.world.process(host) {
            process.spawn_task(async move { drop(done.send(task.await)) });
        }
        let Ok(result) = result.await else { return std::future::pending().await };
        result
    }

    /// Ends a node as after a fault, but not its process.
    pub fn abandon(&self, host: Host) {
        self.trace(format_args!("abandon {host}"));
        if let Some(process) = self.world.process(host) {
            process.abandon.notify_one();
        }
    }

    /// Ends a process at once. Its peers see their connections close.
    pub fn kill(&self, host: Host) {
        self.trace(format_args!("kill {host}"));
        self.world.end(host, Ending::Kill);
    }

    /// Ends a process, and silences its machine until the next start.
    pub fn power_off(&self, host: Host) {
        self.trace(format_args!("power off {host}"));
        self.world.trace.count(POWER_OFF);
        self.world.end(host, Ending::PowerOff);
    }

    /// Begins an orderly stop.
    pub fn stop(&self, host: Host) {
        self.trace(format_args!("stop {host}"));
        if let Some(process) = self.world.process(host) {
            process.stop.notify_one();
        }
    }

    /// Suspends a process, as `SIGSTOP` does.
    pub fn pause(&self, host: Host) {
        self.trace(format_args!("pause {host}"));
        if let Some(process) = self.world.process(host) {
            process.set_paused(true);
        }
    }

    /// Continues a suspended process.
    pub fn resume(&self, host: Host) {
        self.trace(format_args!("resume {host}"));
        if let Some(process) = self.world.process(host) {
            process.set_paused(false);
        }
    }

    /// Gives a node an empty disk, from its next start on.
    pub fn wipe(&self, host: Host) {
        self.trace(format_args!("wipe {host}"));
        self.world.machine(host).wipe();
    }

    /// Whether the machine has a process, even a suspended one.
    pub fn is_running(&self, host: Host) -> bool {
        self.world.process(host).is_some()
    }

    /// The processes that have failed since the last call, and their errors.
    pub fn take_exits(&self) -> Vec<(Host, String)> {
        std::mem::take(&mut self.world.exits.lock())
    }

    /// Lowers a limit for the processes that start from now on.
    pub fn set_limit(&self, limit: Limit, value: u64) {
        self.trace(format_args!("limit {limit:?} to {value}"));
        self.world.limits.lock().insert(limit, value);
    }

    /// Holds back all packets in one direction until [`Cluster::heal`].
    pub fn cut(&self, from: Host, to: Host) {
        self.trace(format_args!("cut {from} > {to}"));
        self.world.trace.count(CUT);
        self.world.network.lock().cut(from, to);
    }

    /// Holds back large packets in one direction until [`Cluster::heal`], and with them the rest of
    /// their connections.
    pub fn drop_large_packets(&self, from: Host, to: Host) {
        self.trace(format_args!("black hole {from} > {to}"));
        self.world.network.lock().black_holes.insert((from, to));
    }

    /// Delays the packets that are sent in one direction until [`Cluster::heal`].
    pub fn delay(&self, from: Host, to: Host, time: Duration) {
        self.trace(format_args!("delay {from} > {to} by {time:?}"));
        self.world.network.lock().delay(from, to, time.as_millis() as u64);
    }

    /// Limits the rate at which a machine receives until [`Cluster::heal`]. A large transfer fills
    /// the `queue` of that line, and so delays all other packets.
    pub fn throttle(&self, to: Host, bytes_per_s: u64, queue: Duration) {
        self.trace(format_args!("throttle {to}: {bytes_per_s} bytes per second, {queue:?}"));
        self.world.network.lock().throttles.insert(to, Line::new(bytes_per_s, queue));
    }

    /// Makes one machine distant from another, in one direction. [`Cluster::heal`] keeps this.
    pub fn set_path(&self, from: Host, to: Host, path: Path) {
        self.trace(format_args!("path {from} > {to}: {path:?}"));
        self.world.network.lock().distances.set_path(from, to, path);
    }

    /// Limits the rate at which a machine sends to all distant machines together.
    pub fn set_uplink(&self, host: Host, bytes_per_s: u64) {
        self.trace(format_args!("uplink of {host}: {bytes_per_s} bytes per second"));
        self.world.network.lock().distances.set_uplink(host, bytes_per_s);
    }

    /// Gives all further packets within a site the shortest latency instead of a random one.
    pub fn fix_latency(&self) {
        self.world.network.lock().has_fixed_latency = true;
    }

    /// Holds back one direction of the open connections for some time. New connections work.
    pub fn stall_connections(&self, from: Host, to: Host, time: Duration) {
        self.trace(format_args!("stall connections {from} > {to} for {time:?}"));
        self.world.network.lock().stall(from, to, || 0..time.as_millis() as u64);
    }

    /// Holds back one direction of each open connection separately. `choose_ms` returns when its
    /// stall begins and ends, in milliseconds from now.
    pub fn stall_each_connection(
        &self,
        from: Host,
        to: Host,
        choose_ms: impl FnMut() -> Range<u64>,
    ) {
        self.trace(format_args!("stall each connection {from} > {to}"));
        self.world.network.lock().stall(from, to, choose_ms);
    }

    /// Holds back the new connections of one machine to another for some time.
    pub fn hold_new_connections(&self, from: Host, to: Host, time: Duration) {
        self.trace(format_args!("hold new connections {from} > {to} for {time:?}"));
        self.world.network.lock().hold_connects(from, to, time.as_millis() as u64);
    }

    /// Resets the open connections between two machines. The packets on their way to `one` are
    /// lost.
    pub fn reset_connections(&self, one: Host, other: Host) {
        self.trace(format_args!("reset connections between {one} and {other}"));
        self.world.network.lock().reset(one, other);
    }

    /// Delivers the requests on the open links of a server again, on new connections.
    pub fn duplicate(&self, from: Host, to: Host) {
        self.trace(format_args!("duplicate {from} > {to}"));
        self.world.network.lock().duplicate(from, to);
    }

    /// Loses the requests on links for which `filter` is true, given their sender and receiver,
    /// until [`Cluster::heal`]. The links stay up.
    pub fn lose_requests(&self, filter: impl Fn(Host, Host, &Request) -> bool + Send + 'static) {
        self.trace("lose requests");
        self.world.network.lock().request_filter = Some(Box::new(filter));
    }

    /// Whether a machine has an open connection to another.
    pub fn is_connected(&self, from: Host, to: Host) -> bool {
        !self.world.network.lock().open_ends(from, to).is_empty()
    }

    /// Ends all cuts, delays and losses.
    pub fn heal(&self) {
        self.trace("heal the network");
        self.world.network.lock().heal();
    }

    /// Sets the time of an fsync of the log. A running one ends within the new maximum.
    pub fn set_fsync_time(&self, host: Host, time: RangeInclusive<Duration>) {
        self.trace(format_args!("fsyncs of {host} take {time:?}"));
        self.world.machine(host).fsync_time = time;
        self.wake_log_writer(host);
    }

    /// Lets no fsync of the log return for some time. Replaces an earlier stall.
    pub fn stall_fsync(&self, host: Host, time: Duration) {
        self.trace(format_args!("stall fsyncs of {host} for {time:?}"));
        self.world.machine(host).stalled_until_ms = self.world.now_ms() + time.as_millis() as u64;
        self.wake_log_writer(host);
    }

    fn wake_log_writer(&self, host: Host) {
        if let Some(process) = self.world.process(host) {
            process.wake_log_writer();
        }
    }

    /// Sets the time that a node takes to apply a batch of entries.
    pub fn set_apply_delay(&self, host: Host, time: Duration) {
        self.trace(format_args!("apply on {host} takes {time:?}"));
        self.world.machine(host).apply_delay = time;
    }

    /// Sets the error of a machine's time of day.
    pub fn set_clock_offset(&self, host: Host, ms: i64) {
        self.trace(format_args!("clock of {host} is off by {ms} ms"));
        self.world.machine(host).clock_offset_ms = ms;
    }

    /// Sets the free space that a node measures; `None` for ample space. No write fails.
    pub fn set_free_bytes(&self, host: Host, bytes: Option<u64>) {
        self.trace(format_args!("free bytes of {host}: {bytes:?}"));
        self.world.machine(host).free_bytes = bytes;
    }

    /// Gives a node a disk of this size, on which its files take space. Still no write fails.
    pub fn set_disk_bytes(&self, host: Host, bytes: u64) {
        self.world.machine(host).small_disk_bytes = Some(bytes);
    }

    /// The free space of a node's disk.
    pub fn free_bytes(&self, host: Host) -> u64 {
        let mut machine = self.world.machine(host);
        machine.measured = None;
        machine.disk_bytes(self.world.now_ms()).1
    }

    /// The bytes that other programs have on a disk from [`Cluster::set_disk_bytes`].
    pub fn foreign_bytes(&self, host: Host) -> u64 {
        self.world.machine(host).foreign_bytes
    }

    /// Changes [`Cluster::foreign_bytes`].
    pub fn set_foreign_bytes(&self, host: Host, bytes: u64) {
        self.trace(format_args!("foreign bytes of {host}: {bytes}"));
        self.world.machine(host).foreign_bytes = bytes;
    }

    /// Lets time pass at once, as if all machines were suspended: the time of day and the boot
    /// clocks advance, but no timer does.
    pub fn skip(&self, time: Duration) {
        self.trace(format_args!("skip {time:?}"));
        self.world.skipped_ms.fetch_add(time.as_millis() as u64, Relaxed);
    }

    /// The highest costs of an entry on any node since the last call.
    pub fn take_costs(&self) -> BTreeMap<Cost, u64> {
        std::mem::take(&mut self.world.costs.lock())
    }

    /// A count of the process on a machine, since its start; 0 if none runs.
    pub fn count(&self, host: Host, counter: Counter) -> u64 {
        self.world.process(host).map_or(0, |process| process.counters.get(counter))
    }

    /// Writes a line to the trace.
    pub fn trace(&self, text: impl Display) {
        self.world.note(&text);
    }

    /// How many requests for votes the replicas have sent. Pre-Votes and transfers of leadership
    /// do not count.
    pub fn elections(&self) -> u64 {
        self.log_counts().get(ELECTION).copied().unwrap_or(0)
    }

    /// How often the servers have logged each message, and reached each rare path.
    pub fn log_counts(&self) -> BTreeMap<String, u64> {
        self.world.trace.counts()
    }
}

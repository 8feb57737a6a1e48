//! The environment of a ranch under test: a directory on a real disk, free ports, and `ranch.toml`.

use std::fmt::Write as _;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net as unix;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::error::HarnessError;
use crate::tool;
use crate::world::World;
use crate::world::disk::Disk;
use crate::world::network::{ROUTER, node_ip, node_name, socket};

/// Ports that the harness uses. They are below the range for outgoing connections, so a stopped
/// process finds its port free when it returns.
const PORTS: std::ops::Range<u16> = 15_000..27_000;
/// Ports of a ranch whose data becomes that of a release in the tests. Nodes with such data call
/// its old addresses, where no other test may listen. The data of 0.3.0 has ports below [`PORTS`].
const RELEASED_PORTS: std::ops::Range<u16> = 27_000..30_000;
/// Environment variable that enables TLS between the processes of every ranch under test if it is
/// 1, as `docs/how-to/declarative.md` recommends.
pub const TLS: &str = "RANCH_TEST_TLS";
/// `f_type` of file systems that live in memory, from `linux/magic.h`: tmpfs and ramfs.
const IN_MEMORY: [i64; 2] = [0x0102_1994, 0x8584_58f6];

/// The ranch to build. The default has three nodes and few shards, timers for a small machine, and
/// storage settings that cause early snapshots.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a setting of its own")]
pub struct Layout {
    /// Number of nodes, with ids from 1.
    pub nodes: u32,
    /// Number of machines that may join later. `ranch.toml` does not list them.
    pub spare: u32,
    pub shards: u32,
    /// Number of replicas per shard.
    pub replicas: u32,
    /// Whether each node embeds a router.
    pub embedded: bool,
    /// The world (see [`World`]) of this process, if each machine needs its own address in it.
    /// Otherwise all machines use loopback.
    pub world: Option<World>,
    /// Size of each node's own disk in MiB; 0 for none. Requires a world that can mount file
    /// systems.
    pub disk_mib: u64,
    /// Whether each node has its own clock. Requires a world.
    pub clocks: bool,
    /// Whether `ranch.toml` has host names instead of IP addresses. Requires a world.
    pub host_names: bool,
    /// Seed for delaying packets, if links may be slow. Requires a world.
    pub detour_seed: Option<u64>,
    /// Whether connections to nodes pass through relays that can stall them. Excludes a world.
    pub relayed: bool,
    /// Minimum and maximum election timeout in milliseconds; `None` for the default.
    pub election_ms: Option<[u64; 2]>,
    /// Milliseconds between flushes of applied state.
    pub flush_interval_ms: u64,
    /// Number of log entries that a group keeps after a snapshot.
    pub log_keep_entries: u64,
    /// Seconds between two comparisons of a shard's replicas.
    pub verify_interval_s: u64,
    /// Additional lines for `[limits]`.
    pub limits: String,
    /// Whether nodes and routers use TLS.
    pub tls: bool,
    /// Disables certificates even if [`TLS`] is set, for tests of links without them.
    pub plain: bool,
    /// Seconds after which an absent machine is replaced; 0 for never.
    pub replace_dead_after_s: u64,
    /// Maximum rate at which a node sends snapshots, in MiB/s; `None` for the default.
    pub snapshot_rate_mb_s: Option<u32>,
    /// Number of failure zones, assigned to the nodes in turn; 0 for none.
    pub zones: u32,
    /// Whether only an operator raises the cluster version.
    pub hold_version: bool,
}

impl Default for Layout {
    fn default() -> Self {
        Self {
            nodes: 3,
            spare: 0,
            shards: 4,
            replicas: 3,
            embedded: false,
            world: None,
            disk_mib: 0,
            clocks: false,
            host_names: false,
            detour_seed: None,
            relayed: false,
            election_ms: None,
            flush_interval_ms: 500,
            log_keep_entries: 64,
            verify_interval_s: 3_600,
            limits: String::new(),
            tls: false,
            plain: false,
            replace_dead_after_s: 0,
            snapshot_rate_mb_s: None,
            zones: 0,
            hold_version: false,
        }
    }
}

/// The addresses and the data directory of a node.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// Its id in `ranch.toml`.
    pub id: u32,
    /// Its name in `ranch.toml`.
    pub name: String,
    /// Its address for other processes.
    pub addr: SocketAddr,
    /// The address at which it listens, if `addr` belongs to a relay.
    pub bind: Option<SocketAddr>,
    /// The address of its embedded router, if any.
    pub listen: Option<SocketAddr>,
    /// Its data directory, which may not exist yet.
    pub data_dir: PathBuf,
    /// Its failure zone, if any.
    pub zone: Option<String>,
}

/// A layout with its directory, ports and configuration file.
#[derive(Debug)]
pub struct Deployment {
    // Declared before the directory, so that disks are unmounted before it is removed.
    /// The disks of nodes that have their own.
    pub disks: Vec<Disk>,
    /// The directory that contains everything; removed with this value.
    pub dir: TempDir,
    pub config: PathBuf,
    /// The address of the router.
    pub router: SocketAddr,
    /// The nodes, by ascending id.
    pub nodes: Vec<NodeConfig>,
    /// The directory for certificates, if TLS is enabled.
    pub certs: Option<PathBuf>,
}

impl Layout {
    /// Creates the directory, chooses ports and writes `ranch.toml`.
    ///
    /// # Errors
    /// When the directory would be in memory or cannot be created, or no port or disk is available.
    pub fn prepare(&self) -> Result<Deployment, HarnessError> {
        let dir = scratch_dir()?;
        let disks = self.disks(dir.path())?;
        let mut addresses = self.addresses()?.into_iter();
        let mut next = || addresses.next().unwrap_or(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));
        let router = next();
        let nodes = (1..=self.machines())
            .map(|id| NodeConfig {
                id,
                name: node_name(id),
                addr: next(),
                bind: self.relayed.then(&mut next),
                listen: self.embedded.then(&mut next),
                zone: (self.zones > 0).then(|| format!("zone{}", (id - 1) % self.zones + 1)),
                data_dir: disks
                    .iter()
                    .find(|disk| disk.node == id)
                    .map_or_else(|| dir.path().join(node_name(id)), Disk::data_dir),
            })
            .collect::<Vec<_>>();
        let config = dir.path().join("ranch.toml");
        let certs = self.tls.then(|| dir.path().join("certs"));
        let listed = &nodes[..self.nodes as usize];
        std::fs::write(&config, self.config(router, listed, certs.as_deref()))
            .map_err(HarnessError::io(format!("writing {}", config.display())))?;
        Ok(Deployment { disks, dir, config, router, nodes, certs })
    }

    /// As [`Self::prepare`], but enables TLS if [`TLS`] asks for it, and creates certificates for
    /// all nodes if TLS is enabled. `binary` is the `ranch` that creates them.
    pub fn prepare_with_certs(&self, binary: &Path) -> Result<Deployment, HarnessError> {
        let asked = std::env::var_os(TLS).is_some_and(|value| value == "1");
        let tls = self.tls || (asked && !self.plain);
        let deployment = Self { tls, ..self.clone() }.prepare()?;
        if tls {
            let (binary, config) = (binary.to_string_lossy(), deployment.config.to_string_lossy());
            tool::run(&binary, &["certs", "init", "--config", &config])?;
            // `ranch.toml` does not list the machines that may join later.
            for node in &deployment.nodes[self.nodes as usize..] {
                let id = node.id.to_string();
                let words = ["certs", "issue", &node.name, "--id", &id, "--config", &config];
                tool::run(&binary, &words)?;
            }
        }
        Ok(deployment)
    }

    /// Number of all machines, including those that may join later.
    pub fn machines(&self) -> u32 {
        self.nodes + self.spare
    }

    /// Addresses for the router, then for each node with its relay and its embedded router, if any.
    fn addresses(&self) -> Result<Vec<SocketAddr>, HarnessError> {
        if self.world.is_none() {
            let per_node = 1 + usize::from(self.relayed) + usize::from(self.embedded);
            return free_ports(1 + self.machines() as usize * per_node);
        }
        let node = |id| {
            let addr = socket(node_ip(id));
            let router = SocketAddr::from((addr.ip(), addr.port() + 1));
            std::iter::once(addr).chain(self.embedded.then_some(router))
        };
        Ok(std::iter::once(socket(ROUTER)).chain((1..=self.machines()).flat_map(node)).collect())
    }

    fn disks(&self, dir: &Path) -> Result<Vec<Disk>, HarnessError> {
        let mib = self.disk_mib;
        let own = self.world == Some(World::Root) && mib > 0;
        (1..=self.machines()).filter(|_| own).map(|node| Disk::make(dir, node, mib)).collect()
    }

    /// A node's `addr` in `ranch.toml`.
    pub(crate) fn addr_of(&self, node: &NodeConfig) -> String {
        if self.host_names {
            format!("{}:{}", node.name, node.addr.port())
        } else {
            node.addr.to_string()
        }
    }

    /// The text of `ranch.toml` with these nodes and this certificate directory.
    pub(crate) fn config<'a>(
        &self,
        router: SocketAddr,
        nodes: impl IntoIterator<Item = &'a NodeConfig>,
        certs: Option<&Path>,
    ) -> String {
        let Self { shards, replicas, flush_interval_ms, log_keep_entries, .. } = self;
        let Self { verify_interval_s, limits, .. } = self;
        let sending = self.snapshot_rate_mb_s.map(|rate| format!("snapshot_rate_mb_s = {rate}\n"));
        let timers = self.election_ms.map_or_else(String::new, |[min, max]| {
            let beat = min / 3;
            format!("heartbeat_ms = {beat}\nelection_min_ms = {min}\nelection_max_ms = {max}\n")
        });
        let mut text = format!(
            "[cluster]\nname = \"test\"\nshards = {shards}\n\
             replicas = {replicas}\n{timers}{}\n\
             [storage]\nflush_interval_ms = {flush_interval_ms}\n\
             log_keep_entries = {log_keep_entries}\nverify_interval_s = {verify_interval_s}\n{}\n\
             [placement]\nreplace_dead_after_s = {}\n\n\
             [router]\nlisten = \"{router}\"\n\n[limits]\n{limits}\n\n\
             [tls]\nallow_plaintext = {}\n",
            if self.hold_version { "hold_version = true\n" } else { "" },
            sending.unwrap_or_default(),
            self.replace_dead_after_s,
            self.world.is_some()
        );
        if let Some(certs) = certs {
            let certs = toml::Value::from(certs.to_string_lossy().as_ref());
            // Writing to a String cannot fail, here and below.
            let _ = writeln!(text, "dir = {certs}");
        }
        for node in nodes {
            let NodeConfig { id, name, bind, listen, data_dir, zone, .. } = node;
            let addr = self.addr_of(node);
            let data_dir = toml::Value::from(data_dir.to_string_lossy().as_ref());
            let _ = write!(
                text,
                "\n[[node]]\nid = {id}\nname = \"{name}\"\naddr = \"{addr}\"\n\
                 data_dir = {data_dir}\n"
            );
            if let Some(zone) = zone {
                let _ = writeln!(text, "zone = \"{zone}\"");
            }
            if let Some(bind) = bind {
                let _ = writeln!(text, "bind = \"{bind}\"");
            }
            if let Some(listen) = listen {
                let _ = writeln!(text, "listen = \"{listen}\"");
            }
        }
        text
    }
}

/// Creates a directory under `TMPDIR` (or the system's directory for temporary files).
///
/// # Errors
/// When that directory is in memory, where durability cannot be tested, or is not writable.
pub fn scratch_dir() -> Result<TempDir, HarnessError> {
    let parent = std::env::temp_dir();
    refuse_memory(&parent)?;
    tempfile::Builder::new()
        .prefix("ranch-")
        .tempdir_in(&parent)
        .map_err(HarnessError::io(format!("making a directory in {}", parent.display())))
}

fn refuse_memory(path: &Path) -> Result<(), HarnessError> {
    let stat = rustix::fs::statfs(path).map_err(|error| {
        HarnessError::io(format!("checking the file system of {}", path.display()))(error.into())
    })?;
    if IN_MEMORY.contains(&stat.f_type) {
        return Err(HarnessError::InMemory { path: path.to_owned() });
    }
    Ok(())
}

/// Finds free loopback ports, and reserves them until this process ends. So no other harness takes
/// the port of a node that is stopped or has not started yet.
pub fn free_ports(count: usize) -> Result<Vec<SocketAddr>, HarnessError> {
    let is_released = std::env::var_os("RANCH_RELEASED_DIR").is_some();
    let range = if is_released { RELEASED_PORTS } else { PORTS };
    let start = fastrand::u16(range.clone());
    let candidates = (start..range.end).chain(range.start..start);
    let ports: Vec<SocketAddr> = candidates
        .map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)))
        .filter(|addr| reserve(addr.port()) && TcpListener::bind(addr).is_ok())
        .take(count)
        .collect();
    if ports.len() < count {
        return Err(HarnessError::NoPort { low: range.start, high: range.end - 1 });
    }
    Ok(ports)
}

/// Reserves a port with an abstract socket of its name. Returns false if it is reserved already.
/// The kernel frees the name when this process ends.
fn reserve(port: u16) -> bool {
    let name = unix::SocketAddr::from_abstract_name(format!("ranch-test-port-{port}"));
    name.and_then(|name| unix::UnixDatagram::bind_addr(&name)).map(std::mem::forget).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn ports_differ_and_are_free() {
        let ports = free_ports(20).unwrap();
        assert_eq!(ports.iter().collect::<HashSet<_>>().len(), 20);
        for port in ports {
            TcpListener::bind(port).unwrap();
            assert!(!reserve(port.port()), "{port} is not reserved");
        }
    }

    #[test]
    fn memory_is_refused_with_the_remedy() {
        let error = refuse_memory(Path::new("/dev/shm")).unwrap_err().to_string();
        assert!(error.contains("TMPDIR"), "{error}");
    }

    #[test]
    fn a_ranch_accepts_the_configuration() {
        let layout = Layout {
            embedded: true,
            nodes: 5,
            spare: 2,
            zones: 3,
            snapshot_rate_mb_s: Some(7),
            ..Layout::default()
        };
        let deployment = layout.prepare().unwrap();
        let text = std::fs::read_to_string(&deployment.config).unwrap();
        let config = ranch_config::Config::parse(&text).unwrap();
        assert_eq!(config.cluster.shards, Some(layout.shards));
        assert_eq!(config.router.listen, deployment.router.to_string());
        let nodes: Vec<_> = config.nodes.iter().map(|node| node.id).collect();
        assert_eq!(nodes, [1, 2, 3, 4, 5]);
        assert_eq!(config.nodes[4].data_dir, deployment.nodes[4].data_dir);
        assert!(config.nodes.iter().all(|node| node.listen.is_some()));
        assert_eq!(
            (config.nodes[3].zone.as_str(), config.nodes[4].zone.as_str()),
            ("zone1", "zone2")
        );
        assert_eq!(config.storage.snapshot_rate_mb_s, 7);
        assert_eq!(deployment.nodes.len(), 7, "those that may join have a place, too");
    }
}

//! Backlogs: each direction of each connection of a node stalls separately, and then delivers
//! everything that it has held. No byte is lost or reordered within its connection.
//!
//! Inbound traffic stalls first, so the node has requests in flight that were already answered.
//! These replies can reach a deposed leader before any news of its successor.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{fs, io};

use fastrand::Rng;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::Injection;
use crate::error::HarnessError;
use crate::layout::NodeConfig;
use crate::ranch::Ranch;

/// Maximum bytes that a relay reads at a time.
const READ_BYTES_MAX: usize = 64 << 10;

/// Stalled connections.
#[derive(Debug)]
pub struct Backlogs {
    connections: Vec<Arc<Connection>>,
    end: Instant,
}

/// A TCP relay in front of each node that has a `bind` address. They stop when this is dropped.
#[derive(Debug, Default)]
pub(crate) struct NodeRelays {
    connections: Arc<Connections>,
    tasks: JoinSet<()>,
}

type Connections = Mutex<Vec<Weak<Connection>>>;

#[derive(Debug, Default)]
struct Connection {
    caller_port: u16,
    /// The node that has accepted it.
    node: u32,
    requests: Direction,
    replies: Direction,
}

#[derive(Debug, Default)]
struct Direction {
    stall: Mutex<Option<Range<Instant>>>,
    /// Number of stalls that have held bytes.
    backlogs: AtomicU64,
}

impl Backlogs {
    /// Schedules the stalls. Outbound ones begin after `delay_ms`, and each ends within `hold_ms`.
    pub fn begin(
        Injection { spec, nodes, .. }: Injection<'_>,
        ranch: &mut Ranch,
        rng: &mut Rng,
    ) -> Result<Self, HarnessError> {
        let mut ports = Vec::new();
        for &node in nodes {
            if let Some(pid) = ranch.node(node)?.pid() {
                ports.extend(local_ports(pid).map_err(HarnessError::io("listing sockets"))?);
            }
        }
        let connections: Vec<_> =
            ranch.node_relays().connections.lock().iter().filter_map(Weak::upgrade).collect();
        let now = Instant::now();
        let mut after = |[low, high]: [u64; 2]| now + Duration::from_millis(rng.u64(low..=high));
        let outbound_start = after(spec.delay_ms);
        for connection in &connections {
            let Connection { caller_port, node, requests, replies } = &**connection;
            let (inbound, outbound) = if nodes.contains(node) {
                (requests, replies)
            } else if ports.contains(caller_port) {
                (replies, requests)
            } else {
                continue;
            };
            *inbound.stall.lock() = Some(now..after(spec.hold_ms));
            *outbound.stall.lock() = Some(outbound_start..after(spec.hold_ms));
        }
        Ok(Self { connections, end: now + Duration::from_millis(spec.hold_ms[1]) })
    }

    /// Waits until all stalls have ended. Returns the number of those that have held bytes.
    pub async fn heal(self) -> u64 {
        sleep_until(self.end).await;
        let directions = self.connections.iter().flat_map(|it| [&it.requests, &it.replies]);
        directions.map(|direction| direction.backlogs.swap(0, Relaxed)).sum()
    }
}

impl NodeRelays {
    pub(crate) fn start(nodes: &[NodeConfig]) -> io::Result<Self> {
        let mut relays = Self::default();
        for node in nodes {
            let Some(bind) = node.bind else { continue };
            let listener = std::net::TcpListener::bind(node.addr)?;
            listener.set_nonblocking(true)?;
            let listener = TcpListener::from_std(listener)?;
            relays.tasks.spawn(accept(listener, node.id, bind, Arc::clone(&relays.connections)));
        }
        Ok(relays)
    }
}

async fn accept(listener: TcpListener, node: u32, bind: SocketAddr, all: Arc<Connections>) {
    let mut tasks = JoinSet::new();
    while let Ok((caller, from)) = listener.accept().await {
        let connection = Connection { caller_port: from.port(), node, ..Connection::default() };
        let (connection, mut all) = (Arc::new(connection), all.lock());
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&connection));
        tasks.spawn(connection.serve(caller, bind));
        while tasks.try_join_next().is_some() {}
    }
}

impl Connection {
    async fn serve(self: Arc<Self>, mut caller: TcpStream, bind: SocketAddr) -> io::Result<()> {
        let mut node = TcpStream::connect(bind).await?;
        caller.set_nodelay(true)?;
        node.set_nodelay(true)?;
        let ((from_caller, to_caller), (from_node, to_node)) = (caller.split(), node.split());
        let requests = self.requests.forward(from_caller, to_node);
        tokio::try_join!(requests, self.replies.forward(from_node, to_caller)).map(drop)
    }
}

impl Direction {
    async fn forward(&self, mut from: ReadHalf<'_>, mut to: WriteHalf<'_>) -> io::Result<()> {
        let mut buffer = vec![0; READ_BYTES_MAX];
        while let length @ 1.. = from.read(&mut buffer).await? {
            let stall = self.stall.lock().clone();
            if let Some(stall) = stall.filter(|stall| stall.contains(&Instant::now())) {
                self.backlogs.fetch_add(1, Relaxed);
                sleep_until(stall.end).await;
            }
            to.write_all(&buffer[..length]).await?;
        }
        to.shutdown().await
    }
}

/// The local ports of a process's TCP sockets. On loopback, only these identify a caller.
fn local_ports(pid: u32) -> io::Result<Vec<u16>> {
    let files = fs::read_dir(format!("/proc/{pid}/fd"))?;
    // A file may be closed while the directory is read.
    let files: HashSet<_> = files.filter_map(|it| fs::read_link(it.ok()?.path()).ok()).collect();
    let own_port = |row: &str| {
        let columns: Vec<_> = row.split_whitespace().collect();
        let (local, inode) = (columns.get(1)?, columns.get(9)?);
        let port = u16::from_str_radix(local.split_once(':')?.1, 16).ok()?;
        files.contains(&PathBuf::from(format!("socket:[{inode}]"))).then_some(port)
    };
    Ok(fs::read_to_string("/proc/net/tcp")?.lines().filter_map(own_port).collect())
}

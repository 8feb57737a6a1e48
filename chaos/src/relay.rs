//! A TCP relay on loopback that behaves like a bad network or a proxy, between a client and one
//! HTTP server: a router, or S3.
//!
//! One [`Rule`] is in effect at a time. The relay reads only the heads of HTTP/1.1 requests, and
//! passes all other bytes on unchanged, so signatures stay valid.
//!
//! A relay with a [`Distance`] has no rules. It only delays bytes, so it suits any protocol.

mod connection;
mod distance;
mod head;
mod rule;

use std::collections::HashSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;
use ranch_platform::rate_limiter::{RateLimiter, time_for};
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::Instant;

pub use distance::Distance;
pub use rule::{Extent, Fault, InvalidRule, Rule};

use crate::error::HarnessError;
use head::Head;

/// Size of the kernel's buffer for received bytes. A large one would hide a limit on the rate.
const RECEIVE_BUFFER_BYTES: u32 = 64 << 10;
/// Maximum connections that wait to be accepted.
const BACKLOG: u32 = 1_024;

/// A running relay. Dropping it closes all its connections.
pub struct Relay {
    addr: SocketAddr,
    shared: Arc<Shared>,
    rules: mpsc::Sender<(Rule, oneshot::Sender<()>)>,
}

/// What the connections of a relay have in common.
struct Shared {
    server: SocketAddr,
    distance: Option<Distance>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    rule: Rule,
    /// How often the rule was applied.
    hits: u64,
    /// Method and path of the requests that the rule has selected.
    selected: HashSet<(String, String)>,
    /// For each [`Direction`], the queue of a link with a limited rate.
    links: [RateLimiter; 2],
}

#[derive(Clone, Copy)]
enum Direction {
    ToServer,
    ToClient,
}

/// How a connection has ended.
#[derive(PartialEq, Eq)]
enum End {
    Closed,
    /// The relay must become unreachable.
    Crashed,
}

impl Relay {
    /// Starts a relay to `server`, without a fault.
    pub fn start(server: SocketAddr) -> Result<Self, HarnessError> {
        Self::start_with(server, None)
    }

    /// Starts a relay through which `server` appears to be far away.
    pub fn start_distant(server: SocketAddr, distance: Distance) -> Result<Self, HarnessError> {
        Self::start_with(server, Some(distance))
    }

    fn start_with(server: SocketAddr, distance: Option<Distance>) -> Result<Self, HarnessError> {
        let shared = Arc::new(Shared { server, distance, state: Mutex::default() });
        let bound = || {
            let reservation = bind((Ipv4Addr::LOCALHOST, 0).into())?;
            let addr = reservation.local_addr()?;
            Ok((reservation, addr, shared.listen(addr)?))
        };
        let (reservation, addr, listener) =
            bound().map_err(HarnessError::io("starting a relay"))?;
        let (rules, received) = mpsc::channel(1);
        let serving = serve(Arc::clone(&shared), addr, listener, received);
        tokio::spawn(async move {
            // This socket keeps the port from other processes while nothing listens on it.
            let _reservation = reservation;
            serving.await
        });
        Ok(Self { addr, shared, rules })
    }

    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.addr)
    }

    /// Replaces the rule, and returns once the new one is in effect.
    pub async fn set(&self, rule: Rule) -> Result<(), HarnessError> {
        let (done, confirmed) = oneshot::channel();
        // If this fails, it drops `done`, which is reported below.
        let _ = self.rules.send((rule, done)).await;
        confirmed.await.map_err(io::Error::other).map_err(HarnessError::io("setting a rule"))
    }

    /// How often the current rule was applied.
    pub fn hits(&self) -> u64 {
        self.shared.state.lock().hits
    }
}

impl Shared {
    /// The fault that a request meets.
    fn select(&self, head: &Head) -> Fault {
        let mut state = self.state.lock();
        let Rule { fault, extent } = state.rule.clone();
        let request = (head.method.clone(), head.path().to_owned());
        let is_selected = fault.concerns(head)
            && match extent {
                Extent::Always => true,
                Extent::Once => state.selected.is_empty(),
                Extent::FirstAttempts => !state.selected.contains(&request),
                Extent::FirstChange => state.selected.is_empty() && !head.is_read(),
            };
        if !is_selected {
            return Fault::None;
        }
        state.selected.insert(request);
        fault
    }

    /// Counts an application of the rule, and returns the number of earlier ones.
    fn hit(&self) -> u64 {
        let mut state = self.state.lock();
        state.hits += 1;
        state.hits - 1
    }

    /// Counts bytes if the rule says so, and returns whether the link breaks with them.
    fn breaks_with(&self, bytes: usize) -> bool {
        let mut state = self.state.lock();
        let Fault::BreakAfter(period) = state.rule.fault else { return false };
        let before = state.hits;
        state.hits += bytes as u64;
        state.hits / period > before / period
    }

    /// Waits until the link has carried `bytes`, after those of other connections.
    async fn carry(&self, direction: Direction, bytes: usize) {
        let Fault::Rate(bytes_per_s) = self.state.lock().rule.fault else { return };
        tokio::time::sleep_until(self.reserve(direction, bytes, bytes_per_s)).await;
    }

    /// Queues bytes at the link, and returns when it will have carried them.
    fn reserve(&self, direction: Direction, bytes: usize, bytes_per_s: u64) -> Instant {
        let (now, slot) = (Instant::now(), time_for(bytes as u64, bytes_per_s));
        now + self.state.lock().links[direction as usize].reserve(now, slot) + slot
    }

    fn listen(&self, addr: SocketAddr) -> io::Result<TcpListener> {
        let socket = bind(addr)?;
        if self.distance.is_none_or(|distance| distance.bytes_per_s.is_some()) {
            socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;
        }
        socket.listen(BACKLOG)
    }
}

/// Accepts connections and applies new rules, until the [`Relay`] is dropped.
async fn serve(
    shared: Arc<Shared>,
    addr: SocketAddr,
    listener: TcpListener,
    mut rules: mpsc::Receiver<(Rule, oneshot::Sender<()>)>,
) -> io::Result<()> {
    let (mut listener, mut connections) = (Some(listener), JoinSet::new());
    loop {
        tokio::select! {
            Some(accepted) = async { Some(listener.as_ref()?.accept().await) } => {
                let (shared, client) = (Arc::clone(&shared), accepted?.0);
                match shared.distance {
                    Some(distance) => connections.spawn(distance::serve(shared, distance, client)),
                    None => connections.spawn(connection::serve(shared, client)),
                };
            }
            Some(end) = connections.join_next() => {
                // A crash that ends after the next rule has arrived would never be healed.
                let is_wanted = shared.state.lock().rule.fault == Fault::Crash;
                if is_wanted && matches!(end, Ok(Ok(End::Crashed))) {
                    listener = None;
                    connections.shutdown().await;
                }
            }
            next = rules.recv() => {
                let Some((rule, done)) = next else { return Ok(()) };
                if rule.fault == Fault::Unreachable {
                    listener = None;
                    connections.shutdown().await;
                } else if listener.is_none() {
                    listener = Some(shared.listen(addr)?);
                }
                *shared.state.lock() = State { rule, ..State::default() };
                // The caller may have stopped waiting.
                let _ = done.send(());
            }
        }
    }
}

fn bind(addr: SocketAddr) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(addr)?;
    Ok(socket)
}

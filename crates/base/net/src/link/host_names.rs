//! Resolves host names, and connects to whichever of their addresses works.
//!
//! Links try to connect many times a second, so they share one query per name, and the time between
//! queries grows while they keep asking. A name keeps its addresses until a query returns others,
//! so a DNS outage changes nothing. An outdated address is harmless, because peers identify
//! themselves.

use std::collections::{BTreeMap, HashMap};
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::LazyLock;
use std::time::Duration;

use futures_util::future::{BoxFuture, Shared};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use ranch_platform::backoff::doubled;
use ranch_platform::host::{self, TcpStream};
use tokio::time::{Instant, timeout};

/// Time between the first two queries for a name. It doubles with each further query.
pub(super) const INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Maximum time between two queries, and so the maximum delay until a new address is noticed.
pub(super) const INTERVAL_MAX: Duration = Duration::from_secs(2);
/// Time without a query after which the interval of a name begins at its minimum again.
const FORGET_AFTER: Duration = Duration::from_secs(30);
/// Maximum wait for a query if the name has resolved before. A silent DNS server takes seconds.
const REFRESH_WAIT: Duration = Duration::from_millis(30);
/// Time within which connections to all addresses of a name are started, as in Happy Eyeballs
/// (RFC 8305). It leaves the last one half of a link's connect timeout.
const STAGGER_TOTAL: Duration = Duration::from_millis(250);
/// Time for which an address is skipped after the wrong process has answered there.
const SKIP_TIME: Duration = Duration::from_secs(5);

pub(super) static RESOLVER: LazyLock<Resolver> =
    LazyLock::new(|| Resolver::new(|addr| Ok(addr.to_socket_addrs()?.collect())));

type LookUp = fn(&str) -> io::Result<Vec<SocketAddr>>;
/// The addresses of a name, or the message of the error.
type Resolution = Shared<BoxFuture<'static, Result<Vec<SocketAddr>, String>>>;

/// The last known addresses of each `host:port`.
pub type KnownHosts = BTreeMap<String, Vec<SocketAddr>>;

/// The addresses of `host:port`.
///
/// # Errors
/// `NotFound` if the name has never resolved.
pub async fn resolve(addr: &str) -> io::Result<Vec<SocketAddr>> {
    RESOLVER.resolve(addr).await
}

/// Connects to `host:port`.
pub async fn connect(addr: &str) -> io::Result<TcpStream> {
    RESOLVER.connect(addr).await
}

/// The names that this process has resolved, each with its addresses in ascending order.
pub fn known() -> KnownHosts {
    let mut known = RESOLVER.known.lock().clone();
    for addresses in known.values_mut() {
        addresses.sort_unstable();
    }
    known
}

/// Adds the names that an earlier process has resolved.
pub fn restore(known: KnownHosts) {
    RESOLVER.known.lock().extend(known);
}

pub(super) struct Resolver {
    look_up: LookUp,
    queries: Mutex<HashMap<String, Query>>,
    known: Mutex<KnownHosts>,
    outcomes: Mutex<HashMap<String, Outcomes>>,
}

/// The latest query for a name.
struct Query {
    resolution: Resolution,
    started: Instant,
    interval: Duration,
}

/// What earlier connections to a name have found.
#[derive(Default)]
struct Outcomes {
    /// The address that has accepted the latest connection.
    latest: Option<SocketAddr>,
    skipped_until: BTreeMap<SocketAddr, Instant>,
}

impl Resolver {
    pub(super) fn new(look_up: LookUp) -> Self {
        let (queries, known, outcomes) = Default::default();
        Self { look_up, queries, known, outcomes }
    }

    pub(super) async fn resolve(&self, addr: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(numeric) = addr.parse() {
            return Ok(vec![numeric]);
        }
        let query = self.query(addr, Instant::now());
        let known = self.known.lock().get(addr).cloned();
        let resolved = match known {
            None => query.await.map_err(|message| io::Error::new(ErrorKind::NotFound, message))?,
            Some(known) => match timeout(REFRESH_WAIT, query).await {
                Ok(Ok(resolved)) => resolved,
                Ok(Err(_)) | Err(_) => return Ok(known),
            },
        };
        self.known.lock().insert(addr.to_owned(), resolved.clone());
        Ok(resolved)
    }

    /// The latest query, or a new one if it is due. A query continues if its caller times out.
    fn query(&self, addr: &str, now: Instant) -> Resolution {
        let mut queries = self.queries.lock();
        queries.retain(|_, query| now < query.started + FORGET_AFTER);
        let interval = match queries.get(addr) {
            Some(last)
                if now < last.started + last.interval || last.resolution.peek().is_none() =>
            {
                return last.resolution.clone();
            }
            Some(last) => doubled(last.interval, 1, INTERVAL_MAX),
            None => INTERVAL_MIN,
        };
        let (look_up, name) = (self.look_up, addr.to_owned());
        let task = host::spawn_blocking(move || look_up(&name));
        let resolution = task.map(|joined| {
            joined.map_err(io::Error::other).flatten().map_err(|error| error.to_string())
        });
        let resolution = resolution.boxed().shared();
        let query = Query { resolution: resolution.clone(), started: now, interval };
        queries.insert(addr.to_owned(), query);
        resolution
    }

    async fn connect(&self, addr: &str) -> io::Result<TcpStream> {
        let mut addresses = self.resolve(addr).await?;
        if addresses.len() < 2 {
            return TcpStream::connect(&addresses).await;
        }
        self.outcomes.lock().entry(addr.to_owned()).or_default().rank(&mut addresses);
        let stream = race(&addresses).await?;
        self.outcomes.lock().entry(addr.to_owned()).or_default().latest = stream.peer_addr().ok();
        Ok(stream)
    }

    /// Records that the latest connection to a name has reached the wrong process, so that its
    /// other addresses get a turn.
    pub(super) fn skip_latest(&self, addr: &str) {
        if let Some(outcomes) = self.outcomes.lock().get_mut(addr)
            && let Some(wrong) = outcomes.latest.take()
        {
            outcomes.skipped_until.insert(wrong, Instant::now() + SKIP_TIME);
        }
    }
}

impl Outcomes {
    fn rank(&mut self, addresses: &mut Vec<SocketAddr>) {
        self.skipped_until.retain(|_, until| Instant::now() < *until);
        let is_usable = |address: &SocketAddr| !self.skipped_until.contains_key(address);
        if addresses.iter().any(is_usable) {
            addresses.retain(is_usable);
        }
        addresses.sort_by_key(|address| Some(*address) != self.latest);
    }
}

/// Returns the first connection that succeeds. Each address gets a head start, unless it fails. The
/// error is the first address's, because only a refusal there shows that the peer has exited.
async fn race(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let head_start = STAGGER_TOTAL / addresses.len() as u32;
    let (mut waiting, mut attempts) = (addresses.iter(), FuturesUnordered::new());
    let mut first_error = io::Error::from(ErrorKind::NotFound);
    loop {
        if let Some(&address) = waiting.next() {
            attempts.push(async move { (address, TcpStream::connect(&[address]).await) });
        }
        match timeout(head_start, attempts.next()).await {
            Ok(Some((_, Ok(stream)))) => return Ok(stream),
            Ok(Some((address, Err(error)))) if address == addresses[0] => first_error = error,
            Ok(None) => return Err(first_error),
            Ok(Some(_)) | Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[tokio::test]
    async fn links_to_a_missing_node_share_few_queries() {
        static QUERIES: AtomicUsize = AtomicUsize::new(0);
        let resolver = Resolver::new(|_| {
            QUERIES.fetch_add(1, Ordering::Relaxed);
            Err(io::Error::other("no such name"))
        });
        let start = Instant::now();
        // 200 attempts a second for a minute.
        for attempt in 0..12_000 {
            let now = start + Duration::from_millis(attempt * 5);
            assert_eq!(resolver.query("gone:7100", now).await, Err("no such name".to_owned()));
        }
        // Five queries in the first 3.1 s, then one every 2 s.
        assert_eq!(QUERIES.load(Ordering::Relaxed), 34);
    }

    #[tokio::test]
    async fn a_name_keeps_its_addresses_while_queries_fail_or_hang() {
        let resolver = Resolver::new(|_| Ok(vec![([127, 0, 0, 2], 1).into()]));
        let before = resolver.resolve("barn:1").await.unwrap();
        let answer = |resolution: Resolution| {
            let query = Query { resolution, started: Instant::now(), interval: FORGET_AFTER };
            resolver.queries.lock().insert("barn:1".to_owned(), query);
            resolver.resolve("barn:1")
        };
        let failure = std::future::ready(Err("no such name".to_owned()));
        assert_eq!(answer(failure.boxed().shared()).await.unwrap(), before);
        assert_eq!(answer(std::future::pending().boxed().shared()).await.unwrap(), before);
        let moved = vec![SocketAddr::from(([127, 0, 0, 3], 1))];
        let success = std::future::ready(Ok(moved.clone()));
        assert_eq!(answer(success.boxed().shared()).await.unwrap(), moved);
    }

    #[tokio::test]
    async fn silent_addresses_and_wrong_processes_are_passed_over() {
        let listeners = [0, 8, 8].map(|backlog| {
            let socket = tokio::net::TcpSocket::new_v4().unwrap();
            socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
            socket.listen(backlog).unwrap()
        });
        let addresses = listeners.each_ref().map(|listener| listener.local_addr().unwrap());
        // The kernel ignores further connections while the backlog is full.
        let _waiting = TcpStream::connect(&addresses[..1]).await.unwrap();
        let resolver = Resolver::new(|_| Err(io::Error::other("no such name")));
        resolver.known.lock().insert("barn:1".to_owned(), addresses.into());
        let reached = async || resolver.connect("barn:1").await.unwrap().peer_addr().unwrap();
        let wrong = reached().await;
        resolver.skip_latest("barn:1");
        let right = reached().await;
        assert!(wrong != right && ![wrong, right].contains(&addresses[0]));
    }
}

//! Resolves the host names in addresses of nodes.
//!
//! In a container network, the name of a node may resolve only while that node runs, and only some
//! seconds after its start. Links try to connect many times a second, so all of them share one
//! query for each name, and the time between queries grows while links keep asking.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::LazyLock;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use ranch_platform::host::{self, TcpListener, TcpStream};
use tokio::time::Instant;

/// Time between the first two queries for a name. It doubles with each further query.
const INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Maximum time between two queries, and so the maximum delay until a new address is noticed.
const INTERVAL_MAX: Duration = Duration::from_secs(2);
/// Time without a query after which the interval of a name begins at its minimum again.
const FORGET_AFTER: Duration = Duration::from_secs(30);
/// Maximum wait until the name of this machine resolves. DNS servers cache negative answers; in
/// Kubernetes, for 30 s.
const LISTEN_TIMEOUT: Duration = Duration::from_mins(2);

static RESOLVER: LazyLock<Resolver> =
    LazyLock::new(|| Resolver::new(|addr| Ok(addr.to_socket_addrs()?.collect())));

type LookUp = fn(&str) -> io::Result<Vec<SocketAddr>>;
/// The addresses of a name, or the message of the error.
type Resolution = Shared<BoxFuture<'static, Result<Vec<SocketAddr>, String>>>;

/// Connects to `host:port`.
pub(super) async fn connect(addr: &str) -> io::Result<TcpStream> {
    TcpStream::connect(&RESOLVER.resolve(addr).await?).await
}

/// Listens on `host:port`. If the host is a name, waits until it resolves to an address of this
/// machine.
///
/// # Errors
/// If the address is in use or belongs to another machine, or if the wait times out.
pub async fn listen(addr: &str) -> io::Result<TcpListener> {
    RESOLVER.listen(addr).await
}

struct Resolver {
    look_up: LookUp,
    queries: Mutex<HashMap<String, Query>>,
}

/// The latest query for a name.
struct Query {
    resolution: Resolution,
    started: Instant,
    interval: Duration,
}

impl Resolver {
    fn new(look_up: LookUp) -> Self {
        Self { look_up, queries: Mutex::default() }
    }

    /// Fails with `NotFound` if the name does not resolve.
    async fn resolve(&self, addr: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(numeric) = addr.parse() {
            return Ok(vec![numeric]);
        }
        let resolved = self.query(addr, Instant::now()).await;
        resolved.map_err(|message| io::Error::new(ErrorKind::NotFound, message))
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
            Some(last) => (last.interval * 2).min(INTERVAL_MAX),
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

    async fn listen(&self, addr: &str) -> io::Result<TcpListener> {
        let is_name = addr.parse::<SocketAddr>().is_err();
        let deadline = Instant::now() + LISTEN_TIMEOUT;
        let mut has_warned = false;
        loop {
            let bound = async { TcpListener::bind(&self.resolve(addr).await?).await };
            let error = match bound.await {
                Ok(listener) => return Ok(listener),
                Err(error) => error,
            };
            // Retry this error, because after a restart the name may still resolve to the previous
            // container.
            let may_pass =
                matches!(error.kind(), ErrorKind::NotFound | ErrorKind::AddrNotAvailable);
            if !is_name || !may_pass || Instant::now() >= deadline {
                return Err(error);
            }
            if !std::mem::replace(&mut has_warned, true) {
                tracing::warn!(
                    "cannot listen on {addr} yet: {error}; waiting up to {LISTEN_TIMEOUT:?} for \
                     the name to resolve to this machine. Set `bind` to listen without it"
                );
            }
            tokio::time::sleep(INTERVAL_MIN).await;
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
    async fn a_node_waits_until_its_name_resolves_to_this_machine() {
        static QUERIES: AtomicUsize = AtomicUsize::new(0);
        let resolver = Resolver::new(|_| match QUERIES.fetch_add(1, Ordering::Relaxed) {
            0 => Err(io::Error::other("no such name")),
            // Reserved for documentation (RFC 5737), so no machine has it.
            1 => Ok(vec![([192, 0, 2, 1], 0).into()]),
            _ => Ok(vec![([127, 0, 0, 1], 0).into()]),
        });
        let listener = resolver.listen("new:0").await.unwrap();
        let taken = listener.local_addr().unwrap().to_string();
        assert_eq!(resolver.listen(&taken).await.unwrap_err().kind(), ErrorKind::AddrInUse);
        let foreign = resolver.listen("192.0.2.1:0").await.unwrap_err();
        assert_eq!(foreign.kind(), ErrorKind::AddrNotAvailable);
        assert_eq!(QUERIES.load(Ordering::Relaxed), 3);
    }
}

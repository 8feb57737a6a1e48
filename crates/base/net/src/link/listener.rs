//! Listens on an IP address, or on the addresses that a host name currently has on this machine.
//!
//! Many distributions resolve the machine's own name to loopback, so that the name does not reveal
//! where other machines will connect. Only in that case, and only if the caller allows it, does a
//! listener use all interfaces.
//!
//! Callers may allow this only for an encrypted listener.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_all;
use ranch_config::host_and_port;
use ranch_platform::host::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::host_names::{INTERVAL_MAX, INTERVAL_MIN, RESOLVER, Resolver};

/// Maximum wait until the name of this machine resolves. DNS servers cache negative answers; in
/// Kubernetes, for 30 s.
const RESOLVE_TIMEOUT: Duration = Duration::from_mins(2);
/// The addresses that installers give the machine's own name in `/etc/hosts`. Any other loopback
/// address was chosen on purpose.
const PLACEHOLDERS: [IpAddr; 3] = [
    IpAddr::V4(Ipv4Addr::new(127, 0, 1, 1)),
    IpAddr::V4(Ipv4Addr::LOCALHOST),
    IpAddr::V6(Ipv6Addr::LOCALHOST),
];

type Sockets = BTreeMap<SocketAddr, Arc<TcpListener>>;

/// Accepts connections on one or more sockets.
#[derive(Clone, Debug)]
pub struct Listener(watch::Receiver<Vec<Arc<TcpListener>>>);

impl Listener {
    /// Listens on `host:port`. `may_widen` allows all interfaces, and requires TLS.
    ///
    /// # Errors
    /// If the name does not resolve, or the address is in use or belongs to another machine.
    pub async fn bind(addr: &str, may_widen: bool) -> io::Result<Self> {
        Self::bind_with(&RESOLVER, addr, may_widen, Sockets::new()).await
    }

    /// As [`Listener::bind`], but reuses the `open` sockets that match, and closes the others.
    pub async fn rebind(
        addr: &str,
        may_widen: bool,
        open: Vec<impl Into<TcpListener>>,
    ) -> io::Result<Self> {
        let open = open.into_iter().map(Into::into);
        let open = open.map(|it: TcpListener| Ok((it.local_addr()?, Arc::new(it))));
        let open = open.collect::<io::Result<Sockets>>()?;
        Self::bind_with(&RESOLVER, addr, may_widen, open).await
    }

    /// As [`Listener::bind`], but waits until a name resolves to this machine. After a restart, it
    /// may still resolve to the previous container or DHCP lease.
    pub async fn bind_when_resolved(addr: &str, may_widen: bool) -> io::Result<Self> {
        Self::retry_with(&RESOLVER, addr, may_widen).await
    }

    async fn retry_with(
        resolver: &'static Resolver,
        addr: &str,
        may_widen: bool,
    ) -> io::Result<Self> {
        let deadline = Instant::now() + RESOLVE_TIMEOUT;
        let mut has_warned = false;
        loop {
            let error = match Self::bind_with(resolver, addr, may_widen, Sockets::new()).await {
                Ok(listener) => return Ok(listener),
                Err(error) => error,
            };
            let may_pass =
                matches!(error.kind(), ErrorKind::NotFound | ErrorKind::AddrNotAvailable);
            if !is_machine_name(addr) || !may_pass || Instant::now() >= deadline {
                return Err(error);
            }
            if !std::mem::replace(&mut has_warned, true) {
                tracing::warn!(
                    "cannot listen on {addr} yet: {error}; waiting up to {RESOLVE_TIMEOUT:?} for \
                     the name to resolve to this machine. Set `bind` to listen without it"
                );
            }
            sleep(INTERVAL_MIN).await;
        }
    }

    async fn bind_with(
        resolver: &'static Resolver,
        addr: &str,
        may_widen: bool,
        mut open: Sockets,
    ) -> io::Result<Self> {
        let addresses = resolver.resolve(addr).await?;
        let is_name = is_machine_name(addr);
        let widened = placeholder(&addresses).filter(|_| may_widen && is_name);
        open.retain(|it, _| match widened {
            Some(placeholder) => it.ip().is_unspecified() && it.port() == placeholder.port(),
            None => addresses.contains(it),
        });
        if !open.is_empty() && (widened.is_some() || !is_name) {
            return Ok(Self(watch::channel(open.into_values().collect()).1));
        }
        if !is_name {
            return TcpListener::bind(&addresses).await.map(Self::from);
        }
        if let Some(placeholder) = widened {
            tracing::info!("{addr} resolves to {placeholder} here; listening on all interfaces");
            return Self::bind_everywhere(placeholder.port()).await;
        }
        let sockets = bind_local(&addresses, &open).await?;
        let (updates, current) = watch::channel(sockets.values().cloned().collect());
        tokio::spawn(follow(resolver, addr.to_owned(), sockets, updates));
        Ok(Self(current))
    }

    async fn bind_everywhere(port: u16) -> io::Result<Self> {
        // IPv6 may be disabled. Otherwise its socket usually covers IPv4, whose port is then taken.
        let v6 = TcpListener::bind(&[(Ipv6Addr::UNSPECIFIED, port).into()]).await;
        let v4 = TcpListener::bind(&[(Ipv4Addr::UNSPECIFIED, port).into()]).await;
        let Ok(v6) = v6 else { return v4.map(Self::from) };
        Ok(Self(watch::channel(std::iter::once(v6).chain(v4).map(Arc::new).collect()).1))
    }

    /// One of the addresses on which it listens.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.borrow()[0].local_addr()
    }

    /// Its current sockets.
    pub fn sockets(&self) -> Vec<Arc<TcpListener>> {
        self.0.borrow().clone()
    }

    /// Waits for the next connection. Can be cancelled without losing one.
    pub async fn accept(&self) -> io::Result<TcpStream> {
        let mut current = self.0.clone();
        loop {
            let sockets = current.borrow_and_update().clone();
            let accepting = select_all(sockets.iter().map(|socket| Box::pin(socket.accept())));
            tokio::select! {
                biased;
                (accepted, ..) = accepting => return accepted,
                Ok(()) = current.changed() => {}
            }
        }
    }
}

impl<S: Into<TcpListener>> From<S> for Listener {
    fn from(socket: S) -> Self {
        Self(watch::channel(vec![Arc::new(socket.into())]).1)
    }
}

/// The loopback address in `/etc/hosts` that hides the real addresses of `host:port`, if any.
pub async fn loopback_placeholder(addr: &str) -> Option<SocketAddr> {
    placeholder(&RESOLVER.resolve(addr).await.ok()?).filter(|_| is_machine_name(addr))
}

fn placeholder(addresses: &[SocketAddr]) -> Option<SocketAddr> {
    let is_placeholder = |it: &SocketAddr| PLACEHOLDERS.contains(&it.ip());
    // systemd's resolver may add link-local addresses, which other machines do not use.
    let is_link_local =
        |it: &SocketAddr| matches!(it.ip(), IpAddr::V6(ip) if ip.is_unicast_link_local());
    let is_hidden = addresses.iter().all(|it| is_placeholder(it) || is_link_local(it));
    addresses.iter().copied().find(is_placeholder).filter(|_| is_hidden)
}

/// Whether the host is neither an IP address nor a name that stands for loopback.
fn is_machine_name(addr: &str) -> bool {
    host_and_port(addr).is_some_and(|(host, _)| {
        let host = host.to_ascii_lowercase();
        // The resolver also accepts short forms such as 127.1.
        let is_numeric = host.contains(':') || !host.contains(char::is_alphabetic);
        !is_numeric && !host.contains("localhost") && !host.contains("loopback")
    })
}

/// Sockets for those addresses that this machine has; at least one. Reuses the `open` ones.
async fn bind_local(addresses: &[SocketAddr], open: &Sockets) -> io::Result<Sockets> {
    let (mut sockets, mut last_error) = (open.clone(), io::Error::from(ErrorKind::NotFound));
    sockets.retain(|address, _| addresses.contains(address));
    for &address in addresses {
        if sockets.contains_key(&address) {
            continue;
        }
        match TcpListener::bind(&[address]).await {
            Ok(socket) => _ = sockets.insert(address, Arc::new(socket)),
            Err(error) if error.kind() == ErrorKind::AddrInUse => return Err(error),
            Err(error) => last_error = error,
        }
    }
    if sockets.is_empty() { Err(last_error) } else { Ok(sockets) }
}

/// Moves the sockets to the name's new addresses, until the listener is dropped.
async fn follow(
    resolver: &'static Resolver,
    addr: String,
    mut open: Sockets,
    updates: watch::Sender<Vec<Arc<TcpListener>>>,
) {
    while timeout(INTERVAL_MAX, updates.closed()).await.is_err() {
        let addresses = resolver.resolve(&addr).await.unwrap_or_default();
        if let Ok(sockets) = bind_local(&addresses, &open).await
            && !sockets.keys().eq(open.keys())
        {
            tracing::info!("{addr} has moved; listening on {:?}", sockets.keys());
            updates.send_replace(sockets.values().cloned().collect());
            open = sockets;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[tokio::test]
    async fn a_listener_waits_for_its_name_and_follows_it() {
        static QUERIES: AtomicUsize = AtomicUsize::new(0);
        static NAMES: LazyLock<Resolver> = LazyLock::new(|| {
            Resolver::new(|_| match QUERIES.fetch_add(1, Ordering::Relaxed) {
                0 => Err(io::Error::other("no such name")),
                // Reserved for documentation (RFC 5737), so no machine has it.
                1 => Ok(vec![([192, 0, 2, 1], 0).into()]),
                2 => Ok(vec![([127, 0, 0, 2], 0).into()]),
                _ => Ok(vec![([127, 0, 0, 3], 0).into()]),
            })
        });
        let mut listener = Listener::retry_with(&NAMES, "new:0", true).await.unwrap();
        let first = listener.local_addr().unwrap();
        assert_eq!(first.ip(), Ipv4Addr::new(127, 0, 0, 2));
        let error = async |addr: &str| Listener::retry_with(&NAMES, addr, true).await.unwrap_err();
        assert_eq!(error(&first.to_string()).await.kind(), ErrorKind::AddrInUse);
        assert_eq!(error("192.0.2.1:0").await.kind(), ErrorKind::AddrNotAvailable);

        listener.0.changed().await.unwrap();
        assert!(TcpStream::connect(&[first]).await.is_err());
        let _client = TcpStream::connect(&[listener.local_addr().unwrap()]).await.unwrap();
        listener.accept().await.unwrap();
    }

    #[tokio::test]
    async fn only_a_machine_name_with_tls_is_widened() {
        static NAMES: LazyLock<Resolver> =
            LazyLock::new(|| Resolver::new(|_| Ok(vec![([127, 0, 1, 1], 0).into()])));
        for (addr, has_tls, is_widened) in [
            ("barn:0", true, true),
            ("barn:0", false, false),
            ("127.0.1.1:0", true, false),
            ("127.1:0", true, false),
            ("localhost:0", true, false),
            ("barn.LOCALHOST:0", true, false),
        ] {
            let listener =
                Listener::bind_with(&NAMES, addr, has_tls, Sockets::new()).await.unwrap();
            assert_eq!(listener.local_addr().unwrap().ip().is_unspecified(), is_widened, "{addr}");
        }
    }
}

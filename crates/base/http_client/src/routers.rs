//! Chooses the router that gets a client's requests.
//!
//! Each address of each URL is a [`Route`]. Only a [`Login`](crate::Login) can change the
//! URLs. A client keeps to one route until a request fails on it, or until it fails a
//! [`Probe`] that another route has passed. Slowness alone only starts such a check.

mod probe;
mod route;
mod shared_task;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use http::Uri;
use parking_lot::Mutex;
use ranch_platform::host;
use rustls::ClientConfig;
use tokio::time::{Instant, sleep, timeout};

pub use probe::Probe;
pub use route::Route;
use shared_task::SharedTask;

use crate::urls::{is_loopback_url, normalize, split_urls};
use crate::{ClientError, Proxy, Trust};

/// Time after which host names are resolved again.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum time that requests wait for lookups. A slower lookup continues in the background.
const LOOKUP_WAIT: Duration = Duration::from_millis(300);
/// Minimum time between two health checks of a route.
const CHECK_PAUSE: Duration = Duration::from_millis(250);
/// Time for a route to pass its check before the others are probed, too (as in RFC 8305).
const HEAD_START: Duration = Duration::from_millis(250);
/// Minimum time for a route to pass its check after another one has passed.
const GRACE: Duration = Duration::from_millis(1250);

pub struct Routers {
    urls: Vec<Url>,
    tls: ClientConfig,
    current: Mutex<Option<Arc<Route>>>,
    lookups: SharedTask<(), ()>,
    /// A sandbox has its own loopback interface, and reaches the host's through a local proxy. This
    /// route is tried only if nothing listens at a loopback URL.
    pub out_of_sandbox: Option<Arc<Route>>,
}

struct Url {
    /// The only route while no addresses are known.
    unresolved: Arc<Route>,
    /// The host name and port to resolve, unless a proxy does that.
    name: Option<(String, u16)>,
    resolved: Mutex<Vec<Arc<Route>>>,
}

impl Routers {
    /// A single route, to a server that need not be a router.
    pub fn single(url: &str, trust: &Trust, proxy: Option<&Proxy>) -> Result<Self, ClientError> {
        let base = normalize(url)?;
        let mut routers = Self::empty(trust, is_https(&base))?;
        routers.add(&base, None, proxy);
        Ok(routers)
    }

    /// The routes for a list of URLs. `variable` looks up the proxy settings.
    pub fn parse(
        list: &str,
        trust: &Trust,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, ClientError> {
        let bases = split_urls(list).into_iter().map(normalize).collect::<Result<Vec<_>, _>>()?;
        let mut routers = Self::empty(trust, bases.iter().any(|base| is_https(base)))?;
        for base in &bases {
            let uri: Uri = base.parse().unwrap_or_default();
            let host = uri.host().unwrap_or_default();
            let port = uri.port_u16().unwrap_or(if is_https(base) { 443 } else { 80 });
            // A pinned certificate belongs to this machine's own router.
            let may_proxy = is_https(base) && !matches!(trust, Trust::Pinned(_));
            let proxy = if may_proxy { Proxy::for_server(host, port, &variable) } else { Ok(None) };
            let mut proxy = proxy.map_err(ClientError::Proxy)?;
            if let Some(local) = proxy.take_if(|_| is_loopback_url(base))
                && bases.len() == 1
            {
                routers.out_of_sandbox = Some(Route::new(base, &routers.tls, None, Some(&local)));
            }
            let is_name = host.trim_matches(['[', ']']).parse::<IpAddr>().is_err();
            let name = (is_name && proxy.is_none()).then(|| (host.to_owned(), port));
            routers.add(base, name, proxy.as_ref());
        }
        Ok(routers)
    }

    fn empty(trust: &Trust, needs_tls: bool) -> Result<Self, ClientError> {
        // Loading the system's CAs takes a while.
        let none = Trust::Pinned(PathBuf::new());
        let tls = if needs_tls { trust } else { &none }.config()?;
        let (current, lookups) = (Mutex::default(), SharedTask::default());
        Ok(Self { urls: Vec::new(), tls, current, lookups, out_of_sandbox: None })
    }

    fn add(&mut self, base: &str, name: Option<(String, u16)>, proxy: Option<&Proxy>) {
        let unresolved = Route::new(base, &self.tls, None, proxy);
        self.urls.push(Url { unresolved, name, resolved: Mutex::default() });
    }

    /// Takes over the connections to the URLs that remain, and the choice among them.
    pub fn keep_routes_of(&mut self, old: &Self) {
        for url in &mut self.urls {
            let same = old.urls.iter().find(|old| old.unresolved.base == url.unresolved.base);
            if let Some(same) = same {
                url.unresolved = Arc::clone(&same.unresolved);
                url.resolved.get_mut().clone_from(&same.resolved.lock());
            }
        }
        self.current.get_mut().clone_from(&old.current.lock());
    }

    pub fn contains(&self, route: &Arc<Route>) -> bool {
        let unresolved = self.urls.iter().map(|url| &url.unresolved).chain(&self.out_of_sandbox);
        unresolved.chain(&self.routes()).any(|own| Arc::ptr_eq(own, route))
    }

    /// The URLs, separated by commas.
    pub fn list(&self) -> String {
        self.urls.iter().map(|url| url.unresolved.base.as_str()).collect::<Vec<_>>().join(",")
    }

    /// Whether there is a second route, or a lookup could find one.
    pub fn may_fail_over(&self) -> bool {
        self.urls.len() > 1 || self.urls.iter().any(|url| url.name.is_some())
    }

    /// All routes in the order to try them, beginning with the current one. It is never empty.
    pub fn routes(&self) -> Vec<Arc<Route>> {
        self.routes_from(self.current.lock().as_ref())
    }

    fn routes_from(&self, first: Option<&Arc<Route>>) -> Vec<Arc<Route>> {
        let mut routes = Vec::new();
        for url in &self.urls {
            match &url.resolved.lock()[..] {
                [] => routes.push(Arc::clone(&url.unresolved)),
                resolved => routes.extend_from_slice(resolved),
            }
        }
        let first = first.and_then(|first| routes.iter().position(|it| Arc::ptr_eq(it, first)));
        routes.rotate_left(first.unwrap_or(0));
        routes
    }

    /// Moves on to the next route, unless another request has already left this one.
    pub fn leave(&self, failed: &Arc<Route>) {
        let mut current = self.current.lock();
        if let [first, next, ..] = &self.routes_from(current.as_ref())[..]
            && Arc::ptr_eq(first, failed)
        {
            *current = Some(Arc::clone(next));
        }
    }

    /// Resolves the host names if that is due. During a DNS outage, the known addresses stay.
    pub async fn resolve(self: &Arc<Self>) {
        if self.urls.iter().any(|url| url.name.is_some()) {
            self.lookups.run((), LOOKUP_INTERVAL, || Arc::clone(self).look_up_all().boxed()).await;
        }
    }

    async fn look_up_all(self: Arc<Self>) {
        let start = |index| tokio::spawn(Arc::clone(&self).look_up(index));
        let lookups: Vec<_> = (0..self.urls.len()).map(start).collect();
        let _ = timeout(LOOKUP_WAIT, join_all(lookups)).await;
    }

    async fn look_up(self: Arc<Self>, index: usize) {
        let url = &self.urls[index];
        let Some(name) = url.name.clone() else { return };
        if let Ok(addrs) = tokio::net::lookup_host(name).await {
            url.set_addrs(&addrs.collect::<Vec<_>>(), &self.tls);
        }
    }

    /// Checks a route on which a request is waiting. Returns whether a healthy one has replaced it.
    pub async fn check(
        self: &Arc<Self>,
        suspect: &Arc<Route>,
        probe: Probe,
        is_connected: bool,
    ) -> bool {
        // An address that has never accepted a connection has no work to lose.
        let has_grace = is_connected || suspect.has_answered();
        let check =
            Arc::clone(self).replace_if_failed(Arc::clone(suspect), probe.clone(), has_grace);
        suspect.verdict.run(probe, CHECK_PAUSE, || check.boxed()).await
    }

    async fn replace_if_failed(
        self: Arc<Self>,
        suspect: Arc<Route>,
        probe: Probe,
        has_grace: bool,
    ) -> bool {
        self.resolve().await;
        let mut others = self.routes();
        others.retain(|other| !Arc::ptr_eq(other, &suspect));
        if others.is_empty() {
            return false;
        }
        let (began, own) = (Instant::now(), probe.passes(&suspect).boxed().shared());
        let other = async {
            sleep(if has_grace { HEAD_START } else { Duration::ZERO }).await;
            first_healthy(others, Probe { is_large: true, ..probe.clone() }).await
        };
        let healthy = tokio::select! {
            biased;
            true = own.clone() => None,
            healthy = other => healthy,
        };
        let Some(healthy) = healthy else { return false };
        // The first probe may have failed during an election that is now over, so the suspect gets
        // another. A slow link delays all probes, so it gets at least as long as the other took.
        let last_chance = async { own.await || probe.passes(&suspect).await };
        if has_grace && timeout(began.elapsed().max(GRACE), last_chance).await == Ok(true) {
            return false;
        }
        host::reached("a client leaves a router that does not serve its tenant");
        *self.current.lock() = Some(healthy);
        true
    }
}

impl Url {
    /// Known addresses keep their order and their connections, however DNS rotates its answers.
    fn set_addrs(&self, addrs: &[SocketAddr], tls: &ClientConfig) {
        let mut routes = self.resolved.lock();
        routes.retain(|route| route.addr.is_some_and(|addr| addrs.contains(&addr)));
        for &addr in addrs {
            if routes.iter().all(|route| route.addr != Some(addr)) {
                routes.push(Route::new(&self.unresolved.base, tls, Some(addr), None));
            }
        }
    }
}

async fn first_healthy(routes: Vec<Arc<Route>>, probe: Probe) -> Option<Arc<Route>> {
    let (probe, mut probes) = (&probe, FuturesUnordered::new());
    for route in routes {
        probes.push(async move { probe.passes(&route).await.then_some(route) }.boxed());
    }
    loop {
        if let Some(healthy) = probes.next().await? {
            return Some(healthy);
        }
    }
}

fn is_https(base: &str) -> bool {
    base.to_ascii_lowercase().starts_with("https://")
}

#[cfg(test)]
mod tests;

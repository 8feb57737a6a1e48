//! How clients reach the router on one machine, and what they lose if that changes.

use std::path::{Path, PathBuf};

use ranch_config::{Config, is_loopback};

use crate::server::deploy::survey::entry;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub url: String,
    /// Whether only the machine's own programs, such as a proxy, can connect.
    pub is_local: bool,
    /// The operator's certificate. Without one, a router with HTTPS issues its own.
    certificate: Option<PathBuf>,
    /// Further names in a certificate that the router issues.
    names: Vec<String>,
}

impl Endpoint {
    /// The endpoint of the node `id`. With `addr`, its machine has that address instead.
    pub fn of(config: &Config, id: u32, addr: Option<&str>) -> Option<Self> {
        let (mut node, mut placed) = (entry(config, id)?.clone(), config.clone());
        addr.inspect(|addr| (*addr).clone_into(&mut node.addr));
        placed.place_keys(Path::new(""));
        let (addr, issues) = (placed.router_addr_at(&node), placed.automatic_https_dir().is_some());
        let scheme = if placed.router.tls_cert.is_some() { "https" } else { "http" };
        Some(Self {
            url: format!("{scheme}://{addr}"),
            is_local: is_loopback(&addr),
            certificate: placed.router.tls_cert.filter(|_| !issues),
            names: if issues { placed.router.tls_names } else { Vec::new() },
        })
    }

    /// The endpoint that a running node has announced, which it does only for its own certificate.
    pub fn announced(url: &str) -> Self {
        Self { url: url.to_owned(), is_local: false, certificate: None, names: Vec::new() }
    }

    /// Whether the router's certificate is from the cluster's own CA.
    pub fn has_our_ca(&self) -> bool {
        self.certificate.is_none() && self.url.starts_with("https:")
    }

    /// The addresses at which clients no longer get an answer after a change to `new`. A router on
    /// loopback may open to the network unless it `has_local_clients`, such as a proxy.
    pub fn lost_in(&self, new: &Self, has_local_clients: bool) -> Vec<String> {
        if self.url != new.url {
            let is_opened = self.is_local && !new.is_local && !has_local_clients;
            return Vec::from_iter((!is_opened).then(|| self.url.clone()));
        }
        let names = self.names.iter().filter(|it| !new.names.contains(it));
        names.filter(|_| new.certificate.is_none()).map(|it| format!("the name {it}")).collect()
    }

    /// Whether clients that trust the certificate at this address may reject the `new` one.
    pub fn changes_certificate(&self, new: &Self) -> bool {
        self.url == new.url && self.certificate != new.certificate
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoint(router: &str) -> Endpoint {
        let node = "[[node]]\nid = 1\nname = 'a'\naddr = '10.0.0.1:7100'\ndata_dir = '/d'";
        let config = Config::parse(&format!("[router]\n{router}\n{node}")).unwrap();
        Endpoint::of(&config, 1, None).unwrap()
    }

    #[test]
    fn opening_a_router_cuts_off_only_its_local_clients() {
        let (local, open) = (endpoint(""), endpoint("listen = '0.0.0.0:1337'"));
        assert!(local.lost_in(&open, false).is_empty());
        assert_eq!(local.lost_in(&open, true), ["http://127.0.0.1:1337"]);
        assert_eq!(open.lost_in(&local, false), ["https://10.0.0.1:1337"]);
    }

    #[test]
    fn clients_notice_a_dropped_name_and_another_certificate() {
        let open = |rest: &str| endpoint(&format!("listen = '0.0.0.0:1337'\n{rest}"));
        assert_eq!(open("tls_names = ['hay']").lost_in(&open(""), false), ["the name hay"]);
        let own = |name: &str| open(&format!("tls_cert = '/{name}'\ntls_key = '/key'"));
        assert!(own("a").changes_certificate(&own("b")) && own("a").changes_certificate(&open("")));
        assert!(!own("a").changes_certificate(&own("a")));
    }
}

//! An HTTP proxy that tunnels TLS connections with `CONNECT`, as `HTTPS_PROXY` and `NO_PROXY`
//! select it. hyper-util's [`Matcher`] interprets both. This module first converts the spellings
//! that Ranch accepts in addition.

use std::fmt;

use http::Uri;
use http::uri::Scheme;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use percent_encoding::{AsciiSet, utf8_percent_encode};

use crate::silence::Connector;
use crate::{PLAIN, is_loopback_url};

/// Characters that people leave unencoded in a password, although a URL does not allow them.
const UNENCODED: &AsciiSet = &PLAIN.remove(b'%').remove(b':');

/// It is displayed without its user and password.
#[derive(Debug)]
pub struct Proxy(Intercept);

/// The message omits the value of the variable, which may contain a password.
#[derive(Clone, Debug, thiserror::Error)]
#[error("HTTPS_PROXY is not of the form http://[USER:PASSWORD@]HOST[:PORT]")]
pub struct InvalidProxy;

impl Proxy {
    /// The proxy for `https://host:port`, by the environment whose variables `lookup` returns.
    pub fn for_server(
        host: &str,
        port: u16,
        lookup: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<Self>, InvalidProxy> {
        let variable = |name: &str| lookup(name).or_else(|| lookup(&name.to_uppercase()));
        if is_exception(&variable("no_proxy").unwrap_or_default(), host, port) {
            return Ok(None);
        }
        let proxy = variable("https_proxy").map(|url| Self::parse(&url).ok_or(InvalidProxy));
        if is_loopback_url(host) {
            // To a proxy on another machine, this address would mean that machine.
            return Ok(proxy.and_then(Result::ok).filter(|it| is_loopback_url(&it.to_string())));
        }
        proxy.transpose()
    }

    fn parse(url: &str) -> Option<Self> {
        let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
        let (user, server) = rest.split_at(rest.rfind('@').unwrap_or(0));
        let url = format!("{scheme}://{}{server}", utf8_percent_encode(user, UNENCODED));
        let any_server = Uri::from_static("https://server");
        let proxy = Matcher::builder().https(url).build_strict().ok()?.intercept(&any_server)?;
        let uri = proxy.uri();
        let has_valid_port = uri.port_u16().is_some() || uri.authority()? == uri.host()?;
        (uri.scheme() == Some(&Scheme::HTTP) && has_valid_port).then_some(Self(proxy))
    }

    pub(crate) fn tunnel(&self, connector: Connector) -> Tunnel<Connector> {
        let tunnel = Tunnel::new(self.0.uri().clone(), connector);
        self.0.basic_auth().cloned().into_iter().fold(tunnel, Tunnel::with_auth)
    }
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.uri().authority().map_or("", |authority| authority.as_str()))
    }
}

/// Whether `NO_PROXY` names a server. An entry may have a scheme, the port, brackets, or a leading
/// `*.`.
fn is_exception(no_proxy: &str, host: &str, port: u16) -> bool {
    let port = format!(":{port}");
    // For the matcher, `*` stands only for names, not for addresses.
    let entries = no_proxy.split([',', ' ']).map(|entry| if entry == "*" { host } else { entry });
    let hosts = entries.map(|entry| entry.split_once("://").map_or(entry, |(_, rest)| rest));
    let hosts = hosts.map(|entry| entry.strip_suffix(&port).unwrap_or(entry));
    let hosts = hosts.map(|entry| entry.trim_start_matches(['*', '.']).trim_matches(['[', ']']));
    let matcher =
        Matcher::builder().https("proxy").no(hosts.collect::<Vec<_>>().join(",")).build_lossy();
    format!("https://{host}").parse().is_ok_and(|server: Uri| matcher.intercept(&server).is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_is_never_sent_to_another_machine() {
        let variable = |name: &str| (name == "HTTPS_PROXY").then(|| "gate.test:3128".to_owned());
        for host in ["localhost", "127.0.0.2", "[::1]", "barn.test"] {
            let proxy = Proxy::for_server(host, 443, variable).unwrap();
            assert_eq!(proxy.is_some(), host == "barn.test", "{host}");
        }
    }

    #[test]
    fn the_password_is_sent_but_not_shown() {
        for url in ["http://ann:h%40y@gate.test:3128/", "ann:h@y@gate.test:3128"] {
            let proxy = Proxy::parse(url).unwrap();
            assert_eq!(proxy.to_string(), "gate.test:3128");
            assert_eq!(proxy.0.basic_auth().unwrap(), "Basic YW5uOmhAeQ==");
        }
        assert!(Proxy::parse("gate.test").unwrap().0.basic_auth().is_none());
        for bad in ["socks5://gate.test", "http://", "gate.test:port", "a b"] {
            assert!(Proxy::parse(bad).is_none(), "{bad}");
        }
    }
}

//! URLs to which OAuth may send a browser or a request: HTTPS, or plain HTTP on loopback.
//!
//! Only the plainest form is accepted, so that a browser cannot find another host in a URL than the
//! one that the consent page shows.

use crate::{host_and_port, is_loopback};

/// Maximum length of a URL, in bytes.
const BYTES_MAX: usize = 512;

/// A URL without user, password and fragment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WebUrl<'a> {
    pub is_https: bool,
    /// The host with its port, as written.
    pub authority: &'a str,
    /// An IPv6 address is without brackets.
    pub host: &'a str,
    pub port: u16,
    /// The path and the query, which may be empty.
    pub target: &'a str,
    pub is_loopback: bool,
}

impl<'a> WebUrl<'a> {
    pub fn parse(text: &'a str) -> Option<Self> {
        if !is_plain(text) {
            return None;
        }
        let (scheme, rest) = text.split_once("://")?;
        let is_https = scheme.eq_ignore_ascii_case("https");
        let (authority, target) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let (host, port, is_loopback) = if let Some((host, port)) = host_and_port(authority) {
            (host, port, is_loopback(authority))
        } else {
            let address = format!("{authority}:{}", if is_https { 443 } else { 80 });
            (authority.trim_matches(['[', ']']), host_and_port(&address)?.1, is_loopback(&address))
        };
        let is_safe = is_https || (scheme.eq_ignore_ascii_case("http") && is_loopback);
        is_safe.then_some(Self { is_https, authority, host, port, target, is_loopback })
    }

    /// The scheme, host and port in the form that browsers send as `Origin`.
    pub fn origin(&self) -> String {
        let (scheme, default_port) = if self.is_https { ("https", 443) } else { ("http", 80) };
        let host = self.host.to_ascii_lowercase();
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        if self.port == default_port {
            format!("{scheme}://{host}")
        } else {
            format!("{scheme}://{host}:{}", self.port)
        }
    }

    /// Whether the URL has neither a path nor a query.
    pub fn is_origin(&self) -> bool {
        matches!(self.target, "" | "/")
    }
}

/// Whether a URI is short, has no fragment, and has no character that browsers would rewrite.
pub(crate) fn is_plain(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_graphic() && !b"#\\\"<>".contains(&byte);
    text.len() <= BYTES_MAX && text.bytes().all(is_allowed)
}

#[cfg(test)]
mod tests;

//! The address of a router in one spelling. A stored key goes only to an address that is equal to
//! its own, so two addresses are equal only if they certainly lead to the same server.

use std::fmt;

use http::Uri;
use ranch_http_client::split_urls;
use serde::{Deserialize, Serialize};

/// An address with its scheme, its host in lower case, no default port and no slash at the end.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
#[serde(try_from = "String")]
pub struct Address(String);

impl Address {
    /// Parses an address as `--url` does, where a missing scheme means http://. The error does not
    /// quote the text, which may contain a password.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        const MALFORMED: &str = "the address is malformed";
        let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
        let scheme = scheme.to_ascii_lowercase();
        let default_port = match scheme.as_str() {
            "http" => 80,
            "https" => 443,
            _ => return Err("the address must begin with https:// or http://"),
        };
        if rest.contains(['@', '?', '#']) {
            return Err("the address must have no user, password, query or fragment");
        }
        if rest.split('/').next().is_some_and(|server| server.contains(',')) {
            return Err("each address in a list needs its own https:// or http://");
        }
        let uri: Uri = format!("{scheme}://{rest}").parse().map_err(|_| MALFORMED)?;
        let authority = uri.authority().filter(|it| !it.host().is_empty()).ok_or(MALFORMED)?;
        let port = match authority.port_u16() {
            Some(port) if port != default_port => format!(":{port}"),
            None if authority.as_str() != authority.host() => return Err("the port is invalid"),
            _ => String::new(),
        };
        let (host, path) = (authority.host().to_lowercase(), uri.path().trim_end_matches('/'));
        Ok(Self(format!("{scheme}://{host}{port}{path}")))
    }

    /// Whether `url` is a spelling of this address.
    pub fn is(&self, url: &str) -> bool {
        Self::parse(url).is_ok_and(|other| other == *self)
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn without_scheme(&self) -> &str {
        self.0.split_once("://").map_or(&self.0, |(_, rest)| rest)
    }
}

impl TryFrom<String> for Address {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(&text)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The addresses of one cluster's routers. Clients of 0.5.0 share the stored form, and read only
/// `url`.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub struct Addresses {
    #[serde(rename = "url")]
    pub first: Address,
    #[serde(default, rename = "other_urls", skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<Address>,
}

impl Addresses {
    /// Parses a comma-separated list, and drops duplicates.
    pub fn parse(
        list: &str,
        parse_one: fn(&str) -> Result<Address, &'static str>,
    ) -> Result<Self, &'static str> {
        let mut urls = split_urls(list).into_iter();
        let first = parse_one(urls.next().unwrap_or_default())?;
        let mut all = Self { first, others: Vec::new() };
        for url in urls {
            let url = parse_one(url)?;
            if !all.contains(url.as_str()) {
                all.others.push(url);
            }
        }
        Ok(all)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Address> {
        std::iter::once(&self.first).chain(&self.others)
    }

    pub fn contains(&self, url: &str) -> bool {
        self.iter().any(|own| own.is(url))
    }

    /// Whether a comma-separated list has one of these addresses, and so means the same cluster.
    pub fn overlaps(&self, list: &str) -> bool {
        split_urls(list).into_iter().any(|url| self.contains(url))
    }
}

impl fmt::Display for Addresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.iter().map(Address::as_str).collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_spellings_of_one_address_are_equal() {
        let address = Address::parse("HTTPS://Ranch.Example:443/notes/").unwrap();
        assert_eq!(address.as_str(), "https://ranch.example/notes");
        for other in [
            "http://ranch.example/notes",
            "ranch.example:443/notes",
            "https://ranch.example:444/notes",
            "https://ranch.example:99999/notes",
            "https://ranch.example.org/notes",
            "https://ranch.example/Notes",
            "https://ranch.example/notes/../other",
            "https://ranch.example@other.example/notes",
            "https://ranch.example",
        ] {
            assert!(!address.is(other), "{other}");
        }
        assert!(Address::parse("http://[::1]:1337").unwrap().is("[::1]:1337/"));
    }

    #[test]
    fn invalid_addresses_are_rejected() {
        for text in ["", "https://", "ftp://h", "h:port", "h:", "a b", "u:p@h", "h/?q", "h/#f"] {
            assert!(Address::parse(text).is_err(), "{text}");
        }
    }
}

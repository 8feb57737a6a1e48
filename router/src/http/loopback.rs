//! Recognizes requests from programs on this machine. A connection from a loopback address does not
//! prove that, because a proxy or a tunnel on this machine may serve clients anywhere.

use std::net::IpAddr;

use http::Version;
use http::header::HOST;
use http::request::Parts;
use http::uri::Authority;

use crate::http::connection::Peer;

/// Headers that proxies add.
const OF_PROXIES: [&str; 4] = ["forwarded", "x-forwarded-for", "x-real-ip", "via"];

/// Whether no network lies between the client and the router. The client of a tunnel usually names
/// another port than the router's.
pub fn is_direct(peer: Peer, request: &Parts) -> bool {
    let port = || host(request)?.rsplit_once(':')?.1.parse().ok();
    peer.is_local && is_unproxied(request) && port() == Some(peer.listening_port)
}

/// Whether a request has no sign of a proxy, and names no other host than this machine.
pub fn is_unproxied(request: &Parts) -> bool {
    // Many proxies use HTTP/1.0 by default and add no forwarding header. Proxies that use HTTP/1.1
    // without such a header cannot be recognized; docs/reference/api.md warns about them.
    request.version >= Version::HTTP_11
        && !OF_PROXIES.iter().any(|name| request.headers.contains_key(*name))
        && host(request).is_none_or(is_this_machine)
}

/// The host that a request names, with its port if it has one.
pub fn host(request: &Parts) -> Option<&str> {
    let authority = request.uri.authority().map(Authority::as_str);
    request.headers.get(HOST).map_or(authority, |host| host.to_str().ok())
}

/// Whether `host`, with or without a port, is a name or address of this machine that no other
/// machine can have.
fn is_this_machine(host: &str) -> bool {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or_default(),
        None => host.split(':').next().unwrap_or_default(),
    };
    name.eq_ignore_ascii_case("localhost")
        || name.parse::<IpAddr>().is_ok_and(|address| address.to_canonical().is_loopback())
}

//! This machine's networks. The services' sandbox forbids netlink, so they come from `/proc`.

use std::fs;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// Flags of IPv6 addresses that do not last: temporary, duplicate, deprecated and tentative ones.
const UNSTABLE: u128 = 0x01 | 0x08 | 0x20 | 0x40;

/// A directly attached network.
#[derive(Clone, Debug)]
pub struct Network {
    pub interface: String,
    pub prefix_len: u32,
    /// This machine's primary address in it.
    pub ip: IpAddr,
    /// Whether its interface has an IPv4 default route, or is the only one with routes.
    pub is_main: bool,
}

impl Network {
    pub fn all() -> Vec<Self> {
        let table = fs::read_to_string("/proc/net/route").unwrap_or_default();
        let routes: Vec<_> = table.lines().filter_map(Route::parse).collect();
        let network = |route: &Route| {
            let neighbour = Ipv4Addr::from(route.destination | (1 & !route.mask));
            let IpAddr::V4(ip) = source_towards((neighbour, 1).into())? else { return None };
            let is_same = |other: &Route| other.interface == route.interface;
            let is_main =
                routes.iter().all(is_same) || routes.iter().any(|it| it.mask == 0 && is_same(it));
            let (interface, prefix_len) = (route.interface.clone(), route.mask.count_ones());
            // A machine gives itself a link-local address while DHCP does not answer.
            (!ip.is_link_local()).then_some(Self { interface, prefix_len, ip: ip.into(), is_main })
        };
        let v4 = routes.iter().filter(|it| it.gateway == 0 && it.mask != 0).filter_map(network);
        let v6 = fs::read_to_string("/proc/net/if_inet6").unwrap_or_default();
        v4.chain(v6.lines().filter_map(Self::parse_v6)).collect()
    }

    fn parse_v6(line: &str) -> Option<Self> {
        let columns: Vec<_> = line.split_whitespace().collect();
        let number = |at: usize| u128::from_str_radix(columns.get(at)?, 16).ok();
        let (ip, prefix_len) = (Ipv6Addr::from(number(0)?).into(), number(2)? as u32);
        let (interface, is_global) = ((*columns.get(5)?).to_owned(), number(3)? == 0);
        let network = Self { interface, prefix_len, ip, is_main: false };
        (is_global && number(4)? & UNSTABLE == 0).then_some(network)
    }

    pub fn contains(&self, ip: IpAddr) -> bool {
        let common_len = match (self.ip, ip) {
            (IpAddr::V4(own), IpAddr::V4(ip)) => (own.to_bits() ^ ip.to_bits()).leading_zeros(),
            (IpAddr::V6(own), IpAddr::V6(ip)) => (own.to_bits() ^ ip.to_bits()).leading_zeros(),
            _ => return false,
        };
        common_len >= self.prefix_len
    }
}

struct Route {
    interface: String,
    destination: u32,
    gateway: u32,
    mask: u32,
}

impl Route {
    fn parse(line: &str) -> Option<Self> {
        let columns: Vec<_> = line.split_whitespace().collect();
        let bits = |at: usize| u32::from_str_radix(columns.get(at)?, 16).ok().map(u32::from_be);
        let (destination, gateway, mask) = (bits(1)?, bits(2)?, bits(7)?);
        Some(Self { interface: columns[0].to_owned(), destination, gateway, mask })
    }
}

/// The source address of the route to a peer. Connecting a UDP socket sends nothing.
pub fn source_towards(peer: SocketAddr) -> Option<IpAddr> {
    let socket = UdpSocket::bind(if peer.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).ok()?;
    socket.connect(peer).ok()?;
    Some(socket.local_addr().ok()?.ip()).filter(|ip| !ip.is_unspecified())
}

/// Whether this machine certainly lacks an address.
pub fn is_lost(ip: IpAddr) -> bool {
    UdpSocket::bind((ip, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}

/// Whether this machine certainly has an address. With `ip_nonlocal_bind`, it can bind any.
pub(crate) fn is_present(addr: SocketAddr) -> bool {
    UdpSocket::bind((addr.ip(), 0)).and_then(|socket| socket.connect(addr)).is_ok()
        && (addr.is_ipv4() || source_towards(addr) == Some(addr.ip()))
}

/// The network cards' MAC addresses. Hypervisors give a clone new ones.
pub fn cards() -> Vec<String> {
    let interfaces = fs::read_dir("/sys/class/net").into_iter().flatten().flatten();
    let cards = interfaces.map(|it| it.path());
    let cards = cards.filter(|it| it.join("device").exists() || it.ends_with("eth0"));
    let addresses = cards.filter_map(|card| fs::read_to_string(card.join("address")).ok());
    addresses.map(|it| it.trim().to_owned()).filter(|it| !it.is_empty()).collect()
}

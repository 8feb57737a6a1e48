//! This machine's IPv4 networks. The services' sandbox forbids netlink, so they come from `/proc`.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};

/// A directly attached network.
#[derive(Clone, Debug)]
pub struct Network {
    pub interface: String,
    pub prefix_len: u32,
    /// This machine's primary address in it.
    pub ip: Ipv4Addr,
    /// Whether its interface has a default route, or is the only one with routes.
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
            (!ip.is_link_local()).then_some(Self { interface, prefix_len, ip, is_main })
        };
        routes.iter().filter(|it| it.gateway == 0 && it.mask != 0).filter_map(network).collect()
    }

    pub fn contains(&self, ip: IpAddr) -> bool {
        matches!(ip, IpAddr::V4(ip)
            if (ip.to_bits() ^ self.ip.to_bits()).leading_zeros() >= self.prefix_len)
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

/// The lowest MAC address among the network cards, or nothing. Hypervisors give a clone new ones.
pub fn hardware() -> String {
    let interfaces = fs::read_dir("/sys/class/net").into_iter().flatten().flatten();
    let cards = interfaces.map(|it| it.path());
    let cards = cards.filter(|it| it.join("device").exists() || it.ends_with("eth0"));
    let addresses = cards.filter_map(|card| fs::read_to_string(card.join("address")).ok());
    addresses.min().unwrap_or_default().trim().to_owned()
}

//! The current address of a machine that `ranch init` or a join has set up.
//!
//! The services cannot write `ranch.toml`, so it keeps the first address. Only a guessed address is
//! replaced, only once the machine has lost it, and never by one from an unrelated interface.
//! The machine returns to an earlier address as soon as it has that again, because clients know it.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use crate::address_book::AddressBook;
use crate::compat::looks_guessed;
use crate::members::Members;
use crate::networks::{Network, is_lost, is_present};
use crate::{Config, host_and_port};

/// The file in `identity_dir` with the address that the set-up guessed. It is empty if the operator
/// gave one.
pub const GUESS_FILE: &str = "guessed-address";
/// How a generated `ranch.toml` begins.
pub(crate) const GENERATED: &str = "# This machine's settings;";
pub const NODE_PORT: u16 = 7100;
/// Shortest prefix that is taken for a LAN's, in bits. VPNs often route all of 10.0.0.0/8.
const LAN_PREFIX_LEN_MIN: u32 = 16;
/// Number of recent addresses that the HTTPS certificate keeps, besides the configured one.
const CERTIFIED_MAX: usize = 4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnAddress {
    /// `[tls] identity_dir`.
    pub dir: PathBuf,
    /// The address in `ranch.toml`.
    pub configured: String,
    node: u32,
    has_bind: bool,
    is_generated: bool,
}

impl OwnAddress {
    /// Whether `ranch init` or a join has written the file.
    pub const fn is_generated(&self) -> bool {
        self.is_generated
    }

    pub fn is_guessed(&self) -> bool {
        let Ok(addr) = self.configured.parse::<SocketAddr>() else { return false };
        match std::fs::read_to_string(self.dir.join(GUESS_FILE)) {
            _ if self.has_bind => false,
            Ok(guess) => guess == self.configured,
            Err(error) if error.kind() == ErrorKind::NotFound && self.is_generated => {
                looks_guessed(addr, is_lost(addr.ip()), &Network::all())
            }
            Err(_) => false,
        }
    }

    /// The address at which the other members expect the node.
    pub fn last(&self, book: &AddressBook) -> String {
        let listed = || {
            let members = book.is_damaged.then(|| Members::read(&self.dir))?;
            Some(members.all.into_iter().find(|it| it.id == self.node)?.addr)
        };
        let stored = book.get(self.node).map(|entry| entry.addr.clone());
        stored.or_else(listed).unwrap_or_else(|| self.configured.clone())
    }

    /// The address to listen on. Without a network, it is the last one.
    pub fn current(&self) -> String {
        let book = AddressBook::read(&self.dir);
        let last = self.last(&book).parse::<SocketAddr>().ok().filter(|_| self.is_guessed());
        let Some(last) = last else { return self.configured.clone() };
        let history = std::iter::once(&self.configured).chain(book.history(self.node));
        let mut earlier =
            history.filter_map(|it| it.parse::<SocketAddr>().ok()).take_while(|it| *it != last);
        let new = || {
            let networks = is_lost(last.ip()).then(Network::all)?;
            Some(SocketAddr::new(successor(last.ip(), &book, &networks)?, last.port()))
        };
        earlier.find(|it| is_present(*it)).or_else(new).unwrap_or(last).to_string()
    }

    /// Whether `host` is a guessed address that the machine has left several moves ago.
    pub fn has_left(&self, host: &str) -> bool {
        let book = AddressBook::read(&self.dir);
        let has_host = |addr: &String| host_and_port(addr).is_some_and(|(it, _)| it == host);
        book.used.iter().rev().skip(CERTIFIED_MAX).any(has_host)
            && self.is_guessed()
            && !has_host(&self.configured)
            && !has_host(&self.current())
    }
}

impl Config {
    /// Gives this machine's node its current address.
    pub(crate) fn follow_own_address(&mut self, is_generated: bool) {
        let (Some(node), Some(dir)) = (self.own_node(), &self.tls.identity_dir) else { return };
        let own = OwnAddress {
            dir: dir.clone(),
            configured: node.addr.clone(),
            node: node.id,
            has_bind: node.bind.is_some(),
            is_generated,
        };
        self.nodes[0].addr = own.current();
        self.own_address = Some(own);
    }

    pub fn address_book(&self) -> AddressBook {
        self.tls.identity_dir.as_deref().map_or_default(AddressBook::read)
    }

    /// Whether this machine is a copy, or has a new address that the members have not accepted.
    pub fn has_unconfirmed_address(&self) -> bool {
        let book = self.address_book();
        let has_moved = |own: &OwnAddress| own.last(&book) != self.nodes[0].addr;
        book.is_copy || book.is_moving || self.own_address.as_ref().is_some_and(has_moved)
    }
}

/// The address in the lost one's subnet, or else on its interface.
fn successor(lost: IpAddr, book: &AddressBook, networks: &[Network]) -> Option<IpAddr> {
    let fits = |len: u32| book.prefix_len.map_or(len >= LAN_PREFIX_LEN_MIN, |known| known == len);
    let in_subnet = networks.iter().find(|it| it.contains(lost) && fits(it.prefix_len));
    let on_interface =
        |it: &&Network| it.interface == book.interface && it.ip.is_ipv4() == lost.is_ipv4();
    Some(in_subnet.or_else(|| networks.iter().find(on_interface))?.ip)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn network(interface: &str, ip: [u8; 4], prefix_len: u32) -> Network {
        let is_main = interface == "eth0";
        Network { interface: interface.to_owned(), prefix_len, ip: ip.into(), is_main }
    }

    #[test]
    fn an_address_moves_only_within_its_subnet_or_interface() {
        let book = AddressBook {
            interface: "eth0".into(),
            prefix_len: Some(24),
            ..AddressBook::default()
        };
        let after = |networks: &[Network]| successor([10, 0, 0, 5].into(), &book, networks);
        let mut up =
            vec![network("docker0", [172, 17, 0, 1], 16), network("wg0", [10, 9, 0, 1], 8)];
        up.push(Network {
            ip: [0xfd77, 0, 0, 0, 0, 0, 0, 1].into(),
            ..network("eth0", [0; 4], 64)
        });
        assert_eq!(after(&up), None);
        up.push(network("eth0", [192, 168, 1, 7], 24));
        assert_eq!(after(&up), Some([192, 168, 1, 7].into()));
        up.push(network("wlan0", [10, 0, 0, 6], 24));
        assert_eq!(after(&up), Some([10, 0, 0, 6].into()));
    }
}

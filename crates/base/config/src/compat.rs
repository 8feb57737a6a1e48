//! Rules for the settings, addresses and clusters that earlier releases have left.

use std::net::SocketAddr;

use ranch_proto::directory::Directory;

use crate::networks::Network;
use crate::own_address::NODE_PORT;

/// Sections and keys that no longer exist.
pub const REMOVED_KEYS: [(&str, &str); 1] = [("cluster", "read_mode")];

/// Whether revoked nodes count as down. Under 0.7.0, a group of one or two could depend on one, and
/// must survive the upgrade. That node cannot announce a new binary, so it holds the version.
pub fn shuts_out_revoked(directory: &Directory) -> bool {
    directory.version() > 8 || directory.nodes_needed() >= 3
}

/// Whether a generated address is the obvious one. Any other was chosen for a reason. Release 0.6.0
/// did not record whether it had guessed the address.
pub(crate) fn looks_guessed(addr: SocketAddr, is_lost: bool, networks: &[Network]) -> bool {
    let fits = |it: &Network| if is_lost { it.contains(addr.ip()) } else { addr.ip() == it.ip };
    addr.port() == NODE_PORT && networks.iter().any(|it| it.is_main && fits(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_obvious_address_of_an_earlier_release_counts_as_guessed() {
        let up = [("eth0", [10, 0, 0, 5], true), ("wg0", [10, 9, 0, 1], false)];
        let up = up.map(|(name, ip, is_main)| Network {
            interface: name.to_owned(),
            prefix_len: 24,
            ip: ip.into(),
            is_main,
        });
        let guessed = |addr: &str, is_lost| looks_guessed(addr.parse().unwrap(), is_lost, &up);
        assert!(guessed("10.0.0.5:7100", false) && guessed("10.0.0.4:7100", true));
        assert!(!guessed("10.0.0.5:7101", false) && !guessed("10.0.0.4:7100", false));
        assert!(!guessed("10.9.0.1:7100", false) && !guessed("10.8.0.1:7100", true));
    }
}

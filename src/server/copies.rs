//! Detects a ranch whose copies of the data would all be lost together. A router cannot tell,
//! because it does not know which addresses and directories share a machine or a disk.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use ranch_api::admin::Node;
use ranch_connection::local::{LocalConfig, is_this_machine};

pub const REMEDY: &str = "back up to another disk with `ranch backup`, or add machines: see \
                          docs/how-to/single-server.md";

/// Describes the risk if all nodes are on this machine. `members` are the nodes that the ranch
/// reports, which include those that joined by token.
pub fn risk(local: &LocalConfig, members: &[Node]) -> Option<String> {
    let nodes = &local.config.nodes;
    let addrs = nodes.iter().map(|node| &node.addr).chain(members.iter().map(|node| &node.addr));
    if !addrs.map(String::as_str).all(is_this_machine) {
        return None;
    }
    let devices: BTreeSet<_> = nodes.iter().map(|node| device_of(&node.data_dir)).collect();
    let is_one_disk = devices.len() == 1 && members.len() <= nodes.len();
    let place = if is_one_disk { "disk" } else { "machine" };
    Some(format!("all copies of the data are on one {place}, so its loss would lose all data"))
}

/// The file system that has a directory, or on which it would be created.
fn device_of(dir: &Path) -> Option<u64> {
    let dir = std::path::absolute(dir).ok()?;
    dir.ancestors().find_map(|dir| dir.metadata().ok()).map(|found| found.dev())
}

#[cfg(test)]
mod tests {
    use ranch_config::Config;

    use super::*;

    #[test]
    fn only_nodes_of_one_machine_are_a_risk() {
        let (config, root) = (Config::default(), "data".into());
        let mut local = LocalConfig { config, config_file: None, root, is_of_parent: false };
        assert!(risk(&local, &[]).unwrap().contains("one disk"));
        local.config.nodes[2].data_dir = "/proc/node3".into();
        assert!(risk(&local, &[]).unwrap().contains("one machine"));
        // Reserved for documentation (RFC 5737), so no machine has it.
        let joined = Node { addr: "192.0.2.1:7101".to_owned(), ..Node::default() };
        assert_eq!(risk(&local, &[joined]), None);
    }
}

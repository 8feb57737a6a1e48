//! `members.toml` in `[tls] identity_dir`: the machines that this one trusts, and their addresses.
//! The node keeps it in sync with the cluster metadata.

use std::path::{Path, PathBuf};

use ranch_proto::directory::Directory;
use ranch_proto::schema::NodeRecord;
use serde::{Deserialize, Serialize};

use crate::compat::shuts_out_revoked;
use crate::{Config, NodeConfig, host_and_port, is_loopback};

pub const MEMBERS_FILE: &str = "members.toml";
/// The HTTPS certificate in `identity_dir` that the router renews by itself.
pub const HTTPS_CERT_FILE: &str = "https.crt";
pub const HTTPS_KEY_FILE: &str = "https.key";
/// The signatures of the HTTPS CA's predecessors, once it has been replaced.
pub const CA_LINKS_FILE: &str = "ca-links.crt";
/// The default `identity_dir`, beside `admin.key`.
pub const IDENTITY_DIR: &str = "identity";
/// Marks the `identity_dir` of a machine that has left its cluster. The backup units name it too.
pub const REMOVED_FILE: &str = "removed.txt";
const HEADER: &str = "# The cluster's machines. The node rewrites this file; do not edit it.\n\n";

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Member {
    pub id: u32,
    pub name: String,
    pub addr: String,
    /// The hash of the machine's public key; empty if it has registered none.
    pub key: String,
    /// Where clients reach its router; empty if that is unknown.
    pub router_url: String,
    pub removed: bool,
    /// Shuts the machine out in processes that have not loaded the cluster metadata.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub revoked: bool,
    /// How often `ranch node readmit` has led to another key.
    pub generation: u32,
}

impl From<&NodeRecord> for Member {
    fn from(node: &NodeRecord) -> Self {
        let NodeRecord { id, name, addr, machine_key, router_url, .. } = node.clone();
        let generation = node.key_generation;
        Self { id, name, addr, key: machine_key, router_url, generation, ..Self::default() }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Members {
    #[serde(default, rename = "member")]
    pub all: Vec<Member>,
}

impl Members {
    pub fn of(directory: &Directory) -> Self {
        let mut members = Self { all: directory.nodes.values().map(Member::from).collect() };
        for member in members.all.iter_mut().filter(|it| directory.is_revoked_machine(&it.key)) {
            member.revoked = shuts_out_revoked(directory);
            // Printed login commands must not list its router.
            member.router_url.clear();
        }
        let removed = directory.removed_nodes.values().filter(|it| !it.machine_key.is_empty());
        members.merge(removed.map(|node| Member {
            id: node.id,
            name: node.name.clone(),
            key: node.machine_key.clone(),
            removed: true,
            ..Member::default()
        }));
        members
    }

    pub fn parse(text: &[u8]) -> Result<Self, String> {
        toml::from_slice(text).map_err(|error| error.message().to_owned())
    }

    /// The list in a directory; empty if it is unreadable. Loading the certificates reports why.
    pub fn read(dir: &Path) -> Self {
        Self::parse(&std::fs::read(dir.join(MEMBERS_FILE)).unwrap_or_default()).unwrap_or_default()
    }

    pub fn to_toml(&self) -> String {
        // Strings and numbers always have a TOML form.
        HEADER.to_owned() + &toml::to_string(self).unwrap_or_default()
    }

    /// The members that have not been removed.
    pub fn current(&self) -> impl Iterator<Item = &Member> {
        self.all.iter().filter(|member| !member.removed)
    }

    /// The id of the node with this key.
    pub fn owner(&self, key: &str) -> Option<u32> {
        self.all.iter().find(|member| member.key == key).map(|member| member.id)
    }

    /// Adds what another list knows. Either may be the older one, so this never undoes a removal or
    /// a revocation, and only a later generation replaces a key.
    pub fn merge(&mut self, others: impl IntoIterator<Item = Member>) {
        for other in others {
            let Some(known) = self.all.iter_mut().find(|known| known.id == other.id) else {
                self.all.push(other);
                continue;
            };
            known.removed |= other.removed;
            if other.generation > known.generation {
                *known = Member { removed: known.removed, ..other };
            } else if other.generation == known.generation {
                known.revoked |= other.revoked;
                if known.key.is_empty() {
                    known.key = other.key;
                }
            }
        }
        self.all.sort_by_key(|member| member.id);
    }
}

impl Config {
    /// Whether nodes and routers use certificates or machine keys between each other.
    pub fn encrypts_links(&self) -> bool {
        self.tls.dir.is_some() || self.uses_machine_keys()
    }

    /// Whether links use only machine keys.
    pub fn uses_machine_keys(&self) -> bool {
        let is_default =
            !self.tls.allow_plaintext && self.nodes.iter().any(|node| !is_loopback(&node.addr));
        self.tls.dir.is_none() && (self.tls.identity_dir.is_some() || is_default)
    }

    /// Whether all nodes are on loopback, and links use their account's key.
    pub fn uses_loopback_key(&self) -> bool {
        !self.encrypts_links() && !self.tls.allow_plaintext
    }

    /// Sets the paths whose defaults are in `dir`, the directory with `admin.key`. Call it again
    /// after changing an address.
    pub fn place_keys(&mut self, dir: &Path) {
        dir.clone_into(&mut self.key_dir);
        if !self.uses_machine_keys() {
            return;
        }
        let dir = self.tls.identity_dir.get_or_insert_with(|| dir.join(IDENTITY_DIR)).clone();
        let is_public = self.http_listeners().any(|(_, addr)| !is_loopback(addr));
        if is_public && self.router.tls_cert.is_none() && !self.tls.allow_plaintext {
            self.router.tls_cert = Some(dir.join(HTTPS_CERT_FILE));
            self.router.tls_key = Some(dir.join(HTTPS_KEY_FILE));
        }
    }

    /// Whether this machine knows that it has left its cluster, and has no other certificates.
    pub fn is_removed(&self) -> bool {
        self.tls.dir.is_none()
            && self.tls.identity_dir.as_ref().is_some_and(|dir| dir.join(REMOVED_FILE).exists())
    }

    /// The only node in a file that `ranch init` or a join has written. It runs on this machine,
    /// whatever the host's name is.
    pub fn own_node(&self) -> Option<&NodeConfig> {
        self.nodes.first().filter(|_| self.nodes.len() == 1 && self.tls.identity_dir.is_some())
    }

    /// Appends the members that `ranch.toml` does not list to the nodes.
    pub fn add_members(&mut self) {
        let Some(dir) = &self.tls.identity_dir else { return };
        let book = self.address_book();
        for Member { id, name, addr, .. } in Members::read(dir).current().cloned() {
            if self.nodes.iter().all(|node| node.id != id) {
                let addr = book.get(id).map_or(addr, |moved| moved.addr.clone());
                let (data_dir, zone) = (PathBuf::from("elsewhere").join(&name), String::new());
                self.nodes.push(NodeConfig {
                    id,
                    name,
                    addr,
                    data_dir,
                    zone,
                    bind: None,
                    listen: None,
                });
            }
        }
    }

    /// `identity_dir`, if the router issues its own HTTPS certificate there.
    pub fn automatic_https_dir(&self) -> Option<&Path> {
        let dir = self.tls.identity_dir.as_deref()?;
        (self.router.tls_cert == Some(dir.join(HTTPS_CERT_FILE))).then_some(dir)
    }

    /// Where clients reach the router on a node's machine, if it issues its own certificate.
    pub fn router_url_at(&self, node: &NodeConfig) -> Option<String> {
        self.automatic_https_dir()?;
        let addr = self.router_addr_at(node);
        (!is_loopback(&addr) || is_loopback(&node.addr)).then(|| format!("https://{addr}"))
    }

    /// The `host:port` of the router on a node's machine. It may be on loopback.
    pub fn router_addr_at(&self, node: &NodeConfig) -> String {
        let listen = node.listen.as_ref().unwrap_or(&self.router.listen);
        match (host_and_port(listen), node.addr.rsplit_once(':')) {
            (Some(("0.0.0.0" | "::", port)), Some((host, _))) => format!("{host}:{port}"),
            _ => listen.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(all: &[(u32, &str, bool)]) -> Members {
        let member = |&(id, key, removed): &(u32, &str, bool)| Member {
            id,
            key: key.to_owned(),
            removed,
            ..Member::default()
        };
        Members { all: all.iter().map(member).collect() }
    }

    #[test]
    fn merging_replaces_no_key_and_undoes_no_removal() {
        let mut ours = members(&[(1, "a", false), (2, "b", true), (4, "", false)]);
        let theirs = members(&[(1, "x", true), (2, "b", false), (3, "c", false), (4, "d", false)]);
        ours.merge(Members::parse(theirs.to_toml().as_bytes()).unwrap().all);
        let merged = members(&[(1, "a", true), (2, "b", true), (3, "c", false), (4, "d", false)]);
        assert_eq!(ours, merged);
    }

    #[test]
    fn a_readmitted_key_replaces_the_revoked_one_in_either_order() {
        let (mut old, mut new) = (members(&[(1, "a", false)]), members(&[(1, "b", false)]));
        (old.all[0].revoked, new.all[0].generation) = (true, 1);
        for (mut ours, theirs) in [(old.clone(), new.clone()), (new.clone(), old)] {
            ours.merge(theirs.all);
            assert_eq!(ours, new);
        }
    }
}

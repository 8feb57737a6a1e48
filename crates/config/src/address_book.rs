//! `addresses.toml` in `[tls] identity_dir`: where machines have moved to, and whether this one may
//! serve. Only the node writes it. Unlike the cluster metadata, it changes without a majority.

use std::path::Path;

use serde::{Deserialize, Serialize};

pub const ADDRESSES_FILE: &str = "addresses.toml";
const HEADER: &str = "# Changed addresses. The node rewrites this file; do not edit it.\n\n";

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct AddressBook {
    /// Why the node does not serve, with the remedy; otherwise empty.
    pub waiting: String,
    /// Whether another machine has turned out to be this node.
    pub is_copy: bool,
    /// Whether the members have yet to store this node's entry.
    pub is_moving: bool,
    /// The node's address before its last move.
    pub former_addr: String,
    /// The MAC address, interface and prefix length with which the node last started to serve.
    pub hardware: String,
    pub interface: String,
    pub prefix_len: Option<u32>,
    /// This node, and the others that have moved.
    #[serde(rename = "node")]
    pub entries: Vec<Entry>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Entry {
    pub id: u32,
    /// Grows with each move; 0 before the first.
    pub generation: u64,
    pub addr: String,
}

impl AddressBook {
    /// The book in a directory; empty if it is unreadable.
    pub fn read(dir: &Path) -> Self {
        let text = std::fs::read(dir.join(ADDRESSES_FILE)).unwrap_or_default();
        toml::from_slice(&text).unwrap_or_default()
    }

    pub fn to_toml(&self) -> String {
        // Strings and numbers always have a TOML form.
        HEADER.to_owned() + &toml::to_string(self).unwrap_or_default()
    }

    pub fn get(&self, id: u32) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.id == id)
    }

    pub fn generation(&self, id: u32) -> u64 {
        self.get(id).map_or(0, |entry| entry.generation)
    }

    /// Stores an entry if it is the newest for its node, and returns whether it is.
    pub fn merge(&mut self, entry: Entry) -> bool {
        let is_newer = self.get(entry.id).is_none_or(|known| known.generation < entry.generation);
        if is_newer {
            self.entries.retain(|known| known.id != entry.id);
            self.entries.push(entry);
        }
        is_newer
    }
}

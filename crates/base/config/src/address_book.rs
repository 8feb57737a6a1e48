//! `addresses.toml` in `[tls] identity_dir`: where machines have moved to, and whether this one may
//! serve. Only the node writes it. Unlike the cluster metadata, it changes without a majority.

use std::io::ErrorKind;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::members::Member;
use crate::own_address::GUESS_FILE;

pub const ADDRESSES_FILE: &str = "addresses.toml";
const HEADER: &str = "# Changed addresses. The node rewrites this file; do not edit it.\n\n";
/// Maximum number of addresses in a node's history.
const HISTORY_MAX: usize = 8;

/// Released fields have no defaults, so that a truncated file counts as damaged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct AddressBook {
    /// Why the node does not serve, with the remedy; otherwise empty.
    pub waiting: String,
    /// Whether another machine has turned out to be this node.
    pub is_copy: bool,
    /// Whether the members have yet to store this node's entry.
    pub is_moving: bool,
    /// Whether the node has lost its earlier book, which may have marked it as a copy.
    #[serde(default)]
    pub is_damaged: bool,
    /// The MAC address, interface and prefix length with which the node last started to serve.
    pub hardware: String,
    pub interface: String,
    pub prefix_len: Option<u32>,
    /// This node's addresses in the order of their last use, including interim ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub used: Vec<String>,
    /// This node, and the others that have moved.
    #[serde(rename = "node")]
    pub entries: Vec<Entry>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Entry {
    pub id: u32,
    /// Grows with each move; 0 before the first.
    pub generation: u64,
    pub addr: String,
    /// The addresses to which the node would return, oldest first, and then `addr`.
    #[serde(default)]
    pub history: Vec<String>,
}

impl AddressBook {
    /// The book in a directory. A set-up writes it before [`GUESS_FILE`], so a book that is missing
    /// next to that file counts as damaged.
    pub fn read(dir: &Path) -> Self {
        let book = match std::fs::read(dir.join(ADDRESSES_FILE)) {
            Ok(text) => toml::from_slice(&text).ok(),
            Err(it) if it.kind() == ErrorKind::NotFound && !dir.join(GUESS_FILE).exists() => {
                Some(Self::default())
            }
            Err(_) => None,
        };
        book.unwrap_or(Self { is_damaged: true, is_moving: true, ..Self::default() })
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

    pub fn history(&self, id: u32) -> &[String] {
        self.get(id).map_or_default(|entry| entry.history.as_slice())
    }

    /// A member's newest address.
    pub fn addr_of<'a>(&'a self, member: &'a Member) -> &'a str {
        self.get(member.id).map_or(&member.addr, |entry| &entry.addr).as_str()
    }

    /// Takes this node's next generation, whose lower half is `random`.
    pub fn claim(&mut self, id: u32, addr: &str, random: u32) {
        let Entry { generation, addr: last, mut history, .. } =
            self.get(id).cloned().unwrap_or_default();
        for used in [last.as_str(), addr].into_iter().filter(|it| !it.is_empty()) {
            self.used.retain(|it| it != used);
            self.used.push(used.to_owned());
        }
        let excess = self.used.len().saturating_sub(HISTORY_MAX);
        self.used.drain(..excess);
        if history.is_empty() && !last.is_empty() {
            history.push(last);
        }
        // A return forgets the interim addresses, which would otherwise outrank the next lease.
        history.truncate(history.iter().take_while(|it| *it != addr).count());
        history.push(addr.to_owned());
        history.drain(..history.len().saturating_sub(HISTORY_MAX));
        let generation = (((generation >> 32) + 1) << 32) | u64::from(random);
        self.merge(Entry { id, generation, addr: addr.to_owned(), history });
        (self.is_moving, self.is_copy, self.is_damaged) = (true, false, false);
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

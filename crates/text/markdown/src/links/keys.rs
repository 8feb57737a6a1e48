//! The keys under which a move finds the scrolls that it concerns, without reading all of them.
//!
//! A node computes the keys of each scroll, and a router asks for those of its move. A key is a
//! hash, so a collision only adds a scroll that the move reads in vain. Routers and nodes of
//! different releases must agree on the keys: a change of them needs a new cluster version.

use ranch_proto::Coordinate;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::find::Link;
use super::format::{Format, GROWTH_MEMORY_BYTES};
use super::names::{fold, folder_of, listed, normalize, stem};
use super::vaults::marked_by;

/// Maximum size of a text whose links a node finds, in bytes.
pub const TEXT_BYTES_MAX: u64 = 1 << 20;
/// Maximum memory with which a node parses a text, in bytes.
const PARSER_BYTES_MAX: u64 = 8 << 20;

/// The key of the scrolls that every move must see: those that mark a vault, all bases, and texts
/// whose links a node does not find.
pub const ALWAYS: u32 = 0;
/// The key of all texts with links to numeric coordinates.
pub(super) const COORDINATES: u32 = 2;

#[derive(Clone, Copy)]
pub(super) enum Kind {
    /// A scroll has this [`stem`].
    Name,
    /// A text has a link with this [`stem`].
    Link,
    /// A text has a link that leads through a folder with this folded name.
    Folder,
}

pub(super) fn key(kind: Kind, word: &str) -> u32 {
    let hash = xxh3_64_with_seed(word.as_bytes(), kind as u64) as u32;
    (hash << 1) | u32::from(matches!(kind, Kind::Name))
}

/// The keys of the scrolls with a [`stem`], and of the texts that may link to them. A wiki link to
/// `C# tips` has the key of `C`, and means that scroll if it exists.
pub(super) fn of_stem(whole: &str) -> Vec<u32> {
    let start = whole.split_once('#').map(|(start, _)| stem(start.trim_end()));
    let stems = start.as_deref().into_iter().chain([whole]);
    stems.flat_map(|it| [key(Kind::Name, it), key(Kind::Link, it)]).collect()
}

/// Whether only addresses have this key, and never texts.
pub fn is_of_name(key: u32) -> bool {
    key % 2 == 1
}

/// The keys that a scroll has because of its address.
pub fn of_address(at: &Coordinate) -> Vec<u32> {
    if at.is_numeric() {
        return Vec::new();
    }
    let name = at.name();
    let mut keys = vec![key(Kind::Name, &stem(&name))];
    keys.extend(marked_by(&name).map(|_| ALWAYS));
    keys
}

/// The keys that a scroll has because of its text, of at most [`TEXT_BYTES_MAX`] bytes. They may
/// repeat.
pub fn of_text(format: Format, text: &str) -> Vec<u32> {
    if !format.may_have_links(text) {
        return Vec::new();
    }
    let is_simple = |bytes| bytes <= GROWTH_MEMORY_BYTES + PARSER_BYTES_MAX;
    if format == Format::Base || !format.memory_bytes(text).is_some_and(is_simple) {
        return vec![ALWAYS];
    }
    format.find(text).iter().flat_map(of_link).collect()
}

pub(super) fn of_link(link: &Link) -> Vec<u32> {
    if let Some(at) = link.coordinate() {
        return vec![key(Kind::Link, &stem(&listed(&at))), COORDINATES];
    }
    let path = normalize(&link.path);
    let folders = folder_of(&path).split_terminator('/');
    let folders = folders.map(|word| key(Kind::Folder, &fold(word)));
    folders.chain([key(Kind::Link, &stem(&path))]).collect()
}

//! The subfolders of left-out folders, as a scan has last listed them.
//!
//! Creating, renaming or deleting an entry changes its folder's stamp. So a scan need not list a
//! folder that still has its stamp, and the marks of its files stay packed: nothing decodes them.
//! A stored field must keep its number.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::OnceLock;

use bytes::Bytes;
use prost::Message;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::memory::{Kind, Mark};

#[derive(Clone, PartialEq, Message)]
pub struct KnownFolder {
    /// The folder's [stamp](crate::local::Stat::stamp).
    #[prost(fixed64, tag = "1")]
    pub stamp: u64,
    /// The entries that each scan examines: subfolders, and the files that are not packed. Sorted.
    #[prost(string, repeated, tag = "2")]
    pub names: Vec<String>,
}

/// A known folder with its packed files. In a commit, the default value removes the folder.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Pack {
    #[prost(message, required, tag = "1")]
    pub known: KnownFolder,
    /// Bytes of the folder's path that make up the outermost left-out folder, its top.
    #[prost(uint32, tag = "2")]
    pub top_bytes: u32,
    /// A hash of everything that has decided about the top's files.
    #[prost(fixed64, tag = "3")]
    pub context: u64,
    /// The name of a packed file that stands for the top in notices; empty if none can.
    #[prost(string, tag = "4")]
    pub example: String,
    #[prost(uint32, tag = "5")]
    pub files: u32,
    /// The encoded [`Marks`].
    #[prost(bytes = "bytes", tag = "6")]
    pub marks: Bytes,
}

#[derive(Message)]
pub(crate) struct Marks {
    #[prost(btree_map = "string, message", tag = "1")]
    pub by_name: BTreeMap<String, Mark>,
}

impl Pack {
    pub fn marks(&self) -> BTreeMap<String, Mark> {
        // The journal's checksum covers these bytes.
        Marks::decode(self.marks.clone()).unwrap_or_default().by_name
    }
}

/// What the packs in one left-out folder have in common.
#[derive(Default)]
pub(crate) struct Top {
    pub files: usize,
    /// The path of an [example](Pack::example).
    pub example: Option<String>,
}

#[derive(Debug, Default)]
pub struct KnownFolders {
    packs: BTreeMap<String, Pack>,
    unsaved: BTreeSet<String>,
    /// Built only if a new file or a scroll may concern a packed file.
    index: OnceLock<Index>,
}

#[derive(Debug, Default)]
struct Index {
    /// By the name's hash, which is seeded with the folder's hash.
    kinds: HashMap<u64, Kind>,
    /// The hash of each file's folder, by the file's id.
    folders: HashMap<u64, u64>,
}

impl KnownFolders {
    pub fn get(&self, folder: &str) -> Option<&KnownFolder> {
        self.packs.get(folder).map(|pack| &pack.known)
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &Pack)> {
        self.packs.iter().map(|(folder, pack)| (folder.as_str(), pack))
    }

    pub(crate) fn tops(&self) -> BTreeMap<String, Top> {
        let mut tops = BTreeMap::<_, Top>::new();
        for (folder, pack) in self.iter() {
            let top = tops.entry(&folder[..pack.top_bytes as usize]).or_default();
            top.files += pack.files as usize;
            if top.example.is_none() && !pack.example.is_empty() {
                top.example = Some(format!("{folder}/{}", pack.example));
            }
        }
        tops.into_iter().map(|(path, top)| (path.to_owned(), top)).collect()
    }

    pub(crate) fn kind_at(&self, path: &str) -> Option<Kind> {
        let (folder, name) = path.rsplit_once('/').filter(|(_, name)| !name.is_empty())?;
        self.get(folder)?.names.binary_search_by(|it| it.as_str().cmp(name)).err()?;
        self.index().kinds.get(&xxh3_64_with_seed(name.as_bytes(), hash(folder))).copied()
    }

    /// The [`hash`] of the folder that has packed a file.
    pub(crate) fn holder_of(&self, id: u64) -> Option<u64> {
        self.index().folders.get(&id).copied()
    }

    fn index(&self) -> &Index {
        self.index.get_or_init(|| {
            let mut index = Index::default();
            for (folder, pack) in self.iter() {
                let folder = hash(folder);
                for (name, mark) in pack.marks() {
                    index.kinds.insert(xxh3_64_with_seed(name.as_bytes(), folder), mark.kind());
                    index.folders.insert(mark.id, folder);
                }
            }
            index
        })
    }

    /// Replaces or removes a folder's pack, and returns the old one.
    pub(super) fn set(&mut self, folder: String, pack: Option<Pack>) -> Option<Pack> {
        self.index.take();
        self.unsaved.insert(folder.clone());
        match pack {
            Some(pack) => self.packs.insert(folder, pack),
            None => self.packs.remove(&folder),
        }
    }

    pub(super) fn is_saved(&self) -> bool {
        self.unsaved.is_empty()
    }

    pub(super) fn changes(&self, is_complete: bool) -> BTreeMap<String, Pack> {
        let change = |it: &String| (it.clone(), self.packs.get(it).cloned().unwrap_or_default());
        if is_complete { self.packs.clone() } else { self.unsaved.iter().map(change).collect() }
    }

    pub(super) fn set_saved(&mut self) {
        self.unsaved.clear();
    }

    pub(super) fn replay(&mut self, changes: BTreeMap<String, Pack>) {
        if self.packs.is_empty() {
            self.packs = changes;
            return self.packs.retain(|_, pack| pack.top_bytes > 0);
        }
        for (folder, pack) in changes {
            self.set(folder, Some(pack).filter(|it| it.top_bytes > 0));
        }
    }
}

pub(crate) fn hash(folder: &str) -> u64 {
    xxh3_64(folder.as_bytes())
}

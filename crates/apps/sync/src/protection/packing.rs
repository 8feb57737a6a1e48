//! Decides which left-out files the scans need not examine while their
//! [folders](crate::privacy::known_folders) are unchanged.
//!
//! A file is packed only if a rule leaves out one of its folders, and if no notice names the file
//! itself. It keeps its mark, so it stays out wherever it turns up.

use std::collections::{BTreeMap, HashMap};
use std::hash::Hash as _;

use xxhash_rust::xxh3::Xxh3Default;

use super::Protection;
use super::notices::is_stopped;
use crate::error::SyncError;
use crate::local::{Local, Scan, Stat};
use crate::names;
use crate::privacy::known_folders::Pack;
use crate::privacy::memory::Kind;
use crate::privacy::{Facts, Privacy, Verdict};
use crate::selection::Selection;
use crate::trees::Trees;

impl Protection {
    /// Scans a part of the folder. It lists the known folders too, if their rules have changed.
    pub fn scan(
        &mut self,
        local: &mut impl Local,
        trees: &Trees,
        selection: &Selection,
    ) -> Result<Scan, SyncError> {
        let (privacy, mut contexts) = (&mut self.privacy, BTreeMap::new());
        for (path, top) in privacy.memory.folders.tops() {
            privacy.git.load(local, &path);
            top.example.inspect(|example| privacy.git.note_path(example));
            let context = context(privacy, trees, &path);
            contexts.insert(path, context);
        }
        privacy.memory.unpack(|folder, pack| {
            contexts.get(&folder[..pack.top_bytes as usize]) != Some(&pack.context)
        });
        local.scan(selection, &privacy.ignore, &privacy.memory.folders)
    }

    /// Packs the folders that a complete scan has listed, once their files are marked.
    pub(super) fn pack(
        &mut self,
        local: &impl Local,
        trees: &Trees,
        scan: &mut Scan,
        verdicts: &[Option<Verdict>],
    ) {
        let files = scan.files.iter().zip(verdicts).map(|((path, stat), verdict)| {
            (path.as_str(), verdict.as_ref().filter(|it| may_pack(trees, path, stat, it)))
        });
        let files: Vec<_> = files.collect();
        let known = self.privacy.memory.folders.tops();
        let mut tops: HashMap<_, _> = known.iter().map(|(it, top)| (&**it, top.files)).collect();
        let packable = || files.iter().filter_map(|(path, it)| Some((*path, (*it)?)));
        for (path, verdict) in packable() {
            tops.entry(verdict.entry(path)).or_default();
        }
        for (path, _) in packable() {
            let top = names::prefixes_of(path).find(|it| tops.contains_key(it)).unwrap_or(path);
            *tops.entry(top).or_default() += 1;
        }
        let mut packs = BTreeMap::new();
        let mut contexts = HashMap::new();
        for (folder, known) in &mut scan.listed {
            let top = names::prefixes_of(folder).find(|it| tops.contains_key(it));
            let Some(top) = top.filter(|it| tops[it] > local.small_folder_files()) else {
                continue;
            };
            let context =
                *contexts.entry(top).or_insert_with(|| context(&self.privacy, trees, top));
            let (known, top_bytes) = (std::mem::take(known), top.len() as u32);
            packs.insert(
                folder.as_str(),
                (Pack { known, top_bytes, context, ..<_>::default() }, vec![]),
            );
        }
        let skipped = scan.skipped.iter().map(|(path, _)| (path.as_str(), None));
        for (path, verdict) in files.into_iter().chain(skipped) {
            let (folder, name) = path.rsplit_once('/').unwrap_or_default();
            let Some((pack, packed)) = packs.get_mut(folder) else { continue };
            match verdict {
                Some(it) if it.entry_bytes == pack.top_bytes as usize => {
                    name.clone_into(&mut pack.example);
                }
                Some(it) if it.is_by_ignore_file() => {}
                _ => {
                    pack.known.names.push(name.to_owned());
                    continue;
                }
            }
            self.left_out.remove(path);
            packed.push(path);
        }
        for (folder, (mut pack, packed)) in packs {
            pack.known.names.sort_unstable();
            pack.known.names.dedup();
            self.privacy.memory.pack(folder, pack, &packed);
        }
        for path in self.privacy.memory.folders.tops().into_values().filter_map(|it| it.example) {
            let verdict = self.privacy.decide(&path, Facts::default());
            self.left_out.extend(verdict.filter(|it| !it.is_by_ignore_file()).map(|it| (path, it)));
        }
    }
}

/// Without an id, only its present contents would identify a file that is edited and moved. People
/// edit notes in place, which changes no folder.
fn may_pack(trees: &Trees, path: &str, file: &Stat, verdict: &Verdict) -> bool {
    file.id != 0
        && verdict.kind > Some(Kind::Shared)
        && (!names::is_document(path) || names::is_build_folder(verdict.entry(path)))
        && (verdict.entry(path) != path || verdict.is_by_ignore_file())
        && trees.get(path).is_empty()
        && !is_stopped(trees, path, verdict)
}

/// See [`Pack::context`]. The hash need not be stable, because a new one only costs a listing.
fn context(privacy: &Privacy, trees: &Trees, top: &str) -> u64 {
    let (mut hasher, memory) = (Xxh3Default::new(), &privacy.memory);
    let has_synced = trees.below(top).any(|(_, row)| row.synced.is_some());
    let remembered = (memory.withdrawals.len(), memory.has_foreign_catch_all);
    (privacy.ignore.text(), remembered, has_synced).hash(&mut hasher);
    privacy.git.hash_rules(top, &mut hasher);
    hasher.digest()
}

//! Recognizes the files and folders of a scan that were left out or synced under other paths.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use super::facts_of;
use crate::local::{Local, Stat};
use crate::merge::TEXT_BYTES_MAX;
use crate::names;
use crate::plan::folders::changed_folders;
use crate::privacy::memory::{Kind, Memory};
use crate::privacy::{Facts, Privacy, Verdict};
use crate::state::State;
use crate::trees::{Digest, Row, Trees};

/// Decides about all files of a scan before their marks change, so that their order does not
/// matter.
pub fn decide_all(
    privacy: &Privacy,
    local: &impl Local,
    trees: &Trees,
    files: &[(String, Stat)],
) -> Vec<Option<Verdict>> {
    let memory = &privacy.memory;
    let missing = LazyCell::new(|| memory.missing());
    let synced_paths = LazyCell::new(|| paths_by_id(trees));
    let synced_digests = LazyCell::new(|| {
        synced(trees).filter_map(|(_, row)| Some(row.synced?.digest)).collect::<HashSet<_>>()
    });
    let is_shared = |path: &str, stat: &Stat| {
        let digest = || Digest::of(&local.read_start(path, TEXT_BYTES_MAX));
        synced_paths.contains_key(&stat.id) || synced_digests.contains(&digest())
    };
    let synced_names = LazyCell::new(|| paths_by_name(synced(trees)));
    let decide = |(path, stat): &(String, Stat)| {
        let row = trees.get(path);
        let is_new = row.local.is_none() && !row.is_tracked();
        let mut earlier = memory.kind_of(path, stat.id, row.is_tracked());
        // Git may have renamed another file to this path.
        let is_replaced = (stat.id == 0 || stat.id != row.file_id)
            && row.local.is_some_and(|file| file.stamp != stat.stamp);
        if earlier.is_none() && (is_new || is_replaced) && !memory.has_file(stat.id) {
            let before = missing.before(path).filter(|_| is_new);
            // A missing file may have been a mere copy of a synced one.
            earlier = before.max(missing.with_contents(local, path, stat));
            earlier = earlier.filter(|_| !is_shared(path, stat));
            let is_trashed = (is_new && stat.id == 0 && names::is_in_trash(path))
                && synced_names.contains_key(&(names::file_name(path), stat.size));
            earlier = earlier.or(is_trashed.then_some(Kind::Shared));
        }
        let has_moved = earlier > Some(Kind::Shared) && memory.kind_at(path).is_none();
        if has_moved && privacy.ignore.rule_for(path).is_some() {
            // The owner has not written that rule for this file.
            earlier = Some(Kind::Strict);
        }
        let is_owner_only = stat.is_owner_only && !row.has_arrived_private;
        let facts = Facts { is_owner_only, earlier, ..facts_of(&row) };
        let verdict = privacy.decide(path, facts)?;
        // A row may still have the id of a left-out file whose place a synced one has taken.
        let old = synced_paths.get(&stat.id).filter(|old| **old != path.as_str());
        let Some(old) = old.filter(|_| memory.kind_by_id(stat.id) <= Some(Kind::Shared)) else {
            // A file that equals its scroll at first sight counts as synced, so its mark must wait.
            let may_be_equal = row.remote.is_some_and(|scroll| scroll.size == stat.size);
            let waits = may_be_equal && earlier.is_none() && !verdict.is_private;
            return Some(Verdict { kind: verdict.kind.filter(|_| !waits), ..verdict });
        };
        // A synced file continues after a rename, unless the rename is what makes it ignored.
        let was_listed = old.split('/').any(|word| word == names::file_name(verdict.entry(path)))
            || privacy.decide(old, Facts::default()).is_some();
        // In a trash, the mark of a path is that of an earlier file with the same name.
        let earlier = earlier.filter(|kind| *kind >= Kind::Private && !names::is_in_trash(path));
        let earlier = earlier.or(Some(Kind::Shared));
        let is_synced = facts.is_synced || was_listed;
        let is_exempt = trees.get(old).is_exempt && names::is_hidden(old) == names::is_hidden(path);
        let is_owner_only = is_owner_only && !trees.get(old).has_arrived_private;
        privacy.decide(path, Facts { is_synced, is_exempt, is_owner_only, earlier })
    };
    files.iter().map(decide).collect()
}

/// The old and new paths of the folders that were renamed on this computer. A folder is recognized
/// by its id, or else by its files: git renames a folder by writing a new one.
pub fn renamed_folders(
    memory: &Memory,
    local: &impl Local,
    State { trees, folder_ids, .. }: &State,
    files: &[(String, Stat)],
) -> BTreeSet<(String, String)> {
    let is_new = |(path, stat): &&(String, Stat)| {
        path.contains('/')
            && !memory.has_seen(path, stat.id)
            && (trees.get(path).local.is_none() || trees.get(path).file_id != stat.id)
    };
    let new: Vec<_> = files.iter().filter(is_new).collect();
    let by_id = LazyCell::new(|| {
        let mut ids: Vec<_> = folder_ids.iter().map(|(path, id)| (*id, path.as_str())).collect();
        ids.sort_unstable();
        ids
    });
    let mut renamed = BTreeSet::new();
    let folders: BTreeSet<_> = new.iter().flat_map(|(path, _)| names::folders_of(path)).collect();
    for to in folders.into_iter().take_while(|_| !folder_ids.is_empty()) {
        let Some(id) = local.folder_id(to).filter(|id| folder_ids.get(to) != Some(id)) else {
            continue;
        };
        let earlier = by_id[by_id.partition_point(|it| it.0 < id)..].iter();
        renamed.extend(earlier.take_while(|it| it.0 == id).map(|(_, from)| (*from, to)));
    }
    let (missing, ids) = (LazyCell::new(|| memory.missing()), LazyCell::new(|| paths_by_id(trees)));
    let gone = LazyCell::new(|| {
        let found: HashSet<_> = files.iter().map(|(path, _)| path.as_str()).collect();
        paths_by_name(synced(trees).filter(|(path, _)| !found.contains(path)))
    });
    // For each pair of folders: whether the only sign is one file that has kept its id.
    let mut signs = BTreeMap::new();
    let mut namesakes = BTreeMap::<_, usize>::new();
    for (path, Stat { id, size, .. }) in new {
        let name = names::file_name(path);
        let moved = memory.path_of(*id).or_else(|| ids.get(id).copied());
        let namesake = moved.is_none().then(|| missing.named(name)).flatten();
        for pair in namesake.into_iter().flat_map(|(old, _)| changed_folders(old, path)) {
            *namesakes.entry(pair).or_default() += 1;
        }
        let alike = namesake.filter(|(_, old_size)| old_size == size).map(|(old, _)| old);
        let Some(old) = moved.or(alike).or_else(|| gone.get(&(name, *size)).copied()) else {
            continue;
        };
        for pair in changed_folders(old, path) {
            signs.entry(pair).and_modify(|it| *it = false).or_insert(moved.is_some());
        }
    }
    // An edited file keeps only its name. One `README.md` among many files is no sign, though.
    let mut vanished = HashMap::<_, usize>::new();
    for folder in memory.vanished.iter().flat_map(|path| names::folders_of(path)) {
        *vanished.entry(folder).or_default() += 1;
    }
    namesakes.retain(|(from, _), count| vanished.get(from).is_some_and(|all| *all <= 2 * *count));
    signs.extend(namesakes.into_keys().map(|pair| (pair, false)));
    // An editor that still has a note open makes the old folder again.
    let is_recreated = |folder: &str| {
        let mut notes = trees.below(folder).filter(|(_, row)| row.synced.is_some()).peekable();
        local.folder_id(folder).is_none_or(|id| folder_ids.get(folder) != Some(&id))
            && notes.peek().is_some()
            && notes.all(|(path, _)| local.read_start(path, 1).is_empty())
    };
    signs.retain(|(from, to), is_single| {
        let is_other = |id: &u64| local.folder_id(to) != Some(*id);
        !(*is_single && folder_ids.get(*from).is_some_and(is_other))
            && trees.below(to).all(|(_, row)| row.synced.is_none())
            && (!local.has_folder(from) || is_recreated(from))
    });
    renamed.extend(signs.into_keys());
    renamed.into_iter().map(|(from, to)| (from.to_owned(), to.to_owned())).collect()
}

fn synced(trees: &Trees) -> impl Iterator<Item = (&str, &Row)> {
    trees.iter().filter(|(_, row)| row.synced.is_some_and(|it| !it.is_suspended))
}

fn paths_by_id(trees: &Trees) -> HashMap<u64, &str> {
    let with_ids = synced(trees).filter(|(_, row)| row.file_id != 0);
    with_ids.map(|(path, row)| (row.file_id, path)).collect()
}

/// The paths of synced files, by their names and sizes.
fn paths_by_name<'a>(
    rows: impl Iterator<Item = (&'a str, &'a Row)>,
) -> HashMap<(&'a str, u64), &'a str> {
    rows.filter_map(|(path, row)| Some(((names::file_name(path), row.synced?.size), path)))
        .collect()
}

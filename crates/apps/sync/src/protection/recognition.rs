//! Recognizes the files of a scan that were left out or synced under other paths.

use std::cell::LazyCell;
use std::collections::{HashMap, HashSet};

use super::facts_of;
use crate::local::{Local, Stat};
use crate::merge::TEXT_BYTES_MAX;
use crate::names;
use crate::privacy::memory::{Kind, Memory};
use crate::privacy::{Facts, Privacy, Verdict};
use crate::trees::{Digest, Trees};

/// Decides about all files of a scan before their marks change, so that their order does not
/// matter.
pub fn decide_all(
    privacy: &mut Privacy,
    local: &impl Local,
    trees: &Trees,
    files: &[(String, Stat)],
) -> Vec<Option<Verdict>> {
    let renamed = renamed_folders(&privacy.memory, local, trees, files);
    for (to, from) in &renamed {
        if let Some(kind) = privacy.memory.kind_at(&format!("{from}/")) {
            privacy.memory.mark_folder(to, kind);
        }
    }
    let privacy = &*privacy;
    let missing =
        LazyCell::new(|| privacy.memory.missing(local, |path| privacy.is_named_private(path)));
    let synced = || trees.iter().filter(|(_, row)| row.synced.is_some_and(|it| !it.is_suspended));
    let synced_paths = LazyCell::new(|| {
        let with_ids = synced().filter(|(_, row)| row.file_id != 0);
        with_ids.map(|(path, row)| (row.file_id, path)).collect::<HashMap<_, _>>()
    });
    let synced_names = LazyCell::new(|| {
        let files = synced().filter_map(|(it, row)| Some((names::file_name(it), row.synced?.size)));
        files.collect::<HashSet<_>>()
    });
    let synced_digests = LazyCell::new(|| {
        synced().filter_map(|(_, row)| Some(row.synced?.digest)).collect::<HashSet<_>>()
    });
    // A missing file may have been a mere copy of a synced one.
    let is_shared = |path: &str, stat: &Stat| {
        let digest = || Digest::of(&local.read_start(path, TEXT_BYTES_MAX));
        synced_paths.contains_key(&stat.id) || synced_digests.contains(&digest())
    };
    let guess = |path: &str, stat: &Stat| {
        let by_folder = || {
            let (to, from) = names::folders_of(path).find_map(|it| renamed.get_key_value(it))?;
            privacy.decide(&format!("{from}{}", &path[to.len()..]), Facts::default())?.kind
        };
        let is_trashed = stat.id == 0
            && names::is_in_trash(path)
            && synced_names.contains(&(names::file_name(path), stat.size));
        by_folder().or(is_trashed.then_some(Kind::Shared))
    };
    let decide = |(path, stat): &(String, Stat)| {
        let row = trees.get(path);
        let is_new = row.local.is_none() && !row.is_tracked();
        let mut earlier = privacy.memory.kind_of(path, stat.id, row.is_tracked());
        // Git may have renamed another file to this path.
        let may_be_moved = (stat.id == 0 || stat.id != row.file_id)
            && row.local.is_some_and(|file| file.size != stat.size);
        if earlier.is_none() && (is_new || may_be_moved) && !privacy.memory.has_file(stat.id) {
            let guessed = if is_new { guess(path, stat) } else { None };
            let guessed = guessed.max(missing.find(local, path, stat, is_new));
            earlier = guessed.filter(|kind| *kind == Kind::Shared || !is_shared(path, stat));
        }
        let has_moved = earlier > Some(Kind::Shared) && privacy.memory.kind_at(path).is_none();
        if has_moved && privacy.ignore.rule_for(path).is_some() {
            // The owner has not written that rule for this file.
            earlier = Some(Kind::Strict);
        }
        let is_owner_only = stat.is_owner_only && !row.has_arrived_private;
        let facts = Facts { is_owner_only, earlier, ..facts_of(&row) };
        let verdict = privacy.decide(path, facts)?;
        // A row may still have the id of a left-out file whose place a synced one has taken.
        let mark = privacy.memory.path_of(stat.id).and_then(|it| privacy.memory.kind_at(it));
        let old = synced_paths.get(&stat.id).filter(|_| mark <= Some(Kind::Shared));
        let Some(old) = old.filter(|old| **old != path.as_str()) else {
            // A file that equals its scroll at first sight counts as synced, so its mark must wait.
            let may_be_equal = row.remote.is_some_and(|scroll| scroll.size == stat.size);
            let waits = may_be_equal && earlier.is_none() && !verdict.is_private;
            return Some(Verdict { kind: verdict.kind.filter(|_| !waits), ..verdict });
        };
        // A synced file continues after a rename, unless the rename is what makes it ignored.
        let was_listed = old.split('/').any(|word| word == names::file_name(verdict.entry(path)))
            || privacy.decide(old, Facts::default()).is_some();
        let earlier = earlier.filter(|kind| *kind >= Kind::Private).or(Some(Kind::Shared));
        let is_synced = facts.is_synced || was_listed;
        let is_exempt = trees.get(old).is_exempt && names::is_hidden(old) == names::is_hidden(path);
        let is_owner_only = is_owner_only && !trees.get(old).has_arrived_private;
        privacy.decide(path, Facts { is_synced, is_exempt, is_owner_only, earlier })
    };
    files.iter().map(decide).collect()
}

/// The earlier path of each new folder, as far as the left-out files in it show a rename.
fn renamed_folders<'a>(
    memory: &Memory,
    local: &impl Local,
    trees: &Trees,
    files: &'a [(String, Stat)],
) -> HashMap<&'a str, String> {
    let mut renamed = HashMap::<&str, &str>::new();
    let vanished = memory.vanished();
    for (path, stat) in files {
        let alike = vanished.get(&(names::file_name(path), stat.size)).copied();
        let old = memory.path_of(stat.id).or(alike).filter(|old| *old != path.as_str());
        let Some(old) = old.filter(|old| memory.kind_at(old) != Some(Kind::Shared)) else {
            continue;
        };
        let pairs = names::folders_of(path).rev().zip(names::folders_of(old).rev());
        renamed.extend(pairs.filter(|(to, from)| path[to.len()..] == old[from.len()..]));
    }
    renamed.retain(|to, from| trees.below(to).next().is_none() && !local.has_folder(from));
    renamed.into_iter().map(|(to, from)| (to, from.to_owned())).collect()
}

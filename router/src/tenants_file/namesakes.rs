//! Keeps a customer of SQ out of an unrelated tenant with the same name. No I/O.
//!
//! An entry with an `id` names its tenant. Any other entry must show that the tenant is its own:
//! the tenant has one of its keys, or the file already lists the tenant with the same directory.

use std::collections::{BTreeMap, HashSet};

use ranch_api::tenants_file::shapes::as_spelt;
use ranch_api::tenants_file::{Fault, FileContents, FileError, FileKey, FileTenant, RejectedEntry};
use ranch_proto::Directory;

/// By tenant id, the `data_dir` of the last entry that was accepted.
pub(super) type DataDirs = BTreeMap<String, String>;

/// Rejects the entries of namesakes, and notes the directories of all others.
pub(super) fn reject(directory: &Directory, contents: &mut FileContents, data_dirs: &mut DataDirs) {
    let namesakes = contents.tenants.extract_if(.., |it| is_namesake(directory, it, data_dirs));
    contents.rejected.extend(namesakes.map(|FileTenant { id, .. }| {
        let error = FileError { at: format!("the entry for {id:?}"), fault: Fault::Namesake };
        RejectedEntry { id, error }
    }));
    // The other entry gives up the key first, and the next synchronisation adds the new tenant.
    let listed: HashSet<_> = contents.tenants.iter().map(|it| it.id.clone()).collect();
    let waiting = contents.tenants.extract_if(.., |it| awaits_key(directory, it, &listed));
    contents.rejected.extend(waiting.map(|FileTenant { id, .. }| {
        let error = FileError { at: format!("the entry for {id:?}"), fault: Fault::KeyTwice };
        RejectedEntry { id, error }
    }));
    data_dirs.retain(|id, _| directory.tenants.contains_key(id));
    let entries = contents.tenants.iter();
    data_dirs.extend(entries.filter_map(|it| Some((it.id.clone(), it.data_dir.clone()?))));
}

fn is_namesake(directory: &Directory, entry: &FileTenant, data_dirs: &DataDirs) -> bool {
    let Some(tenant) = directory.tenants.get(&entry.id) else { return false };
    let is_its_key = |key: &FileKey| {
        let record = key.hash(directory).and_then(|hash| directory.key_by_hash(&hash));
        record.is_some_and(|record| record.tenant == entry.id)
    };
    if !entry.is_id_derived || !adds_keys(entry) || entry.keys.iter().any(is_its_key) {
        return false;
    }
    // A restored tenant keeps the marks of its keys, but not its own.
    let was_listed = tenant.from_file || directory.keys_of(&entry.id).any(|key| key.from_file);
    let is_removed = !tenant.enabled && tenant.disabled_by_file;
    let spellings = data_dirs.get(&entry.id).zip(entry.data_dir.as_ref());
    !was_listed || is_removed || spellings.is_some_and(|(old, new)| as_spelt(old) != as_spelt(new))
}

/// Whether a new entry has a key that the file takes away from a tenant that stays `listed`. This
/// separates two customers who share a tenant.
fn awaits_key(directory: &Directory, entry: &FileTenant, listed: &HashSet<String>) -> bool {
    let mut records =
        entry.keys.iter().filter_map(|key| directory.key_by_hash(&key.hash(directory)?));
    !directory.tenants.contains_key(&entry.id)
        && records.any(|key| key.from_file && !key.revoked && listed.contains(&key.tenant))
}

/// Whether an entry can add a key. A hash only refers to an existing one.
pub(super) fn adds_keys(entry: &FileTenant) -> bool {
    entry.keys.iter().any(|key| matches!(key, FileKey::Plain(_)))
}

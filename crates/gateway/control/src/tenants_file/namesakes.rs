//! Keeps a customer of SQ out of an unrelated tenant with the same name. No I/O.
//!
//! An entry with an `id` names its tenant. Any other entry must show that the tenant is its own:
//! the tenant has one of its keys, or the file already lists the tenant with the same directory.

use std::collections::{BTreeMap, HashSet};

use ranch_api::tenants_file::shapes::as_spelt;
use ranch_api::tenants_file::{Fault, FileContents, FileError, FileKey, FileTenant, RejectedEntry};
use ranch_proto::Directory;
use ranch_proto::api_key::KeyHash;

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

/// The tenants that rejected entries disable. An entry that may be another customer's does not.
pub(super) fn disabled<'a>(directory: &Directory, contents: &'a FileContents) -> HashSet<&'a str> {
    let (mut rejected, mut shared) = (HashSet::new(), HashSet::new());
    for entry in &contents.rejected {
        rejected.insert(&entry.id);
        if matches!(entry.error.fault, Fault::TwoDirectories { .. }) {
            shared.insert(&entry.id);
        }
    }
    let is_its_tenant = |entry: &&FileTenant| {
        directory.tenants.get(&entry.id).is_some_and(|tenant| {
            let is_followed = tenant.from_file && !shared.contains(&entry.id);
            !entry.is_id_derived || is_followed || has_its_key(directory, entry)
        })
    };
    let entries = contents.disabling.iter().filter(|entry| rejected.contains(&entry.id));
    entries.filter(is_its_tenant).map(|entry| entry.id.as_str()).collect()
}

/// Whether the tenant has one of the entry's keys, or had it until a file dropped it.
fn has_its_key(directory: &Directory, entry: &FileTenant) -> bool {
    let is_its_key = |hash: &KeyHash| {
        let dropped = || directory.withdrawn_keys.get(&hash.0[..]).map(|key| &key.tenant);
        directory.key_by_hash(hash).map(|key| &key.tenant).or_else(dropped) == Some(&entry.id)
    };
    entry.keys.iter().any(|key| key.hashes(directory).iter().any(is_its_key))
}

fn is_namesake(directory: &Directory, entry: &FileTenant, data_dirs: &DataDirs) -> bool {
    let Some(tenant) = directory.tenants.get(&entry.id) else { return false };
    if !entry.is_id_derived || !adds_keys(entry) || has_its_key(directory, entry) {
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

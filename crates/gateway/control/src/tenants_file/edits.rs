//! Distinguishes edits of a tenants file from changes that the file has missed. No I/O.
//!
//! A router may be unable to write changes made through the API into its file, because the file is
//! mounted read-only or the disk is full. Such a file differs from the directory and must change
//! nothing. So a file is never compared with the directory, but with earlier contents of tenants
//! files: with those that the router last read and, if they are unknown after a restart, with the
//! [`FileEntry`] that the meta group stores for each tenant. A value that appears in neither of
//! these is an edit.
//!
//! The states of a [`FileEntry`] are in chronological order. A file that moves forward along these
//! states is catching up, such as a copy that is distributed late. A file that moves back was
//! edited by an operator who wants the earlier value again.

use std::collections::{BTreeMap, BTreeSet};

use ranch_api::tenants_file::{FileContents, FileKey, FileTenant, Quota};
use ranch_proto::Directory;
use ranch_proto::api_key::KeyHash;
use ranch_proto::hex;
use ranch_proto::key_limit::KeyLimit;
use ranch_proto::schema::{FileEntry, FileState, TenantRecord};
use ranch_proto::versions::Feature;
use xxhash_rust::xxh3::xxh3_128;

use super::namesakes;

/// Maximum states of an entry. The first is the operator's edit and is never dropped.
const STATES_MAX: usize = 8;

/// The state of each entry by tenant id. The admin key has the empty id.
pub(super) type States = BTreeMap<String, FileState>;

/// Whether an operator added or removed an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Listing {
    /// Neither, or the previous contents are unknown.
    #[default]
    Same,
    Added,
    Removed,
}

/// What an operator changed in one entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools)] // one for each field of an entry
pub(super) struct Edit {
    pub(super) listing: Listing,
    /// Whether the access field of the entry has changed.
    pub(super) access: bool,
    /// The access that the entry now requests, if it has changed.
    pub(super) enabled: Option<bool>,
    /// The quota changed.
    pub(super) quota: bool,
    /// The keys changed.
    pub(super) keys: bool,
    /// The home zone was added, changed or removed.
    pub(super) home_zone: bool,
    /// For each of [`KeyLimit::ALL`], whether it was added, changed or removed.
    pub(super) key_limits: [bool; 2],
}

/// All edits, and entries that only look edited.
#[derive(Debug, Default)]
pub(super) struct Edits {
    pub(super) by_id: BTreeMap<String, Edit>,
    /// Ids of entries that are older than a later change.
    pub(super) outdated: Vec<String>,
}

impl Edits {
    /// Keeps an added entry from inheriting the states of a removed one, because an edit to one of
    /// them would look like a copy that catches up. A new tenant inherits no field.
    pub(super) fn reset_added(&mut self, directory: &Directory) {
        for (id, edit) in &mut self.by_id {
            edit.access |= edit.listing == Listing::Added;
            if edit.keys && !id.is_empty() && !directory.tenants.contains_key(id) {
                (edit.access, edit.quota, edit.home_zone) = (true, true, true);
                edit.key_limits = [true; 2];
            }
        }
    }
}

/// The state of each entry in the file. Empty before the cluster exists, because keys cannot be
/// hashed. A rejected entry keeps its state from `before`, or the recorded one, except that it can
/// disable its tenant.
pub(super) fn states(
    directory: &Directory,
    contents: &FileContents,
    before: Option<&States>,
) -> States {
    let salt = directory.cluster.as_ref().map(|cluster| &*cluster.key_salt);
    let Some(salt) = salt.and_then(|salt| <&[u8; 32]>::try_from(salt).ok()) else {
        return States::new();
    };
    let digest = |keys: &[FileKey]| {
        // Always use this cluster's salt, so that the digest depends only on the file.
        let hashes: BTreeSet<[u8; 32]> = keys
            .iter()
            .map(|key| match key {
                FileKey::Plain(secret) => KeyHash::of(salt, secret.expose()).0,
                FileKey::Hash(hash) => hash.0,
            })
            .collect();
        let all: Vec<u8> = hashes.into_iter().flatten().collect();
        hex::encode(&xxh3_128(&all).to_be_bytes())
    };
    let tenants = contents.tenants.iter().map(|tenant| {
        // An older cluster version records no limits, so they become edits after its upgrade.
        let [child_keys_per_hour, child_keys_max] = (tenant.key_limits)
            .map(|it| it.filter(|_| directory.allows(Feature::KeyLimits)).unwrap_or_default());
        let state = FileState {
            child_keys_per_hour,
            child_keys_max,
            listed: true,
            enabled: tenant.enabled,
            quota_bytes: match tenant.quota {
                Some(Quota::Bytes(bytes)) => Some(bytes),
                Some(Quota::Unlimited) | None => None,
            },
            unlimited: tenant.quota == Some(Quota::Unlimited),
            keys: digest(&tenant.keys),
            home_zone: tenant.home_zone.clone().unwrap_or_default(),
        };
        (tenant.id.clone(), state)
    });
    let admin = contents.admin_key.iter().map(|key| {
        let keys = digest(std::slice::from_ref(key));
        (String::new(), FileState { listed: true, keys, ..FileState::default() })
    });
    let disabled = namesakes::disabled(directory, contents);
    let rejected = contents.rejected.iter().filter_map(|rejected| {
        let id = &rejected.id;
        let recorded = || directory.file_entries.get(id)?.states.last();
        let state = before.and_then(|before| before.get(id)).or_else(recorded).cloned();
        let is_followed = directory.tenants.get(id).is_some_and(|tenant| tenant.from_file);
        let is_closed = disabled.contains(id.as_str());
        let state = state.or_else(|| (is_followed || is_closed).then(FileState::default))?;
        let enabled = if is_closed { Some(false) } else { state.enabled };
        Some((id.clone(), FileState { listed: true, enabled, ..state }))
    });
    tenants.chain(admin).chain(rejected).collect()
}

/// Compares the current contents of a file (`now`) with its previous contents (`before`), if known,
/// and with the records of the meta group. The file was last changed at `changed_ms`.
pub(super) fn edits(
    directory: &Directory,
    before: Option<&States>,
    now: &States,
    changed_ms: u64,
) -> Edits {
    let recorded_ids = directory.file_entries.keys();
    let followed = directory.tenants.values().filter(|tenant| tenant.from_file);
    let ids: BTreeSet<&String> = now
        .keys()
        .chain(before.into_iter().flat_map(BTreeMap::keys))
        .chain(recorded_ids)
        .chain(followed.map(|tenant| &tenant.id))
        .collect();
    let mut edits = Edits::default();
    let unlisted = FileState::default();
    for id in ids {
        let entry = directory.file_entries.get(id);
        let recorded = entry.map_or(&[][..], |entry| &entry.states);
        let state = now.get(id).unwrap_or(&unlisted);
        let previous = before.map(|before| before.get(id).unwrap_or(&unlisted));
        if previous == Some(state) {
            continue;
        }
        // A file is outdated if it was last changed before the latest edit of another copy.
        let is_old = previous.is_none() && entry.is_some_and(|entry| changed_ms < entry.edited_ms);
        let mut edit = if is_old { Edit::default() } else { compare(recorded, previous, state) };
        // The first entry seen for a restored tenant may be older than the end of its access.
        let is_first = recorded.is_empty() && previous.is_none_or(|previous| !previous.listed);
        if is_first && directory.tenants.get(id).is_some_and(|tenant| tenant.restored.is_some()) {
            edit.enabled = edit.enabled.filter(|enabled| !enabled);
        }
        let is_latest = recorded.last().is_none_or(|last| is_equivalent(last, state));
        if edit != Edit::default() {
            edits.by_id.insert(id.clone(), edit);
        } else if !is_latest {
            edits.outdated.push(id.clone());
        }
    }
    edits
}

/// Whether a tenant comes from a backup, and no file has taken it over yet.
pub(super) const fn is_newly_restored(tenant: &TenantRecord) -> bool {
    tenant.restored.is_some() && !tenant.from_file
}

/// Extends an edit to the whole entry of a restored tenant. It adds no request to enable the
/// tenant, because a read-only file may have missed that an administrator has disabled it.
pub(super) fn after_restore(directory: &Directory, entry: &FileTenant, edit: &mut Edit) {
    edit.enabled = edit.enabled.or(entry.enabled.filter(|it| !it));
    edit.quota = true;
    edit.home_zone |= entry.home_zone.is_some();
    for (is_edited, limit) in edit.key_limits.iter_mut().zip(entry.key_limits) {
        *is_edited |= limit.is_some();
    }
    // If no file has listed a key of this tenant, the entry may belong to a purged namesake.
    edit.keys |= directory.keys_of(&entry.id).any(|key| key.from_file);
}

fn is_equivalent(one: &FileState, other: &FileState) -> bool {
    one == other || !one.listed && !other.listed
}

fn compare(recorded: &[FileState], previous: Option<&FileState>, now: &FileState) -> Edit {
    let listed = is_edit(recorded, previous, now, |state| state.listed);
    if !now.listed {
        let listing = if listed { Listing::Removed } else { Listing::Same };
        return Edit { listing, ..Edit::default() };
    }
    let was_unlisted = previous.is_some_and(|previous| !previous.listed);
    // If the entry was removed, only the meta group's record still has its earlier state.
    let previous = previous.filter(|previous| previous.listed);
    let previous_access = previous.or(recorded.last()).and_then(|state| state.enabled);
    let access = is_edit(recorded, previous, now, |state| state.enabled);
    // A tenant has access unless its entry says otherwise.
    let requested = now.enabled.or((previous_access == Some(false)).then_some(true));
    // An entry that never had a home zone or a limit does not remove one that the API has set.
    let versions = || previous.or(recorded.last()).into_iter().chain([now]);
    let names_zone = versions().any(|state| !state.home_zone.is_empty());
    let key_limits = KeyLimit::ALL.map(|limit| {
        versions().any(|state| limit.in_file(state) != 0)
            && is_edit(recorded, previous, now, |state| limit.in_file(state))
    });
    let is_added = listed && (was_unlisted || !recorded.is_empty());
    Edit {
        listing: if is_added { Listing::Added } else { Listing::Same },
        access,
        enabled: requested.filter(|_| access),
        quota: is_edit(recorded, previous, now, |state| (state.quota_bytes, state.unlimited)),
        keys: is_edit(recorded, previous, now, |state| state.keys.clone()),
        home_zone: names_zone && is_edit(recorded, previous, now, |state| state.home_zone.clone()),
        key_limits,
    }
}

/// Whether one field was edited.
fn is_edit<T: PartialEq>(
    recorded: &[FileState],
    previous: Option<&FileState>,
    now: &FileState,
    field: impl Fn(&FileState) -> T,
) -> bool {
    let last =
        |state: &FileState| recorded.iter().rposition(|recorded| field(recorded) == field(state));
    if previous.is_some_and(|previous| field(previous) == field(now)) {
        return false;
    }
    match (last(now), previous.and_then(last)) {
        (None, _) => true,
        (Some(now), Some(previous)) => now < previous,
        (Some(_), None) => false,
    }
}

/// The record of an entry after `edit`; `None` if it does not change.
pub(super) fn after_edit(
    recorded: Option<&FileEntry>,
    id: &str,
    now: Option<&FileState>,
    edit: Option<&Edit>,
    changed_ms: u64,
) -> Option<FileEntry> {
    let Some(recorded) = recorded.filter(|recorded| !recorded.states.is_empty()) else {
        let first = now.cloned().or_else(|| edit.map(|_| FileState::default()))?;
        return Some(FileEntry { id: id.to_owned(), states: vec![first], edited_ms: changed_ms });
    };
    let edit = edit?;
    let mut entry = FileEntry { edited_ms: changed_ms, ..recorded.clone() };
    for state in &mut entry.states {
        state.listed = now.is_some();
        let Some(now) = now else { continue };
        if edit.access {
            state.enabled = now.enabled;
        }
        if edit.quota {
            (state.quota_bytes, state.unlimited) = (now.quota_bytes, now.unlimited);
        }
        if edit.keys {
            state.keys.clone_from(&now.keys);
        }
        if edit.home_zone {
            state.home_zone.clone_from(&now.home_zone);
        }
        let [per_hour, valid] = edit.key_limits;
        if per_hour {
            state.child_keys_per_hour = now.child_keys_per_hour;
        }
        if valid {
            state.child_keys_max = now.child_keys_max;
        }
    }
    entry.states.dedup();
    Some(entry)
}

/// The record of an entry after a router has written `now` into its file; `None` if it does not
/// change. The record of a tenant that was created through the API and purged is removed.
pub(super) fn after_write_back(
    directory: &Directory,
    id: &str,
    now: Option<&FileState>,
) -> Option<FileEntry> {
    let recorded = directory.file_entries.get(id);
    let mut entry = recorded.cloned().unwrap_or_else(|| FileEntry {
        id: id.to_owned(),
        // No file contained this entry before.
        states: vec![FileState::default()],
        edited_ms: 0,
    });
    let last = entry.states.last().cloned().unwrap_or_default();
    let now = now.cloned().unwrap_or_else(|| FileState { listed: false, ..last.clone() });
    if now == last {
        return None;
    }
    let is_purged = directory.tenants.get(id).is_none_or(|tenant| tenant.purging);
    let by_operator = entry.states.first().is_some_and(|first| first.listed);
    if is_purged && !now.listed && !by_operator {
        entry.states.clear();
        return recorded.map(|_| entry);
    }
    entry.states.push(now);
    if entry.states.len() > STATES_MAX {
        entry.states.remove(1);
    }
    Some(entry)
}

#[cfg(test)]
mod tests;

//! Edits that would bring back ended access, or cost a tenant its history.
//!
//! A refusal holds back only the field concerned, so that it never delays the end of a key or of a
//! tenant's access. The field keeps its earlier state. So every later synchronisation finds the
//! edit again, and either reports it again or applies it. Only edits are refused: a copy that lags
//! behind has none.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use ranch_api::tenants_file::{
    Fault, FileContents, FileError, FileKey, FileTenant, Quota, RejectedEntry,
};
use ranch_proto::ids::RESERVED_TENANT_ID;
use ranch_proto::schema::revocation::Cause;
use ranch_proto::{Directory, Shards};
use ranch_router::toolkit::Forward;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use super::edits::{Edit, Edits, States};
use crate::tenant_records::{QuotaRisk, check_quota};

/// Maximum concurrent checks of quotas.
const IN_FLIGHT_MAX: usize = 64;
/// Maximum time for which these checks delay the other edits of a file.
const QUOTAS_TIMEOUT: Duration = Duration::from_secs(3);

/// The edits that a synchronisation leaves to the next one.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(default)]
pub(super) struct Waiting {
    /// The tenants with refused edits, and the quota that each had.
    refused: BTreeMap<String, Option<u64>>,
    /// The new entries that take over a key from another entry.
    heirs: BTreeSet<String>,
}

impl Waiting {
    pub(super) fn new(
        directory: &Directory,
        contents: &FileContents,
        refused: &[RejectedEntry],
    ) -> Self {
        let quota = |id: &str| directory.tenants.get(id).and_then(|it| it.quota_bytes);
        let heirs = contents.rejected.iter().filter(|it| it.error.fault == Fault::KeyTwice);
        Self {
            refused: refused.iter().map(|it| (it.id.clone(), quota(&it.id))).collect(),
            heirs: heirs.map(|it| it.id.clone()).collect(),
        }
    }

    pub(super) fn has_refusals(&self) -> bool {
        !self.refused.is_empty()
    }

    /// Drops the refused quotas of an unchanged file that a later change has overtaken.
    pub(super) fn drop_overtaken(&self, directory: &Directory, contents: &mut FileContents) {
        for entry in &mut contents.tenants {
            let both = self.refused.get(&entry.id).zip(directory.tenants.get(&entry.id));
            if both.is_some_and(|(then, now)| *then != now.quota_bytes) {
                entry.quota = None;
            }
        }
    }
}

/// The edits that would bring back a key or a tenant that has ended.
pub(super) fn of_access(
    directory: &Directory,
    contents: &FileContents,
    edits: &Edits,
    states: &States,
    waiting: &Waiting,
) -> Vec<RejectedEntry> {
    let of_entry = |entry: &FileTenant| {
        let (id, edit) = (entry.id.clone(), edits.by_id.get(&entry.id)?);
        let tenant = directory.tenants.get(&id);
        let is_purged = |enabled: bool| !enabled && directory.purged_keys_of(&id).next().is_some();
        let fault = match tenant {
            Some(tenant) if tenant.purging => Fault::Purging,
            Some(tenant) if is_purged(tenant.enabled) => Fault::PurgedTenant { id },
            Some(_) if !edit.keys => return None,
            None if id == RESERVED_TENANT_ID => Fault::ReservedId,
            _ => match end_of_keys(directory, entry, states)? {
                Cause::Dropped if tenant.is_none() && waiting.heirs.contains(&id) => return None,
                Cause::Dropped => Fault::DroppedKey { id },
                Cause::Purged => Fault::PurgedKey,
                Cause::Revoked => Fault::RevokedKey,
            },
        };
        Some(refusal(&entry.id, fault))
    };
    let admin = contents.admin_key.iter().filter(|_| edits.by_id.contains_key(""));
    let admin = admin.filter(|key| key.end(directory).is_some());
    let admin = admin.map(|_| refusal("", Fault::RevokedKey));
    contents.tenants.iter().filter_map(of_entry).chain(admin).collect()
}

/// Why the keys of an entry are refused. A revoked key next to valid ones is merely ignored, so
/// that a file that cannot be updated can still replace the others. So is any ended key next to a
/// new one, because such an entry is no older copy.
fn end_of_keys(directory: &Directory, entry: &FileTenant, states: &States) -> Option<Cause> {
    // Below cluster version 11, a purge leaves only the record of the entry. No other change makes
    // a key vanish that a file has listed.
    let was_listed = || {
        let both = directory.file_entries.get(&entry.id).zip(states.get(&entry.id));
        both.is_some_and(|(known, now)| known.states.iter().any(|it| it.keys == now.keys))
    };
    let end = |key: &FileKey| {
        key.end(directory)
            .or_else(|| (is_unknown(directory, key) && was_listed()).then_some(Cause::Purged))
    };
    if entry.keys.iter().any(|key| is_unknown(directory, key) && end(key).is_none()) {
        return None;
    }
    let ends: Vec<Cause> = entry.keys.iter().filter_map(end).collect();
    let mildest = ends.iter().copied().min()?;
    (mildest != Cause::Revoked || ends.len() == entry.keys.len()).then_some(mildest)
}

/// Whether a file spells out a key of which the cluster has no record.
pub(super) fn is_unknown(directory: &Directory, key: &FileKey) -> bool {
    matches!(key, FileKey::Plain(_))
        && key.hash(directory).is_some_and(|hash| !directory.has_key(&hash))
}

/// The edits of quotas that could drop earlier versions.
pub(super) async fn of_quotas<S: Shards>(
    forward: &Forward<S>,
    contents: &FileContents,
    edits: &Edits,
) -> Vec<RejectedEntry> {
    let mut quotas: Vec<(String, u64)> = Vec::new();
    for entry in &contents.tenants {
        if let Some(Quota::Bytes(bytes)) = entry.quota
            && edits.by_id.get(&entry.id).is_some_and(|edit| edit.quota)
        {
            quotas.push((entry.id.clone(), bytes));
        }
    }
    let deadline = Instant::now() + QUOTAS_TIMEOUT;
    let checks = stream::iter(quotas).map(|(id, bytes)| async move {
        let checked = timeout_at(deadline, check_quota(forward, &id, bytes)).await;
        let fault = match checked {
            Ok(Ok(())) => return None,
            Ok(Err(QuotaRisk::Drops { .. })) => Fault::QuotaTooLow { id: id.clone() },
            Ok(Err(QuotaRisk::Unknown)) | Err(_) => Fault::QuotaUnchecked { id: id.clone() },
        };
        Some(refusal(&id, fault))
    });
    let results: Vec<Option<RejectedEntry>> = checks.buffered(IN_FLIGHT_MAX).collect().await;
    results.into_iter().flatten().collect()
}

/// Takes the refused edits back, as if the file still had their earlier values.
pub(super) fn take_back(
    directory: &Directory,
    refused: &[RejectedEntry],
    before: Option<&States>,
    states: &mut States,
    edits: &mut Edits,
) {
    for RejectedEntry { id, error } in refused {
        let (Some(state), Some(edit)) = (states.get_mut(id), edits.by_id.get_mut(id)) else {
            continue;
        };
        let recorded = directory.file_entries.get(id).and_then(|entry| entry.states.last());
        let earlier = before.and_then(|it| it.get(id)).or(recorded).cloned().unwrap_or_default();
        match error.fault {
            Fault::QuotaTooLow { .. } | Fault::QuotaUnchecked { .. } => {
                (state.quota_bytes, state.unlimited) = (earlier.quota_bytes, earlier.unlimited);
                edit.quota = false;
            }
            Fault::DroppedKey { .. } | Fault::PurgedKey | Fault::RevokedKey
                if directory.tenants.contains_key(id) =>
            {
                (state.keys, edit.keys) = (earlier.keys, false);
            }
            _ => {
                *edit = Edit::default();
                if before.map_or(earlier.listed, |it| it.contains_key(id)) {
                    *state = earlier;
                } else {
                    states.remove(id);
                }
            }
        }
        if *edit == Edit::default() {
            edits.by_id.remove(id);
        }
    }
}

fn refusal(id: &str, fault: Fault) -> RejectedEntry {
    let at = if id.is_empty() { "admin_key".to_owned() } else { format!("the entry for {id:?}") };
    RejectedEntry { id: id.to_owned(), error: FileError { at, fault } }
}

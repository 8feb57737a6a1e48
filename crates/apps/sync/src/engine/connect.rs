//! Checks at the beginning of each run that the state describes the tenant. A tenant that has lost
//! changes would otherwise look as if somebody had undone them, and the folder would follow.

use std::collections::BTreeMap;

use super::synced_folder::SyncedFolder;
use super::tenant::Tenant;
use super::{Options, claims};
use crate::compat;
use crate::error::SyncError;
use crate::local::Local;
use crate::names;
use crate::remote::{Remote, Version};
use crate::state::{Anchor, Head, Location, State};
use crate::trees::{Digest, Synced};

/// Identifies the tenant, and brings the remote tree up to date.
pub async fn connect(
    folder: &mut SyncedFolder<impl Local>,
    tenant: &mut Tenant<impl Remote>,
    options: &mut Options,
) -> Result<(), SyncError> {
    tenant.identify().await?;
    folder.set_bytes_max(tenant.identity().bytes_max());
    let is_guess = options.is_prefix_guessed && folder.state.head.location.is_none();
    // The consent covers the move to this instance, but no later loss within it.
    let (known, instance) = (folder.state.head.identity.as_ref(), &tenant.identity().instance);
    let is_accepted = options.restored_instance.as_ref() == Some(instance)
        && known.is_some_and(|known| known.instance != *instance);
    match resume(&mut folder.state, tenant, &options.location).await {
        Err(SyncError::Restored) if is_accepted => reconnect(folder, tenant, true).await?,
        Err(error) if options.reconnect && error.needs_decision() => {
            reconnect(folder, tenant, matches!(error, SyncError::Restored)).await?;
        }
        result => result?,
    }
    options.reconnect = false;
    if is_guess {
        check_guess(folder)?;
    }
    folder.state.head.location = Some(options.location.clone());
    folder.state.head.identity = Some(tenant.identity().clone());
    Ok(())
}

/// With a wrong prefix, a first sync would copy each side into the other.
fn check_guess(folder: &mut SyncedFolder<impl Local>) -> Result<(), SyncError> {
    folder.scan()?;
    let trees = &folder.state.trees;
    let scrolls = || trees.iter().filter(|(_, row)| row.remote.is_some());
    if scrolls().next().is_none() || trees.iter().all(|(_, row)| row.local.is_none()) {
        return Ok(());
    }
    let mut matches = BTreeMap::<_, usize>::new();
    for (path, _) in scrolls() {
        let splits = names::folders_of(path).map(|folder| path.split_at(folder.len() + 1));
        for (prefix, file) in splits.chain([("/", path)]) {
            if trees.get(file).local.is_some() {
                *matches.entry(prefix).or_default() += 1;
            }
        }
    }
    let likely = matches.into_iter().max_by_key(|(_, count)| *count);
    Err(SyncError::UnknownPrefix { likely: likely.map(|(prefix, _)| prefix.to_owned()) })
}

async fn resume(
    state: &mut State,
    tenant: &mut Tenant<impl Remote>,
    given: &Location,
) -> Result<(), SyncError> {
    let (Head { location, identity, anchor, .. }, now) = (&state.head, tenant.identity());
    let known = identity.as_ref().unwrap_or(now);
    if (&known.tenant, &known.created) != (&now.tenant, &now.created) {
        let (synced, found) = (known.tenant.clone(), now.tenant.clone());
        return Err(SyncError::OtherTenant { synced, found });
    }
    if let Some(synced) = location.clone().filter(|it| it != given) {
        return Err(SyncError::OtherLocation { synced, given: given.clone() });
    }
    if known.instance != now.instance {
        return Err(SyncError::Restored);
    }
    let has_other_key = known.key_id != now.key_id;
    let mut suspect = None;
    if let Some(anchor) = anchor
        && let Some(history) = tenant.remote.history(&anchor.path).await?
    {
        match evidence(anchor, &history) {
            Evidence::Present => {}
            Evidence::Contradicted => return Err(SyncError::Restored),
            Evidence::Absent => suspect = Some(anchor.clone()),
        }
    }
    let update = tenant.fetch_changes(state, has_other_key).await?;
    // A history may have dropped the anchor. But a scroll without changes must still have it.
    if let Some(Anchor { path, revision, .. }) = suspect.filter(|it| !update.may_change(&it.path)) {
        let found = tenant.remote.describe(&path).await?;
        if !found.is_ok_and(|scroll| scroll.revision == revision) {
            return Err(SyncError::Restored);
        }
    }
    tenant.apply(state, update).await
}

/// Starts again with the scrolls as they are, in a way that deletes nothing on either side.
async fn reconnect(
    folder: &mut SyncedFolder<impl Local>,
    tenant: &mut Tenant<impl Remote>,
    is_same_tenant: bool,
) -> Result<(), SyncError> {
    let mut listing = tenant.list().await?;
    // A restore or recovery keeps the revisions of old versions, and uses none of them again.
    let has_old_revisions = is_same_tenant && listing.skips_revisions(folder.state.head.latest);
    let mut continued = Vec::new();
    if has_old_revisions {
        continued = claims::exchange(folder, tenant, &listing).await?;
        listing = tenant.list().await?;
    }
    let mut known = Vec::new();
    folder.state.trees.update_all(|path, row| {
        let synced = row.synced.take().filter(|_| has_old_revisions);
        known.extend(synced.map(|synced| (path.to_owned(), synced)));
        row.remote = None;
    });
    folder.state.head = compat::reset(&folder.state.head);
    tenant.apply(&mut folder.state, listing).await?;
    for (path, synced) in known {
        folder.state.trees.update(&path, |row| {
            let synced = match row.remote.map(|scroll| scroll.revision) {
                // The file descends from this version, whose contents are unknown.
                Some(revision) if revision < synced.revision => {
                    Some(Synced { revision, digest: Digest::default(), ..synced })
                }
                Some(revision) if revision == synced.revision => Some(synced),
                // The scroll has expired or was lost. As an edit, its file is set aside.
                None if synced.expires => Some(Synced { digest: Digest::default(), ..synced }),
                _ => None,
            };
            row.synced = synced.map(suspended);
        });
    }
    for (path, synced) in continued {
        folder.state.trees.update(&path, |row| row.synced = row.remote.map(|_| suspended(synced)));
    }
    Ok(())
}

/// The missing file of a suspended row is downloaded again.
fn suspended(synced: Synced) -> Synced {
    Synced {
        is_suspended: true,
        is_hidden: false,
        is_damaged: false,
        is_undecided: false,
        ..synced
    }
}

enum Evidence {
    Present,
    Absent,
    Contradicted,
}

/// What the history of the anchor's path says about the anchor.
fn evidence(anchor: &Anchor, history: &[Version]) -> Evidence {
    let mut own = history.iter().filter(|version| version.path.as_ref() == Some(&anchor.path));
    match own.find(|version| version.revision == anchor.revision) {
        Some(version) if anchor.modified.is_empty() || version.modified == anchor.modified => {
            Evidence::Present
        }
        Some(_) => Evidence::Contradicted,
        None => Evidence::Absent,
    }
}

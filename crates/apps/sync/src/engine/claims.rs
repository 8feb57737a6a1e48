//! Decides after a restore which version keeps its name, in whatever order folders reconnect.
//!
//! Before a folder uploads what the tenant has lost, it publishes a claim for each file: the
//! revision that the file had before the restore. A folder that reconnects later compares these
//! claims with its own. They are written to a scroll that is deleted at once, so only the history
//! has them.

use std::collections::HashMap;

use bytes::Bytes;
use prost::Message;

use super::lookups;
use super::synced_folder::SyncedFolder;
use super::tenant::{Tenant, Update, last_before_restore};
use crate::batches::batches;
use crate::compat;
use crate::contents::WHOLE_BYTES_MAX;
use crate::earlier::fingerprint;
use crate::error::SyncError;
use crate::local::{Failure, Local};
use crate::names;
use crate::remote::{Remote, Scroll};
use crate::state::State;
use crate::trees::{Digest, Row, Synced};

/// No version of Ranch downloads a scroll with this reserved path.
const CLAIMS_PATH: &str = ".ranch-reconnected";
/// Maximum claims in one version of that scroll. Each takes about 22 bytes.
const CLAIMS_MAX: usize = 40_000;

/// Of two versions, the one with the greater claim keeps the name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
struct Claim {
    /// The revision from which the file descends; 0 if unknown.
    #[prost(uint64, tag = "1")]
    revision: u64,
    /// Whether the file has changes that this revision lacks.
    #[prost(bool, tag = "2")]
    is_edited: bool,
    #[prost(fixed64, tag = "3")]
    fingerprint: u64,
}

#[derive(Message)]
struct Claims {
    #[prost(message, repeated, tag = "1")]
    claims: Vec<Claim>,
}

impl Claim {
    /// An empty file that was never uploaded has no claim, so it never displaces a text.
    fn of(path: &str, row: &Row) -> Option<Self> {
        let revision = row.synced.map_or(0, |synced| synced.revision);
        let is_edited = revision == 0 || row.has_local_change();
        let file = row.local.filter(|file| file.size > 0 || !is_edited)?;
        Some(Self { revision, is_edited, fingerprint: fingerprint(path, file.digest) })
    }
}

/// Compares the files with the scrolls of a restored tenant. Returns the synced versions with
/// which paths continue, although their scrolls are newer than their last sync.
pub async fn exchange(
    folder: &mut SyncedFolder<impl Local>,
    tenant: &mut Tenant<impl Remote>,
    listing: &Update,
) -> Result<Vec<(String, Synced)>, SyncError> {
    folder.scan()?;
    let scrolls = listing.scrolls();
    let (mut own, mut rivals, mut continued) = (Vec::new(), Vec::new(), Vec::new());
    for (path, row) in folder.state.trees.iter() {
        let Some(claim) = Claim::of(path, row) else { continue };
        match scrolls.get_key_value(path) {
            Some((path, scroll)) if scroll.revision > last_before_restore(&folder.state) => {
                rivals.push((*path, *scroll));
                own.push(claim);
            }
            // The backup has the synced version, or a later one.
            Some((_, scroll)) if scroll.revision >= claim.revision && !claim.is_edited => {
                continued.extend(row.synced.map(|synced| (path.to_owned(), synced)));
            }
            _ => own.push(claim),
        }
    }
    let others = read_claims(&folder.state, &mut tenant.remote).await?;
    publish_claims(tenant, &own, scrolls.get(CLAIMS_PATH).map_or(0, |it| it.revision)).await?;
    rivals.retain(|(_, scroll)| scroll.size <= WHOLE_BYTES_MAX);
    for batch in batches(&rivals, |(_, scroll)| scroll.size) {
        for ((path, _), scroll) in batch.iter().zip(tenant.remote.read(batch).await?) {
            if let Ok(scroll) = scroll
                && let Some(synced) = decide(folder, tenant, path, scroll, &others).await?
            {
                continued.push(((*path).to_owned(), synced));
            }
        }
    }
    Ok(continued)
}

/// The synced version with which a path continues. Without one, the file becomes a conflict
/// copy if it differs from the scroll, which was written after the restore.
async fn decide(
    folder: &SyncedFolder<impl Local>,
    tenant: &mut Tenant<impl Remote>,
    path: &str,
    scroll: Scroll,
    others: &HashMap<u64, Claim>,
) -> Result<Option<Synced>, SyncError> {
    let (row, digest) = (folder.row(path), Digest::of(&scroll.contents));
    let own = Claim::of(path, &row).filter(|own| own.fingerprint != fingerprint(path, digest));
    let (Some(own), synced) = (own, row.synced.unwrap_or_default()) else { return Ok(None) };
    let keeps_name = match others.get(&fingerprint(path, digest)) {
        Some(other) if *other > own => return Ok(row.synced.filter(|_| !own.is_edited)),
        Some(other) if other.is_edited => {
            copy_scroll(folder, tenant, path, scroll.contents).await?
        }
        Some(_) => true,
        None => compat::descends_from_unclaimed(&folder.state, path, digest),
    };
    let (revision, expires) = (scroll.revision, scroll.ttl_s.is_some());
    Ok(keeps_name.then_some(Synced { revision, expires, digest: Digest::default(), ..synced }))
}

/// Stores the contents of a scroll as a conflict copy, and returns whether the ranch has it.
async fn copy_scroll(
    folder: &SyncedFolder<impl Local>,
    tenant: &mut Tenant<impl Remote>,
    path: &str,
    contents: Bytes,
) -> Result<bool, SyncError> {
    let today = folder.local().today();
    let copy = names::conflict_names(path, &today, Digest::of(&contents)).next();
    let written = tenant.write_one(&copy.unwrap_or_default(), Some(contents), 0).await?;
    // The name has the digest, so an existing copy comes from an interrupted run.
    Ok(matches!(written, Ok(_) | Err(Failure::Changed)))
}

/// The greatest claim that folders have published since the restore, for each fingerprint.
async fn read_claims(
    state: &State,
    remote: &mut impl Remote,
) -> Result<HashMap<u64, Claim>, SyncError> {
    let mut claims = Vec::new();
    for (_, contents) in lookups::published(remote, CLAIMS_PATH, last_before_restore(state)).await?
    {
        claims.extend(Claims::decode(contents).unwrap_or_default().claims);
    }
    claims.sort_unstable();
    Ok(claims.into_iter().map(|claim| (claim.fingerprint, claim)).collect())
}

/// If an interrupted run has left the scroll behind, `revision` is its revision. Otherwise it is 0.
async fn publish_claims(
    tenant: &mut Tenant<impl Remote>,
    own: &[Claim],
    mut revision: u64,
) -> Result<(), SyncError> {
    for chunk in own.chunks(CLAIMS_MAX) {
        let contents = Claims { claims: chunk.to_vec() }.encode_to_vec();
        // If the key may not write the claims, later folders keep both versions.
        let written = tenant.write_one(CLAIMS_PATH, Some(contents.into()), revision).await?;
        revision = written.unwrap_or(revision);
    }
    if revision > 0 {
        // After a failure, the next folder that reconnects deletes the scroll.
        let _ = tenant.write_one(CLAIMS_PATH, None, revision).await?;
    }
    Ok(())
}

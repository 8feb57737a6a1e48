//! Decides after a restore which version keeps its name, in whatever order folders reconnect.
//!
//! Before a folder uploads what the tenant has lost, it publishes a claim for each file: the
//! revision that the file had before the restore. A folder that reconnects later compares these
//! claims with its own. They are written to a scroll that is deleted at once, so only the history
//! has them.

use std::collections::HashMap;

use bytes::Bytes;
use prost::Message;

use super::Engine;
use super::pull::Update;
use crate::batches::batches;
use crate::contents::{HELD_BYTES, WHOLE_BYTES_MAX};
use crate::earlier::fingerprint;
use crate::error::SyncError;
use crate::local::{Failure, Local};
use crate::names;
use crate::remote::{Attributes, Remote, Scroll, ScrollWrite};
use crate::trees::{Digest, RemoteFile, Row, Synced};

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

impl<L: Local, R: Remote> Engine<L, R> {
    /// Compares the files with the scrolls of a restored tenant. Returns the synced versions with
    /// which paths continue, although their scrolls are newer than their last sync.
    pub(super) async fn exchange_claims(
        &mut self,
        listing: &Update,
    ) -> Result<Vec<(String, Synced)>, SyncError> {
        self.scan()?;
        let scrolls = listing.scrolls();
        let (mut own, mut rivals, mut continued) = (Vec::new(), Vec::new(), Vec::new());
        for (path, row) in self.state.trees.iter() {
            let Some(claim) = Claim::of(path, row) else { continue };
            match scrolls.get_key_value(path) {
                Some((path, scroll)) if scroll.revision > self.last_before_restore() => {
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
        let others = self.read_claims().await?;
        self.publish_claims(&own, scrolls.get(CLAIMS_PATH).map_or(0, |it| it.revision)).await?;
        rivals.retain(|(_, scroll)| scroll.size <= WHOLE_BYTES_MAX);
        for batch in batches(&rivals, |(_, scroll)| scroll.size) {
            for ((path, _), scroll) in batch.iter().zip(self.remote.read(batch).await?) {
                if let Ok(scroll) = scroll
                    && let Some(synced) = self.decide(path, scroll, &others).await?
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
        &mut self,
        path: &str,
        scroll: Scroll,
        others: &HashMap<u64, Claim>,
    ) -> Result<Option<Synced>, SyncError> {
        let (row, digest) = (self.state.trees.get(path), Digest::of(&scroll.contents));
        let own = Claim::of(path, &row).filter(|own| own.fingerprint != fingerprint(path, digest));
        let (Some(own), synced) = (own, row.synced.unwrap_or_default()) else { return Ok(None) };
        let keeps_name = match others.get(&fingerprint(path, digest)) {
            Some(other) if *other > own => return Ok(row.synced.filter(|_| !own.is_edited)),
            Some(other) if other.is_edited => self.copy_scroll(path, scroll.contents).await?,
            Some(_) => true,
            // Version 0.4.0 publishes no claims.
            None => digest == synced.digest || self.state.earlier.contains(path, digest),
        };
        let (revision, expires) = (scroll.revision, scroll.ttl_s.is_some());
        Ok(keeps_name.then_some(Synced { revision, expires, digest: Digest::default(), ..synced }))
    }

    /// Stores the contents of a scroll as a conflict copy, and returns whether the ranch has it.
    async fn copy_scroll(&mut self, path: &str, contents: Bytes) -> Result<bool, SyncError> {
        let today = self.local.today();
        let copy = names::conflict_names(path, &today, Digest::of(&contents)).next();
        let written = self.write_one(&copy.unwrap_or_default(), Some(contents), 0).await?;
        // The name has the digest, so an existing copy comes from an interrupted run.
        Ok(matches!(written, Ok(_) | Err(Failure::Changed)))
    }

    /// The greatest claim that folders have published since the restore, for each fingerprint.
    async fn read_claims(&mut self) -> Result<HashMap<u64, Claim>, SyncError> {
        let mut claims = Vec::new();
        for (_, contents) in self.read_published(CLAIMS_PATH, self.last_before_restore()).await? {
            claims.extend(Claims::decode(contents).unwrap_or_default().claims);
        }
        claims.sort_unstable();
        Ok(claims.into_iter().map(|claim| (claim.fingerprint, claim)).collect())
    }

    /// The versions of a scroll after a revision, oldest first, with their revisions.
    pub(super) async fn read_published(
        &mut self,
        path: &str,
        after: u64,
    ) -> Result<Vec<(u64, Bytes)>, SyncError> {
        let (history, mut found) = (self.remote.history(path).await?, Vec::new());
        for version in history.unwrap_or_default().into_iter().rev() {
            let is_wanted = |size: &u64| version.revision > after && *size <= HELD_BYTES;
            if let Some(size) = version.size.filter(is_wanted) {
                let version = RemoteFile { revision: version.revision, size };
                let contents = self.remote.read_version(path, version).await?;
                found.extend(contents.map(|contents| (version.revision, contents)));
            }
        }
        Ok(found)
    }

    /// `revision` is that of a scroll which an interrupted run has left, or else 0.
    async fn publish_claims(&mut self, own: &[Claim], mut revision: u64) -> Result<(), SyncError> {
        for chunk in own.chunks(CLAIMS_MAX) {
            let contents = Claims { claims: chunk.to_vec() }.encode_to_vec();
            // If the key may not write the claims, later folders keep both versions.
            let written = self.write_one(CLAIMS_PATH, Some(contents.into()), revision).await?;
            revision = written.unwrap_or(revision);
        }
        if revision > 0 {
            // After a failure, the next folder that reconnects deletes the scroll.
            let _ = self.write_one(CLAIMS_PATH, None, revision).await?;
        }
        Ok(())
    }

    /// Writes or deletes a scroll that is not in the trees, and so needs no intent.
    pub(super) async fn write_one(
        &mut self,
        path: &str,
        contents: Option<Bytes>,
        if_revision: u64,
    ) -> Result<Result<u64, Failure>, SyncError> {
        if self.options.dry_run {
            return Ok(Ok(0));
        }
        let write = ScrollWrite { path, contents, if_revision, attributes: Attributes::default() };
        let mut results = self.remote.write(&[write]).await?;
        Ok(results.pop().unwrap_or(Err(Failure::Changed)))
    }
}

//! Downloads the records of tenants and keys, but only the pieces that have changed.
//!
//! Each response lists all pieces of one moment, and includes some that the client lacks. The
//! client asks again until it has every piece of the latest list. So the router keeps no state.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use ranch_proto::backup::{DIGEST_PREFIX_BYTES, Digest, PIECE_BYTES, digest};

use crate::api::Api;
use crate::error::BackupError;
use crate::index::unless_damaged;
use crate::manifest::Manifest;
use crate::repository::{CONCURRENT_OBJECTS, Repository};

/// Size of a response beyond which a download gives up, in bytes.
const RESPONSE_BYTES_MAX: usize = 1 << 31;

/// Offers the intact pieces of an earlier backup to later downloads.
pub async fn reuse(
    api: &Api,
    repository: &Repository,
    earlier: &Manifest,
) -> Result<(), BackupError> {
    let reading = stream::iter(earlier.records_pieces()).map(|piece| repository.records(piece));
    let mut reading = reading.buffer_unordered(CONCURRENT_OBJECTS);
    while let Some(read) = reading.next().await {
        api.record_pieces.lock().extend(unless_damaged(read)?.map(|bytes| (digest(&bytes), bytes)));
    }
    Ok(())
}

/// The encoded records of one moment.
pub async fn download(api: &Api) -> Result<Bytes, BackupError> {
    let mut have = api.record_pieces.lock().clone();
    let (mut bytes, mut missing) = (PIECE_BYTES, Vec::new());
    while bytes <= RESPONSE_BYTES_MAX {
        let pieces = api.records(&known_prefixes(&have, &missing), bytes).await?;
        let mut order = Vec::new();
        for piece in pieces {
            order.push(Digest::try_from(&piece.digest[..]).map_err(|_| BackupError::Transfer)?);
            if !piece.bytes.is_empty() {
                have.insert(digest(&piece.bytes), piece.bytes);
            }
        }
        have.retain(|digest, _| order.contains(digest));
        let missed = missing.len();
        missing = order.iter().filter(|digest| !have.contains_key(*digest)).copied().collect();
        if missing.is_empty() {
            let whole = order.iter().map(|digest| &have[digest][..]).collect::<Vec<_>>().concat();
            *api.record_pieces.lock() = have;
            return Ok(whole.into());
        }
        if missed > 0 && missing.len() >= missed {
            // The records change faster than they arrive.
            bytes *= 2;
        }
    }
    Err(BackupError::Transfer)
}

/// The prefixes of the known digests, except those that a missing piece has, too.
fn known_prefixes(have: &HashMap<Digest, Bytes>, missing: &[Digest]) -> Vec<u8> {
    let mut known: BTreeSet<_> = have.keys().map(|it| &it[..DIGEST_PREFIX_BYTES]).collect();
    for digest in missing {
        known.remove(&digest[..DIGEST_PREFIX_BYTES]);
    }
    known.into_iter().flatten().copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_that_hides_a_missing_piece_is_not_sent() {
        let have = HashMap::from([([1; 32], Bytes::new()), ([2; 32], Bytes::new())]);
        let mut similar = [1; 32];
        similar[DIGEST_PREFIX_BYTES] = 9;
        assert_eq!(known_prefixes(&have, &[similar]), [2; DIGEST_PREFIX_BYTES]);
    }
}

//! Reads the exported folders of earlier releases.

use ranch_http_client::ClientError;
use ranch_http_client::api::PhextClient;
use ranch_platform::text_file;
use ranch_proto::backup::Digest;
use ranch_proto::{Coordinate, hex};

use crate::transfer::export_record::{OF_HASH, Record};
use crate::transfer::fingerprint::Fingerprint;
use crate::transfer::import::folder::FolderFile;

/// A small text in UTF-8 without its byte order mark, which is what releases up to 0.3.0 stored and
/// recorded. Other contents stay as they are.
pub fn decoded(contents: &Fingerprint) -> Fingerprint {
    if let Fingerprint::Small(bytes) = contents
        && let Ok(text) = text_file::decode_contents(bytes)
    {
        return Fingerprint::Small(text.into_owned().into());
    }
    contents.clone()
}

/// Whether an earlier release has recorded these contents. Up to 0.4.0, the digests of large files
/// also came from their contents. Up to 0.3.0, a record had no source, and described decoded texts.
pub fn has_old_digest(record: &Record, at: &Coordinate, contents: &Fingerprint) -> bool {
    let Some(recorded) = record.get(at).filter(|it| !it.starts_with(OF_HASH)) else { return false };
    let is_recorded = |digest: Digest| recorded == record.seal(at, &hex::encode(&digest));
    match contents {
        Fingerprint::Large { digest, .. } => digest.is_some_and(is_recorded),
        Fingerprint::Small(_) => {
            record.source().is_none() && recorded == record.digest(at, &decoded(contents))
        }
    }
}

/// Whether a record of a release up to 0.3.0 describes an export of these scrolls. It names no
/// tenant, but its digests include the addresses.
pub async fn describes_without_source(
    record: &Record,
    files: &[FolderFile],
    scrolls: &PhextClient,
) -> Result<bool, ClientError> {
    let is_unchanged = |file: &FolderFile| {
        let contents = file.payload().ok().and_then(|it| Fingerprint::of(&it.source).ok());
        contents.is_some_and(|it| record.is_unchanged(&file.at, &it))
    };
    Ok(files.iter().any(is_unchanged) && !scrolls.entries(None, None).await?.results.is_empty())
}

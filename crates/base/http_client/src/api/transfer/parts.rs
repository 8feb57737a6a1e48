//! The parts of local contents and of stored versions, by which transfers compare the two.

use std::io;
use std::ops::Range;

use http::Method;
use ranch_api::uploads::{DIGEST_BYTES, PartList};
use ranch_proto::{hex, parts};

use super::super::{PhextClient, resource};
use super::Source;
use super::source::PIECE_BYTES;
use crate::ClientError;

/// The beginning of the hash of a part.
pub(super) type Digest = [u8; DIGEST_BYTES];

pub(super) fn digest(part: &[u8]) -> Digest {
    let hash = parts::hash(part);
    std::array::from_fn(|index| hash[index])
}

/// Calls `visit` with the offset and the bytes of each part. Other work runs in between.
pub(super) async fn cut(source: &Source, mut visit: impl FnMut(u64, &[u8])) -> io::Result<()> {
    let mut offset = 0;
    while offset < source.size() {
        let end = source.size().min(offset + PIECE_BYTES);
        let piece = source.read(offset..end)?;
        let mut rest = &piece[..];
        let last = |rest: &[u8]| (end == source.size() && !rest.is_empty()).then_some(rest.len());
        while let Some(length) = parts::first_length(rest).or(last(rest)) {
            visit(offset, &rest[..length]);
            (offset, rest) = (offset + length as u64, &rest[length..]);
        }
        tokio::task::yield_now().await;
    }
    Ok(())
}

/// The parts of a stored version, in order.
pub(super) struct StoredParts {
    pub revision: u64,
    pub parts: Vec<(Range<u64>, Digest)>,
}

impl StoredParts {
    /// `None` if the list is malformed.
    fn of(list: &PartList) -> Option<Self> {
        let mut end = 0_u64;
        let parts = list.parts.iter().map(|part| {
            let range = end..end.checked_add(part.size)?;
            end = range.end;
            Some((range, Digest::try_from(hex::decode(&part.digest)?).ok()?))
        });
        let parts = parts.collect::<Option<_>>()?;
        (end == list.size).then_some(Self { revision: list.revision, parts })
    }
}

impl PhextClient {
    /// Lists the parts of a revision, or of the current version. `None` if the ranch refuses,
    /// because a transfer also works without the list.
    pub(super) async fn stored_parts(
        &self,
        at: &str,
        revision: Option<u64>,
    ) -> Result<Option<StoredParts>, ClientError> {
        let what = format!("listing the parts of {at}");
        let call = self.call(Method::GET, &resource("parts", at), what).with_some("at", revision);
        match Box::pin(self.http.ask_json::<PartList>(&call)).await {
            Ok(list) => Ok(StoredParts::of(&list)),
            Err(error) if error.is_transient() => Err(error),
            Err(_) => Ok(None),
        }
    }
}

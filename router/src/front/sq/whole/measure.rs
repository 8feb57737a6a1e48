//! Sizes and checksums of phexts, at a cost that does not grow with the phext.
//!
//! The shard measures a phext and tells its version. The router keeps checksums, and uses one only
//! after the shard has confirmed its version.

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use ranch_proto::phext::Checksum;
use ranch_proto::schema::measure_phext::Subject;
use ranch_proto::schema::{MeasurePhext, PhextSize, read_reply, read_request};

use super::text;
use crate::forwarding::{ApiError, Call, Caller, ForwardError};
use crate::notes::Notes;
use crate::notes::checksum_cache::PhextChecksum;
use crate::notes::source::Source;

/// Has the shard measure a phext. The second value is the applied index of a stale read.
pub(super) async fn measure(
    source: &Source,
    phext: &str,
    subject: Subject,
    prefix: Vec<u32>,
) -> Result<(PhextSize, Option<u64>), ForwardError> {
    let (phext, subject) = (phext.to_owned(), subject.into());
    let mut request = MeasurePhext { phext, subject, prefix, progress: None };
    loop {
        let (Some(read_reply::Kind::Size(size)), applied) =
            source.ask(read_request::Kind::Measure(request.clone())).await?
        else {
            return Err(ForwardError::InvalidReply);
        };
        let Some(progress) = size.progress else { return Ok((size, applied)) };
        // Without progress, this would never end.
        if progress.after <= request.progress.unwrap_or_default().after {
            return Err(ForwardError::InvalidReply);
        }
        request.progress = Some(progress);
    }
}

/// The scrolls of a phext, and their bytes with the delimiters. This includes named scrolls,
/// although phext text cannot represent them.
pub(super) async fn size_of_text(
    source: &Source,
    phext: &str,
) -> Result<(PhextSize, Option<u64>), ForwardError> {
    measure(source, phext, Subject::Text, Vec::new()).await
}

/// The checksum of a phext's text, and the applied index of a stale read.
pub(super) async fn checksum(
    call: &Call<'_>,
    caller: &Caller,
    notes: &Notes,
    phext: &str,
) -> Result<(PhextChecksum, Option<u64>), ApiError> {
    let source = Source::new(call, caller)?;
    let (before, applied) = version(&source, phext).await?;
    if let Some(checksum) = notes.checksums.get(caller, phext, &before) {
        return Ok((checksum, applied));
    }
    let text::Text { mut pieces, omitted, applied } =
        text::open(call, caller, phext.to_owned()).await?;
    let mut hasher = Checksum::new();
    while let Some(piece) = pieces.try_next().await? {
        hasher.update(&piece);
        // Delimiters and large texts need no reads, so nothing else would interrupt this loop.
        tokio::task::yield_now().await;
    }
    let checksum = PhextChecksum { value: hasher.value(), omitted };
    // The pages of a stale read may come from replicas that have not reached the version.
    if !before.is_empty()
        && applied.is_none()
        && version(&source, phext).await.is_ok_and(|(after, _)| after == before)
    {
        notes.checksums.insert(caller, phext, &before, checksum);
    }
    Ok((checksum, applied))
}

/// The version of a phext, which is empty if it is unknown, and the applied index of a stale read.
async fn version(source: &Source, phext: &str) -> Result<(Bytes, Option<u64>), ForwardError> {
    let (size, applied) = measure(source, phext, Subject::Version, Vec::new()).await?;
    Ok((size.version, applied))
}

//! Reads the scrolls of a batch at one point in time, in replies of limited size.
//!
//! The first reply pins all revisions and contains the first texts. The other texts are then read
//! at these revisions. If one of these scrolls has changed meanwhile, everything is read again.

use prost::Message as _;
use ranch_platform::shares::Share;
use ranch_proto::schema::{GetScroll, Scroll};

use super::error::BatchError;
use crate::forwarding::{ApiError, ForwardError};
use crate::notes::source::Source;

/// Maximum total size of the texts that a batch reads, in bytes.
const READ_MAX: u64 = 16 << 20;
/// Maximum bytes of texts in one reply.
const REPLY_BYTES: u32 = 1 << 20;
/// Maximum bytes of addresses in one read, so that it fits into a message between processes.
const ADDRESSES_MAX: usize = 6 << 20;
/// Maximum attempts while large texts keep changing.
const ATTEMPTS: u32 = 8;

pub struct Snapshot {
    /// One for each address.
    pub scrolls: Vec<Option<Scroll>>,
    /// Applied index of a stale read.
    pub applied: Option<u64>,
}

/// Reads scrolls with their texts. If texts need further replies, `share` grows to `held` plus
/// their size. Without `files`, the bytes of files are dropped.
pub async fn read(
    source: &Source,
    addresses: &[GetScroll],
    share: &mut Share,
    held: u64,
    files: bool,
) -> Result<Snapshot, ApiError> {
    if addresses.iter().map(encoded_bytes).sum::<usize>() > ADDRESSES_MAX {
        let expected = "fewer: their addresses together are too long for one read";
        return Err(ApiError::BadParameter { field: "ops", expected });
    }
    for _ in 0..ATTEMPTS {
        let (mut scrolls, applied) = source.many(addresses, REPLY_BYTES).await?;
        for file in scrolls.iter_mut().flatten().filter(|scroll| scroll.is_file() && !files) {
            (file.text, file.parts, file.length) = (None, 0, 0);
        }
        let bytes = scrolls.iter().flatten().map(|scroll| scroll.length).sum::<u64>();
        if bytes > READ_MAX {
            return Err(BatchError::BatchReadsTooMuch { limit: READ_MAX }.into());
        }
        if bytes > REPLY_BYTES.into() {
            source.budget().grow(share, held + bytes, held + bytes).await?;
        }
        if add_texts(source, addresses, &mut scrolls).await? {
            return Ok(Snapshot { scrolls, applied });
        }
    }
    Err(ForwardError::Unavailable.into())
}

/// Size of an address in a request, with its key and length.
fn encoded_bytes(address: &GetScroll) -> usize {
    3 + address.encoded_len()
}

/// Reads the texts that the first reply omitted; false if one of the scrolls has changed since.
async fn add_texts(
    source: &Source,
    addresses: &[GetScroll],
    scrolls: &mut [Option<Scroll>],
) -> Result<bool, ForwardError> {
    let scrolls =
        addresses.iter().zip(scrolls).filter_map(|(at, scroll)| Some((at, scroll.as_mut()?)));
    let mut incomplete: Vec<_> = scrolls.filter(|(_, scroll)| scroll.parts > 0).collect();
    let mut rest = incomplete.as_mut_slice();
    while !rest.is_empty() {
        let mut bytes = 0;
        let fitting = rest.iter().take_while(|(address, scroll)| {
            bytes += scroll.length + encoded_bytes(address) as u64;
            bytes <= REPLY_BYTES.into()
        });
        let count = fitting.count().max(1);
        let group;
        (group, rest) = rest.split_at_mut(count);
        if count > 1 {
            let addresses: Vec<_> = group.iter().map(|(address, _)| (*address).clone()).collect();
            let (found, _) = source.many(&addresses, REPLY_BYTES).await?;
            for ((_, scroll), found) in group.iter_mut().zip(found) {
                if let Some(found) = found.filter(|found| found.revision == scroll.revision) {
                    **scroll = found;
                }
            }
        }
        for (address, scroll) in group.iter_mut().filter(|(_, scroll)| scroll.parts > 0) {
            let Some(text) = source.text(&address.phext, scroll).await? else { return Ok(false) };
            scroll.text = Some(text);
        }
    }
    Ok(true)
}

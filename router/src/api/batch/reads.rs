//! Reads the scrolls of a batch as of one moment, in replies of limited size.
//!
//! The first reply fixes all revisions and has the first texts. The other texts are then read at
//! these revisions. If one of these scrolls has changed meanwhile, everything is read again.

use prost::Message as _;
use ranch_proto::Shards;
use ranch_proto::schema::{GetScroll, Scroll};
use ranch_proto::shares::Share;
use ranch_proto::versions::Feature;

use crate::api::source::Source;
use crate::error::ApiError;
use crate::forward::ForwardError;

/// Maximum bytes of all texts.
const READ_MAX: u64 = 16 << 20;
/// Maximum bytes of texts in one reply.
const REPLY_BYTES: u32 = 1 << 20;
/// Maximum bytes of addresses in one read, so that it fits into a message between processes.
const ADDRESSES_MAX: usize = 6 << 20;
/// The same for older nodes, whose replies repeat the addresses and have up to 5 MiB of texts.
const ECHOED_ADDRESSES_MAX: usize = 3 << 19;
/// Maximum attempts while large texts keep changing.
const ATTEMPTS: u32 = 8;

pub struct Snapshot {
    /// One for each address.
    pub scrolls: Vec<Option<Scroll>>,
    /// Applied index of a stale read.
    pub applied: Option<u64>,
}

/// Reads scrolls with their texts. `share` grows from `held` by the size of texts that need further
/// replies.
pub async fn read<S: Shards>(
    source: &Source<S>,
    addresses: &[GetScroll],
    share: &mut Share,
    held: u64,
) -> Result<Snapshot, ApiError> {
    if addresses.iter().map(encoded_bytes).sum::<usize>() > ADDRESSES_MAX {
        let expected = "fewer: their addresses together are too long for one read";
        return Err(ApiError::BadParameter { field: "ops", expected });
    }
    for _ in 0..ATTEMPTS {
        let Some(mut snapshot) = first_reply(source, addresses).await? else { continue };
        let bytes = snapshot.scrolls.iter().flatten().map(|scroll| scroll.length).sum::<u64>();
        if bytes > READ_MAX {
            return Err(ApiError::BatchReadsTooMuch { limit: READ_MAX });
        }
        if bytes > REPLY_BYTES.into() {
            source.budget().grow(share, held + bytes, held + bytes).await?;
        }
        if add_texts(source, addresses, &mut snapshot.scrolls).await? {
            return Ok(snapshot);
        }
    }
    Err(ForwardError::Unavailable.into())
}

/// Size of an address in a request, with its key and length.
fn encoded_bytes(address: &GetScroll) -> usize {
    3 + address.encoded_len()
}

/// The revisions of all scrolls; `None` if they must be read again.
async fn first_reply<S: Shards>(
    source: &Source<S>,
    addresses: &[GetScroll],
) -> Result<Option<Snapshot>, ForwardError> {
    let bytes = addresses.iter().map(encoded_bytes).sum::<usize>();
    if source.allows(Feature::PagedReplies) || bytes <= ECHOED_ADDRESSES_MAX {
        let (scrolls, applied) = source.many(addresses, REPLY_BYTES).await?;
        return Ok(Some(Snapshot { scrolls, applied }));
    }
    // Older nodes need several requests. A second round shows that nothing changed between them.
    let longest = addresses.iter().map(encoded_bytes).max().unwrap_or(1);
    let groups = addresses.chunks(ECHOED_ADDRESSES_MAX / longest);
    let mut snapshot = Snapshot { scrolls: Vec::new(), applied: None };
    for group in groups.clone() {
        let (scrolls, applied) = source.many(group, REPLY_BYTES).await?;
        snapshot.scrolls.extend(scrolls);
        snapshot.applied = snapshot.applied.or(applied);
    }
    let mut again = Vec::new();
    for group in groups {
        again.extend(source.many(group, 1).await?.0.iter().map(|scroll| revision(scroll.as_ref())));
    }
    let is_same = snapshot.scrolls.iter().map(|scroll| revision(scroll.as_ref())).eq(again);
    Ok(is_same.then_some(snapshot))
}

fn revision(scroll: Option<&Scroll>) -> u64 {
    scroll.map_or(0, |scroll| scroll.revision)
}

/// Reads the texts that the first reply omitted; false if one of the scrolls has changed since.
async fn add_texts<S: Shards>(
    source: &Source<S>,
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

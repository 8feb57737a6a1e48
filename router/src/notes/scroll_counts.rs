//! Numbers and sizes of scrolls, grouped by coordinate prefix, for overviews of large phexts.

use std::collections::HashMap;

use bytes::Bytes;
use ranch_platform::shares::Share;
use ranch_proto::Pattern;
use ranch_proto::schema::{
    CountScrolls, CountsReply, ScanScrolls, Scroll, ScrollCount, read_reply, read_request,
};
use ranch_proto::scroll_counts::{CountedScroll, ScrollCounter};

use crate::forwarding::ForwardError;
use crate::forwarding::accounting::budget::PAGE_MEMORY_BYTES;
use crate::notes::source::Source;

/// Memory of a count and of its copies in a response, besides its names, in bytes.
const COUNT_BYTES: usize = 400;

/// Counts of scrolls, in order.
#[derive(Debug)]
pub struct Counts {
    pub list: Vec<ScrollCount>,
    /// The encoded coordinate at which the next page begins, if the limit has cut off further
    /// groups.
    pub next: Option<Bytes>,
    /// Applied index of a stale read.
    pub applied: Option<u64>,
    /// The memory of the counts and of a response made of them.
    pub share: Share,
}

/// Counts scrolls until there are `limit` complete counts.
pub async fn count(
    source: &Source,
    mut request: CountScrolls,
    limit: usize,
) -> Result<Counts, ForwardError> {
    let share = source.budget().empty_text(source.owner());
    let mut found = Counts { list: Vec::new(), next: None, applied: None, share };
    let mut memory = 0;
    if limit == 0 {
        return Ok(found);
    }
    // Request one more group than needed: its presence shows that the last one is complete. Also,
    // the first count of a page may continue the last group of the previous page.
    request.limit = u32::try_from(limit).unwrap_or(u32::MAX).saturating_add(2);
    // The counts of a folder need not follow each other; see `ScrollCounter`.
    let mut positions: HashMap<String, usize> = HashMap::new();
    let mut counted_to = None;
    loop {
        let (page, applied) = source.count_page(&request).await?;
        found.applied = applied;
        let bytes = |count: &ScrollCount| COUNT_BYTES + 2 * (count.name.len() + count.last.len());
        memory += page.counts.iter().map(bytes).sum::<usize>() as u64;
        if memory > PAGE_MEMORY_BYTES {
            let goal = memory.max((limit * COUNT_BYTES) as u64);
            source.budget().grow(&mut found.share, memory, goal).await?;
        }
        for count in page.counts {
            let previous = counted_to.replace(count.last.clone());
            if let Some(position) = positions.get(&count.name) {
                add(&mut found.list[*position], count);
            } else if found.list.len() == limit {
                return Ok(Counts { next: previous, ..found });
            } else {
                positions.insert(count.name.clone(), found.list.len());
                found.list.push(count);
            }
        }
        if !page.more {
            return Ok(found);
        }
        // A page that makes no progress would cause an endless loop.
        if page.next_after <= request.after {
            return Err(ForwardError::InvalidReply);
        }
        request.after = page.next_after;
    }
}

fn add(sum: &mut ScrollCount, count: ScrollCount) {
    sum.scrolls += count.scrolls;
    sum.bytes += count.bytes;
    sum.revision = sum.revision.max(count.revision);
    sum.modified_ms = sum.modified_ms.max(count.modified_ms);
    sum.last = count.last;
}

impl Source {
    /// Asks the shard to count a page of scrolls. It cannot count at an earlier revision, so the
    /// router then lists the scrolls and counts them itself.
    async fn count_page(
        &self,
        request: &CountScrolls,
    ) -> Result<(CountsReply, Option<u64>), ForwardError> {
        if self.at().is_none() {
            return match self.ask(read_request::Kind::Counts(request.clone())).await? {
                (Some(read_reply::Kind::Counts(page)), applied) => Ok((page, applied)),
                _ => Err(ForwardError::InvalidReply),
            };
        }
        let scan = ScanScrolls {
            phext: request.phext.clone(),
            after: request.after.clone(),
            pattern: request.pattern.clone(),
            hashes: Some(false),
            ..ScanScrolls::default()
        };
        let (Some(read_reply::Kind::Scan(page)), applied) =
            self.ask(read_request::Kind::Scan(scan)).await?
        else {
            return Err(ForwardError::InvalidReply);
        };
        let pattern =
            Pattern::from_wire(&request.pattern).map_err(|_| ForwardError::InvalidReply)?;
        let mut counter = ScrollCounter::new(&pattern, request.components);
        for scroll in &page.scrolls {
            let Scroll { length, revision, modified_ms, .. } = *scroll;
            let facts = CountedScroll { length, revision, modified_ms };
            counter.add(&scroll.coordinate, facts).map_err(|_| ForwardError::InvalidReply)?;
        }
        let counts = counter.finish();
        Ok((CountsReply { counts, more: page.more, next_after: page.next_after }, applied))
    }
}

//! Counts scrolls by the beginning of their coordinates. Only header rows are read, and the counts
//! of large groups are [cached by blocks](super::cached_blocks).

use ranch_proto::coordinate::Coordinate;
use ranch_proto::pattern::Pattern;
use ranch_proto::schema::{CountScrolls, CountsReply, ScanScrolls, ScopeRule};
use ranch_proto::scroll_counts::{CountedScroll, ScrollCounter};

use crate::db::caches::block_sums::{BLOCK_ROWS, Block, Counts, Summary as _};
use crate::db::read::view::decode_header;
use crate::db::store::StateStore;
use crate::db::totals::totals_rows::PhextRow;
use crate::error::{ReadError, StateError};
use crate::history::past::Past;
use crate::keys::{self, Bounds, Kind};
use crate::read::cached_blocks::CachedBlocks;
use crate::read::scan;
use crate::value::ScrollHeader;

/// Maximum counts on a page. Their names have up to 1 KiB.
const PAGE_COUNTS: usize = 10_000;
/// Maximum bytes of counts after which a page ends.
const PAGE_BYTES: usize = 1 << 20;
/// Maximum counts of a block that is cached. With more, reading it costs little for each count.
const CACHED_COUNTS_MAX: usize = 16;

/// One request on a snapshot of its tenant.
struct Counting<'a> {
    past: &'a Past<'a>,
    request: &'a CountScrolls,
    pattern: Pattern,
    /// The start of the keys of the phext's header rows.
    prefix: Vec<u8>,
    /// The header rows that the pattern and the scope may select.
    ranges: Vec<Bounds>,
}

/// Counts one page. The tenant and phext are valid, and `rules` are those of `past.scope`.
pub(crate) fn page(
    store: &StateStore,
    past: &Past<'_>,
    request: &CountScrolls,
    rules: &[ScopeRule],
) -> Result<CountsReply, ReadError> {
    let counting = Counting::new(past, request)?;
    let Some(row) = past.view.get(&keys::phext(past.group, past.tenant, &request.phext))? else {
        return Ok(CountsReply::default());
    };
    let subject = CountScrolls { after: Vec::new().into(), limit: 0, ..request.clone() };
    let phext = (request.phext.as_str(), PhextRow::decode(&row)?);
    let cached = CachedBlocks::new(past, phext, &subject, rules)?;
    let mut blocks = cached.load(&store.block_counts)?;
    // The journal has a limit of its own.
    past.view.meter().reset_to(0);

    let requested = request.limit as usize;
    let limit = if requested == 0 { PAGE_COUNTS } else { requested.min(PAGE_COUNTS) };
    let (mut total, mut bytes, mut after) = (Counts::default(), 0, request.after.to_vec());
    let mut rest = blocks.split_after(&after).into_iter();
    let (mut block, mut is_full) = (rest.next(), false);
    while !is_full && let Some(Block { last, sum }) = block.take() {
        let (known, room) = (total.list.len(), limit - total.list.len());
        let (counts, cut) = match sum.filter(|counts| counts.list.len() < room) {
            Some(counts) => (counts, None),
            None => counting.read_block(&after, &last, room)?,
        };
        (after, block) = match cut {
            Some(cut) => (cut, Some(Block { last, sum: None })),
            None => (last, rest.next()),
        };
        total.add(&counts);
        bytes += total.list[known..].iter().map(|count| count.last.len()).sum::<usize>();
        // A block needs room for two counts, because its first one may continue the last group.
        is_full =
            total.list.len() + 1 >= limit || bytes > PAGE_BYTES || past.view.meter().is_spent();
        if counts.list.len() <= CACHED_COUNTS_MAX {
            blocks.push(after.clone(), counts);
        } else {
            blocks.push_unknown(after.clone());
        }
    }
    let more = block.is_some();
    blocks.0.extend(block.into_iter().chain(rest));
    cached.save(&store.block_counts, blocks);
    let next_after = if more { after } else { Vec::new() };
    Ok(CountsReply { counts: total.list, more, next_after: next_after.into() })
}

impl<'a> Counting<'a> {
    fn new(past: &'a Past<'a>, request: &'a CountScrolls) -> Result<Self, ReadError> {
        let (group, tenant) = (past.group, past.tenant);
        let pattern = Pattern::from_wire(&request.pattern)?;
        let all = ScanScrolls { phext: request.phext.clone(), ..ScanScrolls::default() };
        let ranges = scan::bounds(group, Kind::Header, tenant, &pattern, &all, past.scope);
        let (prefix, _) = keys::phext_bounds(Kind::Header, group, tenant, &request.phext);
        Ok(Self { past, request, pattern, prefix, ranges })
    }

    /// Counts the scrolls after one coordinate and up to another one. If it stops earlier, after
    /// [`BLOCK_ROWS`] or `room` counts or a slice, it also returns the last coordinate that it has
    /// read.
    fn read_block(
        &self,
        after: &[u8],
        last: &[u8],
        room: usize,
    ) -> Result<(Counts, Option<Vec<u8>>), StateError> {
        let following = |coordinate: &[u8]| [&self.prefix[..], coordinate, &[0]].concat();
        let (start, end, view) = (following(after), following(last), self.past.view);
        let mut counter = ScrollCounter::new(&self.pattern, self.request.components);
        let (mut rows, mut counts, mut read, mut is_cut) = (0, 0, Vec::new(), false);
        for (low, high) in &self.ranges {
            let (low, high) = (low.max(&start), high.min(&end));
            if is_cut || low >= high {
                continue;
            }
            // Counting a large phext must not evict the blocks that other reads need.
            view.for_each_uncached((low.clone(), high.clone()), |key, row| {
                is_cut =
                    rows == BLOCK_ROWS || counts == room || (rows > 0 && view.meter().is_spent());
                if !is_cut {
                    rows += 1;
                    read.clear();
                    read.extend_from_slice(&key[self.prefix.len()..]);
                    if let Some(scroll) = self.select(&read, row)? {
                        let added = counter.add(&read, scroll);
                        counts =
                            added.map_err(|source| StateError::Key { what: "scroll", source })?;
                    }
                }
                Ok(!is_cut)
            })?;
        }
        Ok((Counts { rows, list: counter.finish() }, is_cut.then_some(read)))
    }

    /// The scroll with this header row, if the scope and the pattern select it.
    fn select(&self, coordinate: &[u8], row: &[u8]) -> Result<Option<CountedScroll>, StateError> {
        let meter = self.past.view.meter();
        if !meter.is_in_scope(self.past.scope, &self.request.phext, coordinate) {
            return Ok(None);
        }
        let ScrollHeader { length, revision, modified_ms, .. } = decode_header(row)?;
        if self.pattern != Pattern::ALL {
            meter.charge_match(&self.pattern, coordinate);
            let at = Coordinate::from_key(coordinate)
                .map_err(|source| StateError::Key { what: "scroll", source })?;
            if !self.past.usage.is_selected(&self.pattern, &at, revision) {
                return Ok(None);
            }
        }
        Ok(Some(CountedScroll { length: length.into(), revision, modified_ms }))
    }
}

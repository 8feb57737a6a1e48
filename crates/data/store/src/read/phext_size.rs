//! Measures a phext without reading all of its scrolls.
//!
//! The row of the phext has the number and the bytes of all scrolls. What it lacks is summed from
//! header rows: the delimiters, and the sums of a prefix or a scope. The sums are
//! [cached by blocks](super::cached_blocks).

use ranch_proto::coordinate::{Coordinate, FIRST_NAMED_KEY};
use ranch_proto::schema::measure_phext::Subject;
use ranch_proto::schema::{MeasurePhext, MeasureProgress, PhextSize, ScopeRule};
use ranch_proto::sizes::SCROLL_COST;

use crate::db::caches::block_sums::{BLOCK_ROWS, END, Sum, Summary as _};
use crate::db::read::view::decode_header;
use crate::db::store::StateStore;
use crate::db::totals::totals_rows::PhextRow;
use crate::error::{ReadError, StateError};
use crate::history::past::Past;
use crate::keys::{self, Bounds, Kind};
use crate::read::cached_blocks::CachedBlocks;

/// Header rows that take as long to read as a seek to the last scroll of a section.
const ROWS_PER_SEEK: usize = 8;
/// Components of a coordinate before the number of the scroll.
const SECTION_COMPONENTS: usize = 8;
const ORIGIN: [u32; 9] = [1; 9];

/// One request on a snapshot of its tenant.
struct Measurement<'a> {
    past: &'a Past<'a>,
    request: &'a MeasurePhext,
    /// The keys of the phext's header rows.
    bounds: Bounds,
    /// The encoded coordinates to measure, from the first to before the second.
    range: (Vec<u8>, Vec<u8>),
    /// Whether only the delimiters are needed, because the row of the phext has the other sums.
    only_delimiters: bool,
}

/// Serves a request whose tenant and phext are valid. `rules` are those of `past.scope`.
pub(crate) fn measure(
    store: &StateStore,
    past: &Past<'_>,
    request: &MeasurePhext,
    rules: &[ScopeRule],
) -> Result<PhextSize, ReadError> {
    let subject = Subject::try_from(request.subject).map_err(|_| ReadError::UnknownRequest)?;
    let numeric = prefix_range(&request.prefix).ok_or(ReadError::UnknownRequest)?;
    let Some(row) = past.view.get(&keys::phext(past.group, past.tenant, &request.phext))? else {
        return Ok(PhextSize::default());
    };
    let totals = PhextRow::decode(&row)?;
    let is_whole = past.scope.contains_phext(&request.phext);
    let is_all = subject == Subject::Text && !is_whole;
    let measurement = Measurement {
        past,
        request,
        bounds: keys::phext_bounds(Kind::Header, past.group, past.tenant, &request.phext),
        range: if is_all { (Vec::new(), END.to_vec()) } else { numeric },
        only_delimiters: subject == Subject::Text && is_whole,
    };
    let measured = MeasurePhext { progress: None, ..request.clone() };
    let cached = CachedBlocks::new(past, (&request.phext, totals), &measured, rules)?;
    if subject == Subject::Version {
        let version = [cached.identity, cached.version].concat();
        return Ok(PhextSize { version: version.into(), ..PhextSize::default() });
    }
    if subject == Subject::Numeric && is_whole && measurement.covers_all_scrolls()? {
        return Ok(size(totals.scrolls, text_bytes(totals)));
    }
    let (sum, after) = measurement.sum(store, cached)?;
    let Sum { scrolls, text_bytes: bytes, delimiters, numeric, .. } = sum;
    if let Some(after) = after {
        let (after, last) = (after.into(), numeric.map_or(ORIGIN, |(_, last)| last).to_vec());
        let progress = MeasureProgress { after, scrolls, text_bytes: bytes, delimiters, last };
        return Ok(PhextSize { progress: Some(progress), ..PhextSize::default() });
    }
    Ok(match subject {
        Subject::Text if is_whole => size(totals.scrolls, text_bytes(totals) + delimiters),
        Subject::Text => size(scrolls, bytes + delimiters),
        Subject::Numeric | Subject::Version => size(scrolls, bytes),
    })
}

fn size(scrolls: u64, bytes: u64) -> PhextSize {
    PhextSize { scrolls, bytes, ..PhextSize::default() }
}

fn text_bytes(totals: PhextRow) -> u64 {
    totals.storage_bytes - totals.scrolls * SCROLL_COST
}

/// The encoded numeric coordinates that begin with these components; `None` if they are invalid.
fn prefix_range(prefix: &[u32]) -> Option<(Vec<u8>, Vec<u8>)> {
    if prefix.is_empty() {
        return Some((Vec::new(), FIRST_NAMED_KEY.to_vec()));
    }
    let mut first = ORIGIN;
    first.get_mut(..prefix.len()).filter(|_| !prefix.contains(&0))?.copy_from_slice(prefix);
    let key = Coordinate::Numeric(first).to_key();
    let start = Coordinate::numeric_key_start(&key, prefix.len())?;
    Some((start.to_vec(), [start, &END[..]].concat()))
}

impl Measurement<'_> {
    fn key(&self, coordinate: &[u8]) -> Vec<u8> {
        [&self.bounds.0[..], coordinate].concat()
    }

    fn covers_all_scrolls(&self) -> Result<bool, StateError> {
        let before = (self.bounds.0.clone(), self.key(&self.range.0));
        let after = (self.key(&self.range.1), self.bounds.1.clone());
        let mut has_others = false;
        for bounds in [before, after].into_iter().filter(|(low, high)| low < high) {
            self.past.view.for_each(bounds, |_, _| {
                has_others = true;
                Ok(false)
            })?;
        }
        Ok(!has_others)
    }

    /// The sum from the origin on. If it is incomplete, also the coordinate that it has reached.
    fn sum(
        &self,
        store: &StateStore,
        cached: CachedBlocks<'_>,
    ) -> Result<(Sum, Option<Vec<u8>>), StateError> {
        let progress = self.request.progress.clone().unwrap_or_default();
        let MeasureProgress { after, scrolls, text_bytes, delimiters, last } = progress;
        let numeric = Some((ORIGIN, last.try_into().unwrap_or(ORIGIN)));
        let mut total = Sum { rows: 0, scrolls, text_bytes, delimiters, numeric };
        let (mut after, mut blocks) = (after.to_vec(), cached.load(&store.block_sums)?);
        let mut rest = blocks.split_after(&after).into_iter();
        let (mut block, mut is_spent) = (rest.next(), false);
        while !is_spent && let Some(current) = block.take() {
            let (sum, cut) = if let Some(sum) = current.sum {
                (sum, None)
            } else {
                let (sum, cut) = self.read_block(&after, &current.last)?;
                is_spent = self.past.view.meter().is_spent();
                (sum, cut.filter(|cut| *cut != current.last))
            };
            (after, block) = match cut {
                Some(cut) => (cut, Some(current)),
                None => (current.last, rest.next()),
            };
            total.add(&sum);
            blocks.push(after.clone(), sum);
        }
        let after = block.is_some().then_some(after);
        blocks.0.extend(block.into_iter().chain(rest));
        cached.save(&store.block_sums, blocks);
        Ok((total, after))
    }

    /// Sums the scrolls after one coordinate and up to another one. If it stops after
    /// [`BLOCK_ROWS`], it also returns the last coordinate that it has read.
    fn read_block(&self, after: &[u8], last: &[u8]) -> Result<(Sum, Option<Vec<u8>>), StateError> {
        let following = |coordinate: &[u8]| [coordinate, &[0]].concat();
        let low = following(after).max(self.range.0.clone());
        let high = following(last).min(self.range.1.clone());
        let mut sum = Sum::default();
        for (low, high) in self.past.scope.narrow(&self.request.phext, vec![(low, Some(high))]) {
            let bounds = (self.key(&low), self.key(high.as_deref().unwrap_or(&END)));
            if bounds.0 < bounds.1
                && let Some(cut) = self.read_range(bounds, &mut sum)?
            {
                return Ok((sum, Some(cut)));
            }
        }
        Ok((sum, None))
    }

    /// Adds the scrolls of a range of header rows to a block. Returns the last coordinate if the
    /// block is full.
    fn read_range(&self, bounds: Bounds, sum: &mut Sum) -> Result<Option<Vec<u8>>, StateError> {
        let mut rows = self.past.view.rows(bounds);
        let (mut section, mut rows_of_section) = (Vec::new(), 0);
        rows.seek_to_first();
        while let Some((key, row)) = rows.item() {
            let coordinate = &key[self.bounds.0.len()..];
            sum.add(&self.sum_of_row(coordinate, row)?);
            if sum.rows == BLOCK_ROWS {
                return Ok(Some(coordinate.to_vec()));
            }
            let start = Coordinate::numeric_key_start(coordinate, SECTION_COMPONENTS);
            if let Some(start) = start.filter(|start| *start != section.as_slice()) {
                (section, rows_of_section) = (start.to_vec(), 0);
            }
            rows_of_section += 1;
            // The delimiters within a section depend only on its last scroll.
            if self.only_delimiters && rows_of_section == ROWS_PER_SEEK {
                let read = key.to_vec();
                rows.seek_for_prev(self.key(&[&section[..], &END[..]].concat()));
                if rows.key() != Some(read.as_slice()) {
                    continue;
                }
            }
            rows.next();
        }
        rows.status().map_err(StateError::engine("read rows"))?;
        Ok(None)
    }

    fn sum_of_row(&self, coordinate: &[u8], row: &[u8]) -> Result<Sum, StateError> {
        let skipped = Sum { rows: 1, ..Sum::default() };
        if !self.past.view.meter().is_in_scope(self.past.scope, &self.request.phext, coordinate) {
            return Ok(skipped);
        }
        let header = decode_header(row)?;
        let coordinate = Coordinate::from_key(coordinate)
            .map_err(|source| StateError::Key { what: "scroll", source })?;
        let numeric = coordinate.numeric().map(|components| (components, components));
        Ok(Sum { scrolls: 1, text_bytes: header.length.into(), numeric, ..skipped })
    }
}

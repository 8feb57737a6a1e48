//! Which scrolls a search reads, from a walk over their header rows.

use ranch_proto::coordinate::Coordinate;
use ranch_proto::ids::GroupId;
use ranch_proto::pattern::{KeyRange, Pattern};
use ranch_proto::schema::SearchScrolls;
use ranch_proto::scope::Scope;

use crate::db::read::meter::Meter;
use crate::db::read::rows::Rows;
use crate::db::read::view::View;
use crate::db::totals::totals_rows::UsageRow;
use crate::error::{ReadError, StateError};
use crate::keys::{self, Bounds, Kind};
use crate::value;

/// Bytes of texts in a batch, which takes a thread less than a millisecond.
pub(super) const BATCH_BYTES: u64 = 1 << 20;
/// Cost of reading a header row, in bytes of text.
pub(super) const ROW_COST: u64 = 256;

/// The scrolls that are still to be searched.
pub(super) trait Batches: Send {
    /// Replaces a batch by the next one. Returns whether there was any scroll left.
    fn fill(&mut self, batch: &mut Batch) -> Result<bool, StateError>;

    /// No further batch is needed.
    fn stop(&mut self);
}

/// All scrolls that a request selects.
pub(super) struct Candidates<'a> {
    headers: Rows<'a>,
    /// Ranges of header rows after the current one.
    ranges: Box<dyn Iterator<Item = Bounds> + Send + 'a>,
    /// The end of the current range.
    end: Vec<u8>,
    /// The pattern, with the tenant's totals, which identify the scrolls that several paths share.
    pattern: Option<(Pattern, UsageRow)>,
    scope: Scope,
    /// Length of the keys up to the phext.
    phext_at: usize,
}

/// Scrolls that follow each other.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) scrolls: Vec<Candidate>,
    /// Number of other scrolls that were skipped.
    pub(super) passed_over: usize,
    /// The last scroll, whether skipped or not.
    pub(super) last: Vec<u8>,
}

#[derive(Debug)]
pub(super) struct Candidate {
    /// The phext and the coordinate.
    pub(super) key: Vec<u8>,
    pub(super) revision: u64,
    /// The text, if the header row has all of it.
    pub(super) text: Option<Vec<u8>>,
    /// Whether there is no other scroll between the previous candidate and this one.
    pub(super) is_next: bool,
}

impl<'a> Candidates<'a> {
    /// The scrolls that the request selects, from the key `start` on.
    pub(super) fn new(
        view: &'a View<'a>,
        group: GroupId,
        tenant: &str,
        &usage: &UsageRow,
        request: &SearchScrolls,
        scope: &Scope,
        start: &[u8],
    ) -> Result<Self, ReadError> {
        let pattern =
            Some(Pattern::from_wire(&request.pattern)?).filter(|all| *all != Pattern::ALL);
        let all = keys::tenant_bounds(Kind::Header, group, tenant);
        let phext_at = all.0.len();
        let start = [all.0.as_slice(), start].concat();
        let within = pattern.as_ref().map_or_else(|| vec![(Vec::new(), None)], Pattern::key_ranges);
        let of_phext = {
            let (tenant, scope) = (tenant.to_owned(), scope.clone());
            move |phext: String| {
                let bounds = keys::phext_bounds(Kind::Header, group, &tenant, &phext);
                narrow(&bounds, &scope.narrow(&phext, within.clone()))
            }
        };
        let ranges: Box<dyn Iterator<Item = Bounds> + Send> = if !request.phext.is_empty() {
            Box::new(of_phext(request.phext.clone()).into_iter())
        } else if pattern.is_none() && scope.is_all() {
            Box::new([all.clone()].into_iter())
        } else {
            // Ranges of a pattern are within a phext.
            Box::new(phexts(view, group, tenant)?.into_iter().flat_map(of_phext))
        };
        let ranges = ranges.filter_map(move |(low, high)| {
            let low = low.max(start.clone());
            (low < high).then_some((low, high))
        });
        Ok(Self {
            headers: view.rows(all),
            ranges: Box::new(ranges),
            end: Vec::new(),
            pattern: pattern.map(|pattern| (pattern, usage)),
            scope: scope.clone(),
            phext_at,
        })
    }

    /// The ranges of header rows that can contain selected scrolls, in order.
    pub(super) fn into_ranges(self) -> impl Iterator<Item = Bounds> + 'a {
        self.ranges
    }
}

impl Batches for Candidates<'_> {
    fn fill(&mut self, batch: &mut Batch) -> Result<bool, StateError> {
        batch.scrolls.clear();
        batch.passed_over = 0;
        let mut bytes = 0;
        let mut is_next = false;
        // A search can stop only between batches, so costly patterns must end a batch, too.
        let meter = Meter::for_page();
        while bytes < BATCH_BYTES && !meter.is_spent() {
            let row = self.headers.item().filter(|(key, _)| *key < self.end.as_slice());
            let Some((key, row)) = row else {
                self.headers.status().map_err(StateError::engine("read rows"))?;
                let Some((low, high)) = self.ranges.next() else { break };
                self.headers.seek(low);
                self.end = high;
                is_next = false;
                continue;
            };
            let row = value::decode_header_row(row)
                .map_err(|source| StateError::Value { what: "header", source })?;
            let revision = row.header.revision;
            bytes += ROW_COST;
            meter.charge_bytes(self.scope.work(key.len() - self.phext_at));
            // A scroll outside the scope must not count as skipped, because the last skipped key
            // can become part of the cursor.
            if !is_in_scope(&self.scope, &key[self.phext_at..]) {
                is_next = false;
                self.headers.next();
                continue;
            }
            let matches = match &self.pattern {
                Some((pattern, usage)) => {
                    meter.charge_match(pattern, &key[self.phext_at..]);
                    matches(pattern, usage, key, revision)?
                }
                None => true,
            };
            let key = &key[self.phext_at..];
            if matches {
                let text = if row.header.is_file {
                    Some(super::file_name(key))
                } else {
                    bytes += u64::from(row.header.length);
                    (!row.more).then(|| row.first_line.as_bytes().to_vec())
                };
                batch.scrolls.push(Candidate { key: key.to_vec(), revision, text, is_next });
            } else {
                batch.passed_over += 1;
            }
            batch.last.clear();
            batch.last.extend_from_slice(key);
            is_next = matches;
            self.headers.next();
        }
        Ok(bytes > 0)
    }

    fn stop(&mut self) {
        self.ranges = Box::new(std::iter::empty());
        self.end.clear();
    }
}

/// The names of a tenant's phexts, in order.
fn phexts(view: &View<'_>, group: GroupId, tenant: &str) -> Result<Vec<String>, StateError> {
    let mut names = Vec::new();
    view.for_each(keys::tenant_bounds(Kind::Phext, group, tenant), |key, _| {
        let (_, name) =
            keys::read_phext(key).map_err(|source| StateError::Key { what: "phext", source })?;
        names.push(name.to_owned());
        Ok(true)
    })?;
    Ok(names)
}

/// The parts of a phext that ranges of coordinates select.
fn narrow((low, high): &Bounds, ranges: &[KeyRange]) -> Vec<Bounds> {
    let within = |coordinate: &[u8]| [low.as_slice(), coordinate].concat();
    let narrowed = ranges.iter().map(|(first, past)| {
        (within(first), past.as_ref().map_or_else(|| high.clone(), |past| within(past)))
    });
    narrowed.collect()
}

fn is_in_scope(scope: &Scope, scroll: &[u8]) -> bool {
    scope.is_all()
        || keys::split_scroll_part(scroll).is_ok_and(|(phext, at)| scope.contains(phext, at))
}

fn matches(
    pattern: &Pattern,
    usage: &UsageRow,
    key: &[u8],
    revision: u64,
) -> Result<bool, StateError> {
    let coordinate = keys::coordinate_part(key).and_then(Coordinate::from_key);
    let coordinate = coordinate.map_err(|source| StateError::Key { what: "scroll", source })?;
    Ok(usage.is_selected(pattern, &coordinate, revision))
}

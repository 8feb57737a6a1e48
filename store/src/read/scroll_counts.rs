//! Counts scrolls by the beginning of their coordinates. Only header rows are read.

use ranch_proto::coordinate::Coordinate;
use ranch_proto::ids::GroupId;
use ranch_proto::keys::{self, Kind};
use ranch_proto::pattern::Pattern;
use ranch_proto::schema::{CountScrolls, CountsReply, ScanScrolls};
use ranch_proto::scope::Scope;
use ranch_proto::scroll_counts::{CountedScroll, ScrollCounter};
use ranch_proto::value::ScrollHeader;

use crate::db::store::StateStore;
use crate::db::view::View;
use crate::error::{ReadError, StateError};
use crate::read::reader::usage_row;
use crate::read::scan;

/// Maximum counts on a page. Their names have up to 1 KiB.
const PAGE_COUNTS: usize = 10_000;
/// Maximum bytes of names after which a page ends.
const PAGE_BYTES: usize = 1 << 20;

/// Counts one page. The tenant and phext are valid.
pub(crate) fn page(
    store: &StateStore,
    group: GroupId,
    tenant: &str,
    request: &CountScrolls,
    scope: &Scope,
) -> Result<CountsReply, ReadError> {
    let view = View::snapshot(store);
    let meter = view.meter();
    let pattern = Pattern::from_wire(&request.pattern)?;
    let usage = usage_row(&view, group, tenant)?;
    let scan = ScanScrolls {
        phext: request.phext.clone(),
        after: request.after.clone(),
        ..ScanScrolls::default()
    };
    let coordinate_at = keys::phext_bounds(Kind::Header, group, tenant, &scan.phext).0.len();
    let requested = request.limit as usize;
    let limit = if requested == 0 { PAGE_COUNTS } else { requested.min(PAGE_COUNTS) };
    let mut counter = ScrollCounter::new(&pattern, request.components);
    let all = pattern == Pattern::ALL;
    let (mut counts, mut bytes, mut more) = (0, 0, false);
    let mut next_after = Vec::new();
    for bounds in scan::bounds(group, Kind::Header, tenant, &pattern, &scan, scope) {
        // Counting a large phext must not evict the blocks that other reads need.
        view.for_each_uncached(bounds, |key, row| {
            let is_spent = !next_after.is_empty() && meter.is_spent();
            if is_spent || counts == limit || bytes > PAGE_BYTES {
                more = true;
                return Ok(false);
            }
            let coordinate = &key[coordinate_at..];
            next_after.clear();
            next_after.extend_from_slice(coordinate);
            if !meter.is_in_scope(scope, &scan.phext, coordinate) {
                return Ok(true);
            }
            let (header, _) = ScrollHeader::decode(row)
                .map_err(|source| StateError::Value { what: "header", source })?;
            let malformed = |source| StateError::Key { what: "scroll", source };
            if !all {
                meter.charge_match(&pattern, coordinate);
                let coordinate = Coordinate::from_key(coordinate).map_err(malformed)?;
                if !usage.is_selected(&pattern, &coordinate, header.revision) {
                    return Ok(true);
                }
            }
            let scroll = CountedScroll {
                length: header.length.into(),
                revision: header.revision,
                modified_ms: header.modified_ms,
            };
            let now = counter.add(coordinate, scroll).map_err(malformed)?;
            if now > counts {
                counts = now;
                bytes += coordinate.len();
            }
            Ok(true)
        })?;
        if more {
            break;
        }
    }
    Ok(CountsReply { counts: counter.finish(), more, next_after: next_after.into() })
}

//! The decisions about the targets of a move or copy that depend on other scrolls. Scrolls outside
//! the scope count as absent.

use ranch_proto::rename::Rename;
use ranch_proto::schema::RangeOp;
use ranch_proto::schema::range_op::Kind;
use ranch_proto::{Coordinate, Pattern};

use crate::error::StateError;
use crate::history::past::{Past, Selection};
use crate::keys;

/// Maximum addresses that are examined to find the first scrolls of a pattern.
const ADDRESSES_MAX: usize = 200_000;

/// Whether the source is a single scroll, and the target is a folder that exists and not a scroll.
/// A folder as the source is merged into the target, so that a second run can finish a move.
pub(crate) fn enters_folder(past: &Past<'_>, op: &RangeOp) -> Result<bool, StateError> {
    let rename = Rename::from_wire(&op.from, &op.to).ok();
    let is_transfer = matches!(op.kind(), Kind::Move | Kind::Copy);
    let Some(rename) = rename.filter(|_| is_transfer) else { return Ok(false) };
    let Some(folder) = rename.target_folder() else { return Ok(false) };
    let [source] = &first_scrolls(past, &op.phext, rename.pattern(), 2)?[..] else {
        return Ok(false);
    };
    Ok(rename.names(source)
        && !exists(past, &op.to_phext, rename.target(source).as_ref())?
        && !first_scrolls(past, &op.to_phext, &folder, 1)?.is_empty())
}

/// The address from which the target of a shared scroll is made: the first of its paths that has no
/// other scroll. So it loses its padding, and no two scrolls get one target. `None` if newer ones
/// hide it under all of these paths. Scrolls that were moved after `undo_at` still count.
pub(super) fn visible_path(
    past: &Past<'_>,
    phext: &str,
    rename: &Rename,
    source: &Coordinate,
    undo_at: u64,
) -> Result<Option<Coordinate>, StateError> {
    let paths = rename.shared_paths(source);
    if paths.is_empty() {
        return Ok(Some(source.clone()));
    }
    for path in paths {
        let key = keys::header(past.group, past.tenant, phext, &path.to_key());
        let last = past.versions(&key).last_before(u64::MAX)?;
        let was_moved = past.is_in_scope(&key)? && last.is_some_and(|it| it.until > undo_at);
        if path == *source || !(was_moved || exists(past, phext, Some(&path))?) {
            return Ok(Some(path));
        }
    }
    Ok(None)
}

fn exists(past: &Past<'_>, phext: &str, at: Option<&Coordinate>) -> Result<bool, StateError> {
    let Some(at) = at else { return Ok(false) };
    let key = keys::header(past.group, past.tenant, phext, &at.to_key());
    Ok(past.is_in_scope(&key)? && past.versions(&key).current()?.is_some())
}

fn first_scrolls(
    past: &Past<'_>,
    phext: &str,
    pattern: &Pattern,
    limit: usize,
) -> Result<Vec<Coordinate>, StateError> {
    let (mut found, mut addresses) = (Vec::new(), 0);
    past.walk(Selection { phext, pattern, after: &[], with_deleted: false }, |at| {
        if past.matches(pattern, &at)? {
            found.push(past.coordinate(at.key)?);
        }
        addresses += 1;
        Ok(found.len() < limit && addresses < ADDRESSES_MAX)
    })?;
    Ok(found)
}

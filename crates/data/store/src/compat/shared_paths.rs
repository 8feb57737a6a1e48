//! Scrolls that several paths lead to.
//!
//! Before `Feature::ExactPaths`, several paths led to the same scroll, such as `issue/7` and
//! `issue/7/1`, and the scroll does not say which of them was meant. Now the scroll is owned by the
//! path that is the printed form of its coordinate. Every other path still finds it as long as it
//! has no scroll of its own. Through such a path, clients can read and delete the shared scroll. A
//! write or an append creates the path's own scroll and leaves the shared one unchanged, because it
//! may belong to another path. When the path's own scroll is deleted, the shared one is detached,
//! so that the path does not lead to it again.
//!
//! The same holds for the paths that were stored with padding before `Feature::LiteralPaths`, such
//! as `v1.2.3/logs/app.log` at `v1.2.3/logs.1.1/app.log.1`.

use ranch_proto::coordinate::Coordinate;
use ranch_proto::schema::Op;

use crate::db::totals::totals_rows::UsageRow;
use crate::error::StateError;
use crate::shard::scroll_executor::scroll_loader::ScrollLoader;

/// Finds the scroll that the path of an operation shares with others.
pub(crate) fn find_shared(
    loader: &mut ScrollLoader,
    tenant: &str,
    usage: &UsageRow,
    op: &Op,
    with_text: bool,
) -> Result<Option<usize>, StateError> {
    let Some(slot) = find_legacy(loader, tenant, usage, op, with_text)? else { return Ok(None) };
    let scroll = loader.scrolls.meta(slot);
    let legacy = Coordinate::legacy_key(&op.coordinate).unwrap_or_default();
    Ok(scroll.is_some_and(|scroll| usage.is_shared(&legacy, scroll.revision)).then_some(slot))
}

/// Finds the coordinate at which earlier versions stored the operation's path, if that
/// coordinate differs and the tenant has scrolls from those versions.
pub(crate) fn find_legacy(
    loader: &mut ScrollLoader,
    tenant: &str,
    usage: &UsageRow,
    op: &Op,
    with_text: bool,
) -> Result<Option<usize>, StateError> {
    if op.own_scroll_only
        || !Coordinate::is_path_key(&op.coordinate)
        || !usage.may_have_shared_scrolls()
    {
        return Ok(None);
    }
    Coordinate::legacy_key(&op.coordinate)
        .filter(|coordinate| usage.shared_until(coordinate) != Some(0))
        .map(|coordinate| loader.find(tenant, &op.phext, &coordinate, with_text))
        .transpose()
}

//! Ranges of state keys. Each range contains exactly the rows that its name describes.

use ranch_proto::ids::GroupId;

use super::{KIND_AT, Kind, Owner, TEXT_END, change, deletion, of_group, of_tenant, version};

/// Inclusive lower and exclusive upper bound of a range of state keys.
pub type Bounds = (Vec<u8>, Vec<u8>);

/// The byte after [`TEXT_END`]. As the last byte of an upper bound, it includes all keys that
/// continue after the end of the string.
const TEXT_PAST: u8 = TEXT_END + 1;

/// All rows of a group.
#[must_use]
pub fn shard_bounds(group: GroupId) -> Bounds {
    // No kind is 0xFF, so five such bytes are greater than all keys of the last group.
    let high = group.0.checked_add(1).map_or_else(|| vec![0xFF; 5], |g| g.to_be_bytes().to_vec());
    (group.0.to_be_bytes().to_vec(), high)
}

/// Beginning of the keys that mark ranges for erasure. They belong to no group.
pub(super) const ERASURE: [u8; 5] = [0xFF; 5];

/// The key that marks a range for erasure. The range begins with `low`, and `sequence`
/// distinguishes several marks of the same range.
#[must_use]
pub fn erasure(sequence: u64, low: &[u8]) -> Vec<u8> {
    [&ERASURE[..], &sequence.to_be_bytes(), low].concat()
}

/// All marks of ranges to erase.
#[must_use]
pub fn erasure_bounds() -> Bounds {
    (ERASURE.to_vec(), erasure(u64::MAX, &[]))
}

/// As [`erasure`], for a range from which scrolls have moved.
#[must_use]
pub fn move_mark(sequence: u64, low: &[u8]) -> Vec<u8> {
    [&move_mark_bounds().0[..], &sequence.to_be_bytes(), low].concat()
}

/// All marks of moves. The upper bound is the key that says that no earlier move lacks its mark.
#[must_use]
pub fn move_mark_bounds() -> Bounds {
    (erasure(u64::MAX, &[]), erasure(u64::MAX, &[0xFF]))
}

/// Beginning of the keys that describe rows of unfinished snapshots. They belong to no group.
const STAGE_NOTE: [u8; 5] = [0xFF, 0xFF, 0xFF, 0xFF, 0xFE];

/// The key that notes a received change: a part's receipt in the state database, or a deletion in
/// the inbox's tables.
pub fn inbox_note(key: &[u8]) -> Vec<u8> {
    [&STAGE_NOTE, key].concat()
}

/// The notes for all rows of a range.
pub fn inbox_notes((low, high): &Bounds) -> Bounds {
    (inbox_note(low), inbox_note(high))
}

/// The inverse of [`inbox_note`].
pub fn noted_key(note: &[u8]) -> &[u8] {
    note.get(STAGE_NOTE.len()..).unwrap_or_default()
}

/// All rows of one kind in a group.
#[must_use]
pub fn kind_bounds(group: GroupId, kind: Kind) -> Bounds {
    let low = of_group(group, kind, &[]);
    let mut high = low.clone();
    high[KIND_AT] += 1;
    (low, high)
}

/// All rows of one kind in a phext. The kind must be [`Kind::Header`], [`Kind::Body`] or
/// [`Kind::BodyPart`].
#[must_use]
pub fn phext_bounds(kind: Kind, group: GroupId, tenant: &str, phext: &str) -> Bounds {
    debug_assert!(
        matches!(kind, Kind::Header | Kind::Body | Kind::BodyPart),
        "keys of kind {kind:?} contain no phext"
    );
    let low = of_tenant(group, kind, tenant, &[phext.as_bytes(), &[TEXT_END]]);
    let high = past_text(&low);
    (low, high)
}

/// All rows of one kind that a tenant owns.
#[must_use]
pub fn tenant_bounds(kind: Kind, group: GroupId, tenant: &str) -> Bounds {
    // These keys end with the tenant's id, without a NUL.
    if matches!(kind, Kind::Usage | Kind::Calls) {
        let low = of_group(group, kind, &[tenant.as_bytes()]);
        let high = [low.as_slice(), &[TEXT_END]].concat();
        return (low, high);
    }
    debug_assert!(kind.owner() == Owner::Tenant, "rows of kind {kind:?} are not owned by tenants");
    let low = of_tenant(group, kind, tenant, &[]);
    let high = past_text(&low);
    (low, high)
}

/// The headers and the bodies of the scrolls from one header key to another, both included.
#[must_use]
pub fn scroll_rows(first: &[u8], last: &[u8]) -> [Bounds; 2] {
    [Kind::Header, Kind::Body].map(|kind| {
        let (mut low, mut high) = (first.to_vec(), [last, &[0]].concat());
        (low[KIND_AT], high[KIND_AT]) = (kind as u8, kind as u8);
        (low, high)
    })
}

/// All rows that a tenant owns in a group, one range for each kind.
pub fn tenant_rows(group: GroupId, tenant: &str) -> impl Iterator<Item = Bounds> {
    Kind::of_tenants().map(move |kind| tenant_bounds(kind, group, tenant))
}

/// Exclusive upper bound of the keys that begin with `prefix`. The prefix must end with
/// [`TEXT_END`].
fn past_text(prefix: &[u8]) -> Vec<u8> {
    let mut high = prefix.to_vec();
    if let Some(last) = high.last_mut() {
        *last = TEXT_PAST;
    }
    high
}

/// The expiry rows of idempotency keys that expire before `stamp_ms`.
#[must_use]
pub fn idempotent_expiry_bounds(group: GroupId, stamp_ms: u64) -> Bounds {
    let at = |stamp_ms: u64| of_group(group, Kind::IdempotentExpiry, &[&stamp_ms.to_be_bytes()]);
    (at(0), at(stamp_ms))
}

/// The changes of a tenant after a revision.
#[must_use]
pub fn changes_after(group: GroupId, tenant: &str, revision: u64) -> Bounds {
    let low = change(group, tenant, revision.saturating_add(1));
    (low, tenant_bounds(Kind::Change, group, tenant).1)
}

/// The deletion rows of a tenant, starting at `number`.
#[must_use]
pub fn deletions_from(group: GroupId, tenant: &str, number: u64) -> Bounds {
    let low = deletion(group, tenant, number);
    (low, tenant_bounds(Kind::Deletion, group, tenant).1)
}

/// The earlier versions of a scroll with revisions in `from..to`. `scroll` is the key of its header
/// or body. No encoded coordinate is a prefix of another, so the range contains no other scroll.
#[must_use]
pub fn version_bounds(scroll: &[u8], from: u64, to: u64) -> Bounds {
    (version(scroll, from), version(scroll, to))
}

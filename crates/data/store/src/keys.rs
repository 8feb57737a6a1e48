//! The keys of the state database. No other module encodes them.
//!
//! ```text
//! shard u32 | kind u8 | rest           big-endian, `rest` by kind, see [`Kind`]
//! 0xFF × 5 | sequence u64 | key        a range that this node must erase
//! 0xFF × 4 | 0xFE | key                a note about a row of an unfinished snapshot
//! 0xFF × 13 | sequence u64 | key       the source of a move before cluster version 8
//! 0xFF × 14                            this node marks such ranges
//! ```
//!
//! Tenant ids and phext names contain no NUL, so 0x00 can end them and preserves their order. Kinds
//! are stored, so they are never renumbered or reused. Functions named `…_into` replace the
//! contents of a buffer, which a batch can then reuse.

mod bounds;
mod contents;
mod expiry;
mod read;
mod transfer;
mod vectors;

pub use bounds::{
    Bounds, changes_after, deletions_from, erasure, erasure_bounds, idempotent_expiry_bounds,
    inbox_note, inbox_notes, kind_bounds, move_mark, move_mark_bounds, noted_key, phext_bounds,
    scroll_rows, shard_bounds, tenant_bounds, tenant_rows, version_bounds,
};
pub use contents::{
    ContentsKeys, anonymous_position, count_bound, counted_part, hash_in_name, hashed_part_name,
    part_name,
};
pub use expiry::{expiry_clock, expiry_queue, expiry_queue_from, read_expiry_clock, read_queued};
pub use ranch_proto::KeyError;
use ranch_proto::ids::GroupId;
pub use read::{
    ScrollKey, coordinate_part, last_number, read_calls, read_copy, read_erasure, read_expiry,
    read_head, read_index, read_phext, read_scroll, read_staged_command, read_usage, scroll_part,
    split_scroll_part,
};
pub use transfer::{Transfer, fence, moved_key, tenant_of, tenant_ranges, without_group};
pub use vectors::{
    PassageId, model_owner_bounds, read_vector_state, vector, vector_bounds, vector_owner,
    vector_owner_bounds, vector_state,
};

/// The kind of a row in the state database: the byte after the number of the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, strum_macros::FromRepr)]
#[repr(u8)]
pub enum Kind {
    /// Applied log id and membership. The key ends after the kind.
    Applied = 0x01,
    /// A tenant's totals. Rest: `tenant`.
    Usage = 0x10,
    /// A phext's totals. Rest: `tenant 0x00 phext`.
    Phext = 0x11,
    /// A scroll without its text. Rest: `tenant 0x00 phext 0x00 coordinate`.
    Header = 0x20,
    /// A scroll. Rest as for [`Kind::Header`].
    Body = 0x21,
    /// A part of a large text. Rest as for [`Kind::Header`], then `part u32`; or `since u64 part
    /// u32`, where `since` is the revision at which the text was first stored in these parts. Parts
    /// of an uploaded text have an empty phext and no coordinate.
    BodyPart = 0x22,
    /// A change that is older than the journal. Rest: `tenant 0x00 revision u64`.
    Change = 0x23,
    /// One of a tenant's latest deletions. Rest: `tenant 0x00 number u64`.
    Deletion = 0x24,
    /// An earlier version of a scroll. Rest as for [`Kind::Header`], then `revision u64`.
    Version = 0x25,
    /// A page of a tenant's latest changes. Rest: `tenant 0x00 page u64`.
    Journal = 0x26,
    /// A chunk of the bytes appended to a text that is stored in parts. Rest: as for
    /// [`Kind::Header`], then `since u64 chunk u32`.
    AppendedChunk = 0x27,
    /// An empty row that orders a tenant's scrolls by their deadlines. Rest: `tenant 0x00
    /// expires_ms u64 phext 0x00 coordinate`.
    ExpiryQueue = 0x28,
    /// The clock by which a tenant's scrolls expire. Rest: `tenant 0x00`.
    ExpiryClock = 0x29,
    /// The copy of a long text for a move, copy or restore. Rest: `tenant 0x00 text u64`.
    Copy = 0x2A,
    /// The vector of a passage. Rest as for [`Kind::Header`], then a [`PassageId`].
    Vector = 0x2D,
    /// An empty row that finds a [`Kind::Vector`] by its passage. Rest: `tenant 0x00`, a
    /// [`PassageId`], then `phext 0x00 coordinate`.
    VectorOwner = 0x2E,
    /// How far a tenant's vectors follow its scrolls. Rest: `tenant 0x00`.
    VectorState = 0x2F,
    /// Request ids of one log entry. Rest: `index u64`.
    Dedup = 0x30,
    /// The result of a command with an idempotency key. Rest: `tenant 0x00 key[16]`.
    Idempotent = 0x31,
    /// The expiry of an idempotency key. Rest: `stamp_ms u64 tenant 0x00 key[16]`.
    IdempotentExpiry = 0x32,
    /// A staged command whose parts are still arriving. Rest: `tenant 0x00 request_id[16]`. The
    /// kind keeps its released name, which `ranch debug` prints.
    Upload = 0x33,
    /// A part of a staged command. Rest: `tenant 0x00 request_id[16] part u32`.
    Staged = 0x34,
    /// A tenant's large commands that have begun and not ended. Rest: `tenant`.
    Job = 0x35,
    /// The size and the clock of a tenant's [`Kind::KeptRead`] rows. Rest: `tenant 0x00`.
    KeptReadTotals = 0x36,
    /// A text that a retry may need. Rest: `tenant 0x00 period_ms u64 revision u64`.
    KeptRead = 0x37,
    /// The clock of a shard, which its log entries advance. The key ends after the kind.
    Clock = 0x38,
    /// Which scrolls have [`Kind::Change`] rows. The key ends after the kind.
    ChangesState = 0x39,
    /// The fence that decides which requests of a moved tenant are served. It outlives the tenant.
    /// Rest: `tenant`.
    Fence = 0x3A,
    /// A running operation on many scrolls. Rest: `tenant 0x00 id[16]`.
    Operation = 0x3B,
    /// The revisions of a job. Rest: `tenant 0x00 last u64`; `u64::MAX` while it is open.
    JobRevisions = 0x3C,
    /// The last entry that has marked a tenant's rows for erasure. It outlives the tenant. Rest:
    /// `reason u8 tenant`; empty for the row that says that the shard records these entries.
    LastMark = 0x3D,
    /// The addresses from which a tenant's scrolls have moved. Rest: `tenant 0x00`.
    MoveSources = 0x3F,
    /// A record of the directory. Rest: `type u8 id`.
    MetaRecord = 0x40,
    /// The directory's epoch. The key ends after the kind.
    MetaEpoch = 0x41,
    /// Request ids of the meta group. Rest: `index u64`.
    MetaDedup = 0x42,
    /// A tenant's call counters. Rest: `tenant`.
    Calls = 0x50,
    /// The bytes of a part. Rest: `tenant 0x00 hash[32]`.
    Part = 0x60,
    /// How many lists name a part. Rest: `tenant 0x00 name`; see [`part_name`].
    PartCount = 0x61,
    /// How many scrolls and versions have some contents. Rest: `tenant 0x00 number u64`.
    Contents = 0x62,
    /// A part in the list of some contents. Rest: `tenant 0x00 number u64 end u64`.
    ListedPart = 0x63,
    /// A version that the history drops before small ones. Rest: `tenant 0x00 rank u8 revision
    /// u64`.
    LargeVersion = 0x64,
    /// Contents whose parts are still arriving. Rest: `tenant 0x00 upload[16]`.
    PartUpload = 0x65,
}

/// The owner of all rows of a kind. It determines whether they are deleted with a tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// A tenant, whose id follows the kind in the key. The rows are deleted with the tenant.
    Tenant,
    /// The group. Rows that contain data of tenants expire by themselves.
    Group,
}

const KIND_AT: usize = 4;
const REST_AT: usize = 5;
const TEXT_END: u8 = 0x00;

impl Kind {
    /// The kinds of rows that tenants own, in key order.
    fn of_tenants() -> impl Iterator<Item = Self> {
        (0..=u8::MAX).filter_map(Self::from_repr).filter(|kind| kind.owner() == Owner::Tenant)
    }

    /// The owner of the rows. The match has no wildcard, so that each new kind must choose one.
    #[must_use]
    pub const fn owner(self) -> Owner {
        match self {
            Self::Usage
            | Self::Calls
            | Self::Phext
            | Self::Header
            | Self::Body
            | Self::BodyPart
            | Self::Change
            | Self::Deletion
            | Self::Version
            | Self::Journal
            | Self::AppendedChunk
            | Self::ExpiryQueue
            | Self::ExpiryClock
            | Self::Copy
            | Self::Vector
            | Self::VectorOwner
            | Self::VectorState
            | Self::Operation
            | Self::JobRevisions
            | Self::MoveSources
            | Self::Idempotent
            | Self::Upload
            | Self::Staged
            | Self::KeptReadTotals
            | Self::KeptRead
            | Self::Part
            | Self::PartCount
            | Self::Contents
            | Self::ListedPart
            | Self::LargeVersion
            | Self::PartUpload => Owner::Tenant,
            Self::Applied
            | Self::Dedup
            | Self::IdempotentExpiry
            | Self::Clock
            | Self::ChangesState
            | Self::Fence
            | Self::Job
            | Self::LastMark
            | Self::MetaRecord
            | Self::MetaEpoch
            | Self::MetaDedup => Owner::Group,
        }
    }
}

fn start(key: &mut Vec<u8>, group: GroupId, kind: Kind) {
    key.clear();
    key.extend_from_slice(&group.0.to_be_bytes());
    key.push(kind as u8);
}

fn text(key: &mut Vec<u8>, text: &str) {
    debug_assert!(!text.as_bytes().contains(&TEXT_END), "strings in keys contain no NUL");
    key.extend_from_slice(text.as_bytes());
}

fn ended_text(key: &mut Vec<u8>, ended: &str) {
    text(key, ended);
    key.push(TEXT_END);
}

fn built(build: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut key = Vec::with_capacity(64);
    build(&mut key);
    key
}

/// The key of a row that names no tenant after its kind.
fn of_group(group: GroupId, kind: Kind, rest: &[&[u8]]) -> Vec<u8> {
    built(|key| {
        start(key, group, kind);
        key.extend(rest.iter().copied().flatten());
    })
}

/// The key of one of a tenant's rows.
fn of_tenant(group: GroupId, kind: Kind, tenant: &str, rest: &[&[u8]]) -> Vec<u8> {
    built(|key| of_tenant_into(key, group, kind, tenant, rest))
}

fn of_tenant_into(key: &mut Vec<u8>, group: GroupId, kind: Kind, tenant: &str, rest: &[&[u8]]) {
    start(key, group, kind);
    ended_text(key, tenant);
    for part in rest {
        key.extend_from_slice(part);
    }
}

/// Key of a group's applied log id.
#[must_use]
pub fn applied(group: GroupId) -> Vec<u8> {
    of_group(group, Kind::Applied, &[])
}

/// Key of a tenant's totals.
pub fn usage_into(key: &mut Vec<u8>, group: GroupId, tenant: &str) {
    start(key, group, Kind::Usage);
    text(key, tenant);
}

/// See [`usage_into`].
#[must_use]
pub fn usage(group: GroupId, tenant: &str) -> Vec<u8> {
    built(|key| usage_into(key, group, tenant))
}

/// Key of a tenant's call counters.
#[must_use]
pub fn calls(group: GroupId, tenant: &str) -> Vec<u8> {
    of_group(group, Kind::Calls, &[tenant.as_bytes()])
}

/// Key of a tenant's job.
#[must_use]
pub fn job(group: GroupId, tenant: &str) -> Vec<u8> {
    of_group(group, Kind::Job, &[tenant.as_bytes()])
}

/// Key of a running operation.
#[must_use]
pub fn operation(group: GroupId, tenant: &str, id: &[u8; 16]) -> Vec<u8> {
    of_tenant(group, Kind::Operation, tenant, &[id])
}

/// Key of the revisions of a job, by the last of them.
#[must_use]
pub fn job_revisions(group: GroupId, tenant: &str, last: u64) -> Vec<u8> {
    of_tenant(group, Kind::JobRevisions, tenant, &[&last.to_be_bytes()])
}

/// Key of a phext's totals.
pub fn phext_into(key: &mut Vec<u8>, group: GroupId, tenant: &str, phext: &str) {
    of_tenant_into(key, group, Kind::Phext, tenant, &[]);
    text(key, phext);
}

/// See [`phext_into`].
#[must_use]
pub fn phext(group: GroupId, tenant: &str, phext: &str) -> Vec<u8> {
    built(|key| phext_into(key, group, tenant, phext))
}

/// Key of a scroll's header; `coordinate` as encoded by `Coordinate::to_key`.
pub fn header_into(
    key: &mut Vec<u8>,
    group: GroupId,
    tenant: &str,
    phext: &str,
    coordinate: &[u8],
) {
    start(key, group, Kind::Header);
    ended_text(key, tenant);
    ended_text(key, phext);
    key.extend_from_slice(coordinate);
}

/// See [`header_into`].
#[must_use]
pub fn header(group: GroupId, tenant: &str, phext: &str, coordinate: &[u8]) -> Vec<u8> {
    built(|key| header_into(key, group, tenant, phext, coordinate))
}

/// Key of a scroll's text. It differs from the key of the header only in its kind.
#[must_use]
pub fn body(group: GroupId, tenant: &str, phext: &str, coordinate: &[u8]) -> Vec<u8> {
    let mut key = header(group, tenant, phext, coordinate);
    set_kind(&mut key, Kind::Body);
    key
}

/// Key of a part of a text. `scroll` is the key of the scroll's header or body. `since` is the
/// revision at which the text was first stored in these parts, or 0 if the text was stored before
/// cluster version 3.
#[must_use]
pub fn body_part(scroll: &[u8], since: u64, part: u32) -> Vec<u8> {
    let since_bytes = since.to_be_bytes();
    let since: &[u8] = if since > 0 { &since_bytes } else { &[] };
    let mut key = [scroll, since, &part.to_be_bytes()].concat();
    set_kind(&mut key, Kind::BodyPart);
    key
}

/// Key of a part of an uploaded text. `scroll` is the key of any header or body of the tenant.
#[must_use]
pub fn uploaded_part(scroll: &[u8], since: u64, part: u32) -> Vec<u8> {
    let tenant = scroll.iter().skip(REST_AT).take_while(|&&byte| byte != TEXT_END).count();
    let start = scroll.get(..REST_AT + tenant).unwrap_or(scroll);
    body_part(&[start, &[TEXT_END, TEXT_END]].concat(), since, part)
}

/// Key of a chunk of the bytes appended to a text. The arguments are as for [`body_part`].
#[must_use]
pub fn appended_chunk(scroll: &[u8], since: u64, chunk: u32) -> Vec<u8> {
    let mut key = [scroll, &since.to_be_bytes(), &chunk.to_be_bytes()].concat();
    set_kind(&mut key, Kind::AppendedChunk);
    key
}

/// Key of the empty row that takes the place of a text which was too large for the history. The
/// arguments are as for [`body_part`].
#[must_use]
pub fn dropped_text(scroll: &[u8], since: u64) -> Vec<u8> {
    body_part(scroll, since, u32::MAX)
}

/// Key of the change that gave a scroll of the tenant this revision.
pub fn change_into(key: &mut Vec<u8>, group: GroupId, tenant: &str, revision: u64) {
    of_tenant_into(key, group, Kind::Change, tenant, &[&revision.to_be_bytes()]);
}

/// See [`change_into`].
#[must_use]
pub fn change(group: GroupId, tenant: &str, revision: u64) -> Vec<u8> {
    built(|key| change_into(key, group, tenant, revision))
}

/// Key of a page of the tenant's journal.
pub fn journal_into(key: &mut Vec<u8>, group: GroupId, tenant: &str, page: u64) {
    of_tenant_into(key, group, Kind::Journal, tenant, &[&page.to_be_bytes()]);
}

/// See [`journal_into`].
#[must_use]
pub fn journal(group: GroupId, tenant: &str, page: u64) -> Vec<u8> {
    built(|key| journal_into(key, group, tenant, page))
}

/// Key of a copied text, by its number within the tenant.
#[must_use]
pub fn copy(group: GroupId, tenant: &str, text: u64) -> Vec<u8> {
    of_tenant(group, Kind::Copy, tenant, &[&text.to_be_bytes()])
}

/// Key of a deletion, by its number within the tenant.
#[must_use]
pub fn deletion(group: GroupId, tenant: &str, number: u64) -> Vec<u8> {
    of_tenant(group, Kind::Deletion, tenant, &[&number.to_be_bytes()])
}

/// Key of an earlier version of a scroll. `scroll` is the key of its header or body.
pub fn version_into(key: &mut Vec<u8>, scroll: &[u8], revision: u64) {
    key.clear();
    key.extend_from_slice(scroll);
    set_kind(key, Kind::Version);
    key.extend_from_slice(&revision.to_be_bytes());
}

/// See [`version_into`].
#[must_use]
pub fn version(scroll: &[u8], revision: u64) -> Vec<u8> {
    built(|key| version_into(key, scroll, revision))
}

/// Key of the row that says which scrolls have change rows.
#[must_use]
pub fn changes_state(group: GroupId) -> Vec<u8> {
    of_group(group, Kind::ChangesState, &[])
}

/// Key of a scroll's header, from the part of the key after the tenant, as [`scroll_part`] gives
/// it.
pub fn header_of_part_into(key: &mut Vec<u8>, group: GroupId, tenant: &str, scroll: &[u8]) {
    of_tenant_into(key, group, Kind::Header, tenant, &[scroll]);
}

/// Changes the kind of a state key and keeps the rest, for example from header to body.
pub fn set_kind(key: &mut [u8], kind: Kind) {
    if let Some(byte) = key.get_mut(KIND_AT) {
        *byte = kind as u8;
    }
}

/// The kind of the rows with a group's request ids.
pub(crate) fn dedup_kind(group: GroupId) -> Kind {
    if group == GroupId::META { Kind::MetaDedup } else { Kind::Dedup }
}

/// Key of the request ids of the log entry at `index`.
#[must_use]
pub fn dedup(group: GroupId, index: u64) -> Vec<u8> {
    of_group(group, dedup_kind(group), &[&index.to_be_bytes()])
}

/// Key of the result stored for an idempotency key, which is given as its hash.
#[must_use]
pub fn idempotent(group: GroupId, tenant: &str, hash: &[u8; 16]) -> Vec<u8> {
    of_tenant(group, Kind::Idempotent, tenant, &[hash])
}

/// Key that orders idempotency keys by their expiry.
#[must_use]
pub fn idempotent_expiry(group: GroupId, stamp_ms: u64, tenant: &str, hash: &[u8; 16]) -> Vec<u8> {
    let rest: [&[u8]; 4] = [&stamp_ms.to_be_bytes(), tenant.as_bytes(), &[TEXT_END], hash];
    of_group(group, Kind::IdempotentExpiry, &rest)
}

/// Key of the totals of a tenant's kept reads.
#[must_use]
pub fn kept_read_totals(group: GroupId, tenant: &str) -> Vec<u8> {
    tenant_bounds(Kind::KeptReadTotals, group, tenant).0
}

/// Key of the text with this revision, which was read in the period that began at `period_ms`.
#[must_use]
pub fn kept_read(group: GroupId, tenant: &str, period_ms: u64, revision: u64) -> Vec<u8> {
    of_tenant(group, Kind::KeptRead, tenant, &[&period_ms.to_be_bytes(), &revision.to_be_bytes()])
}

/// Key of a tenant's [`Kind::LastMark`], given the lower bound of that kind.
pub(crate) fn last_mark(prefix: &[u8], reason: u8, tenant: &[u8]) -> Vec<u8> {
    [prefix, &[reason], tenant].concat()
}

/// Key of a shard's clock.
#[must_use]
pub fn clock(group: GroupId) -> Vec<u8> {
    of_group(group, Kind::Clock, &[])
}

/// Key of a staged command whose parts are still arriving.
#[must_use]
pub fn staged_command(group: GroupId, tenant: &str, request_id: &[u8; 16]) -> Vec<u8> {
    of_tenant(group, Kind::Upload, tenant, &[request_id])
}

/// Key of a part of a staged command.
#[must_use]
pub fn staged(group: GroupId, tenant: &str, request_id: &[u8; 16], part: u32) -> Vec<u8> {
    of_tenant(group, Kind::Staged, tenant, &[request_id, &part.to_be_bytes()])
}

/// Key of a directory record, by its type and its id within the type.
#[must_use]
pub fn meta_record(record_type: u8, id: &[u8]) -> Vec<u8> {
    of_group(GroupId::META, Kind::MetaRecord, &[&[record_type], id])
}

/// Key of the directory's epoch.
#[must_use]
pub fn meta_epoch() -> Vec<u8> {
    of_group(GroupId::META, Kind::MetaEpoch, &[])
}

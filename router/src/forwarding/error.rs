//! All errors of the HTTP API. The variants define the messages, which never contain a file path, a
//! key or another tenant. [`table`] has the status, name and field of each error, and
//! [`response`](ApiError::answer) makes a response of it.

mod render;
mod table;

use ranch_proto::child_key::ChildKeyError;
use ranch_proto::coordinate::CoordinateError;
use ranch_proto::pattern::PatternError;
use ranch_proto::phext::PhextNameError;
use ranch_proto::versions::SERVED_MIN;

pub(crate) use render::Problem;

use crate::forwarding::ForwardError;
use crate::forwarding::accounting::budget::BudgetExhausted;

/// Why a request is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApiError {
    /// There is no valid key.
    #[error("Unauthorized")]
    Unauthorized,
    /// The key is valid, but its tenant is disabled.
    #[error("Forbidden: this tenant is disabled")]
    TenantDisabled,
    /// A write with a read-only key.
    #[error("Forbidden: this key may only read")]
    ReadOnlyKey,
    /// A tenant's key on an endpoint for administrators.
    #[error("Forbidden: this needs the admin key")]
    AdminKeyNeeded,
    /// An admin key in a request that a proxy has marked as public.
    #[error("Forbidden: admin keys are not accepted at this address")]
    AdminKeyInPublic,
    /// A key for metrics on any other endpoint.
    #[error("Forbidden: this key may only read /api/v2/metrics")]
    MetricsKey,
    /// An admin key on a tenant's endpoint, without the tenant's id.
    #[error("Forbidden: with the admin key, name a tenant with ?tenant=ID")]
    TenantNeeded,
    /// A tenant's key with another tenant's id.
    #[error("Forbidden: this key is not of the tenant named")]
    OtherTenant,
    /// An invalid phext name.
    #[error(transparent)]
    PhextName(#[from] PhextNameError),
    /// A malformed coordinate.
    #[error(transparent)]
    Coordinate(#[from] CoordinateError),
    /// A malformed pattern.
    #[error(transparent)]
    Pattern(#[from] PatternError),
    /// Invalid percent-encoding or invalid UTF-8.
    #[error("{what} is not valid percent-encoded UTF-8")]
    BadEncoding {
        /// Where it is.
        what: &'static str,
    },
    /// A parameter or header with an invalid value.
    #[error("{field} must be {expected}")]
    BadParameter {
        /// Its name.
        field: &'static str,
        /// What is allowed.
        expected: &'static str,
    },
    /// A request with parameters that it would ignore, such as a misspelt one.
    #[error("unknown parameter {names}{effect}. This request takes: {known}")]
    UnknownParameters {
        /// Their names, quoted.
        names: String,
        /// For a write, the note that nothing was changed.
        effect: &'static str,
        /// The names that this request accepts.
        known: String,
    },
    /// A write of a part of a text.
    #[error("Content-Range is not supported; send the whole text. Nothing was changed")]
    PartOfBody,
    /// A body in a coding other than gzip.
    #[error("Content-Encoding is not supported; send the body without it. Nothing was changed")]
    EncodedBody,
    /// A body in a transfer coding other than `chunked`.
    #[error(
        "Transfer-Encoding must be chunked; use Content-Encoding for gzip. Nothing was changed"
    )]
    TransferCoding,
    /// A search demands a minimum similarity, but its query has no vector.
    #[error("the similarity is unknown ({reason}); try again, or search without min_similarity")]
    NoSimilarity {
        /// What is wrong with the model.
        reason: String,
    },
    /// A search with an invalid query, pattern or cursor.
    #[error("{reason}")]
    BadSearch {
        /// The parameter.
        field: &'static str,
        /// What is wrong with it, and where.
        reason: String,
    },
    /// A new key has an empty or malformed scope.
    #[error("{reason}")]
    BadScope { reason: String },
    /// An invalid query, in SQ's words.
    #[error("Bad Request: {reason}")]
    BadQuery {
        /// What is wrong with it.
        reason: String,
    },
    /// A body that is not the expected JSON.
    #[error("the body is not the JSON expected: {detail}")]
    BadJson {
        /// The parser's message.
        detail: String,
    },
    /// A scroll that is not UTF-8.
    #[error("the scroll is not valid UTF-8 (first wrong byte at {at})")]
    NotUtf8 {
        /// Offset of the first invalid byte.
        at: usize,
    },
    /// A scroll that contains a phext delimiter.
    #[error(
        "the scroll holds the phext delimiter 0x{byte:02X} at byte {at}; store it as a file, at a \
         path and with the media type text/plain, or use import to split phext text"
    )]
    Delimiter {
        /// The delimiter.
        byte: u8,
        /// Its offset.
        at: usize,
    },
    /// A request for a text, or an append, has found a file.
    #[error(
        "the scroll is a file, not a text; nothing was changed. Read or replace it at \
         /api/v2/files/PATH"
    )]
    IsFile,
    #[error(
        "a numeric coordinate holds only a text, which is UTF-8, not empty and without \
         delimiters; store a file at a path such as pictures/horse.png"
    )]
    FileAtCoordinate,
    #[error("the range begins after the end of the scroll, which has {length} bytes")]
    RangeBeyondEnd { length: u64 },
    #[error("there is no such upload: it was committed or abandoned, has expired, or never began")]
    NoUpload,
    /// A write needs an upload that does not exist.
    #[error(
        "there is no such upload: it was committed or abandoned, has expired, or never began; \
         nothing was changed. Send its bytes again"
    )]
    UploadEnded,
    #[error("the upload lacks the bytes from {start} up to {end}; nothing was changed")]
    UploadIncomplete { start: u64, end: u64 },
    #[error("the upload with this name has the size {size}; abandon it, or use another name")]
    UploadSize { size: u64 },
    #[error("the uploaded bytes have the hash {found}; nothing was changed. Send them again")]
    UploadHash { found: String },
    #[error(
        "the body has the hash {found}, which differs from X-Ranch-Hash; nothing was changed. \
         Send it again"
    )]
    BodyHash { found: String },
    #[error("the upload has too many gaps or small pieces; abandon it, and send longer ranges")]
    UploadFragmented,
    #[error("this tenant has too many open uploads; commit or abandon some of them")]
    TooManyUploads,
    /// The client stopped sending in the middle of a body.
    #[error("the body ended early")]
    BrokenBody,
    #[error("the body is not complete gzip, or differs from X-Ranch-Size; nothing was changed")]
    DamagedGzip,
    /// The client did not send its body in time.
    #[error("the body arrived too slowly")]
    SlowBody,
    /// A body over its limit.
    #[error("the body is larger than the {limit} bytes allowed here")]
    BodyTooLarge {
        /// Maximum bytes.
        limit: u64,
    },
    /// A batch with too many operations.
    #[error("the batch has more than the {limit} operations one may have")]
    TooManyOps {
        /// Maximum operations.
        limit: usize,
    },
    /// A list of coordinates that would take too much memory.
    #[error("the list has more than the {limit} coordinates allowed here; send it in parts")]
    ListTooLong {
        /// Maximum coordinates.
        limit: usize,
    },
    /// A batch that reads more text than a response may contain.
    #[error(
        "the batch reads a scroll, or scrolls together, larger than the {limit} bytes it may; \
         read large scrolls on their own"
    )]
    BatchReadsTooMuch {
        /// Maximum bytes.
        limit: u64,
    },
    #[error(
        "Too Many Requests: batches with writes have read more than can be kept for their retries; \
         nothing was changed. Try again in a few minutes, or read in a separate request"
    )]
    KeptReadsFull,
    /// A repeated batch whose first text is gone.
    #[error("the scroll has changed since this batch was carried out; read it on its own")]
    ChangedSince,
    /// An error in one operation of a batch.
    #[error("op {index}: {error}")]
    Op {
        /// Index of the operation, from 0.
        index: usize,
        error: Box<Self>,
    },
    /// A scroll over its limit.
    #[error("the scroll is larger than the {limit} bytes a scroll may have")]
    ScrollTooLarge {
        /// Maximum bytes.
        limit: u64,
    },
    /// An append that would make a scroll too large.
    #[error("the scroll would grow larger than a scroll may be; nothing was stored")]
    ScrollFull,
    /// A phext whose text is over the export limit.
    #[error("the text of this phext is larger than the {limit} bytes an export may have")]
    ExportTooLarge {
        /// Maximum bytes.
        limit: u64,
    },
    /// No such path.
    #[error("Not Found")]
    NotFound,
    /// There is no scroll at the coordinate.
    #[error("no scroll at {coordinate}")]
    NoScroll {
        /// The coordinate in printed form.
        coordinate: String,
        /// Applied index of a stale read.
        applied: Option<u64>,
    },
    #[error(
        "revision {revision} does not exist yet; the latest is {last}. Write a time like \
         2026-01-02T03:04:05Z, or an age like 10m"
    )]
    FutureRevision { field: &'static str, revision: u64, last: u64 },
    /// There was no scroll at the requested revision or time.
    #[error("{coordinate} had no text at {at}; `history` lists its versions")]
    NoVersion {
        /// The coordinate in printed form.
        coordinate: String,
        /// The revision or time.
        at: String,
    },
    /// The history no longer has the requested version.
    #[error("the history of {coordinate} does not reach back to {at}; `history` lists what it has")]
    VersionDropped {
        /// The coordinate in printed form.
        coordinate: String,
        /// The revision or time.
        at: String,
    },
    /// A restore needs a text that was erased, or too large for the history.
    #[error(
        "the history no longer has the text that {coordinate} had then; nothing was changed. \
         With skip_lost, the other scrolls are restored"
    )]
    TextLost { coordinate: String },
    /// A restore reaches back before the journal, where only some scrolls are known.
    #[error(
        "the history does not know how {coordinate} has changed since then; nothing was changed. \
         With skip_lost, the other scrolls are restored"
    )]
    PastUnknown { coordinate: String },
    #[error(
        "a recursive deletion needs a pattern: delete/notes/ for a folder, or delete/* for the \
         whole phext; nothing was changed"
    )]
    NoPattern,
    #[error(
        "{given:?} is a folder or a pattern; nothing was erased. To erase the history of all its \
         scrolls, add recursive=true (-r). For only a scroll with exactly this name, add \
         recursive=false (--no-recursive)"
    )]
    NotOneScroll { given: String },
    #[error("the scroll {given:?} has no version to erase; the folder with its name is unchanged")]
    OnlyFolderHasHistory { given: String },
    #[error("no scroll at or below {from:?}")]
    NoSource { from: String },
    #[error(
        "{from:?} selects both paths and coordinates; nothing was changed. Use {paths:?} for the \
         paths, or {coordinates:?} for the coordinates"
    )]
    Ambiguous { from: String, paths: String, coordinates: String },
    #[error("cannot move or copy {from:?} into itself, to {to:?}; nothing was changed")]
    IntoItself { from: String, to: String },
    #[error(
        "{from:?} would get no valid address at {to:?}: paths must stay paths, and a prefix of \
         coordinates needs as many components as before; nothing was changed"
    )]
    InvalidTarget { from: String, to: String },
    #[error("the target {to:?} exists; nothing was changed. {remedy}")]
    TargetExists { to: String, remedy: &'static str },
    #[error("the links cannot be updated: {reason}. Nothing was changed")]
    LinksNotUpdated { reason: String },
    #[error(
        "{note:?} has links that must change, but this key's scope does not allow writing it; \
         nothing was changed"
    )]
    NoteOutOfScope { note: String },
    #[error("cannot undo this, because {coordinate:?} has changed again since then")]
    ChangedLater { coordinate: String },
    #[error("the operation was cancelled: on request, or because its key or the disk space ended")]
    Cancelled,
    #[error("there is no such operation, or it has ended more than 10 minutes ago")]
    NoOperation,
    /// An error in a later step of a large operation.
    #[error("stopped after changing {scrolls} scrolls. The next step was rejected: {error}")]
    Stopped { scrolls: u64, error: Box<Self> },
    /// Changes after the revision that a client has reached may be missing.
    #[error(
        "changes after this revision may be missing, as it is too old or the tenant was purged or \
         restored: begin again with from=0; the current revision is {revision}"
    )]
    ChangesGone {
        /// The current revision.
        revision: u64,
    },
    /// No such tenant.
    #[error("no tenant {tenant:?}")]
    NoTenant {
        /// The id asked for.
        tenant: String,
    },
    /// No such node.
    #[error("no node {node:?}; `ranch status` lists them")]
    NoNode {
        /// The id or name asked for.
        node: String,
    },
    /// No such shard.
    #[error("no shard {shard}; `ranch status` lists them")]
    NoShard {
        /// The number asked for.
        shard: u32,
    },
    /// No node is in the zone that a tenant should get as its home.
    #[error("home_zone must be the zone of a node: {}", zone_choices(zones))]
    NoZone {
        /// The zones of the nodes.
        zones: Vec<String>,
    },
    /// The current state does not allow the request. A node or the meta group says why.
    #[error("{reason}")]
    NotNow {
        /// Why not.
        reason: String,
    },
    /// The path exists, but not for this method.
    #[error("Method Not Allowed: use {allowed}")]
    MethodNotAllowed {
        /// The methods that it accepts.
        allowed: String,
    },
    /// A precondition does not hold.
    #[error("the scroll is at revision {found}, not the one asked for")]
    Changed {
        /// The current revision; 0 if there is no scroll.
        found: u64,
    },
    /// A write whose base is outdated, and that cannot be merged with the current version.
    #[error("the scroll is at revision {found}, and nothing was merged: {reason}")]
    MergeConflict { found: u64, reason: &'static str },
    /// An idempotency key that was used for another request.
    #[error("this Idempotency-Key was used before for another request")]
    KeyReused,
    /// A tenant id that is taken.
    #[error("the tenant id {tenant:?} is taken")]
    TenantTaken {
        /// The id.
        tenant: String,
    },
    /// An API key that is in use.
    #[error("this key is in use; choose another one, or omit it to generate one")]
    KeyTaken,
    /// An API key that may not return in this way.
    #[error(
        "this key was revoked or replaced, or its tenant was purged; choose another one, or omit \
         it to generate one. Unless it was revoked, `ranch tenant key add ID --tenant-key KEY` \
         makes it valid again"
    )]
    KeyEnded,
    /// A lower quota, while the tenant's shard does not answer.
    #[error(
        "cannot check that this quota has room for the tenant's earlier versions, so nothing was \
         changed: try again, or add --force (force=true)"
    )]
    HistoryUnknown,
    /// The tenant has no such key.
    #[error("the tenant has no key of this name; list them to see their names")]
    NoKey,
    /// A tenant may not create or revoke this key.
    #[error(transparent)]
    ChildKey(#[from] ChildKeyError),
    /// There is no such admin key.
    #[error("there is no admin key with this id; list them to see their ids")]
    NoAdminKey,
    /// A reload, although the router has no tenants file.
    #[error("this router follows no tenants file; start it with --tenants FILE")]
    NoTenantsFile,
    /// The tenants file did not take effect, for this reason.
    #[error("{reason}")]
    TenantsFile {
        /// Why.
        reason: String,
    },
    /// Something exists already, according to the meta group.
    #[error("{reason}")]
    Exists {
        /// The explanation of the meta group.
        reason: String,
    },
    /// The meta group refused a command.
    #[error("{reason}")]
    Refused {
        /// Why.
        reason: String,
    },
    /// Over the tenant's quota.
    #[error("the storage quota of this tenant would be exceeded; nothing was stored")]
    QuotaExceeded,
    #[error(
        "this key has overwritten or deleted as much as the history can keep for an undo; nothing \
         was changed. It can write again when these versions expire. Ask the owner to review its \
         changes, and to allow a larger quota or create another key"
    )]
    UndoFull,
    #[error(
        "this key may not erase history; use the key that the tenant was created with, or one that \
         was created with --erase-history on"
    )]
    CannotErase,
    /// The cluster version is below the oldest one that this binary serves.
    #[error(
        "the cluster is being upgraded from cluster version {at}, and serves requests from version \
         {SERVED_MIN} on; try again later. `ranch status` shows what it waits for"
    )]
    UpgradePending { at: u32 },
    /// The cluster did not execute the request, or the outcome is unknown.
    #[error(transparent)]
    Forward(#[from] ForwardError),
    /// The system has no randomness for a key.
    #[error("cannot generate a random key; try again")]
    NoRandomness,
    #[error("too many connections; try again in a moment")]
    TooManyConnections,
    /// A shard's reply does not match the request.
    #[error("a shard sent an invalid reply; see the log of the router")]
    InvalidReply,
}

impl ApiError {
    /// Attributes this error to the operation at `index` in a batch.
    #[must_use]
    pub fn of_op(self, index: usize) -> Self {
        Self::Op { index, error: Box::new(self) }
    }

    /// Adds to this error that a large operation has already changed some scrolls.
    #[must_use]
    pub fn after_changing(self, scrolls: u64) -> Self {
        if scrolls == 0 { self } else { Self::Stopped { scrolls, error: Box::new(self) } }
    }

    /// Whether this error of an operation fails an atomic batch. Otherwise it is only the result of
    /// that operation.
    pub fn fails_a_batch(&self) -> bool {
        !matches!(self, Self::ChangedSince)
    }

    /// The scroll's current revision, if this error is a failed condition.
    pub fn revision_found(&self) -> u64 {
        if let Self::Changed { found } = self { *found } else { 0 }
    }
}

impl From<BudgetExhausted> for ApiError {
    fn from(error: BudgetExhausted) -> Self {
        Self::Forward(error.into())
    }
}

fn zone_choices(zones: &[String]) -> String {
    if zones.is_empty() {
        return "no node has one; set `zone` in ranch.toml, and restart the nodes".to_owned();
    }
    format!("choose one of {}", zones.join(", "))
}

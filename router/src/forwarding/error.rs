//! The errors that all parts of the HTTP API share: about keys, parameters, bodies, limits and
//! single scrolls. Each part defines its other errors in its own type, which is a [`PartError`].
//!
//! The variants define the messages, which never contain a file path, a key or another tenant.
//! [`table`] has the status, name and field of each error, and [`ApiError::respond`] makes the
//! response.

mod part;
mod render;
mod table;

use ranch_proto::child_key::ChildKeyError;
use ranch_proto::coordinate::CoordinateError;
use ranch_proto::pattern::PatternError;
use ranch_proto::phext::PhextNameError;
use ranch_proto::versions::SERVED_MIN;

pub use part::{Part, PartError};
pub use render::Problem;
pub use table::Row;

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
    /// A new key has an empty or malformed scope.
    #[error("{reason}")]
    BadScope { reason: String },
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
        "the body has the hash {found}, which differs from X-Ranch-Hash; nothing was changed. \
         Send it again"
    )]
    BodyHash { found: String },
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
    /// A scroll over its limit.
    #[error("the scroll is larger than the {limit} bytes a scroll may have")]
    ScrollTooLarge {
        /// Maximum bytes.
        limit: u64,
    },
    /// An append that would make a scroll too large.
    #[error("the scroll would grow larger than a scroll may be; nothing was stored")]
    ScrollFull,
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
    /// No such tenant.
    #[error("no tenant {tenant:?}")]
    NoTenant {
        /// The id asked for.
        tenant: String,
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
    /// An idempotency key that was used for another request.
    #[error("this Idempotency-Key was used before for another request")]
    KeyReused,
    /// A tenant may not create or revoke this key.
    #[error(transparent)]
    ChildKey(#[from] ChildKeyError),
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
    /// An error that one part of the API defines; see [`PartError`].
    #[error(transparent)]
    Part(Part),
}

impl From<BudgetExhausted> for ApiError {
    fn from(error: BudgetExhausted) -> Self {
        Self::Forward(error.into())
    }
}

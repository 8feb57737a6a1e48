//! The table of the shared errors: the status, name and field of each.

use http::StatusCode;
use ranch_proto::child_key::ChildKeyError;
use ranch_proto::phext::PhextNameError;

use crate::forwarding::{ApiError, ForwardError};

/// Status, name in the `type` of a problem document, and the field at fault.
pub type Row = (StatusCode, &'static str, Option<&'static str>);

impl ApiError {
    /// The name of this error, as in the `type` of a problem document.
    pub fn kind(&self) -> &'static str {
        self.row().1
    }

    /// The status, name and field of this error.
    pub fn row(&self) -> Row {
        use StatusCode as S;
        match self {
            Self::Unauthorized => (S::UNAUTHORIZED, "unauthorized", None),
            Self::TenantDisabled => (S::FORBIDDEN, "tenant-disabled", None),
            Self::ReadOnlyKey => (S::FORBIDDEN, "read-only-key", None),
            Self::AdminKeyNeeded => (S::FORBIDDEN, "admin-key-needed", None),
            Self::AdminKeyInPublic => (S::FORBIDDEN, "admin-key-in-public", None),
            Self::MetricsKey => (S::FORBIDDEN, "metrics-key", None),
            Self::TenantNeeded => (S::FORBIDDEN, "tenant-needed", Some("tenant")),
            Self::OtherTenant => (S::FORBIDDEN, "other-tenant", Some("tenant")),
            Self::PhextName(PhextNameError::Traversal) => (S::FORBIDDEN, "phext-path", Some("p")),
            Self::PhextName(PhextNameError::Invalid { .. }) => {
                (S::BAD_REQUEST, "phext-name", Some("p"))
            }
            Self::Coordinate(_) => (S::BAD_REQUEST, "coordinate", Some("c")),
            Self::Pattern(_) => (S::BAD_REQUEST, "pattern", Some("prefix")),
            Self::BadEncoding { .. } => (S::BAD_REQUEST, "encoding", None),
            Self::BadParameter { field, .. } => (S::BAD_REQUEST, "parameter", Some(field)),
            Self::UnknownParameters { .. } => (S::BAD_REQUEST, "unknown-parameter", Some("query")),
            Self::PartOfBody => (S::BAD_REQUEST, "content-range", Some("Content-Range")),
            Self::EncodedBody => {
                (S::UNSUPPORTED_MEDIA_TYPE, "content-encoding", Some("Content-Encoding"))
            }
            // As hyper does for other lists. A 501 would count as a fault of the cluster.
            Self::TransferCoding => {
                (S::BAD_REQUEST, "transfer-encoding", Some("Transfer-Encoding"))
            }
            Self::BadScope { .. } => (S::BAD_REQUEST, "scope", Some("scope")),
            Self::BadJson { .. } => (S::BAD_REQUEST, "json", Some("body")),
            Self::NotUtf8 { .. } => (S::BAD_REQUEST, "not-utf8", Some("s")),
            Self::Delimiter { .. } => (S::BAD_REQUEST, "delimiter", Some("s")),
            Self::IsFile => (S::CONFLICT, "is-file", Some("c")),
            Self::BodyHash { .. } => (S::UNPROCESSABLE_ENTITY, "body-hash", Some("X-Ranch-Hash")),
            Self::DamagedGzip => (S::BAD_REQUEST, "gzip", Some("body")),
            Self::BrokenBody => (S::BAD_REQUEST, "broken-body", Some("body")),
            Self::SlowBody => (S::REQUEST_TIMEOUT, "slow-body", Some("body")),
            Self::BodyTooLarge { .. } => (S::PAYLOAD_TOO_LARGE, "body-too-large", Some("body")),
            Self::TooManyOps { .. } => (S::PAYLOAD_TOO_LARGE, "too-many-ops", Some("ops")),
            Self::ScrollTooLarge { .. } => (S::PAYLOAD_TOO_LARGE, "scroll-too-large", Some("s")),
            Self::ScrollFull => (S::PAYLOAD_TOO_LARGE, "scroll-full", Some("s")),
            Self::NotFound => (S::NOT_FOUND, "not-found", None),
            Self::NoScroll { .. } => (S::NOT_FOUND, "no-scroll", Some("c")),
            Self::NoTenant { .. } => (S::NOT_FOUND, "no-tenant", Some("tenant")),
            Self::NotNow { .. } => (S::CONFLICT, "not-now", None),
            Self::MethodNotAllowed { .. } => (S::METHOD_NOT_ALLOWED, "method", None),
            Self::Changed { .. } => (S::PRECONDITION_FAILED, "changed", Some("If-Match")),
            Self::KeyReused => {
                (S::UNPROCESSABLE_ENTITY, "idempotency-key", Some("Idempotency-Key"))
            }
            Self::ChildKey(error) => child_key_row(*error),
            Self::Refused { .. } => (S::BAD_REQUEST, "refused", None),
            Self::QuotaExceeded => (S::INSUFFICIENT_STORAGE, "quota-exceeded", None),
            Self::UndoFull => (S::INSUFFICIENT_STORAGE, "undo-full", None),
            Self::UpgradePending { .. } => (S::SERVICE_UNAVAILABLE, "upgrade-pending", None),
            Self::Forward(error) => forward_row(*error),
            Self::NoRandomness => (S::SERVICE_UNAVAILABLE, "no-randomness", None),
            Self::TooManyConnections => (S::SERVICE_UNAVAILABLE, "overloaded", None),
            Self::InvalidReply => (S::INTERNAL_SERVER_ERROR, "garbled", None),
            Self::Part(part) => part.0.row(),
        }
    }
}

fn child_key_row(error: ChildKeyError) -> Row {
    use {ChildKeyError as E, StatusCode as S};
    match error {
        E::Version | E::IdTaken => (S::CONFLICT, "not-now", None),
        E::TurnedOff | E::InvalidKey | E::NotManager => (S::FORBIDDEN, "cannot-manage-keys", None),
        E::TooDeep => (S::FORBIDDEN, "cannot-manage-keys", Some("manages_keys")),
        E::CannotErase => (S::FORBIDDEN, "cannot-erase", Some("erases_history")),
        E::ReadOnly => (S::FORBIDDEN, "read-only-key", Some("role")),
        E::OutOfScope { .. } => (S::FORBIDDEN, "out-of-scope", Some("scope")),
        E::ScopeTooLarge => (S::BAD_REQUEST, "scope", Some("scope")),
        E::LabelTaken => (S::CONFLICT, "label-taken", Some("label")),
        E::TooMany { .. } | E::TooManyRevoked => (S::CONFLICT, "too-many-keys", None),
        E::TooOften { .. } | E::HourlyLimit { .. } => (S::TOO_MANY_REQUESTS, "rate-limited", None),
        E::NoDescendant => (S::NOT_FOUND, "no-key", Some("key_id")),
    }
}

fn forward_row(error: ForwardError) -> Row {
    use StatusCode as S;
    match error {
        ForwardError::Unavailable => (S::SERVICE_UNAVAILABLE, "unavailable", None),
        ForwardError::Overloaded => (S::SERVICE_UNAVAILABLE, "overloaded", None),
        ForwardError::TooLittleMemory { .. } => (S::PAYLOAD_TOO_LARGE, "too-little-memory", None),
        ForwardError::OutcomeUnknown => (S::SERVICE_UNAVAILABLE, "outcome-unknown", None),
        ForwardError::Invalid => (S::BAD_REQUEST, "invalid", None),
        ForwardError::OutOfScope => (S::FORBIDDEN, "out-of-scope", None),
        ForwardError::DiskFull { .. } | ForwardError::DiskShareUsed { .. } => {
            (S::INSUFFICIENT_STORAGE, "disk-full", None)
        }
        ForwardError::HistoryDropped => (S::GONE, "version-dropped", Some("at")),
        ForwardError::InvalidReply => (S::INTERNAL_SERVER_ERROR, "garbled", None),
        ForwardError::RateLimited { .. } => (S::TOO_MANY_REQUESTS, "rate-limited", None),
        ForwardError::CallsExhausted { .. } => (S::TOO_MANY_REQUESTS, "calls-exhausted", None),
        ForwardError::TooManyRefusals => (S::TOO_MANY_REQUESTS, "too-many-refusals", None),
    }
}

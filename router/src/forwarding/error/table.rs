//! The table of errors: the status, name and field of each.

use http::StatusCode;
use ranch_proto::child_key::ChildKeyError;
use ranch_proto::phext::PhextNameError;

use crate::forwarding::{ApiError, ForwardError};

/// Status, name in the `type` of a problem document, and the field at fault.
pub(super) type Row = (StatusCode, &'static str, Option<&'static str>);

impl ApiError {
    /// The name of this error, as in the `type` of a problem document.
    pub fn kind(&self) -> &'static str {
        self.row().1
    }

    #[expect(clippy::too_many_lines, reason = "one table with a row for each error")]
    pub(super) fn row(&self) -> Row {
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
            Self::BadSearch { field, .. } => (S::BAD_REQUEST, "search", Some(field)),
            Self::BadScope { .. } => (S::BAD_REQUEST, "scope", Some("scope")),
            Self::BadQuery { .. } => (S::BAD_REQUEST, "query", None),
            Self::BadJson { .. } => (S::BAD_REQUEST, "json", Some("body")),
            Self::NotUtf8 { .. } => (S::BAD_REQUEST, "not-utf8", Some("s")),
            Self::Delimiter { .. } => (S::BAD_REQUEST, "delimiter", Some("s")),
            Self::IsFile => (S::CONFLICT, "is-file", Some("c")),
            Self::FileAtCoordinate => (S::BAD_REQUEST, "file-at-coordinate", Some("c")),
            Self::RangeBeyondEnd { .. } => (S::RANGE_NOT_SATISFIABLE, "range", Some("Range")),
            Self::NoUpload => (S::NOT_FOUND, "no-upload", Some("upload")),
            Self::UploadEnded => (S::CONFLICT, "no-upload", Some("upload")),
            Self::UploadIncomplete { .. } => (S::CONFLICT, "upload-incomplete", Some("upload")),
            Self::UploadSize { .. } => (S::CONFLICT, "upload-size", Some("size")),
            Self::UploadHash { .. } => (S::UNPROCESSABLE_ENTITY, "upload-hash", Some("hash")),
            Self::BodyHash { .. } => (S::UNPROCESSABLE_ENTITY, "body-hash", Some("X-Ranch-Hash")),
            Self::UploadFragmented => (S::CONFLICT, "upload-fragmented", Some("offset")),
            Self::TooManyUploads => (S::INSUFFICIENT_STORAGE, "too-many-uploads", None),
            Self::DamagedGzip => (S::BAD_REQUEST, "gzip", Some("body")),
            Self::BrokenBody => (S::BAD_REQUEST, "broken-body", Some("body")),
            Self::SlowBody => (S::REQUEST_TIMEOUT, "slow-body", Some("body")),
            Self::BodyTooLarge { .. } => (S::PAYLOAD_TOO_LARGE, "body-too-large", Some("body")),
            Self::ListTooLong { .. } => (S::PAYLOAD_TOO_LARGE, "list-too-long", Some("body")),
            Self::TooManyOps { .. } => (S::PAYLOAD_TOO_LARGE, "too-many-ops", Some("ops")),
            Self::BatchReadsTooMuch { .. } => {
                (S::PAYLOAD_TOO_LARGE, "batch-reads-too-much", Some("ops"))
            }
            Self::KeptReadsFull => (S::TOO_MANY_REQUESTS, "kept-reads-full", Some("ops")),
            Self::ChangedSince => (S::CONFLICT, "changed-since", Some("c")),
            Self::Op { error, .. } => error.row_in_a_batch(),
            Self::ScrollTooLarge { .. } => (S::PAYLOAD_TOO_LARGE, "scroll-too-large", Some("s")),
            Self::ScrollFull => (S::PAYLOAD_TOO_LARGE, "scroll-full", Some("s")),
            Self::ExportTooLarge { .. } => (S::PAYLOAD_TOO_LARGE, "export-too-large", Some("p")),
            Self::NotFound => (S::NOT_FOUND, "not-found", None),
            Self::NoScroll { .. } => (S::NOT_FOUND, "no-scroll", Some("c")),
            Self::FutureRevision { field, .. } => (S::BAD_REQUEST, "future-revision", Some(field)),
            Self::NoVersion { .. } => (S::NOT_FOUND, "no-scroll", Some("at")),
            Self::VersionDropped { .. } | Self::TextLost { .. } | Self::PastUnknown { .. } => {
                (S::GONE, "version-dropped", Some("at"))
            }
            Self::NoPattern => (S::BAD_REQUEST, "no-pattern", Some("prefix")),
            Self::NotOneScroll { .. } | Self::OnlyFolderHasHistory { .. } => {
                (S::CONFLICT, "not-one-scroll", Some("recursive"))
            }
            Self::NoSource { .. } => (S::NOT_FOUND, "no-scroll", Some("from")),
            Self::Ambiguous { .. } => (S::CONFLICT, "ambiguous", None),
            Self::IntoItself { .. } => (S::BAD_REQUEST, "into-itself", Some("to")),
            Self::InvalidTarget { .. } => (S::BAD_REQUEST, "invalid-target", Some("to")),
            Self::TargetExists { .. } => (S::CONFLICT, "target-exists", Some("to")),
            Self::LinksNotUpdated { .. } => {
                (S::CONFLICT, "links-not-updated", Some("update_links"))
            }
            Self::NoteOutOfScope { .. } => (S::FORBIDDEN, "out-of-scope", None),
            Self::ChangedLater { .. } => (S::CONFLICT, "changed-later", Some("until")),
            Self::Cancelled => (S::CONFLICT, "cancelled", None),
            Self::NoOperation => (S::NOT_FOUND, "no-operation", Some("id")),
            Self::Stopped { error, .. } => error.row(),
            Self::ChangesGone { .. } => (S::GONE, "changes-gone", Some("from")),
            Self::NoTenant { .. } => (S::NOT_FOUND, "no-tenant", Some("tenant")),
            Self::NoNode { .. } => (S::NOT_FOUND, "no-node", Some("node")),
            Self::NoShard { .. } => (S::NOT_FOUND, "no-shard", Some("shard")),
            Self::NoZone { .. } => (S::BAD_REQUEST, "no-zone", Some("home_zone")),
            Self::NotNow { .. } => (S::CONFLICT, "not-now", None),
            Self::MethodNotAllowed { .. } => (S::METHOD_NOT_ALLOWED, "method", None),
            Self::Changed { .. } => (S::PRECONDITION_FAILED, "changed", Some("If-Match")),
            Self::MergeConflict { .. } => {
                (S::PRECONDITION_FAILED, "merge-conflict", Some("merge_base"))
            }
            Self::KeyReused => {
                (S::UNPROCESSABLE_ENTITY, "idempotency-key", Some("Idempotency-Key"))
            }
            Self::TenantTaken { .. } => (S::CONFLICT, "tenant-taken", Some("tenant_id")),
            Self::KeyTaken | Self::KeyEnded => (S::CONFLICT, "key-taken", Some("key")),
            Self::HistoryUnknown => (S::SERVICE_UNAVAILABLE, "unavailable", None),
            Self::NoKey | Self::NoAdminKey => (S::NOT_FOUND, "no-key", Some("key_id")),
            Self::ChildKey(error) => child_key_row(*error),
            Self::NoTenantsFile => (S::CONFLICT, "no-tenants-file", None),
            Self::TenantsFile { .. } => (S::UNPROCESSABLE_ENTITY, "tenants-file", None),
            Self::Exists { .. } => (S::CONFLICT, "exists", None),
            Self::Refused { .. } => (S::BAD_REQUEST, "refused", None),
            Self::QuotaExceeded => (S::INSUFFICIENT_STORAGE, "quota-exceeded", None),
            Self::UndoFull => (S::INSUFFICIENT_STORAGE, "undo-full", None),
            Self::CannotErase => (S::FORBIDDEN, "cannot-erase", None),
            Self::UpgradePending { .. } => (S::SERVICE_UNAVAILABLE, "upgrade-pending", None),
            Self::Forward(error) => forward_row(*error),
            Self::NoSimilarity { .. } => (S::SERVICE_UNAVAILABLE, "no-similarity", None),
            Self::NoRandomness => (S::SERVICE_UNAVAILABLE, "no-randomness", None),
            Self::TooManyConnections => (S::SERVICE_UNAVAILABLE, "overloaded", None),
            Self::InvalidReply => (S::INTERNAL_SERVER_ERROR, "garbled", None),
        }
    }

    /// The row of an error in one operation. The fields have the names in the JSON of a batch.
    fn row_in_a_batch(&self) -> Row {
        let (status, name, field) = self.row();
        let field = match field {
            Some("s") => Some("text"),
            Some("If-Match") => Some("if_rev"),
            other => other,
        };
        (status, name, field)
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

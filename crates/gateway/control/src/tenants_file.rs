//! The tenants file: tenants and their keys as an operator maintains them, synchronised in both
//! directions.
//!
//! Edits of the file take effect through the meta group ([`apply`]), which only receives hashes of
//! keys. Changes made through the API are written into the file, in its own shape ([`render`]).
//! Only edits change the directory. If the file differs for another reason, for example because it
//! cannot be written or is an old copy, it overrides nothing ([`edits`]). The previous contents of
//! the file are stored in a sidecar file ([`sidecar`]), which routers that share the tenants file
//! also share, and in the records of the meta group.
//!
//! No edit brings back ended access or drops history ([`refusals`]). A file that cannot be parsed
//! changes nothing, and is never written to.

mod apply;
mod edits;
mod namesakes;
mod plan;
mod refusals;
mod render;
mod service;
mod sidecar;
mod sync;

use ranch_api::tenants_file::FileError;
use ranch_router::toolkit::ForwardError;
use serde::Serialize;
use utoipa::ToSchema;

pub use service::TenantsFile;

/// The result of a synchronisation with the file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, ToSchema)]
pub struct Summary {
    /// The file was missing and has been created.
    pub made: bool,
    /// Tenants added.
    pub added: usize,
    /// Tenants whose quota, access or keys were changed.
    pub changed: usize,
    /// Tenants disabled because the file no longer contains them.
    pub disabled: usize,
    /// Tenants that already matched the file.
    pub unchanged: usize,
    /// Changes made through the API have been written into the file.
    pub written_back: bool,
    /// Entries that were rejected, and why.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rejected: Vec<String>,
    /// What was ignored, and why.
    pub warnings: Vec<String>,
    /// The file was not read, because its edits wait for a request.
    #[serde(skip)]
    pub is_deferred: bool,
}

/// Why a tenants file did not take effect. The messages contain no path, because everybody who may
/// request a reload can see them. The path is in the log.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TenantsFileError {
    /// It cannot be read, or created if it is missing.
    #[error("cannot {action} the tenants file: {reason}")]
    Io {
        /// The action that failed.
        action: &'static str,
        /// Why not.
        reason: String,
    },
    /// It has an unknown shape, or contradicts itself.
    #[error("the tenants file changes nothing: {source}")]
    Contents {
        /// The first error in the file.
        source: FileError,
    },
    /// A key of the file belongs to another tenant of the ranch.
    #[error(
        "the tenants file changes nothing: the key given for tenant {tenant:?} is in use for \
         another tenant; give it another"
    )]
    KeyTaken { tenant: String },
    /// It would disable most tenants, as a truncated file does.
    #[error(
        "the tenants file changes nothing: it would disable {disabled} of {tenants} tenants; if \
         that is intended, add \"confirm_removals\": true beside \"tenants\" (in TOML \
         `confirm_removals = true` as the first line), or the element {{\"confirm_removals\": \
         true}} to a file that is a list"
    )]
    TooManyRemovals {
        /// Number of tenants that the file would disable.
        disabled: usize,
        /// Number of tenants that have access now.
        tenants: usize,
    },
    /// The meta group refused a change.
    #[error("tenant {tenant:?} of the tenants file was refused: {reason}")]
    Refused {
        tenant: String,
        /// The reason from the meta group.
        reason: String,
    },
    /// The meta group could not be reached.
    #[error("cannot apply the tenants file: {source}")]
    Forward {
        /// Why not.
        source: ForwardError,
    },
    /// The cluster was not bootstrapped or upgraded in time.
    #[error("cannot apply the tenants file: the ranch was not bootstrapped or upgraded in time")]
    NotBootstrapped,
    /// The file existed before and is missing.
    #[error("the tenants file is missing, so nothing changes; restore it")]
    Missing,
    /// Another router has held the lock on the file for too long.
    #[error("another router has locked the tenants file; it is read again soon")]
    Busy,
}

impl TenantsFileError {
    /// Whether a retry can succeed without a change of the file.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Forward { .. } | Self::NotBootstrapped | Self::Busy | Self::Io { .. })
    }

    fn io(action: &'static str) -> impl FnOnce(std::io::Error) -> Self {
        move |error| Self::Io { action, reason: error.to_string() }
    }
}

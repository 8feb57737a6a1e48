//! The error of a watch that cannot continue.

use http::StatusCode;

use crate::forwarding::{PartError, Row};

/// Changes after the revision that a client has reached may be missing.
#[derive(Debug, thiserror::Error)]
#[error(
    "changes after this revision may be missing, as it is too old or the tenant was purged or \
     restored: begin again with from=0; the current revision is {revision}"
)]
pub struct ChangesGone {
    /// The tenant's current revision.
    pub revision: u64,
}

impl PartError for ChangesGone {
    fn row(&self) -> Row {
        (StatusCode::GONE, "changes-gone", Some("from"))
    }

    fn revision(&self) -> Option<u64> {
        Some(self.revision)
    }
}

//! Reloads the tenants file at once. Allowed for administrators and, as in SQ, for any valid key
//! from the router's own machine.

use http::StatusCode;
use ranch_router::toolkit::ApiError;
use ranch_router::toolkit::describe::{Description, json};
use ranch_router::toolkit::response::{self, Response};

use crate::cluster::monitor::Monitor;
use crate::error::AdminError;
use crate::tenants_file::{Summary, TenantsFileError};

/// Responds with a summary of the changes.
pub async fn respond(monitor: &Monitor) -> Result<Response, ApiError> {
    let file = monitor.tenants_file.as_ref().ok_or(AdminError::NoTenantsFile)?;
    match file.reload().await {
        Ok(summary) => Ok(response::json(StatusCode::OK, &summary)),
        Err(TenantsFileError::Forward { source }) => Err(source.into()),
        Err(error) => Err(AdminError::TenantsFile { reason: error.to_string() }.into()),
    }
}

pub const RELOAD: Description = Description::new(
    "Reload the tenants file",
    &[],
    &[json::<Summary>(200, "A summary of the changes.")],
);

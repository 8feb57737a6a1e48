//! `usage`: the storage of a tenant, and how far back its history is complete.

use http::StatusCode;
use ranch_api::usage::TenantUsage;

use crate::describe::{Description, json};
use crate::forwarding::{ApiError, Call, Caller};
use crate::http::response::{self, Response};
use crate::notes::usage;

pub async fn respond(call: &Call<'_>, caller: &Caller) -> Result<Response, ApiError> {
    Ok(response::json(StatusCode::OK, &usage::read(call, caller).await?))
}

pub const SHOW: Description = Description::new(
    "Show the tenant's storage, and how far back its history is complete",
    &[],
    &[json::<TenantUsage>(200, "The usage.")],
);

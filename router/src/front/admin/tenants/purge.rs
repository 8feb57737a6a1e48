//! Deletes a tenant permanently. The meta group disables it at once. The leader of that group then
//! asks the shard to delete the data and frees the id, even if this router stops.

use http::StatusCode;
use ranch_proto::schema::meta_command::Action;

use super::{State, TenantStatus, propose_for_tenant};
use crate::forwarding::{ApiError, Call};
use crate::http::response::{self, Response};

/// Starts the deletion and waits for its end (200). If it takes longer than a request may, it
/// continues in the background (202).
pub async fn purge(call: &Call<'_>, id: &str) -> Result<Response, ApiError> {
    let action = Action::PurgeTenant(id.to_owned());
    let tenant = propose_for_tenant(call, action, "purge tenant", id).await?;
    let gone = call
        .app
        .wait_for_directory(call.app.options.request_deadline, |directory| {
            directory.tenants.get(id).is_none_or(|now| now.generation != tenant.generation)
        })
        .await;
    let (code, status) = if gone {
        (StatusCode::OK, TenantStatus::Purged)
    } else {
        (StatusCode::ACCEPTED, TenantStatus::Purging)
    };
    Ok(response::json(code, &State { tenant_id: id, status }))
}

//! Clears the mark that a recovery has put on a tenant.

use http::StatusCode;
use ranch_proto::schema::{ClearLoss, meta_command::Action};
use ranch_router::toolkit::describe::{Description, Parameter, json, query};
use ranch_router::toolkit::response::{self, Response};
use ranch_router::toolkit::{ApiError, Call};

use super::{TENANT_ID, propose_for_tenant, show};

/// Clears the mark that `recovered_ms` names, or else the one that this router knows.
pub async fn clear(call: &Call<'_>, id: &str) -> Result<Response, ApiError> {
    let named = call.query.number("recovered_ms")?;
    let action = call.app.tenant(id).map(|tenant| {
        let recovered_ms = named.unwrap_or(tenant.loss.unwrap_or_default().recovered_ms);
        Action::ClearLoss(ClearLoss { id: tenant.id, generation: tenant.generation, recovered_ms })
    });
    let tenant = propose_for_tenant(call, action, "clear loss", id).await?;
    let keys = call.app.directory().read().keys_of(id).count();
    Ok(response::json(StatusCode::OK, &show::tenant_info(&tenant, keys)))
}

const RECOVERED_MS: Parameter = query(
    "recovered_ms",
    r#"{"type":"integer","minimum":0}"#,
    "Clear the mark only if it has this `recovered_ms`.",
);

pub const CLEAR: Description = Description::new(
    "Accept the loss with which a recovery has marked a tenant",
    &[TENANT_ID, RECOVERED_MS],
    &[json::<show::TenantInfo>(200, "The tenant.")],
);

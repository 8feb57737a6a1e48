//! Clears the mark that a recovery has put on a tenant.

use http::StatusCode;
use ranch_proto::schema::{ClearLoss, meta_command::Action};
use ranch_proto::versions::Feature;

use super::{propose_for_tenant, show};
use crate::core::call::Call;
use crate::core::error::ApiError;
use crate::http::response::{self, Response};

/// Clears the mark that `recovered_ms` names, or else the one that this router knows.
pub async fn clear(call: &Call<'_>, id: &str) -> Result<Response, ApiError> {
    let named = call.query.number("recovered_ms")?;
    let mut tenant = call.app.tenant(id).await?;
    let directory = call.app.directory();
    // Below this cluster version, no tenant has a mark, and older nodes would reject the command.
    if directory.read().allows(Feature::LossMarks) {
        let recovered_ms = named.unwrap_or(tenant.loss.unwrap_or_default().recovered_ms);
        let request = ClearLoss { id: id.to_owned(), generation: tenant.generation, recovered_ms };
        tenant = propose_for_tenant(call, Action::ClearLoss(request), "clear loss", id).await?;
    }
    let keys = directory.read().keys_of(id).count();
    Ok(response::json(StatusCode::OK, &show::tenant_info(&tenant, keys)))
}

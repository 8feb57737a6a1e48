//! Restarts the shards that have lost their majority, provided that the meta group still has a
//! majority.

use bytes::Bytes;
use http::StatusCode;
use ranch_api::admin::{RecoverRequest, RecoverResponse};
use ranch_proto::schema::RecoveryRequest;
use ranch_router::toolkit::describe::{Description, json};
use ranch_router::toolkit::response::{self, Response};
use ranch_router::toolkit::{ApiError, Call};

use crate::admin::tenants::{audit, input};
use crate::error::AdminError;

pub async fn respond(call: &Call<'_>, body: &Bytes) -> Result<Response, ApiError> {
    let RecoverRequest { lost: names, dry_run } = input::json(body)?;
    let directory = call.app.directory();
    let find = |name: &String| {
        let id = directory.read().find_any_node(name);
        id.map(|id| id.0).ok_or_else(|| AdminError::NoNode { node: name.clone() })
    };
    let lost = names.iter().map(find).collect::<Result<_, _>>()?;
    if !dry_run {
        call.app.context.note_write();
        audit(call, "recover", &names.join(","));
    }
    let plan = call.app.forward.recover(RecoveryRequest { lost, dry_run }).await?;
    if !plan.refused.is_empty() {
        return Err(ApiError::NotNow { reason: plan.refused });
    }
    let described = RecoverResponse::new(&directory.read(), &plan);
    Ok(response::json(StatusCode::OK, &described))
}

pub const RECOVER: Description = Description::new(
    "Remove lost nodes, and restart the shards without a majority; may lose writes",
    &[],
    &[json::<RecoverResponse>(200, "The plan, and the shards that are restarting.")],
)
.with_json::<RecoverRequest>();

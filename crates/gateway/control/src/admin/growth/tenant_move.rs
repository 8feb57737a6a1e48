//! `admin/tenants/{id}/move`: starts, shows and cancels the move of a tenant.

use std::time::Duration;

use http::StatusCode;
use ranch_api::admin::TenantMoveResponse;
use ranch_placement::LayoutChange;
use ranch_proto::GroupId;
use ranch_proto::schema::{MoveReason, MoveTenant, TenantRecord, meta_command::Action};
use ranch_router::toolkit::describe::{Description, NUMBER, Parameter, Reply, json, query};
use ranch_router::toolkit::response::{self, Response};
use ranch_router::toolkit::{ApiError, Call, date};

use super::{FORCE, check_space, propose};
use crate::admin::tenants::TENANT_ID;
use crate::cluster::tenant_moves;
use crate::error::AdminError;

/// Maximum wait for the progress of a move.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(1);

pub async fn show(call: &Call<'_>, id: &str) -> Result<Response, ApiError> {
    progress(call, &call.app.tenant(id)?).await
}

pub async fn begin(call: &Call<'_>, id: &str) -> Result<Response, ApiError> {
    let tenant = call.app.tenant(id)?;
    propose(call, start(call, &tenant).await, "move tenant", id).await?;
    progress(call, &tenant).await
}

pub async fn cancel(call: &Call<'_>, id: &str) -> Result<Response, ApiError> {
    let tenant = call.app.tenant(id)?;
    propose(call, Action::CancelTenantMove(tenant.id.clone()), "cancel move of tenant", id).await?;
    progress(call, &tenant).await
}

async fn progress(call: &Call<'_>, tenant: &TenantRecord) -> Result<Response, ApiError> {
    let id = tenant.id.as_str();
    let (shard, record) = {
        let directory = call.app.directory().read();
        let shard = directory.tenants.get(id).map_or(tenant.shard, |now| now.shard);
        (shard, directory.tenant_moves.get(id).cloned())
    };
    let mut reports = Vec::new();
    if let Some(mover) = record.as_ref().and_then(|it| call.app.leaders().leader(GroupId(it.from)))
    {
        let status = call.app.node_status(mover, PROGRESS_TIMEOUT).await;
        reports = status.map_or_default(|status| status.tenant_moves);
    }
    let moving = record.map(|it| tenant_moves::of_tenant(&it, reports.iter(), date::now_ms()));
    Ok(response::json(StatusCode::OK, &TenantMoveResponse { tenant: id.to_owned(), shard, moving }))
}

async fn start(call: &Call<'_>, tenant: &TenantRecord) -> Result<Action, ApiError> {
    let malformed = ApiError::BadParameter { field: "shard", expected: "the number of a shard" };
    let to: u32 = call.query.get("shard").and_then(|text| text.parse().ok()).ok_or(malformed)?;
    let is_new = {
        let directory = call.app.directory().read();
        if !directory.shards.contains_key(&GroupId(to)) {
            return Err(AdminError::NoShard { shard: to }.into());
        }
        tenant.shard != to && !directory.tenant_moves.contains_key(&tenant.id)
    };
    // If the tenant is being purged or restored, the meta group explains why it cannot move.
    if is_new && !tenant.purging && !tenant.is_restoring() {
        check_target(call, tenant, GroupId(to)).await?;
    }
    let reason = MoveReason::Manual.into();
    Ok(Action::MoveTenant(MoveTenant { tenant: tenant.id.clone(), to, reason }))
}

/// Checks that a majority of the target responds, and that its nodes have space for the tenant,
/// unless the move is forced.
async fn check_target(
    call: &Call<'_>,
    tenant: &TenantRecord,
    target: GroupId,
) -> Result<(), ApiError> {
    let force = call.query.flag("force")?;
    let usage = call.app.forward.usage(tenant.into(), &tenant.id).await?;
    let survey = call.app.survey_with_moves().await;
    let directory = call.app.directory().read();
    let nodes = directory.nodes_of(target);
    if 2 * nodes.iter().filter(|node| survey.statuses.contains_key(node)).count() <= nodes.len() {
        let reason = format!("most nodes of shard {target} do not answer; see `ranch status`");
        return Err(ApiError::NotNow { reason });
    }
    let moved_tenants = vec![(target, usage.storage_bytes + usage.history_bytes)];
    let change = LayoutChange { moved_tenants, ..LayoutChange::default() };
    if force { Ok(()) } else { check_space(&directory, &survey, &change) }
}

const SHARD: Parameter = query("shard", NUMBER, "The shard to move to. Required.");
const PROGRESS: &[Reply] = &[json::<TenantMoveResponse>(200, "The tenant's shard and its move.")];

pub const BEGIN: Description =
    Description::new("Begin to move a tenant", &[TENANT_ID, SHARD, FORCE], PROGRESS);

pub const SHOW: Description =
    Description::new("Show the progress of a tenant's move", &[TENANT_ID], PROGRESS);

pub const CANCEL: Description =
    Description::new("Cancel the move of a tenant", &[TENANT_ID], PROGRESS);

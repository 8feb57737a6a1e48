//! Deletes a tenant permanently. The meta group disables it at once. The leader of that group then
//! asks the shard to delete the data and frees the id, even if this router stops.
//!
//! A tenant that has changed since its last archive is only disabled, unless the purge is forced.

use std::time::Duration;

use http::StatusCode;
use ranch_proto::RequestId;
use ranch_proto::schema::patch_tenant::Field;
use ranch_proto::schema::{MetaCommand, PatchTenant, TenantRecord, meta_command::Action};
use ranch_proto::versions::Feature;

use super::{State, TenantStatus, change, propose_for_tenant};
use crate::forwarding::auth::confirmations;
use crate::forwarding::{ApiError, App, Call};
use crate::http::response::{self, Response};

/// Time after which no router accepts the writes of a tenant that was disabled (R16).
const DISABLING: Duration = Duration::from_secs(1);

/// Starts the deletion and waits for its end (200). If it takes longer than a request may, it
/// continues in the background (202).
pub async fn purge(call: &Call<'_>, id: &str) -> Result<Response, ApiError> {
    let checked =
        if call.query.flag("force")? { Ok(()) } else { Box::pin(check_archive(call, id)).await };
    let action = checked.map(|()| Action::PurgeTenant(id.to_owned()));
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

/// Disables an archived tenant, so that no write can follow the comparison with its archive.
async fn check_archive(call: &Call<'_>, id: &str) -> Result<(), ApiError> {
    confirmations::confirm(call.app).await?;
    let tenant = call.app.directory().read().tenants.get(id).cloned();
    let Some(tenant) = tenant.filter(|it| it.archived_revision.is_some() && !it.purging) else {
        return Ok(());
    };
    // The idempotency key belongs to the purge itself.
    change::set_enabled(&Call { retry_key: None, ..*call }, id, false).await?;
    tokio::time::sleep(DISABLING).await;
    let usage = call.app.forward.usage((&tenant).into(), id).await?;
    if tenant.archived_revision == Some(usage.revision) {
        return Ok(());
    }
    let reason = format!(
        "tenant {id} has changed since its last archive, so it was only disabled: run `ranch \
         tenant archive {id}`, and purge it again. To discard the changes, add --force"
    );
    Err(ApiError::NotNow { reason })
}

/// Records the revision of a complete archive. A failure does not spoil the archive.
pub(super) async fn record_archive(app: &App, tenant: &TenantRecord, revision: u64) {
    let archived_revision = Some(revision);
    let is_allowed = app.directory().read().allows(Feature::ArchivedRevisions);
    if !is_allowed || tenant.archived_revision == archived_revision {
        return;
    }
    let action = Some(Action::PatchTenant(PatchTenant {
        id: tenant.id.clone(),
        fields: vec![Field::ArchivedRevision.into()],
        values: Some(TenantRecord { archived_revision, ..TenantRecord::default() }),
    }));
    let request_id = RequestId::random_bytes();
    let command = MetaCommand { request_id, action, ..MetaCommand::default() };
    if let Err(error) = app.forward.meta(command).await {
        tracing::warn!(tenant = tenant.id, %error, "cannot record an archive for a later purge");
    }
}

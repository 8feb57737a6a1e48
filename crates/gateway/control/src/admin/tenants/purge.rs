//! Deletes a tenant permanently. The meta group disables it at once. The leader of that group then
//! asks the shard to delete the data and frees the id, even if this router stops.
//!
//! A tenant whose last archive is not known to be saved, or that has changed since, is only
//! disabled, unless the purge is forced. A router cannot know whether a download was saved. So a
//! download records [`UNSAVED_REVISION`] before it begins, and only the client replaces that.

use std::collections::BTreeMap;
use std::time::Duration;

use http::StatusCode;
use ranch_api::admin::UNSAVED_REVISION;
use ranch_proto::schema::patch_tenant::Field;
use ranch_proto::schema::{
    MetaCommand, MetaStatus, PatchTenant, TenantRecord, meta_command::Action,
};
use ranch_proto::{Directory, RequestId};
use ranch_router::toolkit::response::{self, Response};
use ranch_router::toolkit::{ApiError, App, Call, ForwardError, confirmations};

use super::{State, TenantStatus, change, propose_for_tenant};

/// Time after which no router accepts the writes of a tenant that was disabled (R16).
const DISABLING: Duration = Duration::from_secs(1);
/// The setting with the archives that were taken before tenants' records could hold a revision. It
/// is a JSON object with the revision for each [`early_key`].
const EARLY_ARCHIVES: &str = "early-archives";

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
    let Some(tenant) = tenant.filter(|it| !it.purging) else { return Ok(()) };
    let Some(archived) = archived_revision(call.app, &tenant) else { return Ok(()) };
    // The idempotency key belongs to the purge itself.
    change::set_enabled(&Call { retry_key: None, ..*call }, id, false).await?;
    if archived == UNSAVED_REVISION {
        let reason = format!(
            "the last archive of tenant {id} has failed or is not known to be saved, so the tenant \
             was only disabled: run `ranch tenant archive {id}`, and purge it again. If you have \
             saved it in another way, or to discard its data, add --force (force=true)"
        );
        return Err(ApiError::NotNow { reason });
    }
    tokio::time::sleep(DISABLING).await;
    let usage = call.app.forward.usage((&tenant).into(), id).await?;
    if archived == usage.revision {
        return Ok(());
    }
    let reason = format!(
        "tenant {id} has changed since its last archive that is known to be saved, so it was only \
         disabled: run `ranch tenant archive {id}`, and purge it again. If you save it in another \
         way, or to discard the changes, add --force (force=true)"
    );
    Err(ApiError::NotNow { reason })
}

fn archived_revision(app: &App, tenant: &TenantRecord) -> Option<u64> {
    let directory = app.directory().read();
    let recorded = directory.tenants.get(&tenant.id)?.archived_revision;
    recorded.or_else(|| early_archives(&directory).get(&early_key(tenant)).copied())
}

/// Refuses purges until the client confirms an archive. An earlier archive does not count, because
/// this one may overwrite it. A tenant's data must stay available even if this fails.
pub(super) async fn record_attempt(app: &App, tenant: &TenantRecord) {
    if let Err(error) = store_revision(app, tenant, UNSAVED_REVISION).await {
        tracing::warn!(tenant = tenant.id, %error, "cannot record an archive for a purge");
    }
}

/// Lets a purge proceed while the tenant is at this revision.
pub(super) async fn store_revision(
    app: &App,
    tenant: &TenantRecord,
    revision: u64,
) -> Result<(), ForwardError> {
    let values = TenantRecord { archived_revision: Some(revision), ..TenantRecord::default() };
    let action = Some(Action::PatchTenant(PatchTenant {
        id: tenant.id.clone(),
        fields: vec![Field::ArchivedRevision.into()],
        values: Some(values),
    }));
    let request_id = RequestId::random_bytes();
    let command = MetaCommand { request_id, action, ..MetaCommand::default() };
    match app.forward.meta(command).await?.status() {
        MetaStatus::MetaOk => Ok(()),
        _ => Err(ForwardError::Unavailable),
    }
}

/// The value of [`EARLY_ARCHIVES`].
fn early_archives(directory: &Directory) -> BTreeMap<String, u64> {
    let stored = directory.secrets.get(EARLY_ARCHIVES);
    stored.and_then(|it| serde_json::from_slice(&it.value).ok()).unwrap_or_default()
}

/// Identifies a tenant. All tenants from 0.1.0 have generation 0, so only those need their id,
/// which would otherwise outlive a purge.
fn early_key(tenant: &TenantRecord) -> String {
    match tenant.generation {
        0 => format!("0/{}", tenant.id),
        generation => generation.to_string(),
    }
}

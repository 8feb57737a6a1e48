//! Endpoints for tenants, one file for each subject. The meta group decides about changes. The
//! endpoints validate them first, create keys, and wait until this router knows the result.

pub(crate) mod add;
pub(crate) mod archive;
pub(crate) mod change;
pub(crate) mod child_keys;
pub(crate) mod input;
pub(crate) mod keys;
pub(crate) mod list;
pub(crate) mod load;
pub(crate) mod loss;
mod purge;
pub(crate) mod restore;
pub(crate) mod show;
pub(crate) mod usage;

use ranch_proto::key_limit::KeyLimit;
use ranch_proto::schema::{MetaResult, MetaStatus, Record, TenantRecord, record};
use ranch_proto::versions::Feature;
use ranch_router::toolkit::audit::{self, Details};
use ranch_router::toolkit::describe::{Parameter, STRING, argument};
use ranch_router::toolkit::{ApiError, Call, ForwardError};
use serde::Serialize;
use utoipa::ToSchema;

use crate::admin::change::{Change, change_directory};
use crate::error::AdminError;
use crate::tenant_records::check_zone;

pub const TENANT_ID: Parameter = argument("id", STRING, "The tenant's id.");

/// Changes a tenant or its keys. Returns the affected record.
pub(crate) async fn propose(
    call: &Call<'_>,
    change: impl Into<Change<'_>>,
    audit_name: &'static str,
    id: &str,
) -> Result<Record, ApiError> {
    record_of(change_directory(call, change.into(), audit_name, id).await?, id)
}

fn record_of(result: MetaResult, id: &str) -> Result<Record, ApiError> {
    match result.status() {
        MetaStatus::MetaOk => result.record.ok_or(ApiError::InvalidReply),
        MetaStatus::MetaExists => Err(AdminError::Exists { reason: result.reason }.into()),
        MetaStatus::MetaNotFound => Err(ApiError::NoTenant { tenant: id.to_owned() }),
        MetaStatus::MetaInvalid => Err(ApiError::Refused { reason: result.reason }),
        MetaStatus::MetaNotBootstrapped => Err(ForwardError::Unavailable.into()),
        MetaStatus::MetaUnspecified | MetaStatus::MetaKeyReused => Err(ApiError::InvalidReply),
    }
}

/// As [`propose`], for changes of the record of a tenant.
async fn propose_for_tenant(
    call: &Call<'_>,
    change: impl Into<Change<'_>>,
    audit_name: &'static str,
    id: &str,
) -> Result<TenantRecord, ApiError> {
    match propose(call, change, audit_name, id).await?.entity {
        Some(record::Entity::Tenant(tenant)) => Ok(tenant),
        _ => Err(ApiError::InvalidReply),
    }
}

/// Logs an action of an administrator that does not change the directory.
pub(crate) fn audit(call: &Call<'_>, audit_name: &'static str, tenant: &str) {
    audit::change(call, audit_name, tenant, &Details::default());
}

/// Whether the cluster version stores limits on child keys. Refuses other limits than the defaults
/// if it does not.
fn check_key_limits(call: &Call<'_>, tenant: &TenantRecord) -> Result<bool, ApiError> {
    let is_stored = call.app.directory().read().allows(Feature::KeyLimits);
    match KeyLimit::ALL.into_iter().find(|it| !is_stored && it.of(tenant) != it.default()) {
        None => Ok(is_stored),
        Some(limit) => {
            let (name, version) = (limit.name(), Feature::KeyLimits.since());
            let reason =
                format!("{name} needs cluster version {version}; finish the upgrade first");
            Err(ApiError::NotNow { reason })
        }
    }
}

/// Refuses a home zone that a tenant cannot get.
fn check_home_zone(call: &Call<'_>, zone: &str) -> Result<(), ApiError> {
    check_zone(&call.app.directory().read(), zone)
}

#[derive(Clone, Copy, Debug, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum TenantStatus {
    Active,
    Disabled,
    Restoring,
    Purging,
    Purged,
}

impl std::fmt::Display for TenantStatus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.serialize(f)
    }
}

/// The response to a change of a tenant's status.
#[derive(Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct State<'a> {
    tenant_id: &'a str,
    status: TenantStatus,
}

fn status(tenant: &TenantRecord) -> TenantStatus {
    match (tenant.purging, tenant.enabled) {
        (true, _) => TenantStatus::Purging,
        (false, true) => TenantStatus::Active,
        (false, false) if tenant.is_restoring() => TenantStatus::Restoring,
        (false, false) => TenantStatus::Disabled,
    }
}

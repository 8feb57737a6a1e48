//! The audit log: who changed the directory or used the data of a tenant as an administrator, and
//! from where. Keys appear as their ids, and fields without their values.

use std::net::IpAddr;

use http::HeaderMap;
use ranch_proto::hex;
use ranch_proto::schema::{KeyRecord, MetaResult, meta_command::Action, record::Entity};

use crate::forwarding::Call;
use crate::forwarding::auth;

/// The log target of these lines.
const TARGET: &str = "audit";

/// The details of a change, besides its tenant.
#[derive(Debug, Default)]
pub struct Details {
    key_id: Option<String>,
    fields: Option<String>,
    certificate: Option<String>,
    descendants: Option<String>,
    successor: Option<String>,
}

impl Details {
    pub fn of(action: &Action) -> Self {
        let key = |key_id| Self { key_id: Some(key_id), ..Self::default() };
        match action {
            Action::AddKey(added) | Action::AddChildKey(added) => key(added.key_id.clone()),
            Action::RemoveKey(removed) => key(removed.key_id.clone()),
            Action::ReplaceKey(replaced) => {
                Self { successor: Some(replaced.successor.clone()), ..key(replaced.key_id.clone()) }
            }
            Action::RevokeDescendant(revoked) => key(revoked.key_id.clone()),
            Action::AddTenant(put) | Action::SetTenant(put) => {
                key(put.keys.iter().map(|key| key.key_id.as_str()).collect::<Vec<_>>().join(","))
            }
            Action::PatchTenant(patch) => {
                let fields: Vec<_> = patch.fields().map(|field| field.as_str_name()).collect();
                Self { fields: Some(fields.join(",").to_lowercase()), ..Self::default() }
            }
            Action::ChangeCluster(change) => {
                let name = |is_off| if is_off { "child_keys=off" } else { "child_keys=on" };
                let fields = change.forbids_child_keys.map(|is_off| name(is_off).to_owned());
                Self { fields, ..Self::default() }
            }
            Action::RevokeCertificate(id) => {
                Self { certificate: Some(hex::encode(id)), ..Self::default() }
            }
            _ => Self::default(),
        }
    }

    /// Adds the ids of the keys that have ended with the revoked one.
    #[must_use]
    pub fn with_descendants(self, ids: &[String]) -> Self {
        Self { descendants: (!ids.is_empty()).then(|| ids.join(",")), ..self }
    }

    /// The details of a repeated change. Each attempt draws new key ids, so only the first one's
    /// result or `secret` names the key.
    #[must_use]
    pub fn repeated(self, call: &Call<'_>, result: &MetaResult, secret: Option<&str>) -> Self {
        let directory = call.app.directory().read();
        let key = match result.record.as_ref().and_then(|record| record.entity.as_ref()) {
            Some(Entity::Key(key) | Entity::Grant(key)) => Some(key),
            _ => secret.and_then(|secret| directory.find_key(secret)),
        };
        Self { key_id: key.map(|key| key.key_id.clone()), ..self }
    }
}

/// Logs an action of the administrator or tenant who made a request.
pub fn change(call: &Call<'_>, action: &str, tenant: &str, details: &Details) {
    if let Some(by_key) = tenant_key(call) {
        tracing::info!(
            target: TARGET,
            by_key,
            address = call.address.map(tracing::field::display),
            forwarded_for = forwarded_for(call.headers).map(tracing::field::display),
            action,
            tenant,
            key_id = details.key_id.as_deref(),
            descendants = details.descendants.as_deref(),
            "a tenant's change"
        );
        return;
    }
    tracing::info!(
        target: TARGET,
        admin = admin(call).as_str(),
        address = call.address.map(tracing::field::display),
        forwarded_for = forwarded_for(call.headers).map(tracing::field::display),
        action,
        tenant,
        key_id = details.key_id.as_deref(),
        fields = details.fields.as_deref(),
        certificate = details.certificate.as_deref(),
        descendants = details.descendants.as_deref(),
        successor = details.successor.as_deref(),
        "an administrator's change"
    );
}

/// Logs a request that an administrator makes to an endpoint of a tenant.
pub fn act_for_tenant(call: &Call<'_>, tenant: &str, endpoint: &str) {
    tracing::info!(
        target: TARGET,
        admin = admin(call).as_str(),
        address = call.address.map(tracing::field::display),
        forwarded_for = forwarded_for(call.headers).map(tracing::field::display),
        action = "act for tenant",
        tenant,
        method = call.method.as_str(),
        endpoint,
        "an administrator's request for a tenant"
    );
}

/// Logs that a request for OAuth has added or ended a grant.
pub fn grant(call: &Call<'_>, action: &str, key: &KeyRecord) {
    tracing::info!(
        target: TARGET,
        address = call.address.map(tracing::field::display),
        forwarded_for = forwarded_for(call.headers).map(tracing::field::display),
        action,
        tenant = key.tenant,
        key_id = key.key_id,
        label = key.label,
        "a change through OAuth"
    );
}

pub fn change_by_file(action: &str, tenant: &str, details: &Details) {
    tracing::info!(
        target: TARGET,
        admin = "tenants file",
        action,
        tenant,
        key_id = details.key_id.as_deref(),
        fields = details.fields.as_deref(),
        descendants = details.descendants.as_deref(),
        "a change by the tenants file"
    );
}

/// The id of the key in a request that has no admin key. It may have just been revoked.
fn tenant_key(call: &Call<'_>) -> Option<String> {
    let directory = call.app.directory().read();
    if auth::admin_key_name(&directory, call.headers).is_some() {
        return None;
    }
    let keys = auth::presented_keys(call.headers);
    let records = keys.filter_map(|key| directory.key_by_hash(&directory.hash_key(key)?));
    records.min_by_key(|record| record.revoked).map(|record| record.key_id.clone())
}

fn admin(call: &Call<'_>) -> String {
    let name = auth::admin_key_name(&call.app.directory().read(), call.headers);
    name.unwrap_or_else(|| "unknown".to_owned())
}

/// The client's address according to the last proxy. Without a proxy, a client can forge it.
pub fn forwarded_for(headers: &HeaderMap) -> Option<IpAddr> {
    let last = headers.get_all("x-forwarded-for").iter().next_back()?;
    last.to_str().ok()?.rsplit(',').next()?.trim().parse().ok()
}

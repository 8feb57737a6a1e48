//! Changes of a tenant: fields by PATCH, access by DELETE and restore. Only the given fields
//! change, so concurrent changes of other fields are kept.

use bytes::Bytes;
use http::StatusCode;
use ranch_api::admin::ProfileName;
use ranch_api::keys::ScopeRule;
use ranch_platform::plural::counted;
use ranch_proto::key_limit::KeyLimit;
use ranch_proto::schema::patch_tenant::Field;
use ranch_proto::schema::{self, PatchTenant, TenantRecord, meta_command::Action};
use ranch_router::toolkit::describe::{Description, FLAG, Parameter, json, query};
use ranch_router::toolkit::response::{self, Response};
use ranch_router::toolkit::{ApiError, Call, exclusions};
use serde::Deserialize;
use utoipa::ToSchema;

use super::input::{self, PatchField};
use super::{
    State, TENANT_ID, check_home_zone, check_key_limits, propose_for_tenant, purge, show, status,
};
use crate::error::AdminError;
use crate::tenant_records::{QuotaRisk, check_quota};

/// Body of PATCH. An absent field stays as it is; null clears it or lifts a limit.
#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
struct Changes {
    #[schema(value_type = Option<f64>, minimum = 0)]
    quota_mb: PatchField<f64>,
    #[schema(value_type = Option<f64>, exclusive_minimum = 0)]
    rate_per_s: PatchField<f64>,
    #[schema(value_type = Option<u64>)]
    calls_per_day: PatchField<u64>,
    /// Child keys that the tenant may create in an hour; 100 by default.
    #[schema(value_type = Option<u64>, minimum = 1, maximum = 3000)]
    child_keys_per_hour: PatchField<u64>,
    /// Child keys that may be valid at the same time; 100 by default.
    #[schema(value_type = Option<u64>, minimum = 1, maximum = 1000)]
    child_keys_max: PatchField<u64>,
    #[schema(value_type = Option<u64>, minimum = 1, maximum = 1000)]
    weight: PatchField<u64>,
    #[schema(value_type = Option<String>)]
    language: PatchField<String>,
    /// The zone from which the tenant's shard is led.
    #[schema(value_type = Option<String>)]
    home_zone: PatchField<String>,
    /// Search by meaning: whether nodes send texts and queries to the model of `[embeddings]`.
    #[schema(value_type = Option<bool>)]
    embeddings: PatchField<bool>,
    /// Adds rules for scrolls that the model never gets.
    embeddings_exclude: Vec<ScopeRule>,
    /// Removes such rules.
    embeddings_include: Vec<ScopeRule>,
    /// Seconds for which earlier versions are kept.
    #[schema(value_type = Option<u64>)]
    history_s: PatchField<u64>,
    #[schema(value_type = Option<ProfileName>)]
    profile: PatchField<ProfileName>,
    #[schema(value_type = bool)]
    enabled: PatchField<bool>,
    #[schema(value_type = Option<String>)]
    admin_email: PatchField<String>,
}

/// Changes the given fields.
pub async fn patch(call: &Call<'_>, id: &str, body: &Bytes) -> Result<Response, ApiError> {
    let mut action = action(call, id, input::json(body)?);
    let quota = match &action {
        Ok(Action::PatchTenant(PatchTenant { values: Some(values), .. })) => values.quota_bytes,
        _ => None,
    };
    if !call.query.flag("force")?
        && let Some(quota) = quota
        && let Err(risk) = check_quota(&call.app.forward, id, quota).await
    {
        action = Err(match risk {
            QuotaRisk::Unknown => AdminError::HistoryUnknown.into(),
            QuotaRisk::Drops { bytes } => ApiError::NotNow {
                reason: format!(
                    "this quota has no room for {} of earlier versions, which the next write of \
                     tenant {id} would drop, so nothing was changed: check the number, or add \
                     --force (force=true)",
                    counted(bytes, "byte")
                ),
            },
        });
    }
    let tenant = propose_for_tenant(call, action, "change tenant", id).await?;
    let keys = call.app.directory().read().keys_of(id).count();
    Ok(response::json(StatusCode::OK, &show::tenant_info(&tenant, keys)))
}

fn action(call: &Call<'_>, id: &str, changes: Changes) -> Result<Action, ApiError> {
    if let PatchField::Value(zone) = &changes.home_zone {
        check_home_zone(call, zone)?;
    }
    let exclusions = changed_exclusions(call, id, &changes)?;
    let mut patch = changes.patch(id)?;
    if !check_key_limits(call, patch.values.get_or_insert_default())? {
        patch.fields.retain(|field| KeyLimit::ALL.iter().all(|it| *field != i32::from(it.field())));
    }
    if has_entry(call, id) {
        // A restored tenant without this mark would get its entry's settings again.
        patch.fields.retain(|field| *field != i32::from(Field::FromFile));
    }
    if let Some((field, rules)) = exclusions {
        let values = patch.values.get_or_insert_default();
        values.embeddings_exclude = rules;
        patch.fields.push(field.into());
    }
    Ok(Action::PatchTenant(patch))
}

/// Whether the latest tenants file lists a tenant.
fn has_entry(call: &Call<'_>, id: &str) -> bool {
    let directory = call.app.directory().read();
    let latest = directory.file_entries.get(id).and_then(|entry| entry.states.last());
    latest.is_some_and(|state| state.listed)
}

/// The change that adds or removes rules for scrolls that the model never gets. A patch never
/// replaces the list, because that could remove the rule of a concurrent patch.
fn changed_exclusions(
    call: &Call<'_>,
    id: &str,
    changes: &Changes,
) -> Result<Option<(Field, Vec<schema::ScopeRule>)>, ApiError> {
    let (added, removed) = (&changes.embeddings_exclude, &changes.embeddings_include);
    if added.is_empty() && removed.is_empty() {
        return Ok(None);
    }
    let known = call.app.tenant(id)?.embeddings_exclude;
    if removed.is_empty() {
        let rules = exclusions::parse("embeddings_exclude", added)?;
        exclusions::check_count(
            rules.iter().filter(|it| !known.contains(it)).count() + known.len(),
        )?;
        return Ok(Some((Field::AddExclusions, rules)));
    }
    let field = "embeddings_include";
    let rules = exclusions::parse(field, removed)?;
    if !added.is_empty() || !rules.iter().all(|rule| known.contains(rule)) {
        let expected = "a list of rules that the tenant has, without `embeddings_exclude`";
        return Err(ApiError::BadParameter { field, expected });
    }
    Ok(Some((Field::RemoveExclusions, rules)))
}

/// Disables a tenant, or with `purge` deletes it.
pub async fn delete(call: &Call<'_>, id: &str) -> Result<Response, ApiError> {
    if call.query.flag("purge")? {
        purge::purge(call, id).await
    } else {
        set_enabled(call, id, false).await
    }
}

/// Enables or disables a tenant. Its data and keys stay as they are.
pub async fn set_enabled(call: &Call<'_>, id: &str, enabled: bool) -> Result<Response, ApiError> {
    let audit_name = if enabled { "restore tenant" } else { "disable tenant" };
    let changes = Changes { enabled: PatchField::Value(enabled), ..Changes::default() };
    let action = action(call, id, changes)?;
    let tenant = propose_for_tenant(call, action, audit_name, id).await?;
    Ok(response::json(StatusCode::OK, &State { tenant_id: id, status: status(&tenant) }))
}

impl Changes {
    fn patch(self, id: &str) -> Result<PatchTenant, ApiError> {
        let mut values = TenantRecord::default();
        let mut fields = Vec::new();
        if self.quota_mb.is_present() {
            values.quota_bytes = self.quota_mb.value().map(input::quota_bytes).transpose()?;
            fields.push(Field::QuotaBytes);
        }
        if self.rate_per_s.is_present() {
            values.rate_per_s = self.rate_per_s.value().map(input::rate).transpose()?;
            fields.push(Field::RatePerS);
        }
        if self.calls_per_day.is_present() {
            values.calls_per_day = self.calls_per_day.value();
            fields.push(Field::CallsPerDay);
        }
        for (limit, given) in
            KeyLimit::ALL.into_iter().zip([self.child_keys_per_hour, self.child_keys_max])
        {
            if given.is_present() {
                limit.set(&mut values, input::key_limit(limit, given.value())?);
                fields.push(limit.field());
            }
        }
        if self.weight.is_present() {
            values.weight = input::weight(self.weight.value())?;
            fields.push(Field::Weight);
        }
        if self.history_s.is_present() {
            values.history_s = input::history_s(self.history_s.value())?;
            fields.push(Field::History);
        }
        if self.language.is_present() {
            values.language = input::language(self.language.value().as_deref())?;
            fields.push(Field::Language);
        }
        if self.home_zone.is_present() {
            values.home_zone = self.home_zone.value().unwrap_or_default();
            fields.push(Field::HomeZone);
        }
        if self.embeddings.is_present() {
            values.embeddings = self.embeddings.value().unwrap_or_default();
            fields.push(Field::Embeddings);
        }
        if self.profile.is_present() {
            values.set_profile(self.profile.value().unwrap_or(ProfileName::Sq).into());
            fields.push(Field::Profile);
        }
        if self.admin_email.is_present() {
            values.admin_email = self.admin_email.value().unwrap_or_default();
            fields.push(Field::AdminEmail);
        }
        if self.enabled.is_present() {
            let not_null =
                ApiError::BadParameter { field: "enabled", expected: "true or false, not null" };
            values.enabled = self.enabled.value().ok_or(not_null)?;
            fields.push(Field::Enabled);
            if values.enabled {
                // Also clear the mark that a tenants file has disabled the tenant by omitting it.
                fields.push(Field::FromFile);
            }
        }
        let fields = fields.into_iter().map(i32::from).collect();
        Ok(PatchTenant { id: id.to_owned(), fields, values: Some(values) })
    }
}

const PURGE: Parameter = query("purge", FLAG, "Delete the tenant and all its data permanently.");
const FORCE: Parameter =
    query("force", FLAG, "Purge the tenant even if its last archive has failed or is outdated.");

pub const PATCH: Description = Description::new(
    "Change the given fields",
    &[TENANT_ID, query("force", FLAG, "Lower the quota even if earlier versions no longer fit.")],
    &[json::<show::TenantInfo>(200, "The tenant.")],
)
.with_json::<Changes>();

pub const DELETE: Description = Description::new(
    "Disable a tenant, or delete it permanently",
    &[TENANT_ID, PURGE, FORCE],
    &[
        json::<State<'_>>(200, "Disabled, or deleted with `purge`."),
        json::<State<'_>>(202, "The deletion continues in the background."),
    ],
);

pub const ENABLE: Description =
    Description::new("Enable a tenant", &[TENANT_ID], &[json::<State<'_>>(200, "Enabled.")]);

#[cfg(test)]
mod tests {
    use super::*;

    fn patch(text: &str) -> Result<PatchTenant, String> {
        let changes: Changes = input::json(text.as_bytes()).map_err(|error| error.to_string())?;
        changes.patch("will").map_err(|error| error.to_string())
    }

    #[test]
    fn changes_only_given_fields_and_null_clears() {
        assert!(patch("{}").unwrap().fields.is_empty());
        let quota = patch(r#"{"quota_mb":0.5}"#).unwrap();
        assert_eq!(quota.fields, [i32::from(Field::QuotaBytes)]);
        assert_eq!(quota.values.unwrap().quota_bytes, Some(524_288));
        let cleared = patch(r#"{"quota_mb":null,"rate_per_s":null,"admin_email":null}"#).unwrap();
        assert_eq!(cleared.fields.len(), 3);
        assert_eq!(cleared.values, Some(TenantRecord::default()));
    }

    #[test]
    fn errors_name_the_field() {
        for (text, expected) in [
            (r#"{"quota":1}"#, "unknown field `quota`"),
            (r#"{"tenant_id":"other"}"#, "unknown field `tenant_id`"),
            (r#"{"enabled":null}"#, "enabled must be true or false"),
            (r#"{"rate_per_s":-1}"#, "rate_per_s must be"),
            (r#"{"profile":"other"}"#, "wrong type"),
            ("[1]", "an object {…} is expected"),
        ] {
            let message = patch(text).unwrap_err();
            assert!(message.contains(expected), "{text}: {message}");
        }
    }
}

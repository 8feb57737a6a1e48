//! Creates a tenant and its first key.

use bytes::Bytes;
use http::StatusCode;
use ranch_api::admin::{NewTenant, ProfileName};
use ranch_proto::api_key::Secret;
use ranch_proto::ended_keys::KeySource;
use ranch_proto::ids::{RESERVED_TENANT_ID, is_tenant_id};
use ranch_proto::key_limit::KeyLimit;
use ranch_proto::schema::{PutTenant, Role, TenantRecord, meta_command::Action};
use ranch_router::toolkit::describe::{Description, json};
use ranch_router::toolkit::response::{self, Response};
use ranch_router::toolkit::{ApiError, Call, date, exclusions};
use serde::Serialize;
use utoipa::ToSchema;

use super::{
    TenantStatus, check_home_zone, check_key_limits, input, keys, propose_for_tenant, status,
};
use crate::admin::change::Change;
use crate::error::AdminError;
use crate::tenant_records::data_dir;

#[derive(Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct AddResponse<'a> {
    tenant_id: &'a str,
    api_key: &'a str,
    data_dir: String,
    status: TenantStatus,
}

pub async fn add(call: &Call<'_>, body: &Bytes) -> Result<Response, ApiError> {
    let new: NewTenant = input::json(body)?;
    let id = new.tenant_id.clone();
    let mut secret = keys::secret(new.key.as_deref())?;
    let change = Change::with_secret(action(call, new, &secret), &mut secret);
    let tenant = propose_for_tenant(call, change, "add tenant", &id).await?;
    let (data_dir, status) = (data_dir(&tenant), status(&tenant));
    let added = AddResponse { tenant_id: &id, api_key: secret.expose(), data_dir, status };
    Ok(response::json(StatusCode::CREATED, &added))
}

fn action(call: &Call<'_>, new: NewTenant, secret: &Secret) -> Result<Action, ApiError> {
    if let Some(zone) = &new.home_zone {
        check_home_zone(call, zone)?;
    }
    let excluded = exclusions::parse("embeddings_exclude", &new.embeddings_exclude)?;
    let tenant = TenantRecord { embeddings_exclude: excluded, ..record_of(new)? };
    check_key_limits(call, &tenant)?;
    if call.app.tenant(&tenant.id).is_ok() {
        return Err(AdminError::TenantTaken { tenant: tenant.id }.into());
    }
    if tenant.id == RESERVED_TENANT_ID {
        let expected = "another id than add, which is part of this request's path";
        return Err(ApiError::BadParameter { field: "tenant_id", expected });
    }
    let keys = vec![keys::new_key(call, &tenant.id, secret, Role::ReadWrite)?];
    keys::check_return(call, secret, KeySource::Listing)?;
    Ok(Action::AddTenant(PutTenant { tenant: Some(tenant), keys, ..PutTenant::default() }))
}

fn record_of(new: NewTenant) -> Result<TenantRecord, ApiError> {
    if !is_tenant_id(&new.tenant_id) {
        return Err(ApiError::BadParameter {
            field: "tenant_id",
            expected: "1 to 63 of a-z, 0-9, _ and -, beginning with a letter or digit",
        });
    }
    let mut record = TenantRecord {
        id: new.tenant_id,
        quota_bytes: new.quota_mb.map(input::quota_bytes).transpose()?,
        enabled: true,
        admin_email: new.admin_email.unwrap_or_default(),
        rate_per_s: new.rate_per_s.map(input::rate).transpose()?,
        calls_per_day: new.calls_per_day,
        weight: input::weight(new.weight)?,
        history_s: input::history_s(new.history_s)?,
        language: input::language(new.language.as_deref())?,
        home_zone: new.home_zone.unwrap_or_default(),
        created_ms: date::now_ms(),
        ..TenantRecord::default()
    };
    for (limit, value) in
        KeyLimit::ALL.into_iter().zip([new.child_keys_per_hour, new.child_keys_max])
    {
        limit.set(&mut record, input::key_limit(limit, value)?);
    }
    record.set_profile(new.profile.unwrap_or(ProfileName::Sq).into());
    Ok(record)
}

pub const ADD: Description = Description::new(
    "Create a tenant and a key",
    &[],
    &[json::<AddResponse<'_>>(201, "The tenant and its key.")],
)
.with_json::<NewTenant>();

#[cfg(test)]
mod tests {
    use super::*;
    use ranch_proto::schema::Profile;

    fn parse(text: &str) -> Result<TenantRecord, String> {
        let new: NewTenant = input::json(text.as_bytes()).map_err(|error| error.to_string())?;
        record_of(new).map_err(|error| error.to_string())
    }

    #[test]
    fn parses_all_fields() {
        let tenant = parse(
            r#"{"tenant_id":"will","quota_mb":0.5,"admin_email":"w@example.org","key":null,
                "rate_per_s":10,"calls_per_day":null,"profile":"memory"}"#,
        )
        .unwrap();
        assert_eq!(tenant.quota_bytes, Some(524_288));
        assert_eq!(tenant.profile(), Profile::Memory);
        assert!(tenant.enabled && tenant.calls_per_day.is_none());
        assert_eq!(parse(r#"{"tenant_id":"a"}"#).unwrap().quota_bytes, None);
    }

    #[test]
    fn errors_name_the_field_and_hide_the_value() {
        for (text, expected) in [
            (r#"{"tenant_id":"Will"}"#, "tenant_id must be"),
            (r#"{"tenant_id":"a","quota_mb":-1}"#, "quota_mb must be"),
            (r#"{"tenant_id":"a","quota_mb":1e300}"#, "quota_mb must be"),
            (r#"{"tenant_id":"a","rate_per_s":0}"#, "rate_per_s must be"),
            (r#"{"tenant_id":"a","quota":1}"#, "unknown field `quota`"),
            ("{}", "missing field `tenant_id`"),
            ("", "missing field `tenant_id`"),
            ("{", "it ends too early"),
            ("[", "an object {…} is expected"),
            (r#"["a"]"#, "an object {…} is expected"),
            (r#"{"tenant_id":"a","calls_per_day":"pmb-v1-secret"}"#, "a value of the wrong type"),
        ] {
            let message = parse(text).unwrap_err();
            assert!(message.contains(expected), "{text}: {message}");
            assert!(!message.contains("secret"), "{message}");
        }
    }
}

//! Reads and changes [secret settings](ranch_proto::secret_setting).

use bytes::Bytes;
use http::StatusCode;
use ranch_api::admin::{SecretChange, SecretRevision, SecretValue};
use ranch_proto::join_secret;
use ranch_proto::schema::{SetSecret, meta_command::Action, record::Entity};
use ranch_proto::secret_setting::{HTTPS_CA_SETTING, is_valid_name};
use ranch_router::toolkit::describe::{
    Description, FLAG, Parameter, STRING, argument, json, query,
};
use ranch_router::toolkit::response::{self, Response};
use ranch_router::toolkit::{ApiError, Call};

use super::lifecycle::propose;
use crate::admin::tenants::audit;

pub async fn show(call: &Call<'_>, name: &str) -> Result<Response, ApiError> {
    check_name(name)?;
    if !call.query.flag("stale")? {
        call.app.catch_up().await?;
    }
    let setting = call.app.directory().read().secrets.get(name).cloned().unwrap_or_default();
    audit(call, "read secret setting", name);
    let mut value = String::from_utf8_lossy(&setting.value).into_owned();
    if name == HTTPS_CA_SETTING && !value.is_empty() {
        // Its private key would outlast the revocation of the admin key that has read it.
        let ca: serde_json::Value = serde_json::from_str(&value).unwrap_or_default();
        value = serde_json::json!({"cert": ca["cert"], "links": ca["links"]}).to_string();
    }
    if name == join_secret::SETTING && value != join_secret::ENDED {
        // So would the join secret.
        value.clear();
    }
    Ok(response::json(StatusCode::OK, &SecretValue { value, revision: setting.revision }))
}

pub async fn change(call: &Call<'_>, name: &str, body: &[u8]) -> Result<Response, ApiError> {
    check_name(name)?;
    let SecretChange { value, if_revision } = parse(body)?;
    let revision = set(call, name, value.into(), if_revision).await?;
    Ok(response::json(StatusCode::OK, &SecretRevision { revision }))
}

/// Parses JSON that contains a secret. The parser's own errors can quote a value.
pub fn parse<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    serde_json::from_slice(body).map_err(|error| {
        let (line, column) = (error.line(), error.column());
        let detail = format!("a member is missing, unknown or malformed at {line}:{column}");
        ApiError::BadJson { detail }
    })
}

/// Changes a setting for an administrator, and returns its revision. An empty value removes it.
pub async fn set(
    call: &Call<'_>,
    name: &str,
    value: Bytes,
    if_revision: Option<u64>,
) -> Result<u64, ApiError> {
    let action = Action::SetSecret(SetSecret { name: name.to_owned(), value, if_revision });
    match propose(call, action, "change secret setting", name).await? {
        Entity::Secret(setting) => Ok(setting.revision),
        _ => Err(ApiError::InvalidReply),
    }
}

fn check_name(name: &str) -> Result<(), ApiError> {
    let expected = "up to 64 characters from a-z, 0-9, '.', '-' and '_'";
    is_valid_name(name).then_some(()).ok_or(ApiError::BadParameter { field: "name", expected })
}

const NAME: Parameter = argument("name", STRING, "The setting's name.");

pub const SHOW: Description = Description::new(
    "Read a secret setting",
    &[NAME, query("stale", FLAG, "Use this router's copy, which needs no majority.")],
    &[json::<SecretValue>(200, "The value.")],
);

pub const CHANGE: Description = Description::new(
    "Change or remove a secret setting",
    &[NAME],
    &[json::<SecretRevision>(200, "The new state.")],
)
.with_json::<SecretChange>();

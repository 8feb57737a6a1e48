//! Validates JSON bodies from administrators. No message quotes a value, because it may be a key.

use ranch_api::MB;
use ranch_proto::history_retention::{HISTORY_S_DEFAULT, HISTORY_S_MAX};
use ranch_proto::key_limit::KeyLimit;
use ranch_proto::tenant_load::WEIGHT_MAX;
use ranch_router::toolkit::{ApiError, SearchError};
use ranch_search::Language;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};

/// Parses a JSON body. An empty one is an object without fields.
pub(crate) fn json<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    let body = if body.is_empty() { b"{}" } else { body };
    // serde would also accept an array of values without names.
    if body.trim_ascii_start().first() != Some(&b'{') {
        return Err(ApiError::BadJson { detail: "an object {…} is expected".to_owned() });
    }
    serde_json::from_slice(body).map_err(|error| ApiError::BadJson { detail: described(&error) })
}

/// A field of a PATCH body: absent keeps the value, null clears it.
#[derive(Default, Serialize)] // utoipa serializes the default
#[serde(untagged)]
pub(super) enum PatchField<T> {
    #[default]
    Absent,
    Null,
    Value(T),
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for PatchField<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = Option::deserialize(deserializer)?;
        Ok(value.map_or(Self::Null, Self::Value))
    }
}

impl<T> PatchField<T> {
    /// Whether the field is to be changed.
    pub(super) fn is_present(&self) -> bool {
        !matches!(self, Self::Absent)
    }

    /// The new value; `None` to clear it.
    pub(super) fn value(self) -> Option<T> {
        match self {
            Self::Value(value) => Some(value),
            Self::Absent | Self::Null => None,
        }
    }
}

/// Converts a quota to bytes. Fractions of a megabyte are allowed.
pub(super) fn quota_bytes(mb: f64) -> Result<u64, ApiError> {
    let bytes = (mb * MB).round();
    // 2^63 is far beyond any disk, and exact as a float.
    if !bytes.is_finite() || !(0.0..9.2e18).contains(&bytes) {
        return Err(ApiError::BadParameter {
            field: "quota_mb",
            expected: "a number of megabytes, 0 or more",
        });
    }
    #[allow(clippy::cast_sign_loss)] // checked just above
    Ok(bytes as u64)
}

/// Validates a rate.
pub(super) fn rate(per_s: f64) -> Result<f64, ApiError> {
    if per_s.is_finite() && per_s > 0.0 {
        return Ok(per_s);
    }
    Err(ApiError::BadParameter { field: "rate_per_s", expected: "a number above 0" })
}

/// Validates a weight, and converts it to its stored form, in which the default is 0.
pub(super) fn weight(weight: Option<u64>) -> Result<u32, ApiError> {
    match weight.map(u32::try_from) {
        None | Some(Ok(1)) => Ok(0),
        Some(Ok(weight @ 2..=WEIGHT_MAX)) => Ok(weight),
        Some(_) => Err(ApiError::BadParameter {
            field: "weight",
            expected: "a whole number from 1 to 1000",
        }),
    }
}

/// Validates a limit on child keys.
pub(super) fn key_limit(limit: KeyLimit, value: Option<u64>) -> Result<Option<u32>, ApiError> {
    let checked = value.map(|value| limit.check(value)).transpose();
    checked.map_err(|expected| ApiError::BadParameter { field: limit.name(), expected })
}

/// Validates a retention, and converts it to its stored form, in which the default is absent.
pub(super) fn history_s(seconds: Option<u64>) -> Result<Option<u64>, ApiError> {
    if seconds.is_some_and(|seconds| seconds > HISTORY_S_MAX) {
        let expected = "a number of seconds from 0 to 315360000, which is ten years";
        return Err(ApiError::BadParameter { field: "history_s", expected });
    }
    Ok(seconds.filter(|seconds| *seconds != HISTORY_S_DEFAULT))
}

/// Validates a language, and converts it to its stored form, in which the default is empty.
pub(super) fn language(name: Option<&str>) -> Result<String, ApiError> {
    let language = name.map(Language::parse).transpose();
    let language = language
        .map_err(|error| SearchError::BadSearch { field: "language", reason: error.to_string() })?;
    let language = language.filter(|language| *language != Language::default());
    Ok(language.map_or("", Language::name).to_owned())
}

/// Bytes as megabytes.
#[allow(clippy::cast_precision_loss)]
pub(super) fn mb(bytes: u64) -> f64 {
    bytes as f64 / MB
}

/// Describes an error in a JSON body without the body's values.
fn described(error: &serde_json::Error) -> String {
    let (line, column) = (error.line(), error.column());
    let text = error.to_string();
    let reason = text.split(" at line ").next().unwrap_or_default();
    if reason.starts_with("missing field") || reason.starts_with("unknown field") {
        return format!("{reason} (line {line}, column {column})");
    }
    let what = match error.classify() {
        serde_json::error::Category::Data => "a value of the wrong type",
        serde_json::error::Category::Eof => "it ends too early",
        serde_json::error::Category::Syntax | serde_json::error::Category::Io => "a syntax error",
    };
    format!("{what} at line {line}, column {column}")
}

//! A request as an endpoint receives it.

use std::net::IpAddr;

use http::{HeaderMap, HeaderName, Method};
use ranch_proto::retry_key::RetryKey;

use crate::forwarding::request::params::Query;
use crate::forwarding::{ApiError, App};

const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
const ATTEMPT: HeaderName = HeaderName::from_static("x-ranch-attempt");
/// Maximum length of an idempotency key, in bytes.
const IDEMPOTENCY_KEY_MAX: usize = 255;

/// A request as an endpoint receives it, without its body.
#[derive(Clone, Copy)]
pub struct Call<'a> {
    pub app: &'a App,
    pub connection: u64,
    pub address: Option<IpAddr>,
    pub method: &'a Method,
    pub headers: &'a HeaderMap,
    pub query: &'a Query<'a>,
    /// Present for an administrator's change whose retries the meta group must recognize.
    pub retry_key: Option<&'a RetryKey>,
}

impl<'a> Call<'a> {
    /// The header `X-Ranch-Attempt`, or 0 without it. `None` if it is malformed.
    pub fn attempt_number(headers: &HeaderMap) -> Option<u64> {
        headers.get(ATTEMPT).map_or(Some(0), |it| it.to_str().ok()?.parse().ok())
    }

    /// The header `Idempotency-Key`.
    pub fn idempotency_key(&self) -> Result<Option<&'a [u8]>, ApiError> {
        let key = self.headers.get(IDEMPOTENCY_KEY).map(http::HeaderValue::as_bytes);
        if key.is_some_and(|key| key.is_empty() || key.len() > IDEMPOTENCY_KEY_MAX) {
            let (field, expected) = ("Idempotency-Key", "1 to 255 characters");
            return Err(ApiError::BadParameter { field, expected });
        }
        if key.is_some() && Self::attempt_number(self.headers).is_none() {
            return Err(ApiError::BadParameter { field: "X-Ranch-Attempt", expected: "a number" });
        }
        Ok(key)
    }
}

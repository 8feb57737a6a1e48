//! Scrolls that expire: the parameters of writes, and the time left in responses.

use http::header::{HeaderName, HeaderValue};

use crate::describe::{self, Parameter, query};
use crate::forwarding::{ApiError, Call};
use crate::http::response::Response;

/// Seconds until a scroll expires.
const TTL: HeaderName = HeaderName::from_static("x-ranch-ttl");
/// Maximum time to live in seconds: ten years.
const TTL_S_MAX: u64 = 315_360_000;
pub const INVALID_TTL: ApiError = ApiError::BadParameter {
    field: "ttl_s",
    expected: "a whole number of seconds up to 315360000 (ten years), or 0 for no expiry",
};

/// How a write changes the expiry of its scroll, in the form that `Op` uses.
#[derive(Clone, Copy, Debug, Default)]
pub struct Lifetime {
    pub ttl_ms: Option<u64>,
    pub keeps_expiry: bool,
}

impl Lifetime {
    pub const KEPT: Self = Self { ttl_ms: None, keeps_expiry: true };

    /// The lifetime of a write with an optional `ttl_s`.
    pub fn new(seconds: Option<u64>) -> Result<Self, ApiError> {
        Ok(Self { ttl_ms: seconds.map(ttl_ms).transpose()?, keeps_expiry: false })
    }

    /// The lifetime that the parameters `ttl_s` and `keep_ttl` request.
    pub fn of_query(call: &Call<'_>) -> Result<Self, ApiError> {
        let ttl_s = call.query.number("ttl_s").map_err(|_| INVALID_TTL)?;
        match (call.query.flag("keep_ttl")?, ttl_s) {
            (false, _) => Self::new(ttl_s),
            (true, None) => Ok(Self::KEPT),
            (true, Some(_)) => {
                Err(ApiError::BadParameter { field: "keep_ttl", expected: "omitted with ttl_s" })
            }
        }
    }
}

/// Checks a `ttl_s`, and converts it.
pub fn ttl_ms(ttl_s: u64) -> Result<u64, ApiError> {
    if ttl_s > TTL_S_MAX { Err(INVALID_TTL) } else { Ok(ttl_s * 1_000) }
}

/// The `ttl_ms` of a shard's reply in seconds, rounded up; `None` if the scroll does not expire.
pub fn ttl_s(ttl_ms: u64) -> Option<u64> {
    (ttl_ms > 0).then(|| ttl_ms.div_ceil(1_000))
}

/// Adds the time left to a response about one scroll.
pub fn add_header(response: &mut Response, ttl_ms: u64) {
    if let Some(seconds) = ttl_s(ttl_ms) {
        response.headers_mut().insert(TTL, HeaderValue::from(seconds));
    }
}

pub const TTL_S: Parameter = query(
    "ttl_s",
    r#"{"type":"integer","minimum":0,"maximum":315360000}"#,
    "Seconds until the scroll expires; 0 for never. Without it, a replaced scroll does not expire, \
     and an append keeps the expiry.",
);
pub const KEEP_TTL: Parameter =
    query("keep_ttl", describe::FLAG, "Keep the expiry of the scroll that is replaced.");

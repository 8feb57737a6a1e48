//! The pause that a response requests with `Retry-After`.

use std::time::{Duration, SystemTime};

use http::HeaderMap;
use http::header::{DATE, RETRY_AFTER};

/// Parses a number of seconds or a date. A date counts from the response's `Date`, because this
/// machine's clock may differ. Returns `None` if the header is missing or invalid.
pub fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = |name| Some(headers.get(name)?.to_str().ok()?.trim());
    let date = |name| httpdate::parse_http_date(text(name)?).ok();
    if let Some(until) = date(RETRY_AFTER) {
        let now = date(DATE).unwrap_or_else(SystemTime::now);
        return Some(until.duration_since(now).unwrap_or_default());
    }
    text(RETRY_AFTER)?.parse().ok().map(Duration::from_secs)
}

//! Times in the formats of HTTP and RFC 3339, from milliseconds since the Unix epoch.

use std::time::{Duration, UNIX_EPOCH};

use chrono::{DateTime, SecondsFormat, Utc};
use ranch_platform::host;

/// The agreed time, in milliseconds since the Unix epoch.
pub fn now_ms() -> u64 {
    host::unix_time().as_millis() as u64
}

/// `2026-03-01T12:00:00.250Z`.
pub fn rfc3339(ms: u64) -> String {
    utc(ms).to_rfc3339_opts(SecondsFormat::Millis, true)
}

/// Parses an RFC 3339 time with any offset; `None` for other texts and for times before 1970.
pub fn parse_rfc3339(text: &str) -> Option<u64> {
    let moment = DateTime::parse_from_rfc3339(text).ok()?;
    u64::try_from(moment.timestamp_millis()).ok()
}

/// `Sun, 01 Mar 2026 12:00:00 GMT`.
pub fn http(ms: u64) -> String {
    /// The end of the year 9999. The library panics after it.
    const MS_MAX: u64 = 253_402_300_799_000;
    httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_millis(ms.min(MS_MAX)))
}

/// Parses a date in one of HTTP's three formats; `None` for other texts and for times before 1970.
pub fn parse_http(text: &str) -> Option<u64> {
    let since_epoch = httpdate::parse_http_date(text).ok()?.duration_since(UNIX_EPOCH).ok()?;
    Some(since_epoch.as_secs() * 1000)
}

fn utc(ms: u64) -> DateTime<Utc> {
    let time = i64::try_from(ms).ok().and_then(DateTime::from_timestamp_millis);
    time.unwrap_or(DateTime::<Utc>::MAX_UTC)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_moments() {
        for (seconds, http_text, rfc_text) in [
            (0, "Thu, 01 Jan 1970 00:00:00 GMT", "1970-01-01T00:00:00.000Z"),
            (784_111_777, "Sun, 06 Nov 1994 08:49:37 GMT", "1994-11-06T08:49:37.000Z"),
            (951_782_400, "Tue, 29 Feb 2000 00:00:00 GMT", "2000-02-29T00:00:00.000Z"),
            (4_102_444_799, "Thu, 31 Dec 2099 23:59:59 GMT", "2099-12-31T23:59:59.000Z"),
        ] {
            assert_eq!(http(seconds * 1000), http_text);
            assert_eq!(parse_http(http_text), Some(seconds * 1000));
            assert_eq!(rfc3339(seconds * 1000), rfc_text);
        }
        assert_eq!(http(u64::MAX), "Fri, 31 Dec 9999 23:59:59 GMT");
        assert_eq!(rfc3339(1_772_366_400_250), "2026-03-01T12:00:00.250Z");
    }
}

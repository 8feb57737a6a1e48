//! Moments in the arguments of commands.

use std::time::SystemTime;

use chrono::{DateTime, Local, NaiveDate, NaiveDateTime, SecondsFormat, TimeDelta, TimeZone, Utc};
use clap::builder::{StringValueParser, TypedValueParser};
use http::header::DATE;
use ranch_http_client::{Call, ClientError, Http};
use ranch_platform::agreed_time::TOLERANCE_MS;
use ranch_proto::history_retention::parse_period;

/// Formats of a time of day with a date, but without a time zone.
const LOCAL_FORMATS: [&str; 2] = ["%Y-%m-%d %H:%M", "%Y-%m-%d %H:%M:%S%.f"];

/// Parser for a revision, a time or an age. It adds the time zone of this machine to a date or
/// time that has none. The router checks all other texts.
pub(crate) fn past_moment() -> impl TypedValueParser<Value = String> {
    StringValueParser::new().map(|text| in_zone(&text, &Local).unwrap_or(text))
}

/// Converts a time, as [`past_moment`] does, or a period from now.
pub(crate) async fn future_moment(
    http: &Http,
    text: Option<String>,
) -> Result<Option<String>, ClientError> {
    let Some(text) = text else { return Ok(None) };
    let period = parse_period(&text).and_then(|it| TimeDelta::try_seconds(i64::try_from(it).ok()?));
    let moment = match period {
        Some(period) => now(http).await?.checked_add_signed(period).map(printed),
        None => in_zone(&text, &Local),
    };
    Ok(moment.or(Some(text)))
}

/// The cluster's time, or this machine's more precise time if that agrees.
async fn now(http: &Http) -> Result<DateTime<Utc>, ClientError> {
    let response = http.ask(&Call::get("/health/live", "asking for the time")).await;
    let own = DateTime::<Utc>::from(SystemTime::now());
    let response = match response {
        // A proxy may forward only the API.
        Err(error) if error.status().is_some_and(|it| !it.is_server_error()) => return Ok(own),
        other => other?,
    };
    let date = response.headers().get(DATE).and_then(|it| it.to_str().ok());
    let theirs = date.and_then(|it| DateTime::parse_from_rfc2822(it).ok()).map(|it| it.to_utc());
    let differs = |it: &DateTime<Utc>| (*it - own).num_milliseconds().unsigned_abs() > TOLERANCE_MS;
    Ok(theirs.filter(differs).unwrap_or(own))
}

/// Converts a local time to RFC 3339. A date stands for the beginning of its day.
fn in_zone(text: &str, zone: &impl TimeZone) -> Option<String> {
    // `%Y` would read 26-12-28 as the year 26.
    text.split_once('-').filter(|(year, _)| year.len() == 4)?;
    let text = text.replace(['T', 't'], " ");
    let time = LOCAL_FORMATS.iter().find_map(|it| NaiveDateTime::parse_from_str(&text, it).ok());
    let time = time.or_else(|| Some(NaiveDate::parse_from_str(&text, "%Y-%m-%d").ok()?.into()))?;
    // Daylight saving time repeats one hour of the year, and skips another.
    let first = |time| {
        let found = zone.from_local_datetime(&time).map(|found| found.to_utc());
        found.earliest().min(found.latest())
    };
    first(time).or_else(|| first(time + TimeDelta::hours(1))).map(printed)
}

fn printed(time: DateTime<Utc>) -> String {
    time.to_rfc3339_opts(SecondsFormat::AutoSi, true)
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};

    use chrono::FixedOffset;
    use ranch_http_client::Trust;

    use super::*;

    fn parse<P: TypedValueParser>(parser: &P, text: &str) -> Option<P::Value> {
        parser.parse_ref(&clap::Command::new("ranch"), None, text.as_ref()).ok()
    }

    #[tokio::test]
    async fn a_period_works_through_a_proxy_that_forwards_only_the_api() {
        let proxy = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", proxy.local_addr().unwrap());
        std::thread::spawn(move || {
            let (mut stream, _) = proxy.accept().unwrap();
            assert!(BufReader::new(&stream).lines().any(|line| line.unwrap().is_empty()));
            stream.write_all(b"HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\n\r\n").unwrap();
        });
        let http = Http::new(&url, &Trust::System, None).unwrap();
        let moment = future_moment(&http, Some("1d".to_owned())).await.unwrap().unwrap();
        assert!(DateTime::parse_from_rfc3339(&moment).is_ok(), "{moment}");
    }

    #[test]
    fn dates_and_times_without_a_zone_are_local() {
        let zone = FixedOffset::east_opt(3_600).unwrap();
        for (text, expected) in [
            ("2026-12-28", "2026-12-27T23:00:00Z"),
            ("2026-12-28 14:30", "2026-12-28T13:30:00Z"),
            ("2026-12-28T14:30:05.250", "2026-12-28T13:30:05.250Z"),
        ] {
            assert_eq!(in_zone(text, &zone).as_deref(), Some(expected));
        }
        for text in ["17", "10m", "2026-12-28T14:30:05Z", "2026-02-30", "26-12-28", "2026-12"] {
            assert_eq!(parse(&past_moment(), text).as_deref(), Some(text));
        }
    }
}

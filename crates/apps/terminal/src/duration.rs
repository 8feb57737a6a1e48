//! Durations in the arguments of commands.

use std::ops::RangeInclusive;

use clap::builder::{StringValueParser, TypedValueParser};
use ranch_proto::history_retention::parse_period;

const DAY_S: u64 = 86_400;

/// Parser for a number of seconds, or a period such as `10m`.
pub fn seconds(range: RangeInclusive<u64>) -> impl TypedValueParser<Value = u64> {
    StringValueParser::new().try_map(move |text| {
        let seconds = text.parse().ok().or_else(|| parse_period(&text));
        let expected = "expected seconds, or a period such as 90s, 10m, 1h30m or 7d";
        within(seconds.ok_or(expected)?, &range, "seconds")
    })
}

/// Parser for a number of days, or a period of whole days such as `4w`.
pub fn days(range: RangeInclusive<u64>) -> impl TypedValueParser<Value = u32> {
    StringValueParser::new().try_map(move |text| {
        let period = parse_period(&text).filter(|seconds| seconds.is_multiple_of(DAY_S));
        let days = text.parse().ok().or(period.map(|seconds| seconds / DAY_S));
        let days = days.ok_or("expected whole days, such as 90, 90d or 4w")?;
        within(days, &range, "days").map(|days| days as u32)
    })
}

fn within(number: u64, range: &RangeInclusive<u64>, unit: &str) -> Result<u64, String> {
    let outside = || format!("expected {} to {} {unit}", range.start(), range.end());
    range.contains(&number).then_some(number).ok_or_else(outside)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse<P: TypedValueParser>(parser: &P, text: &str) -> Option<P::Value> {
        parser.parse_ref(&clap::Command::new("ranch"), None, text.as_ref()).ok()
    }

    #[test]
    fn durations_are_numbers_or_periods() {
        let parser = seconds(1..=DAY_S);
        for (text, expected) in [("600", 600), ("10m", 600), ("1h30m", 5_400), ("1d", DAY_S)] {
            assert_eq!(parse(&parser, text), Some(expected), "{text}");
        }
        for text in ["", "0", "0s", "2d", "1.5", "10ms", "1M", "-1", "1h30"] {
            assert_eq!(parse(&parser, text), None, "{text}");
        }
        let days = ["90", "90d", "4w", "36h", "101"].map(|text| parse(&days(1..=100), text));
        assert_eq!(days, [Some(90), Some(90), Some(28), None, None]);
    }
}

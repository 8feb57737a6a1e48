//! How long a tenant's earlier versions are kept, and periods as users write them.

use crate::schema::TenantRecord;

/// Retention of a tenant without a setting, in seconds.
pub const HISTORY_S_DEFAULT: u64 = 7 * 86_400;
/// Maximum retention, in seconds: ten years.
pub const HISTORY_S_MAX: u64 = 3_650 * 86_400;

impl TenantRecord {
    /// The retention in milliseconds, unless it is the default.
    #[must_use]
    pub fn history_ms(&self) -> Option<u64> {
        self.history_s.map(|seconds| seconds.min(HISTORY_S_MAX) * 1_000)
    }
}

/// Parses a period such as `90s`, `10m`, `2h`, `3d`, `1w` or `1h30m`, and returns its seconds.
#[must_use]
pub fn parse_period(text: &str) -> Option<u64> {
    let mut seconds = None;
    for term in text.split_inclusive(|character: char| !character.is_ascii_digit()) {
        let (number, unit) = term.split_at_checked(term.len() - 1)?;
        let unit = match unit {
            "s" => 1,
            "m" => 60,
            "h" => 3_600,
            "d" => 86_400,
            "w" => 7 * 86_400,
            _ => return None,
        };
        let term = number.parse::<u64>().ok()?.checked_mul(unit)?;
        seconds = Some(term.checked_add(seconds.unwrap_or(0))?);
    }
    seconds
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods_need_a_unit_after_each_number() {
        for (text, seconds) in [("0s", 0), ("10m", 600), ("1h30m", 5_400), ("2w", 1_209_600)] {
            assert_eq!(parse_period(text), Some(seconds), "{text}");
        }
        for text in ["", "10", "m", "-1m", "1.5h", "1h30", "10 m", "1é", "99999999999999999w"] {
            assert_eq!(parse_period(text), None, "{text}");
        }
    }
}

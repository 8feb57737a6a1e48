//! Compares this machine's clock with those of other nodes, and checks whether it is synchronized.
//!
//! Servers use the time of a majority, which outvotes only a minority of wrong clocks.

use std::time::Duration;

use ranch_cli::output::human_ms;
use ranch_platform::agreed_time::WRONG_MS;
use ranch_platform::plural::counted;

use super::finding::Finding;

/// Offset above which clocks cause a warning. It is larger than network jitter and the error of
/// NTP.
const CLOCK_SKEW_WARNING: Duration = Duration::from_millis(500);
/// Maximum time for `timedatectl` to answer.
const TOOL_TIMEOUT: Duration = Duration::from_secs(2);

/// Offset between another node's clock and this machine's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Offset {
    /// Name of the node.
    pub node: String,
    /// How far the node's clock is ahead, in microseconds; negative if it is behind.
    pub ahead_us: i64,
    /// Maximum error of the offset in microseconds: half the round-trip time.
    pub error_us: u64,
}

impl Offset {
    /// Minimum offset, given the error of the measurement.
    fn minimum(&self) -> Duration {
        Duration::from_micros(self.ahead_us.unsigned_abs().saturating_sub(self.error_us))
    }
}

/// Judges the clock by its offset to others, and by whether it is synchronized, if known.
pub fn judge(offsets: &[Offset], synchronized: Option<bool>) -> Finding {
    let remedy = "synchronize it: `timedatectl set-ntp true`, or install chrony";
    let synchronization = match synchronized {
        Some(true) => "synchronized by NTP",
        Some(false) => "not synchronized",
        None => "synchronization unknown",
    };
    let worst = offsets.iter().max_by_key(|offset| offset.minimum());
    if let Some(worst) = worst.filter(|worst| worst.minimum() >= CLOCK_SKEW_WARNING) {
        let off = Duration::from_micros(worst.ahead_us.unsigned_abs());
        let way = if worst.ahead_us > 0 { "ahead of" } else { "behind" };
        let many = offsets.iter().filter(|offset| offset.minimum() >= CLOCK_SKEW_WARNING).count();
        let blame = if many > 1 && many == offsets.len() {
            "; this clock differs from all others, so it is the wrong one"
        } else {
            ""
        };
        let says =
            format!("the clock of {} is {} {way} this machine's{blame}", worst.node, human_ms(off));
        let remedy = format!("on the machine whose clock is wrong: {remedy}");
        return if worst.minimum() >= Duration::from_millis(WRONG_MS) {
            Finding::problem("clock", says, remedy)
        } else {
            Finding::warning("clock", says, remedy)
        };
    }
    let compared = match worst {
        None => "no other node to compare with".to_owned(),
        Some(worst) => {
            let off = Duration::from_micros(worst.ahead_us.unsigned_abs());
            format!("within {} of {}", human_ms(off), counted(offsets.len(), "other node"))
        }
    };
    let says = format!("{compared}, {synchronization}");
    if synchronized == Some(false) {
        return Finding::warning("clock", says, remedy);
    }
    Finding::ok("clock", says)
}

/// Whether the clock is synchronized; `None` if that is unknown.
pub async fn synchronized() -> Option<bool> {
    if std::path::Path::new("/run/systemd/timesync/synchronized").exists() {
        return Some(true);
    }
    let asked = tokio::process::Command::new("timedatectl")
        .args(["show", "--property=NTPSynchronized", "--value"])
        .kill_on_drop(true)
        .output();
    let answered = tokio::time::timeout(TOOL_TIMEOUT, asked).await.ok()?.ok()?;
    match String::from_utf8_lossy(&answered.stdout).trim() {
        "yes" if answered.status.success() => Some(true),
        "no" if answered.status.success() => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Level;
    use super::*;

    /// An offset in milliseconds.
    fn offset(node: &str, ahead: i64, error: u64) -> Offset {
        Offset { node: node.to_owned(), ahead_us: ahead * 1_000, error_us: error * 1_000 }
    }

    #[test]
    fn clocks_that_agree_are_ok() {
        let finding = judge(&[offset("a", 3, 1), offset("b", -7, 1)], Some(true));
        assert_eq!((finding.level, finding.remedy), (Level::Ok, None));
        assert!(finding.says.contains("within 7.00 ms of 2 other nodes"), "{}", finding.says);
        assert_eq!(judge(&[], None).level, Level::Ok);
    }

    #[test]
    fn the_largest_offset_is_reported_with_its_direction() {
        let finding = judge(&[offset("a", 900, 1), offset("b", -12_000, 1)], Some(true));
        assert_eq!(finding.level, Level::Problem);
        assert!(finding.says.contains("b is 12000 ms behind"), "{}", finding.says);
        assert!(finding.says.contains("differs from all others"), "{}", finding.says);
        let finding = judge(&[offset("a", 900, 1), offset("b", 0, 1)], Some(true));
        assert_eq!(finding.level, Level::Warning);
        assert!(finding.says.contains("a is 900 ms ahead"), "{}", finding.says);
        assert!(!finding.says.contains("differs from all others"), "{}", finding.says);
    }

    #[test]
    fn an_offset_within_the_error_is_ok() {
        assert_eq!(judge(&[offset("a", 900, 800)], Some(true)).level, Level::Ok);
    }

    #[test]
    fn an_unsynchronized_clock_is_a_warning() {
        assert_eq!(judge(&[offset("a", 1, 1)], Some(false)).level, Level::Warning);
    }
}

//! Steal time: the time in which a hypervisor ran other machines although this one had work.
//! Requests are slow then, and the target is not the cause.

#[cfg(target_os = "linux")]
use std::fs;
use std::time::Duration;

/// Field number of `steal` in the first line of `/proc/stat`, see proc(5).
#[cfg(target_os = "linux")]
const STEAL: usize = 8;

/// Steal time of all processors since this machine started, in steps of a clock tick (usually 10
/// ms). `None` if the system does not report it.
#[cfg(target_os = "linux")]
pub fn total() -> Option<Duration> {
    parse(&fs::read_to_string("/proc/stat").ok()?)
}

#[cfg(not(target_os = "linux"))]
pub fn total() -> Option<Duration> {
    None
}

#[cfg(target_os = "linux")]
fn parse(stat: &str) -> Option<Duration> {
    let all = stat.lines().next().filter(|line| line.starts_with("cpu "))?;
    let ticks: u64 = all.split_whitespace().nth(STEAL)?.parse().ok()?;
    let a_second = rustix::param::clock_ticks_per_second().max(1);
    Some(Duration::from_millis(ticks * 1_000 / a_second))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_steal_field_of_the_first_line() {
        let tick = 1_000 / rustix::param::clock_ticks_per_second();
        let stat = "cpu  5271000 871308 1866257 6638837 103792 0 315596 13 7 0\ncpu0 1 2 3 4\n";
        assert_eq!(parse(stat), Some(Duration::from_millis(13 * tick)));
        for other in ["", "intr 1 2 3 4 5 6 7 8 9", "cpu  1 2 3", "cpu  1 2 3 4 5 6 7 x 9"] {
            assert_eq!(parse(other), None, "{other}");
        }
        assert!(total().is_some(), "this system reports it");
    }
}

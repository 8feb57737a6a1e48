//! Changes the clocks of nodes: jumps, or rates that are too fast or too slow.
//!
//! Each node runs with libfaketime, which reads the setting of its clock from a file, so a clock
//! can change while the process runs. The monotonic clock stays correct: the kernel's timers use
//! the real monotonic clock, so faking it would only test libfaketime. Each node also gets a boot
//! clock of its own, as on separate machines, if the kernel has time namespaces.

use std::fs::{self, File, FileTimes};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use fastrand::Rng;

use super::{FaultKind, Injection};
use crate::error::HarnessError;
use crate::ranch::Ranch;
use crate::tool;
use crate::world::network::node_name;

/// Possible paths of libfaketime: Debian's package, other distributions, and a local build.
const LIBRARIES: [&str; 5] = [
    "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib/aarch64-linux-gnu/faketime/libfaketimeMT.so.1",
    "/usr/lib64/faketime/libfaketimeMT.so.1",
    "/usr/lib/faketime/libfaketimeMT.so.1",
    "/usr/local/lib/faketime/libfaketimeMT.so.1",
];
/// Directory of the clock settings, in memory.
const FILES: &str = "/run/clocks";
/// Clock jumps in seconds, ranging from a bad time server to a dead clock battery.
const JUMPS_S: [f64; 8] =
    [-86_400.0, -3_600.0, -30.0, -0.5, 0.5, 30.0, 3_600.0, 10.0 * 365.0 * 86_400.0];
/// Clock rates.
const RATES: [f64; 4] = [0.5, 0.9, 1.1, 2.0];
/// The setting of a correct clock.
const TRUE: &str = "+0\n";

/// Nodes with incorrect clocks.
#[derive(Debug)]
pub struct SkewedClocks {
    nodes: Vec<u32>,
}

/// The library, if it is installed.
pub fn library() -> Option<&'static Path> {
    LIBRARIES.map(Path::new).into_iter().find(|path| path.exists())
}

/// Gives each node its own clock, which is correct at first.
pub fn prepare(nodes: &[u32]) -> Result<(), HarnessError> {
    let doing = || format!("making {FILES}");
    fs::create_dir(FILES).map_err(HarnessError::io(doing()))?;
    nodes.iter().try_for_each(|node| set(*node, TRUE))
}

/// Environment variables that make a node's process use its own clock.
pub fn environment(name: &str) -> Vec<(String, String)> {
    let Some(library) = library() else { return Vec::new() };
    let file = PathBuf::from(FILES).join(name);
    [
        ("LD_PRELOAD", library.to_string_lossy()),
        ("FAKETIME_TIMESTAMP_FILE", file.to_string_lossy()),
        // Seconds between two reads of the file.
        ("FAKETIME_CACHE_DURATION", "1".into()),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()),
        ("DONT_FAKE_MONOTONIC", "1".into()),
    ]
    .map(|(name, value)| (name.to_owned(), value.into_owned()))
    .to_vec()
}

/// The command that runs a node as if its machine had booted at another time; empty if this kernel
/// cannot do that.
pub fn own_boot_clock(name: &str) -> Vec<String> {
    let offset_s = name.bytes().map(u64::from).sum::<u64>() * 86_400;
    let offset = offset_s.to_string();
    let flags = ["--time", "--boottime", &offset];
    let uptime = tool::run("unshare", &[&flags[..], &["cat", "/proc/uptime"]].concat());
    let seconds = uptime.ok().and_then(|text| text.split('.').next()?.parse::<u64>().ok());
    if seconds.is_none_or(|seconds| seconds < offset_s) {
        return Vec::new();
    }
    ["unshare"].into_iter().chain(flags).map(str::to_owned).collect()
}

impl SkewedClocks {
    /// Changes the clocks of the nodes, each in a different way.
    pub fn begin(
        injection: Injection<'_>,
        ranch: &mut Ranch,
        rng: &mut Rng,
    ) -> Result<Self, HarnessError> {
        let Injection { spec, nodes, .. } = injection;
        for &node in nodes {
            let age = ranch.node(node)?.age().unwrap_or_default();
            let time = match spec.kind {
                FaultKind::ClockDrift => drifting(RATES[rng.usize(..RATES.len())], age),
                _ => format!("{:+}\n", JUMPS_S[rng.usize(..JUMPS_S.len())]),
            };
            set(node, &time)?;
        }
        Ok(Self { nodes: nodes.to_vec() })
    }

    /// Corrects the clocks. Returns the number of nodes that had read an incorrect clock setting.
    pub fn heal(&self) -> Result<u64, HarnessError> {
        let mut incorrect = 0;
        for &node in &self.nodes {
            incorrect += u64::from(was_read(node)?);
            set(node, TRUE)?;
        }
        Ok(incorrect)
    }
}

/// The setting of a clock that is correct now and runs at another rate from here on. libfaketime
/// counts from the start of the process, so the offset cancels what the rate would have added
/// since.
fn drifting(rate: f64, age: Duration) -> String {
    let offset = -age.as_secs_f64() * (rate - 1.0);
    format!("{offset:+.3} x{rate}\n")
}

fn file(node: u32) -> PathBuf {
    PathBuf::from(FILES).join(node_name(node))
}

/// Replaces a clock setting atomically, and marks the file as never read.
fn set(node: u32, time: &str) -> Result<(), HarnessError> {
    let write = || {
        let new = PathBuf::from(FILES).join("new");
        fs::write(&new, time)?;
        let unread = FileTimes::new()
            .set_accessed(SystemTime::UNIX_EPOCH)
            .set_modified(SystemTime::UNIX_EPOCH);
        File::options().write(true).open(&new)?.set_times(unread)?;
        fs::rename(&new, file(node))
    };
    write().map_err(HarnessError::io(format!("setting the clock of node {node}")))
}

fn was_read(node: u32) -> Result<bool, HarnessError> {
    let read = fs::metadata(file(node)).and_then(|about| about.accessed());
    let read =
        read.map_err(HarnessError::io(format!("reading the clock setting of node {node}")))?;
    Ok(read > SystemTime::UNIX_EPOCH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drifting_clock_is_right_at_first() {
        // start + offset + age * rate must equal start + age.
        assert_eq!(drifting(2.0, Duration::from_secs(10)), "-10.000 x2\n");
        assert_eq!(drifting(0.5, Duration::from_secs(10)), "+5.000 x0.5\n");
        assert_eq!(format!("{:+}", JUMPS_S[0]), "-86400");
    }
}

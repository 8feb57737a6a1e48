//! Checks that the nodes of this machine have enough memory, and that none of it is swapped out. A
//! node that waits for swapped memory appears dead to others.

use std::fs;
use std::path::Path;

use ranch_proto::config::Config;

use super::finding::Finding;
use crate::cli::output::human_bytes;

/// Memory that a node uses in addition to its caches and buffers: recent log entries, connections,
/// requests.
const NODE_BYTES: u64 = 192 << 20;
/// Maximum swapped memory that is ignored: pages that a node never uses.
const SWAPPED_MAX: u64 = 16 << 20;

const CHECK: &str = "memory";

/// Memory of this machine and its nodes, in bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Memory {
    /// Available memory (`MemAvailable`).
    pub available: Option<u64>,
    /// Resident memory of the running nodes.
    pub occupied: u64,
    /// Swapped memory of the running nodes.
    pub swapped: u64,
    /// The smallest memory limit of the control groups of these nodes, or of this process.
    pub limit: Option<u64>,
}

/// Judges the memory for a number of nodes.
pub fn judge(memory: &Memory, config: &Config, nodes: usize) -> Finding {
    let storage = &config.storage;
    let each = ((storage.block_cache_mb + storage.write_buffer_mb) << 20) + NODE_BYTES;
    let needed = each * nodes.max(1) as u64;
    let Some(available) = memory.available else {
        return Finding::ok(CHECK, "the available memory is unknown");
    };
    let all = memory.limit.unwrap_or(u64::MAX).min(available + memory.occupied);
    let says = format!("{} available, up to {} needed", human_bytes(all), human_bytes(needed));
    let remedy = "stop other processes, use a larger machine, raise the limit (MemoryMax= of the \
                  unit), or lower block_cache_mb and write_buffer_mb";
    if memory.swapped > SWAPPED_MAX {
        let says = format!("{} of the nodes' memory is swapped out", human_bytes(memory.swapped));
        let remedy = "add memory, or set MemorySwapMax=0 in the unit: a node that waits for swap \
            looks dead to the others";
        return Finding::warning(CHECK, says, remedy);
    }
    if all < needed {
        return Finding::problem(CHECK, says, remedy);
    }
    if all < needed * 2 {
        return Finding::warning(CHECK, says, remedy);
    }
    Finding::ok(CHECK, says)
}

/// Reads the memory of this machine and of the processes `pids`.
pub fn inspect(pids: &[u32]) -> Memory {
    let read = |path: String| fs::read_to_string(path).unwrap_or_default();
    let mut memory = Memory {
        available: kib(&read("/proc/meminfo".to_owned()), "MemAvailable:"),
        ..Memory::default()
    };
    for pid in pids {
        let status = read(format!("/proc/{pid}/status"));
        memory.occupied += kib(&status, "VmRSS:").unwrap_or(0);
        memory.swapped += kib(&status, "VmSwap:").unwrap_or(0);
    }
    let own = [std::process::id()];
    let grouped = if pids.is_empty() { &own[..] } else { pids };
    let limits = grouped.iter().filter_map(|pid| {
        let groups = read(format!("/proc/{pid}/cgroup"));
        let group = groups.lines().find_map(|line| line.strip_prefix("0::/"))?;
        let max = Path::new("/sys/fs/cgroup").join(group).join("memory.max");
        fs::read_to_string(max).ok()?.trim().parse().ok()
    });
    memory.limit = limits.min();
    memory
}

/// Parses a line such as `VmRSS:  12 kB`, and returns bytes.
fn kib(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    let kib: u64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kib << 10)
}

#[cfg(test)]
mod tests {
    use super::super::finding::Level;
    use super::*;

    fn level(memory: &Memory, nodes: usize) -> Level {
        judge(memory, &Config::default(), nodes).level
    }

    #[test]
    fn memory_of_running_nodes_counts_as_available() {
        // One node needs 256 MiB.
        let memory = Memory { available: Some(256 << 20), ..Memory::default() };
        assert_eq!(level(&memory, 1), Level::Warning);
        assert_eq!(level(&memory, 2), Level::Problem);
        let running = Memory { occupied: 256 << 20, ..memory };
        assert_eq!(level(&running, 1), Level::Ok);
    }

    #[test]
    fn the_limit_of_a_control_group_applies() {
        let memory =
            Memory { available: Some(8 << 30), limit: Some(128 << 20), ..Memory::default() };
        assert_eq!(level(&memory, 1), Level::Problem);
    }

    #[test]
    fn swapped_nodes_are_a_warning() {
        let memory = Memory { available: Some(8 << 30), swapped: 64 << 20, ..Memory::default() };
        assert_eq!(level(&memory, 1), Level::Warning);
    }

    #[test]
    fn parses_sizes_in_proc() {
        let text = "MemTotal: 16 kB\nMemAvailable:    8 kB\n";
        assert_eq!(kib(text, "MemAvailable:"), Some(8 << 10));
        assert_eq!(kib(text, "VmRSS:"), None);
        assert!(inspect(&[std::process::id()]).occupied > 0);
    }
}

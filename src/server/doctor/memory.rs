//! Checks that the nodes of this machine have enough memory, and that none of it is swapped out. A
//! node that waits for swapped memory appears dead to others.

use std::fs;

use ranch_cli::output::human_bytes;
use ranch_config::Config;
use ranch_config::memory::{self, MEMORY_MB_MIN, NodeMemory, SHARES_VARIABLE, proc_bytes};

use super::finding::Finding;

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
    /// The smallest share that these nodes, or else this process, have in their control groups.
    pub limit: Option<u64>,
}

/// Judges the memory for the nodes of this machine.
pub fn judge(memory: &Memory, config: &Config, nodes: usize) -> Finding {
    let Some(available) = memory.available else {
        return Finding::ok(CHECK, "the available memory is unknown");
    };
    let limits = &config.limits;
    // The default limit comes from the nodes' control group, which may differ from that of this
    // process.
    let limit = match memory.limit {
        Some(limit) if limits.memory_mb == 0 => limit.max(MEMORY_MB_MIN << 20),
        _ => memory::process_bytes(limits),
    };
    let (all, count) = (available + memory.occupied, nodes.max(1) as u64);
    let says = format!(
        "{} available, up to {} needed: {} for each node",
        human_bytes(all),
        human_bytes(limit * count),
        human_bytes(limit)
    );
    let remedy = "stop other processes, use a larger machine, or lower [limits] memory_mb";
    if let Some(enforced) = memory.limit.filter(|enforced| *enforced < limit) {
        let (enforced, limit) = (human_bytes(enforced), human_bytes(limit));
        let says = format!("the control group allows {enforced}, but a node may use {limit}");
        let remedy = "raise its limit (MemoryMax= or MemoryHigh=), or lower [limits] memory_mb";
        return Finding::problem(CHECK, says, remedy);
    }
    if memory.swapped > SWAPPED_MAX {
        let says = format!("{} of the nodes' memory is swapped out", human_bytes(memory.swapped));
        let remedy = "add memory, or set MemorySwapMax=0 in the unit: a node that waits for swap \
            looks dead to the others";
        return Finding::warning(CHECK, says, remedy);
    }
    let minimum = NodeMemory::new(config, limit, 1).needed_bytes;
    if limit < minimum {
        let (limit, minimum) = (human_bytes(limit), human_bytes(minimum));
        let says = format!("a node may use {limit}, but needs up to {minimum}");
        let remedy = "raise [limits] memory_mb, or lower scroll_max_bytes, search_index_mb, \
            block_cache_mb or write_buffer_mb";
        return Finding::problem(CHECK, says, remedy);
    }
    if all < minimum * count {
        return Finding::problem(CHECK, says, remedy);
    }
    // A limit that is derived from the size of the machine is reached only under the heaviest load.
    let wanted = if limits.memory_mb > 0 { limit } else { 2 * minimum };
    if all < wanted * count {
        return Finding::warning(CHECK, says, remedy);
    }
    Finding::ok(CHECK, says)
}

/// Reads the memory of this machine and of the processes `pids`.
pub fn inspect(pids: &[u32]) -> Memory {
    let read = |path: String| fs::read_to_string(path).unwrap_or_default();
    let mut memory = Memory {
        available: proc_bytes(&read("/proc/meminfo".to_owned()), "MemAvailable:"),
        ..Memory::default()
    };
    for pid in pids {
        let status = read(format!("/proc/{pid}/status"));
        memory.occupied += proc_bytes(&status, "VmRSS:").unwrap_or(0);
        memory.swapped += proc_bytes(&status, "VmSwap:").unwrap_or(0);
    }
    let own = [std::process::id()];
    let grouped = if pids.is_empty() { &own[..] } else { pids };
    let total = proc_bytes(&read("/proc/meminfo".to_owned()), "MemTotal:");
    let share = |pid: &u32| {
        let (variables, name) = (read(format!("/proc/{pid}/environ")), SHARES_VARIABLE);
        let shares = variables.split('\0').find_map(|it| it.strip_prefix(name)?.strip_prefix('='));
        memory::group_share(*pid, shares, total)
    };
    memory.limit = grouped.iter().filter_map(share).min();
    memory
}

#[cfg(test)]
mod tests {
    use super::super::finding::Level;
    use super::*;

    fn level(memory: &Memory, nodes: usize) -> Level {
        let mut config = Config::default();
        config.limits.memory_mb = 512;
        judge(memory, &config, nodes).level
    }

    #[test]
    fn memory_of_running_nodes_counts_as_available() {
        // One node needs at least 480 MiB.
        let memory = Memory { available: Some(480 << 20), ..Memory::default() };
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
    fn the_limit_must_have_room_for_the_caches() {
        let memory = Memory { available: Some(8 << 30), limit: Some(1 << 30), ..Memory::default() };
        let mut config = Config::default();
        assert_eq!(judge(&memory, &config, 1).level, Level::Ok);
        config.storage.block_cache_mb = Some(1_000);
        assert_eq!(judge(&memory, &config, 1).level, Level::Problem);
    }

    /// The default limit is a quarter of the memory that the kernel leaves.
    #[test]
    fn the_default_limit_on_a_machine_with_2_gib_is_enough() {
        let memory =
            Memory { available: Some(1_600 << 20), limit: Some(485 << 20), ..Memory::default() };
        assert_eq!(judge(&memory, &Config::default(), 1).level, Level::Ok);
    }

    #[test]
    fn swapped_nodes_are_a_warning() {
        let memory = Memory { available: Some(8 << 30), swapped: 64 << 20, ..Memory::default() };
        assert_eq!(level(&memory, 1), Level::Warning);
    }

    #[test]
    fn reads_the_memory_of_processes() {
        assert!(inspect(&[std::process::id()]).occupied > 0);
    }
}

//! The memory limit of a process, and how a node divides it.

use std::fs;

use ranch_platform::cgroup;

use crate::{Config, LimitsConfig};

/// Smallest limit of a process, in MiB. A router needs this much for the largest scroll.
pub const MEMORY_MB_MIN: u64 = 256;
/// The variable by which `ranch up` tells its processes how many share its control group.
pub const SHARES_VARIABLE: &str = "RANCH_UP_PROCESSES";
/// Limit of a process if the memory of the machine is unknown, in bytes.
const UNKNOWN_MACHINE_BYTES: u64 = 1 << 30;
/// Maximum memory of a router unless `memory_mb` is set, in bytes. Routers have no caches.
const ROUTER_DEFAULT_BYTES: u64 = 512 << 20;
/// Processes that are assumed to share a machine without a limit: `ranch up` starts four.
const PROCESSES_PER_MACHINE: u64 = 4;
/// An embedded router gets its node's memory limit divided by this number.
const EMBEDDED_ROUTER_DIVISOR: u64 = 4;

/// Memory of a node for its code and the newest entries of its log, in bytes.
const NODE_BASE_BYTES: u64 = 32 << 20;
/// Minimum memory for request ids, in bytes. A shard's replica needs up to 8 MiB.
const REQUEST_IDS_BYTES_MIN: u64 = 16 << 20;
/// Minimum memory of a node for the requests and replies on its links, in bytes.
const LINKS_BYTES_MIN: u64 = 32 << 20;
/// Size of the largest batch, in bytes.
const BATCH_BYTES: u64 = 16 << 20;
/// Minimum memory of a node for commands that wait or are in flight, in bytes.
const COMMANDS_BYTES_MIN: u64 = 16 << 20;
/// Memory for the bulk work of one processor, in bytes: two apply batches and four pages.
const PROCESSOR_BYTES: u64 = 48 << 20;
/// Memory for the responses of the model for embeddings, if there is one, in bytes.
const EMBEDDINGS_BYTES: u64 = 32 << 20;
/// Minimum and maximum memory for search indexes unless `search_index_mb` is set, in bytes.
const INDEX_BYTES_MIN: u64 = 48 << 20;
const INDEX_BYTES_MAX: u64 = 1 << 30;
/// Minimum memory for the block cache, and for the write buffers, unless they are set, in bytes.
const CACHE_BYTES_MIN: u64 = 32 << 20;
/// Maximum size of the block cache unless it is set, in bytes. The kernel also caches files.
const BLOCK_CACHE_BYTES_MAX: u64 = 1 << 30;
/// Maximum memory for write buffers unless it is set, in bytes. With more, inserts cost more CPU
/// time than fewer compactions save.
const WRITE_BUFFERS_BYTES_MAX: u64 = 96 << 20;
/// Minimum number of processors for which a node budgets memory.
const PROCESSORS_MIN: u64 = 2;

/// How a node divides its memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeMemory {
    /// The smallest memory limit that the node can stay within under any load, in bytes.
    pub needed_bytes: u64,
    /// Memory for commands that wait or are in flight, in bytes.
    pub commands_bytes: u64,
    /// Memory for the requests and replies of tenants on all links, in bytes.
    pub links_bytes: u64,
    /// Memory for search indexes, in bytes.
    pub search_index_bytes: u64,
    /// Memory for the database's caches, in bytes: half for scroll rows, and half for blocks.
    pub block_cache_bytes: u64,
    /// Size of each of the database's three write buffers, in bytes.
    pub write_buffer_bytes: u64,
    /// Their size under sustained load, in bytes.
    pub busy_write_buffer_bytes: u64,
    /// Number of processors that the node can keep busy with bulk work.
    pub processors: u32,
}

impl NodeMemory {
    /// The memory budget of a node that runs in this process.
    pub fn of_this_process(config: &Config, has_router: bool) -> Self {
        let processors = std::thread::available_parallelism().map_or(1, |count| count.get() as u64);
        Self::new(config, node_bytes(&config.limits, has_router), processors)
    }

    /// Divides `limit` bytes. Of the memory beyond `needed_bytes`, search indexes get up to three
    /// quarters, and request ids a sixteenth, which is another replica with every 128 MiB.
    /// The block cache and the write buffers each grow by a sixteenth of what is left. Of the
    /// remainder, a quarter is for commands, half is for bulk work, and an eighth for links. The
    /// rest is a margin for the allocator.
    pub fn new(config: &Config, limit: u64, processors: u64) -> Self {
        let storage = &config.storage;
        let [blocks_min, buffers_min] = [storage.block_cache_mb, storage.write_buffer_mb]
            .map(|mb| mb.map_or(CACHE_BYTES_MIN, |mb| mb << 20));
        let configured = storage.search_index_mb.map(|mb| mb << 20);
        let index_min = configured.unwrap_or(INDEX_BYTES_MIN);
        // The database fills a third write buffer while two are being flushed.
        let caches = blocks_min + buffers_min * 3 / 2 + index_min;
        // One large command at a time is in memory as parts, as rows, and briefly in a buffer.
        let large_command = config.limits.scroll_max_bytes.max(BATCH_BYTES) * 5 / 2;
        let embeddings = if config.embeddings.url.is_some() { EMBEDDINGS_BYTES } else { 0 };
        let needed_bytes = NODE_BASE_BYTES
            + REQUEST_IDS_BYTES_MIN
            + LINKS_BYTES_MIN
            + embeddings
            + caches
            + large_command
            + COMMANDS_BYTES_MIN
            + PROCESSORS_MIN * PROCESSOR_BYTES;
        let spare = limit.saturating_sub(needed_bytes);
        let wanted = configured.unwrap_or((limit / 4).clamp(INDEX_BYTES_MIN, INDEX_BYTES_MAX));
        let search_index_bytes = wanted.min(index_min + spare * 3 / 4);
        let spare = spare - (search_index_bytes - index_min) - spare / 16;
        let growth = |setting: Option<u64>, max: u64| {
            if setting.is_some() { 0 } else { (spare / 16).min(max - CACHE_BYTES_MIN) }
        };
        let blocks_growth = growth(storage.block_cache_mb, BLOCK_CACHE_BYTES_MAX);
        let buffers_growth = growth(storage.write_buffer_mb, WRITE_BUFFERS_BYTES_MAX);
        let spare = spare - blocks_growth - buffers_growth * 3 / 2;
        let processors = processors.min(PROCESSORS_MIN + spare / 2 / PROCESSOR_BYTES);
        Self {
            needed_bytes,
            commands_bytes: COMMANDS_BYTES_MIN + spare / 4,
            links_bytes: LINKS_BYTES_MIN + spare / 8,
            search_index_bytes,
            block_cache_bytes: blocks_min + blocks_growth,
            write_buffer_bytes: buffers_min / 2,
            busy_write_buffer_bytes: buffers_min / 2 + buffers_growth / 2,
            processors: processors.max(PROCESSORS_MIN) as u32,
        }
    }
}

/// The memory limit of this process in bytes: `[limits] memory_mb`, or else its share of its
/// control group's limit, or else a quarter of the machine's memory.
pub fn process_bytes(limits: &LimitsConfig) -> u64 {
    if limits.memory_mb > 0 {
        return limits.memory_mb << 20;
    }
    let machine = fs::read_to_string("/proc/meminfo").ok();
    let machine = machine.and_then(|text| proc_bytes(&text, "MemTotal:"));
    let shares = std::env::var(SHARES_VARIABLE).ok();
    derive(group_share(std::process::id(), shares.as_deref(), machine), machine)
}

/// The bytes that a process may use in its control group, if that has a limit. `shares` is the
/// process's value of [`SHARES_VARIABLE`].
pub fn group_share(pid: u32, shares: Option<&str>, machine: Option<u64>) -> Option<u64> {
    divide(cgroup::memory_limit(pid)?, shares, machine)
}

fn divide(limit: u64, shares: Option<&str>, machine: Option<u64>) -> Option<u64> {
    let shares = shares.and_then(|count| count.parse().ok()).unwrap_or(1).max(1);
    // Version 1 of control groups shows a huge number if there is no limit.
    machine.is_none_or(|machine| limit < machine).then_some(limit / shares)
}

/// The part of the limit that a router may use, in bytes.
pub fn router_bytes(limits: &LimitsConfig, is_embedded: bool) -> u64 {
    let divisor = if is_embedded { EMBEDDED_ROUTER_DIVISOR } else { 1 };
    let bytes = process_bytes(limits) / divisor;
    if limits.memory_mb > 0 { bytes } else { bytes.min(ROUTER_DEFAULT_BYTES) }
}

/// The part of the limit that a node may use besides its embedded router, in bytes.
fn node_bytes(limits: &LimitsConfig, has_router: bool) -> u64 {
    let router = if has_router { router_bytes(limits, true) } else { 0 };
    process_bytes(limits).saturating_sub(router)
}

fn derive(cgroup: Option<u64>, machine: Option<u64>) -> u64 {
    let bytes = cgroup.or(machine.map(|machine| machine / PROCESSES_PER_MACHINE));
    bytes.unwrap_or(UNKNOWN_MACHINE_BYTES).max(MEMORY_MB_MIN << 20)
}

/// Finds a line such as `VmRSS:  12 kB` in a file of `/proc`, and returns bytes.
pub fn proc_bytes(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    let kib: u64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kib << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_follows_the_control_group_or_the_machine() {
        assert_eq!(derive(Some(1 << 30), Some(16 << 30)), 1 << 30);
        assert_eq!(derive(None, Some(16 << 30)), 4 << 30);
        assert_eq!(divide(1 << 62, None, Some(16 << 30)), None);
        assert_eq!(divide(32 << 30, Some("4"), Some(16 << 30)), None);
        let shared = [None, Some("4"), Some("0"), Some("x")].map(|it| divide(8 << 30, it, None));
        assert_eq!(shared, [8, 2, 8, 8].map(|gib| Some(gib << 30)));
        assert_eq!(derive(Some(1 << 20), None), MEMORY_MB_MIN << 20);
        assert_eq!(derive(None, None), UNKNOWN_MACHINE_BYTES);
    }

    #[test]
    fn the_parts_of_a_node_fit_into_its_limit_on_any_machine() {
        let config = Config::default();
        let needed = NodeMemory::new(&config, 0, 1).needed_bytes;
        assert_eq!(needed, 480 << 20);
        for (limit, processors, busy) in [(512 << 20, 64, 2), (1 << 30, 64, 4), (8 << 30, 16, 16)] {
            let node = NodeMemory::new(&config, limit, processors);
            assert_eq!(node.processors, busy);
            let added = (u64::from(node.processors) - PROCESSORS_MIN) * PROCESSOR_BYTES;
            let added = added + node.links_bytes - LINKS_BYTES_MIN;
            let added = added + node.search_index_bytes - INDEX_BYTES_MIN;
            let added = added + node.block_cache_bytes - CACHE_BYTES_MIN;
            let added = added + (node.busy_write_buffer_bytes - node.write_buffer_bytes) * 3;
            let added = added + (limit - needed) / (128 << 20) * (8 << 20);
            assert!(needed + added + node.commands_bytes - COMMANDS_BYTES_MIN <= limit);
        }
    }

    #[test]
    fn search_indexes_grow_with_the_limit_unless_they_have_a_setting() {
        let index_mb = |config: &Config| {
            [256, 512, 768, 1_024, 16_384]
                .map(|mb: u64| NodeMemory::new(config, mb << 20, 2).search_index_bytes >> 20)
        };
        let mut config = Config::default();
        assert_eq!(index_mb(&config), [48, 72, 192, 256, 1_024]);
        config.storage.search_index_mb = Some(0);
        assert_eq!(index_mb(&config), [0; 5]);
    }

    #[test]
    fn caches_grow_with_the_limit_unless_they_have_a_setting() {
        let sizes_mb = |config: &Config| {
            [256, 512, 2_048, 65_536].map(|mb: u64| {
                let node = NodeMemory::new(config, mb << 20, 2);
                (node.block_cache_bytes >> 20, node.busy_write_buffer_bytes >> 20)
            })
        };
        let mut config = Config::default();
        assert_eq!(sizes_mb(&config), [(32, 16), (32, 16), (94, 47), (1_024, 48)]);
        (config.storage.block_cache_mb, config.storage.write_buffer_mb) = (Some(8), Some(600));
        assert_eq!(sizes_mb(&config), [(8, 300); 4]);
    }

    #[test]
    fn a_node_shares_its_limit_with_an_embedded_router() {
        let limits = LimitsConfig { memory_mb: 4_096, ..LimitsConfig::default() };
        assert_eq!((node_bytes(&limits, true), router_bytes(&limits, true)), (3 << 30, 1 << 30));
        assert_eq!((node_bytes(&limits, false), router_bytes(&limits, false)), (4 << 30, 4 << 30));
        assert!(router_bytes(&LimitsConfig::default(), false) <= ROUTER_DEFAULT_BYTES);
    }

    #[test]
    fn parses_sizes_in_proc() {
        let text = "MemTotal: 16 kB\nMemAvailable:    8 kB\n";
        assert_eq!(proc_bytes(text, "MemAvailable:"), Some(8 << 10));
        assert_eq!(proc_bytes(text, "VmRSS:"), None);
    }
}

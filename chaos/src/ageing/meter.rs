//! Measures nodes from outside: their files, the bytes that they write, and their memory.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use super::MIB;
use crate::error::HarnessError;
use crate::footprint::{peak_kib, status_value};
use crate::ranch::Ranch;
use crate::wait::until;

/// Time without notable writes after which the nodes are at rest.
const REST: Duration = Duration::from_secs(6);

/// The bytes that each node has written to its disk.
pub(super) type Written = BTreeMap<u32, u64>;

pub(super) struct Meter {
    dirs: BTreeMap<u32, PathBuf>,
    /// Bytes written by each process, by its node and the number of its start.
    written: BTreeMap<(u32, u64), u64>,
    /// The peak of any node.
    pub(super) memory_bytes: u64,
}

impl Meter {
    pub(super) fn new(ranch: &Ranch) -> Result<Self, HarnessError> {
        let dir = |id| ranch.node_config(id).map(|node| (id, node.data_dir.clone()));
        let dirs = ranch.node_ids().into_iter().map(dir).collect::<Result<_, _>>()?;
        Ok(Self { dirs, written: BTreeMap::new(), memory_bytes: 0 })
    }

    /// Reads the counters of all nodes, which must be running. They are lost when a node is killed.
    pub(super) fn sample(&mut self, ranch: &mut Ranch) -> Result<Written, HarnessError> {
        for &id in self.dirs.keys() {
            let node = ranch.node(id)?;
            let counters = node.pid().and_then(|pid| {
                let io = fs::read_to_string(format!("/proc/{pid}/io")).ok()?;
                status_value(&io, "write_bytes:").zip(peak_kib(pid))
            });
            let ended = || HarnessError::NotRunning { name: node.name().to_owned() };
            let (bytes, memory_kib) = counters.ok_or_else(ended)?;
            self.written.insert((id, node.starts()), bytes);
            self.memory_bytes = self.memory_bytes.max(memory_kib << 10);
        }
        let mut sums = Written::new();
        for ((id, _), bytes) in &self.written {
            *sums.entry(*id).or_default() += bytes;
        }
        Ok(sums)
    }

    /// Fails if idle nodes keep rewriting their files.
    pub(super) async fn wait_for_rest(
        &mut self,
        ranch: &mut Ranch,
        limit: Duration,
    ) -> Result<Written, HarnessError> {
        until("the nodes to stop writing", limit, async || {
            let before = self.sample(ranch).ok()?;
            tokio::time::sleep(REST).await;
            self.sample(ranch).ok().filter(|after| largest_growth(&before, after) < 4 * MIB)
        })
        .await
    }

    /// The largest size of a node's state database, and the largest number of its files.
    pub(super) fn state(&self) -> (u64, u64) {
        self.dirs.values().fold((0, 0), |(bytes, count), dir| {
            // Compactions remove files meanwhile.
            let files = fs::read_dir(dir.join("state/db")).into_iter().flatten().flatten();
            let sizes: Vec<_> = files.filter_map(|it| Some(it.metadata().ok()?.len())).collect();
            (u64::max(bytes, sizes.iter().sum()), u64::max(count, sizes.len() as u64))
        })
    }

    /// Whether a file of any node but the `absent` one contains the text.
    pub(super) fn finds(&self, text: &str, absent: Option<u32>) -> Result<bool, HarnessError> {
        let dirs = self.dirs.iter().filter(|(id, _)| Some(**id) != absent).map(|(_, dir)| dir);
        let mut grep = Command::new("grep");
        grep.env("LC_ALL", "C").args(["-rqsF", "--exclude=reserve", text]).args(dirs);
        // After an error, such as a file that has just been replaced, the text may still exist.
        Ok(grep.status().map_err(HarnessError::io("running grep"))?.code() != Some(1))
    }
}

/// The most bytes that a node has written between two samples.
pub(super) fn largest_growth(before: &Written, after: &Written) -> u64 {
    after.iter().map(|(id, bytes)| bytes - before[id]).max().unwrap_or(0)
}

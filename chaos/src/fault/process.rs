//! Process faults: nodes are killed, paused, restarted, upgraded, restarted without data, or
//! exchange their names and addresses.

use std::fs;
use std::path::Path;
use std::time::Duration;

use super::{FaultKind, Injection};
use crate::error::HarnessError;
use crate::ranch::Ranch;

/// Maximum time for a node to stop after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// Nodes whose processes are stopped.
#[derive(Debug)]
pub struct DownNodes {
    kind: FaultKind,
    nodes: Vec<u32>,
}

impl DownNodes {
    /// Stops the processes of the nodes, several at the same moment.
    pub async fn begin(injection: Injection<'_>, ranch: &mut Ranch) -> Result<Self, HarnessError> {
        let Injection { spec, nodes, .. } = injection;
        let sudden = matches!(spec.kind, FaultKind::Kill | FaultKind::LostDisk);
        if sudden && nodes.len() > 1 {
            // Pause all nodes first, so that none notices the death of another.
            ranch.pause_nodes(nodes)?;
        }
        for &node in nodes {
            match spec.kind {
                FaultKind::Pause => ranch.node(node)?.pause()?,
                FaultKind::Restart | FaultKind::Upgrade | FaultKind::Exchange => {
                    ranch.node(node)?.stop(STOP_TIMEOUT).await?;
                }
                FaultKind::LostDisk => {
                    ranch.node(node)?.kill()?;
                    let dir = ranch.node_config(node)?.data_dir.clone();
                    fs::remove_dir_all(&dir).map_err(HarnessError::io("losing a disk"))?;
                }
                _ => ranch.node(node)?.kill()?,
            }
        }
        Ok(Self { kind: spec.kind, nodes: nodes.to_vec() })
    }

    /// Starts the processes again. For upgrades, returns how many run the intended binary.
    pub fn heal(self, ranch: &mut Ranch) -> Result<Option<u64>, HarnessError> {
        if self.kind == FaultKind::Exchange {
            ranch.exchange_names(&self.nodes)?;
            ranch.exchange_addresses(&self.nodes)?;
        }
        let mut upgraded = 0;
        for &node in &self.nodes {
            match self.kind {
                FaultKind::Pause => ranch.node(node)?.resume()?,
                FaultKind::Upgrade => {
                    let program = ranch.swap_binary(node)?;
                    let process = ranch.node(node)?;
                    process.start()?;
                    upgraded += u64::from(runs(process.pid(), &program));
                }
                _ => ranch.node(node)?.start()?,
            }
        }
        Ok((self.kind == FaultKind::Upgrade).then_some(upgraded))
    }
}

/// Whether a process runs this executable file.
fn runs(pid: Option<u32>, program: &Path) -> bool {
    let started = pid.and_then(|pid| fs::read_link(format!("/proc/{pid}/exe")).ok());
    started.is_some() && started == fs::canonicalize(program).ok()
}

//! Finds out whether this node's disks still finish writes.
//!
//! The probe is the smallest write there is: it syncs a folder's new modification time. That needs
//! no free space, and a slow disk finishes it long before a batch of the log or a flush. An error
//! also ends the write, so only a hung disk keeps the probe waiting.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ranch_platform::host;
use rustix::fs::{Timespec, Timestamps, UTIME_NOW, futimens};

use super::Storage;
use crate::cluster::Cluster;
use crate::tasks::{Outcome, Task, TaskError};

/// Time between two probes.
pub(crate) const INTERVAL: Duration = Duration::from_secs(5);
/// Time between two looks at a simulated disk.
const SIMULATED_STEP: Duration = Duration::from_millis(100);

/// Probes the disks of the log and the state, which may differ.
pub(crate) struct ProbeDisks {
    pub(crate) storage: Arc<Storage>,
    pub(crate) cluster: Arc<Cluster>,
    /// The log's position at the latest probe.
    pub(crate) probed_at: u64,
}

impl Task for ProbeDisks {
    async fn run(&mut self) -> Outcome {
        let log = &self.storage.log;
        let before = std::mem::replace(&mut self.probed_at, log.durable_sequence());
        // An idle node lets its disks sleep.
        if before == self.probed_at && log.stats().queued_bytes == 0 {
            return Ok(());
        }
        for folder in ["log", "state"] {
            let dir = self.storage.dir.join(folder);
            self.cluster.disk_waits.time(probe(&dir)).await.map_err(|error| {
                TaskError::Deferred(format!("cannot sync {}: {error}", dir.display()))
            })?;
        }
        Ok(())
    }
}

async fn probe(dir: &Path) -> io::Result<()> {
    if let Some(simulator) = host::simulator() {
        while simulator.is_disk_stalled() {
            tokio::time::sleep(SIMULATED_STEP).await;
        }
        return Ok(());
    }
    let dir = dir.to_owned();
    let touched = host::spawn_blocking(move || {
        let (dir, now) = (File::open(dir)?, Timespec { tv_sec: 0, tv_nsec: UTIME_NOW });
        futimens(&dir, &Timestamps { last_access: now, last_modification: now })?;
        dir.sync_all()
    });
    touched.await.map_err(io::Error::other)?
}

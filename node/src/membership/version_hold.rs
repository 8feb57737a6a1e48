//! Keeps the cluster version after an upgrade, so that a rollback stays possible.
//!
//! The previous release could not apply such a setting in the meta group, so each node has its own
//! files. It counts a day from when it sees that all nodes support the next version. A node that
//! joins or returns later can thus only prolong that day, and a rollback begins it again.

use std::fs;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use parking_lot::Mutex;
use ranch_platform::{atomic_file, host};
use ranch_proto::limit::Limit;

/// The file in a node's data directory that holds a version until `ranch upgrade --finish`. It
/// contains the version, which gossip tells the other nodes.
pub const HOLD_FILE: &str = "hold-version";
/// The file with the end of the day, in milliseconds since the Unix epoch.
pub const GRACE_FILE: &str = "hold-version-until";
/// Time for which an upgrade can be rolled back, in milliseconds.
const GRACE_MS: u64 = 24 * 3_600_000;

pub(crate) struct VersionHold {
    /// Whether the configuration lets only an operator raise the version.
    is_configured: bool,
    /// The highest held version that this node has heard of, or 0.
    held: AtomicU32,
    grace_file: PathBuf,
    grace_end_ms: Mutex<Option<u64>>,
}

impl VersionHold {
    pub(crate) fn load(data_dir: &Path, is_configured: bool) -> Self {
        let held = read_number::<u32>(&data_dir.join(HOLD_FILE)).unwrap_or_default();
        let grace_file = data_dir.join(GRACE_FILE);
        let grace_end_ms = Mutex::new(read_number(&grace_file));
        Self { is_configured, held: held.into(), grace_file, grace_end_ms }
    }

    /// Begins the day once all nodes support the next version, and otherwise forgets it.
    pub(crate) fn observe(&self, is_upgraded: bool) {
        let mut end_ms = self.grace_end_ms.lock();
        if is_upgraded == end_ms.is_some() {
            return;
        }
        *end_ms = is_upgraded.then(|| now_ms() + Limit::RollbackMs.of(GRACE_MS));
        let path = &self.grace_file;
        let stored = match *end_ms {
            Some(ms) => atomic_file::write(path, ms.to_string().as_bytes(), atomic_file::SHARED),
            None => fs::remove_file(path),
        };
        if let Err(error) = stored {
            tracing::warn!(%error, "cannot update {}", path.display());
        }
    }

    pub(crate) fn merge(&self, version: u32) {
        self.held.fetch_max(version, Relaxed);
    }

    pub(crate) fn get(&self) -> u32 {
        self.held.load(Relaxed)
    }

    pub(crate) fn holds(&self, version: u32) -> bool {
        now_ms() < self.end_ms(version)
    }

    /// As `NodeStatusReply.version_held_until_ms`.
    pub(crate) fn end_ms(&self, version: u32) -> u64 {
        let is_unlimited = self.is_configured || self.get() == version;
        if is_unlimited { u64::MAX } else { self.grace_end_ms.lock().unwrap_or(0) }
    }
}

fn now_ms() -> u64 {
    host::unix_time().as_millis() as u64
}

fn read_number<T: FromStr>(path: &Path) -> Option<T> {
    fs::read_to_string(path).ok()?.trim().parse().ok()
}

//! The cluster version that `ranch upgrade --hold` keeps, so that a rollback stays possible.
//!
//! The previous release could not apply such a setting in the meta group. So the command leaves a
//! file on the machines, and gossip tells the other nodes. Once the version has risen, the file has
//! no effect.

use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

/// The file in a node's data directory. It contains the version.
pub const HOLD_FILE: &str = "hold-version";

/// The highest held version that this node has heard of, or 0.
#[derive(Default)]
pub(crate) struct VersionHold(AtomicU32);

impl VersionHold {
    pub(crate) fn load(&self, data_dir: &Path) {
        let text = std::fs::read_to_string(data_dir.join(HOLD_FILE)).unwrap_or_default();
        self.merge(text.trim().parse().unwrap_or_default());
    }

    pub(crate) fn merge(&self, version: u32) {
        self.0.fetch_max(version, Relaxed);
    }

    pub(crate) fn get(&self) -> u32 {
        self.0.load(Relaxed)
    }
}

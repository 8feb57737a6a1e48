//! The cluster version that an upgrade keeps, so that a rollback stays possible.
//!
//! The previous release could not apply such a setting in the meta group. So the command leaves a
//! file on each machine before it restarts the node. Once the version has risen, the file has no
//! effect.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// The file in a node's data directory that holds a version until `ranch upgrade --finish`. It
/// contains the version, which gossip tells the other nodes.
pub const HOLD_FILE: &str = "hold-version";
/// The file that holds a version for a day after it was written. Gossip does not carry it.
pub const GRACE_FILE: &str = "hold-version-for-a-day";
/// Time for which [`GRACE_FILE`] applies.
const GRACE: Duration = Duration::from_hours(24);

#[derive(Default)]
pub(crate) struct VersionHold {
    /// The highest held version that this node has heard of, or 0.
    held: AtomicU32,
    /// The version in [`GRACE_FILE`], and when its day ends.
    grace: Option<(u32, Instant)>,
}

impl VersionHold {
    pub(crate) fn load(data_dir: &Path) -> Self {
        let held = read_version(&data_dir.join(HOLD_FILE)).unwrap_or_default();
        Self { held: held.into(), grace: read_grace(&data_dir.join(GRACE_FILE)) }
    }

    pub(crate) fn merge(&self, version: u32) {
        self.held.fetch_max(version, Relaxed);
    }

    pub(crate) fn get(&self) -> u32 {
        self.held.load(Relaxed)
    }

    pub(crate) fn holds(&self, version: u32) -> bool {
        self.get() == version
            || self.grace.is_some_and(|(held, end)| held == version && Instant::now() < end)
    }
}

fn read_version(path: &Path) -> Option<u32> {
    fs::read_to_string(path).ok()?.trim().parse().ok()
}

fn read_grace(path: &Path) -> Option<(u32, Instant)> {
    // After the clock was set back, the file counts as new.
    let age = fs::metadata(path).ok()?.modified().ok()?.elapsed().unwrap_or_default();
    Some((read_version(path)?, Instant::now() + GRACE.checked_sub(age)?))
}

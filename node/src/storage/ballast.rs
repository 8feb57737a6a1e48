//! A file that holds disk space until this node needs it, like `CockroachDB`'s ballast.
//!
//! The [reserve file](super::disk) is removed as soon as the disk fills up, so the program that
//! fills it can take that space, too. The ballast stays until the node has work that frees space.
//! Its last part stays until the node starts. It never counts as free space.

use std::fs::{self, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate};

use super::disk::disk_bytes;

const FILE: &str = "ballast";
/// Bytes that only a start may use.
const START_BYTES: u64 = 4 << 20;
/// Free bytes that opening the databases needs, and that the part for the next start leaves.
pub(super) const OPEN_BYTES: u64 = 1 << 20;

/// What the node needs from its ballast.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    Nothing,
    /// Space for work that frees space.
    Work,
    /// Space to open the databases.
    Start,
}

pub(super) struct Ballast {
    path: PathBuf,
}

impl Ballast {
    pub(super) fn in_dir(dir: &Path) -> Self {
        Self { path: dir.join(FILE) }
    }

    /// Resizes the file. It should hold `work_bytes` besides the part for a start, but takes them
    /// only from the `spare_bytes` among the `free_bytes`.
    pub(super) fn adjust(
        &self,
        need: Need,
        work_bytes: u64,
        free_bytes: u64,
        spare_bytes: u64,
    ) -> io::Result<()> {
        let held = fs::metadata(&self.path).map_or(0, |file| file.len());
        let wanted = size(need, held, work_bytes, free_bytes, spare_bytes);
        if wanted == held {
            return Ok(());
        }
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(&self.path)?;
        if wanted > held {
            let grown = fallocate(&file, FallocateFlags::empty(), held, wanted - held);
            return grown.or_else(|error| file.set_len(held).and(Err(error.into())));
        }
        tracing::warn!(freed_mb = (held - wanted) >> 20, "the disk is full: using the ballast");
        // A file system that copies on write may lack the space to shorten a file.
        file.set_len(wanted).or_else(|_| fs::remove_file(&self.path))?;
        // A journal reuses the blocks only after a commit.
        file.sync_all()
    }
}

/// Whether so few free bytes may keep a node from starting.
pub(super) fn hinders_start(free_bytes: u64) -> bool {
    free_bytes < 2 * OPEN_BYTES
}

/// Frees space on a full disk, for a program that writes files before it starts the node in `dir`.
pub fn make_room_to_start(dir: &Path) {
    if disk_bytes(dir).is_some_and(|(_, free)| hinders_start(free)) {
        // If this fails, the program's own write reports the full disk.
        let _ = Ballast::in_dir(dir).adjust(Need::Start, 0, 0, 0);
    }
}

fn size(need: Need, held: u64, work_bytes: u64, free_bytes: u64, spare_bytes: u64) -> u64 {
    let for_start = START_BYTES.min(held + free_bytes.saturating_sub(OPEN_BYTES));
    match need {
        Need::Start => held.saturating_sub(START_BYTES),
        Need::Work => for_start,
        Need::Nothing => {
            let whole = (START_BYTES + work_bytes).min(held + spare_bytes);
            // Growing in whole mebibytes keeps the file from changing with every write.
            held.max(for_start).max(whole >> 20 << 20)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ballast_takes_spare_space_and_keeps_a_part_for_the_next_start() {
        let mib = |need, held: u64, free: u64, spare: u64| {
            size(need, held << 20, 60 << 20, free << 20, spare << 20) >> 20
        };
        assert_eq!(mib(Need::Nothing, 0, 900, 500), 64);
        assert_eq!(mib(Need::Nothing, 4, 410, 10), 14);
        assert_eq!(mib(Need::Nothing, 64, 0, 0), 64, "another program has taken the rest");
        assert_eq!(mib(Need::Work, 64, 0, 0), 4);
        assert_eq!(mib(Need::Nothing, 4, 60, 0), 4, "the work keeps its space");
        assert_eq!(mib(Need::Start, 64, 0, 0), 60);
        assert_eq!(mib(Need::Start, 4, 0, 0), 0);
        assert_eq!(mib(Need::Nothing, 0, 4, 0), 3);
    }
}

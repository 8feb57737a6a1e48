//! What the state database and the log know about their disk.

/// Free space on the disk of a database.
#[derive(Clone, Copy, Debug)]
pub struct DiskSpace {
    /// Bytes that may still be written.
    pub free_bytes: u64,
    /// Whether space must be reclaimed as soon as possible.
    pub scarce: bool,
}

impl DiskSpace {
    /// Bytes that one step of background work may write before it frees any. The other half stays
    /// for the log and for flushes, on which deletions, erasures and revocations depend.
    pub fn work_bytes(self) -> u64 {
        self.free_bytes / 2
    }
}

impl Default for DiskSpace {
    /// Unlimited space.
    fn default() -> Self {
        Self { free_bytes: u64::MAX, scarce: false }
    }
}

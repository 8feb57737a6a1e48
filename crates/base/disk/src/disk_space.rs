//! What the state database and the log know about their disk.

/// Free space on the disk of a database.
#[derive(Clone, Copy, Debug)]
pub struct DiskSpace {
    /// Bytes that may still be written.
    pub free_bytes: u64,
    /// Whether space must be reclaimed as soon as possible.
    pub scarce: bool,
}

impl Default for DiskSpace {
    /// Unlimited space.
    fn default() -> Self {
        Self { free_bytes: u64::MAX, scarce: false }
    }
}

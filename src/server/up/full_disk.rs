//! Explains the exit of a process whose disk is so full that it could not log the reason.

use std::path::Path;

/// Free bytes below which a disk counts as full.
const FREE_MIN: u64 = 1 << 20;

/// Adds to `reason` that the disk of `log` is full, if it is.
pub fn explain(reason: String, log: &Path) -> String {
    match rustix::fs::statvfs(log) {
        Ok(disk) => with_free_bytes(reason, disk.f_bavail.saturating_mul(disk.f_frsize)),
        Err(_) => reason,
    }
}

fn with_free_bytes(reason: String, free: u64) -> String {
    if free >= FREE_MIN {
        return reason;
    }
    format!("{reason}; disk full: free some space, or choose another disk with --data-dir")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_full_disk_is_mentioned() {
        let explained = |free| with_free_bytes("exit status: 1".to_owned(), free);
        assert!(explained(0).starts_with("exit status: 1; disk full"));
        assert_eq!(explained(FREE_MIN), "exit status: 1");
    }
}

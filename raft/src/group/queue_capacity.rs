//! Limits the number and the bytes of the commands that wait for a group.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Bytes of waiting commands above which further ones are rejected.
const BYTES_MAX: usize = 64 << 20;

#[derive(Debug, Default)]
pub(super) struct QueueCapacity {
    commands_max: usize,
    commands: AtomicUsize,
    bytes: AtomicUsize,
}

/// Counts a command until it is dropped.
#[derive(Debug)]
pub(super) struct QueuePlace {
    capacity: Arc<QueueCapacity>,
    bytes: usize,
}

impl QueueCapacity {
    pub(super) fn new(commands_max: usize) -> Arc<Self> {
        Arc::new(Self { commands_max, ..Self::default() })
    }

    /// A place for a command of this size; `None` if the queue is full.
    pub(super) fn reserve(self: &Arc<Self>, bytes: usize) -> Option<QueuePlace> {
        let has_place = self.commands.fetch_add(1, Relaxed) < self.commands_max;
        let has_memory = self.bytes.fetch_add(bytes, Relaxed) <= BYTES_MAX;
        let place = QueuePlace { capacity: Arc::clone(self), bytes };
        (has_place && has_memory).then_some(place)
    }
}

impl Drop for QueuePlace {
    fn drop(&mut self) {
        self.capacity.commands.fetch_sub(1, Relaxed);
        self.capacity.bytes.fetch_sub(self.bytes, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_is_full_by_number_or_by_bytes() {
        let capacity = QueueCapacity::new(100);
        for (bytes, expected) in [(1, 100), (1 << 20, 65), (1, 100)] {
            let places: Vec<_> = (0..200).filter_map(|_| capacity.reserve(bytes)).collect();
            assert_eq!(places.len(), expected);
        }
    }
}

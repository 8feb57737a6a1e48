//! The commands that wait for a log entry.
//!
//! Tenants take turns, so that the bulk load of one does not delay the writes of all others. The
//! commands of one tenant keep their order.

use std::collections::{HashMap, VecDeque};

/// Maximum number of commands in one entry.
const COMMANDS_MAX: usize = 256;
/// An entry of at least this size gets no further command. A shard's commands are not larger than
/// this either, so its entries do not exceed 1 MiB.
const ENTRY_BYTES_TARGET: usize = 512 << 10;
/// Bytes after which the turn of a tenant ends.
const TURN_BYTES: usize = 64 << 10;

/// Commands by the hash of their tenant.
pub(super) struct CommandQueue<T> {
    /// Commands with their sizes in bytes. No queue is empty.
    queues: HashMap<u64, VecDeque<(usize, T)>>,
    turns: VecDeque<u64>,
}

impl<T> CommandQueue<T> {
    pub(super) fn new() -> Self {
        Self { queues: HashMap::new(), turns: VecDeque::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.turns.is_empty()
    }

    pub(super) fn push(&mut self, tenant: u64, size: usize, command: T) {
        let queue = self.queues.entry(tenant).or_default();
        if queue.is_empty() {
            self.turns.push_back(tenant);
        }
        queue.push_back((size, command));
    }

    /// Removes the commands of the next entry.
    pub(super) fn take_entry(&mut self) -> Vec<T> {
        let (mut entry, mut bytes) = (Vec::new(), 0);
        while entry.len() < COMMANDS_MAX
            && bytes < ENTRY_BYTES_TARGET
            && let Some(tenant) = self.turns.pop_front()
            && let Some(mut queue) = self.queues.remove(&tenant)
        {
            let turn_end = ENTRY_BYTES_TARGET.min(bytes + TURN_BYTES);
            while entry.len() < COMMANDS_MAX
                && bytes < turn_end
                && let Some((size, command)) = queue.pop_front()
            {
                bytes += size;
                entry.push(command);
            }
            if !queue.is_empty() {
                self.queues.insert(tenant, queue);
                self.turns.push_back(tenant);
            }
        }
        entry
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_overtake_only_those_of_other_tenants() {
        let mut queue = CommandQueue::new();
        let commands = [(1, 300), (1, 300), (1, 300), (1, 1), (2, 1), (2, 1)];
        for (number, (tenant, kib)) in commands.into_iter().enumerate() {
            queue.push(tenant, kib << 10, number);
        }
        assert_eq!(queue.take_entry(), [0, 4, 5, 1]);
        assert_eq!(queue.take_entry(), [2, 3]);
        assert!(queue.is_empty() && queue.queues.is_empty());
    }

    #[test]
    fn entries_stay_within_their_limits() {
        let mut queue = CommandQueue::new();
        let mut left = 0;
        for size in [1, 3_000, ENTRY_BYTES_TARGET - 1, ENTRY_BYTES_TARGET] {
            (0..1_000).for_each(|number| queue.push(number % 7, size, size));
            left += 1_000;
        }
        while !queue.is_empty() {
            let entry = queue.take_entry();
            assert!(entry.len() <= COMMANDS_MAX && entry.iter().sum::<usize>() < 1 << 20);
            left -= entry.len();
        }
        assert_eq!(left, 0);
    }
}

//! Work that any machine may do, and that fails on some of them: backups and heartbeats.
//!
//! The cluster metadata lists the workers that have tried in the current round, and all others go
//! first. So every worker gets a turn, however many fail.

/// Maximum workers in a round. It bounds the list if their names keep changing.
const WORKERS_MAX: usize = 32;

/// Records a worker's turn. Its second turn begins a new round.
pub fn take_turn<T: PartialEq>(tried: &mut Vec<T>, worker: T) {
    if tried.contains(&worker) || tried.len() >= WORKERS_MAX {
        tried.clear();
    }
    tried.push(worker);
}

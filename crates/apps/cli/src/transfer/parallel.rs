//! Work on many small files, which one thread would spend mostly in system calls.

use std::panic::resume_unwind;
use std::thread;

/// Maximum threads. Each may have a whole file in memory.
const THREADS_MAX: usize = 4;
/// Items that are worth the start of a thread.
const ITEMS_MIN: usize = 32;

/// Maps items on several threads, and returns the results in the order of the items.
pub fn map<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let threads = thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX);
    let run = &|part: &[T]| part.iter().map(&work).collect::<Vec<_>>();
    let mut parts = items.chunks(items.len().div_ceil(threads).max(ITEMS_MIN));
    let first = parts.next().unwrap_or_default();
    thread::scope(|scope| {
        let start = |part| (part, thread::Builder::new().spawn_scoped(scope, move || run(part)));
        let others: Vec<_> = parts.map(start).collect();
        let mut results = run(first);
        for (part, started) in others {
            results.extend(match started {
                Ok(thread) => thread.join().unwrap_or_else(|panic| resume_unwind(panic)),
                Err(_) => run(part),
            });
        }
        results
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn results_keep_the_order_of_the_items() {
        for count in [0, 1, 33, 1_001] {
            let items: Vec<u32> = (0..count).collect();
            assert_eq!(super::map(&items, |item| *item), items);
        }
    }
}

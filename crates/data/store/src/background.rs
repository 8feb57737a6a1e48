//! Threads with lower priority for background work, such as exporting and hashing whole
//! shards, so that client requests are served first.

use std::sync::{Arc, LazyLock};
use std::time::Duration;
use std::{fs, io};

use ranch_platform::host::{self, Thread};
use rustix::process::{Pid, getpid, getpriority_process, setpriority_process};

/// Added to the nice value of background threads. When these threads compete with a request for a
/// processor, they get about a tenth of the request's time, since each step changes the weight by a
/// factor of 1.25 (see sched(7)). A larger value could starve them while a request waits for a lock
/// that they hold.
const NICE_STEPS: i32 = 10;
/// Name of `RocksDB`'s threads for compactions.
const COMPACTION_THREADS: &str = "rocksdb:low";

/// Nice value of the process when it was started, which threads that serve requests keep.
static PROCESS_NICE: LazyLock<i32> =
    LazyLock::new(|| getpriority_process(Some(getpid())).unwrap_or(0));

/// Each running thread holds a clone.
static RUNNING: LazyLock<Arc<()>> = LazyLock::new(Arc::default);

/// Starts a thread with lower priority than those that serve requests.
///
/// # Errors
/// When the system cannot start another thread.
pub fn spawn(name: String, work: impl FnOnce() + Send + 'static) -> io::Result<Thread> {
    spawn_urgent(name, move || {
        // A simulation reuses its threads, and always waits for the one that runs.
        if host::simulator().is_none() {
            lower_priority(None);
        }
        work();
    })
}

/// As [`spawn`], with the usual priority, for work that requests or a recovery wait for.
pub fn spawn_urgent(name: String, work: impl FnOnce() + Send + 'static) -> io::Result<Thread> {
    let running = Arc::clone(&RUNNING);
    host::spawn_thread(name, move || {
        work();
        drop(running);
    })
}

/// Waits until all threads of this module have ended, or for about `limit`. Call it before
/// the process exits: a thread that closes a database after `RocksDB`'s globals aborts the process.
pub fn wait_for_threads(limit: Duration) {
    const PAUSE: Duration = Duration::from_millis(5);
    let mut left = limit;
    while Arc::strong_count(&RUNNING) > 1 && !left.is_zero() {
        host::sleep(PAUSE);
        left = left.saturating_sub(PAUSE);
    }
}

/// Lowers the priority of the threads for compactions. Call this after opening a database, when all
/// of its threads exist. (`RocksDB` itself can only lower the priority by 19 steps, to about a
/// seventieth of the normal share.)
pub fn lower_compaction_priority() {
    for (thread, name) in threads() {
        if name == COMPACTION_THREADS {
            lower_priority(Some(thread));
        }
    }
}

/// The threads of this process with their names. Empty if `/proc` is not available.
fn threads() -> Vec<(Pid, String)> {
    let listed = fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    let threads = listed.filter_map(|thread| {
        let id = Pid::from_raw(thread.file_name().to_str()?.parse().ok()?)?;
        let name = fs::read_to_string(thread.path().join("comm")).ok()?;
        Some((id, name.trim_end().to_owned()))
    });
    threads.collect()
}

/// Lowers the priority of a thread, by default the current one. Despite the function's name, Linux
/// sets the priority of a single thread. If this fails, the thread runs at its normal priority.
fn lower_priority(thread: Option<Pid>) {
    let _ = setpriority_process(thread, *PROCESS_NICE + NICE_STEPS);
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use ranch_disk::rocks;

    use super::*;
    use crate::db::store::open_database;

    #[test]
    fn spawn_lowers_the_priority_of_the_new_thread_only() {
        let before = getpriority_process(None).unwrap();
        let (sender, receiver) = mpsc::sync_channel(1);
        let report = move || sender.send(getpriority_process(None)).unwrap();
        spawn("background".into(), report).unwrap();
        let background = receiver.recv().unwrap().unwrap();
        assert_eq!(background, (before + NICE_STEPS).min(19));
        assert_eq!(getpriority_process(None).unwrap(), before);
    }

    #[test]
    fn threads_have_released_what_they_own_after_the_wait() {
        let database = Arc::new(Duration::from_millis(50));
        let owned = Arc::clone(&database);
        spawn("background".into(), move || host::sleep(*owned)).unwrap();
        wait_for_threads(Duration::from_mins(1));
        assert_eq!(Arc::strong_count(&database), 1);
    }

    #[test]
    fn compactions_have_lower_priority_and_flushes_do_not() {
        let process = getpriority_process(Some(getpid())).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let mut options = rocks::options(rocks::WRITE_BYTES_PER_S);
        options.create_if_missing(true);
        let _db = open_database(&options, dir.path()).unwrap();
        let steps = |name: &str| {
            let named = threads().into_iter().filter(|(_, found)| found == name);
            let steps = named.map(|(id, _)| getpriority_process(Some(id)).unwrap() - process);
            steps.collect::<Vec<_>>()
        };
        let (compactions, flushes) = (steps(COMPACTION_THREADS), steps("rocksdb:high"));
        // The maximum nice value is 19, and the test process may have a high one already.
        let lowered = (process + NICE_STEPS).min(19) - process;
        assert!(!compactions.is_empty() && compactions.iter().all(|steps| *steps == lowered));
        assert!(!flushes.is_empty() && flushes.iter().all(|steps| *steps == 0));
    }
}

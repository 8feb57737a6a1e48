//! The running syncs that use a context, so that a logout can stop them and say so.
//!
//! Each sync watches its context, and ends when that is removed. It also locks a record beside the
//! contexts, so a killed process leaves no live record.

use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};
use std::time::Duration;

use ranch_connection::contexts::{Contexts, directory};
use ranch_proto::api_key::Secret;
use ranch_proto::{backup, hex};
use tokio::time::{Instant, sleep};

const RECORDS: &str = "syncs";
/// Time between two checks of the contexts, or of a record.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum time for the syncs to stop. One may be reading a large file.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// A sync's use of a context.
pub struct Lease {
    pub context: String,
    key: Option<Secret>,
    /// As in the context when the sync began.
    restored_instance: Option<String>,
    _record: Option<File>,
}

impl Lease {
    /// In a read-only home, there is no record. The sync still stops, but a logout cannot name it.
    pub fn new(context: String, key: Option<Secret>, folder: &Path) -> Self {
        let text = format!("{context}\n{}", folder.display());
        let record = directory().and_then(|dir| {
            let name = format!("{:.16}", hex::encode(&backup::digest(text.as_bytes())));
            let path = dir.join(RECORDS).join(name);
            fs::create_dir_all(dir.join(RECORDS)).and_then(|()| fs::write(&path, &text)).ok()?;
            // On Windows, others can read the file only if the lock is shared.
            File::open(path).ok().filter(|file| file.try_lock_shared().is_ok())
        });
        Self { restored_instance: restored_instance(&context), context, key, _record: record }
    }

    /// Whether the context has since moved to a restored tenant.
    pub fn has_moved(&self) -> bool {
        restored_instance(&self.context) != self.restored_instance
    }

    /// Waits until the context is removed, and returns true. With `follows_key`, this also returns
    /// false once the context has another key, or has moved.
    pub async fn ended(&self, follows_key: bool) -> bool {
        loop {
            sleep(POLL_INTERVAL).await;
            // A file that somebody is editing is no logout.
            let Ok(contexts) = Contexts::load() else { continue };
            match contexts.by_name.get(&self.context) {
                None => return true,
                Some(context) if follows_key && Some(context.key()) != self.key => return false,
                Some(it) if follows_key && it.restored_instance != self.restored_instance => {
                    return false;
                }
                Some(_) => {}
            }
        }
    }
}

pub fn restored_instance(context: &str) -> Option<String> {
    Contexts::load().ok()?.by_name.remove(context)?.restored_instance
}

/// A sync that was running when its record was read.
pub struct RunningSync {
    pub folder: String,
    record: PathBuf,
}

/// The syncs that use a context.
pub fn running(context: &str) -> Vec<RunningSync> {
    let entries = directory().and_then(|dir| fs::read_dir(dir.join(RECORDS)).ok());
    let read = |record: PathBuf| {
        let text = fs::read_to_string(&record).ok()?;
        let folder = text.strip_prefix(context)?.strip_prefix('\n')?.to_owned();
        Some(RunningSync { folder, record })
    };
    let all = entries.into_iter().flatten().flatten().filter_map(|entry| read(entry.path()));
    let (running, ended): (Vec<_>, Vec<_>) = all.partition(RunningSync::is_running);
    for sync in ended {
        // A record that stays behind only takes space.
        let _ = fs::remove_file(sync.record);
    }
    running
}

/// Waits for syncs to notice that their context is removed.
pub async fn wait_for_end(syncs: &[RunningSync]) {
    let deadline = Instant::now() + STOP_TIMEOUT;
    while syncs.iter().any(RunningSync::is_running) && Instant::now() < deadline {
        sleep(POLL_INTERVAL / 10).await;
    }
}

impl RunningSync {
    pub fn is_running(&self) -> bool {
        let is_locked = |file: File| matches!(file.try_lock(), Err(TryLockError::WouldBlock));
        File::open(&self.record).is_ok_and(is_locked)
    }
}

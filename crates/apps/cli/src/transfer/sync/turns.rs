//! Lets a watch lend its folder to the command that answers its question.
//!
//! The two signal with locks on empty files in the state folder, so a killed process leaves no
//! stale signal. Only the folder's own lock protects data.

use std::fs::{File, TryLockError};
use std::path::Path;
use std::time::Duration;

use ranch_sync::names::{LOCK_FILE, STATE_FILE, STATE_FOLDER};
use ranch_sync::{Disk, SyncError};
use ranch_terminal::notice;
use tokio::time::{Instant, sleep};

/// Time between two checks of a signal.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Time between two attempts to take a lock.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// Time for which a lock may be taken only because another process checks it.
const CHECK_TIME: Duration = Duration::from_millis(200);
/// Time for which a command waits for a watch without saying so.
const QUIET_TIME: Duration = Duration::from_secs(5);
/// Maximum time for a watch to release the folder. It may be reading a large file.
const RELEASE_TIME: Duration = Duration::from_mins(2);

#[derive(Clone, Copy)]
pub enum Signal {
    /// A sync of any kind or release has the folder.
    Syncing,
    /// A watch is running, even if it has released the folder.
    Watching,
    /// A command wants the folder, or has it.
    Answering,
}

impl Signal {
    fn file_name(self) -> &'static str {
        match self {
            Self::Syncing => LOCK_FILE,
            Self::Watching => "watching",
            Self::Answering => "answering",
        }
    }

    /// Raises the signal until the returned file is dropped.
    pub async fn raise(self, folder: &Path) -> Result<File, SyncError> {
        let path = folder.join(STATE_FOLDER).join(self.file_name());
        let failed = |source| SyncError::File { action: "lock", path: path.clone(), source };
        // Unlike `create`, this creates nothing behind a link.
        let file = File::create_new(&path).or_else(|_| File::options().write(true).open(&path));
        let file = file.map_err(failed)?;
        let lock = || {
            file.try_lock().map_err(|error| match error {
                TryLockError::WouldBlock => SyncError::Busy { folder: folder.to_owned() },
                TryLockError::Error(error) => failed(error),
            })
        };
        retry_while_busy(CHECK_TIME, lock).await?;
        Ok(file)
    }

    pub fn is_raised(self, folder: &Path) -> bool {
        let file = File::open(folder.join(STATE_FOLDER).join(self.file_name()));
        file.is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
    }

    pub async fn wait_until(self, is_raised: bool, folder: &Path) {
        while self.is_raised(folder) != is_raised {
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Returns once another sync has changed the folder's state.
pub async fn wait_for_other_sync(folder: &Path) {
    let state = folder.join(STATE_FOLDER).join(STATE_FILE);
    let written = || state.metadata().and_then(|it| Ok((it.len(), it.modified()?))).ok();
    let before = written();
    while written() == before {
        sleep(POLL_INTERVAL).await;
    }
}

/// Opens and locks a folder. With `has_asked`, this waits for the watch to release it.
pub async fn open(folder: &Path, has_asked: bool) -> Result<Disk, SyncError> {
    let attempt = || Disk::open(folder);
    match retry_while_busy(if has_asked { QUIET_TIME } else { CHECK_TIME }, attempt).await {
        Err(SyncError::Busy { .. }) if has_asked => {
            notice("waiting for the background sync, which is busy or suspended");
            retry_while_busy(RELEASE_TIME, attempt).await
        }
        result => result,
    }
}

async fn retry_while_busy<T>(
    patience: Duration,
    attempt: impl Fn() -> Result<T, SyncError>,
) -> Result<T, SyncError> {
    let end = Instant::now() + patience;
    loop {
        match attempt() {
            Err(SyncError::Busy { .. }) if Instant::now() < end => {}
            result => return result,
        }
        sleep(RETRY_INTERVAL).await;
    }
}

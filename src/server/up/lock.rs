//! Keeps a second `ranch up` from using a data directory. The system releases the lock when its
//! process ends, so a crash leaves nothing to clean up.

use std::fs::{self, File, TryLockError};
use std::path::Path;

use ranch_cli::error::CliError;
use ranch_connection::local::{LocalConfig, ROUTER_URL_FILE};
use ranch_connection::options::LocalArgs;
use ranch_platform::atomic_file::create_private_dir;

use super::UpError;

const FILE: &str = "up.lock";

/// Locks a data directory until the result is dropped.
pub fn acquire(root: &Path) -> Result<File, CliError> {
    create_private_dir(root).map_err(CliError::file("create", root))?;
    let path = root.join(FILE);
    let file = File::create(&path).map_err(CliError::file("create", &path))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(already_running(root).into()),
        Err(TryLockError::Error(error)) => Err(CliError::file("lock", &path)(error)),
    }
}

/// Finds the `ranch up` that explains a port in use: one with this data directory, or one that
/// runs above the working directory.
pub fn running(root: &Path) -> Option<UpError> {
    let is_locked = File::open(root.join(FILE))
        .is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)));
    if is_locked {
        return Some(already_running(root));
    }
    let above = LocalConfig::find(&LocalArgs::default()).ok().filter(|it| it.is_of_parent)?;
    Some(already_running(&above.root))
}

fn already_running(root: &Path) -> UpError {
    let published = fs::read_to_string(root.join(ROUTER_URL_FILE)).unwrap_or_default();
    let (at, or_kill) = match published.split_whitespace().collect::<Vec<_>>()[..] {
        [url, process] => (format!(" at {url}"), format!(", or run `kill {process}`")),
        // The other process has only just started.
        _ => (String::new(), String::new()),
    };
    UpError::AlreadyRunning { root: root.to_owned(), at, or_kill }
}

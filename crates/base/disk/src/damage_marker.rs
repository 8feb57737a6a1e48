//! A marker file that records damage found while a node runs.
//!
//! The marker is written before anything else happens, so that the next start knows of the damage
//! even if it would not read the damaged part.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use ranch_platform::atomic_file;

/// Marker file for damaged data. It exists only if damage was found. Cheap to clone.
#[derive(Clone, Debug)]
pub struct DamageMarker {
    path: Arc<PathBuf>,
    recorded: Arc<OnceLock<&'static str>>,
}

impl DamageMarker {
    /// Uses the file `path`, without creating it.
    #[must_use]
    pub fn new(path: PathBuf) -> Self {
        Self { path: Arc::new(path), recorded: Arc::default() }
    }

    /// Reads the damage that an earlier run recorded.
    ///
    /// # Errors
    /// When the file exists but cannot be read.
    pub fn read(&self) -> io::Result<Option<String>> {
        match fs::read(&*self.path) {
            Ok(text) => Ok(Some(String::from_utf8_lossy(&text).trim_end().to_owned())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The damage that this run recorded.
    #[must_use]
    pub fn recorded(&self) -> Option<&'static str> {
        self.recorded.get().copied()
    }

    /// Records damage, described as "its log was …". Only the first call has an effect, and it
    /// blocks on the disk.
    pub fn record(&self, what: &'static str) {
        if self.recorded.set(what).is_err() {
            return;
        }
        if let Err(error) = write(&self.path, what) {
            tracing::error!(
                %error,
                "cannot write {}, which would tell the next start of this node that {what}",
                self.path.display()
            );
        }
    }

    /// Writes the file for the next start, without recording damage of this run.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn write(&self, what: &str) -> io::Result<()> {
        write(&self.path, what)
    }

    /// Removes the file and syncs its directory.
    ///
    /// # Errors
    /// When the file cannot be removed.
    pub fn remove(&self) -> io::Result<()> {
        match fs::remove_file(&*self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => atomic_file::sync_dir(atomic_file::parent(&self.path)),
        }
    }
}

fn write(path: &Path, what: &str) -> io::Result<()> {
    atomic_file::write(path, format!("{what}\n").as_bytes(), atomic_file::SHARED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_record_is_kept_for_the_next_run() {
        let dir = tempfile::tempdir().unwrap();
        let open = || DamageMarker::new(dir.path().join("damaged"));
        let marker = open();
        assert_eq!((marker.read().unwrap(), marker.recorded()), (None, None));
        marker.record("its log was damaged");
        marker.record("its state was damaged");
        assert_eq!(marker.recorded(), Some("its log was damaged"));
        assert_eq!(open().read().unwrap().as_deref(), Some("its log was damaged"));
        marker.remove().unwrap();
        assert_eq!(open().read().unwrap(), None);
    }
}

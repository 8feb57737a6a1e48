//! Objects as files below a directory that only its owner can read.

use std::fs::{self, File, Metadata, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant, UNIX_EPOCH};

use bytes::Bytes;
use ranch_platform::atomic_file;

use super::{Access, Lock, Object, PART, READER_TIMEOUT, is_system_entry, platform};
use crate::compat;
use crate::error::BackupError;

/// Locked exclusively by the writer.
const WRITER_LOCK: &str = "lock";
/// Shared by readers, and locked exclusively for pruning.
const READER_LOCK: &str = "readers";
pub const LOCK_FILES: [&str; 2] = [WRITER_LOCK, READER_LOCK];
/// Pause between a reader's attempts to get its lock.
const LOCK_PAUSE: Duration = Duration::from_millis(100);

pub struct Directory {
    root: PathBuf,
}

impl Directory {
    pub fn new(root: PathBuf) -> Self {
        Self { root }
    }

    pub fn path_of(&self, key: &str) -> PathBuf {
        let mut path = self.root.clone();
        path.extend(key.split('/').filter(|name| !name.is_empty()));
        path
    }

    /// Runs an operation on the file of an object on a blocking thread.
    async fn run<T: Send + 'static>(
        &self,
        action: &'static str,
        key: &str,
        operation: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, BackupError> {
        let path = self.path_of(key);
        let running = ranch_platform::host::spawn_blocking(move || {
            operation(&path).map_err(BackupError::file(action, &path))
        });
        running.await.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))
    }

    pub async fn get(&self, key: &str) -> Result<Option<Vec<u8>>, BackupError> {
        let read = move |path: &Path| -> io::Result<_> {
            let Some(mut file) = if_exists(File::open(path))? else { return Ok(None) };
            // The page cache could hide damage from a verification.
            platform::drop_cached(&file);
            let mut bytes = Vec::new();
            file.read_to_end(&mut bytes)?;
            Ok(Some(bytes))
        };
        self.run("read", key, read).await
    }

    pub async fn put(&self, key: &str, bytes: Bytes) -> Result<(), BackupError> {
        let root = self.root.clone();
        let write = move |path: &Path| -> io::Result<()> {
            for new in create_folder(&root, atomic_file::parent(path))? {
                atomic_file::sync_dir(atomic_file::parent(new))?;
            }
            atomic_file::write(path, &bytes, atomic_file::PRIVATE)?;
            platform::inherit_owner(path);
            Ok(())
        };
        self.run("write", key, write).await
    }

    pub async fn put_unsynced(&self, key: &str, bytes: Bytes) -> Result<u64, BackupError> {
        let (root, part) = (self.root.clone(), self.path_of(&format!("{key}{PART}")));
        let write = move |path: &Path| -> io::Result<u64> {
            create_folder(&root, atomic_file::parent(path))?;
            let written = write_unsynced(&part, &bytes).and_then(|()| fs::rename(&part, path));
            if written.is_err() {
                // Only the first error matters.
                let _ = fs::remove_file(&part);
            }
            written?;
            Ok(stamp(&fs::metadata(path)?))
        };
        self.run("write", key, write).await
    }

    pub async fn sync(&self) -> Result<(), BackupError> {
        self.run("sync", "", platform::finish_sync).await
    }

    /// Removes a file, and also its folder if no other entry is left.
    pub async fn remove(&self, key: &str, sync: bool) -> Result<(), BackupError> {
        let remove = move |path: &Path| -> io::Result<()> {
            let folder = atomic_file::parent(path);
            if if_exists(fs::remove_file(path))?.is_some() && sync {
                atomic_file::sync_dir(folder)?;
            }
            // This fails if the folder has other entries, in which case it must stay.
            let _ = fs::remove_dir(folder);
            Ok(())
        };
        self.run("remove", key, remove).await
    }

    pub async fn list(&self, folder: &str) -> Result<Vec<Object>, BackupError> {
        let prefix = folder.to_owned();
        let list = move |path: &Path| -> io::Result<_> {
            let mut objects = Vec::new();
            for name in names(path)? {
                let listed =
                    add_files(&path.join(&name), &format!("{prefix}/{name}"), &mut objects);
                // `lost+found` is readable only by root.
                if !is_system_entry(&name) {
                    listed?;
                }
            }
            Ok(objects)
        };
        self.run("list", folder, list).await
    }

    pub fn top_level(&self) -> Result<Vec<String>, BackupError> {
        names(&self.root).map_err(BackupError::file("list", &self.root))
    }

    pub async fn lock(&self, access: Access) -> Result<Lock, BackupError> {
        let file = match access {
            Access::Write => {
                let created = atomic_file::create_private_dir(&self.root);
                created.map_err(BackupError::file("create", &self.root))?;
                let file = self.try_lock(WRITER_LOCK, File::try_lock)?;
                self.open_lock(READER_LOCK)?;
                file
            }
            Access::Prune => self.try_lock(READER_LOCK, File::try_lock)?,
            Access::Read => {
                let mut files = [READER_LOCK, compat::READER_LOCK].into_iter();
                let Some(name) = files.find(|name| self.root.join(name).exists()) else {
                    // A directory that was copied from object storage has neither lock file, and
                    // may be read-only.
                    let file = self.try_lock(READER_LOCK, File::try_lock_shared);
                    return Ok(file.map_or(Lock::None, |file| Lock::File { _file: file }));
                };
                self.wait_for_shared_lock(name).await?
            }
        };
        Ok(Lock::File { _file: file })
    }

    async fn wait_for_shared_lock(&self, name: &str) -> Result<File, BackupError> {
        let started = Instant::now();
        loop {
            match self.try_lock(name, File::try_lock_shared) {
                Err(BackupError::InUse { .. }) if started.elapsed() < READER_TIMEOUT => {
                    tokio::time::sleep(LOCK_PAUSE).await;
                }
                result => return result,
            }
        }
    }

    fn open_lock(&self, name: &str) -> Result<File, BackupError> {
        let path = self.root.join(name);
        let mut options = OpenOptions::new();
        let is_new = !path.exists();
        // NFS grants an exclusive lock only on a file that is open for writing.
        options.read(true).write(true).create(is_new);
        let file = platform::owner_only(&mut options).open(&path);
        // A reader may lack the permission to write.
        let file = file.or_else(|error| File::open(&path).map_err(|_| error));
        if is_new {
            platform::inherit_owner(&path);
        }
        file.map_err(BackupError::file("open", &path))
    }

    fn try_lock(
        &self,
        name: &str,
        try_lock: fn(&File) -> Result<(), TryLockError>,
    ) -> Result<File, BackupError> {
        let file = self.open_lock(name)?;
        match try_lock(&file) {
            Ok(()) => Ok(file),
            Err(TryLockError::WouldBlock) => Err(BackupError::InUse { path: self.root.clone() }),
            Err(TryLockError::Error(error)) => {
                Err(BackupError::file("lock", &self.root.join(name))(error))
            }
        }
    }
}

/// Returns the folders that it has created, outermost first.
fn create_folder<'a>(root: &Path, folder: &'a Path) -> io::Result<Vec<&'a Path>> {
    // No concurrent write may inherit from a folder that still has the wrong owner.
    static CREATING: Mutex<()> = Mutex::new(());
    let _alone = CREATING.lock().unwrap_or_else(PoisonError::into_inner);
    let mut created: Vec<_> = folder.ancestors().take_while(|it| !it.exists()).collect();
    atomic_file::create_private_dir(folder)?;
    created.reverse();
    // A new repository belongs to its creator, not to the owner of the folder above it.
    for new in created.iter().filter(|new| !root.starts_with(new)) {
        platform::inherit_owner(new);
    }
    Ok(created)
}

fn write_unsynced(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true);
    let mut file = platform::owner_only(&mut options).open(path)?;
    platform::inherit_owner(path);
    file.write_all(bytes)?;
    // Start writing the file to disk now, so that the final sync does not have to write all chunks.
    platform::begin_sync(&file)
}

/// `None` if the file does not exist, or if a folder on its path is a file.
fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(None)
        }
        result => result.map(Some),
    }
}

fn names(folder: &Path) -> io::Result<Vec<String>> {
    let entries = if_exists(fs::read_dir(folder))?.into_iter().flatten();
    entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

fn add_files(folder: &Path, prefix: &str, objects: &mut Vec<Object>) -> io::Result<()> {
    for name in names(folder)? {
        let Some(about) = if_exists(fs::metadata(folder.join(&name)))? else { continue };
        if about.is_file() {
            let key = format!("{prefix}/{name}");
            objects.push(Object { key, bytes: about.len(), stamp: stamp(&about) });
        }
    }
    Ok(())
}

fn stamp(about: &Metadata) -> u64 {
    let modified = about.modified().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    modified.map_or(0, |since| since.as_nanos() as u64) ^ about.len().rotate_left(32)
}

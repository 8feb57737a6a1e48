//! Where backups are stored: objects with keys such as `chunks/ab/cdef`, in a directory or in S3.
//! An object appears completely or not at all.

mod directory;
mod platform;
mod s3;

use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

pub use s3::{S3Access, S3Location};

use crate::error::BackupError;
use crate::repository::RepositoryOptions;
use directory::Directory;
use s3::{Lease, S3};

/// The object that every repository has.
pub const FORMAT_FILE: &str = "ranch-backup";
/// Suffix of incomplete files.
pub const PART: &str = ".part";
/// Entries that operating systems create in an empty directory, besides names that begin with `.`,
/// `@`, `#` or `$`.
const SYSTEM_ENTRIES: [&str; 4] =
    ["lost+found", "System Volume Information", "Thumbs.db", "desktop.ini"];
/// Maximum time that a reader waits for pruning to end.
const READER_TIMEOUT: Duration = Duration::from_mins(2);

#[derive(Clone, Debug)]
pub enum Location {
    Directory(PathBuf),
    S3(S3Location),
}

impl Location {
    /// The name under which the ranch records the repository's schedule and health.
    pub fn name(&self) -> String {
        match self {
            Self::Directory(path) => crate::names::of_directory(path),
            Self::S3(location) => location.name(),
        }
    }
}

/// An entry of a listing.
pub struct Object {
    pub key: String,
    pub bytes: u64,
    /// Changes when the object is replaced.
    pub stamp: u64,
}

/// What a lock permits. Writers exclude each other, and pruning excludes readers. Readers do not
/// exclude a writer, so a long restore does not stop backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Read,
    Write,
    /// The caller must also have the lock for [`Access::Write`].
    Prune,
}

pub enum Lock {
    /// The operating system releases it when the file is closed.
    File {
        _file: File,
    },
    Lease(Lease),
    /// No lock, because a reader cannot lock storage that is read-only or full.
    None,
}

pub enum Storage {
    Directory(Directory),
    S3(Arc<S3>),
}

impl Storage {
    pub fn new(options: &RepositoryOptions) -> Result<Self, BackupError> {
        let RepositoryOptions { location, patience, idle_timeout, console, .. } = options;
        Ok(match location {
            Location::Directory(root) => Self::Directory(Directory::new(root.clone())),
            Location::S3(location) => {
                let s3 = S3::new(location, *patience, *console)?.with_key(options.key.is_some());
                Self::S3(Arc::new(s3.with_idle_timeout(*idle_timeout)))
            }
        })
    }

    /// Path or URL of an object, for messages. An empty key gives that of the whole storage.
    pub fn path_of(&self, key: &str) -> PathBuf {
        match self {
            Self::Directory(directory) => directory.path_of(key),
            Self::S3(s3) => s3.path_of(key),
        }
    }

    /// Reads an object; `None` if it does not exist.
    pub async fn get(&self, key: &str) -> Result<Option<Vec<u8>>, BackupError> {
        match self {
            Self::Directory(directory) => directory.get(key).await,
            Self::S3(s3) => s3.get(key).await,
        }
    }

    /// Creates or replaces an object durably.
    pub async fn put(&self, key: &str, bytes: Bytes) -> Result<(), BackupError> {
        match self {
            Self::Directory(directory) => directory.put(key, bytes).await,
            Self::S3(s3) => s3.put(key, bytes).await.map(drop),
        }
    }

    /// Creates or replaces an object, which is durable after [`Storage::sync`]. Returns its stamp.
    pub async fn put_unsynced(&self, key: &str, bytes: Bytes) -> Result<u64, BackupError> {
        match self {
            Self::Directory(directory) => directory.put_unsynced(key, bytes).await,
            Self::S3(s3) => s3.put(key, bytes).await,
        }
    }

    pub async fn sync(&self) -> Result<(), BackupError> {
        match self {
            Self::Directory(directory) => directory.sync().await,
            Self::S3(_) => Ok(()),
        }
    }

    /// Creates an object durably, unless it exists. Returns whether it was created. Some servers
    /// ignore the condition, so the caller must also have the lock for [`Access::Write`].
    pub async fn create(&self, key: &str, bytes: Bytes) -> Result<bool, BackupError> {
        match self {
            Self::Directory(directory) if directory.path_of(key).exists() => Ok(false),
            Self::Directory(directory) => directory.put(key, bytes).await.map(|()| true),
            Self::S3(s3) => s3.create(key, bytes).await,
        }
    }

    /// Removes an object durably if it exists.
    pub async fn remove(&self, key: &str) -> Result<(), BackupError> {
        match self {
            Self::Directory(directory) => directory.remove(key, true).await,
            Self::S3(s3) => s3.remove(key).await,
        }
    }

    /// Removes an object if it exists. The object may reappear after a power failure.
    pub async fn remove_unsynced(&self, key: &str) -> Result<(), BackupError> {
        match self {
            Self::Directory(directory) => directory.remove(key, false).await,
            Self::S3(s3) => s3.remove(key).await,
        }
    }

    /// Makes sure that removed objects do not keep their space for ever.
    pub async fn expire_removed(&self) {
        if let Self::S3(s3) = self {
            s3.expire_versions().await;
        }
    }

    /// Whether object storage keeps the writes under this handle's lock in plain.
    pub fn is_unencrypted(&self) -> bool {
        matches!(self, Self::S3(s3) if s3.is_unencrypted())
    }

    /// Warns if the credentials that take backups can also destroy them.
    pub async fn check_versioning(&self) {
        if let Self::S3(s3) = self {
            s3.check_versioning().await;
        }
    }

    /// Lists at least the objects with keys of the form `folder/*/*`.
    pub async fn list(&self, folder: &str) -> Result<Vec<Object>, BackupError> {
        match self {
            Self::Directory(directory) => directory.list(folder).await,
            Self::S3(s3) => s3.list(folder).await,
        }
    }

    /// Names of the objects and folders at the top level, except locks and entries that operating
    /// systems create.
    pub async fn top_level(&self) -> Result<Vec<String>, BackupError> {
        let (mut names, locks): (_, &[&str]) = match self {
            Self::Directory(directory) => (directory.top_level()?, &directory::LOCK_FILES),
            Self::S3(s3) => (s3.top_level().await?, &[s3::LOCKS]),
        };
        names.retain(|name| !is_system_entry(name) && !locks.contains(&name.as_str()));
        Ok(names)
    }

    /// Fails with [`BackupError::InUse`] if another process has a lock that excludes this one. A
    /// reader first waits for [`READER_TIMEOUT`].
    pub async fn lock(&self, access: Access) -> Result<Lock, BackupError> {
        match self {
            Self::Directory(directory) => directory.lock(access).await,
            Self::S3(s3) => Lease::acquire(s3, access).await,
        }
    }
}

impl Lock {
    /// Runs work that is safe only under this lock, and abandons it if the lock expires.
    pub async fn guard<T>(
        &self,
        work: impl Future<Output = Result<T, BackupError>>,
    ) -> Result<T, BackupError> {
        let Self::Lease(lease) = self else { return work.await };
        tokio::select! {
            biased;
            error = lease.expired() => Err(error),
            result = work => result,
        }
    }

    pub async fn release(self) {
        if let Self::Lease(lease) = self {
            lease.release().await;
        }
    }
}

fn is_system_entry(name: &str) -> bool {
    name.starts_with(['.', '@', '#', '$']) || SYSTEM_ENTRIES.contains(&name)
}

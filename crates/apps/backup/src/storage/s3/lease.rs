//! Locks in object storage. They need no conditional writes, which some servers ignore.
//!
//! A process creates the object `locks/ACCESS-RANDOM`, and then lists the locks. If it finds none
//! that excludes its own, it has the lock: of two processes, at least one sees the other. The
//! holder rewrites its object every few seconds. A lock that is older than [`LIFETIME`] on the
//! server's clock was left by a killed process, and is ignored. The holder stops relying on its
//! lock well before that.
//!
//! A process that may not remove its lock releases it by making the object empty. The next process
//! that may remove objects removes all empty and expired locks.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::StatusCode;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::S3;
use crate::error::BackupError;
use crate::repository::CONCURRENT_OBJECTS;
use crate::storage::{Access, Lock, READER_TIMEOUT};

pub const LOCKS: &str = "locks";
/// Time between two renewals.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum time for one attempt to renew or remove a lock.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for which the holder relies on a lock, counted from the start of its last renewal.
const VALIDITY: Duration = Duration::from_secs(15);
/// Age at which other processes ignore a lock.
const LIFETIME: Duration = Duration::from_secs(25);
/// Maximum wait of a writer for locks that are not being renewed.
const WRITER_TIMEOUT: Duration = Duration::from_secs(45);

pub struct Lease {
    s3: Arc<S3>,
    key: String,
    renewed: Arc<Mutex<Moment>>,
    /// Dropping it ends the renewals.
    stop: oneshot::Sender<()>,
    renewals: JoinHandle<()>,
    /// Keys of locks that were released or have expired.
    ended: Vec<String>,
}

/// A time on two clocks: the monotonic one stops while a machine is suspended, and the wall clock
/// can be set back.
#[derive(Clone, Copy)]
struct Moment(Instant, SystemTime);

impl Moment {
    fn now() -> Self {
        Self(Instant::now(), SystemTime::now())
    }

    fn elapsed(self) -> Duration {
        self.0.elapsed().max(self.1.elapsed().unwrap_or_default())
    }
}

struct ListedLock {
    key: String,
    modified_ms: i64,
    is_released: bool,
}

/// The locks of other processes.
#[derive(Default)]
struct Others {
    /// The locks of other processes that conflict with the lock of this process.
    rivals: Vec<ListedLock>,
    ended: Vec<String>,
}

impl Lease {
    pub async fn acquire(s3: &Arc<S3>, access: Access) -> Result<Lock, BackupError> {
        let timeout = if access == Access::Read { READER_TIMEOUT } else { WRITER_TIMEOUT };
        let (started, mut is_reported) = (Instant::now(), false);
        let mut seen_ms = HashMap::new();
        loop {
            // Each attempt uses a new key, so a lock object that changes always belongs to a
            // process that holds the lock.
            let key = format!("{LOCKS}/{}-{:032x}", name(access), fastrand::u128(..));
            let created = Moment::now();
            if !create(s3, &key, access).await? {
                return Ok(Lock::None);
            }
            let others = match others(s3, &key, access).await {
                Ok(Some(Others { rivals, ended })) if rivals.is_empty() => {
                    return Ok(Lock::Lease(Self::hold(s3, key, created, ended)));
                }
                others => others,
            };
            release(s3, &key).await;
            let mut is_renewed = false;
            for ListedLock { key, modified_ms, .. } in others?.unwrap_or_default().rivals {
                is_renewed |= seen_ms.insert(key, modified_ms).is_some_and(|ms| ms != modified_ms);
            }
            let path = s3.path_of("");
            if (is_renewed && access != Access::Read) || started.elapsed() > timeout {
                return Err(BackupError::InUse { path });
            }
            if !is_reported && started.elapsed() > 2 * RENEWAL_INTERVAL {
                s3.console.notice(&format!(
                    "waiting for another process's lock on {}; that of a killed process expires \
                     after {} s",
                    path.display(),
                    LIFETIME.as_secs()
                ));
                is_reported = true;
            }
            tokio::time::sleep(Duration::from_millis(fastrand::u64(200..1_200))).await;
        }
    }

    fn hold(s3: &Arc<S3>, key: String, created: Moment, ended: Vec<String>) -> Self {
        let renewed = Arc::new(Mutex::new(created));
        let (stop, stopped) = oneshot::channel();
        let renewing = renew(Arc::clone(s3), key.clone(), Arc::clone(&renewed), stopped);
        Self { s3: Arc::clone(s3), key, renewed, stop, renewals: tokio::spawn(renewing), ended }
    }

    /// Waits until the lock can no longer be relied on.
    pub async fn expired(&self) -> BackupError {
        loop {
            let left = VALIDITY.saturating_sub(self.renewed.lock().elapsed());
            if left.is_zero() {
                return BackupError::LockExpired { path: self.s3.path_of("") };
            }
            tokio::time::sleep(left).await;
        }
    }

    pub async fn release(self) {
        drop(self.stop);
        // Wait for the renewals to end, because one that is under way would create the lock again.
        let _ = self.renewals.await;
        if release(&self.s3, &self.key).await {
            let removals = stream::iter(&self.ended).map(|key| remove(&self.s3, key));
            // Errors are ignored, because a later process removes the locks that remain.
            let removals = removals.buffer_unordered(CONCURRENT_OBJECTS);
            removals.all(std::future::ready).await;
        }
    }
}

fn name(access: Access) -> &'static str {
    match access {
        Access::Read => "read",
        Access::Write => "write",
        Access::Prune => "prune",
    }
}

fn contents() -> Bytes {
    Bytes::from_static(b"a lock of ranch backup, verify or restore\n")
}

/// Creates a lock. Returns `false` if a reader must continue without one.
async fn create(s3: &S3, key: &str, access: Access) -> Result<bool, BackupError> {
    if access != Access::Read {
        return s3.put_lock(key, contents()).await.map(|()| true);
    }
    let response = s3.write(s3.brief_patience(), key, &contents(), false).await;
    match response.and_then(|response| s3.successful("write", key, response)) {
        Ok(_) => return Ok(true),
        // Read-only credentials cannot write a lock. That is expected, so it is not reported.
        Err(BackupError::S3 { status: Some(StatusCode::FORBIDDEN), .. }) => {}
        Err(error) => s3.console.notice(&format!("reading without a lock: {error}")),
    }
    Ok(false)
}

/// Lists the locks other than `own`. Returns `None` if the listing lacks `own`, because it may then
/// lack other locks, too.
async fn others(s3: &S3, own: &str, access: Access) -> Result<Option<Others>, BackupError> {
    let pages = s3.pages(&format!("{LOCKS}/"), false).await?;
    let locks = pages.into_iter().flat_map(|page| page.contents).filter_map(|listed| {
        let key = listed.key.strip_prefix(&s3.location.prefix)?.to_owned();
        let modified_ms = listed.last_modified?.as_millisecond();
        let is_released = listed.size == Some(0);
        Some(ListedLock { key, modified_ms, is_released })
    });
    let mut locks: Vec<_> = locks.collect();
    let Some(now_ms) = locks.iter().find(|lock| lock.key == own).map(|lock| lock.modified_ms)
    else {
        return Ok(None);
    };
    let rival = name(match access {
        Access::Read => Access::Prune,
        Access::Write => Access::Write,
        Access::Prune => Access::Read,
    });
    let is_of = |lock: &ListedLock, name| lock.key.starts_with(&format!("{LOCKS}/{name}-"));
    let kinds = [Access::Read, Access::Write, Access::Prune].map(name);
    locks.retain(|lock| lock.key != own && kinds.iter().any(|kind| is_of(lock, *kind)));
    let has_ended = |lock: &ListedLock| {
        let age_ms = u128::try_from(now_ms - lock.modified_ms);
        lock.is_released || age_ms.is_ok_and(|age_ms| age_ms >= LIFETIME.as_millis())
    };
    let (ended, mut rivals): (Vec<_>, Vec<_>) = locks.into_iter().partition(has_ended);
    rivals.retain(|lock| is_of(lock, rival));
    Ok(Some(Others { rivals, ended: ended.into_iter().map(|lock| lock.key).collect() }))
}

/// Renews a lock until it is released or has expired. An expired lock is never renewed, because
/// another process may have used the storage meanwhile.
async fn renew(
    s3: Arc<S3>,
    key: String,
    renewed: Arc<Mutex<Moment>>,
    mut stopped: oneshot::Receiver<()>,
) {
    let is_valid = || renewed.lock().elapsed() < VALIDITY;
    while tokio::time::timeout(RENEWAL_INTERVAL, &mut stopped).await.is_err() && is_valid() {
        let started = Moment::now();
        let renewal = s3.attempt(|by| s3.put_call(by, &key, &contents(), false));
        let response = tokio::time::timeout(ATTEMPT_TIMEOUT, renewal).await;
        if matches!(response, Ok(Ok(response)) if response.status.is_success()) && is_valid() {
            *renewed.lock() = started;
        }
    }
}

/// Removes a lock, or else makes it empty. If that fails too, the lock expires. Returns whether it
/// was removed.
async fn release(s3: &S3, key: &str) -> bool {
    let is_removed = remove(s3, key).await;
    if !is_removed {
        let _ = tokio::time::timeout(ATTEMPT_TIMEOUT, s3.put(key, Bytes::new())).await;
    }
    is_removed
}

async fn remove(s3: &S3, key: &str) -> bool {
    matches!(tokio::time::timeout(ATTEMPT_TIMEOUT, s3.remove(key)).await, Ok(Ok(())))
}

//! Locks in object storage. They need no conditional writes, which some servers ignore.
//!
//! A process creates the object `locks/ACCESS-RANDOM`, and then lists the locks. If it finds none
//! that excludes its own, it has the lock: of two processes, at least one sees the other. The
//! holder rewrites its object every few seconds. A lock that is older than [`LIFETIME`] on the
//! server's clock was left by a killed process, and is removed. The holder stops relying on its
//! lock well before that.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use chrono::DateTime;
use http::StatusCode;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::S3;
use crate::error::BackupError;
use crate::storage::{Access, Lock, READER_TIMEOUT};

pub const LOCKS: &str = "locks";
/// Time between two renewals.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum time for one attempt to renew or remove a lock.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for which the holder relies on a lock, counted from the start of its last renewal.
const VALIDITY: Duration = Duration::from_secs(15);
/// Age at which other processes remove a lock.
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
            match s3.put(&key, contents()).await {
                Err(BackupError::S3 { status: Some(StatusCode::FORBIDDEN), .. })
                    if access == Access::Read =>
                {
                    return Ok(Lock::None);
                }
                result => result?,
            };
            let rivals = rivals(s3, &key, access).await;
            if matches!(&rivals, Ok(Some(rivals)) if rivals.is_empty()) {
                return Ok(Lock::Lease(Self::hold(s3, key, created)));
            }
            remove(s3, &key).await;
            let mut is_renewed = false;
            for ListedLock { key, modified_ms } in rivals?.unwrap_or_default() {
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

    fn hold(s3: &Arc<S3>, key: String, created: Moment) -> Self {
        let renewed = Arc::new(Mutex::new(created));
        let (stop, stopped) = oneshot::channel();
        let renewing = renew(Arc::clone(s3), key.clone(), Arc::clone(&renewed), stopped);
        Self { s3: Arc::clone(s3), key, renewed, stop, renewals: tokio::spawn(renewing) }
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
        // A renewal that is under way would create the lock again.
        let _ = self.renewals.await;
        remove(&self.s3, &self.key).await;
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

/// Lists the locks that exclude the lock `own`, and removes expired ones. Returns `None` if the
/// listing lacks `own`, because it may then lack other locks, too.
async fn rivals(
    s3: &S3,
    own: &str,
    access: Access,
) -> Result<Option<Vec<ListedLock>>, BackupError> {
    let pages = s3.pages(&format!("{LOCKS}/"), false).await?;
    let locks = pages.into_iter().flat_map(|page| page.contents).filter_map(|listed| {
        let key = listed.key.strip_prefix(&s3.location.prefix)?.to_owned();
        let modified = DateTime::parse_from_rfc3339(&listed.last_modified?).ok()?;
        Some(ListedLock { key, modified_ms: modified.timestamp_millis() })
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
    locks.retain(|lock| lock.key != own && lock.key.starts_with(&format!("{LOCKS}/{rival}-")));
    let is_expired = |lock: &ListedLock| {
        u128::try_from(now_ms - lock.modified_ms).is_ok_and(|age_ms| age_ms >= LIFETIME.as_millis())
    };
    let (expired, rivals): (Vec<_>, Vec<_>) = locks.into_iter().partition(is_expired);
    for lock in expired {
        remove(s3, &lock.key).await;
    }
    Ok(Some(rivals))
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
        let (started, call) = (Moment::now(), s3.put_call(&key, &contents(), false));
        let response = tokio::time::timeout(ATTEMPT_TIMEOUT, s3.attempt(&call)).await;
        if matches!(response, Ok(Ok(response)) if response.status.is_success()) && is_valid() {
            *renewed.lock() = started;
        }
    }
}

/// Removes a lock. If that fails, the lock expires.
async fn remove(s3: &S3, key: &str) {
    let _ = tokio::time::timeout(ATTEMPT_TIMEOUT, s3.remove(key)).await;
}

//! The task that follows a tenants file. It wakes when the file or the directory changes, on
//! request, and periodically in case it has missed a change.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use notify::{EventKind, RecommendedWatcher, RecursiveMode, Watcher};
use ranch_proto::Shards;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout_at};

use super::sync::{Synchronizer, Trigger};
use super::{Summary, TenantsFileError};

/// An editor writes a file in several steps. The file is read this long after the last one.
const SETTLE_TIME: Duration = Duration::from_millis(150);
/// Maximum delay between the editor's first step and the read.
const SETTLE_MAX: Duration = Duration::from_secs(1);
/// Delay after which an invalid file is read again before the error is reported. It may have been
/// read while it was being written.
const REREAD_DELAY: Duration = Duration::from_millis(700);
/// Interval at which the file is checked for missed changes.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Wait after an error that the file has not caused.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Interval between attempts to write a file that could not be written, or to apply refused edits.
const REWRITE_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum waiting requests.
const REQUESTS_MAX: usize = 8;
/// Maximum rejected entries that the status names.
const NAMED_MAX: usize = 3;

type SyncResult = Result<Summary, TenantsFileError>;

/// Handle to the task that follows a tenants file. Dropping it ends the task.
#[derive(Debug)]
pub struct TenantsFile {
    requests: mpsc::Sender<oneshot::Sender<SyncResult>>,
    errors: Arc<AtomicU64>,
    state: watch::Receiver<State>,
    task: JoinHandle<()>,
}

/// Whether the file is in effect.
#[derive(Debug, Default)]
struct State {
    /// The file has been applied or rejected at least once.
    is_read: bool,
    /// Why the file or one of its entries was rejected the last time.
    error: Option<String>,
}

impl TenantsFile {
    /// Starts to follow the file at `path`.
    pub fn start<S: Shards>(shards: Arc<S>, path: PathBuf) -> Self {
        let (requests, waiting) = mpsc::channel(REQUESTS_MAX);
        let errors = Arc::<AtomicU64>::default();
        let (publisher, state) = watch::channel(State::default());
        let follower = Follower {
            state: publisher,
            epochs: shards.epochs(),
            synchronizer: Synchronizer::new(shards, path.clone()),
            path,
            errors: Arc::clone(&errors),
            stamp: None,
            last_read: Instant::now(),
            last_error: None,
            last_warnings: Vec::new(),
        };
        Self { requests, errors, state, task: tokio::spawn(follower.run(waiting)) }
    }

    /// Reads the file now, and applies edits that wait for a request.
    pub async fn reload(&self) -> SyncResult {
        let (reply, result) = oneshot::channel();
        self.requests.send(reply).await.map_err(|_| TenantsFileError::NotBootstrapped)?;
        result.await.unwrap_or(Err(TenantsFileError::NotBootstrapped))
    }

    /// Whether the router has yet to apply the file for the first time.
    #[must_use]
    pub fn is_pending(&self) -> bool {
        !self.state.borrow().is_read
    }

    /// Why the file, or one of its entries, is not in effect.
    #[must_use]
    pub fn error(&self) -> Option<String> {
        self.state.borrow().error.clone()
    }

    /// Number of times that the file did not take effect.
    #[must_use]
    pub fn errors(&self) -> u64 {
        self.errors.load(Ordering::Relaxed)
    }
}

impl Drop for TenantsFile {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Distinguishes states of a file without reading it.
type Stamp = (u64, Option<SystemTime>, u64);

struct Follower<S> {
    synchronizer: Synchronizer<S>,
    path: PathBuf,
    epochs: watch::Receiver<u64>,
    errors: Arc<AtomicU64>,
    state: watch::Sender<State>,
    /// Stamp of the file when it was last read.
    stamp: Option<Stamp>,
    /// When it was last read.
    last_read: Instant,
    /// The last reported error, which is not repeated.
    last_error: Option<String>,
    /// Warnings from the last time.
    last_warnings: Vec<String>,
}

impl<S: Shards> Follower<S> {
    async fn run(mut self, mut requests: mpsc::Receiver<oneshot::Sender<SyncResult>>) {
        let file_changed = Arc::new(Notify::new());
        // The watcher reports changes only until it is dropped.
        let _watcher = watcher(&self.path, &file_changed);
        let mut poll = interval(POLL_INTERVAL);
        poll.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut retry =
            self.synchronize(Trigger::Requested).await.is_err_and(|error| error.is_transient());
        loop {
            tokio::select! {
                () = file_changed.notified() => settle(&file_changed).await,
                Ok(()) = self.epochs.changed() => settle_epochs(&mut self.epochs).await,
                Some(reply) = requests.recv() => {
                    // The client may have gone.
                    let _ = reply.send(self.synchronize(Trigger::Requested).await);
                    continue;
                }
                _ = poll.tick() => {
                    let is_due = self.last_read.elapsed() >= REWRITE_INTERVAL;
                    let rewrite = self.synchronizer.is_unsettled() && is_due;
                    if !retry && !rewrite && stamp(&self.path) == self.stamp {
                        continue;
                    }
                }
                () = tokio::time::sleep(RETRY_DELAY), if retry => {}
            }
            retry = self.synchronize_or_reread().await.is_err_and(|error| error.is_transient());
        }
    }

    /// Synchronises, and reads an invalid file again before the error is reported.
    async fn synchronize_or_reread(&mut self) -> SyncResult {
        (self.stamp, self.last_read) = (stamp(&self.path), Instant::now());
        match self.synchronizer.synchronize(Trigger::Changed).await {
            Err(
                TenantsFileError::Contents { .. }
                | TenantsFileError::TooManyRemovals { .. }
                | TenantsFileError::Missing,
            ) if self.last_error.is_none() => {
                tokio::time::sleep(REREAD_DELAY).await;
                self.synchronize(Trigger::Changed).await
            }
            result => self.report(result),
        }
    }

    async fn synchronize(&mut self, trigger: Trigger) -> SyncResult {
        (self.stamp, self.last_read) = (stamp(&self.path), Instant::now());
        let result = self.synchronizer.synchronize(trigger).await;
        self.report(result)
    }

    fn publish(&self, result: &SyncResult) {
        let error = match result {
            Ok(summary) => describe(&summary.rejected),
            // The file is not at fault, and is read again soon.
            Err(
                TenantsFileError::Forward { .. }
                | TenantsFileError::NotBootstrapped
                | TenantsFileError::Busy,
            ) => return,
            Err(error) => Some(error.to_string()),
        };
        self.state.send_replace(State { is_read: true, error });
    }

    /// Logs the result. Does not repeat errors and warnings.
    fn report(&mut self, result: SyncResult) -> SyncResult {
        if result.as_ref().is_ok_and(|summary| summary.is_deferred) {
            return result;
        }
        self.publish(&result);
        let file = self.path.display();
        match &result {
            Ok(summary) => {
                let Summary { made, added, changed, disabled, written_back, .. } = summary;
                let is_unchanged = !made && !written_back && added + changed + disabled == 0;
                if !is_unchanged || self.last_error.is_some() {
                    let what = "applied the tenants file";
                    tracing::info!(%file, added, changed, disabled, written_back, "{what}");
                }
                let new_warnings =
                    summary.warnings.iter().filter(|warning| !self.last_warnings.contains(warning));
                for warning in new_warnings {
                    tracing::warn!(%file, "{warning}");
                }
                for rejected in
                    summary.rejected.iter().filter(|error| !self.last_warnings.contains(error))
                {
                    self.errors.fetch_add(1, Ordering::Relaxed);
                    tracing::error!(%file, "{rejected}");
                }
                self.last_warnings = [&summary.warnings[..], &summary.rejected].concat();
                self.last_error = None;
            }
            Err(error) => {
                let message = error.to_string();
                if self.last_error.as_ref() != Some(&message) {
                    self.errors.fetch_add(1, Ordering::Relaxed);
                    tracing::error!(%file, "{message}");
                    self.last_error = Some(message);
                }
            }
        }
        result
    }
}

/// The problem of a file with these rejected entries.
fn describe(rejected: &[String]) -> Option<String> {
    let (named, others) = rejected.split_at(rejected.len().min(NAMED_MAX));
    let more = if others.is_empty() {
        String::new()
    } else {
        format!(". The log has {} more", others.len())
    };
    (!named.is_empty()).then(|| {
        format!("an entry of the tenants file is rejected: {}{more}", named.join(". Also, "))
    })
}

/// Watches the directory of the file, because most editors replace the file.
fn watcher(path: &Path, file_changed: &Arc<Notify>) -> Option<RecommendedWatcher> {
    let name = path.file_name()?.to_owned();
    let notify = Arc::clone(file_changed);
    let watcher = notify::recommended_watcher(move |event: notify::Result<notify::Event>| {
        let Ok(event) = event else { return };
        let concerns_file = event.paths.iter().any(|path| path.file_name() == Some(&name));
        if concerns_file && !matches!(event.kind, EventKind::Access(_)) {
            notify.notify_one();
        }
    });
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    let parent = parent.unwrap_or(Path::new("."));
    let running = watcher.and_then(|mut watcher| {
        watcher.watch(parent, RecursiveMode::NonRecursive)?;
        Ok(watcher)
    });
    running
        .inspect_err(|error| {
            let file = path.display();
            tracing::warn!(
                %file, %error,
                "cannot watch the tenants file, so it is polled; check the limits in fs.inotify"
            );
        })
        .ok()
}

/// Waits until the file has not changed for a moment.
async fn settle(file_changed: &Notify) {
    let latest = Instant::now() + SETTLE_MAX;
    while timeout_at(latest.min(Instant::now() + SETTLE_TIME), file_changed.notified())
        .await
        .is_ok()
    {}
}

/// Waits until the directory has not changed for a moment.
async fn settle_epochs(epochs: &mut watch::Receiver<u64>) {
    let latest = Instant::now() + SETTLE_MAX;
    while let Ok(Ok(())) =
        timeout_at(latest.min(Instant::now() + SETTLE_TIME), epochs.changed()).await
    {}
}

fn stamp(path: &Path) -> Option<Stamp> {
    let metadata = std::fs::metadata(path).ok()?;
    #[cfg(unix)]
    let inode = std::os::unix::fs::MetadataExt::ino(&metadata);
    #[cfg(not(unix))]
    let inode = 0;
    Some((metadata.len(), metadata.modified().ok(), inode))
}

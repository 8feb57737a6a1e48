//! Runs a sync once, or whenever a file or a scroll changes.

use std::path::{MAIN_SEPARATOR, Path};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use notify::event::{AccessKind, AccessMode};
use notify::{EventKind, RecommendedWatcher, RecursiveMode, Watcher as _};
use parking_lot::Mutex;
use ranch_http_client::Backoff;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use crate::disk::Disk;
use crate::engine::Engine;
use crate::error::SyncError;
use crate::http_remote::HttpRemote;
use crate::names::{self, IGNORE_FILE};
use crate::report::Outcome;
use crate::selection::Selection;

/// A run begins when the folder has been quiet for this time, so that a file is complete.
const QUIET: Duration = Duration::from_millis(40);
/// Maximum delay of a run in a folder that is never quiet.
const DELAY_MAX: Duration = Duration::from_millis(500);
/// Interval of complete scans, and of new attempts of failed actions. Network file systems do not
/// report changes by other machines.
const RESCAN_INTERVAL: Duration = Duration::from_mins(1);
/// Interval of complete scans if the system cannot report all changes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which transfers follow each other before the sync looks for new changes.
const TRANSFER_TIME: Duration = Duration::from_millis(200);

/// What a watching sync has to say.
pub enum Status<'a> {
    Synced(&'a Outcome),
    /// Only large files remain.
    Transferring(&'a Outcome),
    /// A run has failed, and is repeated until it succeeds.
    Waiting(&'a SyncError),
    /// The system does not report changes of files, so the folder is scanned every second.
    Polling(&'a str),
}

/// The paths for which the system has reported changes.
#[derive(Default)]
struct Notices {
    paths: Mutex<Selection>,
    /// Why some changes are not reported.
    error: Mutex<Option<String>>,
    arrived: Notify,
}

/// [`Engine::run`] for a real folder. The future is boxed, so that callers do not compile the
/// engine again.
#[inline(never)]
pub fn sync_once(
    engine: &mut Engine<Disk, HttpRemote>,
) -> LocalBoxFuture<'_, Result<Outcome, SyncError>> {
    Box::pin(engine.run())
}

/// Syncs until an error occurs that does not go away by itself.
#[inline(never)]
pub fn watch<'a>(
    engine: &'a mut Engine<Disk, HttpRemote>,
    folder: &'a Path,
    remote: &'a HttpRemote,
    report: &'a mut dyn FnMut(Status<'_>),
) -> LocalBoxFuture<'a, SyncError> {
    Box::pin(sync_on_changes(engine, folder, remote, report))
}

async fn sync_on_changes(
    engine: &mut Engine<Disk, HttpRemote>,
    folder: &Path,
    remote: &HttpRemote,
    mut report: impl FnMut(Status<'_>),
) -> SyncError {
    let notices = Arc::new(Notices::default());
    let _watcher = start_watcher(folder, &notices).map_err(|error| notices.fail(&error));
    let (mut backoff, mut is_polling) = (Backoff::default(), false);
    let mut next_rescan = Instant::now() + RESCAN_INTERVAL;
    engine.invalidate(&Selection::ALL);
    loop {
        engine.invalidate(&notices.take());
        let result = async {
            let outcome = engine.run_promptly().await?;
            let status =
                if engine.is_transferring() { Status::Transferring } else { Status::Synced };
            report(status(&outcome));
            if let Some(error) = notices.error.lock().as_ref().filter(|_| !is_polling) {
                report(Status::Polling(error));
                is_polling = true;
            }
            if outcome.is_settled {
                wait_for_change(engine, remote, &notices, &mut next_rescan).await
            } else {
                let end = Instant::now() + DELAY_MAX;
                transfer_until(engine, end).await?;
                sleep_until(end).await;
                Ok(())
            }
        };
        match result.await {
            Ok(()) => backoff.reset(),
            Err(error) if error.is_transient() => {
                report(Status::Waiting(&error));
                backoff.wait().await;
                engine.invalidate(&Selection::ALL);
            }
            Err(error) => return error,
        }
    }
}

/// Returns when a run may have something to do.
async fn wait_for_change(
    engine: &mut Engine<Disk, HttpRemote>,
    remote: &HttpRemote,
    notices: &Notices,
    next_rescan: &mut Instant,
) -> Result<(), SyncError> {
    let mut remote_change = Box::pin(remote.wait_for_changes(engine.cursor()));
    let mut next_poll = Instant::now() + POLL_INTERVAL;
    let was_transferring = engine.is_transferring();
    // Large files advance even if there is always a new change.
    engine.continue_transfers().await?;
    loop {
        if was_transferring && !engine.is_transferring() {
            return Ok(());
        }
        if Instant::now() >= *next_rescan {
            *next_rescan = Instant::now() + RESCAN_INTERVAL;
            engine.invalidate(&Selection::ALL);
            if engine.forget_failures() {
                return Ok(());
            }
        }
        // The sync's own writes are reported, too. They must not cause requests.
        engine.invalidate(&notices.take());
        if engine.scan()? {
            return Ok(());
        }
        let is_polling = notices.error.lock().is_some();
        let is_transferring = engine.is_transferring();
        tokio::select! {
            biased;
            result = &mut remote_change => match result {
                Ok(changes) if engine.is_news(&changes) => return Ok(()),
                Ok(changes) => remote_change = Box::pin(remote.wait_for_changes(changes.revision)),
                // The next run reports an error, if it persists.
                Err(_) => {
                    sleep(DELAY_MAX).await;
                    return Ok(());
                }
            },
            () = notices.arrived.notified() => notices.wait_until_quiet().await,
            () = sleep_until(next_poll), if is_polling => {
                next_poll = Instant::now() + POLL_INTERVAL;
                engine.invalidate(&Selection::ALL);
            }
            () = sleep_until(*next_rescan) => {}
            () = engine.wait_for_transfers(), if is_transferring => {
                transfer_until(engine, Instant::now() + TRANSFER_TIME).await?;
            }
        }
    }
}

async fn transfer_until(
    engine: &mut Engine<Disk, HttpRemote>,
    end: Instant,
) -> Result<(), SyncError> {
    while engine.is_transferring()
        && Instant::now() < end
        && timeout_at(end, engine.wait_for_transfers()).await.is_ok()
    {
        engine.continue_transfers().await?;
    }
    Ok(())
}

fn start_watcher(folder: &Path, notices: &Arc<Notices>) -> notify::Result<RecommendedWatcher> {
    let (root, shared) = (folder.to_owned(), Arc::clone(notices));
    let handler = move |event: notify::Result<notify::Event>| match event {
        Ok(event) => shared.add(&root, &event),
        Err(error) => shared.fail(&error),
    };
    let config = notify::Config::default().with_follow_symlinks(false);
    let mut watcher = RecommendedWatcher::new(handler, config)?;
    watcher.watch(folder, RecursiveMode::Recursive)?;
    Ok(watcher)
}

impl Notices {
    fn add(&self, root: &Path, event: &notify::Event) {
        let is_written = event.kind == EventKind::Access(AccessKind::Close(AccessMode::Write));
        if event.kind.is_access() && !is_written {
            return;
        }
        let inner = |path: &Path| {
            let path = path.strip_prefix(root).unwrap_or(Path::new("")).to_string_lossy();
            names::normalized(&path.replace(MAIN_SEPARATOR, "/")).into_owned()
        };
        let paths = event.paths.iter().map(|path| inner(path));
        let paths = paths.filter(|it| {
            names::file_name(it) == IGNORE_FILE || !it.split('/').any(names::is_reserved)
        });
        for path in paths.chain(event.need_rescan().then(String::new)) {
            self.paths.lock().add(&path);
            self.arrived.notify_one();
        }
    }

    fn fail(&self, error: &notify::Error) {
        // A folder that has disappeared needs no watch.
        if !matches!(error.kind, notify::ErrorKind::PathNotFound) {
            *self.error.lock() = Some(error.to_string());
            self.arrived.notify_one();
        }
    }

    fn take(&self) -> Selection {
        std::mem::take(&mut self.paths.lock())
    }

    async fn wait_until_quiet(&self) {
        let began = Instant::now();
        while began.elapsed() < DELAY_MAX && timeout(QUIET, self.arrived.notified()).await.is_ok() {
        }
    }
}

//! `ranch sync --watch`, which never exits over a question.
//!
//! It does not read answers from the terminal, because that would suspend a background job. A
//! second command answers, and [borrows the folder](super::turns) for its run.

use std::cell::RefCell;
use std::fs::File;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use ranch_sync::{Status, SyncError};
use ranch_terminal::notice;
use ranch_terminal::signals::StopSignals;
use tokio::time::timeout;

use super::printer::Printer;
use super::session::{Session, logged_out};
use super::turns::{self, Signal};
use super::{SyncArgs, asked, is_synced_folder, origin, stored_state, vault};
use crate::error::CliError;

/// Time between two attempts while the whole folder is held.
const RETRY_INTERVAL: Duration = Duration::from_mins(1);

struct Watch {
    args: SyncArgs,
    printer: Rc<RefCell<Printer>>,
    /// Keeps [`Signal::Watching`] raised.
    signal: Option<File>,
}

pub async fn run(args: SyncArgs) -> Result<(), CliError> {
    let mut signals = StopSignals::new().map_err(|source| CliError::Runtime { source })?;
    let mut watch = Watch { args, printer: Rc::default(), signal: None };
    tokio::select! {
        result = watch.keep_syncing() => result,
        () = signals.next() => Ok(()),
    }
}

impl Watch {
    async fn keep_syncing(&mut self) -> Result<(), CliError> {
        let (folder, mut is_first) = (self.args.folder.clone(), true);
        loop {
            if is_synced_folder(&folder) {
                self.raise_signal(&folder).await?;
            } else if !is_first {
                return Err(SyncError::FolderGone { folder }.into());
            }
            // A sync may be interrupted at any point.
            let result = tokio::select! {
                result = Box::pin(self.sync()) => result,
                () = Signal::Answering.wait_until(true, &folder) => Ok(()),
            };
            if let Err(error) = result {
                match cause(&error) {
                    Some(SyncError::Busy { .. }) if !is_first => {
                        Signal::Syncing.wait_until(false, &folder).await;
                    }
                    Some(cause) if cause.holds_folder() => {
                        self.printer.borrow_mut().wait(cause);
                        let _ = timeout(RETRY_INTERVAL, turns::wait_for_other_sync(&folder)).await;
                    }
                    _ => return Err(error),
                }
            }
            Signal::Answering.wait_until(false, &folder).await;
            // Permissions apply only once, and the other command may have changed the location.
            let args = &mut self.args;
            (args.allow_deletions, args.undo_deletions, args.reconnect) = (false, false, false);
            if stored_state(&folder).is_some_and(|state| state.location().is_some()) {
                (args.prefix, args.client.phext) = (None, None);
            }
            is_first = false;
        }
    }

    async fn raise_signal(&mut self, folder: &Path) -> Result<(), SyncError> {
        if self.signal.is_none() {
            self.signal = Some(Signal::Watching.raise(folder).await?);
        }
        Ok(())
    }

    /// Has the folder until an error occurs that a run cannot overcome, or until its login changes.
    async fn sync(&mut self) -> Result<(), CliError> {
        let Session { mut engine, remote, folder, access, http, lease } =
            Session::printing(&self.args, false, &self.printer).await?;
        self.raise_signal(&folder).await?;
        let (options, mut is_remembered) = (engine.options().clone(), false);
        let mut report = |status: Status<'_>| {
            if matches!(status, Status::Synced(_) | Status::Transferring(_))
                && !std::mem::replace(&mut is_remembered, true)
            {
                tokio::spawn(vault::mark(http.clone(), folder.clone(), options.location.clone()));
                if let Err(error) = origin::remember(&folder, &access) {
                    notice(&format!("warning: {error}"));
                }
            }
            if let Status::Synced(outcome) | Status::Transferring(outcome) = &status {
                asked::update(&folder, &outcome.questions);
            }
            self.printer.borrow_mut().status(&status, &options);
        };
        let watching = ranch_sync::watch(&mut engine, &folder, &remote, &mut report);
        tokio::select! {
            error = watching => match &lease {
                // The client has followed the new login before the lease has noticed it.
                Some(lease) if lease.has_moved() => Ok(()),
                _ => Err(error.into()),
            },
            result = logged_out(lease.as_ref(), true) => result,
        }
    }
}

fn cause(error: &CliError) -> Option<&SyncError> {
    let CliError::Command { error, .. } = error else { return None };
    error.downcast_ref()
}

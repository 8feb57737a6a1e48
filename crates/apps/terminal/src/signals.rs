//! Reasons to stop a process: an interrupt, a request to terminate, or, for a child of `ranch up`,
//! the exit of its parent.

use std::io::{self, Read};
#[cfg(unix)]
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;

#[cfg(unix)]
use tokio::signal::unix::{Signal, SignalKind, signal};
#[cfg(windows)]
use tokio::signal::windows::{CtrlBreak, CtrlC, CtrlClose, ctrl_break, ctrl_c, ctrl_close};
use tokio::sync::oneshot;

#[cfg(unix)]
static ARE_CAUGHT: AtomicBool = AtomicBool::new(false);

/// Why a process stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopCause {
    /// SIGINT: Ctrl-C, or a restart by systemd.
    Interrupt,
    /// SIGTERM.
    Terminate,
    /// The parent's exit, or a failure.
    Other,
}

/// Signals that ask this process to stop. They are caught as soon as this value is created.
pub struct StopSignals {
    #[cfg(unix)]
    interrupt: Signal,
    #[cfg(unix)]
    terminate: Signal,
    #[cfg(windows)]
    interrupt: CtrlC,
    #[cfg(windows)]
    ctrl_break: CtrlBreak,
    /// The window is closed. Windows ends the process about five seconds later.
    #[cfg(windows)]
    close: CtrlClose,
}

#[cfg(windows)]
impl StopSignals {
    pub fn new() -> io::Result<Self> {
        Ok(Self { interrupt: ctrl_c()?, ctrl_break: ctrl_break()?, close: ctrl_close()? })
    }

    pub async fn next_cause(&mut self) -> StopCause {
        tokio::select! {
            _ = self.interrupt.recv() => StopCause::Interrupt,
            _ = self.ctrl_break.recv() => StopCause::Interrupt,
            _ = self.close.recv() => StopCause::Terminate,
        }
    }
}

#[cfg(unix)]
impl StopSignals {
    /// Whether the command handles the signals itself.
    pub fn are_caught() -> bool {
        ARE_CAUGHT.load(Relaxed)
    }

    pub fn new() -> io::Result<Self> {
        ARE_CAUGHT.store(true, Relaxed);
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
        })
    }

    /// As [`StopSignals::next`], and returns which signal it was.
    pub async fn next_cause(&mut self) -> StopCause {
        tokio::select! {
            _ = self.interrupt.recv() => StopCause::Interrupt,
            _ = self.terminate.recv() => StopCause::Terminate,
        }
    }
}

impl StopSignals {
    /// Waits for the next signal. May be called again for another one.
    pub async fn next(&mut self) {
        self.next_cause().await;
    }

    /// Whether a signal has arrived that [`StopSignals::next`] has not returned yet.
    pub async fn is_signalled(&mut self) -> bool {
        tokio::select! {
            biased;
            () = self.next() => true,
            () = std::future::ready(()) => false,
        }
    }

    /// Waits for a signal or, with `follow_parent`, for the end of standard input, which is a pipe
    /// that `ranch up` keeps open as long as it runs.
    pub async fn next_or_parent_exit(mut self, follow_parent: bool) -> StopCause {
        tokio::select! {
            cause = self.next_cause() => cause,
            () = parent_exit(), if follow_parent => StopCause::Other,
        }
    }
}

/// Reads on a separate thread, because tokio's shutdown would wait for a blocked read.
async fn parent_exit() {
    let (gone, exited) = oneshot::channel();
    let watching = thread::Builder::new().name("parent".to_owned()).spawn(move || {
        let mut bytes = [0_u8; 64];
        // Nothing is ever sent, and an error also means that the parent has exited.
        while io::stdin().read(&mut bytes).is_ok_and(|read| read > 0) {}
        // The receiver is gone if the process ends for another reason.
        let _ = gone.send(());
    });
    match watching {
        Ok(_) => drop(exited.await),
        Err(error) => {
            tracing::warn!("cannot watch for the end of `ranch up`: {error}");
            std::future::pending::<()>().await;
        }
    }
}

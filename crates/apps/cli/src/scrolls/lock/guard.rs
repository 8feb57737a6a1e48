//! On Unix, `ranch lock` consists of two processes, and each stops the command if the other dies.
//!
//! The process that the user has started only waits. Its child, the guard, holds the lock and runs
//! the command. The guard has a session and a name of its own, so that it survives signals to the
//! job, the terminal or all processes named `ranch`.
//!
//! The lock is released only after the last process of the command has ended.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

use futures_util::future::select_all;
use rustix::process::{Pid, Signal, getpid, getppid, setsid};
use signal_hook::consts::{SIGALRM, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithRawSiginfo;
use tokio::signal::unix::{self, SignalKind};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::KILL_TIMEOUT;
use super::descendants::parse_pid;
use super::processes::Processes;

/// Variable that makes a process the guard. Its value is the id of the parent.
const PARENT: &str = "RANCH_LOCK_PARENT";
/// Name of the guard in the process table.
const NAME: &std::ffi::CStr = c"lock-guard";
/// Time between two checks whether the parent still runs.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The process that the user has started, if this process is its guard.
fn parent() -> Option<Pid> {
    parse_pid(&std::env::var(PARENT).ok()?)
}

pub fn is_guard() -> bool {
    parent().is_some()
}

/// Runs this command line again as the guard, and returns its exit status. If the guard dies, its
/// command gets `stop_timeout` to end, and this process ends by the same signal.
pub async fn run_guard(stop_timeout: Duration) -> io::Result<u8> {
    let mut requests = requests_of_processes()?;
    let mut command = Command::new(std::env::current_exe()?);
    command.arg0(&*NAME.to_string_lossy()).args(std::env::args_os().skip(1));
    let mut guard = Processes::start(command.env(PARENT, getpid().as_raw_pid().to_string()))?;
    let status = loop {
        tokio::select! {
            status = guard.first_exit() => break status,
            Some(()) = requests.recv() => guard.signal_first(Signal::TERM),
        }
    };
    // Nothing more can be done about processes that cannot be killed.
    let _ = timeout(stop_timeout + KILL_TIMEOUT, guard.stop(stop_timeout)).await;
    if let Some(signal) = guard.fatal_signal() {
        signal_hook::low_level::emulate_default_handler(signal)?;
    }
    Ok(status)
}

/// Catches the signals after which this process waits for the command, and reports those that
/// other processes have sent. A terminal sends Ctrl-C to the command itself, which may go on, as
/// an editor does. Other signals keep their effect, so that `nohup` works.
fn requests_of_processes() -> io::Result<mpsc::Receiver<()>> {
    let mut signals = SignalsInfo::<WithRawSiginfo>::new([SIGINT, SIGQUIT, SIGTERM])?;
    let (sender, requests) = mpsc::channel(1);
    std::thread::Builder::new().name("signals".to_owned()).spawn(move || {
        for info in &mut signals {
            #[cfg(target_os = "linux")]
            let is_from_kernel = info.si_code > 0;
            #[cfg(not(target_os = "linux"))]
            let is_from_kernel = info.si_pid == 0;
            if info.si_signo == SIGTERM || !is_from_kernel {
                // If the channel is full, a request is already waiting.
                let _ = sender.try_send(());
            }
        }
    })?;
    Ok(requests)
}

/// Waits until the process that the user has started has ended.
pub async fn parent_exit() {
    while getppid() == parent() {
        sleep(POLL_INTERVAL).await;
    }
}

/// The text of a lock, which tells people who holds it.
pub fn describe_holder() -> String {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    format!("process {} on {host}", parent().unwrap_or_else(getpid).as_raw_pid())
}

/// The signals that ask the guard to stop the command, or to stop waiting.
#[derive(Default)]
pub struct StopRequests {
    caught: Vec<(i32, unix::Signal)>,
    last: Option<i32>,
}

impl StopRequests {
    fn catch(&mut self, signals: &[i32]) -> io::Result<()> {
        for &signal in signals {
            self.caught.push((signal, unix::signal(SignalKind::from_raw(signal))?));
        }
        Ok(())
    }

    pub async fn next(&mut self) {
        let signals = self.caught.iter_mut().map(|(_, signal)| Box::pin(signal.recv()));
        let position = select_all(signals).await.1;
        self.last = Some(self.caught[position].0);
    }
}

pub fn stop_requests() -> io::Result<StopRequests> {
    let mut requests = StopRequests::default();
    requests.catch(&[SIGINT, SIGQUIT, SIGTERM])?;
    Ok(requests)
}

/// Ends this process by the signal that it has caught. Without one, the parent has gone, and nobody
/// reads the returned exit status.
pub fn end_as_requested(requests: &StopRequests) -> u8 {
    if let Some(signal) = requests.last {
        let _ = signal_hook::low_level::emulate_default_handler(signal);
    }
    1
}

/// Starts the command, and detaches the guard from the job.
///
/// In a terminal, the command stays in the process group of the job, so that it can read input and
/// gets Ctrl-C and Ctrl-Z. Otherwise it gets a group of its own.
pub fn start(mut command: Command, requests: &mut StopRequests) -> io::Result<Processes> {
    #[cfg(target_os = "linux")]
    rustix::thread::set_name(NAME)?;
    let has_terminal = std::fs::File::open("/dev/tty").is_ok();
    if !has_terminal {
        setsid()?;
        command.process_group(0);
    }
    let processes = Processes::start(command.env_remove(PARENT))?;
    // The command runs now, so the guard must go on even if these calls fail.
    if has_terminal {
        let _ = setsid();
    }
    // Catch these signals only after the command has started, so that it inherits which of them are
    // ignored, as under `nohup`.
    let _ = requests.catch(&[SIGHUP, SIGALRM, SIGUSR1, SIGUSR2]);
    Ok(processes)
}

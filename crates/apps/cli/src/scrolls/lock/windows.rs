//! The processes of a command on Windows. They belong to a job object, so the system kills them
//! when this process ends. No guard is needed, but they cannot be asked to end.

use std::io;
use std::process::Command;
use std::time::Duration;

use ranch_terminal::signals::StopSignals;
use tokio::process::Child;
use tokio::time::{sleep, timeout};
use win32job::{ExtendedLimitInfo, Job};

/// Time between two checks of the processes.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The exit code of a process that Ctrl-C has ended: `STATUS_CONTROL_C_EXIT`.
const INTERRUPTED: i32 = 0xC000_013A_u32.cast_signed();
/// The same as an exit status of a shell.
const INTERRUPTED_STATUS: u8 = 130;

pub type StopRequests = StopSignals;

pub struct Processes {
    first: Child,
    /// `None` after the processes were killed.
    job: Option<Job>,
    is_interrupted: bool,
}

pub fn is_guard() -> bool {
    false
}

/// The text of a lock, which tells people who holds it.
pub fn describe_holder() -> String {
    let host = std::env::var("COMPUTERNAME").unwrap_or_default();
    format!("process {} on {host}", std::process::id())
}

/// Never returns, because this is the process that the user has started.
pub async fn parent_exit() {
    std::future::pending::<()>().await;
}

pub fn stop_requests() -> io::Result<StopRequests> {
    StopSignals::new()
}

/// The exit status of an interrupted waiter.
pub const fn end_as_requested(_: &StopRequests) -> u8 {
    INTERRUPTED_STATUS
}

pub fn start(command: Command, _: &mut StopRequests) -> io::Result<Processes> {
    let mut limits = ExtendedLimitInfo::new();
    let job = Job::create_with_limit_info(limits.limit_kill_on_job_close())?;
    let first = tokio::process::Command::from(command).kill_on_drop(true).spawn()?;
    if let Some(handle) = first.raw_handle() {
        job.assign_process(handle as isize)?;
    }
    Ok(Processes { first, job: Some(job), is_interrupted: false })
}

impl Processes {
    /// Waits for the first process, and returns its exit status.
    pub async fn first_exit(&mut self) -> u8 {
        match self.first.wait().await.ok().and_then(|status| status.code()) {
            Some(INTERRUPTED) => INTERRUPTED_STATUS,
            code => code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1),
        }
    }

    /// Waits until all processes have ended.
    pub async fn all_exits(&mut self) {
        let is_empty = |job: &Job| job.query_process_id_list().is_ok_and(|ids| ids.is_empty());
        while !self.job.as_ref().is_none_or(is_empty) {
            sleep(POLL_INTERVAL).await;
        }
    }

    pub fn is_terminating(&self) -> bool {
        self.is_interrupted
    }

    /// Notes a Ctrl-C, which the console has also sent to the processes.
    pub fn terminate(&mut self) {
        self.is_interrupted = true;
    }

    /// Kills the processes: after `limit` if they got Ctrl-C, else at once.
    pub async fn stop(&mut self, limit: Duration) {
        if self.is_interrupted {
            // The result is ignored, because the remaining processes are killed next.
            let _ = timeout(limit, self.all_exits()).await;
        }
        self.job = None;
        self.first_exit().await;
    }
}

//! A child process with all processes that it starts, on Unix.
//!
//! On Linux, this process adopts their orphans. So none can escape, and all have ended exactly if
//! this process has no child. Other systems offer only the process table, which is polled.

use std::io;
use std::process::Command;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, WaitStatus, getpgid, kill_process, kill_process_group,
    test_kill_process_group, wait,
};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::{Instant, timeout};

use super::descendants::Descendants;

/// Maximum time between two checks of the processes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two attempts to kill them.
const KILL_INTERVAL: Duration = Duration::from_millis(100);
/// Requests to terminate within this time count as one. A service manager sends its signal to
/// both processes of `ranch lock`, and many programs skip their clean-up at a second signal.
const SAME_REQUEST: Duration = Duration::from_secs(1);

pub struct Processes {
    first: Pid,
    /// How the first process has ended.
    status: Option<WaitStatus>,
    /// The process group of the first process, if it has its own, until the group is empty.
    group: Option<Pid>,
    descendants: Descendants,
    /// Whether all children of this process belong to these processes, and orphans become children.
    owns_all_children: bool,
    child_events: unix::Signal,
    terminated: Option<Instant>,
}

impl Processes {
    pub fn start(command: &mut Command) -> io::Result<Self> {
        let child_events = unix::signal(SignalKind::child())?;
        #[cfg(target_os = "linux")]
        let adopts = rustix::process::set_child_subreaper(Some(rustix::process::getpid())).is_ok();
        #[cfg(not(target_os = "linux"))]
        let adopts = false;
        let is_childless = matches!(wait(WaitOptions::NOHANG), Err(Errno::CHILD));
        let descendants =
            if is_childless { Descendants::default() } else { Descendants::except_present() };
        let first = Pid::from_child(&command.spawn()?);
        Ok(Self {
            first,
            status: None,
            group: getpgid(Some(first)).ok().filter(|group| *group == first),
            descendants,
            owns_all_children: adopts && is_childless,
            child_events,
            terminated: None,
        })
    }

    /// Waits for the first process. Returns its exit status, or 128 plus the signal that ended it.
    pub async fn first_exit(&mut self) -> u8 {
        loop {
            self.reap();
            if let Some(status) = self.status {
                let code = status.exit_status().or(self.fatal_signal().map(|signal| 128 + signal));
                return code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1);
            }
            if !cfg!(target_os = "linux") {
                self.descendants.find(self.group);
            }
            self.next_event(POLL_INTERVAL).await;
        }
    }

    /// The signal that has ended the first process.
    pub fn fatal_signal(&self) -> Option<i32> {
        self.status?.terminating_signal()
    }

    /// Waits until all processes have ended.
    pub async fn all_exits(&mut self) {
        while !self.have_ended() {
            self.next_event(POLL_INTERVAL).await;
        }
    }

    /// Whether the processes were asked to end.
    pub fn is_terminating(&self) -> bool {
        self.terminated.is_some()
    }

    /// Asks all processes to end.
    pub fn terminate(&mut self) {
        if self.terminated.is_none_or(|at| at.elapsed() > SAME_REQUEST) {
            self.terminated = Some(Instant::now());
            // A stopped process handles its signals only after it continues.
            self.signal_all(&[Signal::TERM, Signal::CONT]);
        }
    }

    /// Asks the processes to end, kills them after `limit`, and waits until they have ended.
    pub async fn stop(&mut self, limit: Duration) {
        // A second signal would hit the programs that clean up.
        if !self.is_terminating() && !self.have_ended() {
            self.terminate();
        }
        // The result is ignored, because the loop below checks whether they have ended.
        let _ = timeout(limit, self.all_exits()).await;
        // Processes may start others while they are being killed.
        while !self.have_ended() {
            self.signal_all(&[Signal::KILL]);
            self.next_event(KILL_INTERVAL).await;
        }
    }

    pub fn signal_first(&self, signal: Signal) {
        if self.status.is_none() {
            // Fails if the process belongs to another user.
            let _ = kill_process(self.first, signal);
        }
    }

    fn signal_all(&mut self, signals: &[Signal]) {
        let found = self.descendants.find(self.group);
        let is_in_group = |group| self.group.is_some() && group == self.group;
        let others = found.iter().filter(|process| !is_in_group(process.group));
        let mut others: Vec<_> = others.map(|process| process.pid).collect();
        // The process table may be unreadable.
        if self.status.is_none() && self.group.is_none() && !others.contains(&self.first) {
            others.push(self.first);
        }
        // These calls fail for processes that have ended or belong to another user.
        for &signal in signals {
            let _ = self.group.map(|group| kill_process_group(group, signal));
            for &pid in &others {
                let _ = kill_process(pid, signal);
            }
        }
    }

    fn have_ended(&mut self) -> bool {
        let has_children = self.reap();
        if self.owns_all_children {
            return !has_children;
        }
        self.status.is_some() && self.descendants.find(self.group).is_empty()
    }

    /// Collects the children that have ended. Returns whether there are others.
    fn reap(&mut self) -> bool {
        let has_children = loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((pid, status))) if pid == self.first && self.status.is_none() => {
                    self.status = Some(status);
                }
                Ok(Some(_)) => {}
                Err(Errno::CHILD) => break false,
                Ok(None) | Err(_) => break true,
            }
        };
        // The id of an empty group may be given to another process.
        let exists = |group: &Pid| test_kill_process_group(*group) != Err(Errno::SRCH);
        self.group = self.group.filter(exists);
        has_children
    }

    async fn next_event(&mut self, limit: Duration) {
        // The caller checks the processes in either case.
        let _ = timeout(limit, self.child_events.recv()).await;
    }
}

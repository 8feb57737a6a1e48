//! A process of a ranch: starts, stops and pauses it, and keeps its output in a file.
//!
//! Each process leads its own process group, and every signal goes to the whole group.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};

use crate::cgroup::Cgroup;
use crate::error::HarnessError;
use crate::reaper::Reaper;
use crate::wait::until;

/// Maximum wait until all threads have stopped. One that waits for a stalled disk stops later.
const PAUSE_TIMEOUT: Duration = Duration::from_millis(500);

/// How to start a process.
#[derive(Clone, Debug)]
pub struct Recipe {
    /// Its name in the harness; its log is `NAME.log`.
    pub name: String,
    /// Command that runs the program, such as `nsenter`; may be empty.
    pub wrapper: Vec<String>,
    pub program: PathBuf,
    pub args: Vec<OsString>,
    /// Additional environment variables.
    pub env: Vec<(String, String)>,
    /// File for the output of all its runs.
    pub log: PathBuf,
}

impl Recipe {
    fn command(&self) -> Command {
        let mut command = match self.wrapper.split_first() {
            Some((first, rest)) => {
                let mut command = Command::new(first);
                command.args(rest).arg(&self.program);
                command
            }
            None => Command::new(&self.program),
        };
        command.args(&self.args);
        command
    }
}

/// A process and, while it runs, its handle.
#[derive(Debug)]
pub struct Process {
    recipe: Recipe,
    child: Option<Child>,
    started: Option<Instant>,
    /// Whether it should run. If so, an exit is unexpected.
    wanted: bool,
    starts: u64,
    /// Exit status of its last run, unless it was killed.
    status: Option<ExitStatus>,
    reaper: Arc<Reaper>,
    /// Removed after the process has ended.
    cgroup: Option<Cgroup>,
}

impl Process {
    /// Describes a process without starting it.
    pub fn new(recipe: Recipe, reaper: Arc<Reaper>) -> Self {
        let (child, started, status, cgroup) = (None, None, None, None);
        Self { recipe, child, started, wanted: false, starts: 0, status, reaper, cgroup }
    }

    /// From the next start on, the kernel ends the process if it needs more than `mib`. The process
    /// gets a control group below `parent`.
    pub(crate) fn cap_memory(&mut self, parent: &Path, mib: u64) -> Result<(), HarnessError> {
        let cgroup = self.cgroup.insert(Cgroup::create(parent, &self.recipe.name, mib)?);
        self.recipe.wrapper.splice(..0, cgroup.wrapper());
        Ok(())
    }

    /// Sets its limits of open files from the next start on.
    pub fn limit_open_files(&mut self, soft: u64, hard: u64) {
        self.recipe.wrapper.extend(["prlimit".to_owned(), format!("--nofile={soft}:{hard}")]);
    }

    /// Sets an environment variable from the next start on; `None` removes it.
    pub fn set_env(&mut self, key: &str, value: Option<&str>) {
        self.recipe.env.retain(|(known, _)| known != key);
        self.recipe.env.extend(value.map(|value| (key.to_owned(), value.to_owned())));
    }

    /// Starts it unless it is running.
    pub fn start(&mut self) -> Result<(), HarnessError> {
        if self.is_running() {
            return Ok(());
        }
        let doing = || format!("starting {}", self.recipe.name);
        let log = self.open_log()?;
        let errors = log.try_clone().map_err(HarnessError::io(doing()))?;
        let child = self
            .recipe
            .command()
            .envs(self.recipe.env.iter().map(|(key, value)| (key, value)))
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(errors)
            .process_group(0)
            .spawn()
            .map_err(HarnessError::io(doing()))?;
        self.reaper.started(child.id());
        self.child = Some(child);
        self.started = Some(Instant::now());
        self.wanted = true;
        self.status = None;
        self.starts += 1;
        Ok(())
    }

    /// Its name in the harness.
    pub fn name(&self) -> &str {
        &self.recipe.name
    }

    /// Restarts it if it ended unexpectedly, as a supervisor would.
    pub fn revive(&mut self) -> Result<(), HarnessError> {
        if self.wanted { self.start() } else { Ok(()) }
    }

    /// How often it has been started.
    pub fn starts(&self) -> u64 {
        self.starts
    }

    /// The program it runs.
    pub fn program(&self) -> &Path {
        &self.recipe.program
    }

    /// Sets the program from the next start on.
    pub fn set_program(&mut self, program: &Path) {
        program.clone_into(&mut self.recipe.program);
    }

    /// Exit code of its last run; `None` while it runs, or if it was killed.
    pub fn last_status(&self) -> Option<i32> {
        self.status?.code()
    }

    /// The process id while it runs.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Time since its last start.
    pub fn age(&self) -> Option<Duration> {
        self.started.map(|started| started.elapsed())
    }

    /// Whether it is running or paused.
    pub fn is_running(&mut self) -> bool {
        self.exited().is_none() && self.child.is_some()
    }

    /// Ends it with SIGKILL and waits until it is gone.
    pub fn kill(&mut self) -> Result<(), HarnessError> {
        self.wanted = false;
        self.signal(Signal::KILL)?;
        if let Some(mut child) = self.child.take() {
            let _ = child.wait();
            self.reaper.ended(child.id());
        }
        Ok(())
    }

    /// Ends it with SIGTERM and waits for its exit.
    pub async fn stop(&mut self, limit: Duration) -> Result<ExitStatus, HarnessError> {
        self.wanted = false;
        self.signal(Signal::TERM)?;
        self.wait_exit(limit).await
    }

    /// Waits for it to exit by itself.
    pub async fn wait_exit(&mut self, limit: Duration) -> Result<ExitStatus, HarnessError> {
        let what = format!("{} to exit", self.recipe.name);
        until(&what, limit, async || self.exited()).await
    }

    /// Pauses it with SIGSTOP, as in a long pause of the machine.
    #[expect(clippy::disallowed_methods, reason = "the wait is brief, and callers are synchronous")]
    pub fn pause(&self) -> Result<(), HarnessError> {
        self.signal(Signal::STOP)?;
        // On a busy machine, its other threads keep answering until one has taken the signal.
        let Some(pid) = self.child.as_ref().map(Pid::from_child) else { return Ok(()) };
        let options = WaitIdOptions::STOPPED | WaitIdOptions::NOWAIT | WaitIdOptions::NOHANG;
        let deadline = Instant::now() + PAUSE_TIMEOUT;
        while matches!(waitid(WaitId::Pid(pid), options), Ok(None)) && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }

    /// Resumes it after [`Self::pause`].
    pub fn resume(&self) -> Result<(), HarnessError> {
        self.signal(Signal::CONT)
    }

    pub fn log_path(&self) -> &Path {
        &self.recipe.log
    }

    /// The output of all its runs.
    pub fn log(&self) -> String {
        fs::read(&self.recipe.log)
            .map_or_else(|_| String::new(), |bytes| String::from_utf8_lossy(&bytes).into_owned())
    }

    fn exited(&mut self) -> Option<ExitStatus> {
        let status = self.child.as_mut()?.try_wait().ok().flatten()?;
        self.status = Some(status);
        if let Some(child) = self.child.take() {
            self.reaper.ended(child.id());
        }
        Some(status)
    }

    fn signal(&self, signal: Signal) -> Result<(), HarnessError> {
        let name = &self.recipe.name;
        let pid = self
            .pid()
            .and_then(|pid| i32::try_from(pid).ok())
            .and_then(Pid::from_raw)
            .ok_or_else(|| HarnessError::NotRunning { name: name.clone() })?;
        kill_process_group(pid, signal)
            .map_err(|error| HarnessError::io(format!("signalling {name}"))(error.into()))
    }

    fn open_log(&self) -> Result<File, HarnessError> {
        OpenOptions::new()
            .create(true)
            .append(true)
            .open(&self.recipe.log)
            .map_err(HarnessError::io(format!("opening the log of {}", self.recipe.name)))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.is_running() {
            let _ = self.kill();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(5);

    fn shell(script: &str, dir: &Path) -> Process {
        let recipe = Recipe {
            name: "shell".to_owned(),
            wrapper: vec!["env".to_owned(), "-u".to_owned(), "HOME".to_owned()],
            program: "sh".into(),
            args: vec!["-c".into(), script.into()],
            env: vec![("GREETING".to_owned(), "hello".to_owned())],
            log: dir.join("shell.log"),
        };
        Process::new(recipe, Arc::new(Reaper::start().unwrap()))
    }

    #[tokio::test]
    async fn starts_logs_and_ends() {
        let dir = tempfile::tempdir().unwrap();
        let mut process = shell("echo $GREETING$HOME; exit 3", dir.path());
        process.start().unwrap();
        assert_eq!(process.wait_exit(LIMIT).await.unwrap().code(), Some(3));
        assert_eq!(process.last_status(), Some(3));
        assert_eq!(process.log(), "hello\n");
        assert!(!process.is_running());
        assert!(matches!(process.kill(), Err(HarnessError::NotRunning { .. })));
        process.start().unwrap();
        process.wait_exit(LIMIT).await.unwrap();
        assert_eq!(process.log(), "hello\nhello\n", "a restart appends to the log");
    }

    #[tokio::test]
    async fn stops_gracefully_on_sigterm() {
        let dir = tempfile::tempdir().unwrap();
        let script = "trap 'echo bye; exit 0' TERM; echo up; while :; do sleep 0.01; done";
        let mut process = shell(script, dir.path());
        process.start().unwrap();
        let up = async || process.log().contains("up").then_some(());
        until("the trap", LIMIT, up).await.unwrap();
        assert!(process.stop(LIMIT).await.unwrap().success());
        assert!(process.log().ends_with("bye\n"), "{}", process.log());
    }

    #[tokio::test]
    async fn a_paused_process_does_nothing_until_resumed() {
        let dir = tempfile::tempdir().unwrap();
        // Use no child process: a child that is paused between fork and exec would keep the shell
        // from pausing.
        let mut process = shell("while :; do echo tick; done", dir.path());
        process.start().unwrap();
        let ticks = |process: &Process| process.log().len();
        until("ticks", LIMIT, async || (ticks(&process) > 0).then_some(())).await.unwrap();
        process.pause().unwrap();
        let stat = format!("/proc/{}/stat", process.pid().unwrap());
        let stopped = async || fs::read_to_string(&stat).unwrap().contains(") T ").then_some(());
        until("the pause", LIMIT, stopped).await.unwrap();
        let before = ticks(&process);
        assert!(process.is_running(), "paused is not gone");
        process.resume().unwrap();
        until("more ticks", LIMIT, async || (ticks(&process) > before).then_some(()))
            .await
            .unwrap();
        process.kill().unwrap();
        assert!(!process.is_running());
    }
}

//! Runs a command with a time limit and keeps its output in a file.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group};

use crate::error::HarnessError;
use crate::reaper::Reaper;

/// A command to run.
#[derive(Debug)]
pub struct Step(Command);

/// The result of a command.
#[derive(Clone, Debug)]
pub struct StepOutput {
    /// Its exit code, or -1 after a signal; absent if it timed out.
    pub code: Option<i32>,
    pub output: String,
    /// How long it took.
    pub took: Duration,
}

impl StepOutput {
    /// Whether it succeeded.
    pub fn is_good(&self) -> bool {
        self.code == Some(0)
    }
}

impl Step {
    /// A command that runs this program.
    pub fn new(program: impl AsRef<OsStr>) -> Self {
        Self(Command::new(program))
    }

    /// Adds arguments.
    pub fn args(mut self, args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Self {
        self.0.args(args);
        self
    }

    /// Sets the working directory.
    pub fn within(mut self, dir: &Path) -> Self {
        self.0.current_dir(dir);
        self
    }

    /// Sets an environment variable.
    pub fn env(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self.0.env(name, value);
        self
    }

    /// Runs the command and writes its output to `log`.
    pub fn run(mut self, log: &Path, limit: Duration) -> Result<StepOutput, HarnessError> {
        let doing = || format!("running {}", self.0.get_program().to_string_lossy());
        let opened = File::create(log);
        let file = opened.map_err(HarnessError::io(format!("opening {}", log.display())))?;
        let errors = file.try_clone().map_err(HarnessError::io(doing()))?;
        let doing = doing();
        let began = Instant::now();
        let command = self.0.stdin(Stdio::null()).stdout(file).stderr(errors).process_group(0);
        // Ctrl-C does not reach the new process group.
        let reaper = Reaper::start()?;
        let child = command.spawn().map_err(HarnessError::io(doing))?;
        let group = child.id();
        reaper.started(group);
        let code = wait(child, limit);
        reaper.ended(group);
        let output = fs::read(log).unwrap_or_default();
        let output = String::from_utf8_lossy(&output).into_owned();
        Ok(StepOutput { code, output, took: began.elapsed() })
    }
}

/// Waits for a child process. After `limit`, kills its whole process group.
fn wait(mut child: Child, limit: Duration) -> Option<i32> {
    let group = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
    let (over, ended) = mpsc::sync_channel(1);
    let waiting = thread::spawn(move || {
        // After the time limit, the receiver is gone.
        let _ = over.send(child.wait());
    });
    let status = ended.recv_timeout(limit);
    if let (Err(_), Some(group)) = (&status, group) {
        // The group may have ended already.
        let _ = kill_process_group(group, Signal::KILL);
    }
    // The thread ends with the child.
    let _ = waiting.join();
    Some(status.ok()?.ok()?.code().unwrap_or(-1))
}

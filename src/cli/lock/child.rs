//! The process of the command that runs under a lock.

use std::ffi::OsString;
use std::io;
use std::time::Duration;

#[cfg(unix)]
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::process::Command;

pub struct Child {
    process: tokio::process::Child,
    /// The process group of the command, if it has its own.
    #[cfg(unix)]
    group: Option<Pid>,
}

/// The text of a lock, which tells people who holds it.
pub fn describe_this_process() -> String {
    #[cfg(unix)]
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    #[cfg(windows)]
    let host = std::env::var("COMPUTERNAME").unwrap_or_default();
    format!("process {} on {host}", std::process::id())
}

fn command_with_token(words: &[OsString], token: u64) -> io::Result<Command> {
    let (program, arguments) = words.split_first().ok_or(io::ErrorKind::NotFound)?;
    let mut command = Command::new(program);
    command.args(arguments).env("RANCH_LOCK_TOKEN", token.to_string());
    Ok(command)
}

#[cfg(unix)]
impl Child {
    /// The command gets its own process group, so that signals also reach its children. In a
    /// terminal it stays in this group, because only the foreground group may read from the
    /// terminal.
    pub fn start(words: &[OsString], token: u64) -> io::Result<Self> {
        let mut command = command_with_token(words, token)?;
        let has_group = std::fs::File::open("/dev/tty").is_err();
        if has_group {
            command.process_group(0);
        }
        let process = command.spawn()?;
        Ok(Self { group: pid_of(&process).filter(|_| has_group), process })
    }

    /// The exit status, or 128 plus the signal that ended the command.
    pub async fn wait(&mut self) -> io::Result<u8> {
        use std::os::unix::process::ExitStatusExt as _;

        let status = self.process.wait().await?;
        let code = status.code().or_else(|| status.signal().map(|signal| 128 + signal));
        Ok(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1))
    }

    pub fn terminate(&mut self) {
        self.signal(Signal::TERM);
    }

    fn kill(&mut self) {
        self.signal(Signal::KILL);
    }

    fn signal(&self, signal: Signal) {
        // Fails if the processes have ended.
        let _ = match (self.group, pid_of(&self.process)) {
            (Some(group), _) => kill_process_group(group, signal),
            (None, Some(process)) => kill_process(process, signal),
            (None, None) => Ok(()),
        };
    }
}

/// `None` once the process has been waited for.
#[cfg(unix)]
fn pid_of(process: &tokio::process::Child) -> Option<Pid> {
    Pid::from_raw(process.id()?.try_into().ok()?)
}

#[cfg(windows)]
impl Child {
    pub fn start(words: &[OsString], token: u64) -> io::Result<Self> {
        Ok(Self { process: command_with_token(words, token)?.spawn()? })
    }

    pub async fn wait(&mut self) -> io::Result<u8> {
        let code = self.process.wait().await?.code();
        Ok(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1))
    }

    pub fn terminate(&mut self) {
        self.kill();
    }

    fn kill(&mut self) {
        // Fails if the process has ended.
        let _ = self.process.start_kill();
    }
}

impl Child {
    /// Asks the command to end, and kills what is left of it after `limit`.
    pub async fn stop(mut self, limit: Duration) {
        self.terminate();
        // The status of a command that was stopped does not matter.
        let _ = tokio::time::timeout(limit, self.wait()).await;
        self.kill();
        let _ = self.wait().await;
    }
}

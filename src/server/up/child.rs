//! Starts and stops one process of the ranch, and finds the reason if it exits.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom};
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use ranch_config::memory::SHARES_VARIABLE;
use ranch_proto::api_key::Secret;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;
use tokio::process::{Child, Command};

use crate::server::{kept_port, socket_passing};

/// Maximum time for a process to stop by itself, after which it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(25);
/// Maximum bytes of a log. A longer one is renamed to NAME.log.1.
pub const LOG_MAX: u64 = 64 << 20;
/// Interval at which the length of logs is checked.
pub const LOG_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Bytes at the end of a log in which the last error is searched.
const TAIL: u64 = 8 << 10;
/// tokio's variable for the number of worker threads.
const THREADS_VARIABLE: &str = "TOKIO_WORKER_THREADS";
/// Makes glibc return the write buffers of `RocksDB`, which have blocks of 1 MiB, after a flush.
/// Otherwise, the heap of each thread that has written keeps them. Each heap can also grow to the
/// size of the block cache without shrinking again, so all threads share two heaps.
const MALLOC_TUNING: (&str, &str) = (
    "GLIBC_TUNABLES",
    "glibc.malloc.mmap_threshold=1048576:glibc.malloc.trim_threshold=4194304:\
     glibc.malloc.arena_max=2",
);

/// How to start a process.
#[derive(Clone, Debug)]
pub struct ChildSpec {
    /// Name in messages.
    pub name: String,
    /// The `ranch` binary to run.
    pub program: PathBuf,
    pub args: Vec<String>,
    /// Worker threads of its runtime, unless the environment sets them.
    pub threads: usize,
    /// Number of processes that share the memory limit of its control group.
    pub processes: usize,
    /// Admin key, passed in the environment, which other users cannot read.
    pub admin_key: Option<Secret>,
    /// File to which its output is appended.
    pub log: PathBuf,
    /// Listening socket that is passed to it.
    pub listener: Option<Arc<TcpListener>>,
}

/// A started process.
pub struct RunningChild {
    child: Child,
    /// The other end of its standard input, by which it detects that this process has exited.
    socket: UnixStream,
    log: PathBuf,
    /// Length of the log when the process started.
    log_start: u64,
}

impl ChildSpec {
    /// Starts the process.
    pub fn start(&self) -> io::Result<RunningChild> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        if let Some(listener) = &self.listener {
            socket_passing::send(&ours, listener)?;
        }
        ours.set_nonblocking(true)?;
        let socket = UnixStream::from_std(ours)?;
        let log = OpenOptions::new().create(true).append(true).open(&self.log)?;
        let log_start = log.metadata()?.len();
        let mut command = Command::new(&self.program);
        command
            .args(&self.args)
            .env_remove("RANCH_ADMIN_KEY")
            .env_remove(kept_port::MANAGER_VARIABLE)
            .env(SHARES_VARIABLE, self.processes.to_string())
            .stdin(OwnedFd::from(theirs))
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(0)
            .kill_on_drop(true);
        let threads = self.threads.to_string();
        let defaults = [(THREADS_VARIABLE, threads.as_str()), MALLOC_TUNING];
        command.envs(defaults.into_iter().filter(|(name, _)| std::env::var_os(name).is_none()));
        if let Some(key) = &self.admin_key {
            command.env("RANCH_ADMIN_KEY", key.expose());
        }
        Ok(RunningChild { child: command.spawn()?, socket, log: self.log.clone(), log_start })
    }
}

impl RunningChild {
    /// Waits until the process exits.
    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.child.wait().await
    }

    /// Waits until a child that received a listening socket reports that it serves.
    pub async fn wait_until_serving(&mut self) -> io::Result<()> {
        self.socket.read_u8().await.map(drop)
    }

    /// Reason for the exit: the last line of the log, or the status if there is none. If the
    /// process was killed, its last line is unrelated.
    pub fn exit_reason(&self, status: ExitStatus) -> String {
        if status.signal().is_some_and(|signal| signal != Signal::ABORT.as_raw()) {
            return status.to_string();
        }
        let line = last_line(&self.log, self.log_start).unwrap_or_default();
        super::full_disk::explain(line.unwrap_or_else(|| status.to_string()), &self.log)
    }

    /// Asks the process to stop, and kills it if it does not stop in time.
    pub async fn stop(&mut self, signal: Signal) {
        let id = self.child.id().map(u32::cast_signed);
        let Some(pid) = id.and_then(Pid::from_raw) else { return };
        // This fails if it has just exited.
        let _ = kill_process(pid, signal);
        if tokio::time::timeout(STOP_TIMEOUT, self.child.wait()).await.is_err() {
            self.kill().await;
        }
    }

    /// Keeps the log within twice [`LOG_MAX`].
    pub fn rotate_log(&mut self) -> io::Result<()> {
        self.rotate_log_above(LOG_MAX)
    }

    fn rotate_log_above(&mut self, limit: u64) -> io::Result<()> {
        if rotate(&self.log, limit)? {
            self.log_start = 0;
        }
        Ok(())
    }

    /// Kills the process.
    pub async fn kill(&mut self) {
        // This fails only if the process has exited.
        let _ = self.child.kill().await;
    }
}

/// Sets a log aside if it has more than `limit` bytes, and returns whether it had. Its process
/// keeps the file open and appends to it, so the file is copied and truncated. Lines that are
/// written in between are lost, which is acceptable for a log of this size.
pub fn rotate(log: &Path, limit: u64) -> io::Result<bool> {
    if fs::metadata(log)?.len() <= limit {
        return Ok(false);
    }
    fs::copy(log, log.with_extension("log.1"))?;
    OpenOptions::new().write(true).open(log)?.set_len(0)?;
    Ok(true)
}

/// Finds the last error in the log after `start`. Errors begin with the program's name. If there is
/// none, returns the last line.
fn last_line(log: &Path, start: u64) -> io::Result<Option<String>> {
    let mut file = File::open(log)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(start.max(length.saturating_sub(TAIL))))?;
    let mut bytes = Vec::new();
    file.take(TAIL).read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    let lines = || text.lines().rev().map(str::trim).filter(|line| !line.is_empty());
    let error = lines().find_map(|line| line.strip_prefix("ranch: "));
    Ok(error.or_else(|| lines().next()).map(str::to_owned))
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    fn shell(dir: &Path, script: &str) -> ChildSpec {
        ChildSpec {
            threads: 1,
            processes: 1,
            name: "shell".to_owned(),
            program: "/bin/sh".into(),
            args: vec!["-c".to_owned(), script.to_owned()],
            admin_key: Some(Secret::new("pmb-v1-canary")),
            log: dir.join("shell.log"),
            listener: None,
        }
    }

    #[tokio::test]
    async fn the_exit_reason_is_from_the_current_run() {
        let dir = tempfile::tempdir().unwrap();
        let script = "echo one; echo 'ranch: two' >&2; echo three; exit 3";
        let spec = shell(dir.path(), script);
        let mut child = spec.start().unwrap();
        let status = child.wait().await.unwrap();
        assert_eq!((status.code(), child.exit_reason(status).as_str()), (Some(3), "two"));
        let mut silent = shell(dir.path(), "exit 4").start().unwrap();
        let status = silent.wait().await.unwrap();
        assert_eq!(silent.exit_reason(status), "exit status: 4");
    }

    #[tokio::test]
    async fn rotates_a_log_while_it_is_written() {
        let dir = tempfile::tempdir().unwrap();
        let script = "echo before; read x; echo after; exit 3";
        let mut child = shell(dir.path(), script).start().unwrap();
        while last_line(&child.log, 0).unwrap().as_deref() != Some("before") {
            tokio::task::yield_now().await;
        }
        child.rotate_log_above(100).unwrap();
        assert_eq!(fs::read_to_string(&child.log).unwrap(), "before\n", "still short");
        child.rotate_log_above(3).unwrap();
        child.socket.shutdown().await.unwrap();
        let status = child.wait().await.unwrap();
        assert_eq!(child.exit_reason(status), "after");
        let aside = fs::read_to_string(dir.path().join("shell.log.1")).unwrap();
        assert_eq!(
            (aside.as_str(), fs::read_to_string(&child.log).unwrap().as_str()),
            ("before\n", "after\n")
        );
    }

    #[tokio::test]
    async fn a_child_is_asked_before_it_is_killed() {
        let dir = tempfile::tempdir().unwrap();
        // The shell waits for standard input until the signal arrives; `up` never writes to it.
        let script = "trap 'echo asked; exit 0' TERM; echo ready; while true; do read x; done";
        let mut child = shell(dir.path(), script).start().unwrap();
        while last_line(&child.log, 0).unwrap().as_deref() != Some("ready") {
            tokio::task::yield_now().await;
        }
        child.stop(Signal::TERM).await;
        assert_eq!(last_line(&child.log, 0).unwrap().as_deref(), Some("asked"));
    }

    #[tokio::test]
    async fn a_child_notices_the_exit_of_its_parent() {
        let dir = tempfile::tempdir().unwrap();
        let mut child = shell(dir.path(), "read x; echo gone").start().unwrap();
        child.socket.shutdown().await.unwrap();
        let status = child.wait().await.unwrap();
        assert_eq!(child.exit_reason(status), "gone");
        assert_eq!(status.signal(), None);
    }
}

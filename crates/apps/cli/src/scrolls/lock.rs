//! `ranch lock`: runs a command while it holds a scroll that expires.
//!
//! The ranch starts counting the time to live after the request was sent. So the lock is held for
//! at least this time from when the last successful request was sent, and the command is stopped
//! before that time ends. The lock is released only after all processes of the command have ended.

#[cfg(unix)]
mod descendants;
#[cfg(unix)]
mod guard;
#[cfg(unix)]
mod processes;
mod waiter;
#[cfg(windows)]
mod windows;

use std::ffi::OsString;
use std::io;
use std::pin::pin;
use std::time::Duration;

use clap::Args;
use ranch_connection::options::ClientArgs;
use ranch_http_client::api::PhextClient;
use ranch_http_client::{ClientError, IDLE_TIMEOUT};
use ranch_proto::Coordinate;
use ranch_terminal::{duration, notice};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::scroll::{TTL_S_MAX, phext_client};
use crate::error::{CliError, CommandError};
#[cfg(unix)]
use guard as platform;
pub use platform::is_guard;
use platform::{StopRequests, describe_holder, parent_exit};
#[cfg(unix)]
use processes::Processes;
use waiter::Waiter;
#[cfg(windows)]
use windows::{self as platform, Processes};

/// Time between two attempts to renew.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Minimum time that an attempt to renew waits for its response.
const RENEWAL_TIMEOUT_MIN: Duration = Duration::from_secs(2);
/// Maximum time that the command gets to end if the lock cannot be renewed.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Time that processes get to finish after the command that started them has ended.
const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(10);
/// Time between SIGTERM and SIGKILL, unless `--kill-after` is given.
const KILL_AFTER: Duration = Duration::from_secs(30);
/// Maximum time to wait for killed processes once the lock is no longer renewed.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time to release the lock. It expires anyway.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time that an interrupted waiter takes to release what it may have acquired.
const ABANDON_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch lock locks/report -- ./make-report.sh
  ranch lock locks/nightly --wait 0 -- ./nightly.sh    skip the job if it runs elsewhere

The command finds its fencing token in RANCH_LOCK_TOKEN. Each holder gets a higher one.
The lock is held until all processes of the command have ended. Those that it leaves in the
background are stopped after 10 seconds.
Exit status: the command's, 75 if the lock was not free in time, 76 if it was lost.")]
pub struct LockArgs {
    /// Path of the scroll that represents the lock.
    #[arg(value_parser = super::address::parse_scroll)]
    name: Coordinate,
    /// Time after which the lock expires unless it is renewed: seconds, or a period such as `2m`.
    #[arg(long, value_name = "DURATION", default_value_t = 15)]
    #[arg(value_parser = duration::seconds(1..=TTL_S_MAX))]
    ttl: u64,
    /// Maximum time to wait for the lock [default: no limit].
    #[arg(long, value_name = "DURATION", value_parser = duration::seconds(0..=u32::MAX.into()))]
    wait: Option<u64>,
    /// Grace period after SIGTERM before the command is killed [default: no limit while it and
    /// `ranch lock` run, then 30s].
    #[arg(long, value_name = "DURATION", value_parser = duration::seconds(0..=TTL_S_MAX))]
    kill_after: Option<u64>,
    #[command(flatten)]
    client: ClientArgs,
    /// The command and its arguments.
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

#[derive(Debug, thiserror::Error)]
enum LockError {
    #[error("{name} is locked by {holder:?}, and the command was not run")]
    Held { name: String, holder: String },
    #[error("lost the lock {name} while the command ran: {reason}")]
    Lost { name: String, reason: String },
    #[error("cannot run {program}: {source}")]
    Start { program: String, source: io::Error },
    #[error("the command has ended with status {status}")]
    Failed { status: u8 },
}

impl CommandError for LockError {
    fn exit_status(&self) -> u8 {
        match self {
            Self::Held { .. } => 75,
            Self::Lost { .. } => 76,
            // The same exit status as in a shell.
            Self::Start { source, .. } if source.kind() == io::ErrorKind::NotFound => 127,
            Self::Start { .. } => 126,
            Self::Failed { status } => *status,
        }
    }
}

struct Lock {
    client: PhextClient,
    name: Coordinate,
    ttl: Duration,
    /// The revision of the scroll; 0 before it is acquired.
    token: u64,
    /// When the last successful request was sent.
    renewed: Instant,
}

pub async fn run(args: LockArgs) -> Result<(), CliError> {
    let ttl = Duration::from_secs(args.ttl);
    #[cfg(unix)]
    if !is_guard() {
        let ended = platform::run_guard(stop_timeout(ttl)).await;
        let program = "the guard of the lock".to_owned();
        let status = ended.map_err(|source| LockError::Start { program, source })?;
        return if status == 0 { Ok(()) } else { Err(CliError::Reported { exit_status: status }) };
    }
    let (client, wait) = (phext_client(args.client)?, args.wait.map(Duration::from_secs));
    let mut lock = Lock { client, name: args.name, ttl, token: 0, renewed: Instant::now() };
    let program = args.command.first().map_or_default(|it| it.display().to_string());
    let mut requests =
        platform::stop_requests().map_err(|source| LockError::Start { program, source })?;
    let interruption = async {
        tokio::select! {
            () = parent_exit() => {}
            () = requests.next() => {}
        }
    };
    if !lock.acquire(wait, interruption).await? {
        return Err(CliError::Reported { exit_status: platform::end_as_requested(&requests) });
    }
    let kill_after = args.kill_after.map(Duration::from_secs);
    let outcome = supervise(&mut lock, &args.command, requests, kill_after).await;
    let is_lost = matches!(outcome, Err(LockError::Lost { .. }));
    // If the lock was lost, the ranch is probably unreachable, so do not wait long.
    let limit = if is_lost { RETRY_INTERVAL * 10 } else { RELEASE_TIMEOUT };
    match timeout(limit, lock.client.release(&lock.name, lock.token)).await {
        Ok(Ok(())) => {}
        _ if is_lost => {}
        Ok(Err(error)) if error.is_precondition() => return Err(lock.lost(&error).into()),
        _ => notice(&format!("cannot release {}; it expires by itself", lock.name)),
    }
    Ok(outcome?)
}

/// Runs the command, and keeps the lock until all its processes have ended. Stops them if the lock
/// cannot be kept.
async fn supervise(
    lock: &mut Lock,
    words: &[OsString],
    mut requests: StopRequests,
    kill_after: Option<Duration>,
) -> Result<(), LockError> {
    let program = words.first().cloned().unwrap_or_default();
    // Windows itself finds only *.exe, but many commands are scripts such as npm.cmd.
    let found = if cfg!(windows) { which::which(&program).ok() } else { None };
    let mut command = std::process::Command::new(found.unwrap_or_else(|| program.clone().into()));
    command.args(words.iter().skip(1)).env("RANCH_LOCK_TOKEN", lock.token.to_string());
    let failed = |source| LockError::Start { program: program.display().to_string(), source };
    let mut processes = platform::start(command, &mut requests).map_err(failed)?;
    let error = tokio::select! {
        status = finish(&mut processes, &mut requests, kill_after) => return match status {
            0 => Ok(()),
            status => Err(LockError::Failed { status }),
        },
        error = lock.keep() => error,
    };
    let left = lock.kill_deadline().saturating_duration_since(Instant::now());
    let limit = left.min(stop_timeout(lock.ttl)).min(kill_after.unwrap_or(Duration::MAX));
    if timeout(limit + KILL_TIMEOUT, processes.stop(limit)).await.is_err() {
        notice("some processes of the command cannot be killed, and still run");
    }
    Err(error)
}

/// Waits until all processes of the command have ended, and returns the status of the first.
async fn finish(
    processes: &mut Processes,
    requests: &mut StopRequests,
    kill_after: Option<Duration>,
) -> u8 {
    let status = loop {
        tokio::select! {
            status = processes.first_exit() => break Some(status),
            () = parent_exit() => break None,
            () = requests.next() => {
                processes.terminate();
                if kill_after.is_some() {
                    break None;
                }
            }
        }
    };
    // Higher statuses stand for signals, such as that of Ctrl-C.
    if status.is_some_and(|status| status < 128) && !processes.is_terminating() {
        tokio::select! {
            () = processes.all_exits() => {}
            () = parent_exit() => {}
            () = requests.next() => {}
            () = sleep(BACKGROUND_TIMEOUT) => {
                // A full pipe must not block the renewals.
                let message = "stopping the processes that the command has left in the background";
                tokio::task::spawn_blocking(|| notice(message));
            }
        }
    }
    processes.stop(kill_after.unwrap_or(KILL_AFTER)).await;
    processes.first_exit().await
}

/// The time for stopping the command when the lock cannot be renewed.
fn stop_timeout(ttl: Duration) -> Duration {
    STOP_TIMEOUT.min(ttl / 5)
}

impl Lock {
    /// Returns false if `interruption` comes first. The lock is then not held.
    async fn acquire(
        &mut self,
        wait: Option<Duration>,
        interruption: impl Future<Output = ()>,
    ) -> Result<bool, CliError> {
        let mut interruption = pin!(interruption);
        let mut waiter = Waiter::new(self.client.clone(), self.name.clone(), wait);
        let deadline = loop {
            tokio::select! {
                biased;
                () = &mut interruption => return Ok(false),
                free = waiter.until_free() => free?,
            }
            let mut claim = pin!(self.claim());
            tokio::select! {
                biased;
                () = &mut interruption => {
                    // Only the response tells whether there is a lock to release.
                    let deadline = Instant::now() + ABANDON_TIMEOUT;
                    let _ = timeout_at(deadline, claim).await;
                    break deadline;
                }
                is_claimed = &mut claim => if is_claimed? {
                    return Ok(true);
                },
            }
        };
        if self.token != 0 {
            // If this fails, the lock expires by itself.
            let _ = timeout_at(deadline, self.client.release(&self.name, self.token)).await;
        }
        Ok(false)
    }

    async fn claim(&mut self) -> Result<bool, ClientError> {
        let (client, text, ttl_s) = (&self.client, describe_holder(), self.ttl.as_secs());
        self.renewed = Instant::now();
        let Some(token) = client.claim(&self.name, &text, ttl_s).await? else { return Ok(false) };
        self.token = token;
        // A slow response may have used up much of the time.
        if self.renewed.elapsed() > self.ttl / 3 {
            self.renewed = Instant::now();
            match client.touch(&self.name, ttl_s, Some(token)).await {
                Ok(_) => {}
                Err(error) if error.is_precondition() => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    /// When the command must be killed, so that it is gone before the lock can expire.
    fn kill_deadline(&self) -> Instant {
        self.renewed + self.ttl.saturating_sub(stop_timeout(self.ttl) / 5)
    }

    /// Renews the lock until that fails permanently, or until the command must be stopped.
    async fn keep(&mut self) -> LockError {
        loop {
            sleep_until(self.renewed + self.ttl / 3).await;
            let deadline = self.kill_deadline() - stop_timeout(self.ttl);
            match timeout_at(deadline, self.renew()).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => return self.lost(&error),
                Err(_) => {
                    let reason = "it could not be renewed in time".to_owned();
                    return LockError::Lost { name: self.name.to_string(), reason };
                }
            }
        }
    }

    async fn renew(&mut self) -> Result<(), ClientError> {
        // A silent connection must leave time for another attempt.
        let idle_timeout = (self.ttl / 5).clamp(RENEWAL_TIMEOUT_MIN, IDLE_TIMEOUT);
        let http = self.client.http.without_retries().with_idle_timeout(idle_timeout);
        let client = PhextClient { http, ..self.client.clone() };
        loop {
            let sent = Instant::now();
            match client.touch(&self.name, self.ttl.as_secs(), Some(self.token)).await {
                Ok(_) => {
                    self.renewed = sent;
                    return Ok(());
                }
                // A proxy's error says nothing about the lock, and another router may serve.
                Err(ClientError::Foreign { .. }) => {}
                Err(error) if error.is_transient() => {}
                Err(error) => return Err(error),
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    fn lost(&self, error: &ClientError) -> LockError {
        let reason = if error.is_precondition() {
            "its scroll has expired, or was changed or deleted".to_owned()
        } else {
            error.to_string()
        };
        LockError::Lost { name: self.name.to_string(), reason }
    }
}

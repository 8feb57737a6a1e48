//! `ranch lock`: runs a command while it holds a scroll that expires.
//!
//! The ranch starts counting the time to live after the request was sent. So the lock is held for
//! at least this time from when the last successful request was sent, and the command is stopped
//! before that time ends.

mod child;

use std::ffi::OsString;
use std::io;
use std::time::Duration;

use clap::Args;
use ranch_proto::Coordinate;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::api::PhextClient;
use super::error::{CliError, CommandError};
use super::http::ClientError;
use super::options::ClientArgs;
use super::output;
use super::scroll::{TTL_S_MAX, phext_client};
use super::shutdown::StopSignals;
use child::Child;

/// Average time between two checks of a lock that somebody else holds.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Time between two attempts to renew.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum time that the command gets to end before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time to release the lock. It expires anyway.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch lock locks/report -- ./make-report.sh
  ranch lock locks/nightly --wait 0 -- ./nightly.sh    skip the job if it runs elsewhere

The command finds its fencing token in RANCH_LOCK_TOKEN. Each holder gets a higher one.
Exit status: that of the command, 75 if the lock was not free in time, 76 if it was lost.")]
pub struct LockArgs {
    /// Path of the scroll that represents the lock.
    #[arg(value_parser = Coordinate::parse)]
    name: Coordinate,
    /// Time after which the lock is free if this process has ended or cannot renew it.
    #[arg(long, value_name = "SECONDS", default_value_t = 15)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=TTL_S_MAX))]
    ttl: u64,
    /// Maximum time to wait for the lock [default: no limit].
    #[arg(long, value_name = "SECONDS")]
    wait: Option<u32>,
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
    /// The revision of the scroll.
    token: u64,
    /// When the last successful request was sent.
    renewed: Instant,
}

pub async fn run(args: LockArgs) -> Result<(), CliError> {
    let client = phext_client(args.client)?;
    let wait = args.wait.map(|seconds| Duration::from_secs(seconds.into()));
    let mut lock = Lock::acquire(client, args.name, Duration::from_secs(args.ttl), wait).await?;
    let outcome = supervise(&mut lock, &args.command).await;
    let client = with_retries(&lock.client);
    let is_lost = matches!(outcome, Err(LockError::Lost { .. }));
    // If the lock was lost, the ranch is probably unreachable, so do not wait long.
    let limit = if is_lost { RETRY_INTERVAL * 10 } else { RELEASE_TIMEOUT };
    match timeout(limit, client.release(&lock.name, lock.token)).await {
        Ok(Ok(())) => {}
        _ if is_lost => {}
        Ok(Err(error)) if error.is_precondition() => return Err(lock.lost(&error).into()),
        _ => output::notice(&format!("cannot release {}; it expires by itself", lock.name)),
    }
    Ok(outcome?)
}

/// Runs the command, and stops it if the lock cannot be kept.
async fn supervise(lock: &mut Lock, command: &[OsString]) -> Result<(), LockError> {
    let program = command.first().map(|name| name.to_string_lossy()).unwrap_or_default();
    let failed = |source| LockError::Start { program: program.to_string(), source };
    let mut signals = StopSignals::new().map_err(failed)?;
    let mut child = Child::start(command, lock.token).map_err(failed)?;
    let stop_timeout = lock.stop_timeout();
    let mut keeping = std::pin::pin!(lock.keep());
    loop {
        tokio::select! {
            status = child.wait() => return match status.map_err(failed)? {
                0 => Ok(()),
                status => Err(LockError::Failed { status }),
            },
            () = signals.next() => child.terminate(),
            error = &mut keeping => {
                child.stop(stop_timeout).await;
                return Err(error);
            }
        }
    }
}

fn with_retries(client: &PhextClient) -> PhextClient {
    PhextClient { http: client.http.clone().with_retries(), ..client.clone() }
}

impl Lock {
    async fn acquire(
        client: PhextClient,
        name: Coordinate,
        ttl: Duration,
        wait: Option<Duration>,
    ) -> Result<Self, CliError> {
        let (began, patient) = (Instant::now(), with_retries(&client));
        // Without retries, so that a wrong address is reported at once.
        let mut holder = match client.read(&name).await {
            Err(error @ ClientError::Refused { .. }) if error.is_transient() => None,
            holder => holder?,
        };
        let mut lock = Self { client, name, ttl, token: 0, renewed: began };
        let mut has_waited = false;
        loop {
            if let Some(text) = holder {
                let holder: String = String::from_utf8_lossy(&text).chars().take(100).collect();
                let name = lock.name.to_string();
                if wait.is_some_and(|wait| began.elapsed() >= wait) {
                    return Err(LockError::Held { name, holder }.into());
                }
                if !std::mem::replace(&mut has_waited, true) {
                    output::notice(&format!("waiting for {name}, which is locked by {holder:?}"));
                }
                sleep(POLL_INTERVAL.mul_f64(0.5 + fastrand::f64())).await;
            } else if lock.claim(&patient).await? {
                return Ok(lock);
            }
            holder = patient.read(&lock.name).await?;
        }
    }

    async fn claim(&mut self, client: &PhextClient) -> Result<bool, ClientError> {
        let (text, ttl_s) = (child::describe_this_process(), self.ttl.as_secs());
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

    /// The last part of the time to live, which is reserved for stopping the command.
    fn stop_timeout(&self) -> Duration {
        STOP_TIMEOUT.min(self.ttl / 5)
    }

    /// Renews the lock until that fails permanently, or until only [`Lock::stop_timeout`] is left.
    async fn keep(&mut self) -> LockError {
        loop {
            sleep_until(self.renewed + self.ttl / 3).await;
            let deadline = self.renewed + self.ttl.saturating_sub(self.stop_timeout());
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
        loop {
            let sent = Instant::now();
            match self.client.touch(&self.name, self.ttl.as_secs(), Some(self.token)).await {
                Ok(_) => {
                    self.renewed = sent;
                    return Ok(());
                }
                Err(error) if error.is_transient() => sleep(RETRY_INTERVAL).await,
                Err(error) => return Err(error),
            }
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

//! `ranch sync --install` and `--uninstall`: a service of the user that keeps a folder in step.
//!
//! A module for each service manager describes the service as a [`Plan`] of files and commands.
//! The service runs `ranch sync --watch FOLDER`. The folder names its context, so no file of the
//! service has a key.

mod launchd;
mod scheduled_task;
pub mod supervisor;
mod systemd;

use std::path::{self, Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use std::{env, fs, io};

use ranch_connection::contexts;
use ranch_platform::atomic_file;
use ranch_proto::{backup, hex};
use ranch_terminal::notice;
use ranch_terminal::signals::StopSignals;
use serde_json::json;
use tokio::process::Command;
use tokio::time::{sleep, timeout};

use super::is_incomplete;
use super::turns::Signal;
use crate::error::{CliError, CommandError};
use crate::output;
use crate::process::platform;

/// Variables that would override what the folder remembers. A service does not get them.
const OVERRIDES: [&str; 4] = ["RANCH_URL", "RANCH_KEY", "RANCH_CA", "RANCH_CONTEXT"];
/// Variables that a service takes over from the shell that installs it.
const PROXY_VARIABLES: [&str; 4] = ["HTTPS_PROXY", "https_proxy", "NO_PROXY", "no_proxy"];
/// Time after which a sync that has failed starts again.
const RESTART_DELAY: Duration = Duration::from_secs(30);
/// Maximum time for a command of the service manager. systemd waits 90 s for a unit to stop.
const MANAGER_TIMEOUT: Duration = Duration::from_secs(100);
/// Maximum time for a stopped service to unlock its folder, and the pause between two checks.
const UNLOCK_TIMEOUT: Duration = Duration::from_secs(10);
const UNLOCK_PAUSE: Duration = Duration::from_millis(50);
/// Maximum characters of the folder's name in the name of its service.
const NAME_CHARS_MAX: usize = 30;

#[derive(Debug, thiserror::Error)]
pub enum ServiceError {
    #[error(
        "a service takes its key from a context: run `ranch login ADDRESS` first, and repeat this \
         command without --key and RANCH_KEY"
    )]
    NoContext,
    #[error(
        "found neither systemctl, launchctl nor schtasks: let your service manager run `ranch sync \
         FOLDER --watch`"
    )]
    NoManager,
    #[error("there is no home directory for the files of a service: set HOME")]
    NoHome,
    #[error("a service cannot use the path {path:?}, because {reason}: rename it")]
    Path { path: String, reason: &'static str },
    #[error(
        "uvx runs Ranch from a cache that may be deleted: for a service, install Ranch with `uv \
         tool install` or `pipx install`"
    )]
    TemporaryProgram,
    #[error("`{command}` failed: {reason}")]
    Manager { command: String, reason: String },
    #[error(
        "{source}. The folder is synced, but has no service: `ranch sync FOLDER --watch` works \
         without one"
    )]
    NotStarted { source: Box<CliError> },
    #[error("the sync was interrupted: repeat the command to complete the installation")]
    Interrupted,
    #[error("no service syncs {folder}: name the path that the folder had at --install")]
    NotInstalled { folder: String },
}

impl CommandError for ServiceError {}

/// What a service runs. All paths are absolute, and have no control characters.
struct Job {
    /// Consists of lower-case letters, digits and hyphens.
    name: String,
    program: String,
    folder: String,
    /// The directory of the contexts.
    config_dir: String,
    /// The names and values of the proxy variables that are set.
    proxy: Vec<(&'static str, String)>,
}

/// Paths and contents.
type Files = Vec<(PathBuf, Vec<u8>)>;

/// A service, in the terms of its manager.
struct Plan {
    /// Such as "systemd unit".
    kind: &'static str,
    files: Files,
    /// The commands that register and start the service, once its files exist.
    start: Vec<Vec<String>>,
    /// A command that fails if the manager does not know the service, so that `stop` would fail.
    query: Option<Vec<String>>,
    /// The command that stops and unregisters the service.
    stop: Vec<String>,
    /// The file with the output of the service, or the command that shows it.
    log: String,
}

/// Runs `first_sync`, and then starts a service for the folder. If the sync fails or is
/// interrupted, an earlier service continues as it was.
pub async fn install(
    folder: &Path,
    first_sync: impl Future<Output = Result<(), CliError>>,
) -> Result<(), CliError> {
    let job = Job::new(folder)?;
    if is_in_cache_of_uv(&job.program) {
        return Err(ServiceError::TemporaryProgram.into());
    }
    let plan = job.plan()?;
    // Ctrl-C must not end the process while the earlier service is removed.
    let mut signals = StopSignals::new().map_err(|source| CliError::Runtime { source })?;
    let earlier = plan.installed_files();
    if !earlier.is_empty() {
        notice(&format!("stopping {} until this sync has ended", job.name));
        plan.remove(folder).await?;
    }
    let synced: Result<(), CliError> = tokio::select! {
        synced = first_sync => synced,
        () = signals.next() => Err(ServiceError::Interrupted.into()),
    };
    if synced.as_ref().is_err_and(|error| !is_incomplete(error)) {
        if !earlier.is_empty()
            && let Err(error) = plan.add(&earlier).await
        {
            notice(&format!("cannot start {} again: {error}", job.name));
        }
        return synced;
    }
    let started = plan.add(&plan.files).await;
    started.map_err(|error| ServiceError::NotStarted { source: Box::new(error) })?;
    let (Job { name, folder, .. }, Plan { kind, log, .. }) = (&job, &plan);
    job.report("installed", &format!("the {kind} {name} now keeps {folder} in step; log: {log}"))?;
    synced
}

/// Stops and removes the service of a folder, which need not exist any more.
pub async fn uninstall(folder: &Path) -> Result<(), CliError> {
    let job = Job::new(folder)?;
    let plan = job.plan()?;
    if plan.installed_files().is_empty() {
        return Err(ServiceError::NotInstalled { folder: job.folder }.into());
    }
    plan.remove(folder).await?;
    job.report("uninstalled", &format!("removed the {} {}; the folder stays", plan.kind, job.name))
}

pub fn is_installed(folder: &Path) -> bool {
    Job::new(folder).is_ok_and(|job| job.plan().is_ok_and(|it| !it.installed_files().is_empty()))
}

impl Job {
    fn new(folder: &Path) -> Result<Self, CliError> {
        let program = env::current_exe().map_err(CliError::file("find", Path::new("ranch")))?;
        let config_dir = contexts::directory().ok_or(ServiceError::NoHome)?;
        let folder = resolved(folder)?;
        let with_value = |name| Some((name, env::var(name).ok()?.replace(char::is_control, " ")));
        Ok(Self {
            name: service_name(&folder),
            program: as_text(&program)?,
            folder,
            config_dir: resolved(&config_dir)?,
            proxy: PROXY_VARIABLES.into_iter().filter_map(with_value).collect(),
        })
    }

    /// Describes the service for the manager whose program this machine has.
    fn plan(&self) -> Result<Plan, ServiceError> {
        let has = |program: &str| which::which(program).is_ok();
        match () {
            () if has(systemd::PROGRAM) => systemd::plan(self),
            () if has(launchd::PROGRAM) => launchd::plan(self),
            () if has(scheduled_task::PROGRAM) => scheduled_task::plan(self),
            () => Err(ServiceError::NoManager),
        }
    }

    fn report(&self, event: &str, text: &str) -> Result<(), CliError> {
        output::advice(text);
        if output::is_json() {
            let Self { name, folder, .. } = self;
            output::json_line(&json!({"event": event, "service": name, "folder": folder}))?;
        }
        Ok(())
    }
}

impl Plan {
    fn installed_files(&self) -> Files {
        let read = |(path, _): &(PathBuf, _)| Some((path.clone(), fs::read(path).ok()?));
        self.files.iter().filter_map(read).collect()
    }

    /// Writes the files, and starts the service. After a failure, nothing of it is left.
    async fn add(&self, files: &Files) -> Result<(), CliError> {
        let added: Result<(), CliError> = async {
            for (path, contents) in files {
                fs::create_dir_all(atomic_file::parent(path))
                    .and_then(|()| atomic_file::write(path, contents, atomic_file::PRIVATE))
                    .map_err(CliError::file("write", path))?;
            }
            for command in &self.start {
                run(command).await?;
            }
            Ok(())
        }
        .await;
        if added.is_err() {
            // The first error names the cause, which may also make these steps fail.
            let _ = run(&self.stop).await;
            let _ = self.remove_files();
        }
        added
    }

    /// Stops the service, removes its files, and waits until it has left the folder.
    async fn remove(&self, folder: &Path) -> Result<(), CliError> {
        let is_known = match &self.query {
            Some(query) => run(query).await.is_ok(),
            None => true,
        };
        if is_known {
            run(&self.stop).await?;
        }
        self.remove_files()?;
        let unlocked = async {
            while [Signal::Watching, Signal::Syncing].iter().any(|it| it.is_raised(folder)) {
                sleep(UNLOCK_PAUSE).await;
            }
        };
        if timeout(UNLOCK_TIMEOUT, unlocked).await.is_err() {
            notice(&format!("a sync is still running in {}", folder.display()));
        }
        Ok(())
    }

    fn remove_files(&self) -> Result<(), CliError> {
        let mut existing = self.files.iter().map(|(path, _)| path).filter(|path| path.exists());
        existing.try_for_each(|path| fs::remove_file(path).map_err(CliError::file("remove", path)))
    }
}

/// Runs a command of the service manager.
async fn run(words: &[String]) -> Result<(), ServiceError> {
    let failed = |reason: String| ServiceError::Manager { command: words.join(" "), reason };
    let ended = timeout(MANAGER_TIMEOUT, status_and_errors(words)).await;
    let ended = ended.map_err(|_| failed("it did not end in time".to_owned()))?;
    let (status, errors) = ended.map_err(|error| failed(error.to_string()))?;
    match String::from_utf8_lossy(&errors).trim().trim_end_matches('.') {
        _ if status.success() => Ok(()),
        "" => Err(failed(status.to_string())),
        message => Err(failed(message.to_owned())),
    }
}

/// The errors go to a file, because a process that the command starts could keep a pipe open.
async fn status_and_errors(words: &[String]) -> io::Result<(ExitStatus, Vec<u8>)> {
    let errors = tempfile::NamedTempFile::new()?;
    let mut command = Command::new(&words[0]);
    command.args(&words[1..]).stdin(Stdio::null()).stdout(Stdio::null()).stderr(errors.reopen()?);
    // Ctrl-C must not end the command halfway.
    #[cfg(unix)]
    command.process_group(0);
    Ok((command.kill_on_drop(true).status().await?, fs::read(&errors)?))
}

fn command(words: &[&str]) -> Vec<String> {
    words.iter().map(|&word| word.to_owned()).collect()
}

/// A path in a form that does not depend on how it was typed.
fn resolved(path: &Path) -> Result<String, CliError> {
    Ok(as_text(&platform::resolved(path).map_err(CliError::file("find", path))?)?)
}

fn as_text(path: &Path) -> Result<String, ServiceError> {
    let path = dunce::simplified(path);
    let refusal = |reason| ServiceError::Path { path: path.display().to_string(), reason };
    match path.to_str() {
        None => Err(refusal("it is not UTF-8")),
        Some(text) if text.contains(char::is_control) => Err(refusal("it has a control character")),
        Some(text) => Ok(text.to_owned()),
    }
}

/// Such as `ranch-sync-notes-1a2b3c4d`. Later versions must derive the same name, to find the
/// service.
fn service_name(folder: &str) -> String {
    let last = folder.rsplit(path::is_separator).next().unwrap_or_default();
    let letters = last.chars().filter(char::is_ascii_alphanumeric).take(NAME_CHARS_MAX);
    let readable = letters.collect::<String>().to_ascii_lowercase();
    format!("ranch-sync-{readable}-{:.8}", hex::encode(&backup::digest(folder.as_bytes())))
}

/// uv keeps the environments of `uvx` in a folder such as `archive-v0`.
fn is_in_cache_of_uv(program: &str) -> bool {
    let mut versions = program.split(path::is_separator).map(|it| it.strip_prefix("archive-v"));
    versions.any(|version| version.is_some_and(|it| it.parse::<u32>().is_ok()))
}

/// Escapes a text for an element of XML.
fn xml_text(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

//! A hidden command that does for launchd and for scheduled tasks what systemd does by itself. It
//! waits for the disk of the folder, keeps a log, and restarts the sync unless a person must decide
//! how to continue.
//!
//! Its argument is a record in the folder `services` beside the contexts. It ends when this file is
//! removed or replaced. Installed services name the command and the record, so both must stay.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use clap::Args;
use ranch_platform::atomic_file::parent;
use ranch_terminal::signals::StopSignals;
use serde::Deserialize;
use serde_json::json;
use tokio::process::Command;
use tokio::time::sleep;

use super::{Job, OVERRIDES, RESTART_DELAY};
use crate::error::{CliError, NO_RESTART};
use crate::transfer::sync::is_synced_folder;

pub const COMMAND: &str = "supervise-sync";
/// Time between two checks of the record, the log, and a folder that is missing.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Size at which the log becomes the old log, in bytes.
const LOG_BYTES_MAX: u64 = 1 << 20;

#[derive(Debug, Args)]
pub struct SupervisorArgs {
    /// File that names the folder.
    record: PathBuf,
}

/// The record of a service that is to be installed.
pub(super) struct Record {
    pub path: PathBuf,
    pub contents: Vec<u8>,
}

#[derive(Deserialize)]
struct Contents {
    folder: PathBuf,
    #[serde(default)]
    proxy: Vec<(String, String)>,
}

impl Record {
    pub fn of(job: &Job) -> Self {
        let path = Path::new(&job.config_dir).join("services").join(format!("{}.json", job.name));
        let contents = json!({"folder": job.folder, "proxy": job.proxy});
        Self { path, contents: format!("{contents}\n").into_bytes() }
    }

    pub fn log(&self) -> String {
        log_of(&self.path).display().to_string()
    }
}

fn log_of(record: &Path) -> PathBuf {
    record.with_extension("log")
}

pub async fn run(SupervisorArgs { record }: SupervisorArgs) -> Result<(), CliError> {
    let contents = fs::read(&record).and_then(|json| Ok(serde_json::from_slice(&json)?));
    let contents: Contents = contents.map_err(CliError::file("read", &record))?;
    let path = log_of(&record);
    let log = File::options().append(true).create(true).open(&path);
    let log = log.map_err(CliError::file("write", &path))?;
    let mut signals = StopSignals::new().map_err(|source| CliError::Runtime { source })?;
    #[cfg(windows)]
    let _ = end_children_with_this_process().map_err(|error| note(&log, &error.to_string()));
    // A sync may be killed at any moment.
    tokio::select! {
        error = keep_syncing(&contents, parent(parent(&record)), &log) => Err(error),
        () = watch_files(&record) => Ok(()),
        () = signals.next() => Ok(()),
    }
}

/// Returns when a person must decide how to continue.
async fn keep_syncing(record: &Contents, config_dir: &Path, log: &File) -> CliError {
    let folder = &record.folder;
    loop {
        // A sync would fill an empty mount point with the whole phext.
        if !is_synced_folder(folder) {
            note(log, &format!("waiting for the synced folder {}", folder.display()));
        }
        while !is_synced_folder(folder) {
            sleep(POLL_INTERVAL).await;
        }
        note(log, &format!("syncing {}", folder.display()));
        match sync(record, config_dir, log).await {
            Ok(Some(code)) if code == i32::from(NO_RESTART) => {
                note(log, "stopped: run the sync in a terminal, with --install");
                return CliError::Reported { exit_status: NO_RESTART };
            }
            Ok(_) => {}
            Err(error) => note(log, &format!("cannot start the sync: {error}")),
        }
        sleep(RESTART_DELAY).await;
    }
}

/// Runs a watching sync, and returns its exit status.
async fn sync(record: &Contents, config_dir: &Path, log: &File) -> io::Result<Option<i32>> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["sync", "--watch"]).arg(&record.folder).env("RANCH_CONFIG_DIR", config_dir);
    command.envs(record.proxy.iter().cloned());
    for name in OVERRIDES {
        command.env_remove(name);
    }
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log.try_clone()?);
    Ok(command.kill_on_drop(true).status().await?.code())
}

/// Limits the size of the log, until the record is removed or replaced.
async fn watch_files(record: &Path) {
    let written = || fs::metadata(record).and_then(|found| found.modified()).ok();
    let (first, log) = (written(), log_of(record));
    while first.is_some() && written() == first {
        if fs::metadata(&log).is_ok_and(|found| found.len() > LOG_BYTES_MAX) {
            // The sync has the log open, so it cannot be renamed. The next round tries again.
            let _ = fs::copy(&log, log.with_extension("old.log")).and_then(|_| File::create(&log));
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn note(mut log: &File, text: &str) {
    // A full disk must not end the service.
    let _ = writeln!(log, "{} {text}", chrono::Local::now().format("%F %T"));
}

/// Without a job object, the sync would survive if this process is killed.
#[cfg(windows)]
fn end_children_with_this_process() -> Result<(), win32job::JobError> {
    let mut limits = win32job::ExtendedLimitInfo::new();
    let job = win32job::Job::create_with_limit_info(limits.limit_kill_on_job_close())?;
    job.assign_current_process()?;
    // Closing the handle would also kill this process.
    job.into_handle();
    Ok(())
}

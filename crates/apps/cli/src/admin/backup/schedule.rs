//! `ranch backup` with `--every`, `--due` or `--forget`.

use std::cell::RefCell;
use std::path::{Path, PathBuf};

use ranch_backup::{
    Api, BackupError, BackupOptions, Location, NodeDisks, Retention, RunResult, Runner, Schedule,
};
use ranch_config::is_loopback;
use ranch_connection::options::AdminArgs;
use ranch_http_client::is_loopback_url;
use ranch_terminal::notice;
use serde_json::json;

use super::repository::CONSOLE;
use super::{BackupArgs, conclude, report_backup, report_node_disk};
use crate::error::{CliError, CommandError};
use crate::output;
use crate::process::platform;

/// Directories that ranch-backup-due.service hides or makes read-only.
const PROTECTED: &str = "/home /root /run/user /tmp /var/tmp /usr /boot /efi /etc /var/lib/ranch";

#[derive(Debug, thiserror::Error)]
#[error(
    "the services' user cannot enter {}, so nothing was scheduled: choose a directory that this \
     user can reach, such as /mnt/backups",
    parent.display()
)]
struct ClosedParent {
    parent: PathBuf,
}

impl CommandError for ClosedParent {}

fn machine(args: &BackupArgs) -> String {
    args.machine.clone().unwrap_or_else(platform::host_name)
}

fn protected_parent(dir: &Path) -> Option<&'static str> {
    let dir = platform::resolved(dir).ok()?;
    PROTECTED.split(' ').find(|parent| dir.starts_with(parent))
}

/// A client for backups with these options.
pub fn api(admin: &AdminArgs) -> Result<Api, CliError> {
    let (http, local) = admin.http()?;
    // Nodes on loopback do not belong to a ranch on another machine.
    let is_local = is_loopback_url(http.base());
    let nodes = local.config.nodes.iter().filter(|it| is_local || !is_loopback(&it.addr));
    let mut api = Api::new(http, admin.url.deadlines.patience(), CONSOLE);
    api.node_disks = NodeDisks::find(nodes.map(|it| it.data_dir.as_path()));
    Ok(api)
}

pub(super) async fn set(
    args: &BackupArgs,
    options: BackupOptions,
    every_s: u64,
) -> Result<(), CliError> {
    let name = store(&args.admin, &machine(args), options, args.keep_all, every_s).await?;
    output::advice(
        "without Ranch's systemd units or `ranch up`, run `ranch backup --due` every minute",
    );
    let text = format!(
        "scheduled backups to {name}; the first begins within a minute, and `ranch status` shows \
         the results"
    );
    output::summary(&json!({"repository": name, "every_s": every_s}), &text)
}

/// Sets a schedule from `ranch.toml`, as `--every` would on this machine.
pub async fn store_declared(admin: &AdminArgs, schedule: &Schedule) -> Result<(), CliError> {
    let options = schedule.options(&api(admin)?, admin.url.deadlines.idle_timeout())?;
    let machine = platform::host_name();
    store(admin, &machine, options, schedule.has_retention, schedule.every_s).await.map(drop)
}

/// Returns the repository's name. With `may_keep_all`, an empty retention is meant as given.
async fn store(
    admin: &AdminArgs,
    machine: &str,
    mut options: BackupOptions,
    may_keep_all: bool,
    every_s: u64,
) -> Result<String, CliError> {
    let api = api(admin)?;
    let (name, current) =
        ranch_backup::current_schedule(&api, &options.repository.location).await?;
    if options.retention == Retention::default() && !may_keep_all {
        // Keep the current retention, so that changing the credentials prunes no further backups.
        options.retention = current.unwrap_or(Retention::SCHEDULED);
    }
    if let Location::Directory(dir) = &options.repository.location {
        let data_dir = admin.access()?.1.root;
        if let Some(parent) = platform::closed_parent(dir, &data_dir) {
            return Err(ClosedParent { parent }.into());
        }
        if let Some(parent) = protected_parent(dir) {
            notice(&format!(
                "Ranch's systemd units cannot write below {parent}; if you use them, run `ranch \
                 backup --forget {name}`, and choose a directory such as /mnt/backups"
            ));
        }
        if !platform::hand_over(dir, &data_dir) {
            notice(&format!("make sure that the services' user can write to {name}"));
        }
        output::advice(&format!(
            "only machines that have {name} take part, so mount it on several of them"
        ));
    }
    ranch_backup::schedule(&api, &options, machine, every_s).await?;
    report_node_disk(&api, &name);
    Ok(name)
}

pub(super) async fn forget(args: &BackupArgs, name: &str) -> Result<(), CliError> {
    ranch_backup::forget(&api(&args.admin)?, name).await?;
    let text = format!("removed the schedule and the health of {name}; its backups stay");
    output::summary(&json!({"repository": name}), &text)
}

/// Prints nothing if no backup is due, because a timer runs it every minute.
pub(super) async fn run_due(args: &BackupArgs) -> Result<(), CliError> {
    // Every node has the timer. If no machine takes a backup, the status reports that.
    if args.admin.lacks_local_router()? {
        return if output::is_json() { output::json(&json!([])) } else { Ok(()) };
    }
    platform::lower_priority();
    let results = RefCell::new(Vec::new());
    let ended = |repository: &str, run: Result<RunResult, BackupError>| {
        let backup = run.as_ref().ok().map(|run| run.taken.name.clone());
        let concluded = run.and_then(|run| {
            notice(&format!("stored {} in {repository}", run.taken.name));
            report_backup(&run.taken);
            conclude(run)
        });
        let failure = concluded.err().map(|error| error.to_string());
        if let Some(failure) = &failure {
            notice(&format!("ranch: {repository}: {failure}"));
        }
        let result = json!({"repository": repository, "backup": backup, "failure": failure});
        results.borrow_mut().push(result);
    };
    let (api, machine) = (api(&args.admin)?, machine(args));
    let idle_timeout = args.admin.url.deadlines.idle_timeout();
    ranch_backup::run_due(&Runner { api: &api, machine: &machine, idle_timeout, ended: &ended })
        .await?;
    let results = results.take();
    if output::is_json() {
        output::json(&results)?;
    }
    let has_failed = results.iter().any(|result| !result["failure"].is_null());
    if has_failed { Err(CliError::Reported { exit_status: 1 }) } else { Ok(()) }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_the_unit_protects_is_found_behind_a_link() {
        let temporary = tempfile::tempdir().unwrap();
        let link = temporary.path().join("link");
        std::os::unix::fs::symlink("/etc", &link).unwrap();
        assert_eq!(protected_parent(&link.join("new/backups")), Some("/etc"));
        assert_eq!(protected_parent(Path::new("/homely/backups")), None);
    }
}

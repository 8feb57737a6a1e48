//! Does for `ranch up` what `ranch deploy` and `ranch-backup-due.timer` do for services.
//!
//! Backups run in a child process, because they lower its priority.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use ranch_api::admin::LastBackup;
use ranch_cli::error::CliError;
use ranch_config::NodeConfig;
use ranch_connection::options::{AdminArgs, AdminKeyArg, UrlArgs};
use ranch_http_client::{Call, Http};
use ranch_proto::api_key::Secret;
use ranch_terminal::notice;
use tokio::process::Command;
use tokio::sync::watch;

use super::plan::Plan;
use crate::server::deploy::declared::request;

/// Pause between two looks at the schedules.
const LOOK_INTERVAL: Duration = Duration::from_secs(10);
/// This binary, even if its file has been replaced.
pub const OWN_PROGRAM: &str = "/proc/self/exe";

/// Applies the file's declarations, and then takes due backups with the newest `program`.
pub async fn run(plan: &Plan, http: &Http, program: watch::Receiver<PathBuf>) -> CliError {
    let key = match plan.admin_key() {
        Ok(key) => key,
        Err(error) => return error,
    };
    // A webhook that is down is no reason to stop serving.
    if let Err(error) = Box::pin(declare(plan, &key)).await {
        notice(&format!("{error}; correct that, and start `ranch up` again"));
    }
    let list = Call::get("/api/v2/admin/backup/result", "listing the backup schedules");
    let http = http.without_retries();
    loop {
        // `ranch status` reports an outage, and backups that fail or stall.
        let known: LastBackup = http.ask_json(&list).await.unwrap_or_default();
        if known.repositories.iter().any(ranch_backup::may_need_a_run) {
            let mut command = Command::new(&*program.borrow());
            command.arg0("ranch").args(["backup", "--due"]).args(plan.local_args());
            // The address in the data directory must win over a login to another cluster.
            if !plan.locations().is_given() {
                command.arg("--data-dir").arg(plan.root());
            }
            for name in ["RANCH_URL", "RANCH_CA", "RANCH_CONTEXT"] {
                command.env_remove(name);
            }
            command.env("RANCH_ADMIN_KEY", key.expose()).stdin(Stdio::null());
            if let Err(error) = command.process_group(0).kill_on_drop(true).status().await {
                notice(&format!("cannot start `ranch backup --due`: {error}"));
            }
        }
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}

async fn declare(plan: &Plan, key: &Secret) -> Result<(), CliError> {
    let args = AdminArgs {
        url: UrlArgs::default().or_url(&plan.url()).or_trust(Some(plan.trust())),
        key: AdminKeyArg { admin_key: Some(key.clone()) },
        local: plan.locations(),
    };
    let ask = async |_: &NodeConfig, json: &str| request::serve(json, &args).await;
    plan.declared.apply(&plan.local().nodes()[..1], &ask).await
}

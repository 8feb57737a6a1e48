//! `ranch up --nodes 1` runs the node and its router in this process. Nothing supervises them, so
//! an error of the node ends the command, and an upgrade replaces the whole process.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::pin::pin;

use ranch_cli::error::CliError;
use ranch_connection::local::NEW_DEMO_KEY_FILE;
use ranch_http_client::Http;
use ranch_proto::api_key::Secret;
use ranch_server_runtime::logging;
use ranch_terminal::notice;
use ranch_terminal::signals::{StopCause, StopSignals};
use tokio::sync::{mpsc, oneshot, watch};

use super::backups::{self, OWN_PROGRAM};
use super::child::{self, LOG_CHECK_INTERVAL, LOG_MAX};
use super::control::{ControlRequest, ControlResponse};
use super::plan::Plan;
use super::{answer_requests, wait_until_ready};
use crate::server::{memberships, node};

/// Runs the ranch until it is asked to stop or fails. After `ranch upgrade`, returns the binary
/// that must take over.
pub async fn run(
    plan: &Plan,
    admin_key: Secret,
    http: &Http,
    mut signals: StopSignals,
) -> Result<Option<PathBuf>, CliError> {
    let (config, node) = plan.embedded_node()?;
    let log = plan.log_of(&node.name);
    let file = File::options().create(true).append(true).open(&log);
    let _log = logging::start_in(&config.log, Some(file.map_err(CliError::file("open", &log))?));
    let (stop, stopped) = oneshot::channel();
    let startup_file = Some(plan.root().join(NEW_DEMO_KEY_FILE));
    let stopped = async { stopped.await.unwrap_or(StopCause::Other) };
    let record = memberships::of_node(plan.local(), &node, true)?;
    let (upgrade, mut upgrades) = mpsc::channel(1);
    let name = node.name.clone();
    let answer = async |request: ControlRequest| match request {
        ControlRequest::List => ControlResponse::Names(vec![name.clone()]),
        ControlRequest::Restart { program, .. } => match upgrade.try_send(program) {
            Ok(()) => ControlResponse::Done,
            Err(_) => ControlResponse::Refused(format!("{name} is already being restarted")),
        },
    };
    let mut node =
        pin!(node::run_until(config, None, node, record, admin_key, startup_file, stopped));
    let (mut attending, mut successor) = (pin!(attend(plan, http, &log, answer)), None);
    let result = tokio::select! {
        failed = &mut node => return failed.map(|()| None),
        failed = &mut attending => failed.map(|()| StopCause::Other),
        Some(program) = upgrades.recv() => {
            notice(&format!("restarting with {}", program.display()));
            successor = Some(program);
            Ok(StopCause::Other)
        }
        cause = signals.next_cause() => {
            notice("stopping the ranch (interrupt again to kill it)");
            Ok(cause)
        }
    };
    // The node has not ended, so it still has the receiver.
    let _ = stop.send(result.as_ref().copied().unwrap_or(StopCause::Other));
    tokio::select! {
        stopped = node => result.and(stopped).map(|()| successor),
        // `ranch upgrade` still waits for its response.
        failed = attending, if successor.is_some() => failed.map(|()| None),
        () = signals.next() => result.map(|_| None),
    }
}

/// Prints how to use the ranch once it is ready, and limits its log. Returns only after an error.
async fn attend(
    plan: &Plan,
    http: &Http,
    log: &Path,
    answer: impl AsyncFn(ControlRequest) -> ControlResponse,
) -> Result<(), CliError> {
    let welcome = wait_until_ready(plan, http).await?;
    let mut answering = pin!(answer_requests(plan, &welcome, answer));
    let mut backups = pin!(backups::run(plan, http, watch::channel(OWN_PROGRAM.into()).1));
    loop {
        tokio::select! {
            failed = &mut answering => return failed,
            failure = &mut backups => return Err(failure),
            // If the rotation fails, the log just keeps growing.
            () = tokio::time::sleep(LOG_CHECK_INTERVAL) => drop(child::rotate(log, LOG_MAX)),
        }
    }
}

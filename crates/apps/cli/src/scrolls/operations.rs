//! `ranch operations` lists the running moves, copies, deletions and restores, waits for one, or
//! cancels it.

use clap::Args;
use ranch_api::operations::{Operation, OperationKind, OperationState};
use ranch_api::ranges::RangeReport;
use ranch_connection::options::ClientArgs;
use ranch_http_client::api::PhextClient;
use ranch_platform::plural::counted;
use ranch_proto::phext::DEFAULT_PHEXT;
use ranch_terminal::notice;

use super::scroll::phext_client;
use super::undo::Undo;
use crate::error::{CliError, CommandError};
use crate::output;

/// Arguments of `ranch operations`.
#[derive(Debug, Args)]
#[command(mut_arg("phext", |phext| phext.hide(true)))]
pub struct OperationsArgs {
    /// Wait for this operation to finish.
    #[arg(long, value_name = "ID", conflicts_with = "cancel")]
    wait: Option<String>,
    /// Cancel this operation after its current atomic step.
    #[arg(long, value_name = "ID")]
    cancel: Option<String>,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Debug, thiserror::Error)]
#[error("the operation is not complete: {reason}")]
struct Incomplete {
    reason: String,
}

impl CommandError for Incomplete {}

pub async fn run(args: OperationsArgs) -> Result<(), CliError> {
    let client = phext_client(args.client)?;
    let ended = match (&args.wait, &args.cancel) {
        (Some(id), _) => wait(&client, id).await?,
        (_, Some(id)) => client.cancel_operation(id).await?,
        (None, None) => return list(&client).await,
    };
    output::report(&ended, &summary(&ended))?;
    if let Some(undo) = Undo::of_operation(&ended) {
        undo.show(&ended.report);
    }
    if args.wait.is_some() && ended.state != OperationState::Done {
        let reason = ended.error.unwrap_or_else(|| "it was cancelled".to_owned());
        return Err(Incomplete { reason }.into());
    }
    Ok(())
}

async fn list(client: &PhextClient) -> Result<(), CliError> {
    let running = client.operations().await?;
    if output::is_json() {
        return output::json(&running);
    }
    for operation in &running.operations {
        let Operation { id, started, key_id, .. } = operation;
        output::line(&format!("{id}\t{started}\t{key_id}\t{}", summary(operation)))?;
    }
    if running.operations.is_empty() {
        notice("no operation is running");
    }
    Ok(())
}

async fn wait(client: &PhextClient, id: &str) -> Result<Operation, CliError> {
    let bar = output::progress(0, "waiting");
    let ended = loop {
        match client.wait_for_operation(id).await {
            Ok(Operation { state: OperationState::Running, report, .. }) => {
                bar.set_length(report.total);
                bar.set_position(report.scrolls);
            }
            ended => break ended,
        }
    };
    bar.finish_and_clear();
    Ok(ended?)
}

/// Describes an operation, as in `move "a/" to "b/": running, 20 of 50 scrolls`.
pub fn summary(operation: &Operation) -> String {
    let Operation { kind, state, p, from, to_p, to, report, .. } = operation;
    let place = |name: &str, phext: &str| match phext {
        phext if name.is_empty() => format!("listed scrolls in the phext {phext:?}"),
        DEFAULT_PHEXT => format!("{name:?}"),
        "*" => format!("{name:?} in all phexts"),
        phext => format!("{name:?} in the phext {phext:?}"),
    };
    let (verb, unit) = match kind {
        OperationKind::Move => ("move", "scroll"),
        OperationKind::Copy => ("copy", "scroll"),
        OperationKind::Delete => ("delete", "scroll"),
        OperationKind::Restore => ("revert", "scroll"),
        OperationKind::Erase => ("erase the history of", "version"),
    };
    let target = to.as_ref().zip(to_p.as_ref()).map(|(to, p)| format!(" to {}", place(to, p)));
    let state = match state {
        OperationState::Running => "running",
        OperationState::Done => "done",
        OperationState::Cancelled => "cancelled",
        OperationState::Failed => "failed",
    };
    let RangeReport { scrolls, total, dry_run, .. } = *report;
    let (source, target) = (place(from, p), target.unwrap_or_default());
    let dry_run = if dry_run { " (dry run)" } else { "" };
    format!("{verb} {source}{target}{dry_run}: {state}, {scrolls} of {}", counted(total, unit))
}

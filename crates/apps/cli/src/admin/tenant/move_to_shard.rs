//! `ranch tenant move`: starts or cancels the move of a tenant, and waits for its end.

use clap::Args;
use ranch_api::admin::TenantMoveResponse;
use ranch_connection::options::AdminArgs;
use ranch_http_client::{Call, Http};
use ranch_terminal::notice;

use super::parse_tenant_id;
use crate::admin::cluster::POLL_INTERVAL;
use crate::error::{CliError, CommandError};
use crate::output;

/// Arguments of `ranch tenant move`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch tenant move will --shard 2 --wait
  ranch tenant move will --cancel

The tenant's requests wait briefly at the end of the move. It then stays on that shard, even when
shards are added. `ranch status` shows the progress.")]
pub struct MoveArgs {
    /// Tenant id.
    #[arg(value_parser = parse_tenant_id)]
    id: String,
    /// Shard to move to.
    #[arg(long, value_name = "N", required_unless_present = "cancel")]
    shard: Option<u32>,
    /// Cancel the tenant's move; it stays on its shard.
    #[arg(long, conflicts_with = "shard")]
    cancel: bool,
    /// Proceed even if a node would lack disk space.
    #[arg(long, conflicts_with = "cancel")]
    force: bool,
    /// Wait until the move has ended.
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Debug, thiserror::Error)]
#[error("the move of tenant {tenant} was cancelled; the tenant is on shard {shard}")]
struct Cancelled {
    tenant: String,
    shard: u32,
}

impl CommandError for Cancelled {}

pub async fn run(args: MoveArgs) -> Result<(), CliError> {
    let ((http, _), id) = (args.admin.http()?, &args.id);
    let path = format!("/api/v2/admin/tenants/{id}/move");
    let mut state: TenantMoveResponse = match args.shard {
        Some(to) => {
            let call = Call::post(&path, format!("moving {id}")).with("shard", to);
            http.ask_json(&call.with_some("force", args.force.then_some(true))).await?
        }
        None => http.ask_json(&Call::delete(&path, format!("cancelling the move of {id}"))).await?,
    };
    if args.wait {
        state = wait(&http, &Call::get(path, "reading the progress of the move"), state).await?;
        if args.shard.is_some_and(|to| to != state.shard) {
            return Err(Cancelled { tenant: state.tenant, shard: state.shard }.into());
        }
    }
    let Some(moving) = state.moving.as_ref().filter(|_| !args.cancel) else {
        return output::report(&state, &format!("tenant {id} is on shard {}", state.shard));
    };
    let text = format!("tenant {id} is moving from shard {} to shard {}", moving.from, moving.to);
    output::report(&state, &text)?;
    output::advice("`ranch status` shows the progress");
    Ok(())
}

async fn wait(
    http: &Http,
    question: &Call,
    mut state: TenantMoveResponse,
) -> Result<TenantMoveResponse, CliError> {
    let (bar, mut reported) = (output::progress_bytes(0, "moving"), None);
    while let Some(moving) = &state.moving {
        bar.set_length(moving.total_bytes);
        bar.set_position(moving.copied_bytes);
        if let Some(error) = moving.error.as_ref().filter(|_| moving.error != reported) {
            notice(&format!("the move starts again: {error}"));
            reported = Some(error.clone());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        state = http.ask_json(question).await?;
    }
    bar.finish_and_clear();
    Ok(state)
}

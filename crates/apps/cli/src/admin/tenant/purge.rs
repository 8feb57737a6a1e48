//! `ranch tenant purge` deletes a tenant, unless it has writes that its last archive lacks.

use clap::Args;
use ranch_connection::options::AdminArgs;
use ranch_http_client::api::admin;

use super::{parse_tenant_id, print};
use crate::error::CliError;

/// Arguments of `ranch tenant purge`.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  ranch tenant archive will && ranch tenant purge will --yes

If the tenant has changed since its last archive, the command only disables it.")]
pub struct PurgeArgs {
    /// Tenant id.
    #[arg(value_parser = parse_tenant_id)]
    id: String,
    /// Confirm the deletion, which cannot be undone.
    #[arg(long)]
    yes: bool,
    /// Delete the tenant even if it has changed since its last archive.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

pub async fn run(args: PurgeArgs) -> Result<(), CliError> {
    if !args.yes {
        return Err(CliError::NotConfirmed { tenant: args.id });
    }
    let purge = admin::purge_call(&args.id).with_some("force", args.force.then_some(true));
    print(&args.admin.http()?.0.ask_json(&purge).await?)
}

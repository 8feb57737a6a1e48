//! `ranch tenant purge` deletes a tenant, unless its last archive has failed or is outdated.

use clap::Args;
use ranch_connection::options::AdminArgs;
use ranch_http_client::api::admin;

use super::{parse_tenant_id, print};
use crate::error::CliError;

/// Arguments of `ranch tenant purge`.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  ranch tenant archive will && ranch tenant purge will --yes

If the last archive has failed or went to a pipe, or the tenant has changed since, the command only
disables the tenant.")]
pub struct PurgeArgs {
    /// Tenant id.
    #[arg(value_parser = parse_tenant_id)]
    id: String,
    /// Confirm the deletion, which cannot be undone.
    #[arg(long)]
    yes: bool,
    /// Delete the tenant even if its last archive has failed or is outdated.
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

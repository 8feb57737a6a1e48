//! `ranch tenant purge` deletes a tenant, unless it has writes that its last archive lacks.

use std::time::Duration;

use clap::Args;
use ranch_connection::options::AdminArgs;
use ranch_http_client::api::admin;
use ranch_http_client::{Call, Http};

use super::receipt::{self, Receipt};
use super::{parse_tenant_id, print};
use crate::error::{CliError, CommandError};

/// Time after which no router accepts the writes of a tenant that was disabled (R16).
const DISABLING: Duration = Duration::from_secs(1);

/// Arguments of `ranch tenant purge`.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  ranch tenant archive will && ranch tenant purge will --yes

If the tenant has changed since you archived it on this computer, the command only disables it.")]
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

#[derive(Debug, thiserror::Error)]
#[error(
    "tenant {id} has changed since its last archive, so it was only disabled: run `ranch tenant \
     archive {id}` and this command again. To discard the changes, add --force"
)]
struct OutdatedArchive {
    id: String,
}

impl CommandError for OutdatedArchive {}

pub async fn run(args: PurgeArgs) -> Result<(), CliError> {
    if !args.yes {
        return Err(CliError::NotConfirmed { tenant: args.id });
    }
    let (http, purge) = (args.admin.http()?.0, admin::purge_call(&args.id));
    let receipt = Receipt::find(&http, &args.id, &purge.what).await?;
    if let Some(receipt) = receipt.as_ref().filter(|_| !args.force) {
        check_archive(&http, &args.id, receipt).await?;
    }
    let purged = http.ask_json(&purge).await?;
    // After a failure, the tenant may be enabled again, so the next purge needs the receipt.
    if let Some(receipt) = receipt {
        receipt.remove();
    }
    print(&purged)
}

/// Disables the tenant, so that no write can follow the comparison.
async fn check_archive(http: &Http, id: &str, receipt: &Receipt) -> Result<(), CliError> {
    let what = format!("disabling tenant {id}");
    http.ask_bytes(&Call::delete(admin::tenant_path(id), what.clone())).await?;
    tokio::time::sleep(DISABLING).await;
    if receipt::current_revision(http, id, &what).await? == Some(receipt.revision) {
        return Ok(());
    }
    Err(OutdatedArchive { id: id.to_owned() }.into())
}

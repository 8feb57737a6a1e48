//! `ranch tenant erase` frees disk space without a key of the tenant.

use clap::Args;
use ranch_connection::options::AdminArgs;
use ranch_http_client::api::PhextClient;

use super::parse_tenant_id;
use crate::error::CliError;
use crate::scrolls::ranges::{self, ReportArgs};

/// Arguments of `ranch tenant erase`.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  ranch tenant erase will videos/ --dry-run
  ranch tenant erase will videos/ --yes")]
pub struct EraseArgs {
    /// Tenant id.
    #[arg(value_parser = parse_tenant_id)]
    id: String,
    /// Folder or pattern, as for `ranch delete -r`.
    #[arg(value_parser = ranges::parse_selection)]
    pattern: String,
    /// Phext name [default: the tenant's default phext].
    #[arg(long, value_name = "NAME")]
    phext: Option<String>,
    /// Confirm that the scrolls and their history are lost for good.
    #[arg(long, required_unless_present = "dry_run")]
    yes: bool,
    #[command(flatten)]
    report: ReportArgs,
    #[command(flatten)]
    admin: AdminArgs,
}

pub async fn run(args: EraseArgs) -> Result<(), CliError> {
    let EraseArgs { id, pattern, phext, report, admin, yes: _ } = args;
    let client = PhextClient { http: admin.http()?.0, phext, tenant: Some(id) };
    ranges::delete(&client, pattern, true, &report).await
}

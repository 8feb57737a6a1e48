//! Shows and accepts the losses with which a recovery has marked tenants.

use chrono::{DateTime, SecondsFormat};
use clap::Args;
use ranch_api::admin::Loss;
use ranch_connection::options::AdminArgs;
use ranch_http_client::Call;
use ranch_http_client::api::admin;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{cell, parse_tenant_id};
use crate::error::CliError;
use crate::output;

/// Arguments of `ranch tenant accept-loss`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch tenant accept-loss will
  ranch tenant accept-loss --all

Afterwards, backups treat the tenant as complete, so pruning can remove its copies from before the
recovery. To get lost scrolls back, restore the tenant instead. See docs/how-to/recovery.md.")]
pub struct AcceptLossArgs {
    /// Tenant ids.
    #[arg(value_name = "ID", value_parser = parse_tenant_id, required_unless_present = "all")]
    ids: Vec<String>,
    /// Accept the losses of all marked tenants.
    #[arg(long, conflicts_with = "ids")]
    all: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

pub async fn accept(args: AcceptLossArgs) -> Result<(), CliError> {
    let (http, _) = args.admin.http()?;
    // Reads all tenants first, so that a mistyped id changes nothing.
    let mut tenants = Vec::new();
    for id in &args.ids {
        let call = Call::get(admin::tenant_path(id), format!("showing tenant {id}"));
        tenants.push(http.ask_json::<Value>(&call).await?);
    }
    if args.all {
        let all = admin::tenants(&http).await?;
        let is_marked = |it: &&Value| loss_of(it).is_some() && it["status"] != "purging";
        tenants.extend(all["tenants"].as_array().into_iter().flatten().filter(is_marked).cloned());
        if tenants.is_empty() {
            return output::report(&json!({"accepted": []}), "no tenant has a marked loss");
        }
    }
    let mut accepted = Vec::new();
    for tenant in &tenants {
        let id = &cell(tenant.get("tenant_id"));
        let Some(loss) = loss_of(tenant) else {
            output::line(&format!("tenant {id} has no marked loss"))?;
            continue;
        };
        let what = format!("accepting the loss of tenant {id}");
        let call = Call::delete(admin::tenant_path(id) + "/loss", what);
        http.ask_json::<Value>(&call.with("recovered_ms", loss.recovered_ms)).await?;
        output::line(&format!("accepted the loss of tenant {id}: {}", describe(loss)))?;
        accepted.push(json!({"tenant_id": id, "loss": tenant["loss"]}));
    }
    if output::is_json() { output::json(&json!({"accepted": accepted})) } else { Ok(()) }
}

/// The mark in the JSON of a tenant.
pub(super) fn loss_of(tenant: &Value) -> Option<Loss> {
    Loss::deserialize(tenant.get("loss")?).ok()
}

pub(super) fn describe(loss: Loss) -> String {
    let time = |ms: u64| {
        let time = DateTime::from_timestamp_millis(ms.cast_signed()).unwrap_or_default();
        time.to_rfc3339_opts(SecondsFormat::Secs, true)
    };
    let recovered = time(loss.recovered_ms);
    match loss.since_ms {
        _ if loss.empty => format!("all scrolls from before {recovered} were lost"),
        Some(since) => format!("writes from {} to {recovered} may be lost", time(since)),
        None => format!("writes before {recovered} may be lost"),
    }
}

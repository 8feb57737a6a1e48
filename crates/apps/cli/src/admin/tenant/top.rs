//! `ranch tenant top`: which tenants load the cluster at the moment.

use std::time::Duration;

use clap::Args;
use ranch_api::admin::{LoadResponse, TenantRates};
use ranch_connection::options::AdminArgs;
use ranch_http_client::Call;
use ranch_platform::plural::counted_as;
use ranch_terminal::{duration, notice, text};

use crate::error::CliError;
use crate::output;

/// Arguments of `ranch tenant top`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch tenant top
  ranch tenant top --seconds 10 --json | jq -r '.tenants[0].tenant_id'")]
pub struct TopArgs {
    /// Measurement duration, from 1 to 30.
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = duration::seconds(1..=30))]
    seconds: u64,
    /// Maximum number of tenants to show.
    #[arg(long, value_name = "N", default_value_t = 20)]
    limit: usize,
    #[command(flatten)]
    admin: AdminArgs,
}

pub async fn run(args: TopArgs) -> Result<(), CliError> {
    let (http, _) = args.admin.http()?;
    let call = Call::get("/api/v2/admin/load", "measuring the load of tenants")
        .with("seconds", args.seconds);
    let mut load: LoadResponse =
        http.held_for(Duration::from_secs(args.seconds)).ask_json(&call).await?;
    let active = load.tenants.len();
    load.tenants.truncate(args.limit);
    output::report(&load, &table(&load.tenants))?;
    if active > args.limit {
        let tenants = counted_as(active, "tenant was", "tenants were");
        notice(&format!("{tenants} active; raise --limit to see all"));
    }
    for node in load.nodes_missing {
        notice(&format!("node {node} is not included: it does not respond"));
    }
    Ok(())
}

fn table(tenants: &[TenantRates]) -> String {
    let heading = ["TENANT", "SHARD", "WEIGHT", "WORK MS/S", "WAIT MS/S", "REJECTIONS/S"];
    let mut rows = vec![heading.map(str::to_owned).to_vec()];
    rows.extend(tenants.iter().map(|tenant| {
        vec![
            tenant.tenant_id.clone(),
            tenant.shard.to_string(),
            tenant.weight.to_string(),
            format!("{:.1}", tenant.work_ms_per_s),
            format!("{:.1}", tenant.wait_ms_per_s),
            format!("{:.1}", tenant.rejections_per_s),
        ]
    }));
    text::table(&rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_has_a_row_for_each_tenant() {
        let tenant = TenantRates {
            tenant_id: "will".to_owned(),
            shard: 3,
            weight: 2,
            work_ms_per_s: 812.34,
            wait_ms_per_s: 40.0,
            rejections_per_s: 0.5,
        };
        let expected = "TENANT  SHARD  WEIGHT  WORK MS/S  WAIT MS/S  REJECTIONS/S\n\
                        will    3      2       812.3      40.0       0.5\n";
        assert_eq!(table(&[tenant]), expected);
    }
}

//! `ranch recover --name`, on the machine of a stopped survivor.

use std::sync::Arc;

use ranch_api::admin::RecoverResponse;
use ranch_cli::error::CliError;
use ranch_cli::recover::{NOT_CONFIRMED, NOTHING_TO_RECOVER, RecoverArgs, print_plan};
use ranch_cli::{build, output};
use ranch_connection::local::LocalConfig;
use ranch_node::{MembershipRecord, NodeOptions, OfflineRecovery, PLAN_LIFETIME_MINUTES};
use ranch_proto::NodeId;
use serde_json::json;

use super::{node, tls};

pub async fn run(args: RecoverArgs) -> Result<(), CliError> {
    match &args.name {
        Some(name) if !args.cancel => prepare(&args, name).await,
        _ => cancel(&args),
    }
}

async fn prepare(args: &RecoverArgs, name: &str) -> Result<(), CliError> {
    let mut local = LocalConfig::load(&args.admin.local)?;
    let node = node::select(&mut local, Some(name.to_owned()))?;
    let options = NodeOptions {
        config_file: None,
        security: tls::load(&local.config, Some(&node))?,
        config: Arc::new(local.config),
        node,
        record: MembershipRecord::default(),
        admin_key: None,
        join_secret: None,
        version: build::name().to_owned(),
    };
    let recovery =
        OfflineRecovery::plan(&options, &args.lost()).await.map_err(CliError::failure)?;
    let plan = RecoverResponse::new(&recovery.directory, &recovery.plan);
    print_plan(&plan)?;
    if !plan.needed {
        return output::line(NOTHING_TO_RECOVER);
    }
    for id in &recovery.stopped_survivors {
        let Some(node) = recovery.directory.nodes.get(&NodeId(*id)) else { continue };
        let text = format!(
            "{} does not run, so the plan ignores how advanced its replicas are. The recovery \
             waits until it starts, and uses them if they are ahead.",
            node.name
        );
        output::line(&text)?;
    }
    if !args.yes {
        if args.lost().is_empty() {
            output::line("If a node above is not lost, start it, or name the others with --lost.")?;
        }
        return output::line(NOT_CONFIRMED);
    }
    if let Some(copy) = recovery.carry_out().map_err(CliError::failure)? {
        let text =
            format!("The node's data from before the recovery is kept in {}", copy.display());
        output::line(&text)?;
    }
    let text = format!(
        "Start {} within {PLAN_LIFETIME_MINUTES} minutes to complete the recovery. It is dropped \
         if a lost node returns first, or by `ranch recover --cancel --name {}`.",
        plan.survivors.join(" and "),
        options.node.name
    );
    output::line(&text)
}

fn cancel(args: &RecoverArgs) -> Result<(), CliError> {
    let node = node::select(&mut LocalConfig::load(&args.admin.local)?, args.name.clone())?;
    let is_cancelled = OfflineRecovery::cancel(&node).map_err(CliError::failure)?;
    let text = if is_cancelled {
        format!("Cancelled. {} continues as an ordinary member, with its data.", node.name)
    } else {
        format!("Nothing to cancel: no recovery is prepared on {}.", node.name)
    };
    output::report(&json!({"node": node.name, "cancelled": is_cancelled}), &text)
}

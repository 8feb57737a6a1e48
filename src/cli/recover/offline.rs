//! `ranch recover --name`, on the machine of a stopped survivor.

use std::sync::Arc;

use ranch_api::admin::RecoverResponse;
use ranch_node::{NodeOptions, OfflineRecovery, PLAN_LIFETIME_MINUTES, RecoveryError};
use ranch_proto::NodeId;

use super::{NOT_CONFIRMED, NOTHING_TO_RECOVER, RecoverArgs, print_plan, report};
use crate::cli::error::{CliError, CommandError};
use crate::cli::local::LocalConfig;
use crate::cli::{build, node, tls};

impl CommandError for RecoveryError {}

pub(super) async fn run(args: &RecoverArgs, name: &str) -> Result<(), CliError> {
    let mut local = LocalConfig::load(&args.admin.local)?;
    let node = node::select(&mut local, Some(name.to_owned()))?;
    let options = NodeOptions {
        security: tls::load(&local.config, Some(&node))?,
        config: Arc::new(local.config),
        node,
        admin_key: None,
        version: build::name().to_owned(),
    };
    let recovery = OfflineRecovery::plan(&options, &args.lost).await?;
    let plan = RecoverResponse::new(&recovery.directory, &recovery.plan);
    print_plan(args, &plan)?;
    if !plan.needed {
        return report(args, NOTHING_TO_RECOVER);
    }
    for id in &recovery.stopped_survivors {
        let Some(node) = recovery.directory.nodes.get(&NodeId(*id)) else { continue };
        let text = format!(
            "{} does not run, so the plan ignores how advanced its replicas are. The recovery \
             waits until it starts, and uses them if they are ahead.",
            node.name
        );
        report(args, &text)?;
    }
    if !args.yes {
        if args.lost.is_empty() {
            report(args, "If a node above is not lost, start it, or name the others with --lost.")?;
        }
        return report(args, NOT_CONFIRMED);
    }
    if let Some(copy) = recovery.carry_out()? {
        let text =
            format!("The node's data from before the recovery is kept in {}", copy.display());
        report(args, &text)?;
    }
    let text = format!(
        "Start {} within {PLAN_LIFETIME_MINUTES} minutes to complete the recovery. It is dropped \
         if a lost node returns first, or by `ranch recover --cancel --name {}`.",
        plan.survivors.join(" and "),
        options.node.name
    );
    report(args, &text)
}

pub(super) fn cancel(args: &RecoverArgs) -> Result<(), CliError> {
    let node = node::select(&mut LocalConfig::load(&args.admin.local)?, args.name.clone())?;
    let text = if OfflineRecovery::cancel(&node)? {
        format!("Cancelled. {} continues as an ordinary member, with its data.", node.name)
    } else {
        format!("Nothing to cancel: no recovery is prepared on {}.", node.name)
    };
    report(args, &text)
}

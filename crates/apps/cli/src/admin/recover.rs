//! `ranch recover` lets a ranch continue after the loss of a majority.

mod plan_text;

use std::time::{Duration, Instant};

use clap::Args;
use http::StatusCode;
use ranch_api::admin::{RecoverRequest, RecoverResponse};
use ranch_connection::options::AdminArgs;
use ranch_http_client::{Attempts, Call, ClientError, Http};

use crate::error::{CliError, CommandError};
use crate::output;

/// Maximum wait until all shards have restarted.
const RESTART_TIMEOUT: Duration = Duration::from_mins(2);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
pub const NOTHING_TO_RECOVER: &str = "Nothing to recover: no shard has lost its majority.";
pub const NOT_CONFIRMED: &str = "Nothing was changed. Repeat the command with --yes to recover.";

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch recover --name node1 --config /etc/ranch/ranch.toml
  ranch recover --cancel --name node1
  ranch recover --lost node4,node5 --yes

If most nodes are lost, stop one survivor and use --name on its machine. If `ranch status` shows a
leader of the meta group, use only --lost; the other shards keep serving. Acknowledged writes may be
lost, so read the plan before you add --yes. See docs/how-to/recovery.md.")]
pub struct RecoverArgs {
    /// Name or id of the stopped survivor on this machine, if the meta group has no majority.
    #[arg(long, value_name = "NODE")]
    pub name: Option<String>,
    /// Names or ids of the lost nodes [default with --name: all unresponsive nodes].
    #[arg(long, value_name = "NODE,NODE", value_delimiter = ',')]
    lost: Vec<String>,
    /// Carry out the plan.
    #[arg(long)]
    pub yes: bool,
    /// Withdraw the plan that --name and --yes have stored on this machine, before it takes effect.
    #[arg(long, conflicts_with = "lost")]
    pub cancel: bool,
    #[command(flatten)]
    pub admin: AdminArgs,
}

#[derive(Debug, thiserror::Error)]
enum RecoverError {
    #[error(
        "the meta group does not answer. If it has lost its majority, stop a surviving node and \
         run `ranch recover --name NODE` on its machine"
    )]
    NoMetaGroup,
    #[error(
        "the shards {shards:?} have not restarted yet: see `ranch status` and the logs of their \
         nodes, then repeat the command"
    )]
    StillRestarting { shards: Vec<u32> },
}

impl CommandError for RecoverError {}

impl RecoverArgs {
    /// Whether the command works on a stopped node's files, which needs the server.
    pub fn is_offline(&self) -> bool {
        self.name.is_some() || self.cancel
    }

    /// Names or ids of the lost nodes.
    pub fn lost(&self) -> Vec<String> {
        self.lost.iter().map(|name| name.trim().to_owned()).collect()
    }
}

/// Recovers shards while the meta group still has a majority.
pub(crate) async fn online(args: RecoverArgs) -> Result<(), CliError> {
    let (http, _) = args.admin.http()?;
    let mut plan = request(&http, &args, true).await?;
    print_plan(&plan)?;
    if !plan.needed && plan.restarting.is_empty() {
        return output::line(NOTHING_TO_RECOVER);
    }
    if !args.yes {
        return output::line(NOT_CONFIRMED);
    }
    plan = request(&http, &args, false).await?;
    let deadline = Instant::now() + RESTART_TIMEOUT;
    while !plan.restarting.is_empty() {
        if Instant::now() >= deadline {
            return Err(RecoverError::StillRestarting { shards: plan.restarting }.into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        plan = request(&http, &args, true).await?;
    }
    output::line("Recovered.")?;
    output::advice("`ranch status` shows how the shards get their replicas back.");
    Ok(())
}

async fn request(
    http: &Http,
    args: &RecoverArgs,
    dry_run: bool,
) -> Result<RecoverResponse, CliError> {
    let body = RecoverRequest { lost: args.lost(), dry_run };
    let mut call = Call::post("/api/v2/admin/cluster/recover", "recovering").with_json(&body);
    call.changes = !dry_run;
    let (once, mut attempts) = (http.without_retries(), Attempts::new(http, &call));
    loop {
        match once.ask_json(attempts.call()).await {
            // Waiting does not help: this is the outage that the operator wants to end.
            Err(ClientError::Refused { status: StatusCode::SERVICE_UNAVAILABLE, .. }) => {
                return Err(RecoverError::NoMetaGroup.into());
            }
            Err(error) => attempts.retry(error).await?,
            Ok(response) => return Ok(response),
        }
    }
}

pub fn print_plan(plan: &RecoverResponse) -> Result<(), CliError> {
    if plan.needed || output::is_json() {
        output::report(plan, &plan_text::render(plan))?;
    }
    Ok(())
}

//! `ranch cluster set` and `plan`: changes the numbers of shards and replicas, and shows what the
//! cluster would move.

use std::time::{Duration, Instant};

use clap::builder::BoolishValueParser;
use clap::{ArgGroup, Args, Subcommand};
use http::Method;
use ranch_api::admin::{
    Cluster, ClusterChanges, ClusterPlan, ClusterSettings, PlanStep, StepKind, TenantMove,
};
use ranch_connection::options::AdminArgs;
use ranch_http_client::api::admin::{self, CLUSTER};
use ranch_http_client::{Call, Http};
use ranch_platform::plural::counted;
use ranch_proto::history_retention::parse_period;
use ranch_terminal::text;

use crate::error::{CliError, CommandError};
use crate::output;

/// Time between two requests for the progress.
pub const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Time without a finished move after which a command says what it waits for.
const EXPLAIN_AFTER: Duration = Duration::from_secs(15);

/// Subcommands of `ranch cluster`.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Add shards, change the number of replicas, pause healing, or turn a feature on or off.
    Set(SetArgs),
    /// Show which replicas, leaders and tenants would move, and why.
    Plan(PlanArgs),
}

/// Arguments of `ranch cluster set`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("changes").required(true).multiple(true), after_help = "Examples:
  ranch cluster set --shards 48 --wait
  ranch cluster set --replicas 5
  ranch cluster set --replicas 3 --yes      lower the number of replicas
  ranch cluster set --balance-tenants on
  ranch cluster set --pause-healing 2h      before maintenance

The cluster stays online. `ranch status` shows the progress.")]
pub struct SetArgs {
    /// Fixed number of shards. It can only grow; the tenants of the added shards move there.
    #[arg(long, value_name = "N", group = "changes")]
    shards: Option<u32>,
    /// Add shards automatically as nodes join and the data grows: on or off.
    #[arg(long, value_name = "on|off", group = "changes", value_parser = BoolishValueParser::new(),
          hide_possible_values = true)]
    auto_shards: Option<bool>,
    /// Number of replicas per shard: 1, 3, 5 or 7.
    #[arg(long, value_name = "N", group = "changes")]
    replicas: Option<u32>,
    /// Move tenants off overloaded shards automatically: on or off.
    #[arg(long, value_name = "on|off", group = "changes", value_parser = BoolishValueParser::new(),
          hide_possible_values = true)]
    balance_tenants: Option<bool>,
    /// Let tenants create keys with `ranch key add`: on or off. Existing keys keep working.
    #[arg(long, value_name = "on|off", group = "changes", value_parser = BoolishValueParser::new(),
          hide_possible_values = true)]
    child_keys: Option<bool>,
    /// Absence after which other nodes replace a node, such as 30m, or off. Overrides ranch.toml.
    #[arg(long, value_name = "PERIOD|off", group = "changes", value_parser = period_or_off)]
    replace_dead_after: Option<u64>,
    /// Replace no node for this period, up to 7d. The value off ends a pause.
    #[arg(long, value_name = "PERIOD|off", group = "changes", value_parser = period_or_off)]
    pause_healing: Option<u64>,
    /// Confirm a lower number of replicas, which deletes copies of all shards.
    #[arg(long)]
    yes: bool,
    /// Proceed even if a node would lack disk space.
    #[arg(long)]
    force: bool,
    /// Wait until all tenants and replicas are in place.
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Parses a period into seconds, and `off` into 0. Zero is refused: it could mean "immediately".
fn period_or_off(text: &str) -> Result<u64, &'static str> {
    let seconds = text.parse().ok().or_else(|| parse_period(text)).filter(|it| *it > 0);
    seconds.or((text == "off").then_some(0)).ok_or("expected a period such as 30m or 2h, or off")
}

/// Arguments of `ranch cluster plan`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch cluster plan
  ranch cluster plan --json | jq '.steps[] | select(.kind == \"move_tenant\")'")]
pub struct PlanArgs {
    #[command(flatten)]
    admin: AdminArgs,
}

/// The number of replicas would be lowered without `--yes`.
#[derive(Debug, thiserror::Error)]
#[error(
    "this deletes {} of the {} of every shard, {}. Nothing was changed; add --yes to \
     confirm",
    from - to,
    counted(*from, "replica"),
    if *to == 1 { "so the loss of one disk loses data" } else { "so they survive fewer failures" }
)]
struct FewerReplicas {
    from: u32,
    to: u32,
}

impl CommandError for FewerReplicas {}

pub async fn run(command: ClusterCommand) -> Result<(), CliError> {
    match command {
        ClusterCommand::Set(args) => set(args).await,
        ClusterCommand::Plan(args) => {
            let (http, _) = args.admin.http()?;
            let call = Call::get(format!("{CLUSTER}/plan"), "planning");
            let plan: ClusterPlan = http.ask_json(&call).await?;
            output::report(&plan, &plan_text(&plan))?;
            if !plan.balance_tenants && plan.steps.iter().any(|step| step.tenant.is_some()) {
                output::advice(
                    "Tenants leave overloaded shards only by `ranch tenant move`, or after `ranch \
                     cluster set --balance-tenants on`.",
                );
            }
            Ok(())
        }
    }
}

async fn set(args: SetArgs) -> Result<(), CliError> {
    let (http, _) = args.admin.http()?;
    let SetArgs { shards, replicas, balance_tenants, auto_shards, child_keys, .. } = args;
    // Ask for no confirmation of an even number: the router rejects it, and explains why.
    if let Some(to) = replicas.filter(|count| !args.yes && !count.is_multiple_of(2)) {
        let from = admin::current_cluster(&http, "reading the number of replicas").await?.replicas;
        if to < from {
            return Err(FewerReplicas { from, to }.into());
        }
    }
    let changes = ClusterChanges {
        shards,
        replicas,
        balance_tenants,
        auto_shards,
        child_keys,
        replace_dead_after_s: args.replace_dead_after,
        pause_healing_s: args.pause_healing,
    };
    let call = Call::new(Method::PATCH, CLUSTER.to_owned(), "changing the cluster".to_owned());
    let call = call.with_some("force", args.force.then_some(true)).with_json(&changes);
    let mut settings: ClusterSettings = http.ask_json(&call).await?;
    if args.wait {
        wait_for_moves(&http, is_in_place).await?;
        settings.tenants_to_move = 0;
    }
    let ClusterSettings { shards, replicas, tenants_to_move, .. } = settings;
    let balancing = if settings.balance_tenants { "on" } else { "off" };
    let mut text = format!("shards: {shards}, replicas: {replicas}, balance tenants: {balancing}");
    if auto_shards.is_some() {
        text += if settings.auto_shards { ", auto shards: on" } else { ", auto shards: off" };
    }
    if child_keys.is_some() {
        text += if settings.child_keys { ", child keys: on" } else { ", child keys: off" };
    }
    let period = |seconds| if seconds == 0 { "off".to_owned() } else { format!("{seconds} s") };
    if let Some(seconds) = args.replace_dead_after {
        text = format!("{text}, replace dead nodes after: {}", period(seconds));
    }
    if let Some(seconds) = args.pause_healing {
        text = format!("{text}, pause in healing: {}", period(seconds));
    }
    if tenants_to_move == 0 {
        return output::report(&settings, &text);
    }
    output::report(&settings, &format!("{text}\ntenants to move: {tenants_to_move}"))?;
    output::advice("`ranch status` shows the progress");
    Ok(())
}

fn is_in_place(cluster: &Cluster) -> bool {
    let replicas = cluster.nodes.len().min(cluster.replicas as usize);
    let is_placed = cluster.shards.iter().all(|shard| shard.voters.len() == replicas);
    is_placed && cluster.growth.is_none() && cluster.moves.is_none()
}

/// Shows the progress of moving replicas and tenants, until the cluster has the wanted state.
pub async fn wait_for_moves(
    http: &Http,
    is_done: impl Fn(&Cluster) -> bool,
) -> Result<(), CliError> {
    let (bar, mut total) = (output::progress(0, "moves"), 0);
    let (mut previous_left, mut quiet_since, mut explained) = (0, Instant::now(), String::new());
    loop {
        let cluster = admin::current_cluster(http, "reading the progress of moves").await?;
        if is_done(&cluster) {
            bar.finish_and_clear();
            return Ok(());
        }
        let left = cluster.growth.as_ref().map_or(0, |growth| growth.tenants_left)
            + cluster.moves.as_ref().map_or(0, |moves| moves.running + moves.waiting);
        total = left.max(total);
        bar.set_length(total);
        bar.set_position(total - left);
        if std::mem::replace(&mut previous_left, left) != left {
            quiet_since = Instant::now();
        } else if quiet_since.elapsed() >= EXPLAIN_AFTER {
            let text = waiting_text(&cluster, left);
            if text != explained {
                output::advice(&text);
            }
            (quiet_since, explained) = (Instant::now(), text);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The running moves, and the problems that can hold them up.
fn waiting_text(cluster: &Cluster, left: u64) -> String {
    let mut lines = vec![match left {
        0 => "waiting for the meta group to record the change".to_owned(),
        _ => format!("waiting for {}", counted(left, "move")),
    }];
    lines.extend(cluster.shards.iter().filter_map(|shard| {
        let moving = shard.moving.as_ref()?;
        let percent = (100 * moving.sent_bytes).checked_div(moving.total_bytes);
        let copied = percent.map_or_default(|it| format!(": {it} % copied"));
        Some(format!("shard {} moves to node {}{copied}", shard.id, moving.to?))
    }));
    let problems = cluster.checks.iter().filter(|finding| finding.blocks_upgrade);
    lines.extend(problems.map(|finding| finding.message.clone()));
    lines.join("\n  ")
}

/// The lines of `ranch status` about added shards and moving tenants.
pub fn progress_text(cluster: &Cluster) -> String {
    let time_left = |s: Option<u64>| s.map_or_else(String::new, |s| format!(", about {s} s left"));
    let growth = cluster.growth.iter().map(|it| {
        format!(
            "growing from {} to {}: {} moved, {} to go{}\n",
            it.from_shards,
            counted(it.to_shards, "shard"),
            counted(it.tenants_moved, "tenant"),
            it.tenants_left,
            time_left(it.remaining_s)
        )
    });
    let moves = cluster.tenant_moves.iter().map(|it| {
        let TenantMove { tenant, from, to, .. } = it;
        let phase = it.phase.to_string().replace('_', " ");
        let [copied, total] = [it.copied_bytes, it.total_bytes].map(output::human_bytes);
        let bytes =
            if it.total_bytes > 0 { format!(", {copied} of {total}") } else { String::new() };
        let error = it.error.as_ref().map(|error| format!("; the last attempt ended: {error}"));
        let rest = time_left(it.remaining_s) + &error.unwrap_or_default();
        format!("moving tenant {tenant} from shard {from} to {to}: {phase}{bytes}{rest}\n")
    });
    growth.chain(moves).collect()
}

fn plan_text(plan: &ClusterPlan) -> String {
    let name = |id: Option<u32>| {
        let node = plan.nodes.iter().find(|node| Some(node.id) == id);
        node.map_or("-", |node| node.name.as_str())
    };
    let action = |PlanStep { kind, shard, tenant, from, to, .. }: &PlanStep| {
        let (source, target) = (name(*from), name(*to));
        match kind {
            StepKind::AddReplica => format!("add a replica of shard {shard} on {target}"),
            StepKind::RemoveReplica => format!("remove the replica of shard {shard} on {source}"),
            StepKind::MoveReplica => format!("move shard {shard} from {source} to {target}"),
            StepKind::MoveLeader => format!("let {target} lead shard {shard} instead of {source}"),
            StepKind::MoveTenant => {
                let (tenant, to) = (tenant.as_deref().unwrap_or_default(), to.unwrap_or(0));
                format!("move tenant {tenant} from shard {shard} to shard {to}")
            }
        }
    };
    let mut nodes = vec![["NODE", "BYTES", "PLANNED", "FREE"].map(str::to_owned).to_vec()];
    nodes.extend(plan.nodes.iter().map(|node| {
        let free = node.free_bytes.map_or_else(|| "-".to_owned(), output::human_bytes);
        let [now, then] = [node.bytes, node.planned_bytes].map(output::human_bytes);
        vec![node.name.clone(), now, then, free]
    }));
    let nodes = text::table(&nodes);
    if plan.steps.is_empty() {
        return format!("{nodes}\nnothing to move");
    }
    let mut steps = vec![vec!["STEP".to_owned(), "REASON".to_owned()]];
    steps.extend(plan.steps.iter().map(|step| vec![action(step), step.reason.clone()]));
    format!("{nodes}\n{}", text::table(&steps))
}

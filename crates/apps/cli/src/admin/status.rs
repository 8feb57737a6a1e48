//! `ranch status`: the machines, the shards, and what is wrong, in words.

mod round_trips;

use clap::Args;
use ranch_api::admin::{
    BackupRepository, Cluster, ClusterResponse, Finding, Healing, LastBackup, Moves, Node, Router,
    Severity, Shard, Task, Tolerance,
};
use ranch_api::operations::TenantOperation;
use ranch_connection::local;
use ranch_connection::options::AdminArgs;
use ranch_http_client::Call;
use ranch_http_client::api::admin::{BRIEF_CLUSTER, CLUSTER};
use ranch_net::tls::{CertFiles, ROUTER_STEM, TlsError, certificates};
use ranch_platform::plural::counted;
use ranch_terminal::{notice, text};
use serde_json::{Value, json};

use super::ineffective;
use crate::account::client_check;
use crate::error::CliError;
use crate::output;
use crate::scrolls::operations;

/// Width of the progress bar for moves, in characters.
const BAR: u64 = 30;

/// Arguments of `ranch status`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  ranch status\n  \
                        ranch status --json | jq '.shards[] | select(.leader == null)'\n\n\
                        The exit status is 1 if there is a problem, and 0 if there are only \
                        warnings. docs/reference/checks.md lists the checks. The JSON has \
                        `nodes`, `routers`, `shards`, `tenants`, `notes`, `checks` and \
                        `problems`.\n\nOn a machine with only a tenant's key, the command checks \
                        that this tenant is served.")]
// Health checks run this command, so an outage is its result.
#[command(mut_arg("patience_s", |it| {
    it.default_value("0").help("Seconds to wait for a router that is down")
}))]
#[command(mut_arg("idle_timeout_s", |it| {
    it.default_value("15").help("Seconds after which a silent connection counts as broken")
}))]
pub struct StatusArgs {
    /// List the nodes' background tasks, with their last run and last error.
    #[arg(long)]
    tasks: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

/// A router that has started with an expired certificate cannot check the admin key, or say why.
fn invalid_router_certificate(local: &local::LocalConfig) -> Option<TlsError> {
    let path = CertFiles::new(local.config.tls.dir.as_ref()?).cert(ROUTER_STEM);
    certificates(&path, &std::fs::read(&path).ok()?).ok()?.first()?.check_validity(&path).err()
}

/// Asks a router and prints.
pub async fn run(args: StatusArgs) -> Result<(), CliError> {
    if let Some(http) = client_check::tenant_client(&args.admin).filter(|_| !args.tasks) {
        let (tenant, url) = (client_check::served_tenant(&http).await?, http.base());
        let status = json!({"url": url, "tenant_id": tenant, "problems": []});
        output::report(&status, &format!("{url} is serving the tenant {tenant}"))?;
        output::advice("`ranch sync FOLDER --status` checks a synced folder");
        return Ok(());
    }
    let (http, local) = args.admin.http()?;
    // The router may reach no node that could report this.
    let waiting = local.config.address_book().waiting;
    if !waiting.is_empty() {
        notice(&waiting);
    }
    if local.config.is_removed() {
        notice("this machine has left its cluster: `ranch reset` lets it join again");
    }
    if let Some(error) = invalid_router_certificate(&local) {
        notice(&error.to_string());
    }
    // The JSON output has always listed the tenants.
    let path = if output::is_json() { CLUSTER } else { BRIEF_CLUSTER };
    let call = Call::get(path, "asking for the state of the ranch");
    let call = call.with_some("tasks", args.tasks.then_some(true));
    let mut json: Value = http.ask_json(&call).await?;
    // A router that is cut off reports a healthy cluster as down.
    if json["problems"].get(0).is_some() && http.leave_cut_off_router().await {
        json = http.ask_json(&call).await?;
    }
    keep_local_pids(&mut json, local::is_this_machine);
    let mut response: ClusterResponse = http.parse_json(&call.what, json.clone())?;
    let pending = ineffective::pending_settings(&local, &response.cluster.nodes);
    if let Some(notes) = json.get_mut("notes").and_then(Value::as_array_mut) {
        notes.extend(pending.iter().map(|note| Value::from(note.as_str())));
    }
    response.cluster.notes.extend(pending);
    let text = if args.tasks { tasks_text(&response.tasks) } else { text(&response) };
    // The JSON stays untyped, so that members which this version does not know are kept.
    output::report(&json, &text)?;
    match response.cluster.problems.len() {
        0 => Ok(()),
        problems => Err(CliError::ProblemsFound { problems }),
    }
}

/// Removes the process ids of other machines, where they mean nothing.
fn keep_local_pids(json: &mut Value, is_local: impl Fn(&str) -> bool) {
    let nodes = json.get_mut("nodes").and_then(Value::as_array_mut);
    for node in nodes.into_iter().flatten().filter_map(Value::as_object_mut) {
        let addr = node.get("addr").and_then(Value::as_str).unwrap_or_default();
        if !is_local(addr) || node.get("pid").is_some_and(Value::is_null) {
            node.retain(|name, _| name != "pid");
        }
    }
}

fn text(response: &ClusterResponse) -> String {
    let cluster = &response.cluster;
    let mut nodes = node_table(response);
    if !cluster.routers.is_empty() {
        nodes = [nodes, router_table(&cluster.routers)].join("\n");
    }
    let shards = shard_table(response);
    let count = response.count_tenants(None);
    let version = cluster.cluster_version;
    let tenants = format!("cluster version {version}\n{}\n", counted(count, "tenant"));
    let moves = cluster.moves.as_ref().map_or_default(moves_text);
    let moves = moves + &super::cluster::progress_text(cluster) + &operations_text(cluster);
    let messages = [prefixed("NOTE", &cluster.notes), findings_text(cluster)].concat();
    let backup = cluster.backup.as_ref().map_or_default(backup_text);
    let round_trips = round_trips::text(&cluster.nodes);
    let tolerance = cluster.tolerance.as_ref().map_or_default(tolerance_text);
    let tolerance = tolerance + &cluster.healing.as_ref().map_or_default(healing_text);
    [nodes, shards, round_trips + &moves + &tolerance + &tenants + &backup, messages].join("\n")
}

fn tolerance_text(Tolerance { nodes, zones, critical_zones }: &Tolerance) -> String {
    let mut text = if *nodes == 0 { "no node".to_owned() } else { counted(*nodes, "node") };
    if !zones.is_empty() {
        text = format!("{text}; the zone {}", zones.join(" or "));
    }
    if !critical_zones.is_empty() {
        text = format!("{text}; not the zone {}", critical_zones.join(" or "));
    }
    format!("may fail: {text}\n")
}

fn healing_text(healing: &Healing) -> String {
    let state = match (healing.delay_s, healing.paused_s) {
        (0, _) => "off".to_owned(),
        (delay_s, 0) => format!("after an absence of {}", period(delay_s)),
        (_, paused_s) => format!("paused for another {}", period(paused_s)),
    };
    let nodes: Vec<_> = healing.nodes.iter().map(|it| format!("  {}\n", it.message)).collect();
    format!("healing: {state}\n{}", nodes.concat())
}

fn tasks_text(tasks: &[Task]) -> String {
    if tasks.is_empty() {
        return "no tasks".to_owned();
    }
    let seconds = |ms: u64| format!("{:.1} s", ms as f64 / 1e3);
    let row = |task: &Task| {
        let run = task.run_age_ms.map(seconds).map(|age| {
            if task.running { format!("running for {age}") } else { format!("{age} ago") }
        });
        let error = task.error.as_ref().zip(task.error_age_ms);
        let error = error.map(|(error, ms)| format!("{} ago: {error}", seconds(ms)));
        let (node, runs) = (task.node.to_string(), task.runs.to_string());
        vec![node, task.name.clone(), runs, or_dash(run), or_dash(error)]
    };
    let heading = ["NODE", "TASK", "RUNS", "LAST RUN", "LAST ERROR"];
    text::headed_table(&heading, tasks.iter().map(row))
}

/// The warnings and then the problems. The findings of each check are followed by its remedy.
fn findings_text(cluster: &Cluster) -> String {
    if cluster.checks.is_empty() {
        return "no problems\n".to_owned();
    }
    let mut findings: Vec<&Finding> = cluster.checks.iter().collect();
    findings.sort_by_key(|finding| (finding.severity == Severity::Problem, &finding.code));
    let of_check = |findings: &[&Finding]| {
        let Finding { code, severity, remedy, .. } = findings[0];
        let messages: Vec<_> = findings.iter().map(|finding| finding.message.clone()).collect();
        format!("{}  [{code}] {remedy}\n", prefixed(&severity.name().to_uppercase(), &messages))
    };
    findings.chunk_by(|a, b| a.code == b.code).map(of_check).collect()
}

fn node_table(ClusterResponse { cluster, .. }: &ClusterResponse) -> String {
    let heading = ["NODE", "NAME", "ADDRESS", "PID", "STATE", "VERSION", "LEADS"];
    let row = |node: &Node| {
        let leads = cluster.shards.iter().filter(|shard| shard.leader == Some(node.id)).count();
        vec![
            node.id.to_string(),
            node.name.clone(),
            node.addr.clone(),
            or_dash(node.pid),
            state_and_duty(node),
            node.build(),
            leads.to_string(),
        ]
    };
    text::headed_table(&heading, cluster.nodes.iter().map(row))
}

fn router_table(routers: &[Router]) -> String {
    let row = |router: &Router| {
        let (certificate, port) = (or_dash(router.certificate.as_ref()), or_dash(router.port));
        vec![router.host.clone(), router.build(), certificate, port]
    };
    text::headed_table(&["ROUTER", "VERSION", "CERTIFICATE", "PORT"], routers.iter().map(row))
}

fn shard_table(response: &ClusterResponse) -> String {
    let cluster = &response.cluster;
    let name_of = |id: u32| {
        let node = cluster.nodes.iter().find(|node| node.id == id);
        node.map_or_else(|| id.to_string(), |node| node.name.clone())
    };
    let row = |shard: &Shard| {
        let replicas: Vec<_> = shard.replicas.iter().map(|id| name_of(*id)).collect();
        let is_unknown = shard.replicas.iter().any(|id| cluster.is_unknown(*id));
        let no_leader = if is_unknown { "unknown" } else { "none" };
        vec![
            shard.id.to_string(),
            shard.leader.map_or_else(|| no_leader.to_owned(), name_of),
            replicas.join(","),
            shard.term.to_string(),
            or_dash(shard.lag),
            response.count_tenants(Some(shard.id)).to_string(),
            backlog_cell(shard),
        ]
    };
    let heading = ["SHARD", "LEADER", "REPLICAS", "TERM", "LAG", "TENANTS", "BACKLOG"];
    text::headed_table(&heading, cluster.shards.iter().map(row))
}

/// The unapplied entries of each replica, in the order of the column of replicas.
fn backlog_cell(shard: &Shard) -> String {
    let entries = |node: &u32| {
        let backlog = shard.backlog.iter().find(|backlog| backlog.node == *node);
        or_dash(backlog.map(|backlog| backlog.entries))
    };
    shard.replicas.iter().map(entries).collect::<Vec<_>>().join(",")
}

/// The state, with the duty only if it is unusual.
fn state_and_duty(node: &Node) -> String {
    match node.duty.as_str() {
        "" | "serving" => node.state.clone(),
        duty => format!("{}, {duty}", node.state),
    }
}

fn operations_text(cluster: &Cluster) -> String {
    let line = |TenantOperation { tenant, operation }: &TenantOperation| {
        format!("tenant {tenant}, operation {}: {}\n", operation.id, operations::summary(operation))
    };
    cluster.operations.iter().map(line).collect()
}

fn moves_text(moves: &Moves) -> String {
    let left = output::human_bytes(moves.bytes_left);
    let eta = moves.eta_s.map_or_else(String::new, |s| format!(", about {s} s at this rate"));
    let (running, waiting) = (counted(moves.running, "replica"), moves.waiting);
    let bar = moves_bar(moves).unwrap_or_default();
    format!("{bar}moving: {running}, {waiting} waiting, {left} to go{eta}\n")
}

/// A line that shows how many replicas are in place; `None` if none is wanted.
fn moves_bar(moves: &Moves) -> Option<String> {
    let placed = moves.placed.min(moves.wanted);
    let done = (placed * BAR).checked_div(moves.wanted)?;
    let (done, rest) = ("#".repeat(done as usize), "-".repeat((BAR - done) as usize));
    Some(format!("[{done}{rest}] {placed} of {} in place\n", counted(moves.wanted, "replica")))
}

fn backup_text(backup: &LastBackup) -> String {
    let last = backup.age_s.map_or_else(|| "never; `ranch backup DIR` takes one".to_owned(), ago);
    // A repository's trouble appears on its own line.
    let all = &backup.repositories;
    let failure = backup.failure.as_ref();
    let failure = failure.filter(|_| !all.iter().any(|it| it.failing)).map(|failure| {
        let at = backup.ended_at.as_deref().unwrap_or("an unknown time");
        format!("; the run that ended at {at} FAILED: {failure}")
    });
    let is_damaged = backup.damaged_chunks > 0 && all.iter().all(|it| it.damaged_chunks == 0);
    let damaged = if is_damaged { DAMAGED } else { "" };
    let failure = failure.unwrap_or_default();
    let repositories: String = all.iter().map(repository_text).collect();
    format!("last backup: {last}{failure}{damaged}\n{repositories}")
}

const DAMAGED: &str = "; older ones are DAMAGED: `ranch verify DIR` names the tenants";

fn repository_text(repository: &BackupRepository) -> String {
    let every = repository.every_s.map(|seconds| format!(", every {}", period(seconds.into())));
    let last = repository.age_s.map_or_else(|| "never".to_owned(), ago);
    let failure = repository.failed_at.as_ref().zip(repository.failure.as_ref());
    let failure = failure.map(|(at, failure)| {
        if repository.failing {
            format!("; the run that ended at {at} FAILED: {failure}")
        } else {
            format!("; recovered from an error at {at}: {failure}")
        }
    });
    let damaged = if repository.damaged_chunks > 0 { DAMAGED } else { "" };
    let (every, failure) = (every.unwrap_or_default(), failure.unwrap_or_default());
    format!("  {}{every}: last success {last}{failure}{damaged}\n", repository.name)
}

fn ago(seconds: u64) -> String {
    format!("{} ago", period(seconds))
}

fn period(seconds: u64) -> String {
    match seconds {
        ..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => counted(seconds / 86_400, "day"),
    }
}

fn prefixed(word: &str, sentences: &[String]) -> String {
    let lines = sentences.iter().map(|sentence| format!("{word}: {sentence}\n"));
    lines.collect::<Vec<_>>().concat()
}

fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json() -> Value {
        serde_json::json!({
            "name": "ranch",
            "nodes": [
                {"id": 1, "name": "a", "addr": "127.0.0.1:7101", "pid": 42, "state": "up",
                 "version": "0.1.0"},
                {"id": 2, "name": "b", "addr": "127.0.0.1:7102", "pid": null, "state": "down",
                 "duty": "leaving", "version": "0.1.0"},
            ],
            "shards": [
                {"id": 1, "leader": 1, "replicas": [1, 2], "term": 3, "lag": 7,
                 "backlog": [{"node": 1, "entries": 88, "late_ms": 0}]},
                {"id": 2, "leader": null, "replicas": [2], "term": 4, "lag": null},
            ],
            "routers": [
                {"host": "10.0.0.7", "version": "0.3.0", "commit": "1cc1e75", "certificate": "ab",
                 "port": 1337},
                {"host": "10.0.0.8"},
            ],
            "tenants": [{"id": "will", "shard": 1}],
            "cluster_version": 2,
            "tolerance": {"nodes": 1, "zones": ["b", "c"], "critical_zones": ["a"]},
            "healing": {"delay_s": 600, "paused_s": 7200, "nodes": [
                {"node": 2, "step": "paused", "replicas": 2, "message": "b is away"}]},
            "moves": {"running": 2, "waiting": 3, "wanted": 36, "placed": 31,
                      "bytes_left": 2048, "eta_s": 7},
            "backup": {"stored_at": "2026-11-26T22:49:11.000Z", "age_s": 7300,
                       "ended_at": "2026-11-27T00:49:11.000Z", "failure": "no room",
                       "damaged_chunks": 0},
            "checks": [{"code": "no_leader", "severity": "problem", "remedy": "wait",
                        "message": "shard 2 has no leader", "blocks_upgrade": true}],
            "problems": ["shard 2 has no leader"],
            "notes": ["node 2 (b) came back as incarnation 2"],
            "news": {"of": "a later version"},
        })
    }

    #[test]
    fn the_text_shows_everything() {
        let text = text(&serde_json::from_value(json()).unwrap());
        for line in [
            "NODE  NAME  ADDRESS         PID  STATE          VERSION  LEADS",
            "1     a     127.0.0.1:7101  42   up             0.1.0    1",
            "2     b     127.0.0.1:7102  -    down, leaving  0.1.0    0",
            "[#########################-----] 31 of 36 replicas in place",
            "moving: 2 replicas, 3 waiting, 2.00 KiB to go, about 7 s at this rate",
            "1      a       a,b       3     7    1        88,-",
            "2      none    b         4     -    0        -",
            "10.0.0.7  0.3.0+1cc1e75  ab           1337",
            "10.0.0.8  unknown        -            -",
            "may fail: 1 node; the zone b or c; not the zone a",
            "healing: paused for another 2 h",
            "  b is away",
            "cluster version 2",
            "1 tenant",
            "last backup: 2 h ago; the run that ended at 2026-11-27T00:49:11.000Z FAILED: no room",
            "PROBLEM: shard 2 has no leader",
            "NOTE: node 2 (b) came back as incarnation 2",
        ] {
            assert!(text.lines().any(|found| found == line), "{text}\nlacks {line:?}");
        }
    }

    #[test]
    fn each_check_shows_its_remedy_once_and_a_warning_is_not_no_problems() {
        use ranch_api::admin::Check;

        let mut cluster = Cluster::default();
        assert_eq!(findings_text(&cluster), "no problems\n");
        cluster.report(Check::DISK_LOW, "low".to_owned());
        let warning = format!("WARNING: low\n  [disk_low] {}\n", Check::DISK_LOW.remedy);
        assert_eq!(findings_text(&cluster), warning);
        cluster.report(Check::NO_LEADER, "one".to_owned());
        cluster.report(Check::NO_LEADER, "two".to_owned());
        let remedy = Check::NO_LEADER.remedy;
        let problems = format!("PROBLEM: one\nPROBLEM: two\n  [no_leader] {remedy}\n");
        assert_eq!(findings_text(&cluster), warning + &problems);
    }

    #[test]
    fn the_bar_is_full_only_if_all_replicas_are_in_place() {
        let bar = |placed, wanted| moves_bar(&Moves { placed, wanted, ..Moves::default() });
        assert_eq!(bar(999, 1_000).unwrap().matches('#').count(), BAR as usize - 1);
        assert_eq!(bar(0, 6).unwrap().matches('#').count(), 0);
        assert_eq!(bar(0, 0), None);
    }

    #[test]
    fn the_last_backup_is_a_line() {
        let text = |age_s, damaged_chunks| {
            backup_text(&LastBackup { age_s, damaged_chunks, ..LastBackup::default() })
        };
        assert_eq!(text(None, 0), "last backup: never; `ranch backup DIR` takes one\n");
        for (age_s, ago) in [(119, "119 s"), (120, "2 min"), (7_200, "2 h"), (172_800, "2 days")] {
            assert_eq!(text(Some(age_s), 0), format!("last backup: {ago} ago\n"));
        }
        assert!(text(Some(1), 2).contains("1 s ago; older ones are DAMAGED"));
    }

    #[test]
    fn json_keeps_unknown_members_but_no_process_ids_of_other_machines() {
        let mut json = json();
        keep_local_pids(&mut json, |addr| addr.ends_with("7101"));
        assert_eq!(json["news"]["of"], "a later version");
        assert_eq!(json["nodes"][0]["pid"], 42);
        keep_local_pids(&mut json, |_| false);
        assert!(json["nodes"].as_array().unwrap().iter().all(|node| node.get("pid").is_none()));
        assert!(json["shards"][1]["leader"].is_null());
    }
}

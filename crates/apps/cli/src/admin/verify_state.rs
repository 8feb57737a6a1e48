//! `ranch verify-state` checks whether all replicas of every shard have the same rows.

use std::time::{Duration, Instant};

use clap::Args;
use ranch_api::admin::{Verdict, VerifiedShard, VerifyResponse};
use ranch_connection::options::AdminArgs;
use ranch_http_client::Call;
use ranch_terminal::{duration, text};
use serde_json::Value;

use crate::error::CliError;
use crate::output;

/// Maximum seconds that a request waits for results; large shards take several requests.
const WAIT_S: u64 = 20;

/// Arguments of `ranch verify-state`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ranch verify-state
  ranch verify-state --json | jq .verdict

Every replica of a shard hashes its rows at the same log entry, and all hashes must be equal.
The ranch replaces replicas that differ from a majority; `ranch status` shows the progress.")]
#[command(mut_arg("patience_s", |it| {
    it.help("Seconds to retry during an outage [default: 0, or 60 once the comparison has begun]")
}))]
pub struct VerifyStateArgs {
    /// Maximum time to wait for all shards, in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 3_600)]
    #[arg(value_parser = duration::seconds(0..=u64::MAX))]
    timeout_s: u64,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Sends requests until all shards have been compared, and prints the results.
pub async fn run(args: VerifyStateArgs) -> Result<(), CliError> {
    let http = args.admin.http()?.0.held_for(Duration::from_secs(WAIT_S));
    let until = Instant::now() + Duration::from_secs(args.timeout_s);
    // Monitoring runs this command, so an outage at its start is a result.
    let first = http.clone().with_patience(args.admin.url.deadlines.patience_or(Duration::ZERO));
    let mut id = String::new();
    let (json, response) = loop {
        let path = format!("/api/v2/admin/cluster/verify?wait_s={WAIT_S}{id}");
        let call = Call { changes: false, ..Call::post(path, "comparing the replicas") };
        let http = if id.is_empty() { &first } else { &http };
        let json: Value = http.ask_json(&call).await?;
        let response: VerifyResponse = http.parse_json(&call.what, json.clone())?;
        let running = groups(&response).any(|group| group.verdict == Verdict::Running);
        if !running || Instant::now() >= until {
            break (json, response);
        }
        id = format!("&id={}", response.id);
    };
    output::report(&json, &text(&response))?;
    match response.verdict {
        Verdict::Identical => Ok(()),
        verdict => Err(CliError::NotAlike { verdict }),
    }
}

/// The meta group and all shards.
fn groups(response: &VerifyResponse) -> impl Iterator<Item = &VerifiedShard> {
    std::iter::once(&response.meta).chain(&response.shards)
}

/// A table with a row for each group, then all errors and differences.
fn text(response: &VerifyResponse) -> String {
    let heading = ["SHARD", "VERDICT", "ENTRY", "HASH", "REPLICAS"];
    let differences: Vec<_> = groups(response).flat_map(differences).collect();
    [text::headed_table(&heading, groups(response).map(row)), differences.concat()].concat()
}

fn name(group: &VerifiedShard) -> String {
    if group.id == 0 { "meta".to_owned() } else { group.id.to_string() }
}

fn row(group: &VerifiedShard) -> Vec<String> {
    let compared = group.replicas.iter().filter(|replica| replica.hash.is_some()).count();
    vec![
        name(group),
        group.verdict.to_string(),
        group.index.map_or_else(|| "-".to_owned(), |index| index.to_string()),
        group.hash.clone().unwrap_or_else(|| "-".to_owned()),
        format!("{compared}/{}", group.replicas.len()),
    ]
}

/// Describes errors and differences of a group.
fn differences(group: &VerifiedShard) -> Vec<String> {
    let name = name(group);
    let error = group.error.iter().map(|error| format!("shard {name}: {error}\n"));
    let replicas = group.replicas.iter().filter_map(|replica| {
        let difference = match (&replica.hash, &replica.missing) {
            (Some(hash), _) if group.hash.as_ref() != Some(hash) => format!("has {hash}"),
            (None, Some(reason)) => reason.clone(),
            _ => return None,
        };
        Some(format!("shard {name}: replica {} {difference}\n", replica.id))
    });
    let kinds = (!group.kinds.is_empty())
        .then(|| format!("shard {name}: rows that differ: {}\n", group.kinds.join(", ")));
    error.chain(replicas).chain(kinds).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differences_are_described() {
        let replica = |node: u32, hash: &str| {
            let id = format!("{node}.1");
            serde_json::json!({"node": node, "replica": id, "hash": hash})
        };
        let behind = serde_json::json!({"node": 2, "replica": "2.1", "missing": "is behind"});
        let response: VerifyResponse = serde_json::from_value(serde_json::json!({
            "id": 7, "verdict": "differ",
            "meta": {"id": 0, "verdict": "partly", "index": 9, "hash": "aa", "kinds": [],
                "replicas": [replica(1, "aa"), behind]},
            "shards": [{"id": 1, "verdict": "differ", "index": 5, "hash": "aa", "kinds": ["Body"],
                "replicas": [replica(1, "aa"), replica(2, "aa"), replica(3, "bb")]}],
        }))
        .unwrap();
        let text = text(&response);
        for line in [
            "SHARD  VERDICT  ENTRY  HASH  REPLICAS",
            "meta   partly   9      aa    1/2",
            "1      differ   5      aa    3/3",
            "shard meta: replica 2.1 is behind",
            "shard 1: replica 3.1 has bb",
            "shard 1: rows that differ: Body",
        ] {
            assert!(text.lines().any(|found| found == line), "{text}\nlacks {line:?}");
        }
    }
}

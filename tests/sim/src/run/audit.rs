//! Checks what no response shows: the rows and files of the nodes, and the cost of each entry.
//! All costs are counts, so a seed repeats them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ranch_node::{Dump, DumpFilter};
use ranch_platform::host::Cost;
use serde_json::{Value, json};

use super::failure::Failure;
use super::machines::Machines;
use super::plan::{Files, Plan};
use super::rare_paths::Counts;
use super::{admin, files, recovery};
use crate::cluster::Host;

/// Maximum size of a tenant's scrolls and history, in percent of its quota.
const CHARGED_PERCENT_MAX: u64 = 110;
const CHARGED: &str = "percent of a quota that scrolls and history are charged";
/// A restore in several steps pins the history, which may then take three quotas, and at least this
/// many bytes (`docs/how-to/folders.md`). Only writes after the end of the pin shrink it again.
const PINNED_BYTES_MIN: u64 = 192 << 20;
const MARKER_BYTES_MAX: u64 = 4;
/// Time in which an upload that cannot be resumed expires, and its parts are freed.
const UPLOAD_EXPIRY: Duration = Duration::from_secs(80);
/// No document limits this, so it is only reported.
const STORED: &str = "percent of a quota that all rows of its tenant take";

pub fn check_costs(peaks: &BTreeMap<Cost, u64>, counts: &Counts) -> Result<(), Failure> {
    for cost in [Cost::RowsRead, Cost::BytesRead, Cost::BytesHeld] {
        let max = cost.limit();
        let (name, value) = (format!("{cost:?} of an entry"), *peaks.get(&cost).unwrap_or(&0));
        counts.add_peak(&name, value);
        if value > max {
            return Err(Failure::TooCostly { name, value, max });
        }
    }
    Ok(())
}

/// Stops nodes of a healthy cluster, and checks that each row of a tenant is on its shard.
/// So no data remains after a purge or a move. Nor may bytes remain of files that were all removed.
pub async fn check_rows(
    plan: &Plan,
    machines: &Machines,
    ids: &[u32],
    counts: &Counts,
) -> Result<(), Failure> {
    match stop_and_check(plan, machines, ids, counts).await {
        // A router that gives up on a write may leave its upload, which no response shows. The
        // upload may also have expired just now, so that its parts are still being freed.
        Err(Failure::NotFreed { .. }) => {
            let stopped = ids.iter().map(|id| Host::Node(*id));
            for host in stopped.filter(|host| !machines.cluster.is_running(*host)) {
                machines.start_process(host);
            }
            tokio::time::sleep(UPLOAD_EXPIRY).await;
            recovery::wait_until_healthy(machines, None).await?;
            stop_and_check(plan, machines, ids, counts).await
        }
        result => result,
    }
}

async fn stop_and_check(
    plan: &Plan,
    machines: &Machines,
    ids: &[u32],
    counts: &Counts,
) -> Result<(), Failure> {
    let emptied = (plan.load.files == Files::Removed).then_some(files::TENANT);
    let listed = admin::get_json(admin::KEY, "admin/tenants").await?;
    let tenants = admin::items(&listed["tenants"]).iter();
    let tenants: BTreeMap<_, _> = tenants.map(|it| (admin::text(&it["tenant_id"]), it)).collect();
    for &id in ids {
        machines.stop(Host::Node(id)).await?;
        let dir = machines.node_options(id)?.node.data_dir;
        let (mut stored, mut charged) = (BTreeMap::<_, BTreeMap<_, u64>>::new(), BTreeMap::new());
        let mut failure = None;
        Dump::open(&dir, "the node", DumpFilter::default())?.rows(|row| {
            // The meta group stores administrators' idempotency keys under a placeholder tenant.
            let Some(tenant) = row["tenant"].as_str().filter(|_| row["shard"] != 0) else {
                return true;
            };
            if row["kind"] == "Usage" && row["value"] == json!({}) {
                // Totals of zero stay after a purge, so that the shard refuses late writes.
                return true;
            }
            let Some((tenant, _)) =
                tenants.get_key_value(tenant).filter(|(_, it)| it["shard"] == row["shard"])
            else {
                failure = Some(Failure::StrayRow { host: Host::Node(id), row: row.to_string() });
                return false;
            };
            if emptied == Some(*tenant) && belongs_to_contents(row) {
                failure = Some(Failure::NotFreed { host: Host::Node(id), row: row.to_string() });
                return false;
            }
            let number = |value: &Value| value.as_u64().unwrap_or(0);
            let key_bytes = admin::text(&row["key"]).len() as u64 / 2;
            let kind = admin::text(&row["kind"]).to_owned();
            *stored.entry(*tenant).or_default().entry(kind).or_default() +=
                key_bytes + number(&row["bytes"]);
            if row["kind"] == "Usage" {
                let parts = ["storage_bytes", "history_bytes"].map(|it| number(&row["value"][it]));
                charged.insert(*tenant, (parts, !row["value"]["pinned_until_ms"].is_null()));
            }
            true
        })?;
        if let Some(failure) = failure {
            return Err(failure);
        }
        for (tenant, ([scrolls, history], was_pinned)) in charged {
            let Some(quota_mb) = tenants[tenant]["quota_mb"].as_f64() else { continue };
            #[expect(clippy::cast_sign_loss, reason = "no quota is negative")]
            let quota = ((quota_mb * 1_048_576.0) as u64).max(1);
            let percent = |bytes: u64| 100 * bytes / quota;
            let exempt = if was_pinned { PINNED_BYTES_MIN.max(3 * quota) } else { 0 };
            let charged = scrolls + history.saturating_sub(exempt);
            tracing::info!(tenant, quota, was_pinned, kinds = ?stored[tenant], "bytes of rows");
            counts.add_peak(STORED, percent(stored[tenant].values().sum()));
            counts.add_peak(CHARGED, percent(charged));
            if percent(charged) > CHARGED_PERCENT_MAX {
                let name = format!("{CHARGED} ({tenant}: {scrolls} + {history} of {quota} bytes)");
                let value = percent(charged);
                return Err(Failure::TooCostly { name, value, max: CHARGED_PERCENT_MAX });
            }
        }
    }
    Ok(())
}

fn belongs_to_contents(row: &Value) -> bool {
    match admin::text(&row["kind"]) {
        "Part" | "PartCount" | "ListedPart" | "PartUpload" | "AppendedChunk" => true,
        // The marker of a dropped text stays as long as its version.
        "BodyPart" => row["bytes"].as_u64() > Some(MARKER_BYTES_MAX),
        _ => false,
    }
}

/// A file of a node's log or state that has one of the texts.
pub fn find_in_files(machines: &Machines, texts: &BTreeSet<&String>) -> Option<PathBuf> {
    let dirs = machines.nodes().into_iter().map(|node| machines.cluster.data_dir(node));
    dirs.flat_map(|dir| [dir.join("log"), dir.join("state")]).find_map(|dir| find(&dir, texts))
}

fn find(path: &Path, texts: &BTreeSet<&String>) -> Option<PathBuf> {
    if let Ok(entries) = fs::read_dir(path) {
        return entries.flatten().find_map(|entry| find(&entry.path(), texts));
    }
    let bytes = fs::read(path).unwrap_or_default();
    let has = |text: &&String| memchr::memmem::find(&bytes, text.as_bytes()).is_some();
    texts.iter().any(has).then(|| path.to_owned())
}

//! The plan of a recovery as text.

use chrono::{DateTime, SecondsFormat};
use ranch_api::admin::{RecoverResponse, RestartedGroup};
use ranch_terminal::text;

pub(super) fn render(plan: &RecoverResponse) -> String {
    let mut paragraphs = Vec::new();
    if !plan.lost.is_empty() {
        paragraphs.push(format!(
            "Lost: {}. They leave the ranch for good, and their ids cannot be used again.\n\
             Survivors: {}.\n",
            plan.lost.join(", "),
            plan.survivors.join(", ")
        ));
    }
    paragraphs.push(match &plan.meta {
        Some(meta) => format!(
            "The meta group continues from {}. Its changes since {} may be lost: new tenants, \
             settings, and recent revocations of keys and certificates. Revoke these again.\n\
             Changes to backup schedules and notifications may be lost too. Check them afterwards \
             with `ranch status` and `ranch notify`.\n",
            meta.node,
            lost_since(meta)
        ),
        None => "The meta group has its majority, so no revocation of a key is lost.\n".to_owned(),
    });
    let (kept, empty): (Vec<_>, Vec<_>) = plan.shards.iter().partition(|shard| shard.has_data);
    let moved: Vec<_> = plan
        .shards
        .iter()
        .flat_map(|shard| {
            let is_listed = move |id: &&String| !shard.has_data && shard.tenants.contains(id);
            shard.moved_in.iter().filter(move |id| !is_listed(id))
        })
        .map(String::as_str)
        .collect();
    if !kept.is_empty() {
        let row = |shard: &RestartedGroup| {
            vec![shard.shard.to_string(), shard.node.clone(), lost_since(shard), tenants(shard)]
        };
        let heading = ["SHARD", "CONTINUES FROM", "LOST SINCE", "TENANTS"];
        paragraphs.push(format!(
            "These tenants may have lost writes:\n{}",
            text::headed_table(&heading, kept.into_iter().map(row))
        ));
    }
    if !moved.is_empty() {
        paragraphs.push(format!(
            "These tenants moved to their shard in that time, and may need a backup: {}\n",
            moved.join(" ")
        ));
    }
    if !empty.is_empty() {
        let row = |shard: &RestartedGroup| vec![shard.shard.to_string(), tenants(shard)];
        paragraphs.push(format!(
            "These tenants have no replica left. They continue empty and need a backup \
             (`ranch restore --tenant ID --in-place`):\n{}",
            text::headed_table(&["SHARD", "TENANTS"], empty.into_iter().map(row))
        ));
    }
    if plan.shards.iter().any(|shard| !shard.tenants.is_empty()) {
        paragraphs.push(
            "Each of these tenants is marked, and backups keep its last complete copy, until you \
             restore it or run `ranch tenant accept-loss ID`.\n"
                .to_owned(),
        );
    }
    paragraphs.extend(plan.raises_version_to.map(|version| {
        format!("The cluster version becomes {version}. Older binaries cannot run nodes then.\n")
    }));
    paragraphs.join("\n") + "\n"
}

fn tenants(shard: &RestartedGroup) -> String {
    if shard.tenants.is_empty() { "-".to_owned() } else { shard.tenants.join(" ") }
}

fn lost_since(group: &RestartedGroup) -> String {
    let time = group.lost_since_ms.and_then(|ms| DateTime::from_timestamp_millis(ms.cast_signed()));
    let time = time.map(|time| time.to_rfc3339_opts(SecondsFormat::Secs, true));
    time.unwrap_or_else(|| "an unknown time".to_owned())
}

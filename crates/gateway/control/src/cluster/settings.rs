//! Settings that differ between processes, or from those in effect.
//!
//! Neither is a problem that would stop a rolling restart, which is how an operator changes them.

use std::collections::{BTreeMap, BTreeSet};

use ranch_api::admin::{Check, Cluster, Node};
use ranch_config::Config;
use ranch_placement::available_nodes;
use ranch_proto::{Directory, NodeId};

use super::{StatusReplies, listed};

/// Settings by name.
type Settings = BTreeMap<String, String>;

/// Compares only processes of one build, because releases differ in their settings and defaults.
pub(super) fn check(replies: &StatusReplies, cluster: &mut Cluster) {
    let mut peers: BTreeMap<_, Vec<(String, Settings)>> = BTreeMap::new();
    for node in &cluster.nodes {
        let Some(Some(reply)) = replies.get(&NodeId(node.id)) else { continue };
        let own = (node.name.clone(), node.settings.clone());
        peers.entry(("nodes", &reply.version)).or_default().push(own);
        for router in &reply.routers {
            let Some(process) = &router.process else { continue };
            let mut settings: Settings = process.settings.clone().into_iter().collect();
            // The other sections are for nodes.
            let used = ["[limits]", "[oauth]", "[router]"];
            settings.retain(|name, _| used.iter().any(|section| name.starts_with(section)));
            let name = format!("{}:{}", router.host, process.http_port);
            peers.entry(("routers", &process.version)).or_default().push((name, settings));
        }
    }
    for ((kind, _), processes) in peers {
        let all: BTreeSet<_> = processes.iter().flat_map(|(_, it)| it.keys()).collect();
        for setting in all.into_iter().filter(|name| Config::is_common(name)) {
            let values = values(processes.iter().map(|(name, settings)| {
                (name, settings.get(setting).map_or("unset", String::as_str))
            }));
            if values.len() > 1 {
                let each = values.iter().map(|(value, names)| format!("{value} on {names}"));
                let each = each.collect::<Vec<_>>().join("; ");
                let message = format!("{setting} differs between {kind} ({each})");
                cluster.report(Check::SETTINGS_DIFFER, message);
            }
        }
    }
}

pub(super) fn notes(directory: &Directory, nodes: &[Node]) -> Vec<String> {
    let mut found = Vec::new();
    for (setting, in_effect) in fixed(directory) {
        let each = nodes.iter().filter_map(|it| Some((&it.name, &it.settings.get(setting)?[..])));
        let others = values(each).into_iter().filter(|(value, _)| *value != in_effect);
        found.extend(others.map(|(value, names)| {
            let remedy = remedy(directory, setting, value, &in_effect);
            format!(
                "{setting} = {value} on {names} has no effect: the ranch keeps {in_effect}, \
                 because the file only applies to its first start; {remedy}"
            )
        }));
    }
    found
}

/// What to do about a setting that only applies to the first start. Suggests a command only if the
/// cluster would accept it and lose no replicas.
fn remedy(directory: &Directory, setting: &str, wanted: &str, in_effect: &str) -> String {
    let number = |value: &str| value.parse::<usize>().unwrap_or(0);
    let (count, is_higher) = (number(wanted), number(wanted) > number(in_effect));
    let key = setting.trim_start_matches("[cluster] ");
    match key {
        "name" => "to change it, restore a backup into a new ranch".to_owned(),
        "shards" if !is_higher => "correct the file, because shards cannot be removed".to_owned(),
        "replicas" if !is_higher || count.is_multiple_of(2) => "correct the file".to_owned(),
        "replicas" if count > available_nodes(directory).len() => {
            format!("correct the file, or add nodes and run `ranch cluster set --replicas {count}`")
        }
        _ => format!("correct the file, or run `ranch cluster set --{key} {count}`"),
    }
}

/// The settings that nodes only read at the first start, with their current values as in
/// `ranch.toml`.
fn fixed(directory: &Directory) -> Vec<(&'static str, String)> {
    let Some(cluster) = &directory.cluster else { return Vec::new() };
    let mut fixed = vec![
        ("[cluster] name", toml::Value::from(cluster.name.as_str()).to_string()),
        ("[cluster] shards", directory.shards.len().to_string()),
    ];
    // Records of early versions lack the number of replicas. The configuration then decides.
    if cluster.replicas != 0 {
        fixed.push(("[cluster] replicas", cluster.replicas.to_string()));
    }
    fixed
}

/// The values of a setting, each with the names of the processes that have it.
fn values<'a>(each: impl Iterator<Item = (&'a String, &'a str)>) -> Vec<(&'a str, String)> {
    let mut names: BTreeMap<&str, Vec<&String>> = BTreeMap::new();
    for (name, value) in each {
        names.entry(value).or_default().push(name);
    }
    names.into_iter().map(|(value, names)| (value, listed(&names))).collect()
}

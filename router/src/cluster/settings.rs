//! Settings of nodes that differ from those in effect.
//!
//! These are notes and not problems: the cluster serves as before, and a problem would stop an
//! upgrade.

use std::collections::{BTreeMap, BTreeSet};

use ranch_api::admin::Node;
use ranch_placement::available_nodes;
use ranch_proto::Directory;

/// Prefixes of the settings that should be equal on all nodes: either the value on a group's leader
/// applies to the whole group, or the group's nodes must agree.
const SHARED: [&str; 6] = [
    "[cluster] heartbeat_",
    "[cluster] election_",
    "[cluster] hold_version",
    "[placement] ",
    "[limits] scroll_max_bytes",
    "[limits] file_max_bytes",
];

pub(super) fn notes(directory: &Directory, nodes: &[Node]) -> Vec<String> {
    let mut found = Vec::new();
    for (setting, in_effect) in fixed(directory) {
        let others = values(nodes, setting).into_iter().filter(|(value, _)| *value != in_effect);
        found.extend(others.map(|(value, names)| {
            let remedy = remedy(directory, setting, value, &in_effect);
            format!(
                "{setting} = {value} on {names} has no effect: the ranch keeps {in_effect}, \
                 because the file only applies to its first start; {remedy}"
            )
        }));
    }
    let all: BTreeSet<&String> = nodes.iter().flat_map(|node| node.settings.keys()).collect();
    for setting in all.into_iter().filter(|name| SHARED.iter().any(|of| name.starts_with(of))) {
        let values = values(nodes, setting);
        if values.len() > 1 {
            let each = values.iter().map(|(value, names)| format!("{value} on {names}"));
            let each = each.collect::<Vec<_>>().join("; ");
            found.push(format!(
                "{setting} differs between nodes ({each}), so its effect depends on which node \
                 leads: give all nodes the same value"
            ));
        }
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

/// The values of a setting, each with the names of the nodes that have it.
fn values<'a>(nodes: &'a [Node], setting: &str) -> Vec<(&'a str, String)> {
    let mut names: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for node in nodes {
        if let Some(value) = node.settings.get(setting) {
            names.entry(value).or_default().push(&node.name);
        }
    }
    names.into_iter().map(|(value, names)| (value, names.join(", "))).collect()
}

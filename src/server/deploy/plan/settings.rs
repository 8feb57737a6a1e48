//! The settings that differ between the running cluster and the file.
//!
//! The cluster stores three of them itself, and `ranch cluster set` changes them there. The file
//! decides such a setting if it states or changes it. Otherwise, the plan says that it stays.

use std::collections::BTreeMap;

use ranch_api::admin::Cluster;
use ranch_config::Config;
use toml::{Table, Value};

use super::checks::Known;
use crate::server::deploy::survey::{Machine, entry};

const REPLICAS: (&str, &str) = ("cluster", "replicas");
const SHARDS: (&str, &str) = ("cluster", "shards");
const HEALING: (&str, &str) = ("placement", "replace_dead_after_s");

#[derive(Default)]
pub struct Settings {
    /// Each setting that changes, with its old and its new value.
    pub lines: Vec<String>,
    /// What stays different from the file, and why.
    pub notes: Vec<String>,
    /// The number of replicas after the deployment.
    pub replicas: u32,
    /// Whether that number falls, which must precede the removal of nodes.
    pub lowers_replicas: bool,
    /// Flags for `ranch cluster set` that add replicas or shards.
    pub growth: Vec<String>,
    /// The healing delay in seconds, if the cluster has another one.
    pub healing_delay_s: Option<u64>,
}

/// The machines, by the name of a setting and its old and new value.
type Changes<'a> = BTreeMap<(String, String, String), Vec<&'a str>>;

impl Settings {
    pub fn new(known: &Known<'_>) -> Self {
        let config = &known.wanted.config;
        let mut settings = Self { replicas: config.cluster.replicas, ..Self::default() };
        let mut changes = Changes::new();
        for machine in known.machines {
            settings.compare_machine(known, machine, &mut changes);
        }
        if let Some(status) = known.status {
            settings.compare_cluster(known, status, &mut changes);
        }
        let members = known.machines.iter().filter(|it| it.is_member()).count();
        for ((name, old, new), machines) in changes {
            let is_general = machines.is_empty() || machines.len() == members;
            let place =
                if is_general { String::new() } else { format!(" on {}", machines.join(", ")) };
            settings.lines.push(format!("{name}: {old} -> {new}{place}"));
        }
        let skipped = known.wanted.skipped_nodes();
        settings.notes.extend(skipped.map(|it| format!("{}: skipped", it.name)));
        settings
    }

    pub fn changes_cluster(&self) -> bool {
        self.lowers_replicas || !self.growth.is_empty() || self.healing_delay_s.is_some()
    }

    fn compare_machine<'a>(
        &mut self,
        known: &Known<'_>,
        machine: &'a Machine,
        to: &mut Changes<'a>,
    ) {
        let (config, node) = (&known.wanted.config, &machine.node);
        let (current, next) = (machine.current(), machine.effective(config));
        if *next != *config {
            for (name, _, value) in differences(&values(config, node.id), &values(&next, node.id)) {
                self.notes.push(format!("{}: its ranch.env keeps {name} at {value}", node.name));
            }
        }
        let is_edited = machine.facts.has("edited");
        let Some(current) = current.filter(|it| *it != next || is_edited) else { return };
        let mut old = values(&current, node.id);
        // The node still has the values from before somebody edited its file.
        let running = known.node(node.id).filter(|_| is_edited);
        old.extend(running.into_iter().flat_map(|it| it.settings.clone()));
        for change in differences(&old, &values(&next, node.id)) {
            to.entry(change).or_default().push(&node.name);
        }
    }

    fn compare_cluster(&mut self, known: &Known<'_>, status: &Cluster, changes: &mut Changes<'_>) {
        let config = &known.wanted.config;
        let config = known
            .machines
            .first()
            .map_or_else(|| config.clone(), |it| it.effective(config).into_owned());
        let files: Vec<_> = known.machines.iter().filter_map(Machine::current).collect();
        // Returns whether the cluster must get the file's value.
        let mut compare =
            |(section, key), now, of: fn(&Config) -> Option<u64>, rule: Option<bool>| {
                let Some(new) = of(&config).filter(|new| *new != now) else { return false };
                let name = format!("[{section}] {key}");
                let is_stated =
                    known.wanted.stated.get(section).is_some_and(|it| it.get(key).is_some());
                let is_edited = files.iter().any(|it| of(it) != Some(new));
                let is_override = files.iter().all(|it| of(it).is_some_and(|it| it != now));
                let applies = rule.unwrap_or(is_stated || is_edited);
                if applies {
                    changes.retain(|(other, ..), _| *other != name);
                    let old =
                        format!("{now}{}", if is_override { " (set by a command)" } else { "" });
                    changes.insert((name, old, new.to_string()), Vec::new());
                } else {
                    self.notes.push(format!("{name} stays {now}, as a command has set it"));
                }
                applies
            };
        let (now, new) = (status.replicas, config.cluster.replicas);
        // No shard may keep more replicas than there are nodes.
        let shrinks = known.nodes_after().len() < status.nodes.len().min(now as usize);
        let is_needed = new > now || shrinks;
        let of = |it: &Config| Some(it.cluster.replicas.into());
        let sets_replicas = compare(REPLICAS, now.into(), of, is_needed.then_some(true));
        let shards = status.shards.len() as u64;
        let more_shards = config.cluster.shards.filter(|it| u64::from(*it) > shards);
        compare(SHARDS, shards, |it| it.cluster.shards.map(u64::from), Some(more_shards.is_some()));
        let of = |it: &Config| Some(it.placement.replace_dead_after_s);
        let sets_delay =
            status.healing.as_ref().is_some_and(|it| compare(HEALING, it.delay_s, of, None));

        self.replicas = if sets_replicas { new } else { now };
        self.lowers_replicas = self.replicas < now;
        self.growth.extend((self.replicas > now).then(|| format!("--replicas {new}")));
        self.growth.extend(more_shards.map(|it| format!("--shards {it}")));
        self.healing_delay_s = sets_delay.then_some(config.placement.replace_dead_after_s);
        if let Some(healing) = status.healing.as_ref().filter(|it| it.paused_s > 0) {
            let seconds = healing.paused_s;
            self.notes
                .push(format!("healing stays paused for {seconds} s, as a command has set it"));
        }
    }
}

/// The settings of one machine, as pairs such as `[cluster] replicas` and `3`.
fn values(config: &Config, id: u32) -> BTreeMap<String, String> {
    let own = Config { nodes: entry(config, id).into_iter().cloned().collect(), ..config.clone() };
    let mut values = BTreeMap::new();
    // Fails only for a number that TOML cannot express.
    for (section, keys) in Table::try_from(own).unwrap_or_default() {
        let (heading, keys) = match &keys {
            Value::Array(nodes) => (format!("[[{section}]]"), nodes.first()),
            keys => (format!("[{section}]"), Some(keys)),
        };
        let keys = keys.and_then(Value::as_table).into_iter().flatten();
        values.extend(keys.map(|(key, value)| (format!("{heading} {key}"), value.to_string())));
    }
    values
}

/// The name, the old and the new value of each setting that differs.
fn differences(
    old: &BTreeMap<String, String>,
    new: &BTreeMap<String, String>,
) -> Vec<(String, String, String)> {
    let shown = |value: Option<&String>| value.map_or("unset", String::as_str).to_owned();
    let names = old.keys().chain(new.keys().filter(|it| !old.contains_key(*it)));
    let changed = names.filter(|it| old.get(*it) != new.get(*it));
    changed.map(|it| (it.clone(), shown(old.get(it)), shown(new.get(it)))).collect()
}

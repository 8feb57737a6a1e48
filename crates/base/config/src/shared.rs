//! The settings that a joining machine copies from the machine that admits it.
//!
//! They decide how the cluster behaves. Addresses, paths, logging, and the sizes that depend on the
//! hardware stay with each machine.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use crate::{Config, ConfigError, SECTIONS};

/// Has no `Debug`, because it contains a secret.
#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
pub struct SharedSettings {
    /// Names in the HTTPS certificate that belong to no single machine.
    pub sans: Vec<String>,
    /// The contents of `[embeddings] key_file`.
    pub embeddings_key: Option<String>,
    sections: Table,
}

fn is_shared(section: &str, key: &str) -> bool {
    match section {
        "oauth" | "placement" => true,
        "limits" => key != "memory_mb",
        "embeddings" => key != "key_file",
        // The join reply has its own fields for the name, the replicas and the timers.
        "cluster" => key == "hold_version",
        "router" => key == "cors_origins",
        "storage" => matches!(key, "erase_within_s" | "verify_interval_s"),
        _ => false,
    }
}

impl Config {
    /// The settings that all machines should have in common, as in [`Self::node_settings`].
    pub fn common_settings(&self) -> BTreeMap<String, String> {
        let all = Table::try_from(self).unwrap_or_default();
        let settings = SECTIONS.iter().flat_map(|(section, keys)| {
            let values = all.get(*section);
            keys.iter().filter_map(move |key| {
                Some((format!("[{section}] {key}"), values?.get(key)?.to_string()))
            })
        });
        settings.filter(|(name, _)| Self::is_common(name)).collect()
    }

    /// Whether all machines should have the same value for a setting such as `[oauth] url`.
    pub fn is_common(setting: &str) -> bool {
        match setting.trim_start_matches('[').split_once("] ") {
            Some(("cluster", "heartbeat_ms" | "election_min_ms" | "election_max_ms")) => true,
            // Each machine may run the model itself.
            Some(("embeddings", "url")) | None => false,
            Some((section, key)) => is_shared(section, key),
        }
    }
}

/// Copies the shared keys. Ignores those that only a newer release knows.
fn copy(from: &Table, to: &mut Table) {
    for (section, keys) in SECTIONS {
        for &key in keys.iter().filter(|key| is_shared(section, key)) {
            if let Some(value) = from.get(section).and_then(|values| values.get(key))
                && let Value::Table(values) = to.entry(section).or_insert(Table::new().into())
            {
                values.insert(key.to_owned(), value.clone());
            }
        }
    }
}

impl SharedSettings {
    pub fn new(config: &Config, sans: Vec<String>, embeddings_key: Option<String>) -> Self {
        let mut sections = Table::new();
        // Fails only for a number that TOML cannot express.
        copy(&Table::try_from(config).unwrap_or_default(), &mut sections);
        Self { sans, embeddings_key, sections }
    }

    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        toml::from_str(text).map_err(|error| ConfigError::from_toml(text, &error))
    }

    pub fn to_toml(&self) -> String {
        toml::to_string(self).unwrap_or_default()
    }

    /// A machine's own configuration with these settings.
    pub fn applied_to(&self, own: &Config) -> Result<Config, ConfigError> {
        let mut all = Table::try_from(own).unwrap_or_default();
        copy(&self.sections, &mut all);
        Config::parse(&toml::to_string(&all).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_only_known_cluster_wide_keys() {
        let theirs = Config::parse("[limits]\nmax_queue = 77\nmemory_mb = 9000").unwrap();
        let sent = SharedSettings::new(&theirs, Vec::new(), None).to_toml();
        let sent = sent.replace("max_queue", "newer_key = 1\nmax_queue");
        let applied = |text| SharedSettings::parse(text).unwrap().applied_to(&Config::default());
        assert_eq!(applied(&sent).unwrap(), Config::parse("[limits]\nmax_queue = 77").unwrap());
        assert_eq!(applied("").unwrap(), Config::default(), "release 0.6.0 sends none");
    }
}

//! Environment variables that override the file: `RANCH_<SECTION>_<KEY>` for keys of a section, and
//! `RANCH_NODE_<ID>_<KEY>` for keys of a `[[node]]`.
//!
//! Other variables with the prefix `RANCH_` are ignored, because container platforms set some, such
//! as `RANCH_ROUTER_SERVICE_HOST`.

use serde::{Serialize, de::DeserializeOwned};
use toml::{Table, Value};

use super::Config;
use super::error::ConfigError;
use super::sections::{
    ClusterConfig, EmbeddingsConfig, LimitsConfig, LogConfig, NodeConfig, OauthConfig,
    PlacementConfig, RouterConfig, StorageConfig, TlsConfig,
};

impl Config {
    /// Applies the variables that `lookup` finds. Does not validate the result.
    ///
    /// # Errors
    /// [`ConfigError::Environment`] if a value does not have the type of its key.
    pub fn with_environment(
        self,
        lookup: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self, ConfigError> {
        Ok(Self {
            backup: self.backup,
            notify: self.notify,
            own_address: self.own_address,
            key_dir: self.key_dir,
            cluster: apply(lookup, "CLUSTER", ClusterConfig::KEYS, self.cluster)?,
            storage: apply(lookup, "STORAGE", StorageConfig::KEYS, self.storage)?,
            placement: apply(lookup, "PLACEMENT", PlacementConfig::KEYS, self.placement)?,
            router: apply(lookup, "ROUTER", RouterConfig::KEYS, self.router)?,
            oauth: apply(lookup, "OAUTH", OauthConfig::KEYS, self.oauth)?,
            limits: apply(lookup, "LIMITS", LimitsConfig::KEYS, self.limits)?,
            embeddings: apply(lookup, "EMBEDDINGS", EmbeddingsConfig::KEYS, self.embeddings)?,
            tls: apply(lookup, "TLS", TlsConfig::KEYS, self.tls)?,
            log: apply(lookup, "LOG", LogConfig::KEYS, self.log)?,
            nodes: self
                .nodes
                .into_iter()
                .map(|node| apply(lookup, &format!("NODE_{}", node.id), NodeConfig::KEYS, node))
                .collect::<Result<_, _>>()?,
        })
    }
}

/// Sets each key of a section whose variable exists.
fn apply<T: Serialize + DeserializeOwned>(
    lookup: &dyn Fn(&str) -> Option<String>,
    prefix: &str,
    keys: &[&str],
    mut section: T,
) -> Result<T, ConfigError> {
    for key in keys {
        let variable = format!("RANCH_{prefix}_{}", key.to_uppercase());
        let Some(value) = lookup(&variable) else { continue };
        section = with_key(section, key, &value).map_err(|detail| ConfigError::Environment {
            variable,
            value,
            detail,
        })?;
    }
    Ok(section)
}

/// Sets one key of a section from text. The type of the current value determines how the text is
/// parsed.
fn with_key<T>(section: T, key: &str, text: &str) -> Result<T, String>
where
    T: Serialize + DeserializeOwned,
{
    let mut table = Table::try_from(section).map_err(|error| error.to_string())?;
    let value = match table.get(key) {
        Some(Value::Integer(_)) => whole_number(text)?,
        None if accepts_number::<T>(table.clone(), key) => whole_number(text)?,
        Some(Value::Boolean(_)) => {
            text.trim().parse().map(Value::Boolean).map_err(|_| "expected `true` or `false`")?
        }
        Some(Value::Array(_)) => {
            let item = |item: &str| Value::String(item.trim().to_owned());
            Value::Array(text.split(',').map(item).collect())
        }
        Some(Value::Table(_)) => {
            text.trim().parse().map_err(|_| "expected an inline TOML table")?
        }
        // The key is a string, which may be unset.
        _ => Value::String(text.to_owned()),
    };
    table.insert(key.to_owned(), value);
    table.try_into().map_err(|error| error.message().trim().to_owned())
}

fn whole_number(text: &str) -> Result<Value, &'static str> {
    text.trim().parse().map(Value::Integer).map_err(|_| "expected a whole number")
}

/// Whether a key of a section takes a number. An unset key has no value that would show its type.
fn accepts_number<T: DeserializeOwned>(mut section: Table, key: &str) -> bool {
    section.insert(key.to_owned(), Value::Integer(1));
    section.try_into::<T>().is_ok()
}

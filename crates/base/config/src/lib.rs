//! The configuration file `ranch.toml`, which is the same on every machine.
//!
//! - [`sections`] has a struct for each section, with every default beside its key.
//! - [`unknown`] rejects unknown keys and suggests the nearest known one.
//! - [`environment`] applies environment variables, which override the file.
//! - [`validate`] checks all rules before anything is opened.
//!
//! There is no global configuration. The command that starts a component passes it the sections
//! that it needs.

pub mod address_book;
pub mod compat;
mod environment;
mod error;
pub mod members;
pub mod memory;
pub mod networks;
pub mod open_files;
pub mod own_address;
pub mod redirect_uri;
mod sections;
mod shared;
mod unknown;
mod validate;
pub mod web_url;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

pub use error::ConfigError;
use ranch_platform::text_file;
pub use sections::{
    BackupConfig, ClusterConfig, EmbeddingsConfig, LimitsConfig, LogConfig, LogFormat, LogLevel,
    NodeConfig, NotifyConfig, OauthConfig, PlacementConfig, RouterConfig, StorageConfig, TlsConfig,
};
use serde::{Deserialize, Serialize};
pub use shared::SharedSettings;
pub use validate::{EMBEDDING_BATCH_MAX, REPLICAS_MAX, SHARDS_MAX};

/// The whole of `ranch.toml`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// `[cluster]`: settings that all machines must share.
    pub cluster: ClusterConfig,
    /// `[storage]`: disks and caches of a node.
    pub storage: StorageConfig,
    /// `[placement]`: moving replicas between machines.
    pub placement: PlacementConfig,
    /// `[router]`: the HTTP server.
    pub router: RouterConfig,
    /// `[oauth]`: sign-in for clients of the Model Context Protocol.
    pub oauth: OauthConfig,
    /// `[limits]`: limits on clients.
    pub limits: LimitsConfig,
    /// `[embeddings]`: the model for searches by meaning.
    pub embeddings: EmbeddingsConfig,
    /// `[tls]`: encryption between processes.
    pub tls: TlsConfig,
    /// `[log]`: logging.
    pub log: LogConfig,
    /// `[[node]]`: the nodes of the ranch. Defaults to three nodes on this machine.
    #[serde(rename = "node")]
    pub nodes: Vec<NodeConfig>,
    /// `[[backup]]`: all backup schedules; `None` leaves them to commands.
    #[serde(skip_serializing)]
    pub backup: Option<Vec<BackupConfig>>,
    /// `[notify]`: the webhook; `None` leaves it to commands.
    #[serde(skip_serializing)]
    pub notify: Option<NotifyConfig>,
    /// Set if the loaded file describes only this machine, whose node is then the first.
    #[serde(skip)]
    pub own_address: Option<own_address::OwnAddress>,
    /// The directory with `admin.key`; see [`Config::place_keys`].
    #[serde(skip)]
    pub key_dir: PathBuf,
}

/// File name without extension of the trusted CA certificates, and of the key that signs new ones.
pub const CA_STEM: &str = "ca";
/// File name without extension of a router's certificate and key.
pub const ROUTER_STEM: &str = "router";
/// Log target of the lines that `[router] log_requests` enables.
pub const REQUEST_LOG: &str = "request";

/// Sections and their keys, in the order of `ranch.toml`.
pub const SECTIONS: [(&str, &[&str]); 10] = [
    ("cluster", ClusterConfig::KEYS),
    ("storage", StorageConfig::KEYS),
    ("placement", PlacementConfig::KEYS),
    ("router", RouterConfig::KEYS),
    ("oauth", OauthConfig::KEYS),
    ("limits", LimitsConfig::KEYS),
    ("embeddings", EmbeddingsConfig::KEYS),
    ("tls", TlsConfig::KEYS),
    ("log", LogConfig::KEYS),
    ("node", NodeConfig::KEYS),
];

/// Sections that describe the cluster's state instead of a process. No variable overrides them.
pub const DECLARED_SECTIONS: [(&str, &[&str]); 2] =
    [("backup", BackupConfig::KEYS), ("notify", NotifyConfig::KEYS)];

impl Default for Config {
    fn default() -> Self {
        Self {
            cluster: ClusterConfig::default(),
            storage: StorageConfig::default(),
            placement: PlacementConfig::default(),
            router: RouterConfig::default(),
            oauth: OauthConfig::default(),
            limits: LimitsConfig::default(),
            embeddings: EmbeddingsConfig::default(),
            tls: TlsConfig::default(),
            log: LogConfig::default(),
            nodes: (1..=3).map(NodeConfig::local).collect(),
            backup: None,
            notify: None,
            own_address: None,
            key_dir: PathBuf::new(),
        }
    }
}

impl Config {
    /// Reads the file at `path`, or uses the defaults if it is `None`. Then applies the environment
    /// and validates the result.
    ///
    /// # Errors
    /// If the file or a variable cannot be read or parsed, or if a value breaks a rule of
    /// [`Config::validate`].
    pub fn load(path: Option<&Path>) -> Result<Self, ConfigError> {
        let mut is_generated = false;
        let config = match path {
            None => Self::default(),
            Some(path) => {
                let read = |source| ConfigError::Read { path: path.to_owned(), source };
                let text = text_file::read(path).map_err(read)?;
                is_generated = text.starts_with(own_address::GENERATED);
                Self::parse_unchecked(&text).map_err(|error| {
                    if error::looks_like_json(&text) {
                        return ConfigError::Json { path: path.to_owned() };
                    }
                    error.in_file(path)
                })?
            }
        };
        let mut config = config.with_environment(&|variable| std::env::var(variable).ok())?;
        config.validate()?;
        config.make_hosts_zones();
        config.follow_own_address(is_generated);
        Ok(config)
    }

    /// If nodes share a host, each node without a zone gets its host as its zone. Otherwise, one
    /// machine could hold a group's majority. On loopback, there is no other machine to use.
    fn make_hosts_zones(&mut self) {
        let host = |node: &NodeConfig| {
            let (host, _) = host_and_port(&node.addr).filter(|_| !is_loopback(&node.addr))?;
            Some(host.to_ascii_lowercase())
        };
        let mut seen = BTreeSet::new();
        if self.nodes.iter().filter_map(host).all(|host| seen.insert(host)) {
            return;
        }
        for node in self.nodes.iter_mut().filter(|node| node.zone.is_empty()) {
            node.zone = host(node).unwrap_or_default();
        }
    }

    /// Parses and validates the text of a configuration file. Ignores the environment.
    ///
    /// # Errors
    /// If the text cannot be parsed or a value breaks a rule of [`Config::validate`].
    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        let config = Self::parse_unchecked(text)?;
        config.validate()?;
        Ok(config)
    }

    fn parse_unchecked(text: &str) -> Result<Self, ConfigError> {
        unknown::check(text)?;
        toml::from_str(text).map_err(|error| ConfigError::from_toml(text, &error))
    }

    /// The settings that a node uses, as pairs such as `[cluster] replicas` and `3`. Unset keys
    /// are left out. So are addresses and paths, because flags often override them.
    pub fn node_settings(&self) -> BTreeMap<String, String> {
        let embeddings = EmbeddingsConfig { url: None, key_file: None, ..self.embeddings.clone() };
        let sections = [
            ("cluster", toml::Table::try_from(&self.cluster)),
            ("storage", toml::Table::try_from(&self.storage)),
            ("placement", toml::Table::try_from(&self.placement)),
            ("limits", toml::Table::try_from(&self.limits)),
            ("embeddings", toml::Table::try_from(embeddings)),
            ("log", toml::Table::try_from(&self.log)),
        ];
        let settings = sections.into_iter().flat_map(|(section, table)| {
            // Fails only for a number that TOML cannot express.
            let keys = table.unwrap_or_default().into_iter();
            keys.map(move |(key, value)| (format!("[{section}] {key}"), value.to_string()))
        });
        settings.collect()
    }

    /// The node with this name, or with this id in decimal.
    pub fn node(&self, name_or_id: &str) -> Option<&NodeConfig> {
        let by_name = self.nodes.iter().find(|node| node.name == name_or_id);
        by_name.or_else(|| {
            let id: u32 = name_or_id.parse().ok()?;
            self.nodes.iter().find(|node| node.id == id)
        })
    }

    /// The node whose name is the full host name, or else the host name without its domain.
    pub fn node_of_host(&self, host: &str) -> Option<&NodeConfig> {
        self.node(host).or_else(|| {
            let (short, _domain) = host.split_once('.')?;
            self.nodes.iter().find(|node| node.name == short)
        })
    }
}

/// Splits `host:port` or `[v6]:port`; `None` if either part is missing or malformed.
pub fn host_and_port(addr: &str) -> Option<(&str, u16)> {
    let (host, port) = addr.rsplit_once(':')?;
    let port = port.parse().ok()?;
    let v6 = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    let host = match v6 {
        Some(inner) => inner.parse::<std::net::Ipv6Addr>().ok().map(|_| inner)?,
        None => host,
    };
    let plain = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_');
    (v6.is_some() || (!host.is_empty() && host.bytes().all(plain))).then_some((host, port))
}

/// Whether `addr` (`host:port`) has a loopback address or `localhost` as its host.
pub fn is_loopback(addr: &str) -> bool {
    host_and_port(addr).is_some_and(|(host, _)| {
        host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    })
}

#[cfg(test)]
mod tests;

//! The rules for values of a configuration.

use std::collections::HashMap;
use std::fmt::Display;
use std::hash::Hash;

use ranch_proto::ids::is_tenant_id;
use ranch_proto::parts::FILE_BYTES_MAX;
use ranch_proto::sizes::SCROLL_MAX;

use super::error::ConfigError;
use super::sections::{
    ClusterConfig, EmbeddingsConfig, LimitsConfig, NodeConfig, OauthConfig, PlacementConfig,
    StorageConfig,
};
use super::{Config, host_and_port, is_loopback};
use crate::memory::MEMORY_MB_MIN;
use crate::redirect_uri::RedirectUri;
use crate::web_url::WebUrl;
use crate::{CA_STEM, ROUTER_STEM};

/// Maximum shards of a ranch. Each costs memory and heartbeats on every node.
pub const SHARDS_MAX: u32 = 1_024;
/// Maximum replicas of a shard. More would only make writes slower.
pub const REPLICAS_MAX: u32 = 7;
/// Maximum passages in a request for embeddings. Their vectors fit into one small log entry.
pub const EMBEDDING_BATCH_MAX: u32 = 64;

impl Config {
    /// Checks all rules, without accessing files or the network.
    ///
    /// # Errors
    /// [`ConfigError::Invalid`] for the first value that breaks a rule.
    pub fn validate(&self) -> Result<(), ConfigError> {
        cluster(&self.cluster)?;
        storage(&self.storage)?;
        placement(&self.placement)?;
        oauth(&self.oauth)?;
        limits(&self.limits)?;
        embeddings(&self.embeddings)?;
        nodes(&self.nodes)?;
        self.listeners()?;
        self.open_tenant()?;
        self.tls()?;
        self.plaintext()
    }

    fn tls(&self) -> Result<(), ConfigError> {
        let router = &self.router;
        for (name, path, other) in [
            ("tls_cert", &router.tls_cert, &router.tls_key),
            ("tls_key", &router.tls_key, &router.tls_cert),
        ] {
            let Some(path) = path else { continue };
            let key = format!("[router] {name}");
            ensure(!path.as_os_str().is_empty(), &*key, "empty", "it must name a PEM file")?;
            let rule = "HTTPS needs both tls_cert and tls_key";
            ensure(other.is_some(), key, path.display(), rule)?;
        }
        let is_plain = |it: char| it.is_ascii_alphanumeric() || ".-_*".contains(it);
        for name in &router.tls_names {
            let is_host = (1..254).contains(&name.len()) && name.chars().all(is_plain);
            let is_valid = is_host || name.parse::<std::net::IpAddr>().is_ok();
            ensure(is_valid, "[router] tls_names", name, "it must be a host name or IP address")?;
        }
        let is_set = self.tls.identity_dir.as_ref().is_none_or(|dir| !dir.as_os_str().is_empty());
        ensure(is_set, "[tls] identity_dir", "empty", "it must name a directory")?;
        let Some(dir) = &self.tls.dir else { return Ok(()) };
        let is_set = !dir.as_os_str().is_empty();
        ensure(is_set, "[tls] dir", "empty", "it must name a directory")?;
        for node in &self.nodes {
            let is_available = ![CA_STEM, ROUTER_STEM].contains(&node.name.as_str());
            let rule = "a ranch with [tls] dir uses the names `ca` and `router` for other \
                        certificates: choose another name";
            ensure(is_available, key_of(node, "name"), &node.name, rule)?;
        }
        Ok(())
    }

    fn listeners(&self) -> Result<(), ConfigError> {
        address("[router] listen", &self.router.listen)?;
        for node in &self.nodes {
            node.listen.iter().try_for_each(|addr| address(&key_of(node, "listen"), addr))?;
        }
        let router = ("[router] listen".to_owned(), self.router.listen.clone());
        let addrs = self.nodes.iter().map(|node| (key_of(node, "addr"), node.addr.clone()));
        let embedded = self.nodes.iter().filter_map(|node| {
            node.listen.as_ref().map(|addr| (key_of(node, "listen"), on_machine_of(node, addr)))
        });
        unique(std::iter::once(router).chain(addrs).chain(embedded))
    }

    fn open_tenant(&self) -> Result<(), ConfigError> {
        let Some(tenant) = &self.router.open_tenant else { return Ok(()) };
        let rule = "it must be the id of a tenant, such as demo";
        ensure(is_tenant_id(tenant), "[router] open_tenant", tenant, rule)?;
        let rule = "with [router] open_tenant, which opens a tenant without a key, it must be a \
                    loopback address";
        for (key, addr) in self.http_listeners() {
            ensure(is_loopback(addr), key, addr, rule)?;
        }
        Ok(())
    }

    fn plaintext(&self) -> Result<(), ConfigError> {
        if self.tls.allow_plaintext {
            return Ok(());
        }
        if !self.encrypts_links() {
            let rule = "unencrypted connections work on loopback only: set `dir` in [tls] \
                        (`ranch certs init` makes certificates), use a loopback address, or set \
                        `allow_plaintext = true` in [tls] if the network itself is protected";
            for node in &self.nodes {
                for (key, addr) in link_addresses(node) {
                    ensure(is_loopback(addr), key, addr, rule)?;
                }
            }
        }
        if self.router.tls_cert.is_none() && !self.uses_machine_keys() {
            let rule = "plain HTTP works on loopback only: set `tls_cert` and `tls_key` in \
                        [router], use a loopback address, or set `allow_plaintext = true` in \
                        [tls] if the network itself is protected";
            for (key, addr) in self.http_listeners() {
                ensure(is_loopback(addr), key, addr, rule)?;
            }
        }
        Ok(())
    }

    /// The addresses of all routers, with the names of their configuration keys.
    pub(crate) fn http_listeners(&self) -> impl Iterator<Item = (String, &str)> {
        let embedded = self
            .nodes
            .iter()
            .filter_map(|node| node.listen.as_deref().map(|addr| (key_of(node, "listen"), addr)));
        std::iter::once(("[router] listen".to_owned(), self.router.listen.as_str())).chain(embedded)
    }

    /// Describes the addresses outside of loopback whose connections are not encrypted.
    pub fn unencrypted_addresses(&self) -> Vec<String> {
        let nodes = self.nodes.iter().filter(|_| !self.encrypts_links());
        let nodes = nodes.flat_map(link_addresses);
        let routers = self.http_listeners().filter(|_| self.router.tls_cert.is_none());
        let all = nodes.chain(routers).filter(|(_, addr)| !is_loopback(addr));
        all.map(|(key, addr)| format!("{key} ({addr})")).collect()
    }
}

/// Returns an error that names the key, its value and the rule, unless `is_valid`.
fn ensure(
    is_valid: bool,
    key: impl Into<String>,
    value: impl Display,
    rule: &str,
) -> Result<(), ConfigError> {
    if is_valid { Ok(()) } else { Err(ConfigError::invalid(key, value, rule)) }
}

/// Adds the host of a node to a wildcard or loopback address, which each machine has for itself.
fn on_machine_of(node: &NodeConfig, addr: &str) -> String {
    let is_local = host_and_port(addr).is_some_and(|(host, port)| {
        port != 0 && (matches!(host, "0.0.0.0" | "::") || is_loopback(addr))
    });
    match host_and_port(&node.addr) {
        Some((host, _)) if is_local && !is_loopback(&node.addr) => format!("{addr} on {host}"),
        _ => addr.to_owned(),
    }
}

fn cluster(c: &ClusterConfig) -> Result<(), ConfigError> {
    let key = |name: &str| format!("[cluster] {name}");
    let is_valid = !c.name.is_empty() && c.name.len() <= 64 && !c.name.contains(char::is_control);
    ensure(is_valid, key("name"), &c.name, "a name has 1 to 64 bytes and no control characters")?;
    if let Some(shards) = c.shards {
        let is_valid = (1..=SHARDS_MAX).contains(&shards);
        ensure(is_valid, key("shards"), shards, "there must be 1 to 1024 shards")?;
    }
    let is_valid = c.replicas % 2 == 1 && c.replicas <= REPLICAS_MAX;
    let rule = "only 1, 3, 5 or 7 are allowed: an even number survives no more failures than \
                the odd one below it";
    ensure(is_valid, key("replicas"), c.replicas, rule)?;
    let is_valid = (10..=60_000).contains(&c.heartbeat_ms);
    ensure(is_valid, key("heartbeat_ms"), c.heartbeat_ms, "10 to 60000 ms are allowed")?;
    let is_valid = c.election_min_ms >= c.heartbeat_ms.saturating_mul(2);
    let rule = "it must be at least twice heartbeat_ms, or one late heartbeat causes an election";
    ensure(is_valid, key("election_min_ms"), c.election_min_ms, rule)?;
    let is_valid = c.election_max_ms > c.election_min_ms;
    let rule = "it must be greater than election_min_ms, or candidates split the vote";
    ensure(is_valid, key("election_max_ms"), c.election_max_ms, rule)?;
    let is_valid = c.election_max_ms <= 600_000;
    ensure(is_valid, key("election_max_ms"), c.election_max_ms, "at most 600000 ms are allowed")
}

fn storage(s: &StorageConfig) -> Result<(), ConfigError> {
    for (name, value, max) in [
        ("flush_interval_ms", s.flush_interval_ms, 3_600_000),
        ("flush_log_mb", s.flush_log_mb, 1 << 20),
        ("log_keep_entries", s.log_keep_entries.unwrap_or(1), 1 << 32),
        ("log_keep_mb", s.log_keep_mb, 1 << 20),
        ("block_cache_mb", s.block_cache_mb.unwrap_or(1), 1 << 20),
        ("write_buffer_mb", s.write_buffer_mb.unwrap_or(1), 1 << 16),
        ("compaction_rate_mb_s", s.compaction_rate_mb_s, 1 << 20),
        ("snapshot_rate_mb_s", s.snapshot_rate_mb_s, 1 << 20),
        ("disk_reserve_mb", s.disk_reserve_mb, 1 << 30),
        ("verify_rate_mb_s", s.verify_rate_mb_s, 1 << 20),
        ("erase_within_s", s.erase_within_s, 31_536_000),
    ] {
        ensure_between_1_and(max, &format!("[storage] {name}"), value)?;
    }
    let rule = "0 (no indexes) to 65536 MiB are allowed";
    let index_mb = s.search_index_mb.unwrap_or(0);
    ensure(index_mb <= 1 << 16, "[storage] search_index_mb", index_mb, rule)?;
    let (key, interval) = ("[storage] verify_interval_s", s.verify_interval_s);
    let rule = "0 (only on request) to 31536000 seconds are allowed";
    ensure(interval <= 31_536_000, key, interval, rule)
}

fn placement(p: &PlacementConfig) -> Result<(), ConfigError> {
    ensure_between_1_and(64, "[placement] moves_at_once", p.moves_at_once.into())?;
    ensure_between_1_and(1 << 30, "[placement] shard_target_mb", p.shard_target_mb)?;
    let key = "[placement] replace_dead_after_s";
    let after = p.replace_dead_after_s;
    let rule = "0 (never) or 10 to 31536000 seconds are allowed: less would mistake a restart for \
                a dead machine";
    ensure(after == 0 || (10..=31_536_000).contains(&after), key, after, rule)
}

fn oauth(o: &OauthConfig) -> Result<(), ConfigError> {
    let Some(url) = &o.url else {
        let has_clients = !o.clients.is_empty() || !o.client_hosts.is_empty();
        let rule = "`clients` and `client_hosts` need the public address of the routers";
        return ensure(!has_clients, "[oauth] url", "missing", rule);
    };
    let rule = "it must be an address without a path, like https://ranch.example.org; http:// is \
                allowed on loopback only";
    ensure(WebUrl::parse(url).is_some_and(|url| url.is_origin()), "[oauth] url", url, rule)?;
    for host in &o.client_hosts {
        let is_host =
            WebUrl::parse(&format!("https://{host}")).is_some_and(|url| url.target.is_empty());
        let rule = "each entry is a host name without wildcards, like chatgpt.com, or host:port";
        ensure(is_host, "[oauth] client_hosts", host, rule)?;
    }
    for (id, redirect_uris) in &o.clients {
        let is_allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.');
        let is_valid = (1..=64).contains(&id.len()) && id.bytes().all(is_allowed);
        ensure(is_valid, "[oauth] clients", id, "a client id has 1 to 64 of A-Z a-z 0-9 . _ -")?;
        let key = format!("[oauth] clients.{id}");
        ensure(!redirect_uris.is_empty(), &*key, "empty", "a client needs a redirect URI")?;
        for uri in redirect_uris {
            let rule = "a redirect URI begins with https://, with http:// on loopback, or with \
                        the scheme of an application, and has no fragment";
            ensure(RedirectUri::parse(uri).is_some(), &*key, uri, rule)?;
        }
    }
    let has_clients = o.registration || !o.clients.is_empty() || !o.client_hosts.is_empty();
    let rule = "no client could sign in: also set `clients` or `client_hosts`";
    ensure(has_clients, "[oauth] registration", false, rule)
}

fn embeddings(e: &EmbeddingsConfig) -> Result<(), ConfigError> {
    for (name, value, max) in [
        ("batch_size", e.batch_size.into(), EMBEDDING_BATCH_MAX.into()),
        ("batch_timeout_ms", e.batch_timeout_ms, 600_000),
        ("passages_max", e.passages_max, 1 << 32),
    ] {
        ensure_between_1_and(max, &format!("[embeddings] {name}"), value)?;
    }
    let rule = "it must be at least 64";
    ensure(e.tokens_max >= 64, "[embeddings] tokens_max", e.tokens_max, rule)?;
    let model = e.model.as_deref().unwrap_or_default();
    let Some(url) = &e.url else {
        return ensure(model.is_empty(), "[embeddings] model", model, "a model needs `url`");
    };
    // The message must not show a password or a key.
    let rule = "it must have no user or password, and no query but `api-version`; put the key into \
                `key_file`";
    let is_version = |query: &str| query.starts_with("api-version=") && !query.contains('&');
    let is_public = !url.contains('@') && url.split_once('?').is_none_or(|it| is_version(it.1));
    ensure(is_public, "[embeddings] url", "not shown", rule)?;
    let rule = "use the form http://127.0.0.1:11434/v1/embeddings";
    let is_http = url.starts_with("http://") || url.starts_with("https://");
    ensure(is_http, "[embeddings] url", url, rule)?;
    ensure(!model.is_empty(), "[embeddings] model", "empty", "name the model of the endpoint")
}

fn limits(l: &LimitsConfig) -> Result<(), ConfigError> {
    for (name, value, max) in [
        ("scroll_max_bytes", l.scroll_max_bytes, SCROLL_MAX),
        ("file_max_bytes", l.file_max_bytes, FILE_BYTES_MAX),
        ("export_max_bytes", l.export_max_bytes, 1 << 50),
        ("request_deadline_ms", l.request_deadline_ms, 600_000),
        ("max_connections", l.max_connections.into(), 1 << 20),
        ("head_timeout_ms", l.head_timeout_ms, 600_000),
        ("body_timeout_ms", l.body_timeout_ms, 3_600_000),
        ("max_queue", l.max_queue.into(), 1 << 20),
        ("metrics_max_tenants", l.metrics_max_tenants.into(), 1 << 20),
    ] {
        ensure_between_1_and(max, &format!("[limits] {name}"), value)?;
    }
    let is_valid = l.memory_mb == 0 || (MEMORY_MB_MIN..=1 << 24).contains(&l.memory_mb);
    let rule = format!("0, and {MEMORY_MB_MIN} to {} are allowed", 1 << 24);
    ensure(is_valid, "[limits] memory_mb", l.memory_mb, &rule)
}

fn ensure_between_1_and(max: u64, key: &str, value: u64) -> Result<(), ConfigError> {
    ensure((1..=max).contains(&value), key, value, &format!("1 to {max} are allowed"))
}

fn nodes(nodes: &[NodeConfig]) -> Result<(), ConfigError> {
    ensure(!nodes.is_empty(), "[[node]]", "empty", "a ranch needs at least one node")?;
    for node in nodes {
        ensure(node.id != 0, key_of(node, "id"), node.id, "ids begin at 1")?;
        let is_allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.');
        let is_valid = (1..=64).contains(&node.name.len())
            && node.name.bytes().all(is_allowed)
            && !node.name.starts_with('.');
        let rule = "a name has 1 to 64 of A-Z a-z 0-9 . _ - and does not begin with a dot";
        ensure(is_valid, key_of(node, "name"), &node.name, rule)?;
        link_addresses(node).try_for_each(|(key, addr)| address(&key, addr))?;
        let is_set = !node.data_dir.as_os_str().is_empty();
        ensure(is_set, key_of(node, "data_dir"), "empty", "a node needs a data directory")?;
    }
    unique(nodes.iter().map(|node| (key_of(node, "id"), node.id)))?;
    unique(nodes.iter().map(|node| (key_of(node, "name"), node.name.clone())))?;
    unique(nodes.iter().map(|node| (key_of(node, "data_dir"), data_dir_on_machine(node))))
}

/// Adds the host of a node to its directory, because each machine has its own file system.
fn data_dir_on_machine(node: &NodeConfig) -> String {
    let dir = node.data_dir.display();
    match host_and_port(&node.addr).filter(|_| !is_loopback(&node.addr)) {
        Some((host, _)) => format!("{dir} on {}", host.to_ascii_lowercase()),
        None => dir.to_string(),
    }
}

/// The addresses at which a node is reached and listens, with the names of their configuration
/// keys.
fn link_addresses(node: &NodeConfig) -> impl Iterator<Item = (String, &str)> {
    let bind = node.bind.as_deref().map(|bind| (key_of(node, "bind"), bind));
    std::iter::once((key_of(node, "addr"), node.addr.as_str())).chain(bind)
}

/// The name of a node's key in messages.
fn key_of(node: &NodeConfig, key: &str) -> String {
    format!("[[node]] {} {key}", if node.name.is_empty() { "(unnamed)" } else { &node.name })
}

fn address(key: &str, addr: &str) -> Result<(), ConfigError> {
    let rule = "an address is host:port, as in 127.0.0.1:7101 or [::1]:7101";
    ensure(host_and_port(addr).is_some(), key, addr, rule)
}

/// Returns an error for the first duplicate value. Addresses with port 0 may repeat, because the
/// system chooses a free port for each.
fn unique<V: Eq + Hash + Display>(
    values: impl Iterator<Item = (String, V)>,
) -> Result<(), ConfigError> {
    let mut seen: HashMap<V, String> = HashMap::new();
    for (key, value) in values {
        if let Some(other) = seen.get(&value) {
            if value.to_string().ends_with(":0") {
                continue;
            }
            let rule = format!("{other} has the same value: each needs its own");
            return Err(ConfigError::invalid(key, value, rule));
        }
        seen.insert(value, key);
    }
    Ok(())
}

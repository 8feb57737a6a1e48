//! `joined.toml` in a data directory: what a machine that no `ranch.toml` lists needs to start
//! again. It has the format of `ranch.toml`, and users may edit it.
//!
//! The node keeps the addresses of the other nodes in it up to date, so that it still finds the
//! ranch after all the original nodes have been replaced.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ranch_config::NodeConfig;
use ranch_platform::host;
use ranch_proto::schema::{NodeRecord, RanchSettings};
use tokio::time::Interval;
use toml::{Table, Value};

use crate::cluster::Cluster;
use crate::error::NodeError;
use crate::storage::identity::{file_error, replace_file};
use crate::tasks::{Outcome, Task, TaskError};

/// Name of the file.
pub const JOINED_FILE: &str = "joined.toml";

const HEAD: &str = "\
# Made by `ranch node join`: the settings that this node needs to start again.
# The format is that of ranch.toml, and a ranch.toml given with --config takes precedence.
# While the node runs, it updates the addresses of the other nodes ([[node]]).

";
/// Minimum time between two updates of the file.
pub(crate) const INTERVAL: Duration = Duration::from_secs(5);

/// The configuration that a machine receives when it joins.
#[derive(Clone, Debug)]
pub struct JoinedConfig {
    /// Id of the new node.
    pub id: u32,
    /// Settings that all nodes share.
    pub settings: RanchSettings,
    /// The other nodes.
    pub peers: Vec<NodeRecord>,
}

impl JoinedConfig {
    /// The contents of the file for the machine `own`, whose certificate is in `tls_dir`.
    #[must_use]
    pub fn to_toml(&self, own: &NodeConfig, tls_dir: Option<&Path>) -> String {
        let settings = &self.settings;
        let cluster = table([
            ("name", settings.name.clone().into()),
            ("replicas", settings.replicas.into()),
            ("heartbeat_ms", number(settings.heartbeat_ms)),
            ("election_min_ms", number(settings.election_min_ms)),
            ("election_max_ms", number(settings.election_max_ms)),
        ]);
        let mut tls = table([("allow_plaintext", settings.allow_plaintext.into())]);
        tls.extend(tls_dir.map(|dir| ("dir".to_owned(), path(dir))));
        let bind = own.bind.clone().map(|bind| ("bind".to_owned(), bind.into()));
        let mut own = table([
            ("id", self.id.into()),
            ("name", own.name.clone().into()),
            ("addr", own.addr.clone().into()),
            ("data_dir", path(&own.data_dir)),
            ("zone", own.zone.clone().into()),
        ]);
        own.extend(bind);
        let nodes = std::iter::once(Value::Table(own)).chain(self.peers.iter().map(entry));
        let all = table([
            ("cluster", cluster.into()),
            ("tls", tls.into()),
            ("node", Value::Array(nodes.collect())),
        ]);
        HEAD.to_owned() + &render(&all)
    }
}

fn table<const N: usize>(pairs: [(&str, Value); N]) -> Table {
    pairs.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}

fn number(number: u64) -> Value {
    Value::Integer(number.cast_signed())
}

fn path(path: &Path) -> Value {
    path.to_string_lossy().into_owned().into()
}

/// A table of strings and numbers always has a TOML form.
fn render(all: &Table) -> String {
    toml::to_string(all).unwrap_or_default()
}

/// The entry of another node. Its data directory is required, but never used here.
fn entry(peer: &NodeRecord) -> Value {
    Value::Table(table([
        ("id", peer.id.into()),
        ("name", peer.name.clone().into()),
        ("addr", peer.addr.clone().into()),
        ("data_dir", path(&Path::new("elsewhere").join(&peer.name))),
        ("zone", peer.zone.clone().into()),
    ]))
}

/// Keeps the nodes in `joined.toml` equal to those in the directory.
pub(crate) struct KeepUpdated {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) path: PathBuf,
    pub(crate) written: Vec<Value>,
}

impl KeepUpdated {
    fn peers(&self) -> Vec<Value> {
        let own_id = self.cluster.node.0;
        let directory = self.cluster.directory();
        directory.nodes.values().filter(|node| node.id != own_id).map(entry).collect()
    }
}

impl Task for KeepUpdated {
    async fn wait(&mut self, ticker: &mut Interval) {
        ticker.tick().await;
        let mut epochs = self.cluster.feed.epochs();
        // The list is empty if this is the only node, or if the directory is not known yet.
        while [&Vec::new(), &self.written].contains(&&self.peers()) {
            // The feed lives as long as the node.
            let _ = epochs.changed().await;
        }
        ticker.reset();
    }

    async fn run(&mut self) -> Outcome {
        let (own_id, peers) = (self.cluster.node.0, self.peers());
        let (path, wanted) = (self.path.clone(), peers.clone());
        let updated = host::spawn_blocking(move || update(&path, own_id, &wanted)).await;
        let failed =
            |error: String| TaskError::Failed(format!("cannot update joined.toml: {error}"));
        updated.map_err(|it| failed(it.to_string()))?.map_err(|it| failed(it.to_string()))?;
        self.written = peers;
        Ok(())
    }
}

/// Replaces the other nodes in the file with `peers`. Writes nothing if the file already has them.
fn update(path: &Path, own_id: u32, peers: &[Value]) -> Result<(), NodeError> {
    let old = std::fs::read_to_string(path).map_err(file_error("read", path))?;
    let unreadable = |detail: String| NodeError::JoinedConfig { path: path.to_owned(), detail };
    let parsed = old.parse::<Table>();
    let mut all = parsed.map_err(|error| unreadable(error.message().to_owned()))?;
    let nodes = all.get("node").and_then(Value::as_array).cloned().unwrap_or_default();
    let id = |node: &Value| node.get("id").and_then(Value::as_integer);
    let own = nodes.iter().find(|node| id(node) == Some(own_id.into()));
    let own = own.ok_or_else(|| unreadable(format!("it does not list node {own_id}")))?;
    let wanted: Vec<Value> = std::iter::once(own).chain(peers).cloned().collect();
    if wanted == nodes {
        return Ok(());
    }
    all.insert("node".to_owned(), Value::Array(wanted));
    replace_file(path, (HEAD.to_owned() + &render(&all)).as_bytes())?;
    tracing::info!(peers = peers.len(), "updated the other nodes in joined.toml");
    Ok(())
}

#[cfg(test)]
mod tests {
    use ranch_config::Config;

    use super::*;

    fn peer(id: u32, port: u16) -> NodeRecord {
        let (name, addr) = (format!("node{id}"), format!("127.0.0.1:{port}"));
        NodeRecord { id, name, addr, zone: "z\"1".into(), ..NodeRecord::default() }
    }

    fn entries(peers: &[NodeRecord]) -> Vec<Value> {
        peers.iter().map(entry).collect()
    }

    #[test]
    fn updates_the_other_nodes_and_keeps_the_rest() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join(JOINED_FILE);
        let bind = Some("127.0.0.1:7000".to_owned());
        let own = NodeConfig { zone: "west".into(), bind, ..NodeConfig::local(7) };
        let settings = RanchSettings {
            name: "farm".into(),
            shards: 4,
            replicas: 3,
            heartbeat_ms: 50,
            election_min_ms: 150,
            election_max_ms: 300,
            allow_plaintext: false,
        };
        let joined = JoinedConfig { id: 7, settings, peers: vec![peer(1, 7_001), peer(2, 7_002)] };
        let first = joined.to_toml(&own, Some(Path::new("certs")));
        std::fs::write(&file, &first).unwrap();
        let read = || Config::parse(&std::fs::read_to_string(&file).unwrap()).unwrap();
        assert_eq!(read().tls.dir.as_deref(), Some(Path::new("certs")));
        assert_eq!(read().nodes[0], NodeConfig { id: 7, ..own });

        update(&file, 7, &entries(&joined.peers)).unwrap();
        assert_eq!(std::fs::read_to_string(&file).unwrap(), first, "nothing has changed");

        // Preserves the edits of users.
        std::fs::write(&file, first.replace("heartbeat_ms = 50", "heartbeat_ms = 60")).unwrap();
        update(&file, 7, &entries(&[peer(2, 7_009), peer(5, 7_005)])).unwrap();
        let config = read();
        assert_eq!(config.cluster.heartbeat_ms, 60);
        let listed = config.nodes.iter().map(|node| (node.id, node.addr.as_str()));
        let own_addr = config.nodes[0].addr.as_str();
        let wanted = [(7, own_addr), (2, "127.0.0.1:7009"), (5, "127.0.0.1:7005")];
        assert_eq!(listed.collect::<Vec<_>>(), wanted);
        assert_eq!(config.nodes[0].zone, "west");
    }

    #[test]
    fn leaves_an_invalid_file_alone() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join(JOINED_FILE);
        for text in ["[cluster\n", "", "[[node]]\nid = 3\n"] {
            std::fs::write(&file, text).unwrap();
            let error = update(&file, 7, &entries(&[peer(1, 7_001)])).unwrap_err().to_string();
            assert!(error.contains("joined.toml") && error.lines().count() == 1, "{error}");

            assert_eq!(std::fs::read_to_string(&file).unwrap(), text);
        }
    }
}

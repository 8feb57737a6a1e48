//! A ranch whose `ranch.toml` lists only some of its nodes at first.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use http::Method;
use ranch_chaos::ranch::ADMIN_KEY;
use ranch_chaos::wait::until;
use ranch_chaos::{Layout, Ranch, Response};
use serde_json::Value;

use crate::lifecycle::{LIMIT, TENANT};
use crate::support::{BINARY, wait_until_formed};

/// A ranch with more machines in its layout than it uses.
pub struct GrowingRanch {
    pub ranch: Ranch,
    /// Parts of `ranch.toml`: the text before the first machine, then one for each machine.
    parts: Vec<String>,
}

impl GrowingRanch {
    /// Starts a ranch of the first `nodes` machines of the layout, with one tenant. Returns it and
    /// the tenant's key.
    pub async fn launch(layout: &Layout, nodes: u32) -> (Self, String) {
        let mut growing = Self::prepare(layout);
        let key = growing.start(nodes).await;
        (growing, key)
    }

    /// Writes all files, but starts no process.
    pub fn prepare(layout: &Layout) -> Self {
        let ranch = Ranch::prepare(BINARY, layout).expect("a place for a ranch");
        let text = fs::read_to_string(ranch.config()).unwrap();
        let parts = text.split("\n[[node]]").map(str::to_owned).collect();
        Self { ranch, parts }
    }

    /// Starts a ranch of the first `nodes` machines and returns the key of its tenant.
    pub async fn start(&mut self, nodes: u32) -> String {
        self.list(nodes);
        for id in 1..=nodes {
            self.ranch.node(id).unwrap().start().unwrap();
        }
        self.ranch.router().start().unwrap();
        self.ranch.wait_ready().await.expect("a ranch starts");
        wait_until_formed(&self.ranch, nodes).await;
        self.ranch.add_tenant(TENANT).await.expect("a tenant can be added")
    }

    /// Lists the first `nodes` machines in `ranch.toml`.
    pub fn list(&self, nodes: u32) {
        let text = self.parts[..=nodes as usize].join("\n[[node]]");
        fs::write(self.ranch.config(), text).unwrap();
    }

    /// Lists machines up to `id` in `ranch.toml` and starts that one.
    pub fn add(&mut self, id: u32) {
        self.list(id);
        self.ranch.node(id).unwrap().start().unwrap();
    }

    /// Sends a POST request to the admin API.
    pub async fn post(&self, path: &str) -> Response {
        let mut admin = self.ranch.client(Some(ADMIN_KEY)).with_limit(LIMIT);
        let path = format!("/api/v2/admin/cluster/{path}");
        let json = [("accept", "application/json")];
        admin.send(Method::POST, &path, &json, "").await.expect("an answer")
    }

    /// The response of `GET admin/cluster`.
    pub async fn status(&self) -> Option<Value> {
        let mut admin = self.ranch.client(Some(ADMIN_KEY)).with_limit(Duration::from_secs(5));
        let answer = admin.get("/api/v2/admin/cluster").await.ok()?;
        serde_json::from_slice(&answer.body).ok()
    }

    /// Waits until [`GrowingRanch::status`] satisfies `condition`, and returns it.
    pub async fn wait(&self, what: &str, condition: impl Fn(&Value) -> bool) -> Value {
        let mut last = Value::Null;
        let probe = async || {
            last = self.status().await?;
            condition(&last).then(|| last.clone())
        };
        let found = until(what, LIMIT, probe).await;
        found.unwrap_or_else(|error| panic!("{error}; last seen: {last:#}"))
    }

    pub async fn wait_until_without_problems(&self) -> Value {
        let is_healthy = |status: &Value| status["problems"].as_array().is_some_and(Vec::is_empty);
        self.wait("no problem to be left", is_healthy).await
    }

    /// Asserts that replicas did not move unnecessarily: none returned to a node that it had left,
    /// and replicas stayed on the `new` nodes, except for one on each that may have moved to a node
    /// that joined a moment later.
    pub fn assert_moved_once(&self, new: &[u32], status: &Value) {
        for (id, load) in loads(status) {
            let place = self.ranch.node_config(id as u32).unwrap();
            let manifest = fs::read_to_string(place.data_dir.join("replicas.toml")).unwrap();
            let manifest: toml::Table = manifest.parse().unwrap();
            let shards = manifest["shard"].as_array().unwrap();
            let number = |shard: &toml::Value, field| {
                shard.get(field).and_then(toml::Value::as_integer).unwrap_or_default()
            };
            for shard in shards {
                let (replica, tombstone) = (number(shard, "replica"), number(shard, "gone"));
                // Replicas that are being deleted are still listed.
                assert!(
                    tombstone == 0 || replica == 0 || replica == tombstone,
                    "node {id}: {manifest}"
                );
            }
            if new.contains(&(id as u32)) {
                assert!(shards.len() <= load + 1, "node {id} had more than its share: {manifest}");
            }
        }
    }

    /// Waits until every shard has `count` voters on `nodes`, the meta group has its voters, and no
    /// replica moves.
    pub async fn wait_until_settled(&self, nodes: &[u32], count: usize) -> Value {
        self.wait(&format!("{count} replicas on {nodes:?}"), |status| {
            is_settled(status, nodes, count)
        })
        .await
    }
}

fn is_settled(status: &Value, nodes: &[u32], count: usize) -> bool {
    let ids = numbers(&status["nodes"], "id");
    let is_complete = |shard: &Value| {
        shard["voters"].as_array().is_some_and(|voters| voters.len() == count)
            && shard["replicas"].as_array().is_some_and(|replicas| replicas.len() == count)
            && shard["moving"].is_null()
            && !shard["leader"].is_null()
    };
    let loads = loads(status);
    let is_balanced = loads.values().max() <= loads.values().min().map(|load| load + 1).as_ref();
    let meta_voters = status["meta"]["voters"].as_array().map(Vec::len);
    ids == nodes
        && meta_voters == Some(nodes.len().min(5))
        && is_balanced
        && status["moves"].is_null()
        && shards(status).iter().all(is_complete)
}

/// Whether all nodes are up, and no replica is far behind.
pub fn has_caught_up(status: &Value) -> bool {
    status["nodes"].as_array().unwrap().iter().all(|node| node["state"] == "up")
        && shards(status).iter().all(|shard| shard["lag"].as_u64().is_some_and(|lag| lag < 64))
}

fn numbers(list: &Value, field: &str) -> Vec<u32> {
    let items = list.as_array().into_iter().flatten();
    items.filter_map(|item| item[field].as_u64()).map(|number| number as u32).collect()
}

pub fn shards(status: &Value) -> &[Value] {
    status["shards"].as_array().map_or(&[], Vec::as_slice)
}

/// Number of replicas on each node.
pub fn loads(status: &Value) -> BTreeMap<u64, usize> {
    let mut loads: BTreeMap<u64, usize> = BTreeMap::new();
    for node in status["nodes"].as_array().into_iter().flatten() {
        loads.insert(node["id"].as_u64().unwrap(), 0);
    }
    for replica in shards(status).iter().flat_map(|s| s["replicas"].as_array().unwrap()) {
        *loads.entry(replica.as_u64().unwrap()).or_default() += 1;
    }
    loads
}

/// Number of shards that each node leads.
pub fn leads(status: &Value) -> BTreeMap<u64, usize> {
    let mut leads: BTreeMap<u64, usize> = BTreeMap::new();
    for leader in shards(status).iter().filter_map(|shard| shard["leader"].as_u64()) {
        *leads.entry(leader).or_default() += 1;
    }
    leads
}

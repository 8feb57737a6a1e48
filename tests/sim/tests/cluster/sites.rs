//! A simulated ranch whose three nodes are at distant sites, and its clients.

use std::time::{Duration, Instant};

use http::Method;
use ranch_chaos::Client;
use ranch_config::Config;
use ranch_proto::NodeId;
use ranch_sim::cluster::{ADMIN_KEY, Host, Path, base_config, node_config};

use crate::ranch::{NODES, Ranch, wait_until};

/// Runs a test with `round_trip` between any two nodes, and the default timeouts. Node `n` is in
/// the zone `site{n}`, and has an embedded router. Clients are 1 ms away from every node.
pub fn simulate_sites(round_trip: Duration, test: impl AsyncFnOnce(&Ranch) + Send + 'static) {
    simulate_sites_with(round_trip, |_| {}, test);
}

pub fn simulate_sites_with(
    round_trip: Duration,
    tune: fn(&mut Config),
    test: impl AsyncFnOnce(&Ranch) + Send + 'static,
) {
    ranch_sim::script::run(async move |cluster| {
        let mut config = base_config();
        config.nodes = NODES.map(|node| node_config(node.0, true)).into();
        for node in &mut config.nodes {
            node.zone = format!("site{}", node.id);
        }
        let ranch = Ranch::new(cluster, config, tune);
        ranch.cluster.fix_latency();
        ranch.set_all_round_trips(round_trip);
        ranch.run(test).await;
    });
}

/// A client of the embedded router of a node.
pub fn client_at(node: NodeId, key: &str) -> Client {
    Client::new(Host::from(node).http_addr(), Some(key))
}

/// The time that `work` takes, as a multiple of `round_trip`, and its result.
pub async fn round_trips<T>(round_trip: Duration, work: impl Future<Output = T>) -> (f64, T) {
    let began = Instant::now();
    let result = work.await;
    (began.elapsed().div_duration_f64(round_trip), result)
}

impl Ranch {
    pub fn set_round_trip(&self, one: impl Into<Host>, other: NodeId, round_trip: Duration) {
        let (one, path) = (one.into(), Path { delay: round_trip / 2, ..Path::default() });
        self.cluster.set_path(one, other.into(), path);
        self.cluster.set_path(other.into(), one, path);
    }

    pub fn set_all_round_trips(&self, round_trip: Duration) {
        for one in self.nodes() {
            for other in self.nodes().into_iter().filter(|other| *other > one) {
                self.set_round_trip(one, other, round_trip);
            }
        }
    }

    /// Adds a key with which a tenant reads and writes. Returns it when all nodes accept it.
    pub async fn add_key(&self, tenant: &str) -> String {
        let target = format!("/api/v2/admin/tenants/{tenant}/keys");
        let mut admin = client_at(self.running()[0], ADMIN_KEY);
        let added = admin.send(Method::POST, &target, &[], r#"{"role":"rw"}"#).await.unwrap();
        let added = added.json();
        let key = added["api_key"].as_str().unwrap_or_else(|| panic!("{added}"));
        for node in self.running() {
            let mut client = client_at(node, key);
            let accepts = async || {
                let read = client.read("absent", "1.1.1/1.1.1/1.1.1").await;
                read.is_ok_and(|response| response.status == 404)
            };
            wait_until("the router accepts the key", accepts).await;
        }
        key.to_owned()
    }
}

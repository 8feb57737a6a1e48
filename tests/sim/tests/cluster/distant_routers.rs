//! The waits of routers follow the distance of the nodes.

use std::time::Duration;

use http::Method;
use ranch_proto::schema::{PutTenant, TenantRecord, meta_command::Action};
use ranch_sim::cluster::Host;
use serde_json::json;
use tokio::time::sleep;

use crate::ranch::{BRIEFLY, NODES, others_than};
use crate::sites::{client_at, round_trips, simulate_sites};
use crate::tenant::Tenant;

#[test]
fn an_idle_router_does_not_report_distant_nodes_as_down() {
    const ROUND_TRIP: Duration = Duration::from_millis(300);

    simulate_sites(ROUND_TRIP, async |ranch| {
        for node in NODES {
            ranch.set_round_trip(Host::Router(1), node, ROUND_TRIP);
        }
        let mut admin = ranch.start_router().await;
        sleep(BRIEFLY).await;
        let cluster = admin.get("/api/v2/admin/cluster").await.unwrap().json();
        let nodes = cluster["nodes"].as_array().unwrap();
        assert_eq!(nodes.iter().map(|node| &node["state"]).collect::<Vec<_>>(), ["up"; 3]);
    });
}

/// The router first asks the shard whether the quota has room for all commands.
#[test]
fn the_commands_of_a_batch_overlap_also_with_a_quota() {
    const ROUND_TRIP: Duration = Duration::from_millis(150);
    /// Enough for eight commands.
    const OPS: usize = 2_000;

    simulate_sites(ROUND_TRIP, async |ranch| {
        let (first, leader) = ranch.first_tenant().await;
        let id = Tenant::on(first.group, "limited").id;
        let (enabled, quota_bytes) = (true, Some(1 << 30));
        let tenant = TenantRecord { id: id.clone(), enabled, quota_bytes, ..Default::default() };
        let added = PutTenant { tenant: Some(tenant), ..PutTenant::default() };
        ranch.propose(Action::AddTenant(added)).await;
        let mut client = client_at(others_than(leader)[0], &ranch.add_key(&id).await);

        let write = |number| json!({ "op": "write", "c": format!("n{number}"), "text": "oats" });
        let batch = json!({ "atomic": false, "ops": (0..OPS).map(write).collect::<Vec<_>>() });
        let sent = client.send(Method::POST, "/api/v2/batch?p=notes", &[], batch.to_string());
        let (count, response) = round_trips(ROUND_TRIP, sent).await;
        let response = response.unwrap().json();
        let results = response["results"].as_array().unwrap();
        assert_eq!(results.iter().filter(|result| result["status"] == 200).count(), OPS);
        assert!(count < 12.0, "the batch took {count} round trips");
    });
}

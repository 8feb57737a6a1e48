//! Leaders move to their clients, and to the home zones of tenants.

use std::time::Duration;

use futures_util::future::join_all;
use http::Method;
use ranch_chaos::wait::until;
use ranch_chaos::{Client, Cluster as Status};
use ranch_platform::ticker;
use ranch_proto::{Directory, GroupId, NodeId};
use ranch_sim::cluster::{ADMIN_KEY, Host};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::ranch::{NODES, Ranch, others_than};
use crate::sites::{client_at, simulate_sites};
use crate::tenant::Tenant;

const ROUND_TRIP: Duration = Duration::from_millis(40);
/// The time in which a change of home zones takes effect.
const MINUTE: Duration = Duration::from_mins(1);

/// Writes once a second, for ever.
async fn keep_writing(mut client: Client) {
    let mut tick = ticker(Duration::from_secs(1));
    loop {
        tick.tick().await;
        let written = client.write("notes", "todo", "hay").await.unwrap();
        assert_eq!(written.status, 200, "{}", written.text());
    }
}

async fn leaders(ranch: &Ranch) -> Vec<NodeId> {
    join_all((1..=3).map(|group| ranch.wait_for_leader(&NODES, GroupId(group)))).await
}

/// The clients of the first two shards are at the leader of the other, one of them behind a
/// stand-alone router. Those of the third shard are everywhere.
#[test]
fn leaders_follow_their_clients_after_a_minute() {
    simulate_sites(ROUND_TRIP, async |ranch| {
        let (before, mut keys) = (leaders(ranch).await, Vec::new());
        for group in (1..=3).map(GroupId) {
            keys.push(ranch.add_key(&ranch.add_tenant("will", group, "x").await.id).await);
        }
        let router = Host::Router(1);
        for node in others_than(before[0]) {
            ranch.set_round_trip(router, node, ROUND_TRIP);
        }
        ranch.start_router().await;
        let behind_router = Client::new(router.http_addr(), Some(&keys[1]));
        let mut clients = vec![client_at(before[1], &keys[0]), behind_router];
        clients.extend(NODES.map(|node| client_at(node, &keys[2])));
        let watch = async {
            sleep(Duration::from_secs(45)).await;
            assert_eq!(leaders(ranch).await, before, "this could be a burst");
            sleep(Duration::from_secs(50)).await;
            assert_eq!(leaders(ranch).await[..2], [before[1], before[0]]);
        };
        tokio::select! {
            _ = join_all(clients.into_iter().map(keep_writing)) => unreachable!("writes never end"),
            () = watch => {}
        }

        let meta_leader = ranch.wait_for_leader(&NODES, GroupId::META).await;
        ranch.kill(meta_leader);
        ranch.wait_for_leader(&others_than(meta_leader), GroupId::META).await;
        ranch.start(meta_leader).await;
        sleep(Duration::from_secs(20)).await;
        assert_eq!(leaders(ranch).await[..2], [before[1], before[0]], "the choice is recorded");
        assert_eq!(ranch.directory(NODES[0]).loads.unwrap().near_clients.len(), 2);
    });
}

async fn administer(method: Method, path: &str, body: &Value) {
    let (mut admin, target) = (client_at(NODES[0], ADMIN_KEY), format!("/api/v2/admin/{path}"));
    let response = admin.send(method, &target, &[], body.to_string()).await.unwrap();
    assert!(response.status < 300, "{path}: {}", response.text());
}

/// Waits until each tenant is led from its node, and the status has nothing to say about that.
async fn wait_until_home(homes: &[(String, NodeId)]) {
    let mut admin = client_at(NODES[0], ADMIN_KEY);
    let are_home = async || {
        let status = Status::ask(&mut admin).await.ok()?;
        let are_led = homes.iter().all(|(id, node)| status.leader_of(id) == Some(node.0));
        (are_led && status.is_grown() && !status.fails("home_zone")).then_some(())
    };
    until("all tenants to be led from their home zones", MINUTE, are_home).await.unwrap();
}

/// The shard of each tenant, and the move that has brought it there.
fn tenures(directory: &Directory) -> Vec<(u32, u64)> {
    directory.tenants.values().map(|tenant| (tenant.shard, tenant.arrived)).collect()
}

#[test]
fn ten_tenants_on_three_shards_reach_three_home_zones() {
    simulate_sites(ROUND_TRIP, async |ranch| {
        let zone = |node: NodeId| format!("site{node}");
        let add = async |number: usize| {
            let (name, group) = (number.to_string(), GroupId(number as u32 / 3 + 1));
            (ranch.add_tenant(&name, group, &name).await.id, NODES[number % 3])
        };
        let mut homes = join_all((0..9).map(add)).await;
        for (id, node) in &homes {
            let body = json!({ "home_zone": zone(*node) });
            administer(Method::PATCH, &format!("tenants/{id}"), &body).await;
        }
        wait_until_home(&homes).await;

        let new = json!({ "tenant_id": "new", "home_zone": zone(NODES[1]) });
        administer(Method::POST, "tenants/add", &new).await;
        let settled = ranch.directory(NODES[0]);
        assert!(settled.is_at_home(&settled.tenants["new"]), "a new tenant need not move");
        homes.push(("new".to_owned(), NODES[1]));
        sleep(Duration::from_secs(5)).await;
        assert_eq!(tenures(&ranch.directory(NODES[0])), tenures(&settled));

        administer(Method::PATCH, "cluster", &json!({ "shards": 7 })).await;
        wait_until_home(&homes).await;
        let directory = ranch.directory(NODES[0]);
        assert!(directory.tenants.values().any(|tenant| tenant.shard > 3));
        for (number, (id, _)) in homes.into_iter().take(9).enumerate() {
            let tenant = Tenant { group: GroupId(directory.tenants[&id].shard), id };
            assert_eq!(ranch.read(&tenant).await, number.to_string());
        }
    });
}

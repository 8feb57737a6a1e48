//! R2, R16: when routers may use the directory of a node that has started, or that lags.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use http::Method;
use ranch_chaos::Client;
use ranch_net::link::RemoteShards;
use ranch_proto::directory::Freshness;
use ranch_proto::schema::{KeyRecord, Role, meta_command::Action, reply, request::Body::Members};
use ranch_proto::{Directory, GroupId, NodeId, Shards as _};
use ranch_sim::cluster::{ADMIN_KEY, Host, router_link_options};

use crate::ranch::{NODES, Ranch, others_than, request, simulate, wait_until};

fn is_current(directory: &Directory) -> bool {
    directory.freshness == Freshness::Current
}

async fn accepts_routers(ranch: &Ranch, node: NodeId) -> bool {
    let mut client = ranch.router_links().client(node).await.unwrap();
    let request = ranch.router_links().options().watch_request(0);
    client.watch(request).await.is_ok()
}

/// Adds a tenant, and starts a stopped node. The node learns the epoch of the meta group's leader,
/// but receives no entries.
async fn start_behind(ranch: &Ranch, node: NodeId, missed_tenant: &str) -> Instant {
    ranch.add_record(missed_tenant, None).await;
    ranch.exclude(node, GroupId::META);
    let started = Instant::now();
    ranch.start(node).await;
    wait_until("the node has started", async || !ranch.node_status(node).await.starting).await;
    started
}

/// Routers and starting nodes catch up with this epoch.
#[test]
fn a_new_meta_leader_reports_an_epoch_with_all_acknowledged_changes() {
    simulate(async |ranch| {
        let leader = ranch.wait_for_leader(&NODES, GroupId::META).await;
        for node in others_than(leader) {
            ranch.cluster.set_apply_delay(node.into(), Duration::from_millis(1_400));
        }
        ranch.add_record("acknowledged", None).await;
        let acknowledged = ranch.directory(leader).epoch;
        ranch.kill(leader);
        let next = ranch.wait_for_leader(&others_than(leader), GroupId::META).await;
        let reported = async || match ranch.ask(next, request(GroupId::META, Members(true))).await {
            Ok(reply::Body::Members(members)) => {
                assert!(members.epoch >= acknowledged, "it reported an old epoch");
                true
            }
            _ => false,
        };
        wait_until("it reports its epoch", reported).await;
    });
}

#[test]
fn routers_get_no_directory_that_lacks_changes_from_before_the_start() {
    simulate(async |ranch| {
        let node = NODES[2];
        for (tenant, loses_disk) in [("after-restart", false), ("after-lost-disk", true)] {
            ranch.kill(node);
            if loses_disk {
                ranch.cluster.wipe(node.into());
            }
            let started = start_behind(ranch, node, tenant).await;
            let is_offered =
                ranch.directory(node).is_usable() || accepts_routers(ranch, node).await;
            // A node with data falls back to its stored directory after this time.
            let may_fall_back = !loses_disk && started.elapsed() >= Duration::from_secs(3);
            assert!(!is_offered || may_fall_back, "{tenant}");
            ranch.cluster.heal();
            let directory = ranch.wait_for_directory(node, tenant, is_current).await;
            assert!(directory.tenants.contains_key(tenant), "{tenant}");
            assert!(accepts_routers(ranch, node).await, "{tenant}");
            ranch.wait_until_converged().await;
        }
    });
}

#[test]
fn without_a_meta_majority_routers_get_the_stored_directory_as_unconfirmed() {
    simulate(async |ranch| {
        // Saves the commit index of the entries before it.
        let (tenant, _) = ranch.first_tenant().await;
        for node in NODES {
            ranch.kill(node);
        }
        ranch.start(NODES[0]).await;
        let first = [(NODES[0], ranch.config.nodes[0].addr.clone())];
        let router = RemoteShards::start(&first, router_link_options());
        wait_until("a directory arrives", async || router.directory().read().is_usable()).await;
        assert_eq!(router.directory().read().freshness, Freshness::Unconfirmed);
        assert_eq!(ranch.directory(NODES[0]).freshness, Freshness::Unconfirmed);
        ranch.start(NODES[1]).await;
        wait_until("it is confirmed", async || is_current(&router.directory().read())).await;
        assert!(router.directory().read().tenants.contains_key(&tenant.id));
    });
}

#[test]
fn a_node_that_cannot_catch_up_offers_its_stored_directory_as_unconfirmed() {
    simulate(async |ranch| {
        let node = NODES[2];
        ranch.first_tenant().await;
        ranch.kill(node);
        start_behind(ranch, node, "ann").await;
        ranch.isolate(node);
        let directory = ranch.wait_for_directory(node, "a fallback", Directory::is_usable).await;
        assert_eq!(directory.freshness, Freshness::Unconfirmed);
        ranch.cluster.heal();
        let directory = ranch.wait_for_directory(node, "the changes", is_current).await;
        assert!(directory.tenants.contains_key("ann"));
    });
}

/// Starts a router that gets its directory from a follower, which then misses all changes.
async fn start_lagging_router(ranch: &Ranch) -> Client {
    let followed = others_than(ranch.wait_for_leader(&NODES, GroupId::META).await)[0];
    for node in others_than(followed) {
        ranch.cluster.cut(Host::Router(1), node.into());
    }
    let admin = ranch.start_router().await;
    ranch.cluster.heal();
    ranch.exclude(followed, GroupId::META);
    admin
}

#[test]
fn a_router_that_lags_does_not_deny_the_changes_of_another_router() {
    simulate(async |ranch| {
        let (purged, _) = ranch.first_tenant().await;
        let mut admin = start_lagging_router(ranch).await;
        ranch.add_record("ann", None).await;
        ranch.propose(Action::PurgeTenant(purged.id.clone())).await;
        let requests = [
            (Method::POST, "admin/tenants/ann/keys", r#"{"role":"rw"}"#.to_owned(), 201),
            (Method::GET, "phexts?tenant=ann", String::new(), 200),
            (Method::POST, "admin/tenants/add", format!(r#"{{"tenant_id":"{}"}}"#, purged.id), 201),
        ];
        for is_lagging in [true, false] {
            for (method, path, body, status) in requests.clone() {
                let sent = admin.send(method, &format!("/api/v2/{path}"), &[], body).await.unwrap();
                assert_eq!(sent.status, if is_lagging { 503 } else { status }, "{}", sent.text());
            }
            ranch.cluster.heal();
            ranch.wait_until_converged().await;
        }
    });
}

#[test]
fn a_router_that_lags_does_not_deny_a_tenant_that_it_has_added() {
    simulate(async |ranch| {
        let mut admin = start_lagging_router(ranch).await;
        let body = r#"{"tenant_id":"ann"}"#;
        let added = admin.send(Method::POST, "/api/v2/admin/tenants/add", &[], body).await.unwrap();
        assert_eq!(added.status, 201, "{}", added.text());
        let mut status =
            async |id| admin.get(&format!("/api/v2/admin/tenants/{id}")).await.unwrap().status;
        assert_eq!(status("ann").await, 503);
        ranch.cluster.heal();
        wait_until("the router knows the tenant", async || status("ann").await == 200).await;
        assert_eq!(status("bob").await, 404);
    });
}

#[test]
fn a_router_that_lags_shows_no_purged_tenant_but_reports_the_status() {
    simulate(async |ranch| {
        let (purged, _) = ranch.first_tenant().await;
        start_lagging_router(ranch).await;
        ranch.propose(Action::PurgeTenant(purged.id.clone())).await;
        let get = async |path: &str| {
            let mut admin = Client::new(Host::Router(1).http_addr(), Some(ADMIN_KEY));
            admin.get(&format!("/api/v2/{path}")).await.unwrap()
        };
        let lists = [
            "tenants",
            "usage",
            "restore",
            "backup",
            "backup/records",
            "keys",
            "cluster?current=true",
        ];
        let lists = lists.map(|path| (format!("admin/{path}"), 200));
        let details = ["", "/keys", "/stats", "/move", "/archive"];
        let details = details.map(|path| (format!("admin/tenants/{}{path}", purged.id), 404));
        let fails = async |(path, _): &(String, u16)| {
            assert_eq!(get(path).await.status, 503, "{path}");
        };
        join_all(lists.iter().chain(&details).map(fails)).await;
        for path in ["admin/cluster", "admin/overview", "admin/load", "metrics"] {
            assert_eq!(get(path).await.status, 200, "{path}");
        }
        ranch.cluster.heal();
        ranch.wait_for_directory(NODES[0], "the purge", |it| it.tenants.is_empty()).await;
        ranch.wait_until_converged().await;
        for (path, status) in lists.iter().chain(&details) {
            let response = get(path).await;
            assert_eq!(response.status, *status, "{path}: {}", response.text());
            assert!(*status == 404 || !response.text().contains(&purged.id), "{path}");
        }
    });
}

#[test]
fn a_router_that_lags_revokes_a_key_that_it_does_not_know() {
    simulate(async |ranch| {
        let mut admin = start_lagging_router(ranch).await;
        ranch.add_record("ann", None).await;
        let mut key = KeyRecord { hash: vec![7; 32].into(), ..KeyRecord::default() };
        (key.tenant, key.key_id) = ("ann".to_owned(), "k-07070707".to_owned());
        key.set_role(Role::ReadWrite);
        ranch.propose(Action::AddKey(key)).await;
        let path = "/api/v2/admin/tenants/ann/keys/k-07070707";
        let revoked = admin.call(Method::DELETE, path).await.unwrap();
        assert_eq!(revoked.status, 200, "{}", revoked.text());
    });
}

//! R16: revocations take effect promptly, even on a node that has not applied them.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use http::Method;
use ranch_chaos::Client;
use ranch_proto::directory::Freshness;
use ranch_proto::schema::{
    KeyRecord, PatchTenant, RemoveKey, Role, meta_command::Action, patch_tenant::Field,
    request::Body,
};
use ranch_proto::{Directory, GroupId, NodeId};
use ranch_sim::cluster::{ADMIN_KEY, Host};
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::ranch::{
    NODES, ROUTERS, Ranch, create, embed_routers, others_than, simulate_with, wait_until,
};

/// The time within which a revocation must take effect.
const PROMISED: Duration = Duration::from_secs(1);
const CERTIFICATE: [u8; 16] = [7; 16];
/// Each key with its tenant. A key is also its own name.
const KEYS: [(&str, &str); 5] = [
    ("valid", "ann"),
    ("revoked", "ann"),
    ("of-disabled", "bob"),
    ("of-purged", "cy"),
    ("revoked-admin", ""),
];
const ENDED: [&str; 4] = ["revoked", "of-disabled", "of-purged", "revoked-admin"];

/// Runs a test with [`KEYS`], in a ranch whose nodes have embedded routers.
fn simulate_with_keys(test: impl AsyncFnOnce(&Ranch) + Send + 'static) {
    simulate_with(embed_routers, async |ranch| {
        for tenant in ["ann", "bob", "cy"] {
            ranch.add_record(tenant, None).await;
        }
        for (key, tenant) in KEYS {
            let hash = ranch.directory(NODES[0]).hash_key(key).unwrap().0.to_vec().into();
            let role = if tenant.is_empty() { Role::Admin } else { Role::ReadWrite }.into();
            let (key_id, tenant) = (key.to_owned(), tenant.to_owned());
            let record = KeyRecord { hash, key_id, tenant, role, ..KeyRecord::default() };
            ranch.propose(Action::AddKey(record)).await;
        }
        ranch.wait_until_converged().await;
        test(ranch).await;
    });
}

fn revocation(tenant: &str, key_id: &str) -> Action {
    Action::RemoveKey(RemoveKey { tenant: tenant.into(), key_id: key_id.into(), forget: false })
}

/// The commands that end the keys [`ENDED`] and a certificate.
fn endings() -> [Action; 5] {
    let disable =
        PatchTenant { id: "bob".into(), fields: vec![Field::Enabled.into()], values: None };
    [
        revocation("ann", "revoked"),
        revocation("", "revoked-admin"),
        Action::PatchTenant(disable),
        Action::PurgeTenant("cy".into()),
        Action::RevokeCertificate(Bytes::from_static(&CERTIFICATE)),
    ]
}

async fn end_credentials(ranch: &Ranch) {
    for action in endings() {
        Box::pin(ranch.propose(action)).await;
    }
}

/// Ends the credentials, and returns a follower that has the entries but does not apply them.
async fn end_credentials_unapplied(ranch: &Ranch) -> NodeId {
    let leader = ranch.wait_for_leader(&NODES, GroupId::META).await;
    let follower = others_than(leader)[0];
    ranch.cluster.set_apply_delay(follower.into(), Duration::from_hours(1));
    end_credentials(ranch).await;
    let last = ranch.status(leader, GroupId::META).await.last_index;
    let has_all = async || ranch.status(follower, GroupId::META).await.last_index >= last;
    wait_until("the follower has the entries", has_all).await;
    follower
}

/// The status of a request that needs no shard.
async fn status(router: Host, key: &str) -> u16 {
    let is_admin = key == ADMIN_KEY || KEYS.contains(&(key, ""));
    let path = if is_admin { "/api/v2/admin/cluster" } else { "/api/v2/identity" };
    Client::new(router.http_addr(), Some(key)).get(path).await.map_or(0, |it| it.status)
}

/// Waits until a router accepts the valid keys, and checks that it accepts no other.
async fn assert_only_valid_keys_work(router: Host) {
    wait_until("a valid key works", async || status(router, "valid").await == 200).await;
    for key in ENDED {
        let status = status(router, key).await;
        assert!(matches!(status, 401 | 403 | 503), "{router} answers the key {key} with {status}");
    }
    assert_eq!(status(router, ADMIN_KEY).await, 200);
}

#[test]
fn a_revocation_in_the_log_holds_after_a_power_cut() {
    simulate_with_keys(async |ranch| {
        let node = ranch.wait_for_leader(&NODES, GroupId::META).await;
        // After the power cut, the node cannot tell these entries from committed ones.
        ranch.append_uncommitted(node, endings()).await;
        for node in NODES {
            ranch.cluster.power_off(node.into());
        }
        ranch.start(node).await;
        let directory = ranch.wait_for_directory(node, "a fallback", Directory::is_usable).await;
        assert_eq!(directory.freshness, Freshness::Unconfirmed);
        assert!(directory.find_key("revoked").is_some(), "it is not applied");
        ranch.start_router().await;
        for router in [node.into(), Host::Router(1)] {
            assert_only_valid_keys_work(router).await;
        }
        assert!(directory.suspensions.has_certificate(&CERTIFICATE));
    });
}

#[test]
fn a_revocation_holds_on_a_node_that_cannot_apply_it() {
    simulate_with_keys(async |ranch| {
        ranch.start_router().await;
        let follower = end_credentials_unapplied(ranch).await;
        for node in others_than(follower) {
            ranch.kill(node);
        }
        sleep(PROMISED).await;
        assert!(ranch.directory(follower).find_key("revoked").is_some(), "it is not applied");
        for router in [follower.into(), Host::Router(1)] {
            assert_only_valid_keys_work(router).await;
        }
    });
}

#[test]
fn a_revocation_holds_on_a_node_that_only_its_peers_can_tell() {
    simulate_with_keys(async |ranch| {
        let behind = others_than(ranch.wait_for_leader(&NODES, GroupId::META).await)[0];
        ranch.kill(behind);
        end_credentials(ranch).await;
        // The meta group has no leader from now on, although its nodes reach each other.
        ranch.lose_meta_leader();
        ranch.start(behind).await;
        assert_only_valid_keys_work(behind.into()).await;
        assert!(ranch.directory(behind).find_key("revoked").is_some(), "it is not applied");
    });
}

/// After a partition or a pause, a router's requests can overtake the changes that it has missed.
#[test]
fn leaders_refuse_a_key_whose_revocation_the_router_has_missed() {
    simulate_with_keys(async |ranch| {
        let shard = GroupId(ranch.directory(NODES[0]).tenants["ann"].shard);
        let mut followers = NODES.to_vec();
        for group in [GroupId::META, shard] {
            let leader = ranch.wait_for_leader(&NODES, group).await;
            followers.retain(|node| *node != leader);
        }
        let behind = Host::from(followers[0]);
        ranch.cluster.lose_requests(move |from, to, request| {
            let is_news = matches!(request.body, Some(Body::Append(_) | Body::Gossip(_)));
            is_news && [from, to].contains(&behind)
        });
        let watch = |(key, query): (&str, &str)| {
            let mut client = Client::new(behind.http_addr(), Some(key)).with_limit(PROMISED * 30);
            let target = format!("/api/v2/watch?{query}");
            tokio::spawn(async move { client.get(&target).await })
        };
        let watches = [("valid", "wait=20"), ("revoked", "wait=20"), ("revoked", "")].map(watch);
        sleep(PROMISED / 2).await;
        end_credentials(ranch).await;
        sleep(PROMISED).await;
        assert_eq!(status(behind, "revoked").await, 200, "the router has learned of it");
        let send = async |(key, method, path): (&str, Method, &str)| {
            let mut client = Client::new(behind.http_addr(), Some(key));
            let response = client.send(method, &format!("/api/v2/{path}"), &[], "{}").await;
            response.unwrap().status
        };
        assert!(send(("valid", Method::PUT, "write/note")).await < 300);
        // A stream that stays open has no response.
        let seen = join_all(watches).await.into_iter().map(|it| it.unwrap().ok());
        let seen: Vec<_> = seen.map(|it| Some(it?.text().contains("\"note\""))).collect();
        let expected = [true, false, false].map(Some);
        assert_eq!(seen, expected, "a watch outlives its key, or needs the meta group");
        let requests = [
            ("of-disabled", Method::GET, "read/note"),
            (ADMIN_KEY, Method::PUT, "write/note?tenant=bob"),
            ("revoked", Method::GET, "read/note"),
            ("revoked", Method::PUT, "write/note"),
            ("revoked-admin", Method::PUT, "write/note?tenant=ann"),
        ];
        assert_eq!(join_all(requests.map(send)).await, [503; 5], "a revoked key works");
        let forget = RemoveKey { tenant: "ann".into(), key_id: "valid".into(), forget: true };
        ranch.propose(Action::RemoveKey(forget)).await;
        sleep(PROMISED).await;
        assert_eq!(send(("valid", Method::GET, "read/note")).await, 503, "it has no record");
        let (added, ()) =
            tokio::join!(send(("revoked-admin", Method::POST, "admin/keys")), async {
                sleep(PROMISED).await;
                ranch.cluster.heal();
            });
        assert_eq!(added, 503, "a revoked key has created another");
    });
}

/// A router that catches up also passes through changes that were undone before a request began.
#[test]
fn a_running_request_hears_of_a_disabled_tenant_only_from_a_current_directory() {
    simulate_with_keys(async |ranch| {
        let router = Host::from(others_than(ranch.wait_for_leader(&NODES, GroupId::META).await)[0]);
        ranch.cluster.lose_requests(move |from, _, request| {
            from == router && matches!(request.body, Some(Body::Members(_)))
        });
        let mut client = Client::new(router.http_addr(), Some("of-disabled"));
        let (polled, ()) = tokio::join!(client.get("/api/v2/watch?wait=20"), async {
            sleep(PROMISED).await;
            end_credentials(ranch).await;
        });
        assert_eq!(polled.unwrap().status, 503);
    });
}

#[test]
fn a_key_works_again_if_its_revocation_is_never_committed() {
    simulate_with_keys(async |ranch| {
        let leader = ranch.wait_for_leader(&NODES, GroupId::META).await;
        ranch.cluster.cut(Host::Router(1), others_than(leader)[0].into());
        ranch.cluster.cut(Host::Router(1), others_than(leader)[1].into());
        ranch.start_router().await;
        ranch.append_uncommitted(leader, [revocation("ann", "revoked")]).await;
        let routers = [leader.into(), Host::Router(1)];
        for router in routers {
            assert_eq!(
                [status(router, "revoked").await, status(router, "valid").await],
                [503, 200]
            );
        }
        ranch.wait_for_leader(&others_than(leader), GroupId::META).await;
        ranch.cluster.heal();
        for router in routers {
            wait_until("the key works", async || status(router, "revoked").await == 200).await;
        }
    });
}

#[test]
fn every_router_learns_of_new_and_revoked_keys_within_a_second() {
    simulate_with_keys(async |ranch| {
        let mut admin = ranch.start_router().await;
        let wait_for = async |key: &str, expected: u16| {
            for router in ROUTERS {
                wait_until("the status changes", async || status(router, key).await == expected)
                    .await;
            }
        };
        for _ in 0..3 {
            let created = create(&mut admin, "tenants/ann/keys", json!({})).await;
            let [key, id] = ["api_key", "key_id"].map(|name| created[name].as_str().unwrap());
            timeout(PROMISED, wait_for(key, 200)).await.expect("the new key works");
            let path = format!("/api/v2/admin/tenants/ann/keys/{id}");
            assert_eq!(admin.call(Method::DELETE, &path).await.unwrap().status, 200);
            timeout(PROMISED, wait_for(key, 401)).await.expect("the key is refused");
        }
    });
}

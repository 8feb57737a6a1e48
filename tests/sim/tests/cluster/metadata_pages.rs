//! R16, R21: the directory travels in pages, and a copy that cannot be kept current accepts no key.

use std::time::Duration;

use futures_util::future::join_all;
use ranch_chaos::Client;
use ranch_proto::GroupId;
use ranch_proto::limit::Limit;
use ranch_proto::schema::{
    KeyRecord, PutTenant, RemoveKey, Role, TenantRecord, meta_command::Action,
};
use ranch_sim::cluster::{Host, base_config, node_config};
use tokio::time::{Instant, sleep};

use crate::ranch::{NODES, Ranch, embed_routers, others_than, wait_until};

const ROUTER: Host = Host::Router(1);
/// At this rate in bytes per second, the directory takes about ten seconds.
const SLOW: u64 = 10_000;
const QUEUE: Duration = Duration::from_millis(200);

/// Runs a test with a directory of 100 kB, and nodes that remember only four changes.
fn simulate_with_many_keys(test: impl AsyncFnOnce(&Ranch) + Send + 'static) {
    ranch_sim::script::run(async move |cluster| {
        cluster.set_limit(Limit::PageBytes, 1_000);
        cluster.set_limit(Limit::DirectoryChanges, 4);
        let mut config = base_config();
        config.nodes = NODES.map(|node| node_config(node.0, true)).into();
        let with_keys = async |ranch: &Ranch| {
            join_all((0..40).map(|number| add_tenant(ranch, number))).await;
            ranch.wait_until_converged().await;
            test(ranch).await;
        };
        Ranch::new(cluster, config, embed_routers).run(with_keys).await;
    });
}

/// Adds the tenant `tN`, with the keys `tN-0` to `tN-19`.
async fn add_tenant(ranch: &Ranch, number: u32) {
    let (id, directory) = (format!("t{number}"), ranch.directory(ranch.running()[0]));
    let key = |name: String| KeyRecord {
        hash: directory.hash_key(&name).unwrap().0.to_vec().into(),
        label: "a label that takes some room in the directory, as a scope would do".into(),
        key_id: name,
        tenant: id.clone(),
        role: Role::ReadWrite.into(),
        ..KeyRecord::default()
    };
    let keys = (0..20).map(|at| key(format!("{id}-{at}"))).collect();
    let tenant = Some(TenantRecord { id, enabled: true, ..TenantRecord::default() });
    ranch.propose(Action::AddTenant(PutTenant { tenant, keys, ..PutTenant::default() })).await;
}

/// Revokes the keys `t9-0` to `t9-5`, which the last pages have. Nodes forget the first changes.
async fn revoke_keys(ranch: &Ranch) {
    for at in 0..6 {
        let remove = RemoveKey { tenant: "t9".into(), key_id: format!("t9-{at}"), forget: false };
        ranch.propose(Action::RemoveKey(remove)).await;
    }
}

pub async fn status(router: Host, key: &str) -> u16 {
    let mut client = Client::new(router.http_addr(), Some(key));
    client.get("/api/v2/identity").await.map_or(0, |it| it.status)
}

async fn assert_fails_closed(router: Host, reason: &str) {
    let statuses = join_all(["t9-0", "t9-19"].map(|key| status(router, key))).await;
    assert_eq!(statuses, [503, 503], "an outdated router has decided about keys");
    let ready = Client::new(router.http_addr(), None).get("/health/ready").await.unwrap();
    assert!(ready.status == 503 && ready.text().contains(reason), "{}", ready.text());
}

async fn wait_until_served(router: Host) {
    wait_until("a valid key works", async || status(router, "t9-19").await == 200).await;
}

fn cut_router(ranch: &Ranch) {
    for node in NODES {
        ranch.cluster.cut(node.into(), ROUTER);
        ranch.cluster.reset_connections(ROUTER, node.into());
    }
}

#[test]
fn a_router_starts_on_a_slow_link_whose_connections_keep_breaking() {
    simulate_with_many_keys(async |ranch| {
        ranch.cluster.throttle(ROUTER, SLOW, QUEUE);
        ranch.cluster.start(ROUTER, ranch.config.clone());
        let mut resets = 0;
        while status(ROUTER, "t9-19").await != 200 {
            assert!(resets < 30, "the copy does not continue where it was");
            sleep(Duration::from_secs(1)).await;
            add_tenant(ranch, 100 + resets).await;
            for node in NODES {
                ranch.cluster.reset_connections(ROUTER, node.into());
            }
            resets += 1;
        }
        assert!(resets >= 3, "the link is too fast");
        // The copy had passed this tenant when it was added.
        assert_eq!(status(ROUTER, &format!("t{}-0", 100 + resets - 2)).await, 200);
    });
}

#[test]
fn a_router_that_is_far_behind_accepts_no_key_until_it_has_caught_up() {
    simulate_with_many_keys(async |ranch| {
        ranch.start_router().await;
        cut_router(ranch);
        sleep(Duration::from_secs(1)).await;
        revoke_keys(ranch).await;
        ranch.cluster.heal();
        ranch.cluster.throttle(ROUTER, SLOW, QUEUE);
        sleep(Duration::from_secs(2)).await;
        assert_fails_closed(ROUTER, "is still sending a new copy").await;
        ranch.cluster.heal();
        wait_until_served(ROUTER).await;
        assert_eq!(status(ROUTER, "t9-0").await, 401);
    });
}

#[test]
fn a_node_that_is_as_far_behind_does_not_reopen_a_router() {
    simulate_with_many_keys(async |ranch| {
        ranch.start_router().await;
        let behind = others_than(ranch.wait_for_leader(&NODES, GroupId::META).await)[0];
        let separate = |host: Host, node: Host| {
            ranch.cluster.cut(host, node);
            ranch.cluster.cut(node, host);
            ranch.cluster.reset_connections(host, node);
        };
        let keep_behind = || {
            for node in others_than(behind) {
                separate(behind.into(), node.into());
            }
        };
        cut_router(ranch);
        keep_behind();
        sleep(Duration::from_secs(5)).await;
        revoke_keys(ranch).await;
        ranch.cluster.heal();
        keep_behind();
        separate(ROUTER, behind.into());
        ranch.cluster.throttle(ROUTER, SLOW, QUEUE);
        sleep(Duration::from_secs(5)).await;
        assert_fails_closed(ROUTER, "is still sending a new copy").await;
        ranch.cluster.heal();
        keep_behind();
        for node in others_than(behind) {
            separate(ROUTER, node.into());
        }
        sleep(Duration::from_secs(15)).await;
        assert_fails_closed(ROUTER, "lacks the current cluster metadata").await;
        ranch.cluster.heal();
        wait_until_served(ROUTER).await;
        assert_eq!(status(ROUTER, "t9-0").await, 401);
    });
}

#[test]
fn a_router_accepts_no_key_while_a_backlog_of_changes_arrives() {
    simulate_with_many_keys(async |ranch| {
        ranch.start_router().await;
        // Now the nodes remember enough changes.
        ranch.cluster.set_limit(Limit::DirectoryChanges, 1_000);
        for node in NODES {
            ranch.restart(node).await;
            ranch.wait_until_converged().await;
        }
        wait_until_served(ROUTER).await;
        cut_router(ranch);
        sleep(Duration::from_secs(1)).await;
        join_all((100..140).map(|number| add_tenant(ranch, number))).await;
        revoke_keys(ranch).await;
        ranch.cluster.heal();
        ranch.cluster.throttle(ROUTER, SLOW, QUEUE);
        sleep(Duration::from_secs(4)).await;
        assert_fails_closed(ROUTER, "is still sending missed changes").await;
        wait_until_served(ROUTER).await;
        assert_eq!(status(ROUTER, "t9-0").await, 401);
    });
}

#[test]
fn a_router_whose_links_work_but_whose_watch_fails_accepts_no_key() {
    simulate_with_many_keys(async |ranch| {
        let leader = ranch.wait_for_leader(&NODES, GroupId::META).await;
        let [followed, other] = others_than(leader)[..] else { unreachable!() };
        for node in [leader, other] {
            ranch.cluster.cut(ROUTER, node.into());
        }
        let mut admin = ranch.start_router().await;
        ranch.cluster.heal();
        for _ in 0..3 {
            assert_eq!(admin.get("/api/v2/admin/tenants?limit=1").await.unwrap().status, 200);
        }
        // As behind a firewall whose table is full: the links stay, but no new stream opens.
        for node in NODES {
            ranch.cluster.hold_new_connections(ROUTER, node.into(), Duration::from_secs(30));
        }
        ranch.kill(followed);
        revoke_keys(ranch).await;
        sleep(Duration::from_secs(12)).await;
        assert_fails_closed(ROUTER, "lacks the current cluster metadata: node").await;
        sleep(Duration::from_secs(15)).await;
        wait_until_served(ROUTER).await;
        assert_eq!(status(ROUTER, "t9-0").await, 401);
    });
}

#[test]
fn tenants_are_served_while_the_meta_group_has_no_leader() {
    simulate_with_many_keys(async |ranch| {
        let leader = ranch.wait_for_leader(&NODES, GroupId::META).await;
        ranch.start_router().await;
        ranch.lose_meta_leader();
        ranch.kill(leader);
        let end = Instant::now() + Duration::from_secs(30);
        while Instant::now() < end {
            for router in [ROUTER, others_than(leader)[0].into()] {
                assert_eq!(status(router, "t9-19").await, 200, "{router}");
            }
            sleep(Duration::from_millis(250)).await;
        }
        assert!(!ranch.cluster.log_counts().keys().any(|it| it.contains("accepts no key")));
        ranch.cluster.kill(ROUTER);
        ranch.start_router().await;
        assert_eq!(status(ROUTER, "t9-19").await, 200);
    });
}

#[test]
fn a_lagging_node_accepts_no_key_until_a_peer_has_told_its_revocations() {
    simulate_with_many_keys(async |ranch| {
        let behind = others_than(ranch.wait_for_leader(&NODES, GroupId::META).await)[0];
        ranch.isolate(behind);
        for node in others_than(behind) {
            ranch.cluster.reset_connections(behind.into(), node.into());
        }
        revoke_keys(ranch).await;
        sleep(Duration::from_secs(5)).await;
        ranch.cluster.heal();
        ranch.exclude(behind, GroupId::META);
        ranch.cluster.throttle(behind.into(), 2 * SLOW, QUEUE);
        let is_outdated = async || ranch.directory(behind).outdated.is_some();
        wait_until("the node knows that it is outdated", is_outdated).await;
        assert_fails_closed(behind.into(), "is still sending its revocations").await;
        wait_until_served(behind.into()).await;
        assert_eq!(status(behind.into(), "t9-0").await, 503, "the key is suspended");
        assert!(ranch.directory(behind).find_key("t9-0").is_some(), "it is not applied");
    });
}

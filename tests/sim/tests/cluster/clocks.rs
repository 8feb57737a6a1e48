//! R27: a wrong clock lets nobody in, ends no key, and is reported. R17: a late reading of a clock
//! does not delay an expiry.

use std::time::{Duration, Instant};

use ranch_net::link::{Lane, clock_us};
use ranch_platform::host;
use ranch_proto::schema::{
    Gossip, KeyRecord, Request, Role, meta_command::Action, reply, request::Body,
};
use ranch_proto::{GroupId, NodeId};
use ranch_sim::cluster::{Host, node_config};
use tokio::time::sleep;

use crate::metadata_pages::status;
use crate::ranch::{
    BRIEFLY, NODES, Ranch, embed_routers, findings, others_than, simulate, simulate_with,
    wait_until,
};

const DAY_MS: i64 = 86_400_000;

/// Adds a key that expires in two seconds, and one that lasts a day. Waits for the first to expire.
async fn add_keys(ranch: &Ranch) {
    ranch.add_record("ann", None).await;
    for (key, life_ms) in [("expired", 2_000), ("valid", DAY_MS.unsigned_abs())] {
        ranch
            .propose(Action::AddKey(KeyRecord {
                hash: ranch.directory(NODES[0]).hash_key(key).unwrap().0.to_vec().into(),
                key_id: key.into(),
                tenant: "ann".into(),
                role: Role::ReadWrite.into(),
                expires_ms: Some(host::unix_time().as_millis() as u64 + life_ms),
                ..KeyRecord::default()
            }))
            .await;
    }
    sleep(Duration::from_secs(3)).await;
}

async fn assert_keys_are_judged_rightly(router: Host) {
    wait_until("the valid key works", async || status(router, "valid").await == 200).await;
    assert_eq!(status(router, "expired").await, 401, "an expired key works at {router}");
}

#[test]
fn a_leader_and_a_router_with_wrong_clocks_use_the_time_of_the_majority() {
    simulate_with(embed_routers, async |ranch| {
        let mut admin = ranch.start_router().await;
        add_keys(ranch).await;
        let (tenant, _) = ranch.first_tenant().await;
        for (days, words) in [(-2, "behind"), (730, "ahead of")] {
            let node = ranch.wait_for_leader(&NODES, tenant.group).await;
            let hosts = [node.into(), Host::Router(1)];
            for host in hosts {
                ranch.cluster.set_clock_offset(host, days * DAY_MS);
            }
            ranch.call(tenant.append("more;")).await;
            let stamp_ms = ranch.status(node, tenant.group).await.last_write_ms;
            let error_ms = stamp_ms.abs_diff(host::unix_time().as_millis() as u64);
            assert!(error_ms < 2_000, "the leader has used its own clock");
            ranch.restart(node).await;
            for router in hosts {
                assert_keys_are_judged_rightly(router).await;
            }
            let name = format!("the clock of node {node} ");
            let is_right = |it: &String| it.starts_with(&name) && it.contains(words);
            let mut found = async || findings(&mut admin, "clock_wrong").await;
            wait_until("a report", async || matches!(&found().await[..], [it] if is_right(it)))
                .await;
            for host in hosts {
                ranch.cluster.set_clock_offset(host, 0);
            }
            wait_until("no report", async || found().await.is_empty()).await;
        }
    });
}

#[test]
fn a_single_server_that_boots_in_1970_continues_from_its_last_write() {
    let single = |config: &mut ranch_config::Config| {
        (config.nodes, config.cluster.replicas) = (vec![node_config(1, true)], 1);
    };
    simulate_with(single, async |ranch| {
        add_keys(ranch).await;
        ranch.add_tenant("writer", GroupId(1), "text").await;
        ranch.cluster.power_off(NODES[0].into());
        let now_ms = host::unix_time().as_millis() as i64;
        ranch.cluster.set_clock_offset(NODES[0].into(), -now_ms);
        ranch.start(NODES[0]).await;
        let mut admin = ranch.start_router().await;
        sleep(BRIEFLY).await;
        assert_eq!(findings(&mut admin, "clock_wrong").await.len(), 1);
        assert_keys_are_judged_rightly(NODES[0].into()).await;
    });
}

/// Writes a scroll that expires, and ends its leader after `disturb`. Checks that the next leader
/// deletes the scroll within a second after `delay`.
async fn assert_expiry_is_delayed_by(
    ranch: &Ranch,
    delay: Duration,
    disturb: impl AsyncFnOnce(NodeId),
) {
    const TTL: Duration = Duration::from_secs(10);
    let (tenant, leader) = ranch.first_tenant().await;
    let (followers, written) = (others_than(leader), Instant::now());
    ranch.call(tenant.append_with_ttl("second;", Some(TTL.as_millis() as u64))).await;
    disturb(leader).await;
    ranch.kill(leader);
    ranch.cluster.heal();
    for node in &followers {
        ranch.cluster.resume(Host::from(*node));
    }
    let next = ranch.wait_for_leader(&followers, tenant.group).await;
    let is_gone = async || ranch.status(next, tenant.group).await.scrolls == 0;
    wait_until("the scroll expires", is_gone).await;
    let (lifetime, due) = (written.elapsed(), TTL + delay);
    assert!(due <= lifetime && lifetime < due + Duration::from_secs(1), "it lasted {lifetime:?}");
}

#[test]
fn gossip_from_before_a_partition_does_not_delay_an_expiry() {
    simulate(async |ranch| {
        let partition = async |leader| {
            for node in others_than(leader) {
                ranch.isolate(node);
            }
            sleep(2 * BRIEFLY).await;
        };
        assert_expiry_is_delayed_by(ranch, Duration::ZERO, partition).await;
    });
}

#[test]
fn gossip_from_before_a_stall_does_not_delay_an_expiry() {
    simulate(async |ranch| {
        let stall = async |leader| {
            for node in others_than(leader) {
                ranch.cluster.pause(node.into());
            }
            sleep(2 * BRIEFLY).await;
        };
        assert_expiry_is_delayed_by(ranch, Duration::ZERO, stall).await;
    });
}

/// A simulated machine's clock cannot stop, so the test sends the leader's last gossip itself.
#[test]
fn timely_gossip_reports_a_clock_that_has_stopped() {
    simulate(async |ranch| {
        let report_stop = async |leader| {
            let links = ranch.router_links();
            let exchange = async |node, gossip| {
                let link = links.get(node, Lane::Control).unwrap();
                link.connected().await;
                let (body, expires_at_us) =
                    (Some(Body::Gossip(Box::new(gossip))), clock_us(Instant::now()));
                let request = Request { body, expires_at_us, ..Request::default() };
                match link.call(request, Instant::now() + BRIEFLY).await.unwrap().body {
                    Some(reply::Body::Gossip(gossip)) => *gossip,
                    other => panic!("{other:?}"),
                }
            };
            ranch.cluster.lose_requests(|from, _, it| {
                from != Host::Clients && matches!(it.body, Some(Body::Gossip(_)))
            });
            sleep(2 * BRIEFLY).await;
            let mut gossip = exchange(leader, Gossip::default()).await;
            gossip.clock.as_mut().unwrap().ms -= BRIEFLY.as_millis() as u64;
            for node in others_than(leader) {
                exchange(node, gossip.clone()).await;
            }
        };
        assert_expiry_is_delayed_by(ranch, BRIEFLY, report_stop).await;
    });
}

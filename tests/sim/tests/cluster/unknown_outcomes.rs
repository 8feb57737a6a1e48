//! R3: writes that are late, or that no follower acknowledges.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use ranch_net::link::{Lane, clock_us};
use ranch_proto::schema::Request;
use ranch_sim::cluster::Host;

use crate::ranch::{BRIEFLY, SOON, others_than, simulate};

#[test]
fn command_that_arrives_after_its_expiry_is_not_applied() {
    /// Short enough that the link stays up.
    const DELAY: Duration = Duration::from_millis(100);

    simulate(async |ranch| {
        let ((tenant, leader), router) = (ranch.first_tenant().await, ranch.router_links());
        for (node, relay) in [(leader, false), (others_than(leader)[0], true)] {
            let link = router.get(node, Lane::Data).unwrap();
            link.connected().await;
            ranch.cluster.delay(Host::Clients, node.into(), DELAY);
            let send = |text, expires: Duration| {
                let expires_at_us = clock_us(Instant::now() + expires);
                let request = Request { relay, expires_at_us, ..tenant.append(text) };
                link.call(request, Instant::now() + SOON)
            };
            send("late;", DELAY / 2).await.expect_err("it has expired");
            send("timely;", SOON).await.expect("it has not expired");
        }
        assert_eq!(ranch.converged_text(&tenant).await, "first;timely;timely;");
    });
}

/// A write with an unknown outcome must not take effect after a later read has not shown it.
#[test]
fn read_waits_for_an_undecided_write_of_its_tenant() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let neighbour = ranch.add_tenant("neighbour", tenant.group, "own;").await;
        ranch.lose_entries();
        let write = Request { expires_ms: 500, ..tenant.append("unknown;") };
        ranch.ask_within(leader, write, BRIEFLY).await.expect_err("no follower receives it");
        let read = ranch.read_at(leader, &tenant).await;
        assert!(read.is_err(), "a read missed an undecided write: {read:?}");
        assert_eq!(ranch.read_at(leader, &neighbour).await.as_deref(), Ok("own;"));
        ranch.cluster.heal();
        assert_eq!(ranch.read(&tenant).await, "first;unknown;");
    });
}

/// R11: a leader proposes few entries at a time, and drops waiting commands whose client has given
/// up.
#[test]
fn a_backlog_expires_instead_of_filling_the_log() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let before = ranch.status(leader, tenant.group).await.last_index;
        ranch.lose_entries();
        // Two of these fill an entry, and four entries are in flight.
        let write = || Request { expires_ms: 1_000, ..tenant.append(&"x".repeat(260 << 10)) };
        let results = join_all((0..30).map(|_| ranch.ask_within(leader, write(), BRIEFLY))).await;
        assert!(results.iter().all(Result::is_err));
        ranch.cluster.heal();
        ranch.ask(leader, tenant.append("last;")).await.expect("the followers acknowledge again");
        let entries = ranch.status(leader, tenant.group).await.last_index - before;
        assert!(entries <= 5, "{entries} entries");
    });
}

/// A retry gets the result of its first copy, and takes no place in the queue or the log.
#[test]
fn a_retry_waits_for_its_first_copy() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let before = ranch.status(leader, tenant.group).await.last_index;
        ranch.lose_entries();
        let (write, briefly) = (tenant.append("once;"), Duration::from_millis(300));
        let attempt = |limit| ranch.ask_within(leader, write.clone(), limit);
        assert!(attempt(briefly).await.is_err());
        let (patient, ()) = tokio::join!(attempt(SOON), async {
            assert!(attempt(briefly).await.is_err());
            ranch.cluster.heal();
        });
        patient.expect("the first copy is applied");
        assert_eq!(ranch.status(leader, tenant.group).await.last_index, before + 1);
        assert_eq!(ranch.converged_text(&tenant).await, "first;once;");
    });
}

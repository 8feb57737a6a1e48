//! R14, and the atomicity of large commands that are applied in steps.

use std::cell::Cell;
use std::time::Duration;

use ranch_proto::schema::{Request, request::Body};

use crate::ranch::{BRIEFLY, NODES, simulate};
use crate::tenant::{Tenant, usage_of};

const APPENDS: usize = 5_000;

fn batch(tenant: &Tenant) -> Request {
    let mut request = tenant.append("x");
    let Some(Body::Command(command)) = &mut request.body else { unreachable!() };
    command.ops = vec![command.ops[0].clone(); APPENDS];
    request
}

#[test]
fn no_replica_shows_half_of_a_batch_and_a_neighbour_writes_in_between() {
    simulate(async |ranch| {
        let (tenant, _) = ranch.first_tenant().await;
        let neighbour = ranch.add_tenant("neighbour", tenant.group, "own;").await;
        ranch.set_fsync_ms(5);
        let is_done = Cell::new(false);
        let watch = async |node| {
            while !is_done.get() {
                let revision =
                    usage_of(ranch.ask(node, tenant.usage(true)).await.unwrap()).revision;
                assert!(
                    [1, 1 + APPENDS as u64].contains(&revision),
                    "a read shows half of a batch"
                );
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        let write = ranch.write_during(&neighbour, async {
            ranch.call(batch(&tenant)).await;
            is_done.set(true);
        });
        let (written, _) = tokio::join!(write, futures_util::future::join_all(NODES.map(watch)));
        assert!(written.matches(';').count() > 5, "the neighbour wrote only {written}");
    });
}

#[test]
fn the_next_leader_finishes_a_batch_whose_client_has_left() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        ranch.set_fsync_ms(20);
        let (request, whole) = (batch(&tenant), format!("first;{}", "x".repeat(APPENDS)));
        ranch.ask_within(leader, request.clone(), BRIEFLY / 10).await.expect_err("half is done");
        ranch.kill(leader);
        assert_eq!(ranch.read(&tenant).await, whole);
        ranch.call(request).await;
        ranch.start(leader).await;
        assert_eq!(ranch.converged_text(&tenant).await, whole);
    });
}

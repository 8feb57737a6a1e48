//! R3: a write with an unknown outcome does not take effect after a later read has not shown it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ranch_net::link::{Filter, Lane, LinkOptions, Links, Verdict, clock_us};
use ranch_net::tls::Security;
use ranch_proto::schema::{Request, request};
use ranch_proto::{NodeId, RequestId};

use crate::client::append;
use crate::partitions::with_tenant;
use crate::ranch::{SOON, others_than};

/// Delay of a late command. It is short enough that the link stays up.
const DELAY: Duration = Duration::from_millis(200);

struct LateCommands;

impl Filter for LateCommands {
    fn verdict(&self, _to: NodeId, _lane: Lane, request: &Request) -> Verdict {
        let is_command = matches!(request.body, Some(request::Body::Command(_)));
        if is_command { Verdict::Delay(DELAY) } else { Verdict::Pass }
    }

    fn receives_from(&self, _from: NodeId) -> bool {
        true
    }

    fn can_connect(&self, _to: NodeId) -> bool {
        true
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn command_that_arrives_after_its_expiry_is_not_applied() {
    let (ranch, tenant, leader) = with_tenant("late-command").await;
    let router = Links::new(LinkOptions {
        node: 0,
        version: "cluster-test".into(),
        boot: 1,
        cluster_id: Arc::default(),
        security: Security::Plain,
    });
    router.set_filter(Arc::new(LateCommands));
    for (node, relay) in [(leader, false), (others_than(leader)[0], true)] {
        router.add_peer(node, &ranch.addr(node));
        let link = router.get(node, Lane::Data).expect("its address is known");
        let send = async |text, expires: Duration| {
            tokio::time::timeout(SOON, link.connected()).await.expect("the node is running");
            let body = Some(append(&tenant, RequestId::random(), text));
            let (group, expires_at_us) = (tenant.group.0, clock_us(Instant::now() + expires));
            let request = Request { group, body, relay, expires_at_us, ..Request::default() };
            link.call(request, Instant::now() + SOON).await
        };
        send("late;", DELAY / 2).await.expect_err("it has expired");
        send("timely;", SOON).await.expect("it has not expired");
    }
    assert_eq!(ranch.read_identical_text(&tenant).await, "first;timely;timely;");
    ranch.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_waits_for_an_undecided_write_of_its_tenant() {
    let (ranch, tenant, leader) = with_tenant("undecided").await;
    let client = ranch.client(leader);
    let neighbour = client.add_neighbour(&tenant, SOON).await;
    ranch.wait_until_converged().await;
    ranch.network.delay_entries(SOON);
    let write = client.append_expiring(leader, &tenant, "unknown;", Duration::from_millis(500));
    write.await.expect_err("no follower receives it");
    let read = client.read_at(leader, &tenant, false, SOON).await;
    assert!(read.is_err(), "a read missed an undecided write: {read:?}");
    assert_eq!(client.read_at(leader, &neighbour, false, SOON).await, Ok(String::new()));
    ranch.network.heal();
    assert_eq!(client.read(&tenant, SOON).await, Ok("first;unknown;".to_owned()));
    ranch.stop().await;
}

//! Requests that wait for changes, and the preparation of the change feed.

use std::time::{Duration, Instant};

use ranch_proto::schema::{
    ChangesReply, ListChanges, ReadRequest, read_reply, read_request, reply, request,
};
use ranch_proto::{NodeId, RequestId};

use crate::client::{Client, Tenant};
use crate::ranch::{Ranch, SOON};

/// Longer than the test may take.
const WAIT_MS: u32 = 30_000;

async fn changes(
    client: &Client,
    leader: NodeId,
    tenant: &Tenant,
    list: ListChanges,
) -> ChangesReply {
    let kind = Some(read_request::Kind::Changes(list));
    let read = ReadRequest { tenant: tenant.id.clone(), kind, ..ReadRequest::default() };
    let limit = Duration::from_millis(u64::from(WAIT_MS)) + SOON;
    let answer = client.ask(leader, tenant.group, request::Body::Read(read), limit).await;
    let Ok(reply::Body::Read(read)) = answer else { panic!("unexpected reply: {answer:?}") };
    let Some(read_reply::Kind::Changes(changes)) = read.kind else { panic!("{read:?}") };
    changes
}

/// A watcher receives each change as soon as it is made.
#[tokio::test]
async fn a_request_waits_for_the_next_change_of_its_tenant() {
    let ranch = Ranch::start("changes", |_| {}).await;
    let client = ranch.client(ranch.running()[0]);
    let tenant = client.add_tenant("watched", SOON).await;
    let other = client.add_tenant("other", SOON).await;
    for tenant in [&tenant, &other] {
        client.append(tenant, RequestId::random(), "first", SOON).await.expect("it is written");
    }
    let leader = ranch.wait_for_leader(&ranch.running(), tenant.group).await;
    let first = changes(&client, leader, &tenant, ListChanges::default()).await;
    assert_eq!((first.changes.len(), first.complete_to, first.revision), (1, 1, 1));

    let began = Instant::now();
    let list = ListChanges { after: 1, ..ListChanges::default() };
    let short = ListChanges { wait_ms: 50, ..list.clone() };
    let none = changes(&client, leader, &tenant, short).await;
    assert!(none.changes.is_empty() && began.elapsed() >= Duration::from_millis(50));

    let next = changes(&client, leader, &tenant, ListChanges { wait_ms: WAIT_MS, ..list });
    let writes = async {
        // Changes of other tenants do not end the wait.
        client.append(&other, RequestId::random(), "x", SOON).await.expect("it is written");
        client.append(&tenant, RequestId::random(), "x", SOON).await.expect("it is written");
        Instant::now()
    };
    let (found, written) = tokio::join!(async { (next.await, Instant::now()) }, writes);
    let (reply, answered) = found;
    assert_eq!((reply.changes.len(), reply.changes[0].revision, reply.complete_to), (1, 2, 2));
    assert!(answered < written + Duration::from_secs(5), "the write did not wake the request");
    ranch.stop().await;
}

//! Tests of the order, the limits and the cancellation of requests on a link.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use ranch_net::link::{FrameReceiver, MESSAGE_BYTES_MAX};
use ranch_proto::Command;
use ranch_proto::schema::{
    AppendRequest, Frame, Gossip, ListChanges, Op, ReadRequest, read_request,
};
use tokio::sync::{mpsc, oneshot};

use super::*;

fn link() -> (LinkRequests, FrameReceiver) {
    link_within(&LinkBudget::new(128 << 20))
}

fn link_within(budget: &LinkBudget) -> (LinkRequests, FrameReceiver) {
    let (out, sent) = budget.replies.frame_queue();
    (LinkRequests::new(out, budget), sent)
}

fn request_of(body: request::Body) -> Request {
    Request { body: Some(body), ..Request::default() }
}

fn append() -> Request {
    request_of(request::Body::Append(AppendRequest::default()))
}

fn read(tenant: &str, wait_ms: u32) -> Request {
    let kind = Some(read_request::Kind::Changes(ListChanges { wait_ms, ..Default::default() }));
    let read = ReadRequest { tenant: tenant.to_owned(), kind, ..ReadRequest::default() };
    request_of(request::Body::Read(read))
}

fn reply_of(bytes: usize) -> Reply {
    let gossip = Gossip { name: "x".repeat(bytes), ..Gossip::default() };
    Reply { body: Some(reply::Body::Gossip(Box::new(gossip))) }
}

fn start(
    requests: &mut LinkRequests,
    id: u64,
    request: &Request,
    answer: impl Future<Output = Reply> + Send + 'static,
) {
    let admitted = requests.admit(id, request).unwrap();
    requests.start(admitted, answer.boxed());
}

/// Starts a request that never ends. The returned sender is closed when the request is dropped.
fn start_endless(requests: &mut LinkRequests, id: u64, request: &Request) -> oneshot::Sender<()> {
    let (is_running, work) = oneshot::channel();
    start(requests, id, request, work.map(|_| Reply::default()));
    is_running
}

async fn next_frame(sent: &mut FrameReceiver) -> Frame {
    sent.next().await.unwrap().frames().next().unwrap().unwrap()
}

/// R1: appends are queued in the order of arrival, even if the task has used up its budget.
#[tokio::test]
async fn requests_are_queued_in_order_without_a_task_budget() {
    let (mut requests, _sent) = link();
    let (fill, mut work) = mpsc::channel(1_000);
    while fill.try_send(()).is_ok() {}
    let (queue, mut queued) = mpsc::channel(8);
    // A non-empty channel returns nothing only when the budget is used up.
    while work.recv().now_or_never().is_some() {}
    assert!(!work.is_empty(), "the budget lasts for more than {} steps", work.max_capacity());
    for id in 0..8 {
        let queue = queue.clone();
        start(&mut requests, id, &append(), async move {
            queue.send(id).await.expect("the replica runs");
            std::future::pending().await
        });
        assert_eq!(queued.try_recv(), Ok(id), "a later request would overtake it");
    }
}

#[tokio::test(start_paused = true)]
async fn reads_end_with_their_callers_and_appends_do_not() {
    let (mut requests, mut sent) = link();
    let cancelled = start_endless(&mut requests, 1, &read("a", 0));
    let overdue = start_endless(&mut requests, 2, &Request { deadline_ms: 50, ..read("a", 0) });
    let appending = start_endless(&mut requests, 3, &Request { deadline_ms: 1, ..append() });
    requests.cancel(1);
    requests.cancel(3);
    requests.finish_next().await;
    assert!(cancelled.is_closed() && !overdue.is_closed());
    requests.finish_next().await;
    assert!(overdue.is_closed() && !appending.is_closed());
    assert!(requests.cancellable.is_empty());
    let frames = sent.next().now_or_never().flatten().unwrap().frames();
    let refused: Vec<_> = frames.map(|frame| frame.unwrap().id).collect();
    assert_eq!(refused, [2], "only the caller of the overdue read may still wait");
}

/// R14.
#[tokio::test]
async fn watches_of_one_tenant_leave_room_for_other_requests() {
    let (mut requests, _sent) = link();
    let mut id = 0;
    while let Ok(admitted) = requests.admit(id, &read("loud", 1_000)) {
        requests.start(admitted, std::future::pending().boxed());
        id += 1;
        assert!(id < 20_000, "there is no limit");
    }
    assert!(requests.accepts_more());
    for request in [read("quiet", 1_000), read("loud", 0), append()] {
        assert!(requests.admit(id, &request).is_ok());
    }
}

/// R14.
#[tokio::test]
async fn pages_are_read_only_as_fast_as_they_are_sent() {
    const PAGES: u64 = 20;

    let (mut requests, mut sent) = link();
    let pages_read = Arc::<AtomicUsize>::default();
    for id in 0..PAGES {
        let pages_read = Arc::clone(&pages_read);
        start(&mut requests, id, &read("loud", 0), async move {
            tokio::task::yield_now().await;
            pages_read.fetch_add(1, Relaxed);
            reply_of(1 << 20)
        });
    }
    for _ in 0..PAGES {
        let _ = requests.finish_next().now_or_never();
        tokio::task::yield_now().await;
    }
    assert_eq!(pages_read.load(Relaxed), 4);
    start(&mut requests, 100, &read("quiet", 0), async { reply_of(1) });
    requests.finish_next().await;
    assert_eq!(next_frame(&mut sent).await.id, 100);
    let finishing = async { while requests.finish_next().await.is_some() {} };
    let ((), pages) = tokio::join!(finishing, sent.by_ref().take(PAGES as usize).count());
    assert_eq!(pages as u64, PAGES);
}

#[tokio::test]
async fn oversized_reply_fails_only_its_request() {
    let (mut requests, mut sent) = link();
    let mut error_of = async |request| {
        start(&mut requests, 1, &request, async { reply_of(MESSAGE_BYTES_MAX) });
        requests.finish_next().await;
        match next_frame(&mut sent).await.body {
            Some(frame::Body::Reply(Reply { body: Some(reply::Body::Refusal(refusal)) })) => {
                ShardError::from(refusal)
            }
            other => panic!("not a refusal: {other:?}"),
        }
    };
    assert!(matches!(error_of(read("a", 0)).await, ShardError::Invalid { .. }));
    let write = request_of(request::Body::Command(Command::default()));
    assert!(matches!(error_of(write).await, ShardError::Unknown { .. }), "it was applied");
}

#[tokio::test]
async fn caller_that_keeps_sending_gets_signs_of_life() {
    let (mut requests, mut sent) = link();
    let now = Instant::now();
    requests.record_arrival(now);
    assert!(sent.next().now_or_never().is_none());
    requests.record_arrival(now + PROGRESS_INTERVAL);
    assert_eq!(next_frame(&mut sent).await.id, 0);
}

/// R14.
#[test]
fn links_share_one_budget_that_never_refuses_appends() {
    let budget = LinkBudget::new(32 << 20);
    let mut links: Vec<_> = (0..30).map(|_| link_within(&budget).0).collect();
    let mut fill = |request: &Request| {
        let mut admitted = 0;
        for requests in &mut links {
            while requests.admit(admitted, request).is_ok() {
                admitted += 1;
            }
        }
        admitted
    };
    let ops = vec![Op { text: "x".repeat(1 << 20).into(), ..Op::default() }];
    let large = Command::atomic("loud", ops);
    assert_eq!(fill(&request_of(request::Body::Command(large))), 13);
    assert!((500..1_000).contains(&fill(&read("quiet", 0))), "small requests have the reserve");
    assert!(links[0].accepts_more() && links[0].admit(0, &append()).is_ok());
    drop(links);
    assert_eq!(budget.work.free_bytes(), 16 << 20);
}

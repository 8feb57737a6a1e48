//! Linearizable reads: what they wait for, and when they are refused.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use ranch_proto::schema::Vote;
use ranch_proto::{ReplicaId, RequestId};

use crate::history::{Writers, wait_until};
use crate::partitions::with_tenant;
use crate::ranch::{NODES, Ranch, SOON, others_than};

/// R2: a deposed leader that can still ask the followers for their latest votes learns from the
/// answers that it no longer leads, and answers no read.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deposed_leader_answers_no_read_after_checking_votes() {
    let (ranch, tenant, leader) = with_tenant("only-asks").await;
    let others = others_than(leader);
    let (alone, majority) = (ranch.client(leader), ranch.client(others[0]));
    alone.read_at(leader, &tenant, false, SOON).await.expect("it leads");
    let asked = ranch.network.vote_checks();
    alone.read_at(leader, &tenant, false, SOON).await.expect("it leads");
    assert!(ranch.network.vote_checks() > asked, "the followers were not asked");

    ranch.network.allow_only_vote_checks(leader);
    ranch.wait_for_leader(&others, tenant.group).await;
    majority.append(&tenant, RequestId::random(), "second;", SOON).await.expect("two are enough");
    let asked = ranch.network.vote_checks();
    let stale = alone.read_at(leader, &tenant, false, Duration::from_secs(2)).await;
    assert!(stale.is_err(), "a deposed leader answered {stale:?}");
    assert!(ranch.network.vote_checks() > asked, "it knew already");
    ranch.network.heal();
    assert_eq!(ranch.read_identical_text(&tenant).await, "first;second;");
    ranch.stop().await;
}

/// R2: a linearizable read returns everything that an earlier stale read has returned from a
/// follower, even if the leader applies it later than the follower.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_is_no_older_than_an_earlier_stale_read() {
    /// Delay before the leader applies an entry.
    const LATE: Duration = Duration::from_millis(300);
    const APPLY: &str = "state-before-apply-write";

    let (ranch, tenant, leader) = with_tenant("late-leader").await;
    let follower = others_than(leader)[0];
    let client = ranch.client(leader);
    client.read_at(leader, &tenant, false, SOON).await.expect("it leads");
    let threads = format!("node{leader}");
    let delay = move || {
        if std::thread::current().name() == Some(&threads) {
            std::thread::park_timeout(LATE);
        }
    };
    fail::cfg_callback(APPLY, delay).expect("tests have the fail points");
    let (writer, to) = (ranch.client(leader), tenant.clone());
    let writing =
        tokio::spawn(async move { writer.append(&to, RequestId::random(), "second;", SOON).await });
    let shown = async || {
        let stale = client.read_at(follower, &tenant, true, SOON).await;
        stale.is_ok_and(|text| text == "first;second;")
    };
    wait_until(SOON, shown, || "the follower does not apply it".into()).await;
    let read = client.read_at(leader, &tenant, false, SOON).await;
    assert_eq!(read, Ok("first;second;".to_owned()));
    fail::remove(APPLY);
    writing.await.expect("it does not panic").expect("a quiet ranch writes");
    ranch.stop().await;
}

/// R14: a read does not wait until the leader has applied a committed entry of another tenant.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_does_not_wait_for_the_entry_of_a_neighbour() {
    const APPLY: &str = "state-before-apply-write";

    let (ranch, tenant, leader) = with_tenant("busy-neighbour").await;
    let client = ranch.client(leader);
    let neighbour = client.add_neighbour(&tenant, SOON).await;
    ranch.wait_until_converged().await;
    client.read_at(leader, &tenant, false, SOON).await.expect("it leads");
    let (threads, may_apply) = (format!("node{leader}"), Arc::<AtomicBool>::default());
    let is_released = Arc::clone(&may_apply);
    let hold = move || {
        while std::thread::current().name() == Some(&threads) && !is_released.load(Relaxed) {
            std::thread::park_timeout(Duration::from_millis(5));
        }
    };
    fail::cfg_callback(APPLY, hold).expect("tests have the fail points");
    // Large enough to be applied outside of the runtime's workers.
    let large = "x".repeat(400 << 10);
    let (written, read) = tokio::join!(
        client.append_at(leader, &neighbour, RequestId::random(), &large, SOON),
        async {
            let follower = others_than(leader)[0];
            let shown = async || {
                let stale = client.read_at(follower, &neighbour, true, SOON).await;
                stale.is_ok_and(|text| !text.is_empty())
            };
            wait_until(SOON, shown, || "the follower does not apply it".into()).await;
            let read = client.read_at(leader, &tenant, false, SOON).await;
            may_apply.store(true, Relaxed);
            read
        }
    );
    fail::remove(APPLY);
    assert_eq!((written, read), (Ok(()), Ok("first;".to_owned())));
    ranch.stop().await;
}

/// R2: a node that has just started may have lost votes, if its disk was restored from a backup. It
/// does not confirm that it follows a leader until it has ruled that out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_has_just_started_confirms_no_leader() {
    let (mut ranch, tenant, leader) = with_tenant("just-started").await;
    let leading = ranch.status(leader, tenant.group).await.expect("it leads");
    let vote = Vote { term: leading.term, replica: leading.replica, committed: true };
    let follower = others_than(leader)[0];
    let following = ranch.status(follower, tenant.group).await.expect("it follows");
    let asks = async |ranch: &Ranch| {
        let at = ReplicaId(following.replica);
        ranch.client(follower).still_follows(at, tenant.group, vote).await
    };
    assert_eq!(asks(&ranch).await, Ok(true));
    ranch.kill(follower).await;
    ranch.start_node(follower).await;
    let refused = Cell::new(0);
    let confirms = async || {
        let answer = asks(&ranch).await;
        // Checked after the answer: if the node is still starting now, it was starting before.
        let starting = ranch.is_starting(follower).await;
        assert!(!(starting && answer == Ok(true)), "it confirmed a leader while it started");
        refused.set(refused.get() + u32::from(answer == Ok(false)));
        answer == Ok(true)
    };
    wait_until(SOON, confirms, || "it never confirms its leader again".into()).await;
    assert!(refused.get() > 0, "it was not asked while it started");
    ranch.stop().await;
}

/// Reads do not wait for the disks of followers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_are_fast_while_disks_are_slow() {
    const READS: u32 = 20;
    /// Delay of each batch of the log.
    const SLOW: Duration = Duration::from_millis(500);

    let (ranch, tenant, leader) = with_tenant("slow-disks").await;
    let client = ranch.client(leader);
    client.read_at(leader, &tenant, false, SOON).await.expect("it leads");
    let slow = format!("sleep({})", SLOW.as_millis());
    fail::cfg("log_before_write", &slow).expect("tests have the fail points");
    let writers = Writers::start(NODES.map(|node| ranch.client(node)).into(), &tenant, SOON);
    let began = Instant::now();
    for _ in 0..READS {
        client.read_at(leader, &tenant, false, SOON).await.expect("it leads");
    }
    let took = began.elapsed();
    let history = writers.stop().await;
    fail::remove("log_before_write");
    assert!(history.acknowledged() > 0, "nothing was written meanwhile");
    assert!(took < SLOW * READS / 4, "{READS} reads took {took:?}");
    ranch.stop().await;
}

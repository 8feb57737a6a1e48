//! Linearizable reads: what they wait for, and when they are refused.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use ranch_chaos::Client;
use ranch_config::Config;
use ranch_net::link::{Lane, LeaderLinks};
use ranch_proto::directory::SharedDirectory;
use ranch_proto::schema::{
    Confirmation, ListChanges, Request, Vote, read_reply, read_request, reply, request::Body,
};
use ranch_proto::shards::LeaderTable;
use ranch_proto::{GroupId, NodeId, ReplicaId, ShardError, Shards as _};
use ranch_sim::cluster::{Host, node_config};
use tokio::time::sleep;

use crate::ranch::{
    BRIEFLY, NODES, Ranch, SOON, others_than, request, simulate, simulate_with, wait_until,
};
use crate::sites::{client_at, round_trips, simulate_sites, simulate_sites_with};
use crate::tenant::{Tenant, read_kind, text_of};

const ROUND_TRIP: Duration = Duration::from_millis(100);

/// Loses all requests between a leader and the other nodes, except reads.
fn pass_only_reads(ranch: &Ranch, leader: NodeId) {
    ranch.cluster.lose_requests(move |from, to, request| {
        let is_read = matches!(request.body, Some(Body::Read(_)));
        !is_read && [from, to].contains(&leader.into())
    });
}

/// Appends "second;" at the successor of a leader that the other nodes do not hear.
async fn write_at_successor(ranch: &Ranch, leader: NodeId, tenant: &Tenant) {
    let next = ranch.wait_for_leader(&others_than(leader), tenant.group).await;
    ranch.ask(next, tenant.append("second;")).await.expect("two are enough");
}

/// One attempt of a linearizable read that the router of one node sends to another.
async fn forward(
    ranch: &Ranch,
    (from, to): (NodeId, NodeId),
    tenant: &Tenant,
) -> Result<String, ShardError> {
    let (shards, read) = (ranch.cluster.shards(from).expect("the node runs"), tenant.get(false));
    let call = async move { shards.call(to, read, Instant::now() + 2 * BRIEFLY).await };
    Ok(text_of(ranch.cluster.run_on(from.into(), Box::pin(call)).await?.body.unwrap()))
}

/// The round trips of a read of the tenant's scroll.
async fn count_read(client: &mut Client, consistency: &str) -> f64 {
    let target = format!("/api/v2/read/1.1.1/1.1.1/1.1.1?p=herd&consistency={consistency}");
    let (count, response) = round_trips(ROUND_TRIP, client.get(&target)).await;
    assert_eq!(response.unwrap().text(), "first;");
    count
}

/// R2: a deposed leader can still ask the followers for their latest votes, and learns from the
/// answers that it no longer leads.
#[test]
fn a_deposed_leader_answers_no_read_after_checking_votes() {
    static VOTE_CHECKS: AtomicU64 = AtomicU64::new(0);

    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        ranch.read_at(leader, &tenant).await.expect("it leads");
        ranch.cluster.lose_requests(move |from, to, request| {
            let is_check = matches!(request.body, Some(Body::StillFollows(_)));
            VOTE_CHECKS.fetch_add(u64::from(is_check && from == leader.into()), Relaxed);
            !is_check && [from, to].contains(&leader.into())
        });
        ranch.read_at(leader, &tenant).await.expect("it still leads");
        assert!(VOTE_CHECKS.swap(0, Relaxed) > 0, "the followers were not asked");
        write_at_successor(ranch, leader, &tenant).await;
        let read = ranch.read_at(leader, &tenant).await;
        assert!(read.is_err(), "a deposed leader answered {read:?}");
        assert!(VOTE_CHECKS.load(Relaxed) > 0, "it knew already");
        ranch.cluster.heal();
        assert_eq!(ranch.converged_text(&tenant).await, "first;second;");
    });
}

/// R2: the replies to an append from before an election arrive while reads wait at the old leader.
/// They commit that entry, but prove nothing about the present.
#[test]
fn late_replies_confirm_no_deposed_leader() {
    /// A link survives this silence, and an election fits into it.
    const STALL: Duration = Duration::from_millis(400);
    const STEP: Duration = Duration::from_millis(20);

    let short_elections = |config: &mut Config| {
        let cluster = &mut config.cluster;
        (cluster.heartbeat_ms, cluster.election_min_ms, cluster.election_max_ms) = (30, 60, 90);
    };
    simulate_with(short_elections, async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        ranch.read_at(leader, &tenant).await.expect("it leads");
        // The links have just been used, so the stall is all the silence that they see.
        ranch.ask(leader, tenant.append("recent;")).await.expect("it leads");
        sleep(2 * STEP).await;
        for (follower, time) in others_than(leader).into_iter().zip([STALL, STALL + STEP]) {
            ranch.cluster.stall_connections(follower.into(), leader.into(), time);
        }
        let read = async |number: u32| {
            sleep(STEP * number).await;
            ranch.read_at(leader, &tenant).await
        };
        let (_, reads) = tokio::join!(ranch.ask(leader, tenant.append("open;")), async {
            sleep(STEP).await;
            pass_only_reads(ranch, leader);
            write_at_successor(ranch, leader, &tenant).await;
            futures_util::future::join_all((0..20).map(read)).await
        });
        assert!(reads.iter().all(Result::is_err), "a deposed leader answered {reads:?}");
    });
}

/// R2: nothing overrules a failed check of the votes, neither for a read nor for the requests that
/// also wait for the followers' disks.
#[test]
fn heartbeats_do_not_replace_votes() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let meta_leader = ranch.wait_for_leader(&NODES, GroupId::META).await;
        let answers = async || {
            let members = ranch.ask(meta_leader, request(GroupId::META, Body::Members(true)));
            (members.await.is_ok(), ranch.read_at(leader, &tenant).await.is_ok())
        };
        assert_eq!(answers().await, (true, true));
        let is_check = |request: &Request| matches!(request.body, Some(Body::StillFollows(_)));
        ranch.cluster.lose_requests(move |_, _, request| is_check(request));
        assert_eq!(answers().await, (false, false), "a leader answered without votes");
        ranch.cluster.heal();
        assert_eq!(answers().await, (true, true));
    });
}

/// R2: a leader and the follower that forwards a read are a majority, but only while that follower
/// has voted for no other leader.
#[test]
fn a_deposed_leader_answers_no_forwarded_read() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let way = (others_than(leader)[0], leader);
        ranch.read_at(leader, &tenant).await.expect("it leads");
        wait_until("the link is up", async || forward(ranch, way, &tenant).await.is_ok()).await;
        pass_only_reads(ranch, leader);
        let read = forward(ranch, way, &tenant).await;
        assert_eq!(read.as_deref(), Ok("first;"), "the leader needs no further message");
        write_at_successor(ranch, leader, &tenant).await;
        let read = forward(ranch, way, &tenant).await;
        assert!(read.is_err(), "a deposed leader answered {read:?}");
    });
}

/// R2: a node that has returned without its data has forgotten its votes. Its new replica does not
/// count as the old one, and the leader does not count twice.
#[test]
fn a_leader_counts_only_the_votes_of_other_voters() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        ranch.read_at(leader, &tenant).await.expect("it leads");
        let leading = ranch.status(leader, tenant.group).await;
        let vote = Vote { term: leading.term, replica: leading.replica, committed: true };
        let voter = ReplicaId(ranch.status(others_than(leader)[0], tenant.group).await.replica);
        let returned = ReplicaId::new(voter.node(), voter.incarnation() + 1);
        pass_only_reads(ranch, leader);
        let read_with = async |replica| {
            let mut request = tenant.get(false);
            let Some(Body::Read(read)) = &mut request.body else { panic!("not a read") };
            read.confirmation = Some(Confirmation { leader: Some(vote), replicas: vec![replica] });
            ranch.ask(leader, request).await.is_ok()
        };
        assert!(read_with(voter.0).await);
        let answered = tokio::join!(read_with(returned.0), read_with(leading.replica));
        assert_eq!(answered, (false, false), "a leader without a majority answered");
    });
}

/// The links of a stand-alone router that never learns of another leader.
async fn links_to_leader(ranch: &Ranch, leader: NodeId, group: GroupId) -> LeaderLinks {
    let links = Arc::new(ranch.router_links());
    for node in NODES {
        links.get(node, Lane::Data).unwrap().connected().await;
    }
    let (directory, leaders) = (SharedDirectory::default(), LeaderTable::default());
    *directory.write() = ranch.directory(leader);
    leaders.learn(group, ranch.status(leader, group).await.term, Some(leader));
    LeaderLinks::new(links, directory, Arc::new(leaders))
}

/// R2: reads share a question to a follower, but only one that is sent after they began.
#[test]
fn a_read_shares_no_question_that_was_sent_before_it() {
    static QUESTIONS: AtomicU64 = AtomicU64::new(0);

    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        ranch.read_at(leader, &tenant).await.expect("it leads");
        let reads = links_to_leader(ranch, leader, tenant.group).await;
        let read = async |limit| {
            let reply = reads.call(leader, tenant.get(false), Instant::now() + limit).await;
            reply.map(|reply| text_of(reply.body.unwrap()))
        };
        ranch.cluster.lose_requests(|_, _, request| {
            let is_question = matches!(request.body, Some(Body::StillFollows(_)));
            QUESTIONS.fetch_add(is_question.into(), Relaxed);
            false
        });
        let texts = futures_util::future::try_join_all((0..20).map(|_| read(BRIEFLY))).await;
        assert_eq!((texts.unwrap().len(), QUESTIONS.swap(0, Relaxed)), (20, 1));

        // The follower confirms a read that is lost, and whose round therefore lasts.
        ranch.cluster.lose_requests(|_, _, request| matches!(request.body, Some(Body::Read(_))));
        let later = async {
            sleep(BRIEFLY).await;
            pass_only_reads(ranch, leader);
            write_at_successor(ranch, leader, &tenant).await;
            read(2 * BRIEFLY).await
        };
        tokio::select! {
            biased;
            lost = read(Duration::from_mins(1)) => panic!("a lost read has ended: {lost:?}"),
            stale = later => assert!(stale.is_err(), "an old answer confirmed a read: {stale:?}"),
        }
    });
}

/// R14: a silent follower delays a router's reads once, and only briefly.
#[test]
fn a_router_stops_asking_a_silent_follower() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        ranch.read_at(leader, &tenant).await.expect("it leads");
        for silent in others_than(leader) {
            let reads = links_to_leader(ranch, leader, tenant.group).await;
            ranch
                .cluster
                .lose_requests(move |from, to, _| (from, to) == (Host::Clients, silent.into()));
            let mut slow = Vec::new();
            for _ in 0..20 {
                let began = Instant::now();
                reads.call(leader, tenant.get(false), began + BRIEFLY).await.unwrap();
                slow.extend(Some(began.elapsed()).filter(|it| it.as_millis() >= 20));
            }
            assert!(slow.len() <= 1 && slow.iter().all(|it| it.as_millis() < 50), "{slow:?}");
        }
    });
}

/// R2: a router asks a follower itself, and uses no reply that the follower does not confirm.
#[test]
fn a_router_drops_the_reply_of_a_deposed_leader() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        ranch.read_at(leader, &tenant).await.expect("it leads");
        let reads = links_to_leader(ranch, leader, tenant.group).await;
        let read = async || {
            let reply = reads.call(leader, tenant.get(false), Instant::now() + 2 * BRIEFLY).await;
            reply.map(|reply| text_of(reply.body.unwrap()))
        };
        ranch.cluster.lose_requests(|from, _, request| {
            from == Host::Clients && matches!(request.body, Some(Body::StillFollows(_)))
        });
        assert_eq!(read().await.as_deref(), Ok("first;"), "the leader can ask its followers");
        assert_eq!(ranch.logged("a read is repeated without its confirmation"), 1);
        pass_only_reads(ranch, leader);
        assert_eq!(read().await.as_deref(), Ok("first;"), "the router can ask the other follower");
        write_at_successor(ranch, leader, &tenant).await;
        let stale = read().await;
        assert!(stale.is_err(), "a router used the reply of a deposed leader: {stale:?}");
    });
}

/// R2: a read at a leader needs answers that are given after it has arrived. It does not wait for
/// the rounds of earlier reads either.
#[test]
fn each_read_at_a_leader_takes_a_round_trip_of_its_own() {
    simulate_sites(ROUND_TRIP, async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        ranch.read_at(leader, &tenant).await.expect("it leads");
        let read = async |number: u32| {
            sleep(ROUND_TRIP * number / 10).await;
            let (count, read) = round_trips(ROUND_TRIP, ranch.read_at(leader, &tenant)).await;
            read.expect("it leads");
            count
        };
        let counts = futures_util::future::join_all((0..20).map(read)).await;
        assert!(counts.iter().all(|it| *it > 0.95), "a read joined an earlier round: {counts:?}");
        assert!(counts.iter().all(|it| *it < 1.3), "a read waited for another: {counts:?}");
    });
}

#[test]
fn a_leader_asks_its_nearest_follower() {
    simulate_sites(ROUND_TRIP, async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        ranch.read_at(leader, &tenant).await.expect("it leads");
        for (follower, part) in others_than(leader).into_iter().zip([0.6, 0.2]) {
            ranch.set_round_trip(leader, follower, ROUND_TRIP.mul_f64(part));
            sleep(BRIEFLY).await;
            let (count, read) = round_trips(ROUND_TRIP, ranch.read_at(leader, &tenant)).await;
            assert!(read.is_ok() && count < part + 0.2, "{read:?} after {count} round trips");
        }
    });
}

fn five_nodes<const REPLICAS: u32>(config: &mut Config) {
    config.nodes = (1..=5).map(|id| node_config(id, true)).collect();
    config.cluster.replicas = REPLICAS;
}

/// R2: of five replicas, a leader and a follower that has missed the election are no majority.
#[test]
fn a_deposed_leader_and_one_of_four_followers_answer_no_read() {
    simulate_with(five_nodes::<5>, async |ranch| {
        let tenant = ranch.add_tenant("will", GroupId(1), "first;").await;
        let mut majority = ranch.nodes();
        let leader = ranch.wait_for_leader(&majority, tenant.group).await;
        majority.retain(|node| *node != leader);
        let follower = majority.remove(0);
        let read = async || forward(ranch, (follower, leader), &tenant).await;
        wait_until("it forwards a read", async || read().await.is_ok()).await;
        for (one, other) in majority.iter().flat_map(|it| [(leader, *it), (follower, *it)]) {
            ranch.cluster.cut(one.into(), other.into());
            ranch.cluster.cut(other.into(), one.into());
        }
        let next = ranch.wait_for_leader(&majority, tenant.group).await;
        ranch.ask(next, tenant.append("second;")).await.expect("three are enough");
        let stale = read().await;
        assert!(stale.is_err(), "a deposed leader answered {stale:?}");
    });
}

/// R2: a forwarded read needs no round, but still waits for an entry that its own node has shown.
#[test]
fn a_forwarded_read_is_as_new_as_an_earlier_stale_read() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let follower = others_than(leader)[0];
        let read = async || forward(ranch, (follower, leader), &tenant).await;
        let without_round = || ranch.logged("a read needs no round");
        wait_until("it states its vote", async || read().await.is_ok() && without_round() > 0)
            .await;
        ranch.cluster.set_apply_delay(leader.into(), Duration::from_millis(900));
        let (written, ()) = tokio::join!(ranch.ask(leader, tenant.append("second;")), async {
            let is_shown = async || ranch.stale_read(follower, &tenant).await == "first;second;";
            wait_until("the follower applies it", is_shown).await;
            assert_eq!(ranch.stale_read(leader, &tenant).await, "first;", "the leader is not late");
            let before = without_round();
            assert_eq!(read().await.as_deref(), Ok("first;second;"));
            assert!(without_round() > before, "the read had a round");
        });
        written.unwrap();
    });
}

/// Reads through all nodes, and through a router at a site of its own.
async fn reads_take_one_round_trip(ranch: &Ranch) {
    let router = Host::Router(1);
    for node in ranch.nodes() {
        ranch.set_round_trip(router, node, ROUND_TRIP);
    }
    let tenant = ranch.add_tenant("will", GroupId(1), "first;").await;
    let key = ranch.add_key(&tenant.id).await;
    ranch.start_router().await;
    let replicas = ranch.directory(NODES[0]).nodes_of(tenant.group);
    for host in ranch.nodes().into_iter().map(Host::from).chain([router]) {
        let mut client = Client::new(host.http_addr(), Some(&key));
        // These reads open the links.
        for _ in 0..3 {
            count_read(&mut client, "linearizable").await;
        }
        let count = count_read(&mut client, "linearizable").await;
        assert!(count < 1.3, "a read through {host} took {count} round trips");
    }
    for node in replicas {
        let count = count_read(&mut client_at(node, &key), "stale").await;
        assert!(count < 0.3, "a stale read at node {node} took {count} round trips");
    }
}

#[test]
fn a_read_takes_one_round_trip_also_without_a_local_replica() {
    let test = async |ranch: &Ranch| reads_take_one_round_trip(ranch).await;
    simulate_sites_with(ROUND_TRIP, five_nodes::<3>, test);
}

#[test]
fn a_read_takes_one_round_trip_also_with_five_replicas() {
    let test = async |ranch: &Ranch| reads_take_one_round_trip(ranch).await;
    simulate_sites_with(ROUND_TRIP, five_nodes::<5>, test);
}

/// R2, R14: while the leader has not applied an entry that a follower already shows, reads of its
/// tenant wait, and those of other tenants do not.
#[test]
fn a_read_waits_only_for_committed_entries_of_its_tenant() {
    const LATE: Duration = Duration::from_millis(900);

    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let neighbour = ranch.add_tenant("neighbour", tenant.group, "own;").await;
        ranch.read_at(leader, &tenant).await.expect("it leads");
        ranch.cluster.set_apply_delay(leader.into(), LATE);
        let began = Instant::now();
        let (written, ()) = tokio::join!(ranch.ask(leader, tenant.append("second;")), async {
            let follower = others_than(leader)[0];
            let is_shown = async || ranch.stale_read(follower, &tenant).await == "first;second;";
            wait_until("the follower applies it", is_shown).await;
            assert_eq!(ranch.read_at(leader, &neighbour).await.as_deref(), Ok("own;"));
            assert!(began.elapsed() < LATE, "the neighbour has waited");
            assert_eq!(ranch.read_at(leader, &tenant).await.as_deref(), Ok("first;second;"));
        });
        written.unwrap();
    });
}

/// R2: a node that has just started may have lost votes, if its disk was restored from a backup. It
/// does not confirm that it follows a leader until it has ruled that out.
#[test]
fn a_node_that_has_just_started_confirms_no_leader() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let (follower, leading) =
            (others_than(leader)[0], ranch.status(leader, tenant.group).await);
        let vote = Vote { term: leading.term, replica: leading.replica, committed: true };
        let (from, target) = (leading.replica, ranch.status(follower, tenant.group).await.replica);
        let check = Request { from, target, ..request(tenant.group, Body::StillFollows(vote)) };
        let confirms = async || {
            ranch.ask(follower, check.clone()).await.unwrap() == reply::Body::StillFollows(true)
        };
        assert!(confirms().await);
        ranch.kill(follower);
        ranch.cluster.delay(leader.into(), Host::from(follower), Duration::from_millis(100));
        ranch.start(follower).await;
        assert!(!confirms().await && ranch.node_status(follower).await.starting);
        wait_until("it confirms its leader again", confirms).await;
        assert!(!ranch.node_status(follower).await.starting, "it confirmed while it started");
    });
}

/// R2: for the same reason, such a node states no vote when it forwards a read.
#[test]
fn a_node_that_has_just_started_states_no_vote() {
    static STATED: AtomicU64 = AtomicU64::new(0);

    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let follower = others_than(leader)[0];
        ranch.kill(follower);
        ranch.cluster.lose_requests(move |from, _, request| {
            if let Some(Body::Read(read)) = &request.body
                && let Some(confirmation) = &read.confirmation
            {
                let is_own = |id: &u64| Host::from(ReplicaId(*id).node()) == from;
                STATED.fetch_add(u64::from(confirmation.replicas.iter().any(is_own)), Relaxed);
            }
            false
        });
        ranch.start(follower).await;
        let reads = async || forward(ranch, (follower, leader), &tenant).await.is_ok();
        wait_until("it forwards a read", reads).await;
        assert!(ranch.node_status(follower).await.starting);
        assert_eq!(STATED.load(Relaxed), 0, "it stated its vote while it started");
        wait_until("it states its vote", async || reads().await && STATED.load(Relaxed) > 0).await;
    });
}

#[test]
fn reads_do_not_wait_for_slow_disks() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        ranch.read_at(leader, &tenant).await.expect("it leads");
        ranch.set_fsync_ms(500);
        let reads = async {
            for _ in 0..20 {
                ranch.read_at(leader, &tenant).await.expect("it leads");
            }
        };
        let timed = async { tokio::time::timeout(BRIEFLY, reads).await.expect("reads are fast") };
        ranch.write_during(&tenant, Box::pin(timed)).await;
    });
}

/// A watcher receives each change as soon as it is made.
#[test]
fn a_request_waits_for_the_next_change_of_its_tenant() {
    simulate(async |ranch| {
        let (tenant, leader) = ranch.first_tenant().await;
        let other = ranch.add_tenant("other", tenant.group, "first;").await;
        let changes = async |after, wait: Duration| {
            let list =
                ListChanges { after, wait_ms: wait.as_millis() as u32, ..Default::default() };
            let reply = ranch.ask(leader, tenant.query(read_request::Kind::Changes(list), false));
            let read_reply::Kind::Changes(page) = read_kind(reply.await.unwrap()) else { panic!() };
            let revisions: Vec<_> = page.changes.iter().map(|change| change.revision).collect();
            (revisions, page.complete_to, page.revision)
        };
        assert_eq!(changes(0, Duration::ZERO).await, (vec![1], 1, 1));
        let began = Instant::now();
        assert!(changes(1, BRIEFLY).await.0.is_empty() && began.elapsed() >= BRIEFLY);
        let (next, _) = tokio::join!(changes(1, SOON / 2), async {
            ranch.call(other.append("does not end the wait")).await;
            ranch.call(tenant.append("second;")).await
        });
        assert_eq!(next, (vec![2], 2, 2));
        assert!(began.elapsed() < 2 * BRIEFLY, "the write did not wake the request");
    });
}

//! The status of clusters in various states.

use ranch_api::admin::{Moves, Moving, Versions};
use ranch_proto::ReplicaId;
use ranch_proto::schema::record::Entity;
use ranch_proto::schema::{
    ClusterRecord, NodeRecord, Record, ReplicaHash, ReplicaProgress, ShardRecord, SnapshotTransfer,
    VerifyResult, verify_result::Verdict,
};
use ranch_proto::versions::{FORMATS, SERVED_MIN};

use super::*;

fn summarize(directory: &Directory, replies: &StatusReplies) -> Cluster {
    super::summarize(directory, replies, &Distrust::new())
}

fn replica(node: u32) -> u64 {
    ReplicaId::new(NodeId(node), 1).0
}

fn directory() -> Directory {
    let mut directory = Directory::default();
    let mut put = |entity| directory.apply(Record { entity: Some(entity), removed: false });
    put(Entity::Cluster(ClusterRecord {
        name: "home".into(),
        version: FORMATS.max,
        ..Default::default()
    }));
    for id in 1..=3 {
        let name = format!("node{id}");
        put(Entity::Node(NodeRecord { id, name, incarnation: 1, ..Default::default() }));
    }
    let replicas = (1..=3).map(replica).collect();
    put(Entity::Shard(ShardRecord { id: 1, replicas, initialized: true, ..Default::default() }));
    directory
}

fn group(group: u32, node: u32, state: &str, term: u64) -> GroupStatus {
    GroupStatus {
        group,
        replica: replica(node),
        state: state.into(),
        term,
        last_index: 100,
        voters: (1..=3).map(replica).collect(),
        scrolls: 5,
        last_write_ms: 7,
        ..Default::default()
    }
}

fn leading(id: u32, node: u32, term: u64, matched: u64) -> GroupStatus {
    let progress = (1..=3)
        .map(|other| ReplicaProgress {
            replica: replica(other),
            matched: if other == node { 100 } else { matched },
        })
        .collect();
    GroupStatus { progress, ..group(id, node, "leader", term) }
}

fn status_reply(node: u32, groups: Vec<GroupStatus>) -> (NodeId, Option<NodeStatusReply>) {
    (NodeId(node), Some(NodeStatusReply { node, pid: 40 + node, groups, ..Default::default() }))
}

fn follower_reply(node: u32) -> (NodeId, Option<NodeStatusReply>) {
    status_reply(node, vec![group(1, node, "follower", 4)])
}

#[test]
fn nodes_with_expired_certificates_are_neither_down_nor_lost() {
    let (node, mut cut_off) = follower_reply(3);
    cut_off.as_mut().unwrap().silence_ms.extend([(1, 60_000), (2, 60_000)]);
    let replies = StatusReplies::from([(NodeId(1), None), (NodeId(2), None), (node, cut_off)]);
    let has =
        |cluster: &Cluster, check: Check| cluster.checks.iter().any(|it| it.code == check.code);
    let silent = summarize(&directory(), &replies);
    assert!(has(&silent, Check::NO_LEADER) && has(&silent, Check::MAJORITY_LOST));
    let distrust = [1, 2].map(|node| (NodeId(node), "expired".to_owned())).into();
    let cluster = super::summarize(&directory(), &replies, &distrust);
    let problem =
        |id| format!("this router cannot ask node {id} (node{id}) for its state: expired");
    assert_eq!(cluster.problems, [1, 2].map(problem));
    assert!(has(&cluster, Check::CERTIFICATE) && cluster.is_unknown(1) && !cluster.is_unknown(3));
}

#[test]
fn a_healthy_ranch_is_ok() {
    let follower = |node| vec![group(0, node, "follower", 4), group(1, node, "follower", 4)];
    let leader = vec![leading(0, 2, 4, 100), leading(1, 2, 4, 97)];
    let replies = StatusReplies::from([
        status_reply(1, follower(1)),
        status_reply(2, leader),
        status_reply(3, follower(3)),
    ]);
    let cluster = summarize(&directory(), &replies);
    assert_eq!(cluster.status(), "ok", "{:?}", cluster.problems);
    let shard = &cluster.shards[0];
    assert_eq!((shard.leader, shard.term, shard.lag), (Some(2), 4, Some(3)));
    assert_eq!(shard.replicas, [1, 2, 3]);
    assert_eq!(shard.voters, ["1.1", "2.1", "3.1"]);
    assert_eq!((cluster.scrolls, cluster.last_write_ms), (5, 7));
    assert_eq!((cluster.nodes[0].pid, &*cluster.nodes[0].state), (Some(41), "up"));
}

#[test]
fn a_lasting_backlog_is_a_problem() {
    let cluster = |late_ms| {
        let late = GroupStatus { backlog: Some(88), late_ms, ..group(1, 3, "follower", 4) };
        let leader = GroupStatus { backlog: Some(0), ..leading(1, 2, 4, 100) };
        let replies = StatusReplies::from([
            follower_reply(1),
            status_reply(2, vec![leading(0, 2, 4, 100), leader]),
            status_reply(3, vec![late]),
        ]);
        summarize(&directory(), &replies)
    };
    let brief = cluster(1_500);
    let backlog: Vec<_> = brief.shards[0].backlog.iter().map(|of| (of.node, of.entries)).collect();
    assert_eq!((brief.status(), backlog), ("ok", vec![(2, 0), (3, 88)]));
    let lasting = cluster(7_200);
    let expected = "node 3 has been applying the log of shard 1 late for 7 s, with a backlog of 88";
    assert_eq!((lasting.status(), lasting.problems.len()), ("degraded", 1));
    assert!(lasting.problems[0].starts_with(expected), "{:?}", lasting.problems);
}

#[test]
fn a_replica_that_does_not_vote_yet_is_a_problem() {
    let mut directory = directory();
    let replicas = vec![replica(1), replica(2), ReplicaId::new(NodeId(3), 2).0];
    let shard = ShardRecord { id: 1, replicas, initialized: true, ..Default::default() };
    directory.apply(Record { entity: Some(Entity::Shard(shard)), removed: false });
    let leader = vec![leading(0, 2, 4, 100), leading(1, 2, 4, 100)];
    let replies =
        StatusReplies::from([follower_reply(1), status_reply(2, leader), status_reply(3, vec![])]);
    let cluster = summarize(&directory, &replies);
    assert_eq!(cluster.problems, ["node 3's replica of shard 1 is catching up"]);
}

#[test]
fn a_voter_that_its_node_has_lost_is_a_problem() {
    let replies = StatusReplies::from([
        follower_reply(1),
        status_reply(2, vec![leading(0, 2, 4, 100), leading(1, 2, 4, 100)]),
        status_reply(3, vec![]),
    ]);
    let cluster = summarize(&directory(), &replies);
    assert_eq!(cluster.problems, ["node 3's replica of shard 1 is catching up"]);
}

#[test]
fn a_node_that_does_not_respond_degrades_the_cluster() {
    let follower = vec![group(0, 1, "follower", 4), group(1, 1, "follower", 4)];
    let leader = vec![leading(0, 2, 4, 100), leading(1, 2, 4, 100)];
    let replies = StatusReplies::from([
        status_reply(1, follower),
        status_reply(2, leader),
        (NodeId(3), None),
    ]);
    let cluster = summarize(&directory(), &replies);
    assert_eq!(cluster.status(), "degraded");
    assert_eq!((cluster.nodes[2].pid, &*cluster.nodes[2].state), (None, "down"));
    assert_eq!(cluster.problems, ["node 3 (node3) does not answer"]);
}

#[test]
fn a_node_that_was_just_started_is_not_up_yet() {
    let follower = |node| vec![group(0, node, "follower", 4), group(1, node, "follower", 4)];
    let leader = vec![leading(0, 2, 4, 100), leading(1, 2, 4, 100)];
    let (id, started) = status_reply(3, follower(3));
    let started = started.map(|started| NodeStatusReply { starting: true, ..started });
    let replies =
        StatusReplies::from([status_reply(1, follower(1)), status_reply(2, leader), (id, started)]);
    let cluster = summarize(&directory(), &replies);
    let states: Vec<_> = cluster.nodes.iter().map(|node| &*node.state).collect();
    assert_eq!((states, cluster.status()), (vec!["up", "up", "starting"], "ok"));
}

#[test]
fn a_shard_without_a_leader_is_down() {
    let follower = |node| vec![leading(0, node, 4, 100), group(1, node, "candidate", 9)];
    let replies = StatusReplies::from([status_reply(1, follower(1)), status_reply(2, follower(2))]);
    let cluster = summarize(&directory(), &replies);
    assert_eq!(cluster.status(), "down");
    let shard = &cluster.shards[0];
    assert_eq!((shard.leader, shard.term, shard.lag), (None, 9, None));
    assert!(cluster.problems.iter().any(|problem| problem == "shard 1 has no leader"));
}

#[test]
fn a_leader_that_no_majority_follows_does_not_count() {
    let lost = |leader| GroupStatus { lost_majority: true, ..leader };
    let alone = vec![leading(0, 1, 4, 100), lost(leading(1, 1, 4, 100))];
    let cluster = summarize(&directory(), &StatusReplies::from([status_reply(1, alone.clone())]));
    assert_eq!((cluster.status(), cluster.shards[0].leader), ("down", None));
    let words =
        "shard 1 is not served: node 1 leads it, but cannot reach a majority of its replicas";
    assert!(cluster.problems.iter().any(|problem| problem == words), "{:?}", cluster.problems);
    // The others have elected a successor.
    let successor = vec![leading(1, 2, 5, 100)];
    let replies = StatusReplies::from([status_reply(1, alone), status_reply(2, successor)]);
    assert_eq!(summarize(&directory(), &replies).shards[0].leader, Some(2));
}

#[test]
fn a_node_that_waits_is_a_problem_but_serves_requests() {
    let leader = vec![leading(0, 2, 4, 100), leading(1, 2, 4, 100)];
    let (id, waits) = status_reply(2, leader);
    let waiting_for = vec!["its name a: node 1 (a) uses the same".to_owned()];
    let waits = waits.map(|reply| NodeStatusReply { waiting_for, ..reply });
    let replies = StatusReplies::from([follower_reply(1), (id, waits), follower_reply(3)]);
    let cluster = summarize(&directory(), &replies);
    assert_eq!(cluster.status(), "degraded");
    let words = "node 2 (node2) serves, but waits for its name a: node 1 (a) uses the same";
    assert_eq!(cluster.problems, [words]);
}

#[test]
fn the_leader_with_the_highest_term_counts() {
    let old = vec![leading(1, 1, 3, 100)];
    let new = vec![leading(1, 2, 4, 100)];
    let cluster =
        summarize(&directory(), &StatusReplies::from([status_reply(1, old), status_reply(2, new)]));
    assert_eq!(cluster.shards[0].leader, Some(2));
}

#[test]
fn a_replica_far_behind_or_without_progress_is_a_problem() {
    let mut status = leading(1, 2, 4, 100);
    status.last_index = 5_000;
    for (slowest, is_reported) in [(follower_reply(1), true), ((NodeId(1), None), false)] {
        let replies = StatusReplies::from([slowest, status_reply(2, vec![status.clone()])]);
        let cluster = summarize(&directory(), &replies);
        assert_eq!(cluster.shards[0].lag, Some(4_900));
        let problems = cluster.problems.join("; ");
        assert_eq!(problems.contains("4900 entries behind"), is_reported, "{problems}");
    }
    status.progress.retain(|progress| progress.replica != replica(3));
    let cluster = summarize(&directory(), &StatusReplies::from([status_reply(2, vec![status])]));
    assert_eq!(cluster.shards[0].lag, Some(5_000));
}

#[test]
fn before_the_directory_arrives_it_is_down() {
    let cluster = summarize(&Directory::default(), &StatusReplies::new());
    assert_eq!(cluster.status(), "down");
    assert!(cluster.meta.is_none());
}

#[test]
fn moves_are_reported_and_are_no_problem() {
    let mut directory = directory();
    let four = ReplicaId::new(NodeId(4), 2).0;
    let node = NodeRecord { id: 4, incarnation: 1, leaving: true, ..Default::default() };
    directory.apply(Record { entity: Some(Entity::Node(node)), removed: false });
    let shard = ShardRecord {
        id: 1,
        replicas: (1..=3).map(replica).collect(),
        initialized: true,
        goal: vec![1, 4, 5],
        adding: four,
        removing: replica(2),
        move_ms: 9,
        ..ShardRecord::default()
    };
    directory.apply(Record { entity: Some(Entity::Shard(shard)), removed: false });
    let sending =
        vec![SnapshotTransfer { to: four, sent: 300, elapsed_ms: 1_000, ..Default::default() }];
    let mut leader = GroupStatus { bytes: 900, sending, ..leading(1, 1, 4, 100) };
    leader.learners.push(four);
    let replies = StatusReplies::from([
        status_reply(1, vec![leading(0, 1, 4, 100), leader]),
        follower_reply(2),
        follower_reply(3),
        status_reply(4, vec![]),
    ]);
    let cluster = summarize(&directory, &replies);
    assert!(cluster.problems.is_empty(), "{:?}", cluster.problems);
    let moving = Moving { to: Some(4), from: Some(2), sent_bytes: 300, total_bytes: 900 };
    assert_eq!((cluster.shards[0].moving.clone(), cluster.shards[0].lag), (Some(moving), Some(0)));
    let moves =
        Moves { running: 1, waiting: 1, wanted: 3, placed: 1, bytes_left: 1_500, eta_s: Some(5) };
    assert_eq!(cluster.moves, Some(moves));
    assert_eq!((&*cluster.nodes[0].duty, &*cluster.nodes[3].duty), ("serving", "leaving"));
}

#[test]
fn notes_say_what_prevents_the_next_version() {
    use ranch_proto::versions::{SupportedVersions, VersionRange};

    let (at, next) = (SERVED_MIN, SERVED_MIN + 1);
    let (one, ours) = (VersionRange { min: 1, max: 1 }, VersionRange { min: at, max: next });
    let cluster_at = |at: u32, formats: [Option<VersionRange>; 3]| {
        let mut directory = directory();
        let cluster = ClusterRecord { version: at, ..directory.cluster.clone().unwrap() };
        directory.apply(Record { entity: Some(Entity::Cluster(cluster)), removed: false });
        let replies = (1..).zip(formats).map(|(id, formats)| {
            let (id, reply) = status_reply(id, Vec::new());
            let versions =
                formats.map(|formats| SupportedVersions { formats, protocols: one }.to_wire());
            (id, reply.map(|reply| NodeStatusReply { versions, ..reply }))
        });
        summarize(&directory, &replies.collect())
    };
    let old = cluster_at(at - 1, [Some(ours), Some(one), Some(ours)]);
    let pending = old.checks.iter().find(|it| it.code == Check::UPGRADE_PENDING.code).unwrap();
    assert!(pending.message.ends_with(&format!("from {at} on: it waits for node2")), "{pending:?}");
    let mixed = cluster_at(at, [Some(ours), Some(VersionRange { max: at, ..ours }), Some(ours)]);
    assert_eq!((mixed.cluster_version, mixed.next_version), (at, None));
    assert_eq!(mixed.nodes[1].formats, Versions { min: at, max: at });
    let note = format!("the ranch stays at cluster version {at} until node2 supports {next}, too");
    assert_eq!(mixed.notes, [note]);
    let ready = cluster_at(at, [Some(ours); 3]);
    assert_eq!(ready.next_version, Some(next));
    assert!(ready.notes[0].contains("upgrade --finish"), "{:?}", ready.notes);
    let done = cluster_at(next, [Some(ours); 3]);
    assert_eq!((done.cluster_version, done.next_version, done.notes.len()), (next, None, 0));
    let shown = serde_json::to_value(&done).unwrap();
    assert_eq!(shown["cluster_version"], next);
    assert_eq!(shown["nodes"][0]["protocols"], serde_json::json!({"min": 1, "max": 1}));
}

#[test]
fn the_status_says_which_fixes_wait_and_until_when() {
    use ranch_proto::versions::{SupportedVersions, VersionRange};

    let (at, next) = (SERVED_MIN, SERVED_MIN + 1);
    let fixes = [(at, "an active fix"), (next, "one fix"), (next, "another fix")];
    // Node 2 leads, and node 3 supports up to `max`.
    let findings = |version: u32, max: u32, held_until_ms: u64| {
        let mut directory = directory();
        directory.cluster.as_mut().unwrap().version = version;
        let replies = (1..=3).map(|id| {
            let meta = if id == 2 { leading(0, 2, 4, 100) } else { group(0, id, "follower", 4) };
            let (node, reply) = status_reply(id, vec![meta]);
            let formats = VersionRange { min: at, max: if id == 3 { max } else { next } };
            let versions =
                Some(SupportedVersions { formats, ..SupportedVersions::ours() }.to_wire());
            let version_held_until_ms = if id == 2 { held_until_ms } else { 1 };
            (node, reply.map(|it| NodeStatusReply { versions, version_held_until_ms, ..it }))
        });
        let replies = replies.collect();
        let mut cluster = summarize(&directory, &replies);
        cluster.checks.clear();
        versions::describe(&directory, &replies, &fixes, &mut cluster);
        cluster.checks
    };
    for (max, held_until_ms, when) in [
        (next, 4_102_444_800_000, "at 2100-01-01T00:00:00"),
        (next, 1, "once all nodes are up"),
        (next, u64::MAX, "only on request"),
        (at, 0, "a day after the last node is upgraded"),
    ] {
        let [found] = &findings(at, max, held_until_ms)[..] else { panic!("{when}") };
        assert_eq!(found.code, "fixes_waiting");
        assert!(found.message.contains(when), "{found:?}");
        assert!(found.message.ends_with(": one fix; another fix"), "{found:?}");
        assert!(found.remedy.contains("ranch upgrade --finish"));
    }
    assert_eq!(findings(next, next, 0), []);
}

/// A comparison in which the replica of node 3 differs from the others.
fn differing(at_ms: u64, majority: &'static [u8]) -> VerifyResult {
    let one = |node, hash: &'static [u8]| ReplicaHash {
        replica: replica(node),
        hash: hash.into(),
        ..Default::default()
    };
    VerifyResult {
        verdict: Verdict::Divergent.into(),
        index: 77,
        at_ms,
        replicas: vec![one(1, b"a"), one(2, b"a"), one(3, b"b")],
        majority: majority.into(),
        ..Default::default()
    }
}

#[test]
fn differing_replicas_are_a_problem_until_they_are_replaced_or_equal() {
    let problems = |leader: GroupStatus, other: GroupStatus| {
        let meta = leading(0, 2, 4, 100);
        let replies = StatusReplies::from([
            status_reply(1, vec![other]),
            status_reply(2, vec![meta, leader]),
            follower_reply(3),
        ]);
        summarize(&directory(), &replies).problems
    };
    let follower = || group(1, 1, "follower", 4);
    let leader = |verified| GroupStatus { verified, ..leading(1, 2, 4, 100) };
    let found = problems(leader(Some(differing(5, b"a"))), follower());
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(
        found[0].contains("shard 1 differ at entry 77: node 3's differs from the majority"),
        "{found:?}"
    );
    let undecided = problems(leader(Some(differing(5, b""))), follower());
    assert!(undecided[0].contains("no majority of them agrees"), "{undecided:?}");
    // The former leader has found the difference. The current one has not compared yet, or found
    // none.
    let led = GroupStatus { verified: Some(differing(5, b"a")), ..follower() };
    assert_eq!(problems(leader(None), led.clone()).len(), 1);
    let alike = VerifyResult { verdict: Verdict::Identical.into(), at_ms: 6, ..Default::default() };
    assert!(problems(leader(Some(alike)), led).is_empty());
    // Replaced: another replica of node 3 is a member now.
    let voters = vec![replica(1), replica(2), ReplicaId::new(NodeId(3), 2).0];
    let renewed = GroupStatus { voters, ..leader(Some(differing(5, b"a"))) };
    let found = problems(renewed, follower());
    assert!(!found.iter().any(|problem| problem.contains("differ")), "{found:?}");
}

#[test]
fn routers_are_listed_and_old_ones_delay_the_next_version() {
    use ranch_proto::schema::{RouterStatus, Watcher};
    use ranch_proto::versions::SupportedVersions;

    let (version, format_max) = ("9+abc".into(), FORMATS.max);
    let new =
        Watcher { node: 0, version, boot: 7, format_max, http_port: 1337, ..Watcher::default() };
    let old = Watcher { version: "8".into(), boot: 8, format_max: format_max - 1, ..new.clone() };
    let router = |host: &str, process: &Watcher| RouterStatus {
        host: host.into(),
        process: Some(process.clone()),
        ..Default::default()
    };
    let cluster_at = |version: u32| {
        let mut directory = directory();
        directory.cluster.as_mut().unwrap().version = version;
        let replies = (1..=3).map(|id| {
            let (node, reply) = status_reply(id, Vec::new());
            let routers = vec![if id == 3 { router("b", &old) } else { router("a", &new) }];
            let versions = Some(SupportedVersions::ours().to_wire());
            (node, reply.map(|reply| NodeStatusReply { routers, versions, ..reply }))
        });
        summarize(&directory, &replies.collect())
    };
    let waiting = cluster_at(FORMATS.max - 1);
    let builds: Vec<_> = waiting.routers.iter().map(ranch_api::admin::Router::build).collect();
    assert_eq!(builds, ["9+abc", "8"]);
    assert_eq!(waiting.routers[0].port, Some(1337));
    assert_eq!((waiting.next_version, waiting.notes.len()), (None, 1), "{:?}", waiting.notes);
    assert!(waiting.notes[0].contains("until the router at b"), "{:?}", waiting.notes);
    let notes = cluster_at(FORMATS.max).notes;
    assert!(notes.len() == 1 && notes[0].contains("requests may fail"), "{notes:?}");
}

#[test]
fn settings_that_are_not_in_effect_are_noted() {
    let mut directory = directory();
    let cluster = directory.cluster.as_mut().unwrap();
    cluster.replicas = 1;
    let mut config = ranch_config::Config::default();
    config.cluster.name.clone_from(&cluster.name);
    config.cluster.replicas = 1;
    let notes = |configs: [&ranch_config::Config; 3]| {
        let replies = (1..).zip(configs).map(|(id, config)| {
            let (node, reply) = status_reply(id, Vec::new());
            let settings = config.node_settings().into_iter().collect();
            (node, reply.map(|reply| NodeStatusReply { settings, ..reply }))
        });
        let mut notes = summarize(&directory, &replies.collect()).notes;
        assert!(notes.remove(0).contains("too few shards to fill 3 nodes"));
        notes
    };
    let mut other = config.clone();
    other.storage.log_keep_mb += 1;
    other.cluster.shards = Some(directory.shards.len() as u32);
    assert!(notes([&config, &other, &other]).is_empty());
    (other.cluster.name, other.cluster.shards, other.cluster.replicas) = ("x".into(), Some(99), 3);
    let found = notes([&config, &other, &other]);
    let expected = [
        "[cluster] name = \"x\" on node2, node3 has no effect",
        "[cluster] shards = 99 on node2, node3 has no effect",
        "[cluster] replicas = 3 on node2, node3 has no effect: the ranch keeps 1",
    ];
    assert_eq!(found.len(), expected.len(), "{found:?}");
    assert!(found.iter().zip(expected).all(|(note, start)| note.starts_with(start)), "{found:?}");
}

#[test]
fn settings_that_differ_within_a_release_are_a_warning() {
    use ranch_proto::schema::{RouterStatus, Watcher};

    let found = |version: &str, text: &str| {
        let replies = [(1, "1", ""), (2, version, text)].map(|(id, version, text)| {
            let config = ranch_config::Config::parse(text).unwrap();
            let (version, settings) = (version.to_owned(), config.common_settings());
            let (settings, own) = (settings.into_iter().collect(), version.clone());
            let process = Watcher { version: own, settings, http_port: 80, ..Watcher::default() };
            let (host, process) = (format!("h{id}"), Some(process));
            let routers = vec![RouterStatus { host, process, ..RouterStatus::default() }];
            let settings = config.node_settings().into_iter().collect();
            let (node, reply) = status_reply(id, Vec::new());
            (node, reply.map(|reply| NodeStatusReply { version, settings, routers, ..reply }))
        });
        let mut checks = summarize(&directory(), &replies.into()).checks;
        checks.retain(|it| it.code == "settings_differ" && !it.blocks_upgrade);
        checks.into_iter().map(|it| it.message).collect::<Vec<_>>()
    };
    let timers = "[cluster]\nheartbeat_ms = 50";
    let expected = "[cluster] heartbeat_ms differs between nodes (100 on node1; 50 on node2)";
    assert_eq!(found("1", timers), [expected]);
    let expected = "[oauth] url differs between routers (\"https://a\" on h2:80; unset on h1:80)";
    assert_eq!(found("1", "[oauth]\nurl = 'https://a'"), [expected]);
    assert!(found("2", timers).is_empty() && found("1", "[limits]\nmemory_mb = 999").is_empty());
}

#[test]
fn a_note_suggests_only_commands_that_work() {
    let note = |setting: &str, value: &str| {
        let mut directory = directory();
        directory.cluster.as_mut().unwrap().replicas = 3;
        directory.shards.insert(GroupId(2), ShardRecord { id: 2, ..ShardRecord::default() });
        let settings = [(format!("[cluster] {setting}"), value.to_owned())].into();
        settings::notes(&directory, &[Node { settings, ..Node::default() }]).concat()
    };
    assert!(note("shards", "3").ends_with("or run `ranch cluster set --shards 3`"));
    assert!(note("shards", "1").ends_with("shards cannot be removed"));
    assert!(note("replicas", "1").ends_with("correct the file"));
    assert!(note("replicas", "5").contains("add nodes and run"));
}

mod checks;

//! The checks of redundancy, lost majorities, backups and recoveries.

use ranch_api::theft::{Theft, credentials};
use ranch_proto::schema::{
    BackupRecord, HealingStatus, HomeZone, Loads, Loss, MoveReason, NodeHealing, RecoveryStatus,
    RemovedNode, RepositoryRecord, Revocation, SecretSetting, TenantRecord, node_healing::Step,
};
use ranch_proto::secret_setting::{NOTIFICATIONS, NOTIFICATIONS_OFF};

use super::*;

const HOUR_MS: u64 = 3_600_000;

/// A cluster with a node in each of `zones`, and a shard on the first `placed` of them.
fn directory_of(zones: &[&str], configured: u32, placed: u32) -> Directory {
    let mut directory = directory();
    directory.cluster.as_mut().unwrap().replicas = configured;
    let node = |(id, zone): (u32, &&str)| {
        let (name, zone) = (format!("node{id}"), (*zone).to_owned());
        (NodeId(id), NodeRecord { id, name, zone, incarnation: 1, ..Default::default() })
    };
    directory.nodes = (1..).zip(zones).map(node).collect();
    directory.shards.get_mut(&GroupId(1)).unwrap().replicas = (1..=placed).map(replica).collect();
    directory
}

/// The replies of all nodes while node 1 leads both groups.
fn replies_of(directory: &Directory) -> StatusReplies {
    let status = |id: u32, node: u32| {
        let voters = directory.nodes_of(GroupId(id)).iter().map(|it| replica(it.0)).collect();
        let state = if node == 1 { "leader" } else { "follower" };
        GroupStatus { voters, ..group(id, node, state, 4) }
    };
    let reply = |node: &NodeId| status_reply(node.0, vec![status(0, node.0), status(1, node.0)]);
    directory.nodes.keys().map(reply).collect()
}

fn codes(cluster: &Cluster) -> Vec<&str> {
    cluster.checks.iter().map(|finding| finding.code.as_str()).collect()
}

/// The status and the codes of the findings, while all nodes run.
fn verdict(directory: &Directory) -> String {
    let cluster = summarize(directory, &replies_of(directory));
    format!("{} {}", cluster.status(), codes(&cluster).join(" ")).trim_end().to_owned()
}

/// Also sets up notifications, which a cluster with an old tenant needs.
fn add_tenant(directory: &mut Directory, tenant: TenantRecord) {
    directory.secrets.insert(NOTIFICATIONS.to_owned(), SecretSetting::default());
    directory.tenants.insert(TenantRecord { id: "ann".into(), shard: 1, ..tenant });
}

#[test]
fn missing_replicas_are_a_problem_unless_the_cluster_has_never_had_the_nodes() {
    assert_eq!(verdict(&directory_of(&[""; 3], 3, 3)), "ok");
    assert_eq!(verdict(&directory_of(&[""; 3], 1, 1)), "ok single_copy");
    assert_eq!(verdict(&directory_of(&[""; 2], 3, 2)), "ok too_few_nodes two_nodes");
    assert_eq!(verdict(&directory_of(&[""; 3], 3, 2)), "degraded replicas_missing");
    let mut alone = directory_of(&[""], 3, 1);
    assert_eq!(verdict(&alone), "ok too_few_nodes single_copy");
    alone.removed_nodes.insert(NodeId(2), RemovedNode { lost: true, ..Default::default() });
    assert_eq!(verdict(&alone), "degraded replicas_missing single_copy");
}

#[test]
fn a_drain_and_mixed_versions_are_warnings_that_block_no_upgrade() {
    let mut directory = directory_of(&[""; 3], 3, 3);
    directory.nodes.get_mut(&NodeId(2)).unwrap().draining = true;
    assert_eq!(verdict(&directory), "ok node_drained");
    let mut replies = replies_of(&directory);
    replies.get_mut(&NodeId(3)).unwrap().as_mut().unwrap().version = "9+abc".into();
    let cluster = summarize(&directory, &replies);
    assert_eq!(codes(&cluster), ["node_drained", "upgrade_unfinished"]);
    assert!(cluster.checks[1].message.ends_with("on node1, node2; 9+abc on node3"));
    assert_eq!(cluster.upgrade_blocker(), None);
}

#[test]
fn a_theft_is_reported_until_the_node_leaves_and_no_setting_has_a_stolen_secret() {
    let mut directory = directory_of(&[""; 3], 3, 3);
    directory.nodes.get_mut(&NodeId(3)).unwrap().machine_key = "ab".into();
    directory.revoked_certificates.insert(vec![0xab], Revocation::default());
    assert_eq!(verdict(&directory), "degraded node_revoked");
    directory.nodes.get_mut(&NodeId(3)).unwrap().leaving = true;
    let mut tasks_after = |name: &str, value: String| {
        let setting = SecretSetting { name: name.into(), value: value.into(), revision: 1 };
        directory.secrets.insert(name.into(), setting);
        assert!(!verdict(&directory).contains("node_revoked"));
        verdict(&directory).matches("theft_unfinished").count()
    };
    let urls = |url, heartbeat| format!(r#"{{"url":"{url}","heartbeat_url":"{heartbeat}"}}"#);
    assert_eq!(tasks_after("notifications", urls("a", "b")), 0);
    let stolen = credentials(urls("a", "b").as_bytes()).into_iter().map(|(_, it)| it);
    let mut theft = Theft { fingerprints: stolen.collect(), ..Theft::default() };
    assert_eq!(tasks_after("stolen-ab", serde_json::to_string(&theft).unwrap()), 1);
    theft.is_finished = true;
    assert_eq!(tasks_after("stolen-ab", serde_json::to_string(&theft).unwrap()), 2);
    assert_eq!(tasks_after("notifications", urls("c", "b")), 1);
    assert_eq!(tasks_after("notifications", urls("c", "d")), 0);
}

#[test]
fn a_router_is_down_if_no_node_can_have_it() {
    let mut directory = directory_of(&[""; 3], 3, 3);
    let is_down = |directory: &Directory, replies: &StatusReplies| {
        summarize(directory, replies).checks.iter().any(|it| it.code == Check::ROUTER_DOWN.code)
    };
    let mut replies = replies_of(&directory);
    for node in 1..=3 {
        assert!(!is_down(&directory, &replies));
        replies.get_mut(&NodeId(node)).unwrap().as_mut().unwrap().absent_routers = vec![2];
    }
    let cluster = summarize(&directory, &replies);
    assert_eq!(codes(&cluster), ["router_down"]);
    assert_eq!((cluster.status(), cluster.upgrade_blocker()), ("degraded", None));

    for (node, ms, expected) in [(3, 2_000, false), (3, 60_000, true), (2, 60_000, false)] {
        let mut replies = replies.clone();
        replies.insert(NodeId(node), None);
        replies.get_mut(&NodeId(1)).unwrap().as_mut().unwrap().silence_ms.insert(node, ms);
        assert_eq!(is_down(&directory, &replies), expected, "node {node} is silent for {ms} ms");
    }
    directory.nodes.get_mut(&NodeId(2)).unwrap().draining = true;
    assert!(!is_down(&directory, &replies));
}

#[tokio::test]
async fn a_missing_leader_is_reported_only_if_it_lasts() {
    let directory = directory_of(&[""; 3], 3, 3);
    let settled = replies_of(&directory);
    let mut changing = settled.clone();
    changing.get_mut(&NodeId(1)).unwrap().as_mut().unwrap().groups[1].state = "candidate".into();
    for (queries, expected) in [(1, "ok"), (99, "down")] {
        let mut first = std::iter::repeat_n(&changing, queries);
        let query = || std::future::ready(summarize(&directory, first.next().unwrap_or(&settled)));
        assert_eq!(handover::wait_out(query).await.status(), expected);
    }
}

#[test]
fn a_shared_zone_is_a_warning_if_its_failure_stops_a_shard() {
    assert_eq!(verdict(&directory_of(&["a", "b", "c"], 3, 3)), "ok");
    assert_eq!(verdict(&directory_of(&["a", "b", "a"], 3, 3)), "ok shared_zone");
    assert_eq!(verdict(&directory_of(&["a", "a", "b", "b", "c"], 5, 5)), "ok");
    assert_eq!(verdict(&directory_of(&["a", "a", "a", "b", "c"], 5, 5)), "ok shared_zone");
}

#[test]
fn the_tolerance_counts_the_working_voters_of_the_shards_and_the_meta_group() {
    // The shard is on the first nodes, and all nodes vote in the meta group.
    for (zones, replicas, down, expected) in [
        ("-", 1, &[][..], "0 // single_copy"),
        ("---", 3, &[], "1 //"),
        ("---", 3, &[3], "0 // node_down tolerance_lost"),
        ("-----", 5, &[], "2 //"),
        ("-----", 5, &[5], "1 // node_down tolerance_lost"),
        ("-----", 3, &[5], "1 // node_down"),
        ("-----", 3, &[4, 5], "0 // node_down node_down tolerance_lost"),
        ("abcab", 3, &[], "1 /abc/"),
        ("abcaa", 3, &[], "1 /bc/a shared_zone"),
        ("abcab", 3, &[5], "1 /bc/a node_down tolerance_lost"),
        ("abc", 3, &[3], "0 /c/ab node_down tolerance_lost"),
    ] {
        let zones: Vec<_> =
            zones.split_inclusive(|_| true).map(|it| it.trim_matches('-')).collect();
        let directory = directory_of(&zones, replicas, replicas);
        let mut replies = replies_of(&directory);
        replies.extend(down.iter().map(|node| (NodeId(*node), None)));
        let cluster = summarize(&directory, &replies);
        let it = cluster.tolerance.as_ref().unwrap();
        let (safe, critical) = (it.zones.concat(), it.critical_zones.concat());
        let found = format!("{} /{safe}/{critical} {}", it.nodes, codes(&cluster).join(" "));
        assert_eq!(found.trim_end(), expected, "{zones:?} without {down:?}");
    }
}

#[test]
fn a_voter_that_its_leader_does_not_hear_lowers_the_tolerance() {
    let directory = directory_of(&[""; 3], 3, 3);
    let mut replies = replies_of(&directory);
    for (silence_ms, nodes) in [(500, 1), (20_000, 0)] {
        replies.get_mut(&NodeId(1)).unwrap().as_mut().unwrap().silence_ms.insert(3, silence_ms);
        assert_eq!(summarize(&directory, &replies).tolerance.unwrap().nodes, nodes);
    }
}

#[test]
fn healing_says_when_it_starts_and_that_a_replaced_node_holds_the_version_back() {
    let mut directory = directory_of(&[""; 5], 3, 3);
    let mut replies = replies_of(&directory);
    let nodes = vec![
        NodeHealing { node: 3, step: Step::ManyAway.into(), in_s: Some(420), replicas: 1 },
        NodeHealing { node: 4, step: Step::Replaced.into(), in_s: None, replicas: 0 },
    ];
    let healing = Some(HealingStatus { delay_s: 600, paused_s: 0, nodes });
    replies.get_mut(&NodeId(1)).unwrap().as_mut().unwrap().healing = healing;
    for node in [3, 4].map(NodeId) {
        replies.insert(node, None);
        directory.nodes.get_mut(&node).unwrap().lost = true;
    }
    let cluster = summarize(&directory, &replies);
    let nodes = &cluster.healing.as_ref().unwrap().nodes;
    assert_eq!((&*nodes[0].step, nodes[0].replace_in_s), ("many_away", Some(420)));
    assert!(nodes[1].message.contains("holds the cluster version back"));
    assert!(cluster.checks.last().unwrap().message.ends_with("replacement starts in 7 min"));
    assert_eq!((&*cluster.nodes[2].duty, &*cluster.nodes[3].duty), ("serving", "replaced"));
    directory.nodes.get_mut(&NodeId(4)).unwrap().draining = true;
    assert_eq!(summarize(&directory, &replies).nodes[3].duty, "draining", "the drain is hidden");
}

#[test]
fn healing_that_only_a_file_turns_off_is_a_warning_if_there_is_a_spare_node() {
    for (nodes, chosen, warns) in [(4, None, true), (4, Some(0), false), (3, None, false)] {
        let mut directory = directory_of(&[""; 4][..nodes], 3, 3);
        directory.cluster.as_mut().unwrap().replace_dead_after_s = chosen;
        let mut replies = replies_of(&directory);
        let healing = Some(HealingStatus::default());
        replies.get_mut(&NodeId(1)).unwrap().as_mut().unwrap().healing = healing;
        assert_eq!(codes(&summarize(&directory, &replies)).contains(&"healing_off"), warns);
    }
}

#[test]
fn a_search_index_that_does_not_fit_is_a_warning_that_names_the_setting() {
    let directory = directory_of(&["a", "b", "c"], 3, 3);
    let mut replies = replies_of(&directory);
    let overflow =
        ranch_proto::schema::SearchOverflow { tenants: vec!["ann".into()], limit_mb: 64 };
    replies.get_mut(&NodeId(1)).unwrap().as_mut().unwrap().search_overflow = Some(overflow);
    let cluster = summarize(&directory, &replies);
    assert_eq!(codes(&cluster), ["search_index_full"]);
    assert!(cluster.checks[0].message.contains("[storage] search_index_mb is 64"));
}

#[test]
fn a_new_cluster_is_ready_only_when_its_voters_are_committed() {
    let with_one_voter = |directory: &Directory| {
        let mut replies = replies_of(directory);
        replies.get_mut(&NodeId(1)).unwrap().as_mut().unwrap().groups[0].effective_voters = Some(1);
        summarize(directory, &replies)
    };
    let mut new = directory_of(&[""; 3], 3, 3);
    add_tenant(&mut new, TenantRecord { created_ms: date::now_ms(), ..Default::default() });
    let cluster = with_one_voter(&new);
    assert_eq!((cluster.is_ready(), codes(&cluster)), (false, vec!["meta_voters_missing"]));
    let mut growing = directory_of(&[""; 3], 3, 1);
    growing.tenants = new.tenants;
    assert_eq!(with_one_voter(&growing).status(), "degraded");
}

#[test]
fn a_majority_is_lost_once_it_has_been_silent_or_empty_for_a_while() {
    let directory = directory_of(&[""; 3], 3, 3);
    let lost = |replies: &StatusReplies| {
        let mut findings = summarize(&directory, replies).checks.into_iter();
        findings.find(|it| it.code == "majority_lost").map(|it| it.message)
    };
    let survivor = |silences: [(u32, u64); 2]| {
        let (node, reply) = status_reply(1, vec![group(0, 1, "follower", 4)]);
        let reply = reply.map(|it| NodeStatusReply { silence_ms: silences.into(), ..it });
        StatusReplies::from([(node, reply)])
    };
    let mut recent = survivor([(2, 60_000), (3, 2_000)]);
    recent.get_mut(&NodeId(1)).unwrap().as_mut().unwrap().started_ms = date::now_ms();
    assert_eq!(lost(&recent), None);
    let message = lost(&survivor([(2, 60_000), (3, 20_000)])).unwrap();
    assert!(message.contains("node2, node3; `ranch recover --name NAME`"), "{message}");
    let advice = "node2, node3; `ranch recover --name node1 --lost node2,node3` on the machine";
    let replicas = vec![group(0, 1, "follower", 4), group(1, 1, "follower", 4)];
    let mut waiting = StatusReplies::from([status_reply(1, replicas)]);
    let empty = NodeStatusReply { starting: true, lacks_data: true, ..Default::default() };
    waiting.extend([2, 3].map(|node| (NodeId(node), Some(empty.clone()))));
    let message = lost(&waiting).unwrap();
    assert!(message.contains(advice) && message.ends_with("data: node2, node3"), "{message}");
    waiting.insert(NodeId(3), Some(NodeStatusReply { lacks_data: false, ..empty }));
    assert_eq!(lost(&waiting), None, "a starting node may have its replicas");
    let emptied = StatusReplies::from([
        status_reply(1, vec![leading(0, 1, 4, 100), group(1, 1, "follower", 4)]),
        status_reply(2, vec![]),
        status_reply(3, vec![]),
    ]);
    assert!(lost(&emptied).unwrap().starts_with("the majority of shard 1 has been gone"));
}

#[test]
fn a_failed_or_missing_backup_is_a_problem_and_an_overdue_one_a_warning() {
    let ago = |hours: u64| date::now_ms() - hours * HOUR_MS;
    let with = |created_ms, backup| {
        let mut directory = directory_of(&[""; 3], 3, 3);
        add_tenant(&mut directory, TenantRecord { created_ms, ..Default::default() });
        directory.backup = backup;
        verdict(&directory)
    };
    let stored = |hours| BackupRecord { stored_ms: ago(hours), ..Default::default() };
    assert_eq!(with(ago(35), None), "ok");
    assert_eq!(with(ago(37), None), "degraded backup_missing backup_overdue");
    let mut new = directory_of(&[""; 3], 3, 3);
    let restored = Some(<_>::default());
    add_tenant(&mut new, TenantRecord { created_ms: ago(99), restored, ..Default::default() });
    assert_eq!(verdict(&new), "ok backup_overdue", "a restored cluster is new");
    assert_eq!(with(ago(99), Some(stored(35))), "ok");
    assert_eq!(with(ago(99), Some(stored(37))), "ok backup_overdue");
    assert_eq!(with(ago(999), Some(stored(337))), "degraded backup_overdue backup_missing");
    let failed = BackupRecord { failure: "no room".into(), damaged_chunks: 1, ..stored(1) };
    assert_eq!(with(ago(99), Some(failed)), "degraded backup_failed backup_damaged");

    // A repository's findings replace the warning, but not each other.
    let of = |repositories| with(ago(99), Some(BackupRecord { repositories, ..stored(37) }));
    let weekly = RepositoryRecord {
        interval_s: 604_800,
        active_ms: ago(37),
        claimed_ms: 1,
        ..<_>::default()
    };
    let stalled = RepositoryRecord { interval_s: 60, damaged_chunks: 1, ..weekly.clone() };
    let failing = RepositoryRecord { failing: true, ..stalled.clone() };
    let mut directory = Directory::default();
    let running =
        |it: &RepositoryRecord| RepositoryRecord { running: true, stored_ms: 1, ..it.clone() };
    let repositories = vec![running(&weekly), running(&stalled)];
    directory.backup = Some(BackupRecord { repositories, ..<_>::default() });
    assert_eq!(backup::awaiting_result(&directory, ago(0)).len(), 1, "a late run ends no alarm");
    assert_eq!(of(vec![RepositoryRecord::default()]), "ok backup_overdue");
    assert_eq!(of(vec![weekly.clone()]), "ok");
    let repositories = vec![RepositoryRecord { unencrypted: true, ..weekly.clone() }];
    let plain = BackupRecord { repositories, ..stored(1) };
    assert_eq!(with(ago(35), Some(plain.clone())), "ok");
    assert_eq!(with(ago(37), Some(plain)), "ok backup_unencrypted");
    let local = RepositoryRecord { on_node_disk: true, stored_ms: ago(1), ..weekly.clone() };
    assert_eq!(of(vec![local.clone()]), "ok backup_overdue");
    assert_eq!(of(vec![local, weekly.clone()]), "ok");
    assert_eq!(of(vec![stalled, weekly.clone()]), "degraded backup_stalled backup_damaged");
    assert_eq!(of(vec![weekly, failing]), "degraded backup_failed backup_stalled backup_damaged");
}

#[test]
fn a_cluster_that_notifies_nobody_gets_a_warning_unless_it_is_new_or_that_was_chosen() {
    for (hours, setting, is_reported) in
        [(35, "other", false), (37, "other", true), (37, NOTIFICATIONS_OFF, false)]
    {
        let mut directory = directory_of(&[""; 3], 3, 3);
        let created_ms = date::now_ms() - hours * HOUR_MS;
        add_tenant(&mut directory, TenantRecord { created_ms, ..Default::default() });
        directory.secrets.clear();
        directory.secrets.insert(setting.to_owned(), SecretSetting::default());
        assert_eq!(verdict(&directory).contains("nobody_notified"), is_reported, "{setting}");
    }
}

#[test]
fn pending_recoveries_splits_and_marked_losses_are_problems() {
    let mut directory = directory_of(&[""; 3], 3, 3);
    let loss = Some(Loss { empty: true, ..Loss::default() });
    add_tenant(
        &mut directory,
        TenantRecord { loss, created_ms: date::now_ms(), ..Default::default() },
    );
    let mut replies = replies_of(&directory);
    let cluster = summarize(&directory, &replies);
    assert_eq!(cluster.problems, ["a recovery has emptied tenant ann"]);
    assert_eq!(cluster.upgrade_blocker(), None);
    let (pending, split_from, set_aside) = (vec![2], vec![9], vec!["ann.jsonl".to_owned()]);
    let recovery = RecoveryStatus { pending, split_from, set_aside, ..Default::default() };
    replies.get_mut(&NodeId(1)).unwrap().as_mut().unwrap().recovery = Some(recovery);
    let cluster = summarize(&directory, &replies);
    assert_eq!(
        codes(&cluster),
        ["recovery_pending", "scrolls_set_aside", "cluster_split", "tenant_loss"]
    );
    let pending = "a recovery on node 1 (node1) is about to declare node 2 (node2) lost";
    assert_eq!(cluster.upgrade_blocker(), Some(pending));
}

#[test]
fn a_dropped_recovery_is_shown_while_the_meta_group_has_no_leader() {
    let directory = directory_of(&[""; 3], 3, 3);
    let mut replies = replies_of(&directory);
    let recovery = RecoveryStatus { waits_for: "too old".to_owned(), ..Default::default() };
    replies.get_mut(&NodeId(2)).unwrap().as_mut().unwrap().recovery = Some(recovery);
    let note = "node 2 (node2) has dropped its prepared recovery: too old".to_owned();
    assert!(!summarize(&directory, &replies).notes.contains(&note));
    replies.insert(NodeId(1), None);
    assert!(summarize(&directory, &replies).notes.contains(&note));
}

#[test]
fn long_lists_are_cut() {
    assert_eq!(listed(&[1, 2]), "1, 2");
    assert!(listed(&(1..=1_000).collect::<Vec<_>>()).ends_with(" 9, 10 and 990 more"));
}

#[test]
fn a_home_zone_that_is_not_in_effect_is_a_warning_with_its_reason() {
    let reason = |home: &str, assigned: &[&str], placed_by: MoveReason| {
        let mut directory = directory_of(&["a", "b", "c", "d"], 3, 3);
        let assign = |zone: &&str| HomeZone { shard: 1, zone: (*zone).to_owned() };
        let home_zones = assigned.iter().map(assign).collect();
        directory.loads = Some(Loads { home_zones, ..Loads::default() });
        let (home_zone, placed_by) = (home.to_owned(), placed_by.into());
        add_tenant(&mut directory, TenantRecord { home_zone, placed_by, ..Default::default() });
        let findings = summarize(&directory, &replies_of(&directory)).checks;
        findings.into_iter().find(|it| it.code == "home_zone").map(|it| it.message)
    };
    assert_eq!(reason("a", &["a"], MoveReason::Growth), None);
    for (home, assigned, placed_by, words) in [
        ("e", &[][..], MoveReason::Growth, "\"e\" is not in effect for ann: the zone has no node"),
        ("b", &["a"], MoveReason::Growth, "add shards"),
        ("b", &[], MoveReason::Manual, "set the zone again"),
        ("b", &[], MoveReason::Growth, "has not ended"),
        ("d", &["d"], MoveReason::Growth, "no replica there"),
        ("b", &["b"], MoveReason::Growth, "down, draining"),
    ] {
        let message = reason(home, assigned, placed_by).unwrap_or_default();
        assert!(message.contains(words), "{words}: {message}");
    }
}

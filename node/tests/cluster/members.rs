//! Changes of the members of groups: removed nodes and added shards.

use std::time::Duration;

use ranch_node::NodeError;
use ranch_proto::schema::{ChangeCluster, NewShard, meta_command::Action};
use ranch_proto::{Directory, GroupId, ReplicaId};

use crate::history::wait_until;
use crate::ranch::{NODES, Ranch, SOON, others_than};

#[tokio::test]
async fn a_node_stops_voting_in_the_meta_group_before_it_is_removed() {
    let mut ranch = Ranch::start("remove-voter", |_| {}).await;
    let leader = ranch.wait_for_leader(&NODES, GroupId::META).await;
    let (client, leaving) = (ranch.client(leader), others_than(leader)[0]);
    let change = ChangeCluster { replicas: Some(2), ..ChangeCluster::default() };
    client.propose(Action::ChangeCluster(change), SOON).await;
    ranch.wait_for_directory(leader, "fewer replicas", |it| it.nodes_needed() == 2).await;
    // Each configuration lasts long enough for the test to see it.
    ranch.network.delay_entries(Duration::from_millis(50));
    client.propose(Action::RemoveNode(leaving.0), SOON).await;
    let is_removed = |directory: &Directory| directory.removed_nodes.contains_key(&leaving);
    ranch.wait_for_directory(leader, "the removal", is_removed).await;
    let voters = ranch.status(leader, GroupId::META).await.unwrap().voters;
    let voters: Vec<_> = voters.into_iter().map(|id| ReplicaId(id).node()).collect();
    assert_eq!(voters, others_than(leaving));
    let reason = ranch.wait_for_exit(leaving).await;
    assert!(matches!(reason, NodeError::Removed { .. }), "{reason}");
    client.add_tenant("later", SOON).await;
    ranch.stop().await;
}

/// The first replica of shard 4 fails before it does anything, and that of shard 5 after it has won
/// the votes of the others.
#[tokio::test]
async fn added_shards_start_without_their_first_replica() {
    let mut ranch = Ranch::start("first-replica", |_| {}).await;
    let leader = ranch.wait_for_leader(&NODES, GroupId::META).await;
    let (client, first) = (ranch.client(leader), others_than(leader)[0]);
    let (others, added) = (others_than(first), [GroupId(4), GroupId(5)]);
    ranch.kill(first).await;
    let nodes = vec![first.0, others[0].0, others[1].0];
    let new_shards = added.map(|group| NewShard { id: group.0, nodes: nodes.clone() }).to_vec();
    let change = ChangeCluster { shards: Some(5), new_shards, ..ChangeCluster::default() };
    client.propose(Action::ChangeCluster(change), SOON).await;
    for &node in &others {
        let (voter, candidate) = (ReplicaId::new(node, 1), ReplicaId::new(first, 1));
        let grants = async || ranch.client(node).request_vote(voter, added[1], candidate).await;
        wait_until(SOON, grants, || format!("node {node} does not vote")).await;
    }
    let has_grown = |directory: &Directory| {
        directory.shards.values().filter(|shard| shard.initialized).count() == 5
            && directory.cluster.as_ref().unwrap().growth.is_none()
    };
    ranch.wait_for_directory(leader, "the added shards", has_grown).await;

    ranch.start_node(first).await;
    for group in added {
        let has_caught_up = async || {
            let all = ranch.statuses(group).await;
            all.len() == 3 && all.iter().all(|it| it.applied > 0 && it.applied == all[0].last_index)
        };
        wait_until(SOON, has_caught_up, || format!("the replicas of shard {group} differ")).await;
    }
    ranch.stop().await;
}

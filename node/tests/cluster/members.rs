//! Changes of the members of groups: removed nodes and added shards.

use std::time::Duration;

use ranch_node::NodeError;
use ranch_proto::schema::{ChangeCluster, meta_command::Action};
use ranch_proto::{Directory, GroupId, ReplicaId};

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

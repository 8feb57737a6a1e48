//! The description of the cluster, and the routers inside its nodes.

use ranch_chaos::ranch::START_LIMIT;
use ranch_chaos::{Client, Cluster, Layout};

use crate::support::{assert_answer, launch, ranch_with, routers};

#[tokio::test]
async fn the_cluster_describes_itself() {
    let (ranch, _) = ranch_with("will").await;
    let cluster = ranch.wait_cluster("all up", START_LIMIT, Cluster::is_healthy).await.unwrap();
    let nodes: Vec<_> = cluster.nodes.iter().map(|node| (node.id, node.name.as_str())).collect();
    assert_eq!(nodes, [(1, "node1"), (2, "node2"), (3, "node3")]);
    assert!(cluster.nodes.iter().all(|node| node.pid.is_some()));
    assert!(cluster.nodes.iter().all(|node| node.version == env!("CARGO_PKG_VERSION")));
    assert_eq!(cluster.shards.len(), 4);
    for shard in &cluster.shards {
        let mut replicas = shard.replicas.clone();
        replicas.sort_unstable();
        assert_eq!(replicas, [1, 2, 3], "shard {}", shard.id);
    }
    assert_eq!(cluster.tenants.len(), 1);
    assert!(cluster.leader_of("will").is_some());
}

#[tokio::test]
async fn every_router_serves_the_same() {
    let layout = Layout { embedded: true, ..Layout::default() };
    let (ranch, key) = launch(&layout, "will").await;
    let routers = routers(&ranch);
    assert_eq!(routers.len(), 4);
    for (nth, router) in routers.iter().enumerate() {
        let text = format!("through router {nth}");
        let mut client = Client::new(*router, Some(&key));
        let written = client.write("p", "1.1.1/1.1.1/1.1.1", text.clone()).await.unwrap();
        assert_eq!(written.status, 200, "{}", written.text());
        for other in &routers {
            let mut other = Client::new(*other, Some(&key));
            assert_answer(&other.read("p", "1.1.1/1.1.1/1.1.1").await.unwrap(), 200, &text);
        }
    }
}

//! A simulated ranch of three nodes and three shards, and the conditions that tests wait for.

use std::sync::Arc;
use std::time::{Duration, Instant};

use http::Method;
use ranch_chaos::Client;
use ranch_chaos::wait::until;
use ranch_config::Config;
use ranch_net::link::Links;
use ranch_proto::schema::{
    ChangeCluster, GroupStatus, MetaCommand, MetaStatus, NewShard, NodeStatusReply, OpStatus,
    Request, meta_command, reply, request::Body,
};
use ranch_proto::{Directory, GroupId, NodeId, ReplicaId, RequestId, ShardError, Shards as _};
use ranch_sim::cluster::{ADMIN_KEY, Cluster, Host, base_config, node_config, router_link_options};
use serde_json::Value;

pub const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
/// The routers after [`embed_routers`] and [`Ranch::start_router`].
pub const ROUTERS: [Host; 4] = [Host::Node(1), Host::Node(2), Host::Node(3), Host::Router(1)];
/// Maximum time to wait for a reply or a condition.
pub const SOON: Duration = Duration::from_secs(20);
/// Time to wait for a reply that must not come.
pub const BRIEFLY: Duration = Duration::from_secs(2);
/// Maximum time to wait for a change of the directory.
const DIRECTORY_TIMEOUT: Duration = Duration::from_mins(1);
const SHARDS: u32 = 3;

pub struct Ranch {
    pub cluster: Cluster,
    pub config: Arc<Config>,
}

/// Runs a test on a ranch whose preferred replicas lead their shards. No node may fail in it.
pub fn simulate(test: impl AsyncFnOnce(&Ranch) + Send + 'static) {
    simulate_with(|_| {}, test);
}

pub fn simulate_with(tune: fn(&mut Config), test: impl AsyncFnOnce(&Ranch) + Send + 'static) {
    ranch_sim::script::run(async move |cluster| {
        let mut config = base_config();
        config.nodes = NODES.map(|node| node_config(node.0, false)).into();
        config.cluster.heartbeat_ms = 100;
        (config.cluster.election_min_ms, config.cluster.election_max_ms) = (400, 800);
        config.storage.flush_interval_ms = 250;
        Ranch::new(cluster, config, tune).run(test).await;
    });
}

pub fn embed_routers(config: &mut Config) {
    config.nodes = NODES.map(|node| node_config(node.0, true)).into();
}

/// Sends an admin request that creates a tenant or a key, and returns the response.
pub async fn create(admin: &mut Client, path: &str, body: Value) -> Value {
    let target = format!("/api/v2/admin/{path}");
    let created = admin.send(Method::POST, &target, &[], body.to_string()).await.unwrap();
    assert_eq!(created.status, 201, "{}", created.text());
    serde_json::from_slice(&created.body).unwrap()
}

/// The messages of the status for one check.
pub async fn findings(admin: &mut Client, code: &str) -> Vec<String> {
    let cluster = admin.get("/api/v2/admin/cluster").await.unwrap().json();
    let found = cluster["checks"].as_array().unwrap().iter().filter(|it| it["code"] == code);
    found.map(|it| it["message"].as_str().unwrap().to_owned()).collect()
}

impl Ranch {
    pub fn new(cluster: Cluster, mut config: Config, tune: fn(&mut Config)) -> Self {
        config.cluster.shards = Some(SHARDS);
        tune(&mut config);
        Self { cluster, config: Arc::new(config) }
    }

    /// Starts the nodes, and runs a test when the preferred replicas lead their shards.
    pub async fn run(&self, test: impl AsyncFnOnce(&Self)) {
        for node in self.nodes() {
            self.start(node).await;
        }
        let count = self.config.cluster.shards.unwrap_or(SHARDS) as usize;
        let is_ready =
            |it: &Directory| it.shards.values().filter(|it| it.initialized).count() == count;
        for (group, shard) in self.wait_for_directory(NODES[0], "shards", is_ready).await.shards {
            self.wait_for_leader(&[ReplicaId(shard.replicas[0]).node()], group).await;
        }
        self.wait_until_converged().await;
        test(self).await;
        assert_eq!(self.cluster.take_exits(), []);
    }

    pub async fn start(&self, node: NodeId) {
        self.cluster.start(node.into(), Arc::clone(&self.config));
        wait_until("the node listens", async || self.cluster.shards(node).is_some()).await;
    }

    /// Returns an administrator's client when the router has a directory.
    pub async fn start_router(&self) -> Client {
        self.cluster.start(Host::Router(1), Arc::clone(&self.config));
        let mut client = Client::new(Host::Router(1).http_addr(), Some(ADMIN_KEY));
        let serves =
            async || client.get("/api/v2/admin/cluster").await.is_ok_and(|it| it.status == 200);
        wait_until("the router serves", serves).await;
        client
    }

    pub fn kill(&self, node: NodeId) {
        self.cluster.kill(node.into());
    }

    /// Kills a node and starts it again.
    pub async fn restart(&self, node: NodeId) {
        self.kill(node);
        self.start(node).await;
    }

    /// The nodes of the configuration, which are [`NODES`] unless a test has added others.
    pub fn nodes(&self) -> Vec<NodeId> {
        self.config.nodes.iter().map(|node| NodeId(node.id)).collect()
    }

    pub fn running(&self) -> Vec<NodeId> {
        self.nodes().into_iter().filter(|node| self.cluster.is_running(Host::from(*node))).collect()
    }

    pub fn isolate(&self, node: NodeId) {
        for other in self.nodes().into_iter().filter(|other| *other != node) {
            self.cluster.cut(node.into(), other.into());
            self.cluster.cut(other.into(), node.into());
        }
    }

    /// Loses the Raft messages of one group from and to a node, so that only this replica lags.
    pub fn exclude(&self, node: NodeId, group: GroupId) {
        self.cluster.lose_requests(move |from, to, request| {
            let is_raft =
                matches!(request.body, Some(Body::Append(_) | Body::Vote(_) | Body::Transfer(_)));
            is_raft && request.group == group.0 && [from, to].contains(&node.into())
        });
    }

    /// Loses all entries and votes of the meta group, which then has no leader.
    pub fn lose_meta_leader(&self) {
        self.cluster.lose_requests(|_, _, request| {
            let is_raft = matches!(request.body, Some(Body::Append(_) | Body::Vote(_)));
            is_raft && request.group == GroupId::META.0
        });
    }

    /// Loses all log entries on their way, but no heartbeats.
    pub fn lose_entries(&self) {
        self.cluster.lose_requests(|_, _, request| match &request.body {
            Some(Body::Append(append)) => !append.entries.is_empty(),
            _ => false,
        });
    }

    pub fn set_fsync_ms(&self, ms: u64) {
        let time = Duration::from_millis(ms);
        for node in self.nodes() {
            self.cluster.set_fsync_time(node.into(), time..=time);
        }
    }

    /// The links of a router on the machine of the test.
    pub fn router_links(&self) -> Links {
        let links = Links::new(router_link_options());
        self.config.nodes.iter().for_each(|node| links.add_peer(NodeId(node.id), &node.addr));
        links
    }

    /// How often the nodes have logged a message.
    pub fn logged(&self, message: &str) -> u64 {
        self.cluster.log_counts().get(message).copied().unwrap_or(0)
    }

    /// Asks a node once, as its embedded router would. A command that is applied must succeed.
    pub async fn ask_within(&self, node: NodeId, request: Request, limit: Duration) -> Answer {
        let shards = self.cluster.shards(node).expect("the node runs");
        let request = Request { deadline_ms: limit.as_millis() as u32, ..request };
        let ops = match &request.body {
            Some(Body::Command(command)) => command.ops().len().max(1),
            _ => 1,
        };
        let call = async move { shards.call(node, request, Instant::now() + limit).await };
        let body = self.cluster.run_on(node.into(), Box::pin(call)).await?.body.unwrap();
        if let reply::Body::Command(command) = &body {
            let statuses: Vec<_> = command.results.iter().map(|result| result.status).collect();
            assert_eq!(statuses, vec![i32::from(OpStatus::OpOk); ops]);
        }
        Ok(body)
    }

    pub async fn ask(&self, node: NodeId, request: Request) -> Answer {
        self.ask_within(node, request, SOON).await
    }

    /// Asks the nodes in turn until the leader replies.
    pub async fn call(&self, request: Request) -> reply::Body {
        let (deadline, mut nodes) = (Instant::now() + SOON, self.running().into_iter().cycle());
        loop {
            match self.ask_within(nodes.next().unwrap(), request.clone(), BRIEFLY).await {
                Ok(reply) => return reply,
                Err(error) => assert!(Instant::now() < deadline, "no leader replies: {error}"),
            }
        }
    }

    /// Proposes a command to the meta group, which must accept it.
    pub async fn propose(&self, action: meta_command::Action) {
        let reply = self.call(meta_request(action)).await;
        let reply::Body::Meta(result) = reply else { panic!("{reply:?}") };
        assert_eq!(result.status(), MetaStatus::MetaOk, "{}", result.reason);
    }

    pub async fn add_shards(&self, total: u32) {
        let new_shard =
            |id: u32| NewShard { id, nodes: (id..id + 3).map(|at| at % 3 + 1).collect() };
        let new_shards = (SHARDS + 1..=total).map(new_shard).collect();
        let change = ChangeCluster { shards: Some(total), new_shards, ..ChangeCluster::default() };
        self.propose(meta_command::Action::ChangeCluster(change)).await;
    }

    /// Gives the leader of the meta group entries that no other node receives, until the network
    /// is healed.
    pub async fn append_uncommitted(
        &self,
        leader: NodeId,
        actions: impl IntoIterator<Item = meta_command::Action>,
    ) {
        self.exclude(leader, GroupId::META);
        let ask = |action| self.ask_within(leader, meta_request(action), BRIEFLY);
        for answer in futures_util::future::join_all(actions.into_iter().map(ask)).await {
            assert!(matches!(answer, Err(ShardError::Unknown { .. })), "{answer:?}");
        }
    }

    pub fn directory(&self, node: NodeId) -> Directory {
        self.cluster.shards(node).expect("the node runs").directory().read().clone()
    }

    /// Waits until a node's directory fulfils a condition, and returns it.
    pub async fn wait_for_directory(
        &self,
        node: NodeId,
        what: &str,
        mut condition: impl FnMut(&Directory) -> bool,
    ) -> Directory {
        let fulfilled = async || Some(self.directory(node)).filter(&mut condition);
        let waited = until(what, DIRECTORY_TIMEOUT, fulfilled).await;
        waited.unwrap_or_else(|error| panic!("{error}: {:#?}", self.directory(node)))
    }

    pub async fn node_status(&self, node: NodeId) -> NodeStatusReply {
        let shards = self.cluster.shards(node).expect("the node runs");
        let status = async move { shards.node_status(node, Instant::now() + SOON).await };
        self.cluster.run_on(node.into(), status).await.unwrap()
    }

    /// The status of a node's replica of a group; all zero if it has none.
    pub async fn status(&self, node: NodeId, group: GroupId) -> GroupStatus {
        let groups = self.node_status(node).await.groups;
        groups.into_iter().find(|status| status.group == group.0).unwrap_or_default()
    }

    pub async fn statuses(&self, nodes: &[NodeId], group: GroupId) -> Vec<GroupStatus> {
        futures_util::future::join_all(nodes.iter().map(|node| self.status(*node, group))).await
    }

    /// Waits until all of `among` agree that one of them leads the group, and returns it.
    pub async fn wait_for_leader(&self, among: &[NodeId], group: GroupId) -> NodeId {
        let agreed = async || {
            let all = self.statuses(among, group).await;
            let leader = NodeId(all[0].leader);
            (among.contains(&leader) && all.iter().all(|it| it.leader == leader.0))
                .then_some(leader)
        };
        until(&format!("a leader of group {group} among {among:?}"), SOON, agreed).await.unwrap()
    }

    /// Waits until the running nodes agree on the term, leader and voters of every group, and have
    /// applied all entries.
    pub async fn wait_until_converged(&self) {
        // A node that has just started may still be replaying its directory.
        let directories = self.running().into_iter().map(|node| self.directory(node));
        let directory = directories.max_by_key(|directory| directory.epoch).unwrap();
        let has_spare_nodes = self.config.nodes.len() > self.config.cluster.replicas as usize;
        for group in (0..=directory.shards.len() as u32).map(GroupId) {
            let mut nodes = self.running();
            if has_spare_nodes && group != GroupId::META {
                nodes.retain(|node| directory.nodes_of(group).contains(node));
            }
            let view = |it: &GroupStatus| (it.term, it.leader, it.last_index, it.voters.clone());
            let is_done = |it: &GroupStatus| it.leader != 0 && it.applied == it.last_index;
            let has_converged = async || {
                let all = self.statuses(&nodes, group).await;
                all.iter().all(|it| is_done(it) && view(it) == view(&all[0]))
            };
            wait_until(&format!("group {group} has converged"), has_converged).await;
        }
    }
}

pub type Answer = Result<reply::Body, ShardError>;

pub fn request(group: GroupId, body: Body) -> Request {
    Request { group: group.0, body: Some(body), ..Request::default() }
}

pub fn meta_request(action: meta_command::Action) -> Request {
    let (request_id, action) = (RequestId::random().0.to_vec().into(), Some(action));
    request(
        GroupId::META,
        Body::Meta(Box::new(MetaCommand { request_id, action, ..<_>::default() })),
    )
}

pub fn others_than(node: NodeId) -> Vec<NodeId> {
    NODES.into_iter().filter(|other| *other != node).collect()
}

pub async fn wait_until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    until(what, SOON, async || condition().await.then_some(())).await.unwrap();
}

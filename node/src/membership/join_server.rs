//! Admits a machine that presents a join token and is not listed in any `ranch.toml`. Any node can
//! do this. With TLS, the machine also presents its machine key, or a certificate from the
//! cluster's CA, which determines its id.

mod listed;

use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Instant;

use ranch_config::Config;
use ranch_config::members::{Member, Members};
use ranch_net::link::Enrolment;
use ranch_net::tls::{CA_STEM, CertFiles};
use ranch_proto::api_key::KeyHash;
use ranch_proto::directory::Directory;
use ranch_proto::join_token;
use ranch_proto::schema::{
    JoinNode, JoinReply, JoinRequest, MetaResult, MetaStatus, NodeRecord, RanchSettings, Request,
    meta_command::Action, record, reply, request,
};
use ranch_proto::secret_setting::HTTPS_CA_SETTING;
use ranch_proto::versions::SupportedVersions;
use ranch_proto::{NodeId, ShardError};
use tonic::Status;

use crate::calls::now_ms;
use crate::cluster::Cluster;
use crate::compat;
use crate::membership::shared_settings;
use crate::options::NodeOptions;
use crate::replicas::proposals::{MetaProposer, PROPOSE_TIMEOUT, meta_command};
use crate::replication::freshness::MetaFreshness;
use crate::server::caller_role::CallerRole;
use crate::server::client::NodeClient;

/// The settings that a joining machine must share with all nodes. [`JoinServer::admit`] adds the
/// number of shards, which only the directory knows.
fn settings_of(config: &Config) -> RanchSettings {
    let cluster = &config.cluster;
    RanchSettings {
        name: cluster.name.clone(),
        shards: 0,
        replicas: cluster.replicas,
        heartbeat_ms: cluster.heartbeat_ms,
        election_min_ms: cluster.election_min_ms,
        election_max_ms: cluster.election_max_ms,
        allow_plaintext: config.tls.allow_plaintext,
    }
}

/// Answers a machine that joins with a machine key. Without a reply, it tries again.
pub(crate) async fn enrol(server: Weak<JoinServer>, mut enrolment: Enrolment) {
    let Ok(mut request) = enrolment.request().await else { return };
    let (Some(server), Some(node)) = (server.upgrade(), &mut request.node) else { return };
    node.machine_key = enrolment.key.to_string();
    let reply = if request.proof.is_empty() {
        server.admit_key(request).await
    } else {
        Box::pin(server.admit_listed(request)).await
    };
    if let Some(reply) = reply {
        // The machine repeats its request if the reply is lost.
        let _ = enrolment.reply(&reply).await;
    }
}

/// Admits joining machines.
pub(crate) struct JoinServer {
    cluster: Arc<Cluster>,
    proposer: Arc<MetaProposer>,
    freshness: Arc<MetaFreshness>,
    client: NodeClient,
    options: NodeOptions,
}

impl JoinServer {
    pub(crate) fn new(
        cluster: Arc<Cluster>,
        proposer: Arc<MetaProposer>,
        freshness: Arc<MetaFreshness>,
        client: NodeClient,
        options: &NodeOptions,
    ) -> Self {
        Self { cluster, proposer, freshness, client, options: options.clone() }
    }

    async fn admit_key(&self, request: JoinRequest) -> Option<JoinReply> {
        let node = request.node.as_ref()?;
        let dir = self.options.security.machine_key()?.dir;
        let refusal = |refused| Some(JoinReply { refused, ..JoinReply::default() });
        // This node may not have applied a new token yet.
        self.freshness.catch_up().await.ok()?;
        // Read before the checks, so that they see a revocation that has preceded this CA.
        let ca = self.https_ca(&dir);
        let checked = check_enrolment(&self.cluster.directory(), node, &request.token);
        if let Err(reason) = self.check_key(node).and(checked) {
            return refusal(reason);
        }
        let shared = match shared_settings::read(&self.options) {
            Ok(shared) => shared,
            Err(error) => {
                let name = &self.options.node.name;
                return refusal(format!("first correct the settings on {name}: {error}"));
            }
        };
        if let Err(error) = Enrolment::call_back(&node.addr).await {
            return refusal(format!(
                "it cannot connect to {} ({error}): open that port in this machine's firewall, or \
             correct --addr",
                node.addr
            ));
        }
        let mut reply = self.admit(CallerRole::Unknown, request).await.ok()?;
        if let Some(admitted) = &reply.node {
            let mut members = Members::of(&self.cluster.directory());
            members.merge([Member::from(admitted)]);
            reply.members = members.to_toml();
            reply.shared_settings = shared.to_toml();
            (reply.https_ca, reply.https_ca_key) = ca.unwrap_or_default();
        }
        Some(reply)
    }

    /// The HTTPS CA's certificate and key. `dir` is `[tls] identity_dir`.
    fn https_ca(&self, dir: &Path) -> Option<(String, String)> {
        let (certs, ca) = (CertFiles::new(dir), stored_ca(&self.cluster.directory()));
        let read = |path| std::fs::read_to_string(path).ok();
        ca.or_else(|| read(certs.cert(CA_STEM)).zip(read(certs.key(CA_STEM))))
    }

    /// Admits a machine, or returns the reason for its refusal. After an `Err`, the machine may
    /// retry.
    pub(crate) async fn admit(
        &self,
        caller: CallerRole,
        request: JoinRequest,
    ) -> Result<JoinReply, Status> {
        let (cluster_id, action) = match self.join_command(caller, request) {
            Ok(command) => command,
            Err(refused) => return Ok(JoinReply { refused, ..JoinReply::default() }),
        };
        let result = match self.propose(action).await {
            Ok(result) => result,
            Err(ShardError::Invalid { detail }) => {
                return Ok(JoinReply { refused: detail, ..JoinReply::default() });
            }
            Err(error) => return Err(Status::unavailable(error.to_string())),
        };
        match (result.status(), result.record.and_then(|record| record.entity)) {
            (MetaStatus::MetaOk, Some(record::Entity::Node(node))) => {
                let (id, name, addr) = (node.id, &node.name, &node.addr);
                tracing::info!(node = id, %name, %addr, "a machine joined");
                let directory = self.cluster.directory();
                let others = directory.nodes.values().filter(|other| other.id != node.id);
                let shards = directory.shards.len() as u32;
                Ok(JoinReply {
                    peers: others.cloned().collect(),
                    node: Some(node),
                    cluster_id,
                    settings: Some(RanchSettings { shards, ..settings_of(&self.options.config) }),
                    ..JoinReply::default()
                })
            }
            (MetaStatus::MetaNotBootstrapped, _) => Err(Status::unavailable(result.reason)),
            _ => Ok(JoinReply { refused: result.reason, ..JoinReply::default() }),
        }
    }

    async fn propose(&self, action: Action) -> Result<MetaResult, ShardError> {
        if matches!(action, Action::Join(JoinNode { replaces: 0, .. })) {
            return self.proposer.propose_anywhere(action).await;
        }
        // A replacement must pass the majority guard, which a leader's own proposals skip.
        let body = Some(request::Body::Meta(Box::new(meta_command(action))));
        let request = Request { body, relay: true, ..Request::default() };
        match self.client.call(self.cluster.node, request, Instant::now() + PROPOSE_TIMEOUT).await?
        {
            reply::Body::Meta(result) => Ok(*result),
            _ => Err(ShardError::invalid("not a meta result")),
        }
    }

    /// The id of the ranch, and the command that admits the machine.
    fn join_command(
        &self,
        caller: CallerRole,
        request: JoinRequest,
    ) -> Result<(bytes::Bytes, Action), String> {
        let theirs = SupportedVersions::from_wire(request.versions.as_ref());
        let node = request.node.ok_or("the request does not describe the machine")?;
        SupportedVersions::ours()
            .check_peer(theirs, &node.version)
            .map_err(|error| error.to_string())?;
        let directory = self.cluster.directory();
        compat::check_admission(&directory)?;
        let hash = directory.hash_key(&request.token);
        let (Some(cluster), Some(hash)) = (&directory.cluster, hash) else {
            return Err("the ranch is not ready yet: try again when `ranch status` shows it".into());
        };
        let cluster_id = cluster.cluster_id.clone();
        join_token::check(&request.token, &cluster_id).map_err(|error| error.to_string())?;
        let token = hash.0.to_vec().into();
        // Without a certificate the ranch assigns the id. The incarnation is new in any case.
        let id = match caller {
            CallerRole::Unknown => 0,
            CallerRole::Router => {
                return Err(
                    "the certificate is a router's: join with the certificate of a node".into()
                );
            }
            CallerRole::Node(id) => id.0,
        };
        let replaces = self.replaced_node(&directory, &node, request.replace)?;
        let node = NodeRecord { id, incarnation: 0, ..node };
        Ok((cluster_id, Action::Join(JoinNode { node: Some(node), token, replaces })))
    }

    fn is_running(&self, node: NodeId) -> bool {
        node == self.cluster.node || self.cluster.is_connected(node)
    }

    /// A known key may only repeat its own join, and only until its node runs. Otherwise, a clone
    /// could take over the original's record. A repetition needs no token and gets the HTTPS CA's
    /// key, so a revoked key may not repeat it.
    fn check_key(&self, new: &NodeRecord) -> Result<(), String> {
        let directory = self.cluster.directory();
        let Some(id) = directory.owner_of_machine_key(&new.machine_key) else { return Ok(()) };
        let is_revoked = directory.is_revoked_machine(&new.machine_key);
        let known = directory.nodes.get(&id).filter(|known| !known.leaving && !is_revoked);
        if known.is_some_and(|known| known.boot_nonce == new.boot_nonce) && !self.is_running(id) {
            return Ok(());
        }
        Err(format!(
            "this machine has the key of node {id}: to join as a new node, first run `ranch reset`"
        ))
    }

    /// The node whose name or address a machine with a new key takes over, or 0.
    fn replaced_node(
        &self,
        directory: &Directory,
        new: &NodeRecord,
        may_replace: bool,
    ) -> Result<u32, String> {
        let key = &new.machine_key;
        if key.is_empty() || directory.owner_of_machine_key(key).is_some() {
            return Ok(0);
        }
        let by_name = directory.nodes.values().find(|it| it.name == new.name);
        let by_addr = directory.nodes.values().find(|it| it.addr == new.addr && !it.leaving);
        let (old, taken, flag) = match (by_name, by_addr) {
            (None, None) => return Ok(0),
            (Some(one), Some(other)) if one.id != other.id => {
                return Err(format!(
                    "node {} has the name {}, and node {} has the address {}: a machine replaces \
                     only one node, so choose another --name or --addr",
                    one.id, one.name, other.id, other.addr
                ));
            }
            (Some(old), _) => (old, format!("has the name {}", old.name), "--name"),
            (None, Some(old)) => {
                (old, format!("({}) has the address {}", old.name, old.addr), "--addr")
            }
        };
        let id = NodeId(old.id);
        if self.is_running(id) {
            return Err(format!("node {id} {taken}, and is running: choose another {flag}"));
        }
        if !may_replace {
            return Err(format!(
                "node {id} {taken}: choose another {flag}, or pass --replace if that node is gone \
                 for good"
            ));
        }
        Ok(old.id)
    }
}

/// The certificate and key of a replacement CA, which this machine's router may not have installed.
fn stored_ca(directory: &Directory) -> Option<(String, String)> {
    let setting = directory.secrets.get(HTTPS_CA_SETTING)?;
    let ca: serde_json::Value = serde_json::from_slice(&setting.value).ok()?;
    Some((ca["cert"].as_str()?.to_owned(), ca["key"].as_str()?.to_owned()))
}

/// Keeps strangers from causing log entries or outgoing connections. Apply checks the token again.
fn check_enrolment(directory: &Directory, node: &NodeRecord, token: &str) -> Result<(), String> {
    let hash = directory.hash_key(token);
    let is_valid = directory.tokens.values().any(|known| {
        KeyHash::from_slice(&known.hash) == hash
            && known.expires_ms > now_ms()
            && known.used < known.uses
    });
    if !is_valid && directory.nodes.values().all(|it| it.machine_key != node.machine_key) {
        return Err(
            "the token is wrong, expired or used up: create one with `ranch node token`".into()
        );
    }
    match directory.nodes.values().find(|member| member.machine_key.is_empty()) {
        Some(member) => {
            Err(format!("{} has no machine key: set [tls] identity_dir there", member.name))
        }
        None => Ok(()),
    }
}

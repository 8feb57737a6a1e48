//! Answers a node that proves the join secret; `enrol_listed.rs` is the other side.
//!
//! The member admits it with a token of its own, so the rules for tokens decide in the log whether
//! the node's id may get a key.

use std::path::Path;

use ranch_config::Config;
use ranch_config::members::{CA_LINKS_FILE, Member, Members};
use ranch_net::link::Enrolment;
use ranch_proto::NodeId;
use ranch_proto::api_key::KeyHash;
use ranch_proto::join_secret::{JoinKey, SETTING};
use ranch_proto::schema::{
    JoinNode, JoinReply, JoinRequest, JoinToken, MetaStatus, NodeRecord, meta_command::Action,
    record,
};
use ranch_proto::versions::SupportedVersions;

use super::JoinServer;
use crate::calls::now_ms;
use crate::membership::enrol_listed::why_no_founder;

/// Lifetime of the member's token, in milliseconds.
const TOKEN_MS: u64 = 60_000;
/// The refusal by a node whose member list has outlived its cluster.
const OLD_LIST: &str = "it has no data, but an earlier member list without this machine's key. If \
                        that cluster is gone, delete the identity directory on every machine, and \
                        restart them with the join secret";

impl JoinServer {
    /// Without a reply, the node tries again.
    pub(super) async fn admit_listed(&self, request: JoinRequest) -> Option<JoinReply> {
        let (node, own) = (request.node.as_ref()?, self.options.security.machine_key()?);
        let (own_key, cluster) = (own.id.to_string(), &self.options.config.cluster.name);
        let mut members = Members::read(&own.dir);
        let is_new = self.options.config.uses_machine_keys() && members.owner(&own_key).is_none();
        let is_founder = self.is_founder(node, &members, &own.dir);
        // The secret may have ended.
        if !is_new && !is_founder && self.freshness.catch_up().await.is_err() {
            let refusal = JoinReply { refused: OLD_LIST.to_owned(), ..JoinReply::default() };
            return why_no_founder(&self.options).is_none().then_some(refusal);
        }
        // Read before the checks, so that they see a revocation that has preceded this CA.
        let (https_ca, https_ca_key) = self.https_ca(&own.dir).unwrap_or_default();
        let answer = async {
            let secret = self.join_key()?;
            let expected = secret.proof(cluster, &node.machine_key, &own_key);
            if KeyHash::from_slice(&request.proof) != Some(expected) {
                return Err("the join secret or [cluster] name differs: correct it, or create a \
                            new secret with `ranch node secret`"
                    .to_owned());
            }
            let theirs = SupportedVersions::from_wire(request.versions.as_ref());
            let agreed = SupportedVersions::ours().check_peer(theirs, &node.version);
            agreed.map_err(|error| error.to_string())?;
            let proof = secret.proof(cluster, &own_key, &node.machine_key).0.to_vec().into();
            let reply = JoinReply { proof, sender: self.cluster.node.0, ..JoinReply::default() };
            if is_new {
                return why_no_founder(&self.options).map_or(Ok(reply), |why| Err(why.to_owned()));
            }
            if !is_founder {
                let admitted = self.register(node, expected).await?;
                members = Members::of(&self.cluster.directory());
                members.merge([Member::from(&admitted)]);
            }
            Ok::<_, String>(JoinReply {
                members: members.to_toml(),
                https_ca,
                https_ca_key,
                ..reply
            })
        };
        Some(answer.await.unwrap_or_else(|refused| JoinReply { refused, ..JoinReply::default() }))
    }

    /// Whether the node is in the first member list, which no majority can confirm before the
    /// nodes have it. A replaced CA must never leave without that confirmation.
    fn is_founder(&self, node: &NodeRecord, members: &Members, dir: &Path) -> bool {
        let is_node = |it: &Member| it.id == node.id && it.key == node.machine_key && !it.revoked;
        let directory = self.cluster.directory();
        members.current().any(is_node)
            && directory.nodes.get(&NodeId(node.id)).is_none_or(|it| it.machine_key.is_empty())
            && !directory.removed_nodes.contains_key(&NodeId(node.id))
            && !dir.join(CA_LINKS_FILE).exists()
    }

    /// This node's own secret counts only until the cluster has one.
    fn join_key(&self) -> Result<JoinKey, String> {
        let key = match self.cluster.directory().secrets.get(SETTING) {
            Some(setting) => JoinKey::from_setting(&setting.value),
            None => self.options.join_secret.as_ref().map(JoinKey::of),
        };
        key.ok_or_else(|| {
            "the cluster has no valid join secret: create one with `ranch node secret`".to_owned()
        })
    }

    /// Records the node with its key. Repetitions use the same `token`, so they do not pile up.
    async fn register(&self, node: &NodeRecord, token: KeyHash) -> Result<NodeRecord, String> {
        let NodeRecord { id, name, addr, machine_key, .. } = node;
        let known = self.cluster.directory().nodes.get(&NodeId(*id)).cloned();
        if self.cluster.directory().is_revoked_machine(machine_key) {
            return Err("its key is revoked: delete its identity directory".to_owned());
        }
        match known {
            Some(known) if known.machine_key == *machine_key => return Ok(known),
            Some(known) if !known.machine_key.is_empty() && !known.readmitted => {
                return Err(format!(
                    "node {id} has registered another key: mount its volume, or, if the disk is \
                     lost, run `ranch node readmit {}`",
                    known.name
                ));
            }
            _ => {}
        }
        let config = match &self.options.config_file {
            Some(file) => Config::load(Some(file)).map_err(|error| error.to_string())?,
            None => Config::clone(&self.options.config),
        };
        if !config.nodes.iter().any(|it| (it.id, &it.name, &it.addr) == (*id, name, addr)) {
            return Err(format!("its ranch.toml does not list {name} as node {id} at {addr}"));
        }
        if let Err(error) = Enrolment::call_back(addr).await {
            return Err(format!("it cannot connect to {addr} ({error}): open that port"));
        }
        let token = bytes::Bytes::copy_from_slice(&token.0);
        let (hash, expires_ms) = (token.clone(), now_ms() + TOKEN_MS);
        let add = JoinToken { hash, expires_ms, uses: 1, ..JoinToken::default() };
        self.commit(Action::AddToken(add)).await?;
        let join = JoinNode { node: Some(node.clone()), token, replaces: 0 };
        match self.commit(Action::Join(join)).await? {
            Some(record::Entity::Node(admitted)) => Ok(admitted),
            _ => Err("the cluster's answer is incomplete".to_owned()),
        }
    }

    async fn commit(&self, action: Action) -> Result<Option<record::Entity>, String> {
        let result = self.proposer.propose_anywhere(action).await.map_err(|it| it.to_string())?;
        if result.status() != MetaStatus::MetaOk {
            return Err(result.reason);
        }
        Ok(result.record.and_then(|record| record.entity))
    }
}
